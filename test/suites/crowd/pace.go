package crowd

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// shares are the parts of Config.Pace that pass before each phase. They add up to 1.
var shares = map[fleet.Phase]float64{
	fleet.PhaseLoader: 0.03, fleet.PhaseScript: 0.07, fleet.PhaseKernel: 0.03, fleet.PhaseInitramfs: 0.04,
	fleet.PhaseAgent: 0.10, fleet.PhaseNetwork: 0.06, fleet.PhaseManifest: 0.01, fleet.PhaseFirstByte: 0.03,
	fleet.PhaseImage: 0.30, fleet.PhaseVerified: 0.03, fleet.PhaseMounted: 0.03, fleet.PhaseSwitched: 0.02,
	fleet.PhaseBooted: 0.20, fleet.PhaseReady: 0.05,
}

// changesPerBoot is how often a paced boot changes the state of its node: five times in the firmware, once with the
// first report, and once with each later phase.
const changesPerBoot = 13

// hardware is what the nodes of a paced crowd report.
var hardware = fleet.Hardware{CPUs: 128, MemoryGiB: 1024, GPUs: 8, Ports: 2, PortGbit: 200, Disks: 2}

// duration returns how long the node takes to reach a phase from the one before it. Durations are log-normal, and the
// same in each run. For each phase, one node in 300 takes five times as long.
func (n *Node) duration(p fleet.Phase) time.Duration {
	random := rand.New(rand.NewPCG(uint64(n.index), uint64(p.Order())))
	factor := math.Exp(0.2 * random.NormFloat64())
	if random.IntN(300) == 0 {
		factor *= 5
	}
	return time.Duration(float64(n.crowd.config.Pace) * shares[p] * factor)
}

// advance counts the phase that a controller has just seen, and waits until the next one is due.
// If ctx ends meanwhile, the node's next request fails.
func (n *Node) advance(ctx context.Context, next fleet.Phase) {
	n.crowd.Changes.Add(1)
	_ = retry.Sleep(ctx, n.duration(next))
}

// A timeline is the plan of the agent's part of one boot.
type timeline struct {
	events     []fleet.PhaseEvent // up to the last phase that the boot reaches
	failure    string             // why it gets no further
	download   time.Time          // when the first byte arrives
	takes      time.Duration      // from then to the last byte
	fromOrigin float64            // share of the image
}

// plan returns the timeline of a boot whose agent started at a time, and has its manifest now.
func (n *Node) plan(started time.Time, image fleet.ImageRef, last fleet.Phase) (t timeline) {
	config, at := n.crowd.config, time.Now()
	if config.Pace == 0 {
		return timeline{events: []fleet.PhaseEvent{{Phase: fleet.PhaseAgent, At: at}, {Phase: last, At: at}}}
	}
	if config.Failure != nil {
		if after, reason := config.Failure(n.index, image); reason != "" {
			last, t.failure = after, reason
		}
	}
	t.events = []fleet.PhaseEvent{
		{Phase: fleet.PhaseAgent, At: started},
		{Phase: fleet.PhaseNetwork, At: started.Add(n.duration(fleet.PhaseNetwork))},
		{Phase: fleet.PhaseManifest, At: at},
	}
	t.download, t.takes = at.Add(n.duration(fleet.PhaseFirstByte)), n.duration(fleet.PhaseImage)
	for _, p := range fleet.Phases()[fleet.PhaseFirstByte.Order() : last.Order()+1] {
		at = at.Add(n.duration(p))
		t.events = append(t.events, fleet.PhaseEvent{Phase: p, At: at})
	}
	// The first rack shares one copy from the controllers, and feeds the others.
	if n.index < rackSize {
		t.fromOrigin = 1 / float64(min(rackSize, config.Nodes))
	}
	return t
}

// timeOf returns when the boot reaches a phase, or the zero time if it does not.
func (t timeline) timeOf(p fleet.Phase) time.Time {
	for _, e := range t.events {
		if e.Phase == p {
			return e.At
		}
	}
	return time.Time{}
}

// fill sets the phases, the failure and the download in a report about an image of size bytes. It returns the time
// until the next phase, or 0 if there is none.
func (t timeline) fill(r *fleet.Report, size int64, now time.Time) (next time.Duration) {
	r.Phases = nil
	for _, e := range t.events {
		if next = max(0, e.At.Sub(now)); next > 0 {
			break
		}
		r.Phases = append(r.Phases, fleet.PhaseReport{Phase: e.Phase, Age: now.Sub(e.At)})
	}
	if next == 0 {
		r.Failure = t.failure
	}
	s, reached := &r.Swarm, r.Phases[len(r.Phases)-1].Phase
	if s.Complete = reached.Order() >= fleet.PhaseImage.Order(); s.Complete {
		s.Have = size
	} else if reached == fleet.PhaseFirstByte && next > 0 {
		s.Have = int64(float64(size) * float64(now.Sub(t.download)) / float64(t.takes))
	}
	if t.takes > 0 {
		s.FromOrigin = int64(float64(s.Have) * t.fromOrigin)
		s.FromPeers = s.Have - s.FromOrigin
		s.Uploaded, s.Peers = s.FromPeers, 8
	}
	return next
}

// Churn reboots nodes that are ready, so many that states change at about the given rate, until ctx ends. It needs
// Config.Pace, and takes that long to reach the rate. Of all nodes, perSecond × Pace / 13 boot at any time: a crowd
// that is too small for that stays below the rate. Crowd.Changes counts what it achieves.
func (c *Crowd) Churn(ctx context.Context, perSecond float64) {
	every := time.Duration(changesPerBoot / perSecond * float64(time.Second))
	for due := time.Now(); retry.Sleep(ctx, time.Until(due)) == nil; due = due.Add(every) {
		offer(c.reboots, struct{}{})
	}
}
