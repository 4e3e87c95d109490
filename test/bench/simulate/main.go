// Bench-simulate compares the simulator with runs of test/suites/swarmlab, and simulates larger swarms with the CPU
// costs that bench-rate measured. It writes tables between markers in benchmarks.md, and a drawing.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/fakes/simulate"
)

// options are the command line.
type options struct {
	lab, rate, docs, parts string
	cores                  int
}

const allParts = "lab,cluster,large"

func main() {
	var o options
	flag.StringVar(&o.lab, "lab", "out/bench-swarm.json", "`file` of bench-swarm; its rows of Samara are compared")
	flag.StringVar(&o.rate, "rate", "out/bench-rate.json", "`file` of bench-rate, with the CPU costs")
	flag.StringVar(&o.docs, "docs", "docs", "`directory` of benchmarks.md and pictures")
	flag.StringVar(&o.parts, "parts", allParts, "`list` of the tables to write; the others stay as they are")
	flag.IntVar(&o.cores, "cores", 16, "`number` of cores that every machine is assumed to have")
	flag.Parse()
	harness.Main("bench-simulate", func(ctx context.Context) error { return run(ctx, o) })
}

func run(ctx context.Context, o options) error {
	parts := strings.Split(o.parts, ",")
	for _, part := range parts {
		if !slices.Contains(strings.Split(allParts, ","), part) {
			return fmt.Errorf("-parts: unknown table %q; choose from %s", part, allParts)
		}
	}
	for _, s := range []section{labTable, clusterTable, reductionTable, largeTable} { // fail before the long runs
		if _, _, err := s.load(o.docs); err != nil {
			return err
		}
	}
	if slices.Contains(parts, "lab") {
		if err := writeLab(ctx, o.docs, o.lab); err != nil {
			return fmt.Errorf("%w; run make bench-swarm, or leave lab out of -parts", err)
		}
	}
	if !slices.Contains(parts, "cluster") && !slices.Contains(parts, "large") {
		return nil
	}
	m, err := loadMeasured(o.rate, o.cores)
	if err != nil {
		return fmt.Errorf("%w; run make bench-rate with all scenarios and profiles", err)
	}
	if slices.Contains(parts, "cluster") {
		q := question{few: 100, full: 1000, many: 10_000, sizes: []int64{5e9, 20e9}, links: []float64{1, 10, 25}}
		if err := q.write(ctx, o.docs, m); err != nil {
			return err
		}
	}
	if slices.Contains(parts, "large") {
		return writeLarge(ctx, o.docs, m)
	}
	return nil
}

// runLogged simulates s, and prints a line of progress.
func runLogged(ctx context.Context, s simulate.Scenario) (simulate.Result, error) {
	began := time.Now()
	name := fmt.Sprintf("%d nodes, %.1f GB, %g GbE", s.Nodes, float64(s.Size)/1e9, s.Node.Down/gigabit)
	r, err := simulate.Run(ctx, s)
	if err != nil {
		return r, fmt.Errorf("%s: %w", name, err)
	}
	harness.Logf("%s, %d pieces: %.2f s, simulated in %.1f s",
		name, r.Pieces, r.Makespan.Seconds(), time.Since(began).Seconds())
	return r, nil
}

// pageName is the page of the manual that has the tables.
const pageName = "benchmarks.md"

// A section is the generated text between two comments of the page.
type section struct{ name string }

var (
	clusterTable   = section{"cluster"}
	labTable       = section{"lab"}
	reductionTable = section{"reduction"}
	largeTable     = section{"large"}
)

// load returns the page up to the section and after it, both with their marker.
func (s section) load(docs string) (before, after string, err error) {
	path := filepath.Join(docs, pageName)
	page, err := os.ReadFile(path)
	if err != nil {
		return "", "", err
	}
	begin, end := "<!-- make bench-simulate: "+s.name+" -->\n", "<!-- end of "+s.name+" -->\n"
	before, rest, _ := strings.Cut(string(page), begin)
	_, after, found := strings.Cut(rest, end)
	if !found {
		return "", "", fmt.Errorf("%s has no place for a table; add the lines %q and %q", path, begin, end)
	}
	return before + begin, end + after, nil
}

// write replaces the section with text, and prints text.
func (s section) write(docs, text string) error {
	before, after, err := s.load(docs)
	if err != nil {
		return err
	}
	fmt.Println(text)
	return os.WriteFile(filepath.Join(docs, pageName), []byte(before+"\n"+text+"\n"+after), 0o644)
}

// writeLab writes a table of measured and simulated runs.
func writeLab(ctx context.Context, docs, lab string) error {
	f, err := os.Open(lab)
	if err != nil {
		return err
	}
	defer f.Close()
	runs, err := simulate.ReadLab(f)
	if err != nil {
		return err
	}
	all, err := simulate.Compare(ctx, runs)
	if err != nil {
		return err
	}
	var b strings.Builder
	b.WriteString("| nodes | | link, MB/s | lab, s | model, s | off | lab, images | model, images | off |\n|--:|:--|--:|--:|--:|--:|--:|--:|--:|\n")
	bound := false
	for _, c := range all {
		makespan, egress := c.Off()
		mark := ""
		if c.Lab.CPUBound {
			bound, mark = true, "\\*"
		}
		fmt.Fprintf(&b, "| %d | %s | %.1f | %.1f%s | %.1f | %+.0f %% | %.2f | %.2f | %+.0f %% |\n", c.Lab.Nodes, c.Lab.Scenario, c.Lab.Link/1e6, c.Lab.Makespan, mark,
			c.Model.Makespan.Seconds(), makespan*100, c.Lab.OriginRatio, c.Model.Origin, egress*100)
	}
	if bound {
		b.WriteString("\n\\* The lab's processors were the limit; these simulations have no CPU costs.\n")
	}
	return labTable.write(docs, b.String())
}
