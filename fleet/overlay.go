package fleet

import (
	"encoding/base64"
	"fmt"
	"iter"
	"maps"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// An Overlay is a named tree of files, links and templates that is applied on top of the images of nodes. It replaces files of an
// overlay of the same name that comes with Samara one by one.
type Overlay struct {
	Name     string        `json:"name"`
	Comment  string        `json:"comment,omitempty" doc:"free text"`
	OnChange string        `json:"on_change,omitempty" redact:"command" doc:"command that a running node runs after files of the overlay have changed"` //nolint:lll // a tag cannot be folded
	Files    []OverlayFile `json:"files,omitempty"`
	Changed  time.Time     `json:"changed,omitzero"` // when it was changed last
	Revision Revision      `json:"revision,omitempty"`

	Warewulf string `json:"warewulf,omitempty" since:"8" doc:"release of Warewulf that its templates are written for"`
}

// An OverlayFile is one file, directory or symbolic link of an Overlay. Its content is a blob, which controllers replicate among
// themselves and which is in no swarm.
type OverlayFile struct {
	Path   string      `json:"path"` // absolute, as on the node; that of a template ends with TemplateSuffix
	Type   FileType    `json:"type,omitempty" doc:"directory, link or absent; default: a regular file"`
	Mode   Permissions `json:"mode,omitempty" doc:"permissions, octal; default: 0644, or 0755 for a directory"`
	Owner  string      `json:"owner,omitempty" doc:"user on the node, by name or number; default: root"`
	Group  string      `json:"group,omitempty" doc:"group on the node, by name or number; default: root"`
	Target string      `json:"target,omitempty" doc:"what a link points to"`
	Xattrs string      `json:"xattrs,omitempty" doc:"extended attributes, as getfattr --dump --encoding=base64 prints them"`
	Digest Digest      `json:"digest,omitzero" doc:"SHA-256 of the content"`
	Size   int64       `json:"size,omitempty" doc:"bytes of the content"`

	Implicit bool `json:"implicit,omitempty" since:"2" doc:"a directory keeps its attributes if the image has it"`
}

// TemplateSuffix ends the path of a template, as in Warewulf. The file on the node has the path without it.
const TemplateSuffix = ".ww"

// A FileType is the type of an OverlayFile or a NodeFile. "" is a regular file.
type FileType string

// The other types.
const (
	TypeDirectory FileType = "directory"
	TypeLink      FileType = "link"

	// TypeAbsent removes what the image or an earlier overlay has at that path. At the path of a template it leaves the node as it is, and
	// replaces the template of Samara's overlay of the same name.
	TypeAbsent FileType = "absent"
)

// Permissions are the lower 12 bits of a file's mode: rwx for three classes, and setuid, setgid and sticky.
type Permissions uint32

// ParsePermissions reads octal digits, such as 0644.
func ParsePermissions(s string) (Permissions, error) {
	n, err := strconv.ParseUint(s, 8, 32)
	if err != nil || n > 0o7777 {
		return 0, fmt.Errorf("%w permissions %.20q: want octal digits such as 0644", ErrInvalid, s)
	}
	return Permissions(n), nil
}

// String returns four octal digits.
func (p Permissions) String() string { return fmt.Sprintf("%04o", uint32(p)) }

// MarshalText writes the form of String.
func (p Permissions) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText reads what ParsePermissions reads.
func (p *Permissions) UnmarshalText(b []byte) error {
	got, err := ParsePermissions(string(b))
	*p = got
	return err
}

// Limits on overlays.
const (
	MaxOverlayFiles   = 4096     // of one overlay
	MaxOverlayContent = 16 << 20 // bytes of one file
	MaxTemplate       = 1 << 20  // bytes of one template
	MaxFilePath       = 1024     // bytes
	maxOnChange       = 1024     // bytes
	maxOwner          = 32       // characters, as useradd(8) allows
	maxXattrs         = 8 << 10  // bytes of OverlayFile.Xattrs
	maxOverlayObjects = 1000
)

// IsTemplate reports whether f is rendered for each node.
func (f OverlayFile) IsTemplate() bool {
	return f.Type == "" && strings.HasSuffix(f.Path, TemplateSuffix)
}

// Content returns the blob with f's content. It is zero for directories and links, and for empty files.
func (f OverlayFile) Content() Blob { return Blob{Digest: f.Digest, Size: f.Size} }

// File returns the file of o with that path.
func (o Overlay) File(name string) (OverlayFile, bool) {
	i, found := slices.BinarySearchFunc(o.Files, name, func(f OverlayFile, name string) int { return strings.Compare(f.Path, name) })
	if !found {
		return OverlayFile{}, false
	}
	return o.Files[i], true
}

// CheckFilePath reports why s cannot be the path of a file on a node: it must be absolute and clean, and is at most MaxFilePath
// bytes without control characters.
func CheckFilePath(s string) error {
	if len(s) > MaxFilePath || s == "/" || !path.IsAbs(s) || path.Clean(s) != s || hasControl(s) {
		return fmt.Errorf("%w path %.100q: want an absolute one without \"..\", such as /etc/motd", ErrInvalid, s)
	}
	return nil
}

// check validates o without the rest of the state.
func (o Overlay) check() error {
	if err := CheckLabel("overlay", o.Name); err != nil {
		return err
	}
	if err := checkText("comment", o.Comment, 1024); err != nil {
		return inField("comment", err)
	}
	if err := checkText("command", o.OnChange, maxOnChange); err != nil {
		return inField("on_change", err)
	}
	if !slices.Contains([]string{"", "4.3", "4.4", "4.5", "4.6", "4.7"}, o.Warewulf) {
		return inField("warewulf", fmt.Errorf("%w release %.20q: want 4.3, 4.4, 4.5, 4.6 or 4.7", ErrInvalid, o.Warewulf))
	}
	if len(o.Files) > MaxOverlayFiles {
		return inField("files", fmt.Errorf("%w list: %d files, at most %d in one overlay", ErrInvalid, len(o.Files), MaxOverlayFiles))
	}
	for i, f := range o.Files { // which are sorted by path
		err := f.check()
		if err == nil && i > 0 && o.Files[i-1].Path == f.Path {
			err = fmt.Errorf("%w file: it is there twice", ErrInvalid)
		}
		if above, ok := o.File(path.Dir(f.Path)); err == nil && ok && above.Type == "" {
			err = fmt.Errorf("%w file: %s is a file, not a directory", ErrInvalid, above.Path)
		}
		if err != nil {
			return inField("files."+pathKey(f.Path), err)
		}
	}
	return nil
}

func (f OverlayFile) check() error {
	if err := CheckFilePath(f.Path); err != nil {
		return err
	}
	for _, name := range []string{f.Owner, f.Group} {
		if len(name) > maxOwner || strings.ContainsAny(name, ": /") || hasControl(name) {
			return fmt.Errorf("%w owner %.40q: want the name or the number of a user or group", ErrInvalid, name)
		}
	}
	if _, err := ParseXattrs(f.Xattrs); err != nil {
		return err
	}
	if len(f.Xattrs) > maxXattrs || f.Xattrs != "" && f.Type == TypeLink {
		return fmt.Errorf("%w attributes: at most %d bytes, and none of links", ErrInvalid, maxXattrs)
	}
	if f.Implicit && f.Type != TypeDirectory {
		return fmt.Errorf("%w file: only a directory can be implicit", ErrInvalid)
	}
	limit := int64(MaxOverlayContent)
	if f.IsTemplate() {
		limit = MaxTemplate
	}
	switch f.Type {
	case "":
		if f.Digest.IsZero() != (f.Size == 0) || f.Size < 0 || f.Size > limit {
			return fmt.Errorf("%w file: %d bytes, at most %d", ErrInvalid, f.Size, limit)
		}
	case TypeLink:
		if f.Target == "" || len(f.Target) > MaxFilePath || hasControl(f.Target) {
			return fmt.Errorf("%w link: want a target", ErrInvalid)
		}
	case TypeDirectory, TypeAbsent:
	default:
		return fmt.Errorf("%w type %.20q of a file: want directory, link or absent, or none", ErrInvalid, string(f.Type))
	}
	if f.Type != TypeLink && f.Target != "" || f.Type != "" && f.Size != 0 || f.Mode > 0o7777 {
		return fmt.Errorf("%w file: only links have a target, only regular files a content, and a mode has 12 bits", ErrInvalid)
	}
	return nil
}

// FormatXattrs returns extended attributes as text: a line NAME=0sBASE64 for each, by name.
func FormatXattrs(all map[string]string) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(all)) {
		b.WriteString(name + "=0s" + base64.StdEncoding.EncodeToString([]byte(all[name])) + "\n")
	}
	return b.String()
}

