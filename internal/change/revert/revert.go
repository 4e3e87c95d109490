// Package revert computes the edit that undoes one change of the configuration and keeps all later ones.
//
// Each field that the change has set gets its earlier value again, also in an object that was renamed since. A field
// that has that value already is skipped. If a later change has touched any other of these fields, nothing is reverted.
// A later change does not count if it was itself reverted or rolled back.
package revert

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Plan returns the edit that reverts a revision, which is empty if that is already undone. It is valid only while the
// configuration stays as it is. The error wraps fleet.ErrConflict if a later change or rollout is in the way.
func Plan(state fleet.State, rev fleet.Revision) (edit fleet.Edit, warnings []string, err error) {
	record, later, err := find(state, rev)
	if err != nil {
		return fleet.Edit{}, nil, err
	}
	var undoneBy fleet.Revision
	for _, o := range follow(record, later) {
		by, err := o.revert(state, &edit)
		if err != nil {
			return fleet.Edit{}, nil, fmt.Errorf("revision %d is not reverted: %w", rev, err)
		}
		undoneBy = max(undoneBy, by)
	}
	if record.Operation != nil {
		warnings = append(warnings, "the secret files that it changed stay as they are")
	}
	if len(edit.Refs()) == 0 {
		return edit, append(warnings, fmt.Sprintf("revision %d is already undone by revision %d; "+
			"to get its values back, revert that one", rev, cmp.Or(undoneBy, state.LastEdit()))), nil
	}
	change, _ := rules.NewChange(state, fleet.Entry{Command: edit}) // if it is refused, it undoes nothing
	for _, u := range ownership.UndoneBy(change, rev-1) {
		if u.Config == 0 {
			return fleet.Edit{}, nil, fmt.Errorf("revision %d is not reverted: rollout %s %w the image of %s to %s since; "+
				"a new rollout takes them back in waves", rev, u.Name, fleet.ErrConflict, fleet.NodeRange(u.Nodes), u.Image)
		}
	}
	return edit, warnings, nil
}

// find returns the record of a revision that can be reverted, and the later ones that still count, the oldest first.
func find(state fleet.State, rev fleet.Revision) (_ fleet.Record, later []fleet.Record, _ error) {
	reverted, upTo := map[fleet.Revision]bool{}, state.Revision()
	for r := range state.History() {
		if r.Revision == rev {
			slices.Reverse(later)
			return r, later, checkRevertible(state, r)
		}
		switch undo, _ := difference.UndoOf(r); {
		case reverted[r.Revision] || r.Revision > upTo:
		case undo.Reverts > rev:
			reverted[undo.Reverts] = true
		case undo.RollsBackTo >= rev:
			upTo = undo.RollsBackTo
		default:
			later = append(later, r)
		}
	}
	if _, err := state.At(rev - 1); err != nil && rev <= state.Revision() {
		return fleet.Record{}, nil, fmt.Errorf("revision %d: %w: it is older than the history; "+
			"find what it changed with samara events, and set those fields again", rev, fleet.ErrNotFound)
	}
	return fleet.Record{}, nil, fmt.Errorf("revision %d: %w among the changes that samara history lists",
		rev, fleet.ErrNotFound)
}

// checkRevertible returns what to do instead, unless a record is a person's change of the configuration.
func checkRevertible(state fleet.State, r fleet.Record) error {
	o := cmp.Or(r.Operation, &fleet.Operation{})
	subject, _, _ := strings.Cut(r.Kind, ".")
	var why string
	switch was, promotes := r.Operation.Replaced(); {
	case subject == "config" && len(r.Changed) > 0 && !strings.HasPrefix(r.Author, "controller/"):
		return nil
	case promotes:
		why = fmt.Sprintf("it made another image version current; to go back: samara image promote %s", was)
	case subject == "rollout" && len(r.Changed) > 0:
		why = "it is a step of a rollout; abort that if it is unfinished, or start one that takes the nodes back"
	case strings.HasPrefix(o.Name, string(fleet.PurposeMaintenanceStart)):
		why = "it belongs to a maintenance; find the command that ends it with samara maintenance --help"
	case subject == "fault":
		why = "it is about faults of hardware; a fault that was cleared comes back only with the next error of its part"
	case strings.HasPrefix(r.Kind, "node.secret."):
		why = "it changed secrets of nodes; for their previous contents: samara secret restore PATH --nodes NODES"
	case r.Kind == fleet.ReleaseDisks{}.Kind():
		why = "it made or ended a release of disks; to end one: samara disks release NODES --cancel"
	case len(r.Changed) > 0:
		why = "Samara made it; change " + r.Changed[0].Ref().String() + " yourself"
	case len(o.Secrets) == 1 && isKept(state, o.Secrets[0]):
		why = "it changed a secret file; for its previous content: samara secret restore " +
			phrase.ShellWord(o.Secrets[0].Path)
	default:
		command := map[string]string{
			"rollout": "operation", "outage": "operation", "prefetch": "image prefetch", "wipe": "node wipe",
			"discovery": "node discover", "repair": "node", "tpm": "node attest", "keys": "cluster", "token": "controller",
			"config": "secret",
		}
		why = fmt.Sprintf("it is no change of the configuration; find the command that undoes it with samara %s --help",
			cmp.Or(command[subject], subject))
	}
	return fmt.Errorf("%w revision %d: %s", fleet.ErrInvalid, r.Revision, why)
}

