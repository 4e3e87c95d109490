package main

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/importer/nodetable"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A result is what a command prints, in the forms that --output selects.
type result struct {
	data  any      // json, yaml
	names []string // name; only lists have it
	table table    // table, csv
	text  string   // printed in place of the table, if not empty

	verbatim bool // text is the content of a file, which only a terminal gets without its control characters
}

// print writes r to standard output.
func (a *app) print(cmd *cobra.Command, r result) error {
	var text string
	switch {
	case a.output == "json" || a.output == "yaml":
		b, err := encode(r.data, a.output)
		if err != nil {
			return err
		}
		text = string(b)
	case a.output == "name":
		text = strings.Join(append(slices.Clone(r.names), ""), "\n")
	case a.output == "csv":
		return r.table.writeCSV(cmd.OutOrStdout())
	case r.verbatim && !a.isTerminal(cmd.OutOrStdout()):
		text = r.text
	case r.text != "":
		text = printableLines(r.text)
	default:
		text = r.table.String()
	}
	_, err := io.WriteString(cmd.OutOrStdout(), text)
	return err
}

// printAside writes text that is not the result, such as the plan before a question, to standard error.
func printAside(cmd *cobra.Command, text string) error {
	_, err := io.WriteString(cmd.ErrOrStderr(), printableLines(text))
	return err
}

// printLine writes one element of a stream to standard output.
func (a *app) printLine(cmd *cobra.Command, data any, line string) error {
	if a.output == "json" {
		return writeJSONLine(cmd.OutOrStdout(), data)
	}
	_, err := fmt.Fprintln(cmd.OutOrStdout(), printable(line))
	return err
}

// A table is rows of cells under optional headings.
type table struct {
	head []string
	rows [][]string
	fit  bool // truncate the last column, so that rows fit into maxWidth
}

const (
	maxWidth    = 80 // columns of a terminal
	minTextCell = 24 // what truncation leaves of a cell at least
)

func (t *table) add(cells ...string) { t.rows = append(t.rows, cells) }

// addIfSet adds a row with a label and a value, unless the value is empty.
func (t *table) addIfSet(label, value string) {
	if value != "" {
		t.add(label, value)
	}
}

// addEach adds a row with the label for each value.
func (t *table) addEach(label string, values []string) {
	for _, value := range values {
		t.add(label, value)
	}
}

// String aligns the columns, two spaces apart, without trailing spaces.
func (t table) String() string {
	all := t.rows
	if len(t.head) > 0 {
		all = slices.Concat([][]string{t.head}, t.rows)
	}
	var widths []int
	for _, row := range all {
		for i, cell := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], textWidth(printable(cell)))
		}
	}
	left := maxWidth // for the last column
	for _, w := range widths[:max(0, len(widths)-1)] {
		left -= w + 2
	}
	var b strings.Builder
	for _, row := range all {
		var line strings.Builder
		for i, cell := range row {
			cell = printable(cell)
			if t.fit && i == len(widths)-1 {
				cell = truncate(cell, max(left, minTextCell))
			}
			line.WriteString(cell + strings.Repeat(" ", max(0, widths[i]+2-textWidth(cell))))
		}
		b.WriteString(strings.TrimRight(line.String(), " ") + "\n")
	}
	return b.String()
}

// writeCSV writes t as in RFC 4180: headings in lower case, and empty cells where people see "-". A spreadsheet
// takes no cell for a formula.
func (t table) writeCSV(w io.Writer) error {
	out := csv.NewWriter(w)
	rows := [][]string{mapSlice(t.head, strings.ToLower)}
	for _, row := range t.rows {
		cells := make([]string, max(len(t.head), len(row)))
		for i, cell := range row {
			if cell != "-" {
				cells[i] = nodetable.EscapeFormula(printableLines(cell))
			}
		}
		rows = append(rows, cells)
	}
	return out.WriteAll(rows)
}

// encode returns data as JSON, or as YAML with the same fields in the same order.
func encode(data any, format string) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	err := e.Encode(data)
	if err != nil || format == "json" {
		return escapeControls(b.Bytes(), format), err
	}
	tokens := json.NewDecoder(&b)
	tokens.UseNumber()
	root, err := yamlNode(tokens)
	if err != nil {
		return nil, err
	}
	text, err := yaml.Dump(root, yaml.WithLineWidth(-1))
	return escapeControls(text, format), err
}

