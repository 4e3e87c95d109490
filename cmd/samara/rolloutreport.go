package main

import (
	"cmp"
	"context"
	_ "embed" // the page
	"fmt"
	"html/template"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func newRolloutReport(a *app) *cobra.Command {
	var page string
	cmd := &cobra.Command{
		Use:   "report [ROLLOUT]",
		Short: "Show how long the waves of a rollout took, and why; default: the latest",
		Long: `Show how long the waves of a rollout took, in which part of their boot nodes spent
the time, who sent them the image, and which failed. Controllers remember the last
four boots of each node: make the report soon after the rollout.`,
		Example:           "  samara rollout report debian-5\n  samara rollout report debian-5 --html debian-5.html",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, rolloutNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				v, err := findRollout(ctx, c, args)
				if err != nil {
					return result{}, err
				}
				r, err := c.RolloutReport(ctx, v.Name)
				if err != nil || page == "" {
					return result{data: r, text: summarizeReport(r).String()}, err
				}
				return result{data: r, text: page + "\n"}, writePage(page, summarizeReport(r))
			})
		},
	}
	cmd.Flags().StringVar(&page, "html", "", "write a page with charts to a `file`, and print its name")
	return cmd
}

// The parts of a boot in which nodes spend their time, and the phases with which they begin.
var bootParts = []struct {
	name  string
	first fleet.Phase
}{
	{"firmware", fleet.PhasePower}, {"kernel", fleet.PhaseScript}, {"image", fleet.PhaseAgent}, {"system", fleet.PhaseVerified}, {"checks", fleet.PhaseBooted},
}

// A reportSummary is what a report shows, as text and as a page.
type reportSummary struct {
	api.RolloutReport
	Title    string
	Waves    []waveSummary
	Failures []failureGroup
	Slowest  []bootSummary // the longest boots
	Sources  string        // who sent the image

	ready []time.Time // when nodes were, in order
}

// A waveSummary is a row of a report.
type waveSummary struct {
	Number        int
	Nodes         string
	Began         time.Time
	Took          time.Duration // until its last node was ready
	Ready, Failed int
	Parts         []time.Duration // of the median boot, as in bootParts
}

type bootSummary struct {
	Node  string
	Wave  int
	Took  time.Duration
	Parts []time.Duration
}

func summarizeBoot(b api.RolloutBoot) bootSummary {
	s := bootSummary{Node: b.Node, Wave: b.Wave, Parts: make([]time.Duration, len(bootParts))}
	for i, p := range b.Phases[1:] {
		before := b.Phases[i]
		part := 0
		for part+1 < len(bootParts) && before.Phase.Order() >= bootParts[part+1].first.Order() {
			part++
		}
		s.Parts[part] += p.At.Sub(before.At)
		s.Took += p.At.Sub(before.At)
	}
	return s
}

func summarizeReport(r api.RolloutReport) reportSummary {
	s := reportSummary{RolloutReport: r, Title: rolloutSummary(r.RolloutView), Failures: failures(r.RolloutView)}
	boots := map[int][]bootSummary{}
	var fromControllers, fromNodes int64
	last := map[int]time.Time{}
	for _, b := range r.Boots {
		fromControllers, fromNodes = fromControllers+b.FromControllers, fromNodes+b.FromNodes
		if end := b.Phases[len(b.Phases)-1]; end.Phase == fleet.PhaseReady {
			boots[b.Wave] = append(boots[b.Wave], summarizeBoot(b))
			s.ready = append(s.ready, end.At)
			if end.At.After(last[b.Wave]) {
				last[b.Wave] = end.At
			}
		}
	}
	slices.SortFunc(s.ready, time.Time.Compare)
	if fromControllers+fromNodes > 0 {
		s.Sources = fmt.Sprintf("Of the image, controllers sent %s and nodes %s.", size(fromControllers), size(fromNodes))
	}
	for i, began := range r.WavesBegun {
		w := waveSummary{Number: i + 1, Nodes: fleet.FoldNames(r.Waves[i]), Began: began, Ready: r.Ready[i], Parts: make([]time.Duration, len(bootParts))}
		for _, node := range r.Waves[i] {
			if r.Failed[node] != "" {
				w.Failed++
			}
		}
		if end, ok := last[i+1]; ok {
			w.Took = end.Sub(began)
		}
		if all := boots[i+1]; len(all) > 0 {
			slices.SortFunc(all, func(a, b bootSummary) int { return cmp.Compare(b.Took, a.Took) })
			w.Parts = all[len(all)/2].Parts
			s.Slowest = append(s.Slowest, all[:min(len(all), maxSlowest)]...)
		}
		s.Waves = append(s.Waves, w)
	}
	slices.SortStableFunc(s.Slowest, func(a, b bootSummary) int { return cmp.Compare(b.Took, a.Took) })
	s.Slowest = s.Slowest[:min(len(s.Slowest), maxSlowest)]
	return s
}

