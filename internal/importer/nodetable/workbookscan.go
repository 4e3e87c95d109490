package nodetable

import (
	"archive/zip"
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/xuri/excelize/v2"
)

// The bounds of a workbook, which excelize does not have. They leave room for 10,000 nodes with 30 columns.
const (
	maxUnpacked = 32 << 20
	maxParts    = 4096     // files in the zip archive
	maxMarkup   = 3 << 20  // tags and attributes
	maxToken    = 64 << 10 // bytes of a tag, or of the text of a cell
	maxNesting  = 64
)

const copyTable = "copy only the table of nodes into a new workbook, or save it as CSV"

var errTooLarge = errors.New("the workbook has too many cells, or too much text; " + copyTable)

// A sheet is what excelize's stream of rows does not tell of a worksheet.
type sheet struct {
	name   string
	hidden bool
	kinds  map[place]cellKind // of the cells that are not plain text
	merged []area
}

// A place is a cell; both numbers count from 1.
type place struct{ row, column int }

type area struct{ first, last place }

type cellKind uint8

const (
	numeric    cellKind = 1 << iota
	calculated          // it has a formula
	noResult            // of its formula
)

// scanWorkbook checks that a workbook can be read in bounded time and memory, and returns its worksheets.
// It also finds broken XML, at which excelize would end a sheet without an error. The format is that of ECMA-376.
func scanWorkbook(data []byte) ([]*sheet, error) {
	parts, err := unpack(data)
	if err != nil {
		return nil, err
	}
	scanned := map[string]*partScanner{}
	for _, p := range parts {
		s := &partScanner{sheet: sheet{kinds: map[place]cellKind{}}, targets: map[string]string{}}
		if err := s.scan(p.content); err != nil {
			return nil, err
		}
		scanned[p.name] = s
	}
	var sheets []*sheet
	for _, p := range parts {
		dir, base := path.Split(p.name)
		links := scanned[dir+"_rels/"+base+".rels"]
		for _, listed := range scanned[p.name].listed {
			if links == nil {
				break
			}
			target := links.targets[listed.link]
			if !path.IsAbs(target) {
				target = path.Join("/", dir, target)
			}
			if s := scanned[strings.ToLower(target[1:])]; s != nil && s.isWorksheet {
				sheets = append(sheets, &sheet{listed.name, listed.hidden, s.kinds, s.merged})
			}
		}
	}
	if len(sheets) == 0 {
		return nil, errors.New("it is a zip archive, but no .xlsx workbook; unpack it, or save it as .xlsx or CSV")
	}
	return sheets, nil
}

type part struct {
	name    string // in lower case
	content []byte
}

