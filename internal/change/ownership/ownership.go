// Package ownership keeps an apply of documents from undoing what Samara itself wrote into nodes and profiles.
//
// The model is the field ownership of Kubernetes' server-side apply. People own every field, except those that a
// manager such as a rollout or discovery has written (fleet.ManagedField). For a managed field:
//
//   - A document that lacks it, or has the same value, leaves it as it is.
//   - A document with a value that Samara has replaced is out of date, and is refused.
//   - A document with any other value takes the field over. Kubernetes would refuse that too, but such a value is a
//     decision that somebody made after Samara's.
//
// The image is judged by its effect, because profiles decide it too: see rollouts.go.
package ownership

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

const imageField = "image"

// All is the item of Overwrite that stands for every field.
const All = "all"

// Overwrite lists the managed fields, or parts such as "hardware", that an apply may change or remove like any other.
type Overwrite []string

// Check returns an error if an item is neither a field of nodes, nor All.
func (o Overwrite) Check() error {
	for _, path := range o {
		if path != All && new(fleet.Node).Set(path, "") != nil {
			return fmt.Errorf("%w field %.60q to overwrite: want all, or fields such as image, hardware, "+
				"bmc.certificate or interfaces.default.mac", fleet.ErrInvalid, path)
		}
	}
	return nil
}

func (o Overwrite) has(path string) bool {
	return slices.ContainsFunc(o, func(part string) bool {
		return part == All || part == path || strings.HasPrefix(path, part+".")
	})
}

// A ManagedGroup is one field of several nodes, or of several profiles, that the same manager wrote.
type ManagedGroup struct {
	Field string `json:"field"`
	fleet.Manager
	Value string   `json:"value,omitempty"` // "" if they have different values
	Kind  string   `json:"kind"`            // node or profile
	Names []string `json:"names"`
}

// Objects returns "nodes n[1-4]" or "profile gpu".
func (g ManagedGroup) Objects() string {
	if g.Kind == fleet.ObjectNode {
		return fleet.NodeRange(g.Names)
	}
	return g.Kind + " " + strings.Join(g.Names, ",")
}

// groups collects ManagedGroups.
type groups []ManagedGroup

func (all *groups) add(of fleet.Ref, path string, f fleet.ManagedField) {
	at := slices.IndexFunc(*all, func(g ManagedGroup) bool {
		return g.Kind == of.Kind && g.Field == path && g.Manager == f.Manager
	})
	if at < 0 {
		at, *all = len(*all), append(*all, ManagedGroup{Field: path, Manager: f.Manager, Value: f.Value, Kind: of.Kind})
	}
	g := &(*all)[at]
	g.Names = append(g.Names, of.Name)
	if g.Value != f.Value {
		g.Value = ""
	}
}

// A Result is an edit with the managed fields that it must not remove.
type Result struct {
	Edit      fleet.Edit
	Preserved []ManagedGroup // the fields that were added to the edit
	Warnings  []string
}

// Merge returns what applying the documents in an edit changes in a state. The error is a *fleet.Refusal if they would
// undo what Samara wrote. The result is valid only while the objects of the edit stay as they are in the state.
func Merge(state fleet.State, edit fleet.Edit, overwrite Overwrite) (Result, error) {
	if err := overwrite.Check(); err != nil {
		return Result{}, err
	}
	m := merger{state: state, overwrite: overwrite, macs: map[string]bool{}}
	edit.Puts = slices.Clone(edit.Puts)
	pairs := m.pair(edit)
	inferManaged(state, pairs)
	m.profiles = sync.OnceValue(func() fleet.State { return withoutNodes(state, edit) })
	for _, p := range pairs {
		merged, err := m.merge(p)
		if err != nil {
			return Result{}, err
		}
		edit.Puts[p.at] = merged
	}
	if len(m.undone) > 0 {
		g := m.undone[0]
		return Result{}, g.refusal(fmt.Sprintf(
			"it would restore a value of %s that was replaced by %s; update the files, or remove the field from them",
			g.Objects(), g.Describe()))
	}
	warnings, err := checkRollouts(state, edit, pairs, overwrite.has(imageField))
	slices.SortStableFunc(m.preserved, func(a, b ManagedGroup) int { return cmp.Compare(a.Field, b.Field) })
	return Result{Edit: edit, Preserved: m.preserved, Warnings: warnings}, err
}

