// Package repair decides which nodes get a repair, and when repairs must stop. Package rollout carries them out. It
// does no I/O.
package repair

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// manyBroken is how many broken nodes stop repairs, in a cluster of up to a hundred times as many.
const manyBroken = 8

// IsOn reports whether any node has the setting repair.
func IsOn(state fleet.State) bool {
	for n := range state.Nodes() {
		if state.RepairsNode(n) {
			return true
		}
	}
	return false
}

// Assess returns the Assessment of a cluster. When many nodes fail together, the cause is a switch, a file server, a
// power feed or an image. Restarts would not fix that, and might end the jobs of nodes that are only cut off.
func Assess(state fleet.State, nodes nodestate.Summary) rollout.Assessment {
	a := rollout.Assessment{Broken: map[string]string{}, Defective: nodes.Defective}
	for _, cause := range []nodestate.Cause{
		nodestate.LostTogether, nodestate.Lost, nodestate.Panicked, nodestate.Stuck, nodestate.Quarantined,
	} {
		for _, c := range nodes.Conditions[cause] {
			n, _ := state.Node(c.Node)
			// No restart changes firmware, BIOS settings or parts. A quarantine that nobody has asked for starts none.
			if state.RepairsNode(n) && !nodes.OffBaseline[c.Node] && !nodes.Defective[c.Node] && !nodes.ByDefault[c.Node] {
				a.Broken[c.Node] = c.Text
			}
		}
	}
	failed := slices.Collect(maps.Keys(a.Broken))
	for m := range state.Maintenances() {
		if m.Unrepaired { // or a cause that hits one node after the other would take all of them out of service
			failed = append(failed, m.Node)
		}
	}
	var together []string
	for _, c := range nodes.Conditions[nodestate.LostTogether] {
		together = append(together, c.Node)
	}
	if len(failed)+len(together) == 0 {
		return a // the usual case needs no look at all nodes
	}
	enabled := 0
	for n := range state.Nodes() {
		if state.RepairsNode(n) {
			enabled++
		}
	}
	switch n := len(failed); {
	case enabled == 0:
	case len(together) > 0:
		a.Outbreak = "repairs have stopped, since " + fleet.FoldNames(together) + " failed at the same time"
	case n >= max(manyBroken, enabled/100) || n > 1 && 2*n >= enabled:
		a.Outbreak = fmt.Sprintf("repairs have stopped, since %d nodes are broken at once: %s",
			n, fleet.FoldNames(failed))
	}
	return a
}

// A Watcher finds the nodes that have been broken for long enough. The zero value is that of a new leader.
type Watcher struct {
	since map[string]time.Time // when each was first seen broken, by this controller's clock
}

// Due returns the nodes whose repair is to start now, by name. latest has the present boot of each node.
func (w *Watcher) Due(
	state fleet.State, a rollout.Assessment, latest map[string]fleet.Boot, now time.Time,
) (nodes []string) {
	since := map[string]time.Time{}
	for node := range a.Broken {
		if since[node] = w.since[node]; since[node].IsZero() || a.Outbreak != "" {
			since[node] = now // after an outbreak, the last nodes get the time to come back by themselves
		}
	}
	w.since = since
	delay, spent := state.Limits().Repair.Delay(), Spent(state, now)
	for _, node := range slices.Sorted(maps.Keys(since)) {
		wipe, wiped := state.Wipe(node)
		forPerson := wiped && wipe.IsOpen() || latest[node].Health.BurnIn.Failure != ""
		if now.Sub(since[node]) >= delay && !forPerson && !spent[node] && !isTaken(state, node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// isTaken reports whether an operation explains a node's failure or will deal with it.
func isTaken(state fleet.State, node string) bool {
	for repaired, one := range rollout.Repairs(state) {
		if repaired == node && !one.State.Ended() {
			return true
		}
	}
	for one := range state.Operations() {
		if one.State.Ended() {
			continue
		}
		p, staged := one.Progress[node]
		inWave := !staged && one.Wave() > 0 && slices.Contains(one.Waves[one.Wave()-1], node)
		if rollout.KindOf(one).IsClusterWide || one.Failed[node] != "" || p.Stage.UnderWay() || inWave {
			return true
		}
	}
	return false
}

// Spent returns the nodes that have had all their repairs for the day. A renamed node starts a new count.
func Spent(state fleet.State, now time.Time) map[string]bool {
	repairs, spent := map[string]int{}, map[string]bool{}
	for node, one := range rollout.Repairs(state) {
		if now.Sub(one.Started).Abs() < 24*time.Hour {
			repairs[node]++
			spent[node] = repairs[node] >= state.Limits().Repair.Daily()
		}
	}
	return spent
}
