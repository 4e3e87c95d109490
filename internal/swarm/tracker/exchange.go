package tracker

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// The pause between two requests for the observations of another controller. A tracker learns of the nodes that report
// there at most that late. Each answer looks at the boots of all nodes, so the pause grows with their number. It is
// shorter while nodes join swarms: until trackers know each other's nodes, these form separate swarms.
const (
	MinExchangePause = 20 * time.Millisecond
	MaxExchangePause = 500 * time.Millisecond

	pausePerNode        = 100 * time.Microsecond
	joiningPausePerNode = 10 * time.Microsecond
)

// ExchangePause returns that pause in a cluster of so many nodes. joined is whether the last answer had a node that
// has joined a swarm.
func ExchangePause(nodes int, joined bool) time.Duration {
	perNode := pausePerNode
	if joined {
		perNode = joiningPausePerNode
	}
	return min(max(MinExchangePause, time.Duration(nodes)*perNode), MaxExchangePause)
}

// MergeBoots records the boots that another controller has sent, whose times are by this controller's clock. It returns
// how long to wait before that controller is asked again.
func (t *Tracker) MergeBoots(state fleet.State, boots []fleet.Boot, now time.Time) (pause time.Duration) {
	cluster, _ := state.Cluster()
	joined := false
	for _, b := range boots {
		if n, ok := state.Node(b.Node); ok && !cmp.Or(b.Swarm.Blob, b.Prefetch.Swarm.Blob).IsZero() {
			if i, ok := n.Interface(b.MAC); ok && state.AddressOf(i).IsValid() {
				joined = joined || t.joins(b)
				t.Merge(b, state.RackOf(n), netip.AddrPortFrom(state.AddressOf(i), cluster.SwarmPort()), now)
			}
		}
	}
	return ExchangePause(state.CountNodes(), joined)
}

// joins reports whether a boot has begun a download of which the tracker does not know.
func (t *Tracker) joins(b fleet.Boot) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	isNew := func(s fleet.SwarmReport) bool {
		known := t.in(s.Blob, b.Node)
		return !s.Blob.IsZero() && !s.Complete && (known.swarm.Blob != s.Blob || known.bootID != b.ID)
	}
	return isNew(b.Swarm) || isNew(b.Prefetch.Swarm)
}
