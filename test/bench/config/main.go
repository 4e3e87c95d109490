// Command bench-config measures the configuration of a large cluster on this machine: a controller with its log on a disk,
// and the command line that asks it, as people use it. What the figures are held against is the reading of the same
// configuration with a general decoder of YAML: what a program whose state is a YAML file does at every start.
// It also measures how the processor time of each command grows from 10,000 to 50,000 nodes, and what a secret
// for each node costs.
//
// It needs root's rights, for the network namespace that the controller serves in.
//
//	bench-config -samara bin/samara -out out [-only-changes | -only-secrets]
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"text/tabwriter"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/samara-hpc/samara/test/bench/harness"
)

// A result is what is written as JSON: medians, in milliseconds.
type result struct {
	NodeList map[string]float64 `json:"node_list_ms,omitempty"` // samara node list, by the number of nodes
	Resolve  map[string]float64 `json:"resolve_ms,omitempty"`   // all nodes with their profiles, in memory, by number
	Memory   float64            `json:"memory_mib,omitempty"`   // the most that the controller had

	Decode     float64 `json:"yaml_decode_ms"` // see decodePacked
	Unmarshal  float64 `json:"yaml_unmarshal_ms"`
	FirstApply float64 `json:"first_apply_ms"` // samara apply of 10,000 nodes to an empty cluster
	Apply      float64 `json:"apply_ms"`       // samara apply of a file that changes 10,000 nodes
	Plan       float64 `json:"plan_ms"`        // samara plan of a profile that 10,000 nodes use

	Status     float64 `json:"status_ms,omitempty"`           // of 10,000 booted nodes, of which 1,000 have a problem
	BootedList float64 `json:"booted_node_list_ms,omitempty"` // samara node list of the same nodes

	// Each ratio is the time for 10,000 nodes, divided by Decode.
	PlanRatio       float64 `json:"plan_ratio"`
	ApplyRatio      float64 `json:"apply_ratio"`
	FirstApplyRatio float64 `json:"first_apply_ratio"`
	ListRatio       float64 `json:"list_ratio,omitempty"`

	// Each of these is the processor time of the command, the controller and its workers, divided by DecodeCPU.
	DecodeCPU          float64 `json:"yaml_decode_cpu_ms"`
	PlanCPURatio       float64 `json:"plan_cpu_ratio"`
	ApplyCPURatio      float64 `json:"apply_cpu_ratio"`
	FirstApplyCPURatio float64 `json:"first_apply_cpu_ratio"`

	Growth      []growth `json:"growth,omitempty"`
	GrowthRatio float64  `json:"growth_ratio,omitempty"` // the highest of Growth

	Secrets []secretFigure `json:"secrets,omitempty"`

	decode map[string]float64 // of the same configuration as YAML, by the number of nodes
}

// options are the command line.
type options struct {
	samara string
	out    string
	rounds int

	growthRounds int
	secretRounds int
	onlyChanges  bool
	onlySecrets  bool

	decode, unmarshal string // files, for the processes of decodingCost
}

func main() {
	var o options
	flag.StringVar(&o.samara, "samara", "bin/samara", "`file` to measure")
	flag.StringVar(&o.out, "out", "out", "`directory` for bench-config.json, and for the controller's files while it runs: on the disk that is measured")
	flag.IntVar(&o.rounds, "rounds", 5, "`number` of times that each figure is taken")
	flag.IntVar(&o.growthRounds, "growth-rounds", 3, "`number` of runs with 10,000 and 50,000 nodes; 0 leaves them out")
	flag.BoolVar(&o.onlyChanges, "only-changes", false, "measure only plan and apply of 10,000 nodes")
	flag.IntVar(&o.secretRounds, "secret-rounds", 11, "`number` of runs with and without a secret for each node")
	flag.BoolVar(&o.onlySecrets, "only-secrets", false, "only print what a secret for each node costs")
	flag.StringVar(&o.decode, "decode", "", "only decode this `file` of YAML, and print the nanoseconds that it takes")
	flag.StringVar(&o.unmarshal, "unmarshal", "", "the same for a `file` with yaml.Unmarshal")
	flag.Parse()
	harness.Main("bench-config", func(ctx context.Context) error { return run(ctx, o) })
}

