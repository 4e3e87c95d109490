package api

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/nodesecrets"
	"github.com/samara-hpc/samara/internal/change/ownership"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/redact"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// A Changer checks the changes that requests ask for, commits them, and describes them. Handlers share one.
type Changer struct {
	Store Store
	View  *monitor.View
	// Inventory knows which BIOS settings are passwords. It may be nil.
	Inventory *inventory.Store
	// CheckFormat returns why the cluster's format cannot rise to that of an entry; see raftstore.Store.CheckFormat.
	CheckFormat func(context.Context, fleet.Entry) error
	// Writable returns why this controller cannot store changes, such as a full disk.
	Writable func() error
	// OverlayContent returns the content of a site's file of an overlay; nil has none.
	OverlayContent func(fleet.Digest) ([]byte, error)
}

// EditOptions describe a change further than its command does. The zero value is an ordinary change.
type EditOptions struct {
	precheck.Options

	// Manager is the part of Samara that makes the edit for a user, such as fleet.ByPowerTrust.
	Manager string
	// Undo is what the edit undoes, for the history.
	Undo difference.Undo
	// plainID gives the first attempt the id of the request itself. Earlier releases do that for an edit without prune,
	// and a client may repeat its request with one of them.
	plainID bool
	// stale is set if the edit was computed from a state that may lack changes.
	stale bool

	// StoreContents, if it is set, stores Contents and returns the controllers that hold them. It is called once an
	// edit has passed all checks, so that a refused edit and a dry run store nothing.
	StoreContents func(context.Context) (holders []string, err error)
	// Prepare, if it is set, is called at the same point, for changes that must be committed before the edit.
	Prepare func(context.Context) error
}

// checker returns the checks of a change that the author of r makes.
func (ch *Changer) checker(r *Request, o precheck.Options) precheck.Checker {
	checks := ch.View.Checker()
	checks.CheckFormat, checks.ReadsSecrets, checks.Options = ch.CheckFormat, r.may(operators), o
	return checks
}

// maxAttempts bounds how often a change is computed, because others change the same objects.
const maxAttempts = 16

const staleState = "this controller cannot get the newest configuration"

const repeatElsewhere = "nothing was changed; repeat the command with --server and another controller"

// errStale returns the refusal of a change for which the state of this controller is too old.
func (ch *Changer) errStale() error {
	if err := ch.Writable(); err != nil {
		return fmt.Errorf("%w; %s, and %s", err, staleState, repeatElsewhere)
	}
	return fmt.Errorf("%w: %s, and %s", fleet.ErrUnavailable, staleState, repeatElsewhere)
}

// checkCanFollow refuses to start an operation at a controller that would not learn how it goes on.
func (ch *Changer) checkCanFollow(r *Request) error {
	if err := ch.Writable(); err != nil && !r.DryRun {
		return fmt.Errorf("%w; %s", err, repeatElsewhere)
	}
	return nil
}

// stateWith returns a state that has the command which r has committed at a revision. If this controller has not got
// as far, that is its own state with the command applied.
func (ch *Changer) stateWith(r *Request, c fleet.Command, at fleet.Revision) fleet.State {
	state := ch.Store.State()
	if state.Revision() < at {
		state, _ = state.Apply(r.entry(c), at) // it may be too old
		r.warnings = append(r.warnings, "the change is committed, but this controller lags and cannot show what "+
			"follows; use --server and another controller for that")
	}
	return state
}

