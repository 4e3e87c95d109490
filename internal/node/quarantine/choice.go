// Package quarantine keeps jobs away from broken nodes that lack the setting on_fault. It does no I/O.
//
// Each controller computes the choice from the merged observations, so it needs no quorum and no new format. The
// controller that gets the report of a chosen node records the quarantine in that report, from where it reaches the
// others. A node that has this mark keeps its place, also after a reboot or a change of the leader.
package quarantine

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

const (
	// A fault must last for its delay, by when all controllers know of it. That of a mount also lets the other nodes
	// of a file server report theirs: each looks about twice a minute.
	hardwareDelay = 10 * time.Second
	mountDelay    = time.Minute

	manyMounts   = 8               // nodes that have lost one mount, in a cluster of up to a hundred times as many
	remountDelay = 5 * time.Minute // for the last nodes, once most have their mount again
)

// A Chooser has the present choice of one controller. Only Update must not be called concurrently.
type Chooser struct {
	choice atomic.Pointer[choice]
	sizes  memo.Last[fleet.Revision, map[string]int] // of the profiles
	shared map[string]time.Time                      // when many nodes last lacked each mount
}

// A choice lacks the nodes that have a place, and whose faults have not lasted long enough.
type choice struct {
	taken, spared map[string]bool
	excess        []string // the spared nodes whose faults have lasted
}

func (c *Chooser) current() choice { return *cmp.Or(c.choice.Load(), &choice{}) }

// Excess returns the nodes that stay in service only because too many nodes are broken.
func (c *Chooser) Excess() []string { return c.current().excess }

// A candidate is a node with actionable faults.
type candidate struct {
	name     string
	faults   []fleet.Fault
	isMarked bool
}

// rank orders the candidates. It uses no times, since those differ between controllers.
func (n candidate) rank() int {
	switch {
	case n.isMarked:
		return 0
	case slices.ContainsFunc(n.faults, func(f fleet.Fault) bool { return f.Kind == fleet.FaultHardware }):
		return 1
	}
	return 2
}

// Update chooses among the nodes of observe.Journal.Broken. A node takes its place as soon as its fault is known, and
// is quarantined only after the delay. So two controllers that learn of faults in another order do not fill one place
// twice.
func (c *Chooser) Update(state fleet.State, broken map[string]fleet.Boot, now time.Time) {
	next := choice{taken: map[string]bool{}, spared: map[string]bool{}}
	c.findSharedMounts(state, broken, now)
	isShared := func(f fleet.Fault) bool { return f.Kind == fleet.FaultMount && !c.shared[f.Name].IsZero() }
	hasLasted := func(f fleet.Fault) bool {
		age := now.Sub(f.Since).Abs()
		return age >= mountDelay || age >= hardwareDelay && f.Kind == fleet.FaultHardware
	}
	used := map[string]int{}
	isFull := func(profile string) bool { return used[profile] >= c.limit(state, profile) }
	for _, n := range candidates(state, broken, now) {
		own, profiles := slices.DeleteFunc(slices.Clone(n.faults), isShared), profilesOf(state, n.name)
		if len(own) == 0 || slices.ContainsFunc(profiles, isFull) {
			next.spared[n.name] = true
			if slices.ContainsFunc(n.faults, hasLasted) {
				next.excess = append(next.excess, n.name)
			}
			continue
		}
		for _, profile := range profiles {
			used[profile]++
		}
		next.taken[n.name] = n.isMarked || slices.ContainsFunc(own, hasLasted)
	}
	c.choice.Store(&next)
}

// candidates returns them in the order in which they get places. A marked node keeps its place while it is off.
func candidates(state fleet.State, broken map[string]fleet.Boot, now time.Time) (all []candidate) {
	for name, b := range broken {
		n := candidate{name: name, faults: actionable(b.Faults), isMarked: b.Health.ByDefault}
		if len(n.faults) > 0 && (n.isMarked || nodestate.IsAlive(b, now)) && hasDefault(state, name) {
			all = append(all, n)
		}
	}
	slices.SortFunc(all, func(a, b candidate) int { return cmp.Or(a.rank()-b.rank(), cmp.Compare(a.name, b.name)) })
	return all
}

// findSharedMounts notes the mounts that so many running nodes lack that the cause is elsewhere. That includes each
// mount that more nodes of a profile lack than may be quarantined.
func (c *Chooser) findSharedMounts(state fleet.State, broken map[string]fleet.Boot, now time.Time) {
	shared := map[string]time.Time{}
	for mount, last := range c.shared {
		if now.Sub(last).Abs() < remountDelay {
			shared[mount] = last
		}
	}
	inCluster, inProfile := map[string]int{}, map[[2]string]int{}
	for name, b := range broken {
		for _, f := range b.Faults {
			if f.Kind != fleet.FaultMount || !nodestate.IsAlive(b, now) || state.InMaintenance(name) {
				continue
			}
			inCluster[f.Name]++
			for _, profile := range profilesOf(state, name) {
				key := [2]string{f.Name, profile}
				inProfile[key]++
				if inProfile[key] > c.limit(state, profile) || inCluster[f.Name] >= max(manyMounts, state.CountNodes()/100) {
					shared[f.Name] = now
				}
			}
		}
	}
	c.shared = shared
}

// limit returns how many nodes of a profile may be quarantined: a tenth, and at least one.
func (c *Chooser) limit(state fleet.State, profile string) int {
	sizes := c.sizes.Get(state.Revision(), func() map[string]int {
		sizes := map[string]int{}
		for n := range state.Nodes() {
			for _, profile := range profilesOf(state, n.Name) {
				sizes[profile]++
			}
		}
		return sizes
	})
	return max(1, sizes[profile]/10)
}

// profilesOf returns all profiles of a node, also the nested ones. The nodes without any share the profile "".
func profilesOf(state fleet.State, node string) []string {
	n, _ := state.Node(node)
	if profiles := state.ProfileOrder(n.Profiles); len(profiles) > 0 {
		return profiles
	}
	return []string{""}
}

// hasDefault reports whether controllers decide what faults do to a node. One in maintenance has no jobs anyway.
func hasDefault(state fleet.State, node string) bool {
	n, err := state.Resolve(node)
	return err == nil && n.OnFault == "" && !state.InMaintenance(node)
}

func actionable(all []fleet.Fault) []fleet.Fault {
	return slices.DeleteFunc(slices.Clone(all), func(f fleet.Fault) bool { return !f.Actionable })
}
