// Command bench-dashboard measures the dashboard of a controller while thousands of simulated nodes reboot in turn: the
// first paints, the search and the traffic of a page in Chromium, and the processor time that open pages cost. Before
// the reboots, it compares the bytes and the processor time of a visit with those of a cluster of ten nodes.
//
// By default one controller serves all nodes, because two cores cannot run three controllers and the nodes at 500
// changes a second. Compare changes_per_s with -changes: on a saturated machine cpu_cores is too low.
//
// It needs root, and what test/prepare installs. It runs in the repository.
//
//	bench-dashboard -samara bin/samara -out out
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/browser"
	"github.com/samara-hpc/samara/test/suites/crowd"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

const (
	limit      = 30 * time.Minute // ends a benchmark that hangs
	viewerHost = 4                // its number among the hosts of the lab's network
)

type options struct {
	samara, out   string
	nodes, rounds int
	controllers   int
	changes       float64
	pace, window  time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.samara, "samara", "bin/samara", "`file` to measure")
	flag.StringVar(&o.out, "out", "out", "`directory` for bench-dashboard.json")
	flag.IntVar(&o.nodes, "nodes", 5000, "`number` of nodes")
	flag.IntVar(&o.controllers, "controllers", 1, "`number` of controllers, from 1 to 3")
	flag.Float64Var(&o.changes, "changes", 500, "`number` of changes of state a second")
	flag.DurationVar(&o.pace, "pace", 30*time.Second, "`duration` of a typical boot")
	flag.DurationVar(&o.window, "window", 10*time.Second, "`duration` of each measurement")
	flag.IntVar(&o.rounds, "rounds", 7, "`number` of first paints, and of windows with and without pages")
	flag.Parse()
	harness.Main("bench-dashboard", func(ctx context.Context) error { return run(ctx, o) })
}

func run(ctx context.Context, o options) error {
	if o.controllers < 1 || o.controllers >= viewerHost {
		return fmt.Errorf("-controllers %d: want 1 to %d", o.controllers, viewerHost-1)
	}
	if min(o.nodes, o.rounds) < 1 || o.changes <= 0 || min(o.pace, o.window) <= 0 {
		return errors.New("-nodes, -changes, -pace, -window and -rounds must be positive")
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	runner, err := browser.Open(ctx, harness.Logf)
	if err != nil {
		return err
	}
	return withCluster(ctx, o, runner, measureAll)
}

// withCluster calls do with a new cluster whose nodes are up, and removes it afterwards.
func withCluster(
	ctx context.Context, o options, runner *browser.Runner, do func(context.Context, *bench) error,
) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	b := &bench{options: o, browser: runner}
	if b.dir, err = os.MkdirTemp("", "dashboard-"); err != nil { // short enough for sockets
		return err
	}
	defer os.RemoveAll(b.dir)
	network, err := lab.NewNetwork(lab.TestNetworkName(fmt.Sprint("dashboard", o.nodes)), false)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, network.Close()) }()
	if err := b.form(ctx, network); err != nil {
		return err
	}

	defer b.running.Wait()
	defer cancel()
	harness.Logf("%d nodes boot", o.nodes)
	b.running.Go(func() { b.crowd.Run(ctx) })
	if err := b.crowd.WaitUp(ctx); err != nil {
		return err
	}
	return do(ctx, b)
}

// measureAll measures a cluster before and while its nodes reboot, and writes the result.
func measureAll(ctx context.Context, b *bench) error {
	visits, err := b.compareVisits(ctx)
	if err != nil {
		return err
	}
	harness.Logf("first visit %.0f kB, second %.1f kB, main thread ratio %.2f",
		visits.FirstVisit, visits.SecondVisit, visits.MainThread)
	quiet, err := b.measureDelays(ctx)
	if err != nil {
		return err
	}
	harness.Logf("they begin to reboot in turn")
	b.running.Go(func() { b.crowd.Churn(ctx, b.changes) })
	if err := retry.Sleep(ctx, b.pace); err != nil { // until nodes are in all phases
		return err
	}
	r, err := b.measure(ctx)
	if err != nil {
		return err
	}
	r.comparison = visits
	r.QuietPaint, r.QuietTablePaint, r.QuietSearch = quiet.FirstPaint, quiet.TablePaint, quiet.Search
	text, err := harness.WriteJSON(filepath.Join(b.out, "bench-dashboard.json"), r)
	fmt.Printf("%s", text)
	return err
}

// A bench is a cluster with its nodes, and a host that looks at the dashboard of one controller.
type bench struct {
	options
	dir        string
	browser    *browser.Runner
	controller *lab.Controller
	viewer     *lab.Host
	crowd      *crowd.Crowd
	running    sync.WaitGroup // what drives the crowd
}

// form starts the controllers, and adds an image and the nodes. One node in 500 fails, so that the page has problems.
func (b *bench) form(ctx context.Context, network *lab.Network) error {
	cluster, err := network.AddCluster(b.controllers, b.samara, b.dir)
	if err != nil {
		return err
	}
	if b.viewer, err = network.AddHost(viewerHost); err != nil {
		return err
	}
	b.controller = cluster.Controllers[0]
	tar := filepath.Join(b.dir, "rootfs.tar")
	if err := errors.Join(cluster.Form(ctx, "bench", ""), swarmlab.WriteRootfs(tar, 1<<20, 0)); err != nil {
		return err
	}
	if _, err := b.controller.Run(ctx, "image", "import", tar, "lab"); err != nil {
		return err
	}
	b.crowd, err = crowd.Open(ctx, cluster, crowd.Config{
		Nodes:     b.nodes,
		Image:     "lab",
		Pace:      b.pace,
		RackDelay: time.Second,
		Parts:     partsOf,
		Failure: func(node int, _ fleet.ImageRef) (fleet.Phase, string) {
			if node%500 != 99 {
				return "", ""
			}
			return fleet.PhaseVerified, "mount the image: no such device"
		},
	})
	return err
}

func serialOf(node int) string { return fmt.Sprintf("SN%05dX", node) }

// partsOf returns the parts of a node's machine, whose serial numbers a search must look through.
func partsOf(node int) []fleet.Part {
	parts := []fleet.Part{{Kind: fleet.PartSystem, Model: "Example 1U", Serial: serialOf(node)}}
	for slot := range 16 {
		serial := fmt.Sprintf("80CE%05d%02d", node, slot)
		parts = append(parts, fleet.Part{Kind: fleet.PartDIMM, Slot: fmt.Sprint("A", slot), Serial: serial})
	}
	return parts
}
