package controller

import (
	"context"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

// prefetchOrder returns the order for a node that has just reported from an interface, and when it should report again.
// Both are zero if it is to prefetch nothing.
func (a *agents) prefetchOrder(
	state fleet.State, n fleet.Node, iface fleet.Interface, b fleet.Boot,
) (*fleet.PrefetchOrder, time.Duration) {
	image := state.PrefetchOf(n, b)
	if image.IsZero() {
		return nil, 0
	}
	_, v, err := state.ImageVersion(image)
	if err != nil { // it was deleted by force during a rollout
		return nil, 0
	}
	order := &fleet.PrefetchOrder{Image: image, Root: v.Root}
	if b.Prefetch.WantTorrent {
		order.Torrent, _ = a.blobs.ReadSmall(v.Torrent) // status reports a missing blob, and the node asks again
	}
	choice, interval := a.tracker.RespondToPrefetch(n.Name, a.now())
	order.Peers = choice.Peers
	if choice.Origin {
		order.Origin = a.originsFor(state, iface, v.Root.Digest)
	}
	return order, interval
}

// prefetchInterval is the time between looks for nodes that have booted what they prefetched.
const prefetchInterval = 10 * time.Second

// followPrefetches ends the prefetches of nodes that run their versions. After a change it asks the nodes for a report
// whose orders have changed, so that they begin together, and free their memory at once.
func (r *rollouts) followPrefetches(leading context.Context) {
	state, now := r.log.State(), r.now()
	changed := state.Revision() != r.prefetchRevision
	if !state.CanPrefetch() || !changed && (!state.HasPrefetches() || now.Sub(r.prefetchLooked) < prefetchInterval) {
		return
	}
	r.prefetchRevision, r.prefetchLooked = state.Revision(), now
	latest := r.machines.confirmed()
	if nodes := rollout.OutdatedPrefetches(state, latest, now); changed && len(nodes) > 0 {
		r.machines.wake(state, nodes)
	}
	for _, end := range rollout.BootedPrefetches(state, latest) {
		r.propose(leading, end, "nodes run "+end.Image.String())
	}
}
