// Package rules has the rules for the configuration that are stricter than those of a release.
//
// They cannot be in fleet.State.Apply: a log must give the same state in every release that replays it. So a
// controller checks them before it proposes a change. What an earlier release stored stays, and Violations lists it.
package rules

import (
	"fmt"
	"slices"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

// A rule is about one field of nodes and profiles.
type rule struct {
	field string
	// faults returns what is wrong with the field in the settings of one object. Each text quotes the wrong value, and
	// says what is wanted: equal texts mean equal values. It runs for all objects at each request for the status.
	faults func(fleet.Settings) []string
	// harms reports whether a wrong value has an effect on a resolved node.
	harms func(fleet.State, fleet.Node) bool
}

var all = [...]rule{
	{"resources.fstab", fstabFaults, usesShippedFstab},
}

// A Violation is a value that breaks a rule.
type Violation struct {
	Object fleet.Ref // the node or profile that sets it
	Field  string    // its path, as fleet.Node.Set takes it
	Reason string    // what is wrong, and what is wanted
}

// String returns "profile nfs: resources.fstab: REASON".
func (v Violation) String() string { return fmt.Sprintf("%s: %s: %s", v.Object, v.Field, v.Reason) }

// Violations returns the values of a state that break a rule and harm a node.
func Violations(s fleet.State) []Violation {
	var found []Violation
	state := func() fleet.State { return s }
	for p := range s.Profiles() {
		found = append(found, violationsOf(fleet.Ref{Kind: fleet.ObjectProfile, Name: p.Name}, p.Settings, state)...)
	}
	for n := range s.Nodes() {
		found = append(found, violationsOf(fleet.Ref{Kind: fleet.ObjectNode, Name: n.Name}, n.Settings, state)...)
	}
	return found
}

// violationsOf returns the violations of one object. It calls state, which has the object, only if a value is wrong.
func violationsOf(object fleet.Ref, own fleet.Settings, state func() fleet.State) (found []Violation) {
	for _, r := range all {
		faults := r.faults(own)
		if len(faults) == 0 {
			continue
		}
		s, nodes := state(), []string{object.Name}
		if object.Kind == fleet.ObjectProfile {
			nodes = s.NodesUsing(object.Name)
		}
		harmed := slices.ContainsFunc(nodes, func(name string) bool {
			n, err := s.Resolve(name)
			return err == nil && r.harms(s, n)
		})
		if !harmed {
			continue
		}
		for _, reason := range faults {
			found = append(found, Violation{object, r.field, reason})
		}
	}
	return found
}

// Check returns a *fleet.Refusal if an edit sets a value that breaks a rule. A value that the state has already is
// accepted in any object, so that it stops no other change, copy or renaming.
func Check(s fleet.State, edit fleet.Edit) error {
	after := sync.OnceValue(func() fleet.State {
		next, err := s.Apply(fleet.Entry{Command: edit}, s.Revision()+1)
		if err != nil {
			return fleet.State{} // no node is harmed: the log refuses the edit, with a reason of its own
		}
		return next
	})
	stored := sync.OnceValue(func() map[Violation]bool {
		values := map[Violation]bool{}
		for _, v := range Violations(s) {
			values[Violation{Field: v.Field, Reason: v.Reason}] = true
		}
		return values
	})
	for _, o := range edit.Puts {
		var own fleet.Settings
		switch {
		case o.Node != nil:
			own = o.Node.Settings
		case o.Profile != nil:
			own = o.Profile.Settings
		}
		for _, v := range violationsOf(o.Ref(), own, after) {
			if !stored()[Violation{Field: v.Field, Reason: v.Reason}] {
				err := fmt.Errorf("%w value: %s", fleet.ErrInvalid, v.Reason)
				return &fleet.Refusal{Object: v.Object, Field: v.Field, Err: err}
			}
		}
	}
	return nil
}