// ChangeConfig makes the edit that compute returns for the newest state. If its conditions fail because another change was
// faster, it is computed again. A controller that cannot get the newest state, such as one with a full disk, passes the
// edit on to the leader. If its own state turns out to be too old for that, it sends the client to another controller.
func (ch *Changer) ChangeConfig(
	ctx context.Context, r *Request, o EditOptions, compute func(fleet.State) (fleet.Edit, []fleet.Condition, error),
) (Change, error) {
	defer patience.Step(ctx, "compute the change")()
	id := r.ID
	for attempt := 1; ; attempt++ {
		var warnings []string
		o.stale = !r.readNewest(ctx)
		if o.stale {
			warnings = []string{staleState + ", so what it shows may be out of date; samara status shows why"}
		}
		// Each attempt has an id, so that a client which repeats its request gets the outcome of the first one.
		if attempt > 1 || !o.plainID {
			r.ID = fmt.Sprintf("%s-%d", id, attempt)
		}
		switch outcome, known := r.State.Outcome(r.ID); {
		case !known || r.DryRun:
		case outcome.Err() == nil:
			return ch.committed(r, o, fleet.Edit{}, outcome.Revision), nil
		case errors.Is(outcome.Err(), fleet.ErrConflict) && attempt < maxAttempts:
			continue // a controller with a stale state may have made that attempt
		}
		edit, conditions, err := compute(r.State)
		if err != nil {
			return Change{}, err
		}
		if len(edit.Puts)+len(edit.Deletes)+len(edit.Secrets) == 0 && edit.NodeSecrets == nil {
			if o.stale && !r.DryRun {
				return Change{}, ch.errStale()
			}
			return r.unchanged(warnings...), nil
		}
		merged := ownership.Result{Edit: edit}
		if o.Applies {
			if merged, err = r.mergeManaged(edit); err != nil {
				return Change{}, err
			}
		}
		done, err := ch.propose(ctx, r, o, merged.Edit, conditions...)
		done.Preserved, done.Warnings = merged.Preserved, slices.Concat(done.Warnings, merged.Warnings, warnings)
		if errors.Is(err, fleet.ErrConflict) && o.stale && !r.DryRun {
			return Change{}, ch.errStale()
		}
		if !errors.Is(err, fleet.ErrConflict) || r.Has(ifParam) || attempt == maxAttempts {
			return done, err
		}
	}
}

// Change proposes a command on the conditions of the client, or applies it to a copy of the state if r is a dry run.
func (ch *Changer) Change(ctx context.Context, r *Request, c fleet.Command) (Change, error) {
	return ch.propose(ctx, r, EditOptions{}, c)
}

// changeOne makes a change that has one difference, unless that sets no field.
func (ch *Changer) changeOne(
	ctx context.Context, r *Request, c fleet.Command, d Difference, warnings ...string,
) (Change, error) {
	done, err := ch.Change(ctx, r, c)
	if d.Action != "set" || len(d.Fields) > 0 {
		done.Changed = []Difference{d}
	}
	done.Warnings = append(done.Warnings, warnings...)
	return done, err
}

// propose runs the checks of package precheck with the options o, and then does what Change describes, on further
// conditions.
func (ch *Changer) propose(
	ctx context.Context, r *Request, o EditOptions, c fleet.Command, conditions ...fleet.Condition,
) (Change, error) {
	defer patience.Step(ctx, "check the change")()
	query, unguarded := r.URL.Query(), o.Applies && len(conditions) == 0
	for _, text := range query[ifParam.Name] {
		condition, err := fleet.ParseCondition(text)
		if err != nil {
			return Change{}, err
		}
		conditions = append(conditions, condition)
	}
	c, biosWarnings, err := ch.checkBIOS(r, o, c)
	if err != nil {
		return Change{}, err
	}
	entry := r.ownEntry(c, conditions...)
	entry.Message = o.Undo.Message(entry.Message)
	if edit, ok := c.(fleet.Edit); ok && o.Manager != "" {
		entry.Command = r.State.Manage(edit, fleet.Manager{By: o.Manager})
		entry.Message = ownership.Message(r.State, o.Manager, entry.Message)
	}
	checked, err := ch.checker(r, o.Options).Check(ctx, r.State, entry)
	if err != nil {
		return Change{}, err
	}
	if err := r.refuseHarms(checked.Harms...); err != nil {
		return Change{}, err
	}
	checked.Warnings = append(checked.Warnings, biosWarnings...)
	entry, c = checked.Entry, checked.Entry.Command
	if !r.DryRun {
		if unguarded {
			entry = onlyChanges(r.State, checked, o.stale)
		}
		if entry, err = r.prepared(ctx, entry, o); err != nil {
			return Change{}, err
		}
		if entry, err = ch.stage(ctx, entry, checked.Trial); err != nil {
			return Change{}, err
		}
		rev, err := ch.Store.Propose(ctx, entry)
		if err != nil {
			return Change{}, err
		}
		defer patience.Step(ctx, "describe the change")()
		done := ch.committed(r, o, c, rev)
		done.Harms, done.Warnings = checked.Harms, append(done.Warnings, checked.Warnings...)
		return done, nil
	}
	if err := checkEncoding(entry); err != nil {
		return Change{}, err
	}
	after, err := checked.Trial()
	if len(entry.If) > 0 {
		entry.ID = "" // the outcome of a dry run is not remembered
		after, err = r.State.Apply(entry, r.State.Revision()+1)
	}
	if err != nil {
		return Change{}, err
	}
	done := ch.describeChange(r, o, c, r.State, after)
	done.Revision, done.DryRun, done.Warnings = r.State.Revision(), true, append(done.Warnings, checked.Warnings...)
	done.Harms = checked.Harms
	return done, nil
}

