package nodetable

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/config/netif"
)

// MaxTableSize bounds the bytes of a CSV file or a workbook.
const MaxTableSize = 16 << 20

// The bounds of a table. They leave room for 100,000 nodes with 10 columns.
const (
	maxTitleRows = 200 // rows with content among which the header must be
	maxRows      = 128 << 10
	maxColumns   = 512
	maxCells     = 1 << 20
	maxFaults    = 100
)

// TableOptions select the sheet of a table and map its columns.
type TableOptions struct {
	// Columns have the form COLUMN=FIELD. COLUMN is a heading, or a letter as spreadsheets show it.
	// FIELD is a field of nodes, or skip.
	Columns []string
	Sheet   string // of a workbook; "" for the only one that has a table of nodes
}

// A row is a row of a table that is not blank.
type row struct {
	line      int
	cells     []cell
	err       error // why a row of CSV cannot be split
	commented bool  // a line of CSV that begins with #
	hidden    bool  // in a workbook

	// mayHideRows is set if a cell of CSV has a line break and the separators of a whole row. Two stray quotes,
	// such as ditto marks, make one cell of all that is between them.
	mayHideRows bool
}

type cell struct {
	text   string // as a spreadsheet shows it, without blanks around it
	column int    // for a config.Position

	// Only workbooks have these.
	number  string // the number that is stored, if the cell is not text
	unsaved bool   // a formula whose result is not in the file
}

func (c cell) isEmpty() bool { return c.text == "" && !c.unsaved }

// cell returns a cell by its index; those beyond the end of the row are empty.
func (r row) cell(i int) cell {
	if i < len(r.cells) {
		return r.cells[i]
	}
	return cell{column: 1}
}

// first returns the index of the first cell with text.
func (r row) first() int {
	return max(0, slices.IndexFunc(r.cells, func(c cell) bool { return c.text != "" }))
}

// filled counts the cells that have something else than the marks with which people draw lines and fences.
func (r row) filled() (n int) {
	for _, c := range r.cells {
		if c.unsaved || strings.Trim(c.text, "-=`") != "" {
			n++
		}
	}
	return n
}

// hasAddress reports whether a MAC or IP address is in the row, which makes it no header and no caption.
func (r row) hasAddress() bool {
	return slices.ContainsFunc(r.cells, func(c cell) bool {
		return isAddress(c.text) || slices.ContainsFunc(strings.Fields(c.text), isAddress)
	})
}

// trim removes blanks from the ends of a cell, and the invisible characters that web pages and mails leave there.
func trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}

// A table is the state of one ParseTable.
type table struct {
	name     string // for positions
	mappings []mapping
	header   header
	rows     []row
	cells    int  // in rows
	ragged   bool // as in a workbook, the length of a row means nothing
	warnings warnings
}

// ParseTable reads a CSV file or an Excel workbook: a row with the names of columns, then a row for each node.
// Empty cells are left out. Errors about the content are config.ParseErrors. No message has a secret in it.
// With errors in rows, it still returns the warnings.
func ParseTable(f config.File, o TableOptions) (Inventory, error) {
	t := &table{name: f.Name}
	var err error
	if t.mappings, err = parseMappings(o.Columns); err != nil {
		return Inventory{}, err
	}
	switch {
	case len(f.Data) > MaxTableSize:
		err = errorAt(config.Position{File: f.Name}, "it has more than %d MiB; split the table", MaxTableSize>>20)
	case bytes.HasPrefix(f.Data, []byte("PK\x03\x04")):
		err = t.readWorkbook(f, o.Sheet)
	case o.Sheet != "":
		err = errorAt(config.Position{File: f.Name}, "it is not an .xlsx workbook; leave out --sheet")
	default:
		err = t.readCSV(f)
	}
	if err == nil {
		err = t.checkHeader()
	}
	if err != nil {
		return Inventory{}, err
	}
	nodes, faults := t.nodes()
	inv := Inventory{Columns: t.describeColumns(), Warnings: t.warnings.list()}
	if len(faults) > 0 {
		return inv, faults
	}
	inv.Nodes = nodes
	return inv, nil
}