// unpack returns the XML files of a zip archive. It can trust the sizes in the archive's directory, because
// archive/zip fails as soon as a file is longer.
func unpack(data []byte) (parts []part, err error) {
	if bytes.Count(data, []byte("PK\x01\x02")) > maxParts {
		return nil, fmt.Errorf("the workbook has more than %d parts; %s", maxParts, copyTable)
	}
	archive, err := zip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return nil, damaged(err)
	}
	left := uint64(maxUnpacked)
	for _, f := range archive.File {
		if f.UncompressedSize64 > left {
			return nil, fmt.Errorf("the workbook unpacks to more than %d MiB; %s", maxUnpacked>>20, copyTable)
		}
		left -= f.UncompressedSize64
	}
	markup := 0
	for _, f := range archive.File {
		content, err := readPart(f)
		if err != nil {
			return nil, damaged(err)
		}
		name := strings.ToLower(strings.ReplaceAll(f.Name, `\`, "/"))
		// Custom XML may be UTF-16. Neither excelize nor we read it.
		if ext := path.Ext(name); ext != ".xml" && ext != ".rels" || strings.HasPrefix(name, "customxml/") {
			continue
		}
		markup += bytes.Count(content, []byte("<")) + bytes.Count(content, []byte("="))
		if markup > maxMarkup || hasLongToken(content) {
			return nil, errTooLarge
		}
		parts = append(parts, part{name, content})
	}
	return parts, nil
}

func readPart(f *zip.File) ([]byte, error) {
	r, err := f.Open()
	if err != nil {
		return nil, err
	}
	content := bytes.NewBuffer(make([]byte, 0, f.UncompressedSize64+bytes.MinRead))
	_, err = content.ReadFrom(r)
	return content.Bytes(), errors.Join(err, r.Close())
}

func hasLongToken(content []byte) bool {
	for token := range bytes.SplitSeq(content, []byte("<")) {
		if len(token) > maxToken {
			return true
		}
	}
	return false
}

// A partScanner collects what is needed of one XML file of a workbook, whatever its role.
type partScanner struct {
	sheet
	isWorksheet bool
	listed      []listedSheet     // of workbook.xml
	targets     map[string]string // of a file of relationships, by their IDs

	open      []string // the elements around the token
	textStart int64    // the offset of the cell or shared string that is open
	at        place
	cellType  string
	kind      cellKind
}

type listedSheet struct {
	name, link string
	hidden     bool
}

func (s *partScanner) scan(content []byte) error {
	decoder := xml.NewDecoder(bytes.NewReader(content))
	decoder.CharsetReader = func(_ string, r io.Reader) (io.Reader, error) { return r, nil }
	for {
		token, err := decoder.Token()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return damaged(errors.New("invalid XML")) // the cause may quote a cell
		}
		switch token := token.(type) {
		case xml.StartElement:
			err = s.start(token, decoder.InputOffset())
		case xml.CharData:
			if len(s.open) > 0 && s.open[len(s.open)-1] == "v" {
				if s.kind &^= noResult; s.cellType == "" || s.cellType == "n" || s.cellType == "d" {
					s.kind |= numeric
				}
			}
		case xml.EndElement:
			err = s.end(token.Name.Local, decoder.InputOffset())
		}
		if err != nil {
			return err
		}
	}
}

func (s *partScanner) start(e xml.StartElement, offset int64) error {
	attr := func(name string) string {
		if i := slices.IndexFunc(e.Attr, func(a xml.Attr) bool { return a.Name.Local == name }); i >= 0 {
			return e.Attr[i].Value
		}
		return ""
	}
	parent := ""
	if len(s.open) > 0 {
		parent = s.open[len(s.open)-1]
	}
	if s.open = append(s.open, e.Name.Local); len(s.open) > maxNesting {
		return errTooLarge
	}
	var err error
	switch parent + "/" + e.Name.Local {
	case "sheets/sheet":
		hidden := attr("state") != "" && attr("state") != "visible"
		s.listed = append(s.listed, listedSheet{attr("name"), attr("id"), hidden})
	case "Relationships/Relationship":
		s.targets[attr("Id")] = attr("Target")
	case "worksheet/sheetData":
		s.isWorksheet = true
	case "numFmts/numFmt":
		if code := attr("formatCode"); len(code) > 1024 || strings.Count(code, "@") > 4 { // each @ repeats the text
			return errTooLarge
		}
	case "sst/si":
		s.textStart = offset
	case "sheetData/row":
		s.at = place{s.at.row + 1, 0}
		if r := attr("r"); r != "" {
			next, err := placeOf("A" + r)
			if err != nil || next.row < s.at.row {
				return damaged(errors.New("rows are out of order"))
			}
			s.at.row = next.row
		}
	case "row/c":
		s.at.column++
		s.textStart, s.cellType, s.kind = offset, attr("t"), 0
		if r := attr("r"); r != "" {
			next, err := placeOf(r)
			if err != nil || next.column < s.at.column {
				return damaged(errors.New("cells are out of order"))
			}
			s.at.column = next.column
		}
	case "c/f":
		s.kind |= calculated | noResult
		err = s.checkPlace()
	case "c/v", "c/is":
		if s.cellType == "str" || s.cellType == "inlineStr" { // the result may be ""
			s.kind &^= noResult
		}
		err = s.checkPlace()
	case "mergeCells/mergeCell":
		from, to, _ := strings.Cut(attr("ref"), ":")
		first, firstErr := placeOf(from)
		if last, err := placeOf(to); err == nil && firstErr == nil && last.row > first.row {
			s.merged = append(s.merged, area{first, last})
		}
	}
	return err
}

// checkPlace refuses a value that is far outside any table. Cells that only have a format do no harm there.
func (s *partScanner) checkPlace() error {
	if s.at.column > maxColumns || s.at.row > maxRows {
		return fmt.Errorf("cell %s%d has a value, and a table ends at %s%d at the latest; delete the cell, or %s",
			letter(s.at.column-1), s.at.row, letter(maxColumns-1), maxRows, copyTable)
	}
	return nil
}

func (s *partScanner) end(name string, offset int64) error {
	s.open = s.open[:len(s.open)-1]
	isCell := name == "c" && len(s.open) > 0 && s.open[len(s.open)-1] == "row"
	if (isCell || name == "si") && offset-s.textStart > maxToken {
		return errTooLarge
	}
	if isCell && s.kind != 0 {
		s.kinds[s.at] = s.kind
	}
	return nil
}

func placeOf(name string) (place, error) {
	column, row, err := excelize.CellNameToCoordinates(name)
	return place{row, column}, err
}