// writeJSONLine writes one value of a stream.
func writeJSONLine(w io.Writer, data any) error {
	line, err := json.Marshal(data)
	if err == nil {
		_, err = w.Write(append(escapeControls(line, "json"), '\n'))
	}
	return err
}

// yamlNode converts the next JSON value.
func yamlNode(tokens *json.Decoder) (*yaml.Node, error) {
	token, err := tokens.Token()
	if err != nil {
		return nil, err
	}
	switch v := token.(type) {
	case json.Delim:
		n := &yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq"}
		if v == '{' {
			n.Kind, n.Tag = yaml.MappingNode, "!!map"
		}
		for tokens.More() { // an object's keys are tokens like its values
			item, err := yamlNode(tokens)
			if err != nil {
				return nil, err
			}
			n.Content = append(n.Content, item)
		}
		_, err := tokens.Token() // the closing delimiter
		return n, err
	case string:
		n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: v}
		if strings.ContainsFunc(v, func(r rune) bool { return !isText(r) }) {
			n.Style = yaml.DoubleQuotedStyle // the only one with escape sequences
		}
		return n, nil
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null", Value: "null"}, nil
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(token)}, nil // a number or a boolean
}

// orDash returns s, or "-" if it is empty.
func orDash(s string) string { return cmp.Or(s, "-") }

func orDashes(cells ...string) []string { return mapSlice(cells, orDash) }

// addressText returns "" for the zero Addr.
func addressText(a netip.Addr) string {
	if !a.IsValid() {
		return ""
	}
	return a.String()
}

func count(n int, noun string) string { return phrase.Count(n, noun) }

func size(n int64) string { return phrase.Size(n) }

// span formats a duration in its two largest units.
func span(d time.Duration) string {
	switch {
	case d < 0:
		return "0s"
	case d < 10*time.Second:
		return fmt.Sprintf("%.1fs", d.Seconds())
	case d < time.Minute:
		return fmt.Sprintf("%ds", int(d.Seconds()))
	case d < time.Hour:
		return fmt.Sprintf("%dm%02ds", int(d.Minutes()), int(d.Seconds())%60)
	case d < 48*time.Hour:
		return fmt.Sprintf("%dh%02dm", int(d.Hours()), int(d.Minutes())%60)
	}
	return fmt.Sprintf("%dd%02dh", int(d.Hours())/24, int(d.Hours())%24)
}

// ago returns "1h30m ago", or "-" for the zero time.
func ago(t, now time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return span(now.Sub(t)) + " ago"
}

// mapSlice returns f of each element, and never nil.
func mapSlice[T, U any](in []T, f func(T) U) []U {
	out := make([]U, len(in))
	for i, v := range in {
		out[i] = f(v)
	}
	return out
}

// Intervals between two lines of progress.
const (
	redrawInterval = 200 * time.Millisecond // on a terminal, where a line replaces the one before
	lineInterval   = 5 * time.Second        // in a log
	quietInterval  = 3 * time.Second        // before the first note of a request in a log
)

// A progressBar prints the progress of an import or a backup, with its rate and the remaining time.
type progressBar struct {
	w        io.Writer
	terminal bool
	now      func() time.Time
	omitted  []string // warnings that are not printed

	step      string // of the last line
	printed   time.Time
	started   time.Time // the step
	startDone int64     // bytes done when the step started
	open      bool      // the cursor is behind a line that may be redrawn
}

func (a *app) newProgressBar(cmd *cobra.Command) *progressBar {
	return &progressBar{w: cmd.ErrOrStderr(), terminal: a.isTerminal(cmd.ErrOrStderr()), now: time.Now}
}