func (t *table) at(line, column int) config.Position {
	return config.Position{File: t.name, Line: line, Column: column}
}

func (t *table) addRow(r row) error {
	t.rows, t.cells = append(t.rows, r), t.cells+len(r.cells)
	if len(t.rows) > maxRows || t.cells > maxCells {
		return errorAt(t.at(r.line, 1), "more than %d rows or %d cells; split the table into several files",
			maxRows, maxCells)
	}
	return nil
}

// nodes reads the rows below the header.
func (t *table) nodes() (nodes []Node, faults config.ParseErrors) {
	body := t.rows[t.header.index+1:]
	for _, r := range t.rows[:max(0, t.header.index)] {
		if !r.commented {
			t.warnings.add("title", t.at(r.line, 1), "the row is skipped, since it is above the header")
		}
	}
	// Some programs end each row but the header with a separator. In single rows, it is a sign of a shifted cell.
	padded := !slices.ContainsFunc(body, func(r row) bool { return len(r.cells) == len(t.header.columns) })
	lines := map[string]int{} // of nodes
	for _, r := range body {
		if len(faults) >= maxFaults {
			break
		}
		if why := t.whyNoNode(r); why != "" {
			if !r.commented || r.hasAddress() || len(r.cells) == len(t.header.columns) && len(r.cells) > 1 {
				t.warnings.add(why, t.at(r.line, 1), "the row is skipped, since %s", why)
			}
			continue
		}
		if err := t.checkShape(r, padded); err != nil {
			faults = append(faults, config.ParseError{Position: t.at(r.line, 1), Message: err.Error()})
			continue
		}
		n, wrong := t.node(r)
		if before, again := lines[n.Name]; again && n.Name != "" {
			wrong = append(wrong, config.ParseError{Position: n.Position, Field: "name",
				Message: fmt.Sprintf("node %s is in line %d already", n.Name, before)})
		}
		lines[n.Name] = r.line
		nodes, faults = append(nodes, n), append(faults, wrong...)
	}
	if len(nodes)+len(faults) == 0 {
		t.warnings.addEach(config.Position{File: t.name}, "the table has no row with a node")
	}
	return nodes, faults
}

// total matches what a spreadsheet's last row is called. In lower case, these are valid names of nodes.
var total = regexp.MustCompile(`^(?:T(?i:otals?)|S(?i:um|umme|ubtotal)|G(?i:rand total|esamt))(?:$|[: ])`)

// whyNoNode returns why a row is not meant as a node, and "" if it is.
func (t *table) whyNoNode(r row) string {
	name := r.cell(t.header.name).text
	first := r.cell(r.first()).text
	hasValue := false
	for i, c := range t.header.columns {
		hasValue = hasValue || c.path != "" && !r.cell(i).isEmpty()
	}
	switch {
	case r.commented && !t.isNodeDespiteHash(r):
		return "it begins with #"
	case r.err != nil:
		return ""
	case t.header.isRepeatedBy(r):
		return "it repeats the header"
	case r.hasAddress() || len(r.cells) > len(t.header.columns) && !t.ragged && r.filled() > 1:
		return ""
	case !hasValue:
		return "it has values only in columns that are skipped"
	case total.MatchString(first) && (name == first || strings.Trim(name, "0123456789") == ""):
		return "it is a total"
	case r.filled() == 1 && len(t.header.columns) > 1 && isCaption(first, name == first):
		return "it is a caption or a remark"
	}
	return ""
}

// isCaption reports whether the only cell of a row is text such as "Rack 7" or "Spares".
func isCaption(text string, inNameColumn bool) bool {
	isWord := !strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsLetter(r) && r != ':' })
	return strings.ContainsFunc(text, unicode.IsSpace) || inNameColumn && isWord && text != strings.ToLower(text)
}

