package nodetable

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/xuri/excelize/v2"

	"github.com/samara-hpc/samara/internal/config"
)

// A workbook is an .xlsx file that is within the bounds.
type workbook struct {
	*excelize.File
	name string
	// staleZeros is set if the program that wrote the file asks for all formulas to be calculated.
	// XlsxWriter does, and stores 0 as the result of each.
	staleZeros bool
	text       int // bytes of the cells that were read
}

// readWorkbook reads the sheet with that name, or else the only visible one that has a table of nodes.
func (t *table) readWorkbook(f config.File, name string) error {
	whole := config.Position{File: f.Name}
	sheets, err := scanWorkbook(f.Data)
	if err != nil {
		return errorAt(whole, "%v", err)
	}
	// With equal limits, excelize writes no temporary files, which would hold passwords.
	limits := excelize.Options{UnzipSizeLimit: maxUnpacked, UnzipXMLSizeLimit: maxUnpacked}
	file, err := excelize.OpenReader(bytes.NewReader(f.Data), limits)
	if err != nil {
		return errorAt(whole, "%v", damaged(err))
	}
	defer func() { _ = file.Close() }() // it only removes temporary files
	book := &workbook{File: file, name: f.Name}
	if calc, err := file.GetCalcProps(); err == nil && calc.FullCalcOnLoad != nil {
		book.staleZeros = *calc.FullCalcOnLoad
	}
	at := slices.IndexFunc(sheets, func(s *sheet) bool { return strings.EqualFold(s.name, name) })
	switch {
	case name != "" && at < 0:
		return errorAt(whole, "--sheet: it has no sheet %q; choose one of %s", name, sheetNames(sheets))
	case name == "":
		if at, err = t.chooseSheet(book, sheets); err != nil {
			return err
		}
	}
	t.name, t.ragged = book.nameOf(sheets[at]), true
	if err := book.read(sheets[at], maxRows+1, t); err != nil {
		return err
	}
	t.header = t.findHeader(t.rows)
	return nil
}

// chooseSheet returns the index of the sheet with the nodes.
func (t *table) chooseSheet(book *workbook, sheets []*sheet) (int, error) {
	if len(sheets) == 1 {
		return 0, nil
	}
	var likely, possible []*sheet
	for _, s := range sheets {
		if s.hidden {
			continue
		}
		top := &table{name: book.nameOf(s), mappings: t.mappings}
		if err := book.read(s, maxTitleRows, top); err != nil {
			return 0, err
		}
		if h := top.findHeader(top.rows); h.isConvincing() {
			likely = append(likely, s)
		} else if h.columns != nil && h.name >= 0 {
			possible = append(possible, s)
		}
	}
	if len(likely) == 0 {
		likely = possible
	}
	whole := config.Position{File: book.name}
	switch len(likely) {
	case 0:
		return 0, errorAt(whole, "no sheet has a column with the names of nodes; "+
			"add --column HEADING=name, or --sheet with one of %s", sheetNames(sheets))
	case 1:
		t.warnings.addEach(whole, "of the sheets %s, only %q is read; --sheet chooses another",
			sheetNames(sheets), likely[0].name)
		return slices.Index(sheets, likely[0]), nil
	}
	return 0, errorAt(whole, "several sheets have nodes; add --sheet with one of %s", sheetNames(likely))
}

func sheetNames(sheets []*sheet) string {
	var names []string
	for _, s := range sheets {
		names = append(names, strconv.Quote(s.name))
	}
	return strings.Join(names, ", ")
}

func (w *workbook) nameOf(s *sheet) string { return w.name + "[" + s.name + "]" }

// read adds at most limit rows of a sheet to t. It streams them, since excelize's other methods allocate every
// cell up to the last one that is used, which may be XFD1048576.
func (w *workbook) read(s *sheet, limit int, t *table) (err error) {
	shown, err := w.Rows(s.name)
	stored, storedErr := w.Rows(s.name)
	if err := errors.Join(err, storedErr); err != nil {
		return errorAt(config.Position{File: t.name}, "%v", damaged(err))
	}
	for line := 1; len(t.rows) < limit && shown.Next() && stored.Next(); line++ {
		texts, err := shown.Columns()
		values, storedErr := stored.Columns(excelize.Options{RawCellValue: true})
		if err := errors.Join(err, storedErr); err != nil {
			return errorAt(t.at(line, 1), "%v", damaged(err))
		}
		if len(values) == 0 {
			continue
		}
		r := w.row(s, line, texts, values)
		if len(r.cells) > maxColumns || w.text > maxUnpacked {
			return errorAt(t.at(line, len(r.cells)), "%v", errTooLarge)
		}
		if r.hidden = shown.GetRowOpts().Hidden; r.filled() > 0 {
			if err := t.addRow(r); err != nil {
				return err
			}
		}
	}
	if err := errors.Join(shown.Close(), stored.Close()); err != nil {
		return errorAt(config.Position{File: t.name}, "%v", damaged(err))
	}
	return t.fillMerged(s.merged)
}

// row combines what the cells of a row show with what they store.
func (w *workbook) row(s *sheet, line int, texts, values []string) row {
	r := row{line: line, cells: make([]cell, len(values))}
	for i, value := range values {
		c := cell{column: i + 1}
		if i < len(texts) {
			c.text = trim(texts[i])
		}
		kind := s.kinds[place{line, i + 1}]
		if number, err := strconv.ParseFloat(value, 64); err == nil && kind&numeric != 0 {
			c.number = strconv.FormatFloat(number, 'f', -1, 64)
		}
		c.unsaved = kind&noResult != 0 || kind&calculated != 0 && w.staleZeros && value == "0"
		r.cells[i], w.text = c, w.text+len(c.text)
	}
	return r
}

// fillMerged repeats the value of cells that are merged over several rows, such as a rack, in each of these rows.
// Cells that are merged over columns are titles, and keep their value in the first column only.
func (t *table) fillMerged(merged []area) error {
	for _, m := range merged {
		at, ok := slices.BinarySearchFunc(t.rows, m.first.row, func(r row, line int) int { return r.line - line })
		if !ok || t.rows[at].cell(m.first.column-1).isEmpty() {
			continue
		}
		value := t.rows[at].cell(m.first.column - 1)
		for at++; at < len(t.rows) && t.rows[at].line <= m.last.row; at++ {
			r := &t.rows[at]
			missing := max(0, m.first.column-len(r.cells))
			if t.cells += 1 + missing; t.cells > maxCells {
				return errorAt(t.at(r.line, m.first.column), "%v", errTooLarge)
			}
			r.cells = append(r.cells, make([]cell, missing)...)
			r.cells[m.first.column-1] = value
		}
	}
	return nil
}

func damaged(err error) error {
	return fmt.Errorf("the workbook is damaged (%w); open it in a spreadsheet, and save it as .xlsx or CSV", err)
}
