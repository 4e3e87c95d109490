package controller

import (
	"context"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/overlay"
)

// check renders the files of all nodes and returns what fails.
func (o *overlays) check(ctx context.Context, _ api.None, progress func(api.Progress)) ([]*overlay.Failure, error) {
	s, err := o.current()
	if err != nil {
		return nil, err
	}
	failures := []*overlay.Failure{}
	done, total := int64(0), int64(s.State.CountNodes())
	var some []overlay.NodeImage
	render := func() error {
		failed, err := o.worker.Render(ctx, s, some, true, func(string, fleet.NodeFiles) {})
		failures = append(failures, failed...)
		done += int64(len(some))
		some = some[:0]
		progress(api.Progress{Step: "render", Note: fmt.Sprintf("%d of %d nodes", done, total)})
		return err
	}
	for n := range s.State.Nodes() {
		if some = append(some, overlay.NodeImage{Node: n.Name}); len(some) == chunk {
			if err := render(); err != nil {
				return nil, err
			}
		}
	}
	return failures, render()
}

// checkEdit returns why a node that an edit affects could not have its files. Overlays that come with Samara always render: without others
// there is nothing to check.
func (o *overlays) checkEdit(ctx context.Context, after fleet.State, edit fleet.Edit, contents fileContents) error {
	own := map[string]bool{}
	for one := range after.Overlays() {
		own[one.Name] = true
	}
	if len(own) == 0 || o.worker == nil {
		return nil
	}
	changed := map[string]bool{}
	var profiles []string
	for _, r := range edit.Refs() {
		changed[r.String()] = true
		if r.Kind == fleet.ObjectProfile {
			profiles = append(profiles, r.Name)
		}
	}
	for _, name := range after.NodesUsing(profiles...) {
		changed[fleet.Ref{Kind: fleet.ObjectNode, Name: name}.String()] = true
	}
	var nodes []overlay.NodeImage
	for n := range after.ResolveAll() {
		names := overlay.Names(n)
		affected := changed[fleet.Ref{Kind: fleet.ObjectNode, Name: n.Name}.String()] && slices.ContainsFunc(names, func(name string) bool { return own[name] })
		if affected || slices.ContainsFunc(names, func(name string) bool { return changed[fleet.Ref{Kind: fleet.ObjectOverlay, Name: name}.String()] }) {
			nodes = append(nodes, overlay.NodeImage{Node: n.Name})
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	s, err := o.siteOf(after)
	if err != nil {
		return err
	}
	s.Content = func(d fleet.Digest) ([]byte, error) {
		if content, ok := contents[d]; ok {
			return content, nil
		}
		return o.content(d)
	}
	for some := range slices.Chunk(nodes, 10*chunk) { // what fails for the first ones is known before time is up
		failures, err := o.worker.Render(ctx, s, some, true, func(string, fleet.NodeFiles) {})
		if err == nil && len(failures) > 0 {
			failures, err = o.newFailures(ctx, failures)
		}
		if err != nil {
			return err
		}
		if len(failures) > 0 {
			return refusalOf(failures)
		}
	}
	return nil
}

// refusalOf returns the first of several failures as the reason why an edit is rejected, with all nodes that have it.
func refusalOf(failures []*overlay.Failure) *fleet.Refusal {
	first := failures[0]
	if first.Overlay == "" {
		return &fleet.Refusal{Object: fleet.Ref{Kind: fleet.ObjectNode, Name: first.Node}, Err: fmt.Errorf("%w files: %s", fleet.ErrInvalid, first.Reason)}
	}
	var names []string // of all nodes that have the same one
	for _, f := range failures {
		if f.Overlay == first.Overlay && f.Path == first.Path && f.Reason == first.Reason {
			names = append(names, f.Node)
		}
	}
	return &fleet.Refusal{Object: fleet.Ref{Kind: fleet.ObjectOverlay, Name: first.Overlay}, Field: fleet.FieldPath(fleet.Field{Path: "files.*"}, first.Path),
		Err: fmt.Errorf("%w template: %s: %s", fleet.ErrInvalid, fleet.NodeRange(names), first.Reason)}
}

// newFailures returns the failures of a changed state that the present one does not have, since these do not speak against the change.
func (o *overlays) newFailures(ctx context.Context, failures []*overlay.Failure) ([]*overlay.Failure, error) {
	s, err := o.current()
	if err != nil {
		return nil, err
	}
	var nodes []overlay.NodeImage
	for _, f := range failures {
		if _, exists := s.State.Node(f.Node); exists {
			nodes = append(nodes, overlay.NodeImage{Node: f.Node})
		}
	}
	present, err := o.worker.Render(ctx, s, nodes, true, func(string, fleet.NodeFiles) {})
	return slices.DeleteFunc(failures, func(f *overlay.Failure) bool {
		return slices.ContainsFunc(present, func(p *overlay.Failure) bool { return *p == *f })
	}), err
}