// run measures what the options ask for, prints it, and writes the figures.
func run(ctx context.Context, o options) error {
	switch {
	case o.decode != "":
		return printCost(os.Stdout, o.decode, decodePacked)
	case o.unmarshal != "":
		return printCost(os.Stdout, o.unmarshal, yaml.Unmarshal)
	case o.onlySecrets:
		return new(result).measureSecrets(ctx, o)
	}
	all, err := measureChanges(ctx, o)
	if err != nil {
		return err
	}
	if err := all.print(os.Stdout); err != nil {
		return err
	}
	r := newResult(all)
	if !o.onlyChanges {
		if err := r.measureOthers(ctx, o); err != nil {
			return err
		}
	}
	_, err = harness.WriteJSON(filepath.Join(o.out, "bench-config.json"), r)
	return err
}

// newResult returns a result with the figures of plan and apply.
func newResult(all changes) *result {
	r := &result{NodeList: map[string]float64{}, Resolve: map[string]float64{}}
	r.Decode, r.DecodeCPU = all.decode.medians()
	r.Unmarshal, _ = all.unmarshal.medians()
	r.decode = map[string]float64{strconv.Itoa(many): r.Decode}
	figures := func(c costs) (ms, ratio, cpuRatio float64) {
		elapsed, cpu := c.medians()
		return elapsed, elapsed / r.Decode, cpu / r.DecodeCPU
	}
	r.FirstApply, r.FirstApplyRatio, r.FirstApplyCPURatio = figures(all.first)
	r.Apply, r.ApplyRatio, r.ApplyCPURatio = figures(all.apply)
	r.Plan, r.PlanRatio, r.PlanCPURatio = figures(all.plan)
	return r
}

// measureSecrets takes and prints the figures with a secret for each node.
func (r *result) measureSecrets(ctx context.Context, o options) (err error) {
	if r.Secrets, err = measureSecrets(ctx, o); err != nil {
		return err
	}
	return printSecrets(os.Stdout, r.Secrets)
}

// measureOthers takes and prints all other figures.
func (r *result) measureOthers(ctx context.Context, o options) error {
	if err := r.measureSecrets(ctx, o); err != nil {
		return err
	}
	if err := measure(ctx, o, r); err != nil {
		return err
	}
	r.ListRatio = r.NodeList[strconv.Itoa(many)] / r.Decode
	if err := r.print(os.Stdout); err != nil || o.growthRounds <= 0 {
		return err
	}
	if err := r.measureGrowth(ctx, o); err != nil {
		return err
	}
	return r.printGrowth(os.Stdout)
}

// print writes each figure, and what part it is of the reading of the same configuration as YAML.
func (r *result) print(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	row := func(what string, ms float64, nodes int) {
		decode := r.decode[strconv.Itoa(nodes)]
		fmt.Fprintf(t, "%s\t%d nodes\t%.1f ms\t%.3f of a YAML decoder's %.0f ms\t\n", what, nodes, ms, ms/decode, decode)
	}
	for _, n := range []int{few, many} {
		row("node list", r.NodeList[strconv.Itoa(n)], n)
	}
	for _, n := range []int{few, many} {
		row("resolve all", r.Resolve[strconv.Itoa(n)], n)
	}
	row("status, booted", r.Status, many)
	row("node list, booted", r.BootedList, many)
	fmt.Fprintf(t, "memory\t%d nodes\t%.0f MiB\t\t\n", many, r.Memory)
	return t.Flush()
}

// median returns how long do takes, in milliseconds: the median of so many times.
func median(rounds int, do func(round int) error) (float64, error) {
	var took []float64
	for round := range rounds {
		began := time.Now()
		if err := do(round); err != nil {
			return 0, err
		}
		took = append(took, float64(time.Since(began))/float64(time.Millisecond))
	}
	return middle(took), nil
}

// middle returns the median of some figures.
func middle(figures []float64) float64 {
	return slices.Sorted(slices.Values(figures))[len(figures)/2]
}
