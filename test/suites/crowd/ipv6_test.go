//go:build system && long

package crowd_test

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
)

// TestACrowdBootsAndRebootsOverIPv6 has nodes boot through a relay and the boot queue, and follow a rollout.
func TestACrowdBootsAndRebootsOverIPv6(t *testing.T) {
	cluster := newClusterOf(t, lab.IPv6, 3, "--max-booting", "4")
	c, err := crowd.Open(t.Context(), cluster, crowd.Config{Nodes: 120, Image: "lab", Firmware: firmwareTime})
	check(t, err)
	var running sync.WaitGroup
	running.Go(func() { c.Run(t.Context()) })
	t.Cleanup(running.Wait)
	check(t, c.WaitUp(t.Context()))
	for _, n := range c.Nodes {
		if s := n.Status(); !s.Up || !n.Address().Is6() {
			t.Fatalf("%s at %s: %+v, want it up at an IPv6 address", n.Name, n.Address(), s)
		}
	}
	check(t, lab.Poll(t.Context(), func(ctx context.Context) (bool, string) {
		wrong, err := c.Disagreements(ctx, cluster.Controllers...)
		return err == nil && len(wrong) == 0, fmt.Sprint(wrong, err)
	}))

	asked := cluster.Controllers[0]
	_, err = asked.Run(t.Context(), "rollout", "start", "lab:2", "@all", "--yes")
	check(t, err)
	if v := waitForRollout(t, asked, never); v.State != fleet.RolloutDone || len(v.Failed) > 0 {
		t.Fatalf("the rollout is %s with the failed nodes %v, want done without any: %s", v.State, v.Failed, v.Reason)
	}
	for _, n := range c.Nodes {
		if s := n.Status(); s.Boots != 2 || s.Image.Version != 2 {
			t.Fatalf("%s: %+v, want one reboot, into version 2", n.Name, s)
		}
	}
}
