package overlay

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/slurm"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/image/userdb"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Failure is something wrong with the files of a node.
type Failure struct {
	Node    string `json:"node"`
	Overlay string `json:"overlay,omitempty"`
	Path    string `json:"path,omitempty"` // of the template
	Reason  string `json:"reason"`         // with the line, and what the template reads there
	Level   Level  `json:"level,omitempty"`

	// Unavailable means that this controller cannot tell, since it lacks an image or the content of a file.
	Unavailable bool `json:"unavailable,omitempty"`
	// Secret means that a template of the site has read a secret before it failed, so that Reason may quote it.
	Secret bool `json:"-"`
	// Flaw means that the rules for images have found it, in the node's image with its overlays.
	Flaw bool `json:"-"`
	// Exposes means that all users of the node can read a secret in the template's files.
	Exposes bool `json:"-"`
}

// A Level is how much a Failure harms a node.
type Level string

// The levels.
const (
	Fatal   Level = ""        // the node cannot have its files, so it does not boot
	Wrong   Level = "wrong"   // it has its files, but one is wrong or missing
	Waiting Level = "waiting" // likewise, until a secret file is set
	Warning Level = "warning" // it has its files, and they may be as intended
)

func (f *Failure) Error() string {
	if f.Overlay == "" {
		return f.Reason
	}
	return fmt.Sprintf("node %s: overlay %s: %s", f.Node, f.Overlay, f.Reason)
}

// Public returns f for those who may not read secrets.
func (f Failure) Public() Failure {
	if f.Secret {
		f.Reason = f.Path + " fails after it has read a secret, so only operators see why"
	}
	return f
}

// failureOf returns an error of a node's rendering as a fatal Failure.
func failureOf(node string, err error) *Failure {
	if f := (*Failure)(nil); errors.As(err, &f) {
		return f
	}
	return &Failure{Node: node, Reason: err.Error(), Unavailable: errors.Is(err, fleet.ErrUnavailable)}
}

// Check returns all that is wrong with the files of a node's next boot. If only is not nil, it renders just the
// templates of those overlays. The error is a *MissingFile, or says that there is no such node.
//
// A node without the setting arch may turn out to have the other architecture of its image. What is wrong only for
// that one is a warning.
func (r *Renderer) Check(node string, only []string) ([]*Failure, error) {
	n, of, err := r.root(node, fleet.ImageRef{})
	if err != nil {
		return nil, err
	}
	failures, err := r.check(n, of, only)
	img, _ := r.site.State.Image(of.image.Name)
	if err != nil || img.OtherCurrent == 0 {
		return failures, err
	}
	if configured, _ := r.site.resolve(node); configured.Arch != "" {
		return failures, nil
	}
	other := fleet.ImageRef{Name: img.Name, Version: img.OtherCurrent}
	if img.CurrentVersion().Arch != n.Arch {
		other.Version = img.Current
	}
	n, of, _ = r.root(node, other) // the node exists
	more, err := r.check(n, of, only)
	for _, f := range more {
		if !slices.ContainsFunc(failures, func(o *Failure) bool { return o.What() == f.What() }) {
			f.Level, f.Reason = Warning, fmt.Sprintf("on %s machines: %s", n.Arch, f.Reason)
			failures = append(failures, f)
		}
	}
	return failures, err
}

// check is Check for one image version.
func (r *Renderer) check(n fleet.Node, of *root, only []string) (_ []*Failure, err error) {
	if n.BootsLocally() { // it gets no files
		return nil, nil
	}
	node := n.Name
	of.checking = true
	var failures []*Failure
	add := func(f *Failure) { // templates of one overlay often read the same setting
		if !slices.ContainsFunc(failures, func(o *Failure) bool { return o.What() == f.What() }) {
			failures = append(failures, f)
		}
	}
	uses := overlaysOf(n, r.site.State.OverlayVersion())
	shape := append(make([]byte, 0, 1024), of.image.String()...)
	for _, use := range uses {
		o, exists := r.overlay(use.name)
		if !exists || only != nil && !slices.Contains(only, use.name) {
			continue
		}
		shape = strconv.AppendBool(append(shape, use.name...), use.named)
		for _, f := range o.templates {
			result := r.template(o, f, of)
			if result.err != nil {
				if errors.As(result.err, new(*MissingFile)) {
					return nil, result.err
				}
				add(result.failure(node, o, f))
			}
			for _, n := range result.notes {
				add(&Failure{Node: node, Overlay: o.Name, Path: f.Path, Reason: n.text, Level: n.level})
			}
			if result.open {
				add(exposure(node, o.Name, f))
			}
			shape = append(shape, result.shape[:keyDigest]...)
		}
	}
	if only != nil || slices.ContainsFunc(failures, func(f *Failure) bool { return f.Level == Fatal }) {
		return failures, nil
	}
	ofTime, err := r.checkControllerTime(n, of, uses)
	if err != nil {
		return nil, err
	}
	failures = append(failures, ofTime...)
	found, checked := r.shapes[string(shape)]
	if !checked {
		if found, err = r.checkFiles(of, uses); err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(found, func(f Failure) bool { return f.Unavailable }) {
			r.shapes[string(shape)] = found
		}
	}
	for _, f := range found {
		f.Node = node
		failures = append(failures, &f)
	}
	return failures, nil
}

// The files in which the agent looks up owners.
const (
	usersFile  = "/etc/passwd"
	groupsFile = "/etc/group"
)

