package api

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A FileChecker renders the files of nodes to find what is wrong with them.
type FileChecker interface {
	// Prove returns what is wrong after a change and was not before it. contents are those of Request.
	Prove(ctx context.Context, c rules.Change, contents map[fleet.Digest][]byte, progress func(done, total int)) (
		[]*overlay.Failure, error)
	// Compare returns the files that differ after a change which adds and deletes no node.
	Compare(ctx context.Context, c rules.Change, progress func(done, total int)) ([]overlay.FileChange, error)
	// CheckNode returns what is wrong for one node now.
	CheckNode(ctx context.Context, node string) ([]*overlay.Failure, error)
	// Findings returns what is wrong for all nodes now. If that takes more than a few seconds, it returns what the
	// last check found, current is false, and the check goes on.
	Findings(ctx context.Context) (findings []overlay.Finding, current bool)
}

// notRendered is the warning of a viewer's dry run.
const notRendered = "overlays were not rendered, since templates can read secrets; " +
	"the dry run of an operator shows whether one fails"

// maxFileWarnings bounds the warnings about files in the answer to a change.
const maxFileWarnings = 20

// proveFiles returns why a node would not have the right files after a change, or else warnings. It takes as long as it
// needs. It renders nothing for a viewer: whether a template fails can depend on a secret, and on any field of an edit.
func (s *Server) proveFiles(r *Request, c rules.Change) (warnings []string, err error) {
	if s.Files == nil || len(c.Nodes) == 0 && !c.ChangesNodes() {
		return nil, nil
	}
	if !r.may(operators) {
		return []string{notRendered}, nil
	}
	var failures []*overlay.Failure
	err = r.WithProgress("check files", func(ctx context.Context, progress func(done, total int)) error {
		failures, err = s.Files.Prove(ctx, c, r.Contents, progress)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("%w: nothing was changed, since the files of nodes could not be checked: %w",
			fleet.ErrUnavailable, err)
	}
	for _, f := range overlay.Findings(failures) {
		// Nodes may get an overlay before its secret is set, as they do from an export. A rollback and an import bring
		// what a site has lived with. The status lists both afterwards.
		wrong := f.Level == overlay.Wrong || f.Level == overlay.Waiting && !c.ChangesNodes()
		if f.Level == overlay.Fatal || wrong && !r.restores && !c.Edit.Import {
			return nil, f.Refusal()
		}
		warnings = append(warnings, f.String())
	}
	if more := len(warnings) - maxFileWarnings; more > 0 {
		warnings = append(warnings[:maxFileWarnings], fmt.Sprintf("%d more about files; %s", more, checkCommand))
	}
	return warnings, nil
}

// proveImage returns why a node of a rollout could not have its files or loaders with the rollout's image, or else
// warnings.
func (s *Server) proveImage(r *Request, plan fleet.Rollout) (warnings []string, err error) {
	if plan.Image.IsZero() {
		return nil, nil
	}
	var nodes []fleet.Node
	for _, name := range slices.Concat(plan.Waves...) {
		n, _ := r.State.Node(name)
		n.Image = plan.Image
		nodes = append(nodes, n)
	}
	change, err := rules.NewChange(r.State, fleet.Entry{Command: fleet.Put(nodes...)})
	if err != nil {
		return nil, nil // the rollout itself is refused
	}
	if _, err = s.proveFiles(r, change); err != nil {
		return nil, err
	}
	if warnings, err = s.proveLoaders(r.Context(), change); err != nil {
		return nil, err
	}
	more, err := s.checkDisks(r, diskChange(change, true))
	return append(warnings, more...), err
}

const checkCommand = "samara overlay check"

// explainFiles adds what is wrong with the files of a node. Warnings can depend on secrets, so viewers get none.
// It returns the failures as they are.
func (s *Server) explainFiles(ctx context.Context, r *Request, e *Explanation) []*overlay.Failure {
	if s.Files == nil {
		return nil
	}
	failures, err := s.Files.CheckNode(ctx, e.Node)
	if err != nil {
		failures = []*overlay.Failure{{Node: e.Node, Reason: "its files cannot be checked: " + err.Error()}}
	}
	for _, one := range failures {
		f := *one
		if !r.may(operators) {
			f = f.Public()
		}
		switch {
		case f.Level == overlay.Fatal:
			e.Boots, e.Obstacles = false, append(e.Obstacles, f.What())
		case f.Level != overlay.Warning || r.may(operators):
			e.Notes = append(e.Notes, f.What())
		}
	}
	return failures
}

// An OverlayUpgrade is the result of a change of the overlay version.
type OverlayUpgrade struct {
	Change
	Was   int                  `json:"was"`             // the version before
	Files []overlay.FileChange `json:"files,omitempty"` // that differ for nodes; only in the dry run of an operator
}

var setOverlayVersion = Endpoint[fleet.SetOverlayVersion, OverlayUpgrade]{
	method: http.MethodPost, pattern: "/v1/cluster/overlay-version", allow: operators, changes: true,
	reads: consistentRead,
	doc:   "Change the overlay version of the cluster. A dry run returns how the files of nodes would differ.",
}

func (s *Server) setOverlayVersion(ctx context.Context, r *Request, c fleet.SetOverlayVersion) (OverlayUpgrade, error) {
	done := OverlayUpgrade{Was: r.State.OverlayVersion()}
	if done.Was == c.Version { // which must not raise the format
		done.Change = Change{Revision: r.State.Revision(), DryRun: r.DryRun, Changed: []Difference{}}
		return done, nil
	}
	var err error
	if done.Change, err = s.Change(ctx, r, c); err != nil {
		return done, err
	}
	field := Field{Name: "overlay_version", Was: fmt.Sprint(done.Was), Is: fmt.Sprint(c.Version)}
	done.Changed = []Difference{{Kind: fleet.ObjectCluster, Action: "set", Fields: []Field{field}}}
	if !r.DryRun || !r.may(operators) || s.Files == nil {
		return done, nil
	}
	change, err := rules.NewChange(r.State, fleet.Entry{Command: c})
	if err != nil {
		return done, err
	}
	err = r.WithProgress("compare files", func(ctx context.Context, progress func(done, total int)) error {
		done.Files, err = s.Files.Compare(ctx, change, progress)
		return err
	})
	return done, err
}

// SetOverlayVersion changes the overlay version of the cluster.
func (c *Client) SetOverlayVersion(ctx context.Context, version int, o ChangeOptions) (OverlayUpgrade, error) {
	return change(ctx, c, setOverlayVersion, fleet.SetOverlayVersion{Version: version}, o)
}
