package main

import (
	"context"
	_ "embed" // the page
	"fmt"
	"html/template"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

func newRolloutReport(a *app, k operationKind) *cobra.Command {
	var page string
	var times bool
	cmd := &cobra.Command{
		Use:   k.use("report"),
		Short: "Show which nodes " + k.one + " reached, and how long it took; default: the latest",
		Long: `Show which nodes ` + k.one + ` reached, which it left out and why, in which part
of their boot nodes spent the time, who sent them the image, and each pause. The
report is frozen at the end. "samara operation list --reports" has the names of
older ones.`,
		Example:           k.examples("report NAME", "report NAME --times", "report NAME --html NAME.html"),
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, k.names),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				if len(args) == 0 {
					latest, err := k.find(ctx, cmd, c, nil)
					if err != nil {
						return result{}, err
					}
					args = []string{latest.Name}
				}
				r, err := api.ReportRollout.Get(ctx, c, args[0])
				if err != nil {
					return result{}, err
				}
				s := summarizeReport(r)
				if page == "" {
					return result{data: r, text: s.String() + formatResults(r.Results, times)}, nil
				}
				return result{data: r, text: page + "\n"}, writePage(page, s)
			})
		},
	}
	cmd.Flags().BoolVar(&times, "times", false, "list when each node was done, or why it was not")
	cmd.Flags().StringVar(&page, "html", "", "write a page with charts to a `file`, and print its name")
	return cmd
}

// A reportSummary is what a report shows, as text and as a page.
type reportSummary struct {
	rollout.RolloutReport
	Title    string
	Validity string // whether the report of an operation that has ended can change
	Failures []rollout.FailureGroup
	Sources  string   // who sent the image
	Absent   []string // a line for each kind of nodes that are off, or were
	Paused   []string // a line for each pause
}

func summarizeReport(r rollout.RolloutReport) reportSummary {
	if r.Statistics == nil { // of an earlier release
		r.Statistics = r.Summarize()
	}
	v := r.RolloutView
	s := reportSummary{RolloutReport: r, Title: rolloutSummary(v), Failures: v.Failures()}
	if r.Frozen {
		s.Validity = "This report was frozen at the end, " + dateTime(r.Ended) + "."
	} else if r.NotFrozen != "" {
		s.Validity = "This report is not frozen, and shows the nodes as they are now: " + r.NotFrozen
	}
	s.Absent = v.OffLines(hostlist.Fold)
	s.Absent = append(s.Absent, mapSlice(v.SkipLines(), printable)...)
	for i, f := range s.Failures {
		s.Failures[i].Reason = printable(f.Reason)
	}
	if sent := r.Statistics; sent.FromControllers+sent.FromNodes > 0 {
		s.Sources = fmt.Sprintf("Of the image, controllers sent %s and nodes %s.",
			size(sent.FromControllers), size(sent.FromNodes))
	}
	if len(r.WereOff) > 0 {
		s.Absent = append(s.Absent, hostlist.Fold(r.WereOff)+": switched on only after their wave had begun")
	}
	for _, p := range r.Pauses {
		line := fmt.Sprintf("pause in wave %d at %s: %s", p.Wave, clockTime(p.At), printable(p.Reason))
		if !p.Resumed.IsZero() {
			line += fmt.Sprintf("; resumed by %s at %s", p.ResumedBy, clockTime(p.Resumed))
		}
		s.Paused = append(s.Paused, line)
	}
	return s
}

// NodesOf returns the nodes of a wave, from 1.
func (s reportSummary) NodesOf(wave int) string { return fleet.FoldNames(s.Waves[wave-1]) }

func clockTime(t time.Time) string { return t.Local().Format(time.TimeOnly) }

func dateTime(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Local().Format(time.DateTime + " MST")
}

// formatResults returns a table of the nodes with each outcome, or of those with each outcome, time and reason.
func formatResults(results []fleet.NodesResult, withTimes bool) string {
	if len(results) == 0 {
		return ""
	}
	t := table{head: []string{"OUTCOME", "NODES"}}
	if withTimes {
		t.head = append(t.head, "AT", "REASON")
		for _, r := range results {
			t.add(r.Outcome, r.Nodes, dateTime(r.At), printable(r.Reason))
		}
		return "\n" + t.String()
	}
	nodes := map[string][]string{}
	for _, r := range results {
		names, _ := hostlist.Expand(r.Nodes) // a controller has folded them
		nodes[r.Outcome] = append(nodes[r.Outcome], names...)
	}
	for _, outcome := range slices.Sorted(maps.Keys(nodes)) {
		t.add(outcome, hostlist.Fold(nodes[outcome]))
	}
	return "\n" + t.String()
}

