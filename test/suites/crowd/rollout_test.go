//go:build system && long

package crowd_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
)

// waitForRollout returns the latest rollout once it is as wanted, or runs no more.
func waitForRollout(t *testing.T, c *lab.Controller, wanted func(api.RolloutView) bool) (v api.RolloutView) {
	t.Helper()
	client := c.Client()
	defer client.Close()
	check(t, lab.PollProgress(t.Context(), time.Second/2, func(ctx context.Context) (bool, int, string) {
		all, err := api.ListRollouts.Get(ctx, client)
		if err != nil {
			return false, 0, err.Error()
		}
		v = all[0]
		ready := 0
		for _, n := range v.Ready {
			ready += n
		}
		return v.State != fleet.RolloutRunning || wanted(v), ready, fmt.Sprint(v.Wave(), v.Ready)
	}))
	return v
}

// firmwareTime is how long the machines of a rollout spend in their firmware. Without that time, a node can reach a
// follower before the step of its wave does. It then boots its old image, and the rollout reboots it a second time.
const firmwareTime = time.Second

func never(api.RolloutView) bool { return false }

// TestRolloutOverThousandsOfNodes switches 5,000 nodes on at once. One in a hundred fails with version 2 of the image, and one in five with version 3.
func TestRolloutOverThousandsOfNodes(t *testing.T) {
	const nodes, largest = 5000, 500
	cluster := newCluster(t, 3)
	health := func(node int, image fleet.ImageRef) string {
		if image.Version == 2 && node%100 == 99 || image.Version == 3 && node%5 == 4 {
			return "7 GPUs instead of 8"
		}
		return ""
	}
	config := crowd.Config{Nodes: nodes, Image: "lab", Health: health, Firmware: firmwareTime}
	c, err := crowd.Open(t.Context(), cluster, config)
	check(t, err)
	var running sync.WaitGroup
	running.Go(func() { c.Run(t.Context()) })
	t.Cleanup(running.Wait)
	began := time.Now()
	for _, one := range cluster.Controllers {
		check(t, lab.PollProgress(t.Context(), 2*time.Second, func(ctx context.Context) (bool, int, string) {
			var status api.Status
			err := one.Ask(ctx, &status, "status")
			ready := status.Nodes[nodestate.StateReady]
			return ready == nodes, ready, fmt.Sprint(status.Nodes, err)
		}))
	}
	t.Logf("all nodes are ready after %.0f s", time.Since(began).Seconds())

	asked := cluster.Controllers[0]
	plan, err := asked.Run(t.Context(), "rollout", "start", "lab:2", "@all", "--wave", fmt.Sprint(largest), "--group-by", "rack", "--yes")
	check(t, err)
	t.Log(plan)
	waitForRollout(t, asked, func(v api.RolloutView) bool {
		rebooting, _ := c.Rebooting()
		return v.Wave() >= 5 && rebooting > 0
	})
	at := -1 // Cluster.Leader does not wait for a status of so many nodes
	check(t, lab.Poll(t.Context(), func(ctx context.Context) (bool, string) {
		var status api.Status
		err := asked.Ask(ctx, &status, "status")
		at = slices.IndexFunc(cluster.Controllers, func(c *lab.Controller) bool { return c.Host.ID == status.Leader })
		return at >= 0, fmt.Sprint(err)
	}))
	leader := cluster.Controllers[at]
	leader.Kill()
	asked = cluster.Controllers[slices.IndexFunc(cluster.Controllers, func(c *lab.Controller) bool { return c != leader })]
	v := waitForRollout(t, asked, never)
	if v.State != fleet.RolloutDone || len(v.Failed) != nodes/100 {
		t.Fatalf("the rollout is %s with %d failed nodes, want done with %d: %s %v", v.State, len(v.Failed), nodes/100, v.Reason, v.Failed)
	}
	for _, n := range c.Nodes {
		if s := n.Status(); s.Boots != 2 || s.Image.Version != 2 {
			t.Fatalf("%s: %+v, want one reboot, into version 2", n.Name, s)
		}
	}
	_, most := c.Rebooting()
	t.Logf("the rollout took %.0f s, and at most %d nodes rebooted at once", v.Ended.Sub(v.Started).Seconds(), most)
	if most > largest {
		t.Errorf("%d nodes rebooted at once, want at most %d", most, largest)
	}

	_, err = asked.Run(t.Context(), "rollout", "start", "lab:3", "@all", "--max-failures", "0.2%", "--yes")
	check(t, err)
	v = waitForRollout(t, asked, never)
	moved := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *crowd.Node) bool { return n.Status().Image.Version != 3 })
	if v.State != fleet.RolloutPaused || len(v.Failed) <= 10 || len(moved) > 1+4+20+100 {
		t.Errorf("with a bad image the rollout is %s after %d of %d nodes failed, want a pause in the wave of the 11th", v.State, len(v.Failed), len(moved))
	}
}

func TestTopStaysWholeWithThousandsOfNodes(t *testing.T) { watchTop(t, 5000) }