// checkEncoding returns why the log would not take an entry, which may be too large.
func checkEncoding(e fleet.Entry) error {
	_, e = nodesecrets.Split(e)
	_, err := fleet.EncodeEntry(e, fleet.Format)
	return err
}

// checkBIOS is redact.CheckUnmasked and inventory.Store.CheckEdit for any command.
func (ch *Changer) checkBIOS(r *Request, o EditOptions, c fleet.Command) (fleet.Command, []string, error) {
	edit, isEdit := c.(fleet.Edit)
	if !isEdit {
		return c, nil, nil
	}
	if err := redact.CheckUnmasked(edit); err != nil {
		return c, nil, err
	}
	from := inventory.EditOrigin{Undoes: o.Restores || o.Reverts, ReadsSecrets: r.may(operators)}
	return ch.Inventory.CheckEdit(r.State, edit, from)
}

// prepared calls o.Prepare and o.StoreContents, unless the state refuses the entry. It returns the entry with the
// controllers that hold the contents.
func (r *Request) prepared(ctx context.Context, entry fleet.Entry, o EditOptions) (fleet.Entry, error) {
	edit, isEdit := entry.Command.(fleet.Edit)
	if !isEdit || o.StoreContents == nil && o.Prepare == nil {
		return entry, nil
	}
	if err := checkEncoding(entry); err != nil {
		return entry, err
	}
	trial := entry
	trial.ID = ""
	_, err := r.State.Apply(trial, r.State.Revision()+1)
	if err == nil && o.Prepare != nil {
		err = o.Prepare(ctx)
	}
	if err == nil && o.StoreContents != nil {
		defer patience.Step(ctx, "store the files")()
		edit.Holders, err = o.StoreContents(ctx)
	}
	entry.Command = edit
	return entry, err
}

// committed describes what a command changed at a revision. If that is no longer remembered, it lists no differences.
// A controller that has not got as far yet describes what the command does to its own state.
func (ch *Changer) committed(r *Request, o EditOptions, c fleet.Command, rev fleet.Revision) Change {
	r.Revision = max(rev, ch.Store.State().Revision())
	done := Change{Changed: []Difference{}}
	before, known := ch.Store.StateAt(rev - 1)
	if after, ok := ch.Store.StateAt(rev); ok && known {
		done = ch.describeChange(r, o, c, before, after)
	} else if r.State.Revision() < rev {
		if after, err := r.State.Apply(fleet.Entry{Command: c, At: r.now().UTC()}, rev); err == nil {
			done = ch.describeChange(r, o, c, r.State, after)
		}
	}
	done.Revision = rev
	return done
}