// String returns the report as text.
func (s reportSummary) String() string {
	head := []string{"WAVE", "NODES", "BEGAN", "TOOK", "DONE", "FAILED"}
	slow := table{head: []string{"SLOWEST", "WAVE", "TOOK"}}
	for _, part := range s.Statistics.Parts {
		head, slow.head = append(head, strings.ToUpper(part)), append(slow.head, strings.ToUpper(part))
	}
	waves := table{head: head}
	for _, w := range s.Statistics.Waves {
		row := []string{fmt.Sprint(w.Number), s.NodesOf(w.Number), clockTime(w.Began), spanOrDash(w.Took),
			fmt.Sprint(w.Ready), fmt.Sprint(w.Failed)}
		waves.add(append(row, mapSlice(w.Parts, spanOrDash)...)...)
	}
	for _, b := range s.Statistics.Slowest {
		slow.add(append([]string{b.Node, fmt.Sprint(b.Wave), spanOrDash(b.Took)}, mapSlice(b.Parts, spanOrDash)...)...)
	}
	text := strings.TrimSpace(s.Title+"\n"+s.Validity) + "\n\n" + waves.String()
	if len(s.Statistics.Slowest) > 0 {
		text += "\n" + slow.String()
	}
	if s.Sources != "" {
		text += "\n" + s.Sources + "\n"
	}
	if s.Why != "" {
		text += "\nreason: " + printable(s.Why) + "\n"
	}
	text += paragraph(mapSlice(s.Steps, func(step rollout.ReportStep) string {
		return clockTime(step.At) + "  " + printable(step.Text)
	}))
	if s.Evidence != "" {
		text += "\nBefore the repair:\n" + s.Evidence
	}
	return text + paragraph(s.Absent) + paragraph(s.Paused) + formatReasons(s.RolloutView)
}

func spanOrDash(d time.Duration) string {
	if d == 0 {
		return "-"
	}
	return span(d)
}

//go:embed rolloutreport.html
var reportPage string

// The size of a chart, in the units of its SVG.
const (
	chartWidth  = 800
	chartHeight = 240
)

// writePage writes a report as a page without scripts or other files.
func writePage(file string, s reportSummary) error {
	longest := time.Second
	for _, w := range s.Statistics.Waves {
		longest = max(longest, total(w.Parts))
	}
	page, err := template.New("report").Funcs(template.FuncMap{
		"span":    spanOrDash,
		"clock":   clockTime,
		"date":    dateTime,
		"day":     func(t time.Time) string { return t.Local().Format(time.DateOnly) },
		"total":   total,
		"parts":   func() []string { return s.Statistics.Parts },
		"percent": func(d time.Duration) string { return fmt.Sprintf("%.2f%%", 100*d.Seconds()/longest.Seconds()) },
	}).Parse(reportPage)
	if err != nil {
		return err
	}
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	if err := page.Execute(f, struct {
		reportSummary
		Chart progressChart
	}{s, newProgressChart(s)}); err != nil {
		_ = f.Close()
		return err
	}
	return f.Close()
}

func total(parts []time.Duration) (sum time.Duration) {
	for _, p := range parts {
		sum += p
	}
	return sum
}

// A progressChart shows how many nodes were ready at each time.
type progressChart struct {
	Line   string // the points of a polyline
	Waves  []chartMark
	End    string
	Nodes  int
	Width  int
	Height int
}

// A chartMark is where a wave began.
type chartMark struct {
	X     float64
	Label string
}

func newProgressChart(s reportSummary) progressChart {
	c := progressChart{Nodes: s.CountNodes(), Width: chartWidth, Height: chartHeight}
	if len(s.Statistics.ReadyAt) == 0 {
		return c
	}
	first, last := s.WavesBegun[0], s.Statistics.ReadyAt[len(s.Statistics.ReadyAt)-1]
	x := func(t time.Time) float64 {
		return chartWidth * max(t.Sub(first).Seconds(), 0) / max(last.Sub(first).Seconds(), 1)
	}
	y := func(nodes int) float64 { return chartHeight * (1 - float64(nodes)/float64(c.Nodes)) }
	var line strings.Builder
	fmt.Fprintf(&line, "0,%d", chartHeight)
	for i, at := range s.Statistics.ReadyAt {
		fmt.Fprintf(&line, " %.1f,%.1f %.1f,%.1f", x(at), y(i), x(at), y(i+1))
	}
	c.Line, c.End = line.String(), span(last.Sub(first))
	for i, began := range s.WavesBegun {
		c.Waves = append(c.Waves, chartMark{X: x(began), Label: fmt.Sprintf("wave %d, %s", i+1, span(began.Sub(first)))})
	}
	return c
}
