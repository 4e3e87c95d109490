package overlays

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/nodesecrets"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/overlay/nodefiles"
	"github.com/samara-hpc/samara/internal/overlay/overlaydir"
)

// list returns all overlays.
func (o *Service) list(_ context.Context, r *api.Request, _ api.None) ([]api.OverlayView, error) {
	names := map[string]bool{}
	for own := range r.State.Overlays() {
		names[own.Name] = true
	}
	shipped := overlay.ShippedIn(r.State)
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
func (o *Service) file(_ context.Context, r *api.Request, _ api.None) (api.FileContent, error) {
	if d, err := r.DigestParam(); err != nil {
		return api.FileContent{}, err
	} else if !d.IsZero() {
		return o.fileByDigest(r.State, d)
	}
	name, path := r.PathValue("overlay"), r.PathParam()
	own, exists := r.State.Overlay(name)
	shipped, ships := overlay.ShippedIn(r.State)[name]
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
	b, err := o.Content(f.Digest)
	return api.FileContent{Content: b}, err
}

// fileByDigest returns a content that an overlay has, or had at a revision of the history.
func (o *Service) fileByDigest(state fleet.State, d fleet.Digest) (api.FileContent, error) {
	for b := range state.OverlayContents() {
		if b.Digest == d {
			content, err := o.Content(d)
			return api.FileContent{Content: content}, err
		}
	}
	return api.FileContent{}, fmt.Errorf("content %s: %w in any overlay", d.Short(), fleet.ErrNotFound)
}

// change adds, replaces and deletes files of an overlay.
func (o editor) change(ctx context.Context, r *api.Request, c api.OverlayChange) (api.Change, error) {
	all := api.OverlaysChange{Overlays: map[string]api.OverlayChange{r.PathValue("overlay"): c}}
	return o.changeWith(ctx, r, all, precheck.Options{ChoosesModes: true})
}

// fileContents are the contents of files of overlays, by digest.
type fileContents = map[fleet.Digest][]byte

// changeAll changes several overlays, and other objects with them.
func (o editor) changeAll(ctx context.Context, r *api.Request, all api.OverlaysChange) (api.Change, error) {
	return o.changeWith(ctx, r, all, precheck.Options{Applies: len(all.Edit.Puts) > 0})
}

// changeWith makes a change with some options for its checks. A majority of the controllers holds the contents of
// files before the state names them. A dry run and a change that is refused store nothing.
func (o editor) changeWith(
	ctx context.Context, r *api.Request, all api.OverlaysChange, checks precheck.Options,
) (api.Change, error) {
	files, contents, err := hashContents(r.State, all)
	if err != nil {
		return api.Change{}, err
	}
	key, err := o.SealKey()
	if err != nil {
		return api.Change{}, err
	}
	if all.Edit.NodeSecrets, err = r.SealNodeSecrets(ctx, nodefiles.SealKey(key), all.NodeSecrets...); err != nil {
		return api.Change{}, err
	}
	upload := o.Manager.NewUpload(contents)
	checks.Contents = contents
	options := api.EditOptions{Options: checks}
	if len(contents) > 0 {
		options.StoreContents = upload.Store
	}
	edit := func(state fleet.State) (fleet.Edit, []fleet.Condition, error) {
		return o.overlaysEdit(state, all, files, contents)
	}
	done, err := o.changer.ChangeConfig(ctx, r, options, edit)
	upload.End(err)
	return done, err
}

// hashContents returns the files of each overlay with their digests, and their contents. It checks their limits first.
func hashContents(state fleet.State, all api.OverlaysChange) (map[string][]fleet.OverlayFile, fileContents, error) {
	files := map[string][]fleet.OverlayFile{}
	contents := fileContents{}
	for name, c := range all.Overlays {
		if err := overlaydir.CheckTotal(len(c.Files), 0); err != nil {
			return nil, nil, overlaydir.Refusal(name, "", err)
		}
		for _, f := range c.Files {
			if len(f.Content) == 0 && !f.Digest.IsZero() { // a file that comes with Samara gets another mode or owner
				shipped, err := overlay.ShippedContent(state.OverlayVersion(), name, f.Path)
				if err == nil && sha256.Sum256(shipped) == f.Digest {
					f.Content = shipped
				}
			}
			if len(f.Content) > 0 {
				f.Size = int64(len(f.Content))
				if err := overlaydir.CheckSize(f.OverlayFile); err != nil {
					return nil, nil, overlaydir.Refusal(name, f.Path, err)
				}
				f.Digest = sha256.Sum256(f.Content)
				contents[f.Digest] = f.Content
			}
			files[name] = append(files[name], f.OverlayFile)
		}
	}
	return files, contents, nil
}

// overlaysEdit returns the edit that makes a change in a state. files are those of the change, with their digests.
func (o *Service) overlaysEdit(
	state fleet.State, all api.OverlaysChange, files map[string][]fleet.OverlayFile, brought fileContents,
) (fleet.Edit, []fleet.Condition, error) {
	edit := all.Edit
	if all.Prune {
		edit = all.Pruned(state)
	}
	edit.Puts, edit.Holders = slices.Clone(edit.Puts), nil
	cluster, _ := state.Cluster()
	for _, ctl := range cluster.Controllers {
		edit.Holders = append(edit.Holders, ctl.ID) // until the contents are stored
	}
	stored := map[fleet.Blob]bool{}
	for b := range state.OverlayContents() {
		stored[b] = true
	}
	for _, name := range slices.Sorted(maps.Keys(all.Overlays)) {
		for _, f := range files[name] {
			if f.Size > 0 && brought[f.Digest] == nil && !stored[f.Content()] {
				err := fmt.Errorf("%w file: no overlay has a content with this digest and size; send it", fleet.ErrInvalid)
				return fleet.Edit{}, nil, overlaydir.Refusal(name, f.Path, err)
			}
		}
		changed := files[name]
		if !edit.Import { // nodes are to get what they had from Warewulf
			changed = withPrivateModes(state, name, changed, brought, o.Content)
		}
		own, err := changedOverlay(state, name, all.Overlays[name], changed)
		if err != nil {
			return fleet.Edit{}, nil, err
		}
		// An entry of the log has room for about 10,000 files, so it leaves out overlays that stay as they are. An edit
		// without objects would neither check conditions nor store contents that this controller has lost.
		if old, exists := state.Overlay(name); len(edit.Puts) == 0 || !exists || !sameOverlay(old, own) {
			edit.Puts = append(edit.Puts, fleet.Put(own).Puts...)
		}
	}
	if all.Prune || len(all.Overlays) > 1 {
		return edit, []fleet.Condition{{Revision: state.Revision()}}, nil
	}
	return edit, state.Unchanged(edit, fleet.MaxConditions/2), nil
}

func sameOverlay(a, b fleet.Overlay) bool {
	return a.Comment == b.Comment && a.OnChange == b.OnChange && a.Warewulf == b.Warewulf && slices.Equal(a.Files, b.Files)
}

// changedOverlay returns the site's part of an overlay after a change. files are those of c, with their digests.
func changedOverlay(state fleet.State, name string, c api.OverlayChange, files []fleet.OverlayFile) (fleet.Overlay, error) {
	old, exists := state.Overlay(name)
	own := old
	if own.Name = name; !exists && len(c.Files) == 0 && len(c.Delete) > 0 {
		return own, fmt.Errorf("overlay %s: the site has no file in it: %w", name, fleet.ErrNotFound)
	}
	replaced := map[string]bool{}
	for _, path := range c.Delete {
		if _, ok := own.File(path); !ok {
			return own, fmt.Errorf("overlay %s: %s: %w among the site's files", name, path, fleet.ErrNotFound)
		}
		replaced[path] = true
	}
	for _, f := range files {
		replaced[f.Path] = true
	}
	gone := func(f fleet.OverlayFile) bool { return c.Replace || replaced[f.Path] }
	own.Files = append(slices.DeleteFunc(slices.Clone(own.Files), gone), files...)
	slices.SortFunc(own.Files, func(a, b fleet.OverlayFile) int { return strings.Compare(a.Path, b.Path) })
	if c.Comment != nil {
		own.Comment = *c.Comment
	}
	if c.OnChange != nil {
		own.OnChange = *c.OnChange
	}
	if c.Warewulf != nil {
		own.Warewulf = *c.Warewulf
	}
	return own, overlaydir.CheckChange(old, own)
}

func (o *Service) secrets(_ context.Context, r *api.Request, _ api.None) ([]api.SecretFile, error) {
	all := []api.SecretFile{}
	for f := range r.State.SecretFiles() {
		all = append(all, api.SecretFileOf(r.State, f.Path))
	}
	return all, nil
}

func (o editor) setSecret(ctx context.Context, r *api.Request, c api.SecretContent) (api.Change, error) {
	key, err := o.SealKey()
	if err != nil {
		return api.Change{}, err
	}
	_, shared := r.State.SecretFile(c.Path)
	if own, _ := nodesecrets.Find(r.State, c.Path); len(own.Nodes) == 1 && !shared {
		one := api.NodeSecretContents{Path: own.Path, Contents: map[string][]byte{own.Nodes[0]: c.Content}}
		return o.changer.SetNodeSecrets(ctx, r, one, nodefiles.SealKey(key))
	}
	sealed, err := sealing.Seal(key, c.Content, sealing.AboutSecretFile+c.Path)
	if err != nil {
		return api.Change{}, err
	}
	unseal := func(stored fleet.SecretFile) ([]byte, error) {
		return sealing.Unseal(key, stored.Sealed, sealing.AboutSecretFile+c.Path)
	}
	f := fleet.SecretFile{Path: c.Path, Sealed: sealed, Size: len(c.Content)}
	return o.changer.SetSecretFile(ctx, r, f, c, unseal)
}

func (o editor) setNodeSecrets(ctx context.Context, r *api.Request, c api.NodeSecretContents) (api.Change, error) {
	key, err := o.SealKey()
	if err != nil {
		return api.Change{}, err
	}
	return o.changer.SetNodeSecrets(ctx, r, c, nodefiles.SealKey(key))
}

func (o editor) deleteSecret(ctx context.Context, r *api.Request, _ api.None) (api.Change, error) {
	return o.changer.DeleteSecretFile(ctx, r, r.PathParam())
}
