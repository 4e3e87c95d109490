package controller

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/overlay"
)

// list returns all overlays.
func (o *overlays) list(_ context.Context, r *api.Request, _ api.None) ([]api.OverlayView, error) {
	names := map[string]bool{}
	for own := range r.State.Overlays() {
		names[own.Name] = true
	}
	shipped := overlay.Shipped(r.State.OverlayVersion())
	for name := range shipped {
		names[name] = true
	}
	nodes := map[string][]string{}
	for n := range r.State.ResolveAll() {
		for _, name := range overlay.Names(n) {
			nodes[name] = append(nodes[name], n.Name)
		}
	}
	all := []api.OverlayView{}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		own, site := r.State.Overlay(name)
		_, ships := shipped[name]
		v := api.OverlayView{Overlay: overlay.Merge(shipped[name], own), Shipped: ships, Site: site, Nodes: nodes[name]}
		for _, f := range own.Files {
			v.Own = append(v.Own, f.Path)
		}
		all = append(all, v)
	}
	return all, nil
}

// file returns the content of a file of an overlay.
func (o *overlays) file(_ context.Context, r *api.Request, _ api.None) (api.FileContent, error) {
	name, path := r.PathValue("overlay"), r.PathParam()
	own, exists := r.State.Overlay(name)
	shipped, ships := overlay.Shipped(r.State.OverlayVersion())[name]
	if !exists && !ships {
		return api.FileContent{}, fmt.Errorf("overlay %s: %w", name, fleet.ErrNotFound)
	}
	f, ok := overlay.Merge(shipped, own).File(path)
	if !ok {
		return api.FileContent{}, fmt.Errorf("overlay %s: %s: %w; samara overlay show %s lists its files", name, path, fleet.ErrNotFound, name)
	}
	if f.Size == 0 {
		return api.FileContent{}, nil
	}
	if _, replaced := own.File(path); !replaced {
		b, err := overlay.ShippedContent(r.State.OverlayVersion(), name, path)
		return api.FileContent{Content: b}, err
	}
	b, err := o.content(f.Digest)
	return api.FileContent{Content: b}, err
}

// change adds, replaces and deletes files of an overlay.
func (o *overlays) change(ctx context.Context, r *api.Request, c api.OverlayChange) (api.Change, error) {
	return o.changeAll(ctx, r, api.OverlaysChange{Overlays: map[string]api.OverlayChange{r.PathValue("overlay"): c}})
}

// fileContents are the contents of files of overlays, by digest.
type fileContents = map[fleet.Digest][]byte

// changeAll changes several overlays, and other objects with them. A majority of the controllers holds the contents of files before the
// state names them. A dry run stores nothing.
func (o *overlays) changeAll(ctx context.Context, r *api.Request, all api.OverlaysChange) (api.Change, error) {
	files := map[string][]fleet.OverlayFile{}
	r.Contents = fileContents{}
	for name, c := range all.Overlays {
		for _, f := range c.Files {
			if len(f.Content) == 0 && !f.Digest.IsZero() { // a file of the overlay that comes with Samara gets another mode or owner
				if _, known := r.State.Overlay(name); !known || !o.Blobs.Has(f.Digest) {
					f.Content, _ = overlay.ShippedContent(r.State.OverlayVersion(), name, f.Path)
				}
			}
			if len(f.Content) > 0 {
				f.Digest, f.Size = sha256.Sum256(f.Content), int64(len(f.Content))
				r.Contents[f.Digest] = f.Content
			}
			files[name] = append(files[name], f.OverlayFile)
		}
	}
	cluster, _ := r.State.Cluster()
	var holders []string
	for _, ctl := range cluster.Controllers {
		holders = append(holders, ctl.ID) // of a dry run
	}
	if len(r.Contents) > 0 && !r.DryRun {
		var blobs []api.ImageBlob
		for _, content := range r.Contents {
			b, release, err := o.store(ctx, content)
			if err != nil {
				return api.Change{}, err
			}
			defer release()
			blobs = append(blobs, api.ImageBlob{Blob: b})
		}
		var err error
		var stop func()
		if holders, stop, err = o.replicate(ctx, blobs, func(api.Progress) {}); err != nil {
			return api.Change{}, fmt.Errorf("contents of overlays: %w", err)
		}
		defer stop()
	}
	return o.server.ChangeConfig(ctx, r, func(state fleet.State) (fleet.Edit, []fleet.Condition, error) {
		edit := all.Edit
		edit.Puts, edit.Holders = slices.Clone(edit.Puts), holders
		for _, name := range slices.Sorted(maps.Keys(all.Overlays)) {
			own, err := changedOverlay(state, name, all.Overlays[name], files[name])
			if err != nil {
				return fleet.Edit{}, nil, err
			}
			edit.Puts = append(edit.Puts, fleet.Put(own).Puts...)
		}
		return edit, state.Unchanged(edit, fleet.MaxConditions/2), nil
	})
}

// changedOverlay returns the site's part of an overlay after a change. files are those of c, with their digests.
func changedOverlay(state fleet.State, name string, c api.OverlayChange, files []fleet.OverlayFile) (fleet.Overlay, error) {
	own, exists := state.Overlay(name)
	if own.Name = name; !exists && len(c.Files) == 0 && len(c.Delete) > 0 {
		return own, fmt.Errorf("overlay %s: the site has no file in it: %w", name, fleet.ErrNotFound)
	}
	replaced := func(f fleet.OverlayFile) bool {
		return c.Replace || slices.Contains(c.Delete, f.Path) || slices.ContainsFunc(files, func(n fleet.OverlayFile) bool { return n.Path == f.Path })
	}
	for _, path := range c.Delete {
		if _, ok := own.File(path); !ok {
			return own, fmt.Errorf("overlay %s: %s: %w among the site's files", name, path, fleet.ErrNotFound)
		}
	}
	own.Files = append(slices.DeleteFunc(slices.Clone(own.Files), replaced), files...)
	if c.Comment != nil {
		own.Comment = *c.Comment
	}
	if c.OnChange != nil {
		own.OnChange = *c.OnChange
	}
	return own, nil
}

// store writes the content of a file, and keeps it until release is called.
func (o *overlays) store(ctx context.Context, content []byte) (b fleet.Blob, release func(), err error) {
	unlock, err := o.pins.lockWriting(ctx)
	if err != nil {
		return b, nil, err
	}
	defer unlock()
	w, err := o.Blobs.Create()
	if err != nil {
		return b, nil, err
	}
	defer w.Abort()
	if _, err := io.Copy(w, bytes.NewReader(content)); err != nil {
		return b, nil, err
	}
	if b, err = w.Commit(); err != nil {
		return b, nil, err
	}
	o.written(b)
	return b, o.pins.hold(b), nil
}
