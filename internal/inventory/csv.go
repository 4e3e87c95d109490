package inventory

import (
	"bytes"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/spelling"
)

// ParseCSV reads comma-separated values (RFC 4180): a row with the names of columns, then a row for each node. One column is name, the
// others are fields of nodes: paths, names in Warewulf, or fields of the interface default. Empty cells are left out. The error is
// config.ParseErrors.
func ParseCSV(f config.File) ([]Node, error) {
	rows := csv.NewReader(bytes.NewReader(bytes.TrimPrefix(f.Data, []byte("\xef\xbb\xbf"))))
	rows.Comment, rows.TrimLeadingSpace, rows.ReuseRecord = '#', true, true
	var faults config.ParseErrors
	fault := func(cell int, field, message, suggestion string) {
		line, column := rows.FieldPos(cell)
		faults = append(faults, config.ParseError{Position: config.Position{File: f.Name, Line: line, Column: column}, Field: field, Message: message, Suggestion: suggestion})
	}
	var columns []string // paths of fields
	var nodes []Node
	seen := map[string]int{} // columns, then nodes, to their lines
	for len(faults) < 100 {
		row, err := rows.Read()
		var syntax *csv.ParseError
		switch {
		case errors.Is(err, io.EOF) && columns == nil:
			return nil, fmt.Errorf("%w file %s: it is empty; want a row with the names of columns", fleet.ErrInvalid, f.Name)
		case errors.Is(err, io.EOF) && len(faults) == 0:
			return nodes, nil
		case errors.Is(err, io.EOF):
			return nil, faults
		case errors.As(err, &syntax):
			return nil, append(faults, config.ParseError{Position: config.Position{File: f.Name, Line: syntax.Line, Column: max(1, syntax.Column)}, Message: syntax.Err.Error()})
		case err != nil:
			return nil, fmt.Errorf("%s: %w", f.Name, err)
		}
		line, _ := rows.FieldPos(0)
		if columns == nil {
			for i, head := range row {
				path, ok := columnPath(strings.TrimSpace(head))
				if _, again := seen[path]; !ok {
					fault(i, head, "nodes have no such field", spelling.Nearest(head, columnNames()))
				} else if again {
					fault(i, head, "two columns for one field", "")
				}
				columns, seen[path] = append(columns, path), line
			}
			if _, ok := seen["name"]; !ok {
				fault(0, "", "want a column with the names of nodes", "name")
			}
			if len(faults) > 0 {
				return nil, faults
			}
			clear(seen)
			continue
		}
		n := Node{Position: config.Position{File: f.Name, Line: line, Column: 1}}
		for i, cell := range row {
			cell = unescapeFormula(strings.TrimSpace(cell))
			var err error
			switch {
			case columns[i] == "name":
				n.Name, err = cell, fleet.CheckName("node", cell)
			case cell != "":
				n.Fields = append(n.Fields, Field{columns[i], cell})
				err = new(fleet.Node).Set(columns[i], cell)
			}
			if r := (*fleet.Refusal)(nil); errors.As(err, &r) {
				err = r.Err
			}
			if err != nil {
				fault(i, columns[i], err.Error(), "")
			}
		}
		if before, again := seen[n.Name]; again {
			fault(0, "name", fmt.Sprintf("node %s is in line %d already", n.Name, before), "")
		}
		seen[n.Name] = line
		nodes = append(nodes, n)
	}
	return nil, faults
}

// formula matches cells that a spreadsheet evaluates (OWASP, "CSV Injection"), also after apostrophes. Of those,
// negativeNumber matches the harmless ones.
var (
	formula        = regexp.MustCompile(`^'*( *[-=+@＝＋－＠]|[\t\r\n])`)
	negativeNumber = regexp.MustCompile(`^-\d+(\.\d+)?$`)
)

// EscapeFormula puts an apostrophe before a cell that a spreadsheet would evaluate. ParseCSV removes it.
func EscapeFormula(cell string) string {
	if formula.MatchString(cell) && !negativeNumber.MatchString(cell) {
		return "'" + cell
	}
	return cell
}

func unescapeFormula(cell string) string {
	if rest, ok := strings.CutPrefix(cell, "'"); ok && EscapeFormula(rest) == cell {
		return rest
	}
	return cell
}

// columnPath returns the path of the field that a column has.
func columnPath(head string) (string, bool) {
	if head == "name" {
		return head, true
	}
	for _, name := range []string{head, "interfaces.default." + head, "network devices.default." + head} {
		if _, ok := fleet.FieldByPath(name); ok && !strings.Contains(name, "*") {
			return name, true
		}
		for _, f := range fleet.Fields() {
			if f.Alias != "" && f.Alias == name {
				return f.Path, true
			}
			if strings.Replace(f.Warewulf, "*", "default", 1) == name && !strings.Contains(head, "*") {
				return strings.Replace(f.Path, "*", "default", 1), true
			}
		}
	}
	return "", false
}

func columnNames() []string {
	all := []string{"name"}
	for _, f := range fleet.Fields() {
		all = append(all, f.Path, strings.TrimPrefix(f.Path, "interfaces.*."))
	}
	return all
}
