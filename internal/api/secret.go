package api

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/nodesecrets"
	"github.com/samara-hpc/samara/internal/config/accounts"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A SecretFile is a secret file without its content. One that is deleted has only Path and Previous.
type SecretFile struct {
	Path     string          `json:"path"`
	Size     int             `json:"size"`
	Revision fleet.Revision  `json:"revision"`
	Previous *PreviousSecret `json:"previous,omitempty"`
}

// A PreviousSecret describes the content that a secret file had before it was replaced or deleted.
type PreviousSecret struct {
	Size  int            `json:"size"`
	Until fleet.Revision `json:"until"` // that replaced or deleted it
}

// A SecretContent sets a secret file.
type SecretContent struct {
	Path    string `json:"path"`
	Content []byte `json:"content"`
	Import  bool   `json:"import,omitempty"` // it comes from another boot system, and the next import may replace it
}

// validate implements validator.
func (c *SecretContent) validate(*Request) error {
	if err := fleet.CheckFilePath(c.Path); err != nil {
		return err
	}
	return CheckSecretSize(c.Path, len(c.Content))
}

// CheckSecretSize returns an error that wraps fleet.ErrInvalid if a secret file cannot have that many bytes.
func CheckSecretSize(path string, size int) error {
	if size > fleet.MaxSecretFile {
		return fmt.Errorf("%w secret %s: a secret has at most %d KiB; put a larger file into an overlay",
			fleet.ErrInvalid, path, fleet.MaxSecretFile>>10)
	}
	return nil
}

// The endpoints of secret files.
var (
	ListPreviousSecrets = Endpoint[None, []SecretFile]{
		route: "GET /v1/secrets/previous", allow: viewers, reads: consistentRead,
		doc: "The secret files whose previous content is kept, also the deleted ones.",
	}
	restoreSecret = Endpoint[None, Change]{
		route: "POST /v1/secrets/restore", allow: operators, changes: true, edits: true, query: []Parameter{pathParam},
		doc: "Restore the previous content of a secret file. The present content becomes the previous one.",
	}
	forgetSecret = Endpoint[None, Change]{
		route: "DELETE /v1/secrets/previous", allow: operators, changes: true, edits: true,
		query: []Parameter{pathParam},
		doc:   "Remove the previous content of a secret file.",
	}
	ListSecrets = Endpoint[None, []SecretFile]{route: "GET /v1/secrets", allow: viewers, reads: consistentRead,
		doc: "The paths of all secret files."}
	SetSecret = Endpoint[SecretContent, Change]{route: "POST /v1/secrets", allow: operators, changes: true, edits: true,
		doc: "Add or replace a secret file."}
	DeleteSecret = Endpoint[None, Change]{route: "DELETE /v1/secrets", allow: operators, changes: true, edits: true,
		query: []Parameter{pathParam},
		doc:   "Delete a secret file."}
)

// A SecretHandler serves the routes of secrets that need no key. The controller answers the others.
type SecretHandler struct {
	Changer *Changer
}

// Routes implements Handler.
func (h SecretHandler) Routes() []Route {
	return []Route{
		ListPreviousSecrets.Bind(h.listPreviousSecrets),
		restoreSecret.Bind(h.restoreSecret),
		forgetSecret.Bind(h.forgetSecret),
		ListNodeSecrets.Bind(h.listNodeSecrets),
		ChangeNodeSecret.Bind(h.changeNodeSecret),
	}
}

// SecretFileOf describes the secret file with a path.
func SecretFileOf(state fleet.State, path string) SecretFile {
	present, _ := state.SecretFile(path)
	f := SecretFile{Path: path, Size: present.Size, Revision: present.Revision}
	if p, ok := state.PreviousSecret(path); ok {
		f.Previous = &PreviousSecret{Size: p.Size, Until: p.Until}
	}
	return f
}

func (h SecretHandler) listPreviousSecrets(_ context.Context, r *Request, _ None) ([]SecretFile, error) {
	all := []SecretFile{}
	for p := range r.State.PreviousSecrets() {
		all = append(all, SecretFileOf(r.State, p.Path))
	}
	return all, nil
}