// update prints p, unless the last line of the same step is recent.
func (b *progressBar) update(p api.Progress) {
	now := b.now()
	if slices.Contains(b.omitted, p.Warning) {
		return
	}
	if p.Warning != "" {
		b.close()
		b.step = "" // the next update starts a line
		_, _ = fmt.Fprintf(b.w, "warning: %s\n", printable(p.Warning))
		return
	}
	if p.Step == "" && p.Note != "" {
		b.close()
		b.step = ""
		_, _ = fmt.Fprintf(b.w, "note: %s\n", printable(p.Note))
		return
	}
	interval := lineInterval
	if b.terminal {
		interval = redrawInterval
	}
	if p.Step == "" || p.Step == b.step && now.Sub(b.printed) < interval { // a keepalive has no step
		return
	}
	if p.Step != b.step {
		b.close()
		b.step, b.started, b.startDone = p.Step, now, p.Done
	}
	b.printed = now
	line := progressLine(p, p.Done-b.startDone, now.Sub(b.started))
	if b.terminal {
		columns, _ := terminalSize(b.w)
		line = truncate(line, columns-1)            // a line that wraps cannot be replaced
		_, _ = fmt.Fprintf(b.w, "\r\x1b[K%s", line) // to the first column, and clear the line (ECMA-48, EL)
		b.open = true
		return
	}
	_, _ = fmt.Fprintln(b.w, line)
}

// close ends a line that is being redrawn.
func (b *progressBar) close() {
	if b.open {
		_, _ = fmt.Fprintln(b.w)
		b.open = false
	}
}

// progressNotes prints the notes of requests that take long.
type progressNotes struct {
	mu    sync.Mutex
	bar   *progressBar
	began time.Time // with the first note
}

// show prints a note, which is a step, two blanks and how far the step has come. "" ends the notes of a request.
func (p *progressNotes) show(note string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if note == "" {
		p.bar.close()
		return
	}
	if p.began.IsZero() {
		p.began = p.bar.now()
	}
	if !p.bar.terminal && p.bar.now().Sub(p.began) < quietInterval {
		return
	}
	step, rest, _ := strings.Cut(note, "  ")
	p.bar.update(api.Progress{Step: step, Note: rest})
}

// progressLine formats p, given the bytes that were done in elapsed.
func progressLine(p api.Progress, done int64, elapsed time.Duration) string {
	line := printable(p.Step)
	if p.Done > 0 || p.Total > 0 {
		line += "  " + size(p.Done)
	}
	if p.Total > 0 {
		line += fmt.Sprintf(" of %s (%d%%)", size(p.Total), min(100, p.Done*100/p.Total))
	}
	if p.Note != "" {
		line += "  " + printable(p.Note)
	}
	if done <= 0 || elapsed < time.Second {
		return line
	}
	rate := float64(done) / elapsed.Seconds()
	line += fmt.Sprintf("  %s/s", size(int64(rate)))
	if left := p.Total - p.Done; left > 0 {
		line += "  " + span(time.Duration(float64(left)/rate*float64(time.Second))) + " left"
	}
	return line
}

// checkOutput rejects an output format that cmd does not have, before cmd does anything.
func (a *app) checkOutput(cmd *cobra.Command) error {
	switch a.output {
	case "table", "json", "yaml":
		return nil
	case "name", "csv":
		if isList(cmd) {
			return nil
		}
		return usagef("--output %s: only lists have this format; want table, json or yaml", a.output)
	}
	return usagef("--output %q: want table, json or yaml, or for lists name or csv", a.output)
}

func isList(cmd *cobra.Command) bool {
	switch cmd.Name() {
	case "hardware":
		return !slices.ContainsFunc([]string{"fill", "save", "save-baseline"}, cmd.Flags().Changed)
	case "faults":
		return !cmd.Flags().Changed("clear")
	}
	lists := []string{"list", "history", "events", "unknown", "silences", "offenders", "logins"}
	return slices.Contains(lists, cmd.Name())
}

// checkStreamFormat rejects the output formats that what cannot print line by line.
func (a *app) checkStreamFormat(what string) error {
	if a.output == "table" || a.output == "json" {
		return nil
	}
	return usagef("--output %s: %s prints a stream; want table or json", a.output, what)
}

// ignoreFormat warns, with a reason, if --output is given. It is no error, since scripts pass it to every command.
func (a *app) ignoreFormat(cmd *cobra.Command, reason string) {
	if a.output != "table" {
		cmd.PrintErrf("warning: --output %s has no effect on standard output: %s\n", a.output, reason)
	}
}

// withoutFormats makes a command ignore --output, for a reason.
func (a *app) withoutFormats(cmd *cobra.Command, reason string) *cobra.Command {
	cmd.PreRun = func(cmd *cobra.Command, _ []string) { a.ignoreFormat(cmd, reason) }
	return cmd
}
