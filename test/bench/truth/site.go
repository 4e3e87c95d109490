package main

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

const (
	image        = "lab"
	firmwareTime = 12 * time.Second
	settleTime   = 10 * time.Second // from the last boot to a measurement
	rackDelay    = time.Second
)

// A site is three controllers with simulated nodes.
type site struct {
	*lab.Cluster
	nodes   *crowd.Crowd
	watcher *watcher

	noticedAfter []time.Duration // for each death
}

// withSite starts controllers that run the program samara, and calls measure once all nodes are ready on all of them.
// The context that it passes ends when the nodes are to be switched off.
func withSite(ctx context.Context, samara string, o options, measure func(context.Context, *site) error) error {
	harness.Logf("%d nodes boot from three controllers that run %s", o.nodes, samara)
	config := crowd.Config{Nodes: o.nodes, Image: image, Firmware: firmwareTime}
	if o.onlyDeaths {
		config.RackDelay = rackDelay
	}
	return harness.WithCluster(ctx, 3, samara, "", func(cluster *lab.Cluster, dir string) (err error) {
		if err := importImages(ctx, cluster.Controllers[0], dir); err != nil {
			return err
		}
		s := &site{Cluster: cluster, watcher: newWatcher(cluster.Controllers)}
		s.nodes, err = crowd.Open(ctx, cluster, config)
		if err != nil {
			return err
		}
		var running sync.WaitGroup
		defer running.Wait()
		ctx, switchOff := context.WithCancel(ctx)
		defer switchOff()
		running.Go(func() { s.nodes.Run(ctx) })
		if err := s.waitReady(ctx); err != nil {
			return err
		}
		return measure(ctx, s)
	})
}

// importImages imports two versions of the image, of which the first is current.
func importImages(ctx context.Context, c *lab.Controller, dir string) error {
	tar := filepath.Join(dir, "rootfs.tar")
	for seed := range uint64(2) {
		if err := swarmlab.WriteRootfs(tar, 1<<20, seed); err != nil {
			return err
		}
		if _, err := c.Run(ctx, "image", "import", tar, image, "--stage"); err != nil {
			return err
		}
	}
	return nil
}

// waitReady waits until all controllers show all nodes as ready.
func (s *site) waitReady(ctx context.Context) error {
	if err := s.nodes.WaitUp(ctx); err != nil {
		return err
	}
	for _, c := range s.Controllers {
		err := lab.PollProgress(ctx, time.Second, func(ctx context.Context) (bool, int, string) {
			status, err := statusOf(ctx, c)
			ready := status.Nodes[nodestate.StateReady]
			return ready == len(s.nodes.Nodes), ready, fmt.Sprint(c.Host.ID, " shows ", status.Nodes, err)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func statusOf(ctx context.Context, c *lab.Controller) (api.Status, error) {
	client := c.Client()
	defer client.Close()
	return client.Status(ctx)
}

// leader returns the controller that leads, and the others.
func (s *site) leader(ctx context.Context) (leader *lab.Controller, others []*lab.Controller, err error) {
	at := -1
	err = lab.PollEvery(ctx, time.Second, func(ctx context.Context) (bool, string) {
		status, err := statusOf(ctx, s.Controllers[0])
		at = slices.IndexFunc(s.Controllers, func(c *lab.Controller) bool { return c.Host.ID == status.Leader })
		return at >= 0, fmt.Sprint("no controller leads: ", err)
	})
	if err != nil {
		return nil, nil, err
	}
	return s.Controllers[at], slices.Delete(slices.Clone(s.Controllers), at, at+1), nil
}

// processorCores returns how much of a core a controller uses on average, while nobody asks it anything and each node
// reports about twice.
func (s *site) processorCores(ctx context.Context) (float64, error) {
	if err := retry.Sleep(ctx, settleTime); err != nil {
		return 0, err
	}
	began := time.Now()
	before, err := s.processorTime()
	if err != nil {
		return 0, err
	}
	if err := retry.Sleep(ctx, 2*fleet.MaxReportGap); err != nil {
		return 0, err
	}
	after, err := s.processorTime()
	cores := (after - before).Seconds() / time.Since(began).Seconds() / float64(len(s.Controllers))
	harness.Logf("a controller uses %.3f cores", cores)
	return cores, err
}

// processorTime returns what all controllers have used since they started.
func (s *site) processorTime() (sum time.Duration, err error) {
	for _, c := range s.Controllers {
		pid, err := c.Process().PID()
		if err != nil {
			return 0, err
		}
		used, err := lab.ProcessorTime(pid.Number)
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// countDisagreements compares the controllers once, settleTime after the last boot. It logs a few differences.
func (s *site) countDisagreements(ctx context.Context) (int, error) {
	if err := s.nodes.WaitUp(ctx); err != nil {
		return 0, err
	}
	if err := retry.Sleep(ctx, settleTime); err != nil {
		return 0, err
	}
	found, err := s.nodes.Disagreements(ctx, s.Controllers...)
	names := slices.Sorted(maps.Keys(found))
	for _, name := range names[:min(len(names), 5)] {
		harness.Logf("%s: %s", name, found[name])
	}
	return len(found), err
}
