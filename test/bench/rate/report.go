package main

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// write writes bench-rate.json into dir, and tables to standard output.
func write(dir string, runs []run) error {
	cpuinfo, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return err
	}
	p, results, remarks := parseProcessor(string(cpuinfo)), figures(runs), notes(runs)
	all := map[string]any{"processor": p, "runs": runs, "notes": remarks}
	for name, value := range results {
		all[name] = value
	}
	if _, err := harness.WriteJSON(filepath.Join(dir, "bench-rate.json"), all); err != nil {
		return err
	}
	fmt.Printf("%d × %s (%s)\n", p.Count, p.Name, strings.Join(p.HashFlags, " "))
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	printRuns(w, runs)
	printStages(w, runs)
	printFigures(w, results)
	fmt.Fprintf(w, "\n%s\n", strings.Join(remarks, "\n"))
	return w.Flush()
}

// printRuns prints the medians of the rounds.
func printRuns(w io.Writer, runs []run) {
	fmt.Fprint(w, "\n\t\t\tFIRST\t\tRSS\tCPU-SECONDS PER GB\n")
	fmt.Fprint(w, "RUN\tSECONDS\tMB/S\tPIECE\tORIGIN\tMIB\tMACHINE\tSERVER\tDOWNLOAD\tUPLOAD\tOTHERS\n")
	rows := map[string][]run{}
	for _, r := range runs {
		rows[r.row()] = append(rows[r.row()], r)
	}
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		cell := func(format string, value func(run) float64) {
			var values []float64
			for _, r := range rows[name] {
				values = append(values, value(r))
			}
			fmt.Fprintf(w, "\t"+format, median(values))
		}
		fmt.Fprint(w, name)
		cell("%.2f", func(r run) float64 { return r.Seconds })
		cell("%.0f", func(r run) float64 { return r.Rate })
		cell("%.3f", func(r run) float64 { return r.FirstPiece })
		cell("%.2f", func(r run) float64 { return r.Origin })
		cell("%.0f", func(r run) float64 { return r.RSS })
		cell("%.2f", func(r run) float64 { return r.CPU[machine] })
		cell("%.2f", func(r run) float64 { return r.CPU[controller] + r.CPU[httpServer] })
		cell("%.2f", func(r run) float64 { return r.CPU[downloadingNode] + r.CPU[httpClient] })
		cell("%.2f", func(r run) float64 { return r.CPU[uploadingNode] })
		cell("%.2f", run.otherCPU)
		fmt.Fprintln(w)
	}
}

// otherCPU returns the CPU-seconds per GB that the machine spent outside the processes of the run.
func (r run) otherCPU() float64 {
	rest := r.CPU[machine]
	for role, cost := range r.CPU {
		if role != machine {
			rest -= cost
		}
	}
	return rest
}

// printStages prints the rate of each stage in each profiled run.
func printStages(w io.Writer, runs []run) {
	stages := []string{clientLock, inodeLock, wholeHash, connection}
	heading := "\nGB/S OF STAGES\t" + strings.ToUpper(strings.Join(stages, "\t")) + "\n"
	for _, r := range runs {
		if r.Purpose != profiled {
			continue
		}
		fmt.Fprint(w, heading, r.row())
		heading = ""
		for _, stage := range stages {
			if cost := r.Stages[stage]; cost > 0 && (stage != connection || r.Nodes == 1) {
				fmt.Fprintf(w, "\t%.2f", 1/cost)
			} else {
				fmt.Fprint(w, "\t-")
			}
		}
		fmt.Fprintln(w)
	}
}

func printFigures(w io.Writer, results map[string]float64) {
	fmt.Fprint(w, "\nFIGURE\tVALUE\tWITH HTTP ON THE AGENT'S TMPFS\n")
	for _, name := range slices.Sorted(maps.Keys(results)) {
		if strings.HasSuffix(name, sameTmpfs) {
			continue
		}
		fmt.Fprintf(w, "%s\t%.2f\t", name, results[name])
		if ratio, ok := results[name+sameTmpfs]; ok {
			fmt.Fprintf(w, "%.2f", ratio)
		}
		fmt.Fprintln(w)
	}
}

// notes returns what a reader must know to judge the figures.
func notes(runs []run) []string {
	var idle float64
	var busy int
	var scrubbed []string
	for _, r := range runs {
		if r.System == swarmlab.Ours {
			idle = max(idle, r.IdleRSS)
		}
		if r.Purpose == timed && r.otherCPU() > r.CPU[machine]/10 {
			busy++
		}
		if r.Scrubbed && r.Purpose == timed {
			scrubbed = append(scrubbed, fmt.Sprintf("Too high: %s lasted into the controller's scrub.", r))
		}
	}
	list := []string{
		fmt.Sprintf("rss_mib includes up to %.0f MiB that this program has before it starts the agent's code.", idle),
	}
	if busy > 0 {
		list = append(list, fmt.Sprintf("Unreliable: in %d runs, other work took over 10 %% of the CPU time.", busy))
	}
	return append(list, scrubbed...)
}