// isNodeDespiteHash reports whether a line that begins with # is a row whose first cell does, as in "#1 in rack".
// That needs a first column of free text. Otherwise it is a comment, or a node that is commented out.
func (t *table) isNodeDespiteHash(r row) bool {
	first := t.header.columns[0]
	if first.path != "" && !first.isFreeText() || r.cell(t.header.name).text == "" {
		return false
	}
	isProse := strings.HasPrefix(r.cell(0).text, "# ")
	return r.hasAddress() && !isProse || len(r.cells) == len(t.header.columns) && (r.hasAddress() || !isProse)
}

// checkShape refuses a row whose cells may stand in the wrong columns. Its values must not be shown then, since
// any of them may be a password.
func (t *table) checkShape(r row, padded bool) error {
	got, want := len(r.cells), len(t.header.columns)
	hasSecret := slices.ContainsFunc(t.header.columns, func(c column) bool { return c.field.Secret })
	const hidesRows = "a quote makes the next line a part of a cell, although it looks like a row; " +
		"remove the quotes, or the line break in the cell"
	if r.mayHideRows && !hasSecret {
		t.warnings.add("quote", t.at(r.line, 1), hidesRows)
	}
	switch {
	case r.err != nil:
		return r.err
	case r.mayHideRows && hasSecret:
		return errors.New(hidesRows)
	case !r.hasAddress() && t.isHeader(r):
		return errors.New("another header; put each table into a file or a sheet of its own")
	case t.ragged || got == want:
	case got > want && (!padded || row{cells: r.cells[want:]}.filled() > 0):
		return fmt.Errorf("the row has %d cells and the header %d; put a cell that has the separator in quotes", got, want)
	case got < want && hasSecret:
		return fmt.Errorf("the row has %d cells and the header %d; add a separator for each empty cell", got, want)
	case got < want:
		t.warnings.add("short", t.at(r.line, 1),
			"the row has %d cells and the header %d; the last ones are taken as empty", got, want)
	}
	return nil
}

// node reads one row.
func (t *table) node(r row) (n Node, faults config.ParseErrors) {
	n.Position = t.at(r.line, 1)
	for i, col := range t.header.columns {
		c := r.cell(i)
		if col.path == "" || col.path == switchColumn || c.isEmpty() && col.path != "name" {
			continue
		}
		at := t.at(r.line, c.column)
		if col.field.Kind == fleet.KindMAC && col.path != "interfaces.default.mac" && netif.IsInfiniBandAddress(c.text) {
			col.path = strings.TrimSuffix(col.path, "mac") + "tags.hwaddr"
			col.field, _ = fleet.FieldByPath(col.path)
		}
		if (col.field.Path == "interfaces.*.ip" || col.field.Path == "interfaces.*.gateway") && isIPv6(c.text) {
			col.path += "6"
			col.field, _ = fleet.FieldByPath(col.path)
		}
		value, remark, err := col.read(c)
		switch {
		case err != nil:
			faults = append(faults, config.ParseError{Position: at, Field: col.path, Message: err.Error()})
		case col.path == "name":
			n.Name = value
		case value != "" && col.path == "switch_port":
			n.Fields = append(n.Fields, Field{col.path, t.withSwitch(r, value)})
		case value != "":
			n.Fields = append(n.Fields, Field{col.path, value})
		}
		if remark != "" {
			t.warnings.add(fmt.Sprint(col.path, value == ""), at, "%s: %s", col.path, remark)
		}
	}
	if r.commented {
		t.warnings.add("hash", n.Position,
			"the row begins with # and is read as node %s; delete the row if it is a comment", n.Name)
	}
	if r.hidden {
		t.warnings.add("hidden", n.Position, "the row is hidden or filtered out, and is read as node %s", n.Name)
	}
	return n, faults
}

// withSwitch returns a port with the switch of its row before it, unless it has that already.
func (t *table) withSwitch(r row, port string) string {
	at := slices.IndexFunc(t.header.columns, func(c column) bool { return c.path == switchColumn })
	if at < 0 || r.cell(at).text == "" {
		return port
	}
	prefix := r.cell(at).text + ":"
	return prefix + strings.TrimPrefix(port, prefix)
}