// isKept reports whether a version is the one that a secret file can be restored to.
func isKept(state fleet.State, v fleet.SecretVersion) bool {
	previous, ok := state.PreviousSecret(v.Path)
	return ok && previous.Version() == v.Version
}

// An object is one that the reverted revision has changed.
type object struct {
	fleet.Change         // with its present name
	later        []touch // the oldest first
}

// A touch is a field that a later record has changed.
type touch struct {
	field
	by *fleet.Record
}

// joinRenames returns the changes of a record with one change for each rename, which has the old name.
func joinRenames(r fleet.Record) []fleet.Change {
	changes, at := slices.Clone(r.Changed), map[fleet.Ref]int{}
	for i, c := range changes {
		at[c.Ref()] = i
	}
	for _, n := range difference.NewNames(r.Changed) {
		from, to := at[fleet.Ref{Kind: n.Kind, Name: n.From}], at[fleet.Ref{Kind: n.Kind, Name: n.To}]
		changes[from].After, changes[to] = changes[to].After, fleet.Change{}
	}
	return slices.DeleteFunc(changes, func(c fleet.Change) bool { return c.Kind == "" })
}

// follow returns the objects of a record with what later records have done to them.
func follow(record fleet.Record, later []fleet.Record) (all []*object) {
	byName := map[fleet.Ref]*object{}
	for _, c := range joinRenames(record) {
		c.Name = cmp.Or(c.After.Ref().Name, c.Name)
		all = append(all, &object{Change: c})
		byName[c.Ref()] = all[len(all)-1]
	}
	for i, r := range later {
		for _, c := range joinRenames(r) {
			o, found := byName[c.Ref()]
			if !found {
				continue
			}
			for _, f := range compare(nil, toTree(c.Before), toTree(c.After)) {
				o.later = append(o.later, touch{f, &later[i]})
			}
			delete(byName, o.Ref())
			o.Name = cmp.Or(c.After.Ref().Name, c.Name)
			byName[o.Ref()] = o
		}
	}
	return all
}

// revert adds to an edit what undoes the change of o. It returns the last revision that has undone a part of that.
func (o *object) revert(state fleet.State, edit *fleet.Edit) (undoneBy fleet.Revision, _ error) {
	present, exists := state.Object(o.Ref())
	t, changed := toTree(present), false
	for _, f := range compare(nil, toTree(o.Before), toTree(o.After)) {
		last, touched := o.lastTouch(f)
		value := valueAt(t, f.path)
		restored, ok := f.undo(value)
		switch {
		case reflect.DeepEqual(value, f.was) && (exists || len(f.path) == 0), touched && f.isUndoneBy(last.field):
			undoneBy = max(undoneBy, last.by.Revision)
			continue
		case touched:
			return 0, o.conflict(state, last.field, f, *last.by)
		case !ok:
			return 0, o.conflict(state, f, f, lastChangeOf(state, o.Ref()))
		case o.Kind == fleet.ObjectCluster && restored == nil: // a switch that an edit leaves unset keeps its value
			restored = switchedOff(f)
		}
		t, changed = withValue(t, f.path, restored), true
	}
	if !changed {
		return undoneBy, nil
	}
	put, err := toObject(o.Kind, t)
	if exists && put.Ref() != o.Ref() {
		edit.Deletes = append(edit.Deletes, o.Ref())
	}
	if t == nil || err != nil {
		return 0, err
	}
	if _, taken := state.Object(put.Ref()); taken && put.Ref() != o.Ref() {
		o.Name = put.Ref().Name
		return 0, o.conflict(state, field{}, field{}, lastChangeOf(state, put.Ref()))
	}
	edit.Puts = append(edit.Puts, put.WithManaged(o.Before.Managed())) // the state adds the present ones
	return 0, nil
}

// lastTouch returns the last later change that overlaps f.
func (o *object) lastTouch(f field) (touch, bool) {
	for _, t := range slices.Backward(o.later) {
		if f.overlaps(t.field) {
			return t, true
		}
	}
	return touch{by: &fleet.Record{}}, false
}

// switchedOff returns the value that turns off a switch of the cluster, or nil if f is no switch.
func switchedOff(f field) any {
	if f.name() == "switch_ports" {
		return fleet.SwitchPortsOff
	}
	if on, _ := f.is.(bool); on {
		return false
	}
	return nil
}

func lastChangeOf(state fleet.State, object fleet.Ref) fleet.Record {
	for r := range state.Records() {
		if len(r.Changed) > 0 && r.Concerns(object) {
			return r
		}
	}
	return fleet.Record{}
}

// conflict returns the error for two fields that overlap. It has no values, since they may be secret.
func (o *object) conflict(state fleet.State, theirs, ours field, by fleet.Record) error {
	what := o.Ref().String()
	if name := max(theirs.name(), ours.name()); name != "" { // of two that overlap, that is the longer path
		what = name + " of " + what
	}
	advice := "make the change yourself"
	if checkRevertible(state, by) == nil {
		advice += fmt.Sprintf(", or first undo that one: samara revert %d", by.Revision)
	}
	return fmt.Errorf("%s %w in revision %d, by %s; %s", what, fleet.ErrConflict, by.Revision, by.Author, advice)
}