// SetSecretFile adds or replaces the secret file f, which has the content of c, and warns of accounts that it loses.
// unseal returns the content of a stored file. It is not called for a viewer, who would learn about that content.
func (ch *Changer) SetSecretFile(
	ctx context.Context, r *Request, f fleet.SecretFile, c SecretContent, unseal func(fleet.SecretFile) ([]byte, error),
) (done Change, err error) {
	equal := func(old []byte, err error) bool { return err == nil && subtle.ConstantTimeCompare(old, c.Content) == 1 }
	// An older state could have a content that is replaced by now. A repeated request gets the outcome of the first.
	newest := r.readNewest(ctx)
	if _, repeated := r.State.Outcome(r.ID); newest && !repeated && r.may(operators) {
		if present, ok := r.State.SecretFile(f.Path); ok {
			old, unreadable := unseal(present) // a content that cannot be read gives nodes no accounts
			if equal(old, unreadable) {
				return r.unchanged(), nil
			}
			if lost := accounts.Removed(f.Path, string(old), string(c.Content)); len(lost) > 0 {
				warning := fmt.Sprintf("the new %s lacks %s, which nodes lose unless their image has them; "+
					"if that is a mistake, set this file from the machine that has your users",
					f.Path, phrase.List(lost, 20))
				defer func() { done.Warnings = append(done.Warnings, warning) }()
			}
		}
		// The previous content is restored, so that rollbacks see the same version.
		if p, ok := r.State.PreviousSecret(f.Path); ok && equal(unseal(p.SecretFile)) {
			return ch.Change(ctx, r, restoring(p))
		}
	}
	return ch.replaceSecret(ctx, r, f.Path, func(keep bool) fleet.Command {
		// The mark of an import is not worth raising the format.
		return fleet.SetSecretFile{File: f, KeepPrevious: keep, Import: c.Import && r.State.Format() >= 19}
	})
}

// DeleteSecretFile deletes a secret file.
func (ch *Changer) DeleteSecretFile(ctx context.Context, r *Request, path string) (Change, error) {
	r.readNewest(ctx)
	_, shared := r.State.SecretFile(path)
	if own, found := nodesecrets.Find(r.State, path); found && !shared {
		return ch.changeNodeSecret(ctx, r, fleet.SecretDelete, own)
	}
	return ch.replaceSecret(ctx, r, path, func(keep bool) fleet.Command {
		return fleet.DeleteSecretFile{Path: path, KeepPrevious: keep}
	})
}

// replaceSecret makes a change that keeps the present content of a secret file. That needs format 2: while the
// cluster cannot have it, the change is made all the same, with a warning. A new secret file raises no format.
func (ch *Changer) replaceSecret(
	ctx context.Context, r *Request, path string, command func(keep bool) fleet.Command,
) (Change, error) {
	keeping := fleet.Entry{Command: command(true)}
	format, _ := keeping.Format()
	if _, exists := r.State.SecretFile(path); !exists && format > r.State.Format() {
		return ch.Change(ctx, r, command(false))
	}
	done, obstacle := ch.Change(ctx, r, keeping.Command)
	if !errors.Is(obstacle, fleet.ErrFormat) {
		return done, obstacle
	}
	done, err := ch.Change(ctx, r, command(false))
	done.Warnings = append(done.Warnings,
		fmt.Sprintf("the previous content of %s is not kept, and cannot be restored: %v", path, obstacle))
	return done, err
}

// restoring returns the edit that restores the previous content of a secret file.
func restoring(p fleet.PreviousSecret) fleet.Edit {
	return fleet.Edit{Secrets: []fleet.SecretVersion{{Path: p.Path, Version: p.Version()}}}
}

func previousSecret(state fleet.State, path string) (fleet.PreviousSecret, error) {
	p, ok := state.PreviousSecret(path)
	if !ok {
		return p, fmt.Errorf("previous content of secret %.100q: %w; samara secret list shows which ones are kept",
			path, fleet.ErrNotFound)
	}
	return p, nil
}

func (h SecretHandler) restoreSecret(ctx context.Context, r *Request, _ None) (Change, error) {
	r.readNewest(ctx)
	if own, found := onlyOfNodes(r.State, r.PathParam()); found {
		return h.Changer.changeNodeSecret(ctx, r, fleet.SecretRestore, own)
	}
	return h.Changer.ChangeConfig(ctx, r, EditOptions{}, func(state fleet.State) (fleet.Edit, []fleet.Condition, error) {
		p, err := previousSecret(state, r.PathParam())
		return restoring(p), nil, err
	})
}

