package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

// A cost is the elapsed time and the processor time of one run.
type cost struct{ Elapsed, CPU time.Duration }

// costs are those of the rounds of one figure.
type costs []cost

// milliseconds returns the elapsed times and the processor times.
func (all costs) milliseconds() (elapsed, cpu []float64) {
	for _, c := range all {
		elapsed, cpu = append(elapsed, c.Elapsed.Seconds()*1000), append(cpu, c.CPU.Seconds()*1000)
	}
	return elapsed, cpu
}

// medians returns the median elapsed time and the median processor time, in milliseconds.
func (all costs) medians() (elapsed, cpu float64) {
	e, c := all.milliseconds()
	return middle(e), middle(c)
}

// changes are the costs of the commands that change 10,000 nodes, and of the decoding that they are compared with.
type changes struct {
	first, apply, plan costs
	decode             costs // by decodePacked
	unmarshal          costs // by yaml.Unmarshal, for comparison
}

// measureChanges takes each round on a new cluster. Decoding and commands take turns, so that they meet the same load.
func measureChanges(ctx context.Context, o options) (all changes, err error) {
	for range o.rounds {
		if err := harness.WithController(ctx, o.samara, o.out, func(cluster *lab.Cluster, dir string) error {
			return bench{options: o, dir: dir, controller: cluster.Controllers[0]}.changeAll(ctx, &all)
		}); err != nil {
			return all, err
		}
	}
	return all, nil
}

// changeAll adds one round to the costs. The controller is empty.
func (b bench) changeAll(ctx context.Context, all *changes) error {
	for name, d := range map[string]config.Documents{
		"site.yaml":    site(many, "first"),
		"second.yaml":  site(many, "second"),
		"profile.yaml": {Profiles: []fleet.Profile{profile(everyone, "other")}},
	} {
		if err := b.write(name, d); err != nil {
			return err
		}
	}
	for _, s := range []struct {
		costs                 *costs
		command, file, prints string
	}{
		{&all.first, "apply", "site.yaml", "added node n"},
		{&all.apply, "apply", "second.yaml", "set node n"},
		{&all.plan, "plan", "profile.yaml", "applied at the next boot: n[00000-09999]"},
	} {
		decode, err := decodingCost(ctx, "-decode", b.path("site.yaml"))
		if err != nil {
			return err
		}
		c, err := b.costOf(ctx, s.prints, s.command, "-f", b.path(s.file))
		if err != nil {
			return err
		}
		harness.Logf("%s -f %s: %.2f s, processor time %.2f s; decoding: %.2f s, processor time %.2f s",
			s.command, s.file, c.Elapsed.Seconds(), c.CPU.Seconds(), decode.Elapsed.Seconds(), decode.CPU.Seconds())
		all.decode, *s.costs = append(all.decode, decode), append(*s.costs, c)
	}
	unmarshal, err := decodingCost(ctx, "-unmarshal", b.path("site.yaml"))
	all.unmarshal = append(all.unmarshal, unmarshal)
	return err
}

// costOf runs a command as says does. Its processor time is that of the command, the controller and the workers, until
// the controller is idle again. It includes the controller's periodic work, so it grows if load stretches the run.
func (b bench) costOf(ctx context.Context, phrase string, args ...string) (cost, error) {
	before, err := b.whenIdle(ctx)
	if err != nil {
		return cost{}, err
	}
	began := time.Now()
	command, err := b.says(ctx, phrase, args...)
	if err != nil {
		return cost{}, err
	}
	elapsed := time.Since(began)
	after, err := b.whenIdle(ctx)
	return cost{elapsed, command + after - before}, err
}

// print writes the median and the range of each cost, and its ratio to the decoding.
func (all changes) print(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprintf(t, "%d nodes\telapsed\trange\t÷ YAML\tprocessor\trange\t÷ YAML\t\n", many) // Flush has the error
	cells := func(ms []float64, decode float64) string {
		return fmt.Sprintf("%.0f ms\t%.0f to %.0f\t%.2f", middle(ms), slices.Min(ms), slices.Max(ms), middle(ms)/decode)
	}
	decode, decodeCPU := all.decode.medians()
	row := func(what string, c costs) {
		elapsed, cpu := c.milliseconds()
		_, _ = fmt.Fprintf(t, "%s\t%s\t%s\t\n", what, cells(elapsed, decode), cells(cpu, decodeCPU))
	}
	row("decode the YAML", all.decode)
	row("yaml.Unmarshal", all.unmarshal)
	row("first apply", all.first)
	row("apply to all", all.apply)
	row("plan for all", all.plan)
	return t.Flush()
}
