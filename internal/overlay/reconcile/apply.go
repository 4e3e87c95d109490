package reconcile

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
)

// apply takes the root from its entries to those of files. It returns the overlays whose files have changed, and the
// first error.
func (r *Root) apply(files []fleet.NodeFile) ([]string, error) {
	next, err := r.plan(files)
	if err != nil {
		return nil, err
	}
	defer r.labels.forget()
	changed := map[string]bool{}
	before := map[string]*entry{}
	maps.Copy(before, r.gone)
	maps.Copy(before, r.entries)
	clear(r.gone)
	for key, old := range before {
		e := next[key]
		if e == nil || e.Type == fleet.TypeDirectory && old.Type != fleet.TypeDirectory {
			r.gone[key], changed[old.Overlay] = old, true
			continue
		}
		e.onDisk = old.onDisk
		if Same(old.NodeFile, e.NodeFile) && old.uid == e.uid && old.gid == e.gid {
			e.Content = old.Content // one copy is enough
		} else {
			e.written, changed[old.Overlay] = false, true
		}
	}
	r.entries, r.order = next, sorted(next)

	// New files come before old ones go, unless these are in their way.
	replaced := map[string]bool{} // paths that have lost what was below them
	err = r.restoreGone(r.obstacles(), replaced)
	r.removeDirectories()
	for _, e := range r.order {
		for dir := range above(e.key) {
			e.written = e.written && !replaced[dir]
		}
		if !e.written {
			changed[e.Overlay], replaced[e.key] = true, e.Type != fleet.TypeDirectory
			err = cmp.Or(err, r.write(e))
		}
	}
	err = cmp.Or(err, r.restoreGone(sorted(r.gone), replaced))
	for _, dir := range r.removeDirectories() {
		delete(r.made, dir) // it belongs to whoever has files in it
	}
	delete(changed, "")
	return slices.Sorted(maps.Keys(changed)), err
}

// obstacles returns the entries that are gone and must be restored before the present ones can be written.
func (r *Root) obstacles() []*entry {
	directories := map[string]bool{}
	for key := range r.entries {
		directories[key] = true
		for dir := range above(key) {
			directories[dir] = true
		}
	}
	return slices.DeleteFunc(sorted(r.gone), func(e *entry) bool {
		return !r.isCovered(e.key) && (!directories[e.key] || e.Type == fleet.TypeDirectory)
	})
}

// isCovered reports whether an entry above a path hides what the image has there.
func (r *Root) isCovered(name string) bool {
	for dir := range above(name) {
		if e := r.entries[dir]; e != nil && e.Type != fleet.TypeDirectory {
			return true
		}
	}
	return false
}

// write writes an entry as its overlay has it.
func (r *Root) write(e *entry) error {
	f := file{kind: unix.S_IFREG, mode: uint32(e.Mode), uid: e.uid, gid: e.gid}
	inImage, err := r.image.inspect(e.key)
	if err != nil {
		return fileError(e.NodeFile, err)
	}
	switch e.Type {
	case fleet.TypeAbsent:
		f = file{}
	case fleet.TypeLink:
		f.kind, f.target = unix.S_IFLNK, e.Target
	case fleet.TypeDirectory:
		if f.kind = unix.S_IFDIR; inImage.kind == f.kind {
			f.xattrs = inImage.xattrs
		}
	}
	// Without a policy, a file that replaces another one has its label.
	for _, former := range []file{inImage, e.want} {
		if former.kind == f.kind && r.labels == nil {
			f.label = cmp.Or(former.label, f.label)
		}
	}
	xattrs, err := fleet.ParseXattrs(e.Xattrs)
	if err != nil {
		return fileError(e.NodeFile, err)
	}
	for name, value := range xattrs {
		f.setXattr(name, value)
	}
	e.accepted = false
	if err := r.put(e, f, e.Content); err != nil {
		return err
	}
	if label := xattrs[labelAttribute]; label != "" {
		e.want.label = label // so that a label which the policy refuses shows as drift
	}
	return nil
}

