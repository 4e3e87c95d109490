// Package rules has the rules for the configuration that are stricter than those of a release.
//
// They cannot be in fleet.State.Apply: a log must give the same state in every release that replays it. So a
// controller checks them before it proposes a change. What an earlier release stored stays, and Violations lists it.
package rules

import (
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// A Violation is a value that breaks a rule.
type Violation struct {
	Field  string   // its path, as fleet.Node.Set takes it
	Reason string   // what is wrong, and what is wanted; without the name of a node
	Nodes  []string // that have the value, by name
}

// A rule returns the field of a resolved node that breaks it, and the reason; "" if none does.
type rule func(fleet.State, fleet.Node) (field, reason string)

// all are the rules. Each one is checked for all nodes at every request for the status, so it must be quick.
var all = [...]rule{fstabEntries}

// Violations returns what breaks a rule in a state.
func Violations(s fleet.State) []Violation {
	var found []Violation
	for n := range s.ResolveAll() {
		for _, r := range all {
			if field, reason := r(s, n); reason != "" {
				found = add(found, field, reason, n.Name)
			}
		}
	}
	return found
}

// add adds a node to the violation with that field and reason.
func add(to []Violation, field, reason, node string) []Violation {
	at := slices.IndexFunc(to, func(v Violation) bool { return v.Field == field && v.Reason == reason })
	if at < 0 {
		return append(to, Violation{Field: field, Reason: reason, Nodes: []string{node}})
	}
	to[at].Nodes = append(to[at].Nodes, node)
	return to
}

// Check returns a *fleet.Refusal if an edit, which makes after of before, brings a new violation. One that a node has
// already does not stop other changes of that node.
func Check(before, after fleet.State, edit fleet.Edit) error {
	var found []Violation
	resolveBefore, resolveAfter := before.Resolver(), after.Resolver()
	for _, name := range affected(after, edit) {
		n, _ := resolveAfter(name)
		for _, r := range all {
			field, reason := r(after, n)
			if reason == "" {
				continue
			}
			if old, existed := resolveBefore(name); existed {
				if oldField, oldReason := r(before, old); oldField == field && oldReason == reason {
					continue
				}
			}
			found = add(found, field, reason, name)
		}
	}
	if len(found) == 0 {
		return nil
	}
	v := found[0]
	err := fmt.Errorf("%w value for %s: %s", fleet.ErrInvalid, fleet.NodeRange(v.Nodes), v.Reason)
	return &fleet.Refusal{Field: v.Field, Err: err}
}

// affected returns the nodes of the state after an edit that it may concern, by name.
func affected(after fleet.State, edit fleet.Edit) []string {
	var nodes, profiles []string
	for at, ref := range edit.Refs() {
		switch deleted := at >= len(edit.Puts); {
		case ref.Kind == fleet.ObjectNode && !deleted:
			nodes = append(nodes, ref.Name)
		case ref.Kind == fleet.ObjectProfile:
			profiles = append(profiles, ref.Name)
		case ref.Kind != fleet.ObjectNode: // a network, an overlay or the cluster
			nodes = nodes[:0]
			for n := range after.Nodes() {
				nodes = append(nodes, n.Name)
			}
			return nodes
		}
	}
	nodes = append(nodes, after.NodesUsing(profiles...)...)
	slices.Sort(nodes)
	return slices.Compact(nodes)
}
