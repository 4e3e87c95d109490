package api

// This file adapts package ownership to the requests that put whole objects.

import (
	"fmt"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/change/precheck"
)

var (
	overwriteParam = listParameter("overwrite",
		"a field that Samara wrote and that the edit may change or remove, such as image, or all, or none")
	managerParam = textParameter("manager",
		"who found the values, so that an edit keeps them: power trust, or node hardware --save")
)

// mergeManaged returns an edit with the fields that Samara wrote into its nodes. An import is left as it is, because
// it has its own rules for what it keeps.
func (r *Request) mergeManaged(edit fleet.Edit) (ownership.Result, error) {
	if edit.Import {
		return ownership.Result{Edit: edit}, nil
	}
	return ownership.Merge(r.State, edit, r.URL.Query()[overwriteParam.Name])
}

// onlyChanges returns the entry of an edit without the nodes and profiles that it leaves as they are, so that others
// may change those in the meantime. It adds the conditions that those which it replaces stay as they are in a state.
// A stale state does not show what the edit leaves alone, so then all objects stay.
func onlyChanges(state fleet.State, checked precheck.Result, stale bool) fleet.Entry {
	entry := checked.Entry
	edit, _ := entry.Command.(fleet.Edit)
	after, err := checked.Trial()
	var puts, replaced []fleet.Object
	for _, o := range edit.Puts {
		if was, exists := state.Object(o.Ref()); exists && (o.Node != nil || o.Profile != nil) {
			if is, _ := after.Object(o.Ref()); !stale && err == nil && len(puts) > 0 && was == is {
				continue // the first object stays, because the log refuses an empty edit
			}
			replaced = append(replaced, o)
		}
		puts = append(puts, o)
	}
	edit.Puts = puts
	entry.Command = edit
	entry.If = append(entry.If, state.Unchanged(fleet.Edit{Puts: replaced}, fleet.MaxConditions/2)...)
	return entry
}

// sendEdit sends an edit, and repeats that without its zeros if the controller is too old for them. Only the text of
// its refusal shows that.
func sendEdit(e fleet.Edit, send func(fleet.Edit) (Change, error)) (Change, error) {
	done, err := send(e)
	if err != nil && strings.Contains(err.Error(), `unknown field "zeros"`) {
		done, err = send(patch.WithoutZeros(e))
		done.Warnings = append(done.Warnings, "this controller runs an older release, which takes 0 for an unset field")
	}
	return done, err
}

// manager returns the part of Samara for which a client makes a patch, or "".
func (r *Request) manager() (string, error) {
	by := r.Param(managerParam)
	if by != "" && by != fleet.ByPowerTrust && by != fleet.ByHardwareSave {
		return "", fmt.Errorf("%w %s=%.40q: want %q or %q",
			fleet.ErrInvalid, managerParam.Name, by, fleet.ByPowerTrust, fleet.ByHardwareSave)
	}
	return by, nil
}