func (h SecretHandler) forgetSecret(ctx context.Context, r *Request, _ None) (Change, error) {
	r.readNewest(ctx)
	if own, found := onlyOfNodes(r.State, r.PathParam()); found {
		return h.Changer.changeNodeSecret(ctx, r, fleet.SecretForget, own)
	}
	if _, repeated := r.State.Outcome(r.ID); !repeated {
		if _, err := previousSecret(r.State, r.PathParam()); err != nil {
			return Change{}, err
		}
	}
	done, err := h.Changer.Change(ctx, r, fleet.ForgetSecret{Path: r.PathParam()})
	done.Changed = []Difference{{Kind: "previous secret", Name: r.PathParam(), Action: "delete"}}
	if _, none := nodesecrets.Plan(r.State, fleet.SecretForget, r.PathParam(), nil); none == nil {
		done.Warnings = append(done.Warnings, "this concerns the shared secret; to forget the previous contents of "+
			"nodes too, repeat the command")
	}
	return done, err
}

// onlyOfNodes is nodesecrets.Find, unless a shared secret with that path has a previous content.
func onlyOfNodes(state fleet.State, path string) (_ nodesecrets.Target, found bool) {
	if _, shared := state.PreviousSecret(path); shared {
		return nodesecrets.Target{}, false
	}
	return nodesecrets.Find(state, path)
}

// keptSecrets returns the secret files among the differences whose previous content the last change of a state kept.
func keptSecrets(changed []Difference, after fleet.State) (paths []string) {
	for _, d := range changed {
		if p, ok := after.PreviousSecret(d.Name); ok && d.Kind == fleet.ObjectSecret && p.Until == after.Revision() {
			paths = append(paths, d.Name)
		}
	}
	return paths
}

// rollbackSecrets returns the Edit.Secrets of a rollback, and a warning for each secret file that it leaves different
// from what it was at that revision.
func rollbackSecrets(state fleet.State, to RollbackRequest) (restore []fleet.SecretVersion, warnings []string) {
	for _, v := range state.SecretsAt(to.Revision) {
		_, exists := state.SecretFile(v.Path)
		previous, _ := state.PreviousSecret(v.Path)
		what := map[string]string{"add": "added", "set": "replaced", "delete": "deleted"}[actionOf(v.Version != 0, exists)]
		stays := fmt.Sprintf("secret %s was %s after revision %d and stays so", v.Path, what, to.Revision)
		switch {
		case v.Version != 0 && v.Version != previous.Version():
			warnings = append(warnings, fmt.Sprintf("%s; the content that it had then is not kept; from a copy: "+
				"samara secret set %s FILE", stays, phrase.ShellWord(v.Path)))
		case to.Secrets:
			restore = append(restore, v)
		default:
			warnings = append(warnings, fmt.Sprintf("%s; to take that back too, unless a secret has leaked: "+
				"samara rollback %d --secrets", stays, to.Revision))
		}
	}
	return restore, warnings
}

// secretDifferences returns the secret files that differ between two revisions in the history of a state, by path.
func secretDifferences(state fleet.State, from, to fleet.Revision) []Difference {
	versions := map[string][2]fleet.Revision{}
	for side, rev := range []fleet.Revision{from, to} {
		for _, v := range state.SecretsAt(rev) {
			both, known := versions[v.Path]
			if present, _ := state.SecretFile(v.Path); !known {
				both = [2]fleet.Revision{present.Version(), present.Version()}
			}
			both[side] = v.Version
			versions[v.Path] = both
		}
	}
	var all []Difference
	for _, path := range slices.Sorted(maps.Keys(versions)) {
		if v := versions[path]; v[0] != v[1] {
			all = append(all, Difference{Kind: fleet.ObjectSecret, Name: path, Action: actionOf(v[0] != 0, v[1] != 0)})
		}
	}
	return all
}

// actionOf returns the Action of a Difference.
func actionOf(existed, exists bool) string {
	switch {
	case !existed:
		return "add"
	case !exists:
		return "delete"
	}
	return "set"
}

// RestoreSecret restores the previous content of a secret file. The present content becomes the previous one.
func (c *Client) RestoreSecret(ctx context.Context, path string, o ChangeOptions) (Change, error) {
	o.more = params{pathParam: path}
	return restoreSecret.Send(ctx, c, None{}, o)
}

// ForgetSecret removes the previous content of a secret file.
func (c *Client) ForgetSecret(ctx context.Context, path string, o ChangeOptions) (Change, error) {
	o.more = params{pathParam: path}
	return forgetSecret.Send(ctx, c, None{}, o)
}

// DeleteSecret deletes a secret file.
func (c *Client) DeleteSecret(ctx context.Context, path string, o ChangeOptions) (Change, error) {
	o.more = params{pathParam: path}
	return DeleteSecret.Send(ctx, c, None{}, o)
}
