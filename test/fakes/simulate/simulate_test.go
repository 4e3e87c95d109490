package simulate

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/samara-hpc/samara/test/fakes/virtualswarm"
)

// small returns 48 nodes with links of 1 GB/s, and an image of 128 MiB.
func small() virtualswarm.Scenario {
	return virtualswarm.Scenario{Nodes: 48, RackSize: 16, Controllers: 3, Size: 128 << 20, Link: 1e9}
}

func TestEveryScenarioEndsNoSoonerThanItsLinksAllow(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rate := rapid.Float64Range(1e6, 1e9)
		s := virtualswarm.Scenario{
			Nodes:       rapid.IntRange(1, 60).Draw(t, "nodes"),
			RackSize:    rapid.IntRange(1, 20).Draw(t, "rack"),
			Controllers: rapid.IntRange(1, 3).Draw(t, "controllers"),
			Size:        rapid.Int64Range(1, 8<<20).Draw(t, "size"),
			Link:        rate.Draw(t, "link"),
			Uplink:      rate.Draw(t, "uplink"),
			Over:        time.Duration(rapid.Int64Range(0, 1e9).Draw(t, "over")),
		}
		s.Fault = virtualswarm.Fault{Kind: virtualswarm.PowerLoss, Count: rapid.IntRange(0, s.Nodes/10).Draw(t, "lost")}
		r, err := Run(t.Context(), s, rapid.Uint64().Draw(t, "seed"))
		if least := s.LinkTime().Seconds(); err != nil || r.Last < least || r.OriginCopies < 1 {
			t.Fatalf("got %+v, %v; want at least %g s and one image from the controllers", r, err, least)
		}
	})
}

func TestEachLimitBindsWhenItIsTheSlowest(t *testing.T) {
	const rate = 50e6 // that the limit allows each node
	for name, limit := range map[string]func(*virtualswarm.Scenario){
		"the link":             func(s *virtualswarm.Scenario) { s.Link = rate },
		"the serial stage":     func(s *virtualswarm.Scenario) { s.Costs.Serial = rate },
		"a node's cores":       func(s *virtualswarm.Scenario) { s.Costs.Cores, s.Costs.Download = 2, 2e9/rate },
		"a controller's cores": func(s *virtualswarm.Scenario) { s.Costs.Cores, s.Costs.Controller = 1, 3e9/rate },
	} {
		s := small()
		limit(&s)
		r, err := Run(t.Context(), s, 1)
		if want := float64(s.Size) / rate; err != nil || r.Last < want || r.Last > 1.3*want || r.OriginCopies > 1.02 {
			t.Errorf("%s: got %+v, %v; want a little more than %.2f s, and one image", name, r, err, want)
		}
	}
}

func TestALossOfPowerCostsTheWaitForStuckPieces(t *testing.T) {
	s := small()
	s.Fault = virtualswarm.Fault{Kind: virtualswarm.PowerLoss, Count: 2}
	if r, err := Run(t.Context(), s, 1); err != nil || r.Last < 1 || r.Last > 3 {
		t.Errorf("got %+v, %v; want 1 to 3 s", r, err)
	}
}

func TestOtherFaultsAreRefused(t *testing.T) {
	s := small()
	s.Fault = virtualswarm.Fault{Kind: virtualswarm.Freeze, Count: 1}
	if r, err := Run(t.Context(), s, 1); err == nil {
		t.Errorf("got %+v, want an error", r)
	}
}

func TestRunEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := Run(ctx, small(), 1); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}

func TestQueueReturnsTheEarliestEvent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var q queue
		var times []int64
		now := int64(0)
		for range 100 {
			for _, d := range rapid.SliceOfN(rapid.Int64Range(0, 1<<50), 1, 3).Draw(t, "delays") {
				q.push(event{at: now + d})
				times = append(times, now+d)
			}
			slices.Sort(times)
			if now = q.pop().at; now != times[0] {
				t.Fatalf("got an event at %d, want one at %d", now, times[0])
			}
			times = times[1:]
		}
	})
}