// put gives the path of an entry a file, and records it as what is wanted there.
func (r *Root) put(e *entry, f file, content []byte) (err error) {
	defer func() {
		if e.checked = false; err != nil {
			err = fileError(e.NodeFile, err)
		}
	}()
	resolved, err := locate(r.live, e.NodeFile, rootpath.Limits{Trusted: r.trusted})
	if err != nil {
		return err
	}
	if err := r.saveOriginal(r.upper, resolved, f.kind != unix.S_IFDIR); err != nil {
		return fmt.Errorf("keep the original: %w", err)
	}
	mkdir := r.mkdir
	if f.kind == 0 {
		mkdir = nil
	}
	p, err := r.live.find(resolved, mkdir)
	if f.kind == 0 && isMissing(err) {
		e.written, e.resolved, e.want, e.content = true, resolved, f, nil
		return nil
	}
	if err != nil {
		return err
	}
	defer p.close()
	var dir unix.Stat_t
	if err := unix.Fstat(p.dir, &dir); err != nil {
		return err
	}
	if f.kind == 0 {
		err = cause(os.RemoveAll(p.path()))
	} else {
		f, err = r.replace(p, resolved, f, content)
	}
	if err == nil {
		e.written, e.resolved, e.device, e.want, e.content = true, resolved, dir.Dev, f, content
	}
	return err
}

// replace puts a file of an overlay in the place of what is there.
func (r *Root) replace(p place, resolved string, f file, content []byte) (file, error) {
	present, err := p.inspect()
	if err != nil {
		return file{}, err
	}
	if err := r.checkKind(resolved, present, f.kind); err != nil {
		return file{}, err
	}
	if f.label == "" {
		if f.label, err = r.policyLabel(resolved, f.kind); err != nil {
			return file{}, err
		}
	}
	if present.kind == f.kind {
		f.label = cmp.Or(f.label, present.label)
	} else if f.kind == unix.S_IFDIR {
		r.made[resolved] = true
	}
	f.modified = unix.Timespec{}
	return p.put(f, bytes.NewReader(content))
}

// checkKind refuses to exchange a directory of the image for something else, or the reverse: that is a mistake in the
// overlay. What a program on the node has put in the way is moved aside.
func (r *Root) checkKind(resolved string, present file, want uint32) error {
	if present.kind == 0 || (present.kind == unix.S_IFDIR) == (want == unix.S_IFDIR) {
		return nil
	}
	inImage, err := r.image.inspect(resolved)
	if err == nil && inImage.kind == present.kind {
		err = fmt.Errorf("%s is %s in the image, and cannot become %s", resolved, kindName(present.kind), kindName(want))
	}
	return err
}

// mkdir creates a directory that a file needs: as the image has it, or else for everybody to read.
func (r *Root) mkdir(p place, resolved string) error {
	if e := r.entries[resolved]; e != nil && e.Type == "" {
		return fmt.Errorf("%s is a file of the overlay %s, not a directory", resolved, e.Overlay)
	}
	f, err := r.image.inspect(resolved)
	if err != nil {
		return err
	}
	if f.kind != unix.S_IFDIR {
		f = file{kind: unix.S_IFDIR, mode: 0o755, uid: uint32(os.Geteuid()), gid: uint32(os.Getegid())}
	}
	_, err = r.replace(p, resolved, f, nil)
	return err
}

// restoreGone restores what lay below entries, the deepest first, and returns the first error.
func (r *Root) restoreGone(entries []*entry, replaced map[string]bool) (first error) {
	for _, e := range slices.Backward(entries) {
		if err := r.restore(e); err != nil {
			first = cmp.Or(first, fmt.Errorf("restore %s, which overlay %s no longer has: %w", e.Path, e.Overlay, err))
			continue
		}
		delete(r.gone, e.key)
		replaced[e.key] = e.Type == fleet.TypeLink
	}
	return first
}

