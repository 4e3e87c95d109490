package main

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

// textGroups collects nodes with alike texts. The zero value is empty.
type textGroups struct {
	groups []*textGroup
	byKey  map[string]*textGroup
}

type textGroup struct {
	nodes  []string
	text   string // that of the first node
	varies bool   // whether others have another one
	cause  string // what their texts have in common; "" if that is unknown
}

func (gs *textGroups) add(node, key, text string) *textGroup {
	g := gs.byKey[key]
	if g == nil {
		g = &textGroup{text: text}
		if gs.byKey == nil {
			gs.byKey = map[string]*textGroup{}
		}
		gs.byKey[key], gs.groups = g, append(gs.groups, g)
	}
	g.nodes, g.varies = append(g.nodes, node), g.varies || text != g.text
	return g
}

// addFailure adds why a node has failed. Controllers of earlier releases send no cause.
func (gs *textGroups) addFailure(node, text, cause string) {
	if cause == "" {
		gs.addMessages(node, text)
		return
	}
	gs.add(node, cause, text).cause = cause
}

// ownValue matches what is a node's own in a message: IP and MAC addresses, ports and fingerprints.
var ownValue = regexp.MustCompile(`[[:xdigit:]]*([.:]+[[:xdigit:]]+){2,}|[[:xdigit:]]{64}`)

// addMessages adds messages about a node. Those of two nodes are alike if they differ only in names and addresses.
func (gs *textGroups) addMessages(node string, messages ...string) {
	for _, m := range messages {
		words := strings.Fields(ownValue.ReplaceAllString(m, ""))
		words = slices.DeleteFunc(words, func(w string) bool { return strings.TrimRight(w, ",;:") == node })
		gs.add(node, strings.Join(words, " "), m)
	}
}

// sorted returns the groups, the largest first, and those of one size by their first nodes.
func (gs *textGroups) sorted() []*textGroup {
	slices.SortStableFunc(gs.groups, func(a, b *textGroup) int {
		return cmp.Or(cmp.Compare(len(b.nodes), len(a.nodes)), hostlist.Compare(a.nodes[0], b.nodes[0]))
	})
	return gs.groups
}

// summary returns the nodes of a group, and one text for all of them.
func (g *textGroup) summary() (nodes, text string) {
	nodes = fleet.FoldNames(g.nodes)
	switch {
	case !g.varies:
		return nodes, g.text
	case g.cause != "":
		return nodes, g.cause
	}
	return nodes + ", for example " + g.nodes[0], g.text
}

// lines returns a line for each group, after a prefix.
func (gs *textGroups) lines(prefix string) string {
	var b strings.Builder
	for _, g := range gs.sorted() {
		nodes, text := g.summary()
		fmt.Fprintf(&b, "%s%s: %s\n", prefix, nodes, printable(text))
	}
	return b.String()
}

// table returns a row for each group.
func (gs *textGroups) table() (t table) {
	for _, g := range gs.sorted() {
		t.add(g.summary())
	}
	return t
}
