package api

// This file previews changes of the configuration for the dashboard.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/form"
	"github.com/samara-hpc/samara/internal/lib/jsonhash"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

var (
	planPatch = Endpoint[Patch, ChangePreview]{
		route: "POST /v1/config/plan", allow: viewers, readOnly: true,
		doc: "Preview a patch that adds, changes or deletes nodes, profiles or networks, as the command line shows it.",
	}
	planRollback = Endpoint[RollbackRequest, ChangePreview]{
		route: "POST /v1/config/rollback/plan", allow: viewers, readOnly: true, query: []Parameter{whyParam},
		doc: "Preview a rollback, as the command line shows it.",
	}
	planRevert = Endpoint[RevertRequest, ChangePreview]{
		route: "POST /v1/config/revert/plan", allow: viewers, readOnly: true, query: []Parameter{whyParam},
		doc: "Preview a revert, as the command line shows it.",
	}
)

// A ChangePreview is the dry run of a patch, a revert or a rollback, for people.
type ChangePreview struct {
	Revision     fleet.Revision `json:"revision"`               // the revision that the preview is based on
	Objects      int            `json:"objects"`                // how many would change
	Changed      []Difference   `json:"changed"`                // objects that change alike share one
	Inherited    []Difference   `json:"inherited,omitempty"`    // what nodes get through their profiles
	Consequences []string       `json:"consequences,omitempty"` // such as reboots
	Warnings     []string       `json:"warnings,omitempty"`
	Harms        []fleet.Harm   `json:"harms,omitempty"`    // to accept them, send each id as the parameter accept
	Commands     []string       `json:"commands"`           // the same change as commands, without secrets
	Question     string         `json:"question,omitempty"` // absent if nothing changes

	// To make exactly this change, send it with each condition as the parameter if, and a patch with this selection.
	Conditions []string `json:"conditions"`
	Select     string   `json:"select,omitempty"`

	// If the conditions have failed, but a new preview has the same digest, its conditions may be used without asking.
	Digest string `json:"digest,omitempty"`
}

// previewOf returns what the dry run of a change shows. It has no commands and no question yet.
func previewOf(state fleet.State, c Change) ChangePreview {
	return ChangePreview{
		Revision:     c.Revision,
		Objects:      len(c.Changed),
		Changed:      difference.Group(c.Changed),
		Inherited:    difference.Inherited(c.Changed, c.Effects),
		Consequences: c.Consequences(),
		Warnings:     c.Warnings,
		Harms:        c.Harms,
		Conditions:   conditionsOf(state, c),
		Digest:       digestOf(state, c),
	}
}

func (h ConfigHandler) planRollback(ctx context.Context, r *Request, q RollbackRequest) (ChangePreview, error) {
	args := []string{"rollback", fmt.Sprint(q.Revision)}
	if q.Secrets {
		args = append(args, "--secrets")
	}
	question := fmt.Sprintf("restore the configuration of revision %d, and undo all changes since", q.Revision)
	return r.previewUndo(args, question, func() (Change, error) { return h.rollback(ctx, r, q) })
}

func (h ConfigHandler) planRevert(ctx context.Context, r *Request, q RevertRequest) (ChangePreview, error) {
	args := []string{"revert", fmt.Sprint(q.Revision)}
	question := fmt.Sprintf("undo revision %d, and keep all later changes", q.Revision)
	return r.previewUndo(args, question, func() (Change, error) { return h.revert(ctx, r, q) })
}

// previewUndo calls undo as a dry run. args are those of the same command.
func (r *Request) previewUndo(args []string, question string, undo func() (Change, error)) (ChangePreview, error) {
	release, err := r.slots.dryEdits.acquire()
	if err != nil {
		return ChangePreview{}, err
	}
	defer release()
	r.DryRun = true
	c, err := undo()
	if err != nil {
		return ChangePreview{}, err
	}
	if why := r.Message(); why != "" {
		args = append(args, "-m", why)
	}
	preview := previewOf(r.State, c)
	preview.Commands = []string{phrase.Command(args...)}
	if len(c.Changed) > 0 {
		preview.Question = question
	}
	return preview, nil
}

func (h ConfigHandler) planPatch(ctx context.Context, r *Request, p Patch) (ChangePreview, error) {
	if err := checkFormKind(p.Kind); err != nil {
		return ChangePreview{}, err
	}
	if p.From != "" || p.Rename != "" {
		return ChangePreview{}, fmt.Errorf("%w patch: for a copy or a rename, send PATCH /v1/config with %s=1",
			fleet.ErrInvalid, dryRunParam.Name)
	}
	release, err := r.slots.dryEdits.acquire()
	if err != nil {
		return ChangePreview{}, err
	}
	defer release()
	r.DryRun = true
	asked := p
	if p.Kind == fleet.ObjectNode && !p.Create {
		r.readNewest(ctx)
		if p.Select, err = r.pinSelection(p.Select); err != nil {
			return ChangePreview{}, err
		}
	}
	c, err := h.patchConfig(ctx, r, p)
	if err != nil {
		return ChangePreview{}, err
	}
	preview := previewOf(r.State, c)
	preview.Commands, preview.Question, preview.Select = form.Commands(asked), questionOf(c.Changed), p.Select
	return preview, nil
}

// questionOf returns "change node n1" or "delete 3 profiles" for the differences of a patch, and "" for none.
func questionOf(changed []Difference) string {
	if len(changed) == 0 {
		return ""
	}
	first := changed[0]
	verb := strings.Replace(first.Action, "set", "change", 1)
	if len(changed) == 1 {
		return verb + " " + first.Kind + " " + first.Name
	}
	return verb + " " + phrase.Count(len(changed), first.Kind)
}

// pinSelection returns a selection that names the nodes which another one stands for now. It keeps their order, in
// which addresses count up.
func (r *Request) pinSelection(text string) (string, error) {
	names, err := r.selectNodes(text)
	folded := hostlist.Fold(names)
	if expanded, _ := hostlist.Expand(folded); slices.Equal(expanded, names) {
		return folded, err
	}
	return strings.Join(names, ","), err
}

// digestOf returns a hash of what the dry run of a change shows, and of the objects in which it replaces values that it
// does not show.
func digestOf(state fleet.State, c Change) string {
	var hidden fleet.Edit
	isSecret := func(f Field) bool { return f.Name == nodestate.PasswordPath }
	for _, d := range c.Changed {
		if d.Action == "delete" || slices.ContainsFunc(d.Fields, isSecret) {
			hidden.Deletes = append(hidden.Deletes, fleet.Ref{Kind: d.Kind, Name: d.Name})
		}
	}
	c.Revision = 0
	return jsonhash.Of([]any{c, state.Unchanged(hidden, len(c.Changed))}, 16)
}

// conditionsOf returns what the dry run of a change rests on: the configuration, and the images that nodes boot next.
func conditionsOf(state fleet.State, c Change) []string {
	all := []string{fleet.Condition{Revision: c.Revision}.String()}
	for _, b := range c.Boots {
		image, _ := state.Image(b.Image.Name)
		all = append(all, fleet.Condition{Kind: fleet.ObjectImage, Name: b.Image.Name, Revision: image.Revision}.String())
	}
	slices.Sort(all)
	return slices.Compact(all)
}