// ParseXattrs reads the text of FormatXattrs.
func ParseXattrs(text string) (map[string]string, error) {
	all := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, ok := strings.Cut(strings.TrimSuffix(line, "\n"), "=0s")
		content, err := base64.StdEncoding.DecodeString(value)
		if !ok || err != nil || !strings.Contains(name, ".") || hasControl(name) {
			return nil, fmt.Errorf("%w attribute %.60q: want NAME=0sBASE64, such as user.origin=0sc2l0ZQ==", ErrInvalid, line)
		}
		all[name] = string(content)
	}
	return all, nil
}

// normalize gives o the one form that all overlays with the same files have.
func (o *Overlay) normalize() { overlayFields.normalize(reflect.ValueOf(o).Elem()) }

// same reports whether two normalized overlays have the same files, whenever they were written.
func (o Overlay) same(other Overlay) bool {
	return o.Name == other.Name && o.Comment == other.Comment && o.OnChange == other.OnChange &&
		slices.Equal(o.Files, other.Files) && o.Warewulf == other.Warewulf
}

// Overlay returns the overlay of the state with that name.
func (s State) Overlay(name string) (Overlay, bool) { return found(s.overlays, name) }

// Overlays yields all overlays of the state, sorted by name. Those that come with Samara and were not changed are not in a state.
func (s State) Overlays() iter.Seq[Overlay] { return values(s.overlays) }

