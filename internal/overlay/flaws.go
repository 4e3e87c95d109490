package overlay

// This file applies the checks of images to what a node has, which is its image with its overlays.

import (
	"archive/tar"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sort"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/rootfs"
)

// maxExcerpts bounds Renderer.excerpts. One has a few MiB.
const maxExcerpts = 16

// An inspectedFile is a file of an overlay as the checks of images see it.
type inspectedFile struct {
	overlay, path string
	file          *rootfs.File // nil if the overlay removes the path
}

// checkFlaws returns the flaws of a node's root, each with the file of an overlay that causes it, if there is one. The
// error is a *MissingFile.
func (r *Renderer) checkFlaws(of *root, all map[string]fleet.NodeFile) (found []Failure, err error) {
	if of.image.IsZero() {
		return nil, nil // the change that gives it one is checked
	}
	image, files, err := r.inspected(of, all)
	if errors.As(err, new(*MissingFile)) {
		return nil, err
	} else if err != nil {
		reason := fmt.Sprintf("image %s cannot be checked with its overlays: %v", of.image.Name, err)
		return []Failure{{Reason: reason, Level: Warning, Unavailable: true, Flaw: true}}, nil
	}
	if image.List("") == nil {
		return nil, nil // there is no excerpt
	}
	flawsWithFirst := memoize(func(n int) []rootfs.Flaw { return withFiles(image, files[:n]).Flaws() })
	for _, flaw := range flawsWithFirst(len(files)) {
		f := Failure{Reason: fmt.Sprintf("image %s: %s", of.image.Name, flaw), Level: Warning, Flaw: true}
		if !slices.Contains(flawsWithFirst(0), flaw) {
			cause := files[sort.Search(len(files), func(i int) bool { return slices.Contains(flawsWithFirst(i+1), flaw) })]
			f.Overlay, f.Path = cause.overlay, cause.path
			f.Reason = fmt.Sprintf("%s; if that is not intended, change or delete the overlay's %s", flaw.What, f.Path)
		}
		found = append(found, f)
	}
	return found, nil
}

// inspected returns the excerpt of a node's image, which must not be changed, and the files of its overlays in the
// order of their paths. The tree is empty if the site has no excerpt.
func (r *Renderer) inspected(of *root, all map[string]fleet.NodeFile) (*rootfs.Tree, []inspectedFile, error) {
	image, err := r.excerptOf(of.image)
	if err != nil {
		return nil, nil, err
	}
	var files []inspectedFile
	for _, name := range sortedKeys(all) {
		f := all[name]
		stored, _ := r.overlays[f.Overlay].File(name)
		file := &rootfs.File{Type: tar.TypeReg, Size: max(stored.Size, int64(len(f.Content)))}
		switch {
		case f.Type == fleet.TypeDirectory:
			continue
		case f.Type == fleet.TypeAbsent:
			file = nil
		case f.Type == fleet.TypeLink:
			file = &rootfs.File{Type: tar.TypeSymlink, Link: f.Target}
		case stored.Size > 0 && !stored.IsTemplate() && isInspected(stored):
			content, err := r.content(r.overlays[f.Overlay], stored)
			if err != nil {
				return nil, nil, err
			}
			file = rootfs.FileOf(content)
		case rootfs.InspectsRendered(name):
			file = rootfs.FileOf(f.Content)
		}
		files = append(files, inspectedFile{f.Overlay, name, file})
	}
	return image, files, nil
}

// isInspected reports whether checks read the content of a plain file.
func isInspected(f fleet.OverlayFile) bool {
	return f.Size <= rootfs.MaxInspected && rootfs.Inspects(f.Path)
}

// withFiles returns a copy of an image with files over it.
func withFiles(image *rootfs.Tree, files []inspectedFile) *rootfs.Tree {
	t := image.Clone()
	for _, f := range files {
		if f.file == nil {
			t.Remove(f.path[1:])
		} else {
			_ = t.Add(f.path[1:], f.file) // it fails below a file, where a node cannot have it either
		}
	}
	return t
}

// excerptOf returns the excerpt of an image version, or an empty tree if the site has none.
func (r *Renderer) excerptOf(image fleet.ImageRef) (*rootfs.Tree, error) {
	excerpt, err := r.site.excerpt(image)
	if errors.Is(err, fs.ErrNotExist) {
		return rootfs.NewTree(), nil
	} else if err != nil {
		return nil, err
	}
	_, v, _ := r.site.State.ImageVersion(image) // it has an excerpt
	key := MissingFile{Digest: v.Root.Digest, Image: image}
	if t := r.excerpts[key]; t != nil {
		return t, nil
	}
	t, err := rootfs.ParseExcerpt(excerpt)
	if err != nil {
		return nil, err
	}
	if r.excerpts == nil || len(r.excerpts) >= maxExcerpts {
		r.excerpts = map[MissingFile]*rootfs.Tree{}
	}
	r.excerpts[key] = t
	return t, nil
}

// excerpt calls ImageExcerpt, which may be nil.
func (s *Site) excerpt(image fleet.ImageRef) ([]byte, error) {
	if s.ImageExcerpt == nil {
		return nil, fs.ErrNotExist
	}
	return s.ImageExcerpt(image)
}

// Flaws returns all that is wrong with the files of nodes. It renders in this process, for a site whose images no
// controller has yet.
func Flaws(s *Site, nodes []string) []Finding {
	r := NewRenderer()
	r.SetSite(s)
	var all []*Failure
	for _, node := range nodes {
		failures, _ := r.Check(node, nil) // the node exists, and no file is missing in this process
		all = append(all, failures...)
	}
	return Findings(all)
}