// refusal returns the error for documents that would undo g.
func (g ManagedGroup) refusal(reason string) error {
	return &fleet.Refusal{
		Object: fleet.Ref{Kind: g.Kind, Name: g.Names[0]},
		Field:  g.Field,
		Err:    fmt.Errorf("%w change: %s; to apply it anyway, add --overwrite=%s", fleet.ErrInvalid, reason, g.Field),
	}
}

type merger struct {
	state     fleet.State
	overwrite Overwrite
	macs      map[string]bool    // the MAC addresses in the documents
	profiles  func() fleet.State // returns a state with the profiles of the documents

	preserved, undone groups
}

// A pair is a node or profile of the documents that differs from the one which it replaces.
type pair struct {
	put, present fleet.Object
	at           int                           // of put in the edit
	values       func() map[string]string      // of put; most pairs do not need them
	managed      map[string]fleet.ManagedField // of present, with those that were inferred
}

// pair returns the nodes and profiles of an edit that differ from those in the state.
func (m *merger) pair(edit fleet.Edit) (pairs []pair) {
	deleted := map[fleet.Ref]bool{}
	for _, ref := range edit.Deletes {
		deleted[ref] = true
	}
	for at, put := range edit.Puts {
		present, exists := m.state.Object(put.Ref())
		for _, i := range put.Settings().Interfaces {
			m.macs[i.MAC.String()] = true
			if put.Node == nil || exists || len(deleted) == 0 {
				continue
			}
			former, known := m.state.NodeByMAC(i.MAC)
			if old := (fleet.Object{Node: &former}); known && deleted[old.Ref()] {
				present, exists = old, true // the documents rename it
			}
		}
		if exists && (put.Ref() != present.Ref() || !reflect.DeepEqual(settingsOf(put), settingsOf(present))) {
			values := sync.OnceValue(func() map[string]string { return maps.Collect(put.Values()) })
			p := pair{put, present, at, values, map[string]fleet.ManagedField{}}
			maps.Copy(p.managed, present.Managed())
			pairs = append(pairs, p)
		}
	}
	return pairs
}

// settingsOf returns the settings of a node or profile without its password, which an edit keeps in any case.
func settingsOf(o fleet.Object) fleet.Settings {
	s := *o.Settings()
	s.BMC.Password = nil
	return s
}

// merge returns an object of the documents with the managed fields that it lacks, and notes those that it would undo.
func (m *merger) merge(p pair) (fleet.Object, error) {
	merged := p.put.WithManaged(nil)
	if m.state.RecordsManagers() {
		merged = p.put.WithManaged(p.managed) // the state drops those that lose their values
	}
	for _, path := range slices.Sorted(maps.Keys(p.managed)) {
		f := p.managed[path]
		value, mentioned := p.values()[path]
		_, seen := p.put.Managed()[path] // a program has read the object, and changes the field on purpose
		switch {
		case seen || m.overwrite.has(path):
		case mentioned && value != f.Value && path != imageField && slices.Contains(f.Replaced, value):
			m.undone.add(p.put.Ref(), path, f)
		case !mentioned && m.hasPlaceFor(p, path) && !m.isRedundant(p, f):
			if err := merged.Set(path, f.Value); err != nil {
				return merged, err
			}
			m.preserved.add(p.put.Ref(), path, f)
		}
	}
	return merged, nil
}

// isRedundant reports whether f is the pin of a rollout that has ended, and the documents now give the node that very
// image by its profiles. They have caught up, and the pin would only hide their next change.
func (m *merger) isRedundant(p pair, f fleet.ManagedField) bool {
	r, known := m.state.Rollout(f.Rollout)
	return f.By == fleet.ByRollout && p.put.Node != nil && (!known || r.State.Ended()) &&
		InheritedImage(m.profiles(), *p.put.Node).String() == f.Value
}

// withoutNodes returns the state after all but the nodes of an edit, or as it is if that part cannot stand alone.
func withoutNodes(state fleet.State, edit fleet.Edit) fleet.State {
	edit.Puts = slices.DeleteFunc(slices.Clone(edit.Puts), func(o fleet.Object) bool { return o.Node != nil })
	edit.Deletes = nil
	if after, err := state.Apply(fleet.Entry{Command: edit}, state.Revision()+1); err == nil {
		return after
	}
	return state
}

// hasPlaceFor reports whether a node can keep a managed field. A MAC address goes with its interface, and the
// documents may give it to another one.
func (m *merger) hasPlaceFor(p pair, path string) bool {
	if f, _ := fleet.FieldByPath(path); f.Kind != fleet.KindMAC {
		return true
	}
	return !m.macs[p.managed[path].Value] && p.put.Has(strings.TrimSuffix(path, ".mac"))
}