// AllShippedOverlays returns the sorted names of the overlays that come with this release. New names begin with
// "samara.", because a site may have an overlay of its own with a plain name such as "syslog".
func AllShippedOverlays() []string {
	later := []string{"samara.kdump", "samara.known_hosts", KubernetesOverlay, "samara.syslog"}
	all := slices.Concat(ShippedOverlays[:], later)
	slices.Sort(all)
	return all
}

// ShippedOverlays are those of AllShippedOverlays that came with format 9. The length is part of the released type.
var ShippedOverlays = [...]string{
	"NetworkManager", "chrony", "cloud-init", "fstab", "hostname", "hosts", "ifcfg", "ifupdown", "issue", "localtime", "mig", "munge", "netplan", "resolv",
	"slurm", "ssh.authorized_keys", "ssh.host_keys", "syncuser", "systemd.mount", "systemd.netname", "systemd.networkd", "systemd.swap",
	"systemd.timesyncd", "udev.netname", "wicked",
}

// Overlays that every node has before those of its settings, unless one of its lists has "~NAME". They write nothing
// for a node without settings for them.
var (
	DefaultSystemOverlays  = [...]string{"hostname", "ssh.host_keys", "ssh.authorized_keys", "resolv", "NetworkManager", "systemd.networkd", "netplan", "cloud-init"}
	DefaultRuntimeOverlays = [...]string{"hosts", "fstab", "localtime", "chrony", "systemd.timesyncd"}
)

func isDefaultOverlay(name string) bool {
	return slices.Contains(DefaultSystemOverlays[:], name) || slices.Contains(DefaultRuntimeOverlays[:], name)
}

// OverlayContents yields the contents of all overlays, and those that a Rollback needs. It may yield one several times.
func (s State) OverlayContents() iter.Seq[Blob] {
	return func(yield func(Blob) bool) {
		contents := func(o *Overlay) bool {
			for _, f := range o.Files {
				if f.Size > 0 && !yield(f.Content()) {
					return false
				}
			}
			return true
		}
		for o := range s.overlays.all() {
			if !contents(o) {
				return
			}
		}
		for r := range s.history.records.all() {
			for _, c := range r.Changed {
				if c.Before.Overlay != nil && !contents(c.Before.Overlay) {
					return
				}
			}
		}
	}
}

// putOverlays stores overlays. New contents must be held by a majority of the controllers.
func (e *editor) putOverlays(puts []Object) error {
	var known map[Digest]bool
	for _, put := range puts {
		if put.Overlay == nil {
			continue
		}
		o := *put.Overlay
		o.Files = slices.Clone(o.Files)
		o.normalize()
		if err := o.check(); err != nil {
			return inObject(put.Ref(), err)
		}
		if old, ok := e.Overlay(o.Name); ok && old.same(o) {
			continue
		}
		if known == nil {
			known = map[Digest]bool{}
			for b := range e.before.OverlayContents() {
				known[b.Digest] = true
			}
		}
		if slices.ContainsFunc(o.Files, func(f OverlayFile) bool { return f.Size > 0 && !known[f.Digest] }) {
			if err := e.checkHolders("overlay "+o.Name, e.holders); err != nil {
				return err
			}
		}
		e.State = e.storeOverlay(o, e.at, e.rev)
	}
	if n := e.overlays.len(); n > maxOverlayObjects {
		return fmt.Errorf("%w change: %d overlays, at most %d", ErrInvalid, n, maxOverlayObjects)
	}
	return nil
}

func (s State) storeOverlay(o Overlay, at time.Time, rev Revision) State {
	o.Changed, o.Revision = at.UTC(), rev
	s = s.recordBefore(Ref{ObjectOverlay, o.Name})
	s.overlays = s.overlays.put([]byte(o.Name), &o)
	return s
}

func (s State) deleteOverlay(name string) State {
	s = s.recordBefore(Ref{ObjectOverlay, name})
	s.overlays = s.overlays.drop([]byte(name))
	return s
}
