package tracker

import (
	"cmp"
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// The pause between two requests for the observations of another controller. A tracker learns of the nodes that report
// there at most that late. Each answer looks at the boots of all nodes, so the pause grows with their number.
const (
	MinExchangePause     = 20 * time.Millisecond
	MaxExchangePause     = 500 * time.Millisecond
	exchangePausePerNode = 100 * time.Microsecond
)

// MergeBoots records the boots that another controller has sent, whose times are by this controller's clock. It returns
// how long to wait before that controller is asked again.
func (t *Tracker) MergeBoots(state fleet.State, boots []fleet.Boot, now time.Time) (pause time.Duration) {
	cluster, _ := state.Cluster()
	for _, b := range boots {
		if n, ok := state.Node(b.Node); ok && !cmp.Or(b.Swarm.Blob, b.Prefetch.Swarm.Blob).IsZero() {
			if i, ok := n.Interface(b.MAC); ok && state.AddressOf(i).IsValid() {
				t.Merge(b, state.RackOf(n), netip.AddrPortFrom(state.AddressOf(i), cluster.SwarmPort()), now)
			}
		}
	}
	return min(MaxExchangePause, max(MinExchangePause, time.Duration(state.CountNodes())*exchangePausePerNode))
}
