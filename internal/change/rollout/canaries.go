package rollout

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// An image may work on one kind of node and fail on another. So each profile and each kind of hardware gets a canary.

// kindsOf returns the names of the kinds that each of some nodes belongs to.
func (c Cluster) kindsOf(nodes []string) map[string][]string {
	kinds := map[string][]string{}
	for n := range nodestate.Resolve(c.State, nodes) {
		for _, name := range c.State.ProfileOrder(n.Profiles) {
			kinds[n.Name] = append(kinds[n.Name], "profile "+name)
		}
		if h := c.Latest[n.Name].Health.Hardware; h.CPUs > 0 {
			kind := fmt.Sprintf("the machines with %d CPUs, %d GPUs and %d GiB", h.CPUs, h.GPUs, h.MemoryGiB)
			kinds[n.Name] = append(kinds[n.Name], kind)
		}
	}
	return kinds
}

// chooseCanaries returns few nodes among some that have all their kinds, by name. A kind of one node needs none, since
// that would spare no other node. It prefers healthy nodes, and then those that run: one that is off proves nothing.
func (c Cluster) chooseCanaries(nodes []string) []string {
	kinds, sizes := c.kindsOf(nodes), map[string]int{}
	for _, node := range nodes {
		for _, kind := range kinds[node] {
			sizes[kind]++
		}
	}
	maps.DeleteFunc(sizes, func(_ string, size int) bool { return size == 1 })
	chosen := map[string]bool{}
	noneRuns := !slices.ContainsFunc(nodes, c.runs) // they may by the time that the rollout starts
	for _, fit := range []func(string) bool{c.isHealthy, c.runs, func(string) bool { return noneRuns }} {
		candidates := filter(nodes, fit)
		for len(candidates) > 0 {
			best, most := candidates[0], 0
			for _, node := range candidates {
				if n := countIn(sizes, kinds[node]); n > most {
					best, most = node, n
				}
			}
			if most == 0 && len(chosen) > 0 {
				break
			}
			chosen[best] = true
			for _, kind := range kinds[best] {
				delete(sizes, kind)
			}
		}
	}
	return filter(nodes, func(node string) bool { return chosen[node] })
}

func countIn(set map[string]int, names []string) (n int) {
	for _, name := range names {
		if set[name] > 0 {
			n++
		}
	}
	return n
}

// lostKind returns the reason for a pause if the last canary of a kind has just failed, and later waves have nodes of
// that kind. One failure is within the budget of most rollouts, but here it is all the evidence that there is.
func (t *turn) lostKind() string {
	one := t.one
	if len(t.count.failed) == 0 || one.Wave() != 1 || len(one.Undoes) > 0 {
		return ""
	}
	later := slices.Concat(one.Waves[1:]...)
	kinds, unproved := t.kindsOf(slices.Concat(one.Waves...)), map[string]bool{}
	for _, node := range later {
		for _, kind := range kinds[node] {
			unproved[kind] = true
		}
	}
	for _, node := range one.Waves[0] {
		for _, kind := range kinds[node] {
			if t.count.failed[node] == "" && one.Failed[node] == "" {
				delete(unproved, kind)
			}
		}
	}
	for _, node := range slices.Sorted(maps.Keys(t.count.failed)) {
		if at := slices.IndexFunc(kinds[node], func(kind string) bool { return unproved[kind] }); at >= 0 {
			return fmt.Sprintf("%s failed, which is the canary of %s", node, kinds[node][at])
		}
	}
	return ""
}
