package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has the words for limits, in the plans of operations and of plain power actions.

// profilesOf returns the profiles that some nodes have, by name.
func (l *limits) profilesOf(nodes []string) []*group {
	found := map[*group]bool{}
	for _, node := range nodes {
		if m := l.nodes[node]; m != nil {
			for _, p := range m.profiles {
				found[p] = true
			}
		}
	}
	return slices.SortedFunc(maps.Keys(found), func(a, b *group) int { return cmp.Compare(a.name, b.name) })
}

// among returns the names of those members of g that are among some nodes.
func (g *group) among(nodes []string) (names []string) {
	sorted := slices.Sorted(slices.Values(nodes))
	for _, m := range g.members {
		if _, found := slices.BinarySearch(sorted, m.name); found {
			names = append(names, m.name)
		}
	}
	return names
}

// inService returns the names of those members of g that are among some nodes, and that are not down.
func (l *limits) inService(g *group, nodes []string) []string {
	return slices.DeleteFunc(g.among(nodes), func(node string) bool { return l.nodes[node].standing&isDown != 0 })
}

// describeFor returns the limits that apply to an operation, in words.
func (l *limits) describeFor(one fleet.Rollout) (lines []string) {
	nodes, program := slices.Concat(one.Waves...), one.Program()
	for _, p := range l.profilesOf(nodes) {
		if p.limit > 0 && !KindOf(one).stopsCluster && program[0] != fleet.StageStart {
			lines = append(lines, fmt.Sprintf("at most %s of profile %s down at once", phrase.Count(p.limit, "node"), p.name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(l.profiles)) {
		p := l.profiles[name]
		if p.dependents == nil {
			continue
		}
		switch later := p.dependents.among(nodes); {
		case len(later) > 0 && boots(one):
			lines = append(lines, fmt.Sprintf("profile %s must be ready before %s", name, fleet.FoldNames(later)))
		case len(later) > 0 && stops(one) && len(p.among(nodes)) > 0:
			lines = append(lines, fmt.Sprintf("profile %s stops when %s are off", name, fleet.FoldNames(later)))
		}
	}
	if boots(one) {
		lines = append(lines, l.describePace(one, nodes)...)
	}
	return lines
}

func (l *limits) describePace(one fleet.Rollout, nodes []string) (lines []string) {
	program, paced, racks := one.Program(), false, map[int][]string{}
	stage := program[slices.IndexFunc(program, fleet.Stage.Boots)]
	for _, node := range nodes {
		if m := l.nodes[node]; m != nil && m.usesFirmware(one, stage) {
			paced = true
			if m.rack != nil && m.rack.limit > 0 {
				racks[m.rack.limit] = append(racks[m.rack.limit], m.rack.name)
			}
		}
	}
	if paced && l.all.limit > 0 {
		lines = append(lines, fmt.Sprintf("the cluster starts %s at a time", phrase.Count(l.all.limit, "machine")))
	}
	for _, limit := range slices.Sorted(maps.Keys(racks)) {
		names := fleet.FoldNames(slices.Compact(slices.Sorted(slices.Values(racks[limit]))))
		lines = append(lines, fmt.Sprintf("%s of a rack may start at a time, in %s", phrase.Count(limit, "machine"), names))
	}
	return lines
}

// Oversteps returns warnings about the budgets and the pace that a plain power action would exceed. Such an action must
// work without a quorum, so nothing holds it up.
func (c Cluster) Oversteps(action power.Action, nodes []string) (warnings []string) {
	if !hasLimits(c.State, fleet.Rollout{}) {
		return nil
	}
	l := c.limits()
	for _, p := range l.profilesOf(nodes) {
		added := l.inService(p, nodes)
		down := p.count(isDown) + len(added)
		if powerplan.Interrupts(action) && p.limit > 0 && len(added) > 0 && down > p.limit {
			warnings = append(warnings, fmt.Sprintf("profile %s may have %s down at once, and would have %d; "+
				"with --drain, the command respects that", p.name, phrase.Count(p.limit, "node"), down))
		}
	}
	starting := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		return !powerplan.Boots(action) || action == power.On && nodestate.IsAlive(c.Latest[node], c.Now)
	})
	isOver := func(g *group) bool { return g.limit > 0 && len(starting) > g.limit && len(g.among(starting)) > g.limit }
	if isOver(l.all) || slices.ContainsFunc(slices.Collect(maps.Values(l.racks)), isOver) {
		flag := "--drain"
		if action == power.On {
			flag = "--wait"
		}
		warnings = append(warnings, "more machines would start at a time than max_starting or rack_max_starting "+
			"allows; with "+flag+", the command respects that")
	}
	return warnings
}
