package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"text/tabwriter"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

// A growth is the processor time of one command in clusters of many and of most nodes. It is that of the command, the
// controller and its workers together, in seconds.
type growth struct {
	Command string  `json:"command"`
	Many    float64 `json:"cpu_10000_s"`
	Most    float64 `json:"cpu_50000_s"`
	Ratio   float64 `json:"ratio"`
}

// A step is a command whose growth is measured.
type step struct {
	name   string
	prints string // a part of its output
	args   []string
}

// steps returns the commands that take an empty cluster to so many nodes, and back. The rollback returns to the
// revision of the first one, which follows the revision empty.
func (b bench) steps(nodes int, empty fleet.Revision) []step {
	last, all := fmt.Sprintf("n%05d", nodes-1), fmt.Sprintf("n[00000-%05d]", nodes-1)
	return []step{
		{"apply into an empty cluster", "added node n", []string{"apply", "-f", b.path("site.yaml")}},
		{"node list", last, []string{"node", "list"}},
		{"node list -o json", last, []string{"node", "list", "-o", "json"}},
		{"status", strconv.Itoa(nodes), []string{"status"}},
		{"export", last, []string{"export"}},
		{"hosts", last, []string{"hosts"}},
		{"plan without a change", "nothing to change", []string{"plan", "-f", b.path("site.yaml")}},
		{"plan of a profile", all, []string{"plan", "-f", b.path("profile.yaml")}},
		{"plan of a rollout", "wave", []string{"rollout", "start", "next", "@all", "--dry-run"}},
		{"apply that changes every node", "set node n", []string{"apply", "-f", b.path("second.yaml")}},
		{"rollback", "set node n", []string{"rollback", fmt.Sprint(empty + 1), "--yes"}},
		{"node set @all", "set node n", []string{"node", "set", "@all", "--tagadd", "owner=physics", "--yes"}},
		{"overlay check", "", []string{"overlay", "check"}},
		{"backup", "", []string{"backup", b.path("backup.tar"), "--blobs=false"}},
		{"node delete @all", "deleted node n", []string{"node", "delete", "@all", "--yes"}},
	}
}

// measureGrowth runs all steps on new clusters of both sizes, in each round, and keeps the medians.
func (r *result) measureGrowth(ctx context.Context, o options) error {
	root, err := harness.SmallRoot(ctx)
	if err != nil {
		return err
	}
	steps := bench{}.steps(most, 0)
	took := map[int][][]float64{many: make([][]float64, len(steps)), most: make([][]float64, len(steps))}
	for range o.growthRounds {
		for _, nodes := range []int{many, most} {
			err := harness.WithController(ctx, o.samara, o.out, func(cluster *lab.Cluster, dir string) error {
				b := bench{options: o, dir: dir, controller: cluster.Controllers[0]}
				seconds, err := b.runSteps(ctx, nodes, root)
				for i, s := range seconds {
					took[nodes][i] = append(took[nodes][i], s)
				}
				return err
			})
			if err != nil {
				return fmt.Errorf("%d nodes: %w", nodes, err)
			}
		}
	}
	for i, s := range steps {
		g := growth{Command: s.name, Many: middle(took[many][i]), Most: middle(took[most][i])}
		g.Ratio = g.Most / g.Many
		r.Growth, r.GrowthRatio = append(r.Growth, g), max(r.GrowthRatio, g.Ratio)
	}
	return nil
}

// runSteps returns the seconds of processor time of each step. The images of the nodes are made of the directory root.
func (b bench) runSteps(ctx context.Context, nodes int, root string) (seconds []float64, err error) {
	for _, name := range []string{"os", "next"} {
		if _, err := b.controller.Run(ctx, "image", "import", root, name); err != nil {
			return nil, err
		}
	}
	for name, d := range map[string]config.Documents{
		"site.yaml":    site(nodes, "first"),
		"second.yaml":  site(nodes, "second"),
		"profile.yaml": {Profiles: []fleet.Profile{profile(everyone, "other")}},
	} {
		at := slices.IndexFunc(d.Profiles, func(p fleet.Profile) bool { return p.Name == everyone })
		d.Profiles[at].Image = fleet.ImageRef{Name: "os"}
		if err := b.write(name, d); err != nil {
			return nil, err
		}
	}
	before, err := b.whenIdle(ctx)
	if err != nil {
		return nil, err
	}
	var status api.Status
	if err := b.controller.Ask(ctx, &status, "status"); err != nil {
		return nil, err
	}
	for _, s := range b.steps(nodes, status.Revision) {
		began := time.Now()
		command, err := b.says(ctx, s.prints, s.args...)
		if err != nil {
			return nil, err
		}
		elapsed := time.Since(began)
		after, err := b.whenIdle(ctx)
		if err != nil {
			return nil, err
		}
		harness.Logf("%d nodes, %s: %.2f s; processor time of the command %.2f s, of the controller %.2f s",
			nodes, s.name, elapsed.Seconds(), command.Seconds(), (after - before).Seconds())
		seconds, before = append(seconds, (command+after-before).Seconds()), after
	}
	return seconds, nil
}

// whenIdle returns the processor time of the controller, once it has done what follows a command, such as a snapshot.
func (b bench) whenIdle(ctx context.Context) (time.Duration, error) {
	const interval = 300 * time.Millisecond
	for last := -interval; ; {
		used, err := harness.ProcessorTime(b.controller)
		if err != nil || used-last < interval/20 {
			return used, err
		}
		last = used
		select {
		case <-time.After(interval):
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// printGrowth writes a row for each step.
func (r *result) printGrowth(w io.Writer) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	_, _ = fmt.Fprintf(t, "processor time\t%d nodes\t%d nodes\tratio\t\n", many, most) // Flush has the error
	for _, g := range r.Growth {
		_, _ = fmt.Fprintf(t, "%s\t%.2f s\t%.2f s\t%.1f\t\n", g.Command, g.Many, g.Most, g.Ratio)
	}
	return t.Flush()
}