// shapeOf returns a digest of what checkFiles looks at in the files of one template. Most nodes differ only in
// contents, so checkFiles runs once for all of them.
func shapeOf(files []fleet.NodeFile) fleet.Digest {
	var b []byte
	for _, f := range files {
		b = append(append(b, f.Path...), 0)
		b = binary.AppendUvarint(append(b, f.Type...), uint64(len(f.Content))>>16)
		if rootfs.Inspects(f.Path) {
			b = strconv.AppendBool(append(b, f.Target...), len(f.Content) == 0)
		}
		if rootfs.InspectsRendered(f.Path) {
			b = append(b, f.Digest[:]...)
		}
		switch f.Path {
		case usersFile, groupsFile:
			b = append(b, f.Digest[:]...)
		case slurmConfFile:
			b = fmt.Append(b, slurm.Users(f.Content))
		}
	}
	return sha256.Sum256(b)
}

// checkFiles returns what is wrong with the files of a node taken together. Its templates render.
func (r *Renderer) checkFiles(of *root, uses []overlayUse) (found []Failure, err error) {
	all, named := map[string]fleet.NodeFile{}, map[string]bool{}
	for _, use := range uses {
		o, exists := r.overlay(use.name)
		if !exists {
			continue
		}
		files, err := r.files(o, of)
		if err != nil {
			return nil, err
		}
		for _, f := range files {
			if below := all[f.Path]; !use.named && named[below.Overlay] && below.Overlay != use.name &&
				f.Type != fleet.TypeDirectory {
				reason := fmt.Sprintf("%s is replaced by that of the default overlay %s; add ~%s to runtime_overlays, or let "+
					"the site's files win: samara overlay upgrade", f.Path, use.name, use.name)
				found = append(found, Failure{Overlay: below.Overlay, Path: f.Path, Reason: reason, Level: Wrong})
			}
			f.Overlay = use.name
			all[f.Path] = f
		}
		named[use.name] = use.named
	}
	size := int64(0)
	for _, name := range sortedKeys(all) {
		f := all[name]
		stored, _ := r.overlays[f.Overlay].File(name)
		size += max(int64(len(f.Content)), stored.Size)
		for dir := path.Dir(name); dir != "/" && f.Type != fleet.TypeAbsent; dir = path.Dir(dir) {
			if above, ok := all[dir]; ok && above.Type == "" {
				reason := fmt.Sprintf("%s needs the directory %s, but overlay %s has a file there", name, dir, above.Overlay)
				found = append(found, Failure{Overlay: f.Overlay, Path: name, Reason: reason})
			}
		}
	}
	if size > fleet.MaxNodeFiles {
		found = append(found, Failure{Reason: errNodeFiles.Error()})
	}
	owners, err := r.checkOwners(of, all)
	if err != nil {
		return nil, err
	}
	ofSlurm, err := r.checkSlurmUsers(of, all)
	if err != nil {
		return nil, err
	}
	flaws, err := r.checkFlaws(of, all)
	return slices.Concat(found, owners, ofSlurm, flaws), err
}

var errNodeFiles = fmt.Errorf("the overlays have more than %d MiB of files together; put large files into the image",
	fleet.MaxNodeFiles>>20)

// checkOwners returns the files whose owner or group the node will not know, so that its agent cannot write them.
func (r *Renderer) checkOwners(of *root, all map[string]fleet.NodeFile) (found []Failure, err error) {
	if of.image.IsZero() {
		return nil, nil // the change that gives it one is checked
	}
	for _, kind := range [...]struct {
		word, file string
		of         func(fleet.NodeFile) string
	}{
		{"user", usersFile, func(f fleet.NodeFile) string { return f.Owner }},
		{"group", groupsFile, func(f fleet.NodeFile) string { return f.Group }},
	} {
		var numbers map[string]uint32
		var source string
		for _, name := range sortedKeys(all) {
			f := all[name]
			owner := kind.of(f)
			if _, err := strconv.ParseUint(owner, 10, 32); err == nil || owner == "" || owner == "root" {
				continue
			}
			if source == "" {
				numbers, source, err = r.accounts(of, all, kind.file)
			}
			if errors.As(err, new(*MissingFile)) {
				return nil, err
			}
			if err != nil {
				reason := fmt.Sprintf("%s: its owner cannot be checked: %v", name, err)
				return []Failure{{Overlay: f.Overlay, Path: name, Reason: reason, Unavailable: true}}, nil
			}
			if number, known := numbers[owner]; !known {
				reason := fmt.Sprintf("%s: %s of %s has no %s %s; add it there, or give the file another owner%s",
					name, kind.file, source, kind.word, owner, phrase.Hint(owner, sortedKeys(numbers)))
				found = append(found, Failure{Overlay: f.Overlay, Path: name, Reason: reason})
			} else if number == userdb.Unassigned {
				reason := fmt.Sprintf("%s: the %s %s of sysusers.d gets its number only after nodes have written their "+
					"files; give it a free number there, or run in the image: systemd-sysusers", name, kind.word, owner)
				found = append(found, Failure{Overlay: f.Overlay, Path: name, Reason: reason})
			}
		}
	}
	return found, nil
}

// accounts returns the users or groups that a node will have, and where its /etc/passwd or /etc/group comes from.
func (r *Renderer) accounts(of *root, all map[string]fleet.NodeFile, file string) (map[string]uint32, string, error) {
	image, files, err := r.inspected(of, all)
	if err != nil {
		return nil, "", err
	}
	tree := withFiles(image, files)
	read := func(name string) ([]byte, error) { return tree.Read(name, rootfs.MaxInspected) }
	f, replaced := all[file]
	source := "overlay " + f.Overlay
	switch {
	case !replaced || f.Type == fleet.TypeLink:
		source = "image " + of.image.String()
		f.Content, err = of.imageFile(cmp.Or(f.Target, file))
	case f.Content == nil && !f.Digest.IsZero():
		f.Content, err = r.site.Content(f.Digest)
	}
	return userdb.Root{Glob: tree.Glob, Read: read}.Numbers(path.Base(file), string(f.Content)), source, err
}
