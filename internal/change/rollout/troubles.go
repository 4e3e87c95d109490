package rollout

import (
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// troubles are the nodes that hold an operation up until a person helps, by what is wrong with them. The zero value has
// none.
type troubles map[string]*trouble

type trouble struct {
	nodes  []string
	detail string // of the first one
}

// add notes that a node has a trouble. what is a sentence in which {nodes} stands for all nodes that have the same.
func (all *troubles) add(node, what, detail string) {
	if *all == nil {
		*all = troubles{}
	}
	if (*all)[what] == nil {
		(*all)[what] = &trouble{detail: detail}
	}
	(*all)[what].nodes = append((*all)[what].nodes, node)
}

// describe returns one line with all troubles, after the text of another obstacle.
func (all troubles) describe(other string) string {
	var texts []string
	if other != "" {
		texts = append(texts, other)
	}
	for _, what := range slices.Sorted(maps.Keys(all)) {
		t := all[what]
		names := slices.SortedFunc(slices.Values(t.nodes), hostlist.Compare)
		text := strings.ReplaceAll(what, "{nodes}", fleet.FoldNames(names))
		switch {
		case t.detail == "":
		case len(t.nodes) > 1:
			text += ", for example " + t.nodes[0] + ": " + t.detail
		default:
			text += ": " + t.detail
		}
		texts = append(texts, text)
	}
	return strings.Join(texts, "; ")
}
