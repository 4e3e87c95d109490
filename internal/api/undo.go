package api

// This file has the two ways to undo changes of the configuration: the revert of one, and the rollback of all since a
// revision.

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/nodesecrets"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/change/revert"
	"github.com/samara-hpc/samara/internal/change/rules"
)

// The routes that undo changes.
var (
	RollbackConfig = Endpoint[RollbackRequest, Change]{route: "POST /v1/config/rollback", allow: operators, changes: true,
		edits: true,
		doc:   "Restore the configuration of a revision."}
	RevertConfig = Endpoint[RevertRequest, Change]{route: "POST /v1/config/revert", allow: operators, changes: true,
		edits: true,
		doc:   "Undo one change and keep all later ones. It is a conflict if one of those has touched the same field."}
)

// A RollbackRequest restores the configuration of an earlier revision.
type RollbackRequest struct {
	Revision fleet.Revision `json:"revision"`
	Secrets  bool           `json:"secrets,omitempty"` // also restore secret files, as far as their contents are kept
}

// A RevertRequest undoes the change that made a revision.
type RevertRequest struct {
	Revision fleet.Revision `json:"revision"`
}

// revert undoes one change. Its result may be a configuration that never existed, so it gets the checks of a new one.
func (h ConfigHandler) revert(ctx context.Context, r *Request, body RevertRequest) (Change, error) {
	var warnings []string
	o := EditOptions{Options: precheck.Options{Reverts: true, ChoosesPrimary: true}}
	o.Undo.Reverts = body.Revision
	done, err := h.undo(ctx, r, o, func(state fleet.State) (edit fleet.Edit, err error) {
		edit, warnings, err = revert.Plan(state, body.Revision)
		warnings = append(warnings, nodesecrets.RevertWarnings(state, edit, body.Revision)...)
		return nodesecrets.Recover(state, edit, body.Revision-1, false), err
	})
	done.Warnings = append(done.Warnings, warnings...)
	return done, err
}

// rollback restores the configuration of a revision. It warns of what it does not restore, such as the current versions
// of images, and secret files.
func (h ConfigHandler) rollback(ctx context.Context, r *Request, body RollbackRequest) (Change, error) {
	o := EditOptions{Options: precheck.Options{Restores: true}, Undo: difference.Undo{RollsBackTo: body.Revision}}
	done, err := h.undo(ctx, r, o, func(state fleet.State) (fleet.Edit, error) {
		edit, err := state.Rollback(body.Revision)
		edit.Secrets, _ = rollbackSecrets(state, body)
		return nodesecrets.Recover(state, edit, body.Revision, true), err
	})
	for _, promoted := range r.State.PromotedSince(body.Revision) {
		done.Warnings = append(done.Warnings, fmt.Sprintf("image %s stays as it is: at revision %d the current version "+
			"was %d; samara image promote %s", promoted.Name, body.Revision, promoted.Version, promoted))
	}
	_, warnings := rollbackSecrets(r.State, body)
	done.Warnings = slices.Concat(done.Warnings, warnings, rollbackDisksWarning(r.State, body.Revision),
		rollbackTPMWarnings(r.State, body.Revision), nodesecrets.RollbackWarnings(r.State, body.Revision))
	return done, err
}

// undo makes the edit of a revert or a rollback, and warns of the rollouts that it undoes.
//
// It pauses those rollouts first, so that none begins a wave after the edit. A wave that changes nodes before the pause
// fails the edit's condition, and the edit is computed again.
func (h ConfigHandler) undo(
	ctx context.Context, r *Request, o EditOptions, compute func(fleet.State) (fleet.Edit, error),
) (Change, error) {
	release, err := r.slots.recalling.acquire()
	if err != nil {
		return Change{}, err
	}
	defer release()
	noun, since := "rollback", o.Undo.RollsBackTo
	why := fmt.Sprint("rollback to revision ", since)
	if o.Reverts {
		noun, since, why = "revert", o.Undo.Reverts-1, fmt.Sprint("revert of revision ", o.Undo.Reverts)
	}
	var undone []ownership.UndoneRollout
	paused := map[string]bool{}
	o.Prepare = func(ctx context.Context) error { return h.pauseUndone(ctx, r, why, undone, paused) }
	done, err := h.Changer.ChangeConfig(ctx, r, o, func(state fleet.State) (fleet.Edit, []fleet.Condition, error) {
		edit, err := compute(state)
		change, _ := rules.NewChange(state, fleet.Entry{Command: edit}) // if it is refused, it undoes nothing
		undone = ownership.UndoneBy(change, since)
		return edit, []fleet.Condition{{Revision: state.Revision()}}, err
	})
	for _, u := range undone {
		done.Warnings = append(done.Warnings, u.Warning(noun))
	}
	for _, name := range slices.Sorted(maps.Keys(paused)) {
		if err != nil {
			err = fmt.Errorf("%w; rollout %s was paused for the %s: samara rollout resume %[2]s", err, name, noun)
		}
	}
	return done, err
}

// pauseUndone pauses the running ones of the rollouts that an edit undoes, and adds their names to paused.
func (h ConfigHandler) pauseUndone(
	ctx context.Context, r *Request, why string, undone []ownership.UndoneRollout, paused map[string]bool,
) error {
	for _, u := range undone {
		if u.State != fleet.RolloutRunning {
			continue
		}
		_, err := h.Store.Propose(ctx, fleet.Entry{
			Command: fleet.SetRollout{Name: u.Name, State: fleet.RolloutPaused},
			If:      []fleet.Condition{{Revision: r.State.Revision()}},
			At:      r.now().UTC(),
			Author:  r.Author,
			Message: why,
		})
		if err != nil {
			return fmt.Errorf("pause rollout %s: %w", u.Name, err)
		}
		paused[u.Name] = true
	}
	return nil
}
