package nodetable

import (
	"bufio"
	"encoding/csv"
	"errors"
	"iter"
	"regexp"
	"strings"

	"github.com/samara-hpc/samara/internal/config"
)

// separators are tried in this order.
const separators = ",;\t|"

// maxRecord bounds the bytes of one row. encoding/csv needs 40 bytes for each of its cells.
const maxRecord = 256 << 10

// separatorHint matches the first line by which a file tells Excel its separator.
var separatorHint = regexp.MustCompile(`^"?(?i:sep)=([^\n"\x{FFFD}])"?[,;\t ]*\n`)

// readCSV reads separated values (RFC 4180). The separator is the one that gives the best header.
func (t *table) readCSV(f config.File) error {
	text, err := f.Text()
	if err != nil {
		return err
	}
	if text.Note != "" {
		t.warnings.addEach(config.Position{File: f.Name}, "%s", text.Note)
	}
	content, candidates := text.Content, separators
	if hint := separatorHint.FindStringSubmatch(content[:min(len(content), 1024)]); hint != nil {
		content, candidates = "\n"+content[len(hint[0]):], hint[1]
	}
	var separator rune
	for _, candidate := range candidates {
		if h := t.findHeader(topRows(content, candidate)); separator == 0 || h.isBetterThan(t.header) {
			separator, t.header = candidate, h
		}
	}
	if t.header.columns == nil && strings.TrimSpace(content) == "" {
		return errorAt(config.Position{File: f.Name}, "it is empty; want a row with the names of columns")
	}
	for r := range csvRows(content, separator) {
		if err := t.addRow(r); err != nil {
			return err
		}
	}
	return nil
}

// topRows returns the rows among which the header must be.
func topRows(text string, separator rune) []row {
	var top table
	left := maxTitleRows
	for r := range csvRows(text, separator) {
		if left == 0 || top.addRow(r) != nil {
			break
		}
		if !r.commented {
			left--
		}
	}
	return top.rows
}

// csvRows yields the rows that are not blank. Each is parsed by itself, because a comment need not be valid CSV.
func csvRows(text string, separator rune) iter.Seq[row] {
	return func(yield func(row) bool) {
		buffer := bufio.NewReader(nil)
		parse := func(text string, lazyQuotes bool) (row, int) {
			buffer.Reset(strings.NewReader(text[:min(len(text), maxRecord)]))
			return parseRecord(buffer, separator, lazyQuotes)
		}
		blank := " \t" + string(separator)
		for number := 1; text != ""; {
			line, rest, _ := strings.Cut(text, "\n")
			if strings.TrimLeft(line, blank) == "" {
				text, number = rest, number+1
				continue
			}
			commented := line[0] == '#' && !errorCode.MatchString(line)
			source := text
			if commented {
				source = line
			}
			r, length := parse(source, commented)
			if errors.Is(r.err, csv.ErrBareQuote) && !strings.Contains(source[:length-1], "\n") { // as in 19" rack
				r, length = parse(line, true)
			}
			if length >= maxRecord {
				r.err = errors.New("the row has more than 256 KiB; check that it is the right file")
			}
			r.line, r.commented = number, commented
			if (r.err != nil || r.filled() > 0) && !yield(r) {
				return
			}
			number += strings.Count(text[:length], "\n")
			text = text[length:]
		}
	}
}

// parseRecord returns the first row of the input, and how many bytes it has.
func parseRecord(in *bufio.Reader, separator rune, lazyQuotes bool) (row, int) {
	reader := csv.NewReader(in)
	reader.Comma, reader.LazyQuotes = separator, lazyQuotes
	reader.TrimLeadingSpace = separator != '\t' // it would remove empty cells
	record, err := reader.Read()
	var r row
	switch {
	case errors.Is(err, csv.ErrQuote):
		r.err = errors.New(`a quote is not closed, or text follows it; write a quote within a quoted cell as ""`)
	case err != nil:
		r.err = errors.Unwrap(err)
	}
	r.cells = make([]cell, len(record))
	for i, text := range record {
		_, column := reader.FieldPos(i)
		r.cells[i] = cell{text: unescapeFormula(trim(text)), column: column}
		r.mayHideRows = r.mayHideRows ||
			strings.Contains(text, "\n") && strings.Count(text, string(separator)) >= len(record)-1
	}
	return r, max(1, int(reader.InputOffset()))
}

// formula matches cells that a spreadsheet evaluates (OWASP, "CSV Injection"), also after apostrophes. Of those,
// negativeNumber matches the harmless ones.
var (
	formula        = regexp.MustCompile(`^'*( *[-=+@＝＋－＠]|[\t\r\n])`)
	negativeNumber = regexp.MustCompile(`^-\d+(\.\d+)?$`)
)

// textFormula matches ="0012", by which programs keep a spreadsheet from taking text for a number.
var textFormula = regexp.MustCompile(`^="([^"]*)"$`)

// EscapeFormula puts an apostrophe before a cell that a spreadsheet would evaluate. ParseTable removes it.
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
	if strings.HasPrefix(cell, "=") {
		return textFormula.ReplaceAllString(cell, "$1")
	}
	return cell
}
