package precheck

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A FileChecker renders the files of nodes to find what is wrong with them.
type FileChecker interface {
	// Prove returns what is wrong after a change and was not before it. contents are those of Options.
	Prove(ctx context.Context, c rules.Change, contents map[fleet.Digest][]byte, progress func(done, total int)) (
		[]*overlay.Failure, error)
	// Parse returns a *fleet.Refusal if a template does not parse. It runs none of them.
	Parse(ctx context.Context, sources []overlay.Source) error
	// Compare returns the files of the nodes of a change that differ after it. The change adds and deletes no node.
	Compare(ctx context.Context, c rules.Change, progress func(done, total int)) ([]overlay.FileChange, error)
	// Content returns a stored content of a file of an overlay.
	Content(d fleet.Digest) ([]byte, error)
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

const checkCommand = "samara overlay check"

// proveFiles returns why a node would not have the right files after a change, or else warnings. It takes as long as it
// needs. For a viewer it only parses templates: whether one renders can depend on a secret or any field of an edit.
func (c Checker) proveFiles(ctx context.Context, change rules.Change) (warnings []string, err error) {
	if c.Files == nil {
		return nil, nil
	}
	if !c.ReadsSecrets {
		if err := c.Files.Parse(ctx, c.newTemplates(change)); err != nil {
			return nil, err
		}
	}
	if len(change.Nodes) == 0 && !change.ChangesNodes() {
		return nil, nil
	}
	if !c.ReadsSecrets {
		return []string{notRendered}, nil
	}
	progress, checked := patience.Count(ctx, "check files", "nodes")
	defer checked()
	failures, err := c.Files.Prove(ctx, change, c.Contents, progress)
	if err != nil {
		return nil, fmt.Errorf("%w: nothing was changed, since the files of nodes could not be checked: %w",
			fleet.ErrUnavailable, err)
	}
	var harms []fleet.Harm
	for _, f := range overlay.Findings(failures) {
		if f.Exposes { // the status names it
			harms = append(harms, c.exposedSecret(change, f)...)
			continue
		}
		// Nodes may get an overlay before its secret is set, as they do from an export. A rollback and an import bring
		// what a site has lived with. The status lists both afterwards.
		wrong := f.Level == overlay.Wrong || f.Level == overlay.Waiting && !change.ChangesNodes()
		if f.Level == overlay.Fatal || wrong && !c.Restores && !change.Edit.Import {
			return nil, f.Refusal()
		}
		warnings = append(warnings, f.String())
	}
	return limitFileWarnings(warnings), harm.Err(harms...)
}

// checkOpenedSecrets returns a harm for each private template with a secret that all users can read after a change.
// It needs no node, since nothing asks when a node gets the overlay later.
func (c Checker) checkOpenedSecrets(_ context.Context, change rules.Change) ([]string, error) {
	if c.Files == nil || c.ChoosesModes {
		return nil, nil
	}
	var harms []fleet.Harm
	for _, put := range change.Edit.Puts {
		if put.Overlay == nil {
			continue
		}
		name := put.Overlay.Name
		before, after := mergedOverlay(change.Before, name), mergedOverlay(change.After, name)
		for _, now := range after.Files {
			old, existed := before.File(now.Path)
			if !existed || !now.IsTemplate() {
				continue
			}
			use := c.secretUse(now)
			if use.Any() && !use.IsPrivate(after, now) && c.secretUse(old).IsPrivate(before, old) {
				harms = append(harms, harm.New(fleet.HarmExposeSecrets, []string{name + ":" + now.Path},
					"all users of nodes could read the secret in %s of overlay %s, which is private now",
					now.Path, name))
			}
		}
	}
	return nil, harm.Err(harms...)
}

// mergedOverlay returns an overlay with its files that come with Samara.
func mergedOverlay(s fleet.State, name string) fleet.Overlay {
	own, _ := s.Overlay(name)
	return overlay.Merge(overlay.ShippedIn(s)[name], own)
}

func (c Checker) secretUse(f fleet.OverlayFile) overlay.SecretUse {
	content, isNew := c.Contents[f.Digest]
	if !isNew && f.Size > 0 {
		content, _ = c.Files.Content(f.Digest) // proveFiles refuses a template whose content is lost
	}
	return overlay.SecretUseOf(f, content)
}

// exposedSecret returns a harm if a change adds a template with a secret that has no mode. That happens if it puts a
// whole overlay, whose modes the controller does not complete.
func (c Checker) exposedSecret(change rules.Change, f overlay.Finding) []fleet.Harm {
	before, _ := change.Before.Overlay(f.Overlay)
	after, _ := change.After.Overlay(f.Overlay)
	_, existed := before.File(f.Path)
	now, _ := after.File(f.Path)
	if existed || now.Mode != 0 || c.Restores || c.Reverts || change.Edit.Import {
		return nil
	}
	return []fleet.Harm{harm.New(fleet.HarmExposeSecrets, []string{f.Overlay + ":" + f.Path},
		"all users of %s can read the secret in %s of overlay %s", fleet.FoldNames(f.Nodes), f.Path, f.Overlay)}
}

// proveHeldFiles is proveFiles for a change of secrets, and for the held nodes among its nodes. They get the present
// secrets with the templates of an earlier revision.
func (c Checker) proveHeldFiles(ctx context.Context, change rules.Change) (warnings []string, _ error) {
	if !c.ReadsSecrets || !change.Secrets {
		return nil, nil
	}
	for _, then := range byHold(change) {
		at := overlay.HoldOf(change.After, then.Nodes[0]).Revision
		if at == 0 || at >= change.After.LastEdit() {
			continue
		}
		more, err := c.proveFiles(ctx, then)
		if err != nil {
			return nil, fmt.Errorf("as held at revision %d: %w", at, err)
		}
		for _, text := range more {
			warnings = append(warnings, fmt.Sprintf("as held at revision %d: %s", at, text))
		}
	}
	return limitFileWarnings(warnings), nil
}

// byHold splits a change of secrets by the configurations that its nodes are held at. Those without a hold share one.
func byHold(change rules.Change) (parts []rules.Change) {
	groups := map[overlay.Hold][]string{}
	for _, name := range change.Nodes {
		at := overlay.HoldOf(change.After, name)
		groups[at] = append(groups[at], name)
	}
	for _, nodes := range slices.SortedFunc(maps.Values(groups), slices.Compare) {
		part := rules.Change{Before: change.Before.For(nodes[0]), After: change.After.For(nodes[0]), Nodes: nodes}
		part.Edit.Import = change.Edit.Import
		parts = append(parts, part)
	}
	return parts
}

// warnOfFiles returns what is newly wrong with the files of the nodes whose image has another current version after a
// change, such as a user whose uid differs from that on the head node. It refuses nothing.
func (c Checker) warnOfFiles(ctx context.Context, change rules.Change) (warnings []string, _ error) {
	if c.Files == nil || !c.ReadsSecrets {
		return nil, nil
	}
	if change.Nodes = withOtherCurrent(change.Before, change.After); change.Nodes == nil {
		return nil, nil
	}
	progress, checked := patience.Count(ctx, "check files", "nodes")
	defer checked()
	failures, err := c.Files.Prove(ctx, change, nil, progress)
	if err != nil {
		return []string{fmt.Sprintf("the files of nodes could not be checked: %v; %s", err, checkCommand)}, nil
	}
	// The import of a version has named the flaws that it has by itself.
	failures = slices.DeleteFunc(failures, func(f *overlay.Failure) bool { return f.Flaw && f.Overlay == "" })
	for _, f := range overlay.Findings(failures) {
		warnings = append(warnings, f.String())
	}
	return limitFileWarnings(warnings), nil
}

// withOtherCurrent returns the nodes whose image has another current version after a change.
func withOtherCurrent(before, after fleet.State) (nodes []string) {
	changed := map[string]bool{}
	for _, s := range []fleet.State{before, after} { // an image may be in only one of them
		for image := range s.Images() {
			was, _ := before.Image(image.Name)
			is, _ := after.Image(image.Name)
			if was.Current != is.Current || was.OtherCurrent != is.OtherCurrent {
				changed[image.Name] = true
			}
		}
	}
	if len(changed) == 0 {
		return nil
	}
	for n := range after.ResolveAll() {
		if changed[n.Image.Name] {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes
}

func limitFileWarnings(warnings []string) []string {
	if more := len(warnings) - maxFileWarnings; more > 0 {
		return append(warnings[:maxFileWarnings], fmt.Sprintf("%d more about files; %s", more, checkCommand))
	}
	return warnings
}

// newTemplates returns the templates that a change adds or replaces. An import brings all overlays of a site, so those
// that no node has are left out.
func (c Checker) newTemplates(change rules.Change) (sources []overlay.Source) {
	for _, put := range change.Edit.Puts {
		o := put.Overlay
		if o == nil || change.Edit.Import && len(overlay.NodesUsing(change.After, []string{o.Name})) == 0 {
			continue
		}
		old, _ := change.Before.Overlay(o.Name)
		for _, f := range o.Files {
			was, _ := old.File(f.Path)
			content := c.Contents[f.Digest]
			if f.IsTemplate() && content != nil && (f.Digest != was.Digest || o.Warewulf != old.Warewulf) {
				source := overlay.Source{Overlay: o.Name, Warewulf: o.Warewulf, Path: f.Path, Content: content}
				sources = append(sources, source)
			}
		}
	}
	return sources
}