// maxSlowest is how many slow boots a report lists.
const maxSlowest = 5

// String returns the report as text.
func (s reportSummary) String() string {
	head := []string{"WAVE", "NODES", "BEGAN", "TOOK", "READY", "FAILED"}
	slow := table{head: []string{"SLOWEST", "WAVE", "TOOK"}}
	for _, p := range bootParts {
		head, slow.head = append(head, strings.ToUpper(p.name)), append(slow.head, strings.ToUpper(p.name))
	}
	waves := table{head: head}
	for _, w := range s.Waves {
		waves.add(append([]string{fmt.Sprint(w.Number), w.Nodes, w.Began.Local().Format("15:04:05"), spanOrDash(w.Took), fmt.Sprint(w.Ready), fmt.Sprint(w.Failed)}, mapSlice(w.Parts, spanOrDash)...)...)
	}
	for _, b := range s.Slowest {
		slow.add(append([]string{b.Node, fmt.Sprint(b.Wave), spanOrDash(b.Took)}, mapSlice(b.Parts, spanOrDash)...)...)
	}
	text := s.Title + "\n\n" + waves.String()
	if len(s.Slowest) > 0 {
		text += "\n" + slow.String()
	}
	if s.Sources != "" {
		text += "\n" + s.Sources + "\n"
	}
	return text + formatReasons(s.RolloutView)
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
	for _, w := range s.Waves {
		longest = max(longest, total(w.Parts))
	}
	page, err := template.New("report").Funcs(template.FuncMap{
		"span":  spanOrDash,
		"clock": func(t time.Time) string { return t.Local().Format("15:04:05") },
		"day":   func(t time.Time) string { return t.Local().Format(time.DateOnly) },
		"total": total,
		"parts": func() []string {
			var names []string
			for _, p := range bootParts {
				names = append(names, p.name)
			}
			return names
		},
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
	c := progressChart{Nodes: countNodes(s.RolloutView), Width: chartWidth, Height: chartHeight}
	if len(s.ready) == 0 {
		return c
	}
	first, last := s.WavesBegun[0], s.ready[len(s.ready)-1]
	x := func(t time.Time) float64 {
		return chartWidth * t.Sub(first).Seconds() / max(last.Sub(first).Seconds(), 1)
	}
	y := func(nodes int) float64 { return chartHeight * (1 - float64(nodes)/float64(c.Nodes)) }
	var line strings.Builder
	fmt.Fprintf(&line, "0,%d", chartHeight)
	for i, at := range s.ready {
		fmt.Fprintf(&line, " %.1f,%.1f %.1f,%.1f", x(at), y(i), x(at), y(i+1))
	}
	c.Line, c.End = line.String(), span(last.Sub(first))
	for i, began := range s.WavesBegun {
		c.Waves = append(c.Waves, chartMark{X: x(began), Label: fmt.Sprintf("wave %d, %s", i+1, span(began.Sub(first)))})
	}
	return c
}
