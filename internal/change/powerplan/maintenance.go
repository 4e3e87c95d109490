package powerplan

import (
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
)

// Spared is what becomes of the nodes in maintenance among those that a command is to start or restart.
type Spared struct {
	LeftOut  map[string]string // why, by node
	Warnings []string          // about those, and about the others in maintenance
}

// SpareMaintenance decides which of the nodes of a selection are left out because somebody may be working on them. The
// person has meant a node that is given by name, and a selection that has only nodes in maintenance.
func SpareMaintenance(state fleet.State, selected string, nodes []string) Spared {
	parsed, _ := selection.Parse(selected) // the nodes come from it
	all := !slices.ContainsFunc(nodes, func(node string) bool { return !state.InMaintenance(node) })
	named := slices.Sorted(slices.Values(parsed.Named()))
	spared, alike := Spared{LeftOut: map[string]string{}}, map[string][]string{}
	for _, node := range nodes {
		text := InMaintenance(state, node)
		if text == "" {
			continue
		}
		if _, isNamed := slices.BinarySearch(named, node); !all && !isNamed {
			text = "left out; " + text
			spared.LeftOut[node] = text
		}
		alike[text] = append(alike[text], node)
	}
	for _, text := range slices.Sorted(maps.Keys(alike)) {
		spared.Warnings = append(spared.Warnings, fleet.FoldNames(alike[text])+": "+text)
	}
	return spared
}

// InMaintenance returns "in maintenance by mia: new fans", or "" for a node that is in none.
func InMaintenance(state fleet.State, node string) string {
	m, found := state.Maintenance(node)
	if !found {
		return ""
	}
	return fmt.Sprintf("in maintenance by %s: %s", m.Author, m.Reason)
}