// restore gives the path of an entry what the image has there, or removes the entry's file.
func (r *Root) restore(e *entry) error {
	if e.resolved == "" {
		return nil // it was never written
	}
	below, err := r.below(e.resolved)
	if err != nil {
		return err
	}
	mkdir := r.mkdir
	if below.kind == 0 {
		mkdir = nil
	}
	p, err := r.live.find(e.resolved, mkdir)
	if below.kind == 0 && isMissing(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer p.close()
	var dir unix.Stat_t
	if err := unix.Fstat(p.dir, &dir); err != nil || e.device != 0 && dir.Dev != e.device {
		return err // a file system was mounted over it, whose files are not ours
	}
	switch {
	case below.kind != 0:
		return r.copyUp(p, e.resolved, below, e.Type != fleet.TypeDirectory)
	case e.Type == fleet.TypeAbsent, e.Type == fleet.TypeDirectory:
		return nil // see removeDirectories
	}
	if err := unix.Unlinkat(p.dir, p.name, 0); err != nil && !isMissing(err) && !errors.Is(err, unix.EISDIR) {
		return err
	}
	return nil
}

// below returns what the image has at a resolved path, unless an entry hides it.
func (r *Root) below(resolved string) (file, error) {
	if r.isCovered(resolved) {
		return file{}, nil
	}
	return r.image.inspect(resolved)
}

// copyUp writes a file of the image into the root. With deep, a directory gets back the files that it lacks.
func (r *Root) copyUp(p place, resolved string, f file, deep bool) error {
	if f.kind != unix.S_IFREG && f.kind != unix.S_IFDIR {
		_, err := p.put(f, nil)
		return err
	}
	source, err := r.image.open(resolved)
	if err != nil {
		return err
	}
	defer source.Close() //nolint:errcheck // only read
	if _, err := p.put(f, source); err != nil || f.kind != unix.S_IFDIR || !deep {
		return err
	}
	names, err := source.Readdirnames(0)
	for _, name := range names {
		err = cmp.Or(err, r.copyMissing(path.Join(resolved, name)))
	}
	return err
}

// copyMissing is copyUp for a file in a directory that comes back.
func (r *Root) copyMissing(resolved string) error {
	e := r.entries[resolved]
	if e != nil && e.Type != fleet.TypeDirectory {
		return nil
	}
	p, err := r.live.find(resolved, nil)
	if err != nil {
		return err
	}
	defer p.close()
	f, err := r.image.inspect(resolved)
	present, presentErr := p.inspect()
	if err = cmp.Or(err, presentErr); err != nil {
		return err
	}
	switch {
	case present.kind == 0:
	case present.kind == unix.S_IFDIR && f.kind == unix.S_IFDIR:
		f = present // an entry may have given it its attributes
	default:
		return nil
	}
	return r.copyUp(p, resolved, f, true)
}

// removeDirectories removes the directories that were made for entries which are gone. It returns those that stay
// because they are not empty.
func (r *Root) removeDirectories() (left []string) {
	needed := map[string]bool{}
	for _, e := range r.order {
		name := cmp.Or(e.resolved, e.key)
		if e.Type == fleet.TypeDirectory {
			needed[name] = true
		}
		for dir := range above(name) {
			needed[dir] = needed[dir] || e.Type != fleet.TypeAbsent
		}
	}
	for _, dir := range slices.Backward(slices.Sorted(maps.Keys(r.made))) {
		if needed[dir] {
			continue
		}
		if below, err := r.below(dir); (err != nil || below.kind != 0) && r.entries[dir] == nil {
			delete(r.made, dir) // it is the image's
			continue
		}
		p, err := r.live.find(dir, nil)
		if err == nil {
			err = unix.Unlinkat(p.dir, p.name, unix.AT_REMOVEDIR)
			p.close()
		}
		if err != nil {
			left = append(left, dir)
		} else {
			delete(r.made, dir)
		}
	}
	return left
}
