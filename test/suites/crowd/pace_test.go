//go:build system && long

package crowd_test

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
)

func TestPacedNodesBootPhaseByPhase(t *testing.T) {
	const reason = "mount the image: no such device"
	cluster := newCluster(t, 1)
	controller := cluster.Controllers[0]
	c, err := crowd.Open(t.Context(), cluster, crowd.Config{
		Nodes:     44,
		Image:     "lab",
		Pace:      time.Second,
		RackDelay: 100 * time.Millisecond,
		Off:       func(node int) bool { return node > 1 && node < 42 },
		Failure: func(node int, _ fleet.ImageRef) (fleet.Phase, string) {
			return fleet.PhaseVerified, map[int]string{1: reason}[node]
		},
	})
	check(t, err)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { c.Run(t.Context()) })
	check(t, c.WaitUp(t.Context()))

	var status api.Status
	check(t, controller.Ask(t.Context(), &status, "status"))
	want := map[string]int{nodestate.StateReady: 3, nodestate.StateFailing: 1, nodestate.StateUnseen: 40}
	if !maps.Equal(status.Nodes, want) {
		t.Errorf("the states are %v, want %v", status.Nodes, want)
	}
	boot, _, err := controller.Boot(t.Context(), "c0000")
	check(t, err)
	if s := boot.Swarm; len(boot.Phases) != len(fleet.Phases())-1 || s.FromOrigin == 0 || s.FromPeers == 0 {
		t.Errorf("c0000 booted as %+v, want all phases but power, and bytes from both sources", boot)
	}
	if boot, _, err = controller.Boot(t.Context(), "c0001"); boot.Failure != reason {
		t.Errorf("c0001 fails with %q, %v; want %q", boot.Failure, err, reason)
	}

	running.Go(func() { c.Churn(t.Context(), 100) })
	check(t, lab.Poll(t.Context(), func(context.Context) (bool, string) {
		return c.Nodes[43].Status().Boots > 1, fmt.Sprint(c.Nodes[43].Status())
	}))
}
