package difference

// This file shortens differences for people.

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/lib/memo"
)

// maxSeparate is how many changed nodes that differ only in their own fields are shown one by one.
const maxSeparate = 4

// Group returns one difference for the objects that changed alike, with their folded names. Fields of which each node
// has its own, such as addresses, hold the first and the last value.
func Group(changed []Difference) []Difference {
	own := map[string]bool{} // fields of which each node has its own
	shape := func(d Difference, exact bool) string {
		key := d.Kind + "\x00" + d.Action + "\x00" + d.Nodes
		if len(d.Files) > 0 {
			key += "\x00" + d.Name
		}
		for _, f := range d.Fields {
			isOwn := memo.Get(own, f.Name, func() bool {
				field, ok := fleet.FieldByPath(f.Name)
				return ok && field.NodeOnly
			})
			if isOwn && !exact {
				f.Was, f.Is = strconv.FormatBool(f.Was != ""), strconv.FormatBool(f.Is != "")
			}
			key += "\x00" + f.Name + "\x00" + f.Was + "\x00" + f.Is
		}
		return key
	}
	alike := map[string]int{}
	for _, d := range changed {
		alike[shape(d, false)]++
	}
	var keys []string
	groups := map[string][]Difference{}
	for _, d := range changed {
		key := shape(d, false)
		if d.Action == "set" && alike[key] <= maxSeparate {
			key = shape(d, true)
		}
		if groups[key] == nil {
			keys = append(keys, key)
		}
		groups[key] = append(groups[key], d)
	}
	merged := make([]Difference, len(keys))
	for i, key := range keys {
		merged[i] = mergeAlike(groups[key])
	}
	return merged
}

func mergeAlike(all []Difference) Difference {
	byName := func(a, b Difference) int { return hostlist.Compare(a.Name, b.Name) }
	g, last := slices.MinFunc(all, byName), slices.MaxFunc(all, byName)
	names := make([]string, len(all))
	for i, d := range all {
		names[i] = d.Name
	}
	g.Name, g.Fields = FoldNames(g.Kind, names), slices.Clone(g.Fields)
	for i, f := range last.Fields {
		if f.Was != g.Fields[i].Was {
			g.Fields[i].Was += " … " + f.Was
		}
		if f.Is != g.Fields[i].Is {
			g.Fields[i].Is += " … " + f.Is
		}
	}
	return g
}

// FoldNames returns the names of nodes as ranges, and those of other objects separated by commas.
func FoldNames(kind string, names []string) string {
	if kind == fleet.ObjectNode {
		return hostlist.Fold(names)
	}
	return strings.Join(names, ",")
}

// Inherited returns the effects that the differences of their nodes do not show, with the folded names of the nodes.
func Inherited(changed []Difference, effects []Effect) (all []Difference) {
	if len(effects) == 0 {
		return nil
	}
	shown := map[string]bool{} // fields of nodes
	for _, d := range changed {
		for _, f := range d.Fields {
			shown[fmt.Sprintf("%s %s %q", d.Kind, d.Name, f)] = true
		}
	}
	for _, e := range effects {
		fields := slices.DeleteFunc(slices.Clone(e.Fields), func(f Field) bool {
			lacks := func(node string) bool { return !shown[fmt.Sprintf("node %s %q", node, f)] }
			return !slices.ContainsFunc(e.Nodes, lacks)
		})
		if len(fields) > 0 {
			name := hostlist.Fold(e.Nodes)
			all = append(all, Difference{Kind: fleet.ObjectNode, Name: name, Action: "set", Fields: fields})
		}
	}
	return all
}
