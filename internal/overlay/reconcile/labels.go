package reconcile

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/selinux"
)

// labels are the SELinux policy by which a root labels what it writes.
type labels struct {
	config   selinux.Config
	contexts *selinux.Contexts // read for each batch of writes: overlays and administrators add rules
	refused  int               // see RefusedLabels
}

// ReadFile returns the content of a regular file in the root, and follows links.
func (r *Root) ReadFile(name string) ([]byte, error) {
	return r.live.read(name)
}

// ImageHasLabels reports whether the image has SELinux labels. It is for a kernel without a policy, or with one that
// knows them.
func (r *Root) ImageHasLabels() bool {
	f, err := r.image.inspect("/etc")
	return err == nil && f.label != ""
}

// RefusedLabels returns to how many volumes and files of an unpacked image Label could not give their labels.
func (r *Root) RefusedLabels() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.labels == nil {
		return 0
	}
	return r.labels.refused
}

// Label gives all that lies over the image the labels of a policy, unless its overlay gives it one. Files that are
// written later get them too. The kernel must have loaded the policy: when it does that, it forgets the labels in a
// tmpfs. So the files of an unpacked image get the image's labels again.
//
// volumes are the resolved mount points of other filesystems. Only their roots are labelled, if they have no label.
func (r *Root) Label(c selinux.Config, volumes ...string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.labels = &labels{config: c}
	defer r.labels.forget()
	written := map[string]*entry{}
	for _, e := range r.order {
		written[e.resolved] = e
	}
	err := r.labelUpper("/", written, volumes)
	for _, point := range volumes {
		if f, err := r.live.inspect(point); err == nil && (f.label == "" || strings.Contains(f.label, ":unlabeled_t")) {
			_, err := r.relabel(point, nil)
			if err != nil && !errors.Is(err, unix.EROFS) && !errors.Is(err, unix.ENOTSUP) { // these cannot store a label
				r.labels.refused++
			}
		}
	}
	if r.unpacked != nil {
		r.unpacked.copied = time.Now() // a label changes ctime
	}
	return err
}

// labelUpper labels a file of the upper layer, and all below it but volumes.
func (r *Root) labelUpper(resolved string, written map[string]*entry, volumes []string) error {
	if slices.Contains(volumes, resolved) {
		return nil
	}
	kind, err := r.relabel(resolved, written[resolved])
	if err != nil {
		return fmt.Errorf("label %s: %w", resolved, err)
	}
	if kind != unix.S_IFDIR {
		return nil
	}
	names, err := r.upper.names(resolved)
	if err != nil {
		return fmt.Errorf("list %s: %w", resolved, err)
	}
	for _, name := range names {
		if err := r.labelUpper(path.Join(resolved, name), written, volumes); err != nil {
			return err
		}
	}
	return nil
}

// relabel labels a file, whose entry may be nil, and returns its kind. It goes through the overlayfs, which keeps a
// copy of each label.
func (r *Root) relabel(resolved string, e *entry) (kind uint32, err error) {
	p, err := r.live.find(resolved, nil)
	if err != nil {
		return 0, err
	}
	defer p.close()
	f, err := p.inspect()
	if err != nil || f.kind == 0 { // a whiteout
		return 0, err
	}
	if e != nil {
		xattrs, _ := fleet.ParseXattrs(e.Xattrs) // it has been written with them
		if label := xattrs[labelAttribute]; label != "" {
			_ = unix.Lsetxattr(p.path(), labelAttribute, []byte(label), 0) // one that the policy refuses shows as drift
			return f.kind, nil
		}
	}
	if e == nil && r.unpacked != nil {
		if inImage, err := r.image.inspect(resolved); err == nil && inImage.kind == f.kind && inImage.label != "" {
			if unix.Lsetxattr(p.path(), labelAttribute, []byte(inImage.label), 0) != nil {
				r.labels.refused++
			}
			return f.kind, nil
		}
	}
	label, err := r.policyLabel(resolved, f.kind)
	if err != nil || label == "" {
		return f.kind, err
	}
	if err := unix.Lsetxattr(p.path(), labelAttribute, []byte(label), 0); err != nil {
		return 0, fmt.Errorf("%s: %w", label, err)
	}
	if e != nil {
		e.checked = false
		e.want.label, err = p.xattr(labelAttribute) // the kernel may spell it differently
	}
	return f.kind, err
}

// policyLabel returns the label that the policy gives a file, and "" before Label.
func (r *Root) policyLabel(resolved string, kind uint32) (_ string, err error) {
	l := r.labels
	if l == nil {
		return "", nil
	}
	if l.contexts == nil {
		l.contexts, err = l.config.LoadContexts(func(name string) ([]byte, error) {
			if e := r.entries[name]; e != nil && e.Type == "" && !e.written {
				return e.Content, nil // rules count for the files that come with them
			}
			return r.ReadFile(name)
		})
		if err != nil {
			return "", err
		}
	}
	var mode fs.FileMode // overlays have no other kinds than these three
	switch kind {
	case unix.S_IFDIR:
		mode = fs.ModeDir
	case unix.S_IFLNK:
		mode = fs.ModeSymlink
	}
	return l.contexts.Label(resolved, mode), nil
}

// forget ends a batch of writes. l may be nil.
func (l *labels) forget() {
	if l != nil {
		l.contexts = nil
	}
}
