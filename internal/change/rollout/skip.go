package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// This file plans samara operation skip.

// A SkipRequest takes nodes out of unfinished operations.
type SkipRequest struct {
	Select    string `json:"select"`              // nodes, as in package selection
	Operation string `json:"operation,omitempty"` // default: all that have them, apart from starts of maintenances
}

// A Skip is what a SkipRequest does to one operation.
type Skip struct {
	Operation string   `json:"operation"`
	Nodes     []string `json:"nodes"`
	Notes     []string `json:"notes"` // what becomes of them
}

// PlanSkip returns the command that takes nodes out of one operation, or with the name "" out of all.
func (c Cluster) PlanSkip(nodes []string, name, user string) (fleet.SkipNodes, error) {
	skip := fleet.SkipNodes{Nodes: map[string][]string{}, Reason: "skipped by " + user, Keep: true}
	selected, hint := setOf(nodes), "samara operation list shows all"
	for _, one := range outage.WithOperations(c.State) {
		own := slices.DeleteFunc(slices.Concat(one.Waves...), func(node string) bool {
			return !selected[node] || !one.Concerns(node)
		})
		switch {
		case one.State.Ended() || len(own) == 0 || name != "" && one.Name != name:
		case name == "" && KindOf(one).alwaysDrains: // somebody may rely on that maintenance
			hint = "to give up their maintenance, add --operation " + one.Name
		case name == "" && !one.At.IsZero() && one.Wave() == 0:
			hint = "to leave them out of the stop at " + minute(one.At) + ", add --operation " + one.Name
		default:
			skip.Nodes[one.Name] = own
		}
	}
	if len(skip.Nodes) == 0 {
		where := cmp.Or(fmt.Sprintf("%.80s", phrase.OneLine(name)), "any unfinished operation")
		return skip, fmt.Errorf("%s: %w among the remaining nodes of %s; %s",
			fleet.FoldNames(nodes), fleet.ErrNotFound, where, hint)
	}
	return skip, nil
}

// AfterSkip returns what the skip of some nodes has done to them, and the commands that must follow it. As after an
// abort, nodes that got a target with their wave and never ran it return to what they had.
func (c Cluster) AfterSkip(one fleet.Rollout, nodes []string) (Skip, []fleet.Command) {
	skipped := setOf(nodes)
	back, commands := c.takeBack(one, func(node string) bool { return skipped[node] })
	notes := RolloutView{Abort: &back}.AbortLines(fleet.FoldNames)
	interrupted := func(node string) bool { return one.LeftOut[node].Interrupted != 0 }
	notes = slices.Concat(notes, warnOfWritten(one, nodes),
		warnOf(nodes, interrupted, "a boot or a shutdown that has begun goes on"))
	if note := KindOf(one).afterSkip; note != "" {
		notes = append(notes, fleet.FoldNames(nodes)+": "+note)
	}
	return Skip{Operation: one.Name, Nodes: nodes, Notes: append([]string{}, notes...)}, commands
}

// skippedByPerson returns the nodes of an operation that are to keep what they have, by name.
func skippedByPerson(one fleet.Rollout) []string {
	nodes := slices.SortedFunc(maps.Keys(one.LeftOut), hostlist.Compare)
	return slices.DeleteFunc(nodes, func(node string) bool { return !one.LeftOut[node].Keeps })
}

// SkipCommand returns the command that takes nodes out of an operation. A maintenance or an outage must be named.
func SkipCommand(one fleet.Rollout) string {
	return "samara operation skip NODES" + reasonIf(KindOf(one).alwaysDrains || !one.At.IsZero(), " --operation "+one.Name)
}
