package overlaydir

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/overlay"
)

// The names in a directory of configuration:
//
//	site.yaml                           nodes, profiles, networks and the cluster
//	overlays/NAME/samara-overlay.yaml   config.OverlayAttributes; without it, the directory is no overlay
//	overlays/NAME/rootfs/               files and links
//	overlays/NAME/contents/             files that cannot be at their paths, such as a .gitignore
//	.samara-export                      the names and checksums of the files that the last export wrote
//	.samara-saved/NUMBER/               edited files that an export has replaced
const (
	configurationName = "site.yaml"
	overlaysName      = "overlays"
	attributesName    = "samara-overlay.yaml"
	contentsName      = "contents"
	manifestName      = ".samara-export"
	savedName         = ".samara-saved"
)

// A Declared is an overlay in a directory of configuration. The directory says all about it: of the attributes on
// disk only the executable bit counts, which git keeps.
type Declared struct {
	Name, Dir         string
	Comment, OnChange string
	Warewulf          *string // Load makes it nil if it is and was empty: older controllers refuse the field
	Files             []File  // set by Load

	tree Tree                         // with the attributes that nodes get, and without parent directories
	disk map[string]fleet.Permissions // of the files without attributes: their modes on disk, without the umask
	at   map[string]config.Position   // of the files that have attributes
}

// IsDeclared reports whether dir is an overlay in the form of an export.
func IsDeclared(dir string) bool {
	_, err := os.Lstat(filepath.Join(dir, attributesName))
	return err == nil
}

// Find scans the overlays of a directory of configuration, without reading their files. It warns of directories that
// look like overlays and are none.
func Find(dir string) (all []*Declared, warnings []string, err error) {
	dir = filepath.Join(dir, overlaysName)
	if info, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
		return nil, nil, nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, []string{fmt.Sprintf("no overlays are applied: %v", err)}, nil
	}
	var others []string
	for _, e := range entries {
		sub := filepath.Join(dir, e.Name())
		if !IsDeclared(sub) {
			if e.IsDir() && e.Name()[0] != '.' {
				others = append(others, sub)
			}
			continue
		}
		d, err := Declare(sub, e.Name())
		if err != nil {
			return nil, nil, err
		}
		all = append(all, d)
	}
	if len(all) == 0 { // the directory may be for another program
		others = slices.DeleteFunc(others, func(sub string) bool { return Root(sub) == sub })
	}
	if len(others) > 0 {
		warnings = append(warnings, fmt.Sprintf("not applied: %s; an overlay has its files in %s, and a file %s, "+
			"which may be empty", someOf(others), treeName, attributesName))
	}
	return all, warnings, nil
}

// Declare scans the overlay in dir, for which IsDeclared is true, without reading its files.
func Declare(dir, name string) (*Declared, error) {
	if err := fleet.CheckLabel("overlay", name); err != nil {
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	file := filepath.Join(dir, attributesName)
	text, err := readRegular(file, fleet.OverlayFile{})
	if err != nil {
		return nil, err
	}
	attributes, err := config.ParseOverlay(config.File{Name: file, Data: text})
	if err != nil {
		return nil, err
	}
	found := &Tree{}
	if root := Root(dir); root != dir { // git has no empty directories
		if found, err = Scan(root, Filter{}); err != nil {
			return nil, err
		}
	}
	d := &Declared{Name: name, Dir: dir}
	d.Comment, d.OnChange, d.Warewulf = attributes.Comment, attributes.OnChange, &attributes.Warewulf
	d.disk, d.at, d.tree.leftOut = map[string]fleet.Permissions{}, map[string]config.Position{}, found.leftOut
	return d, d.combine(found, attributes.Files)
}

// combine sets d.tree to the files on disk and those that have attributes.
func (d *Declared) combine(found *Tree, attributes []config.FileAttributes) error {
	onDisk := map[string]entry{}
	for _, e := range found.entries {
		onDisk[e.Path] = e
	}
	for _, a := range attributes {
		d.at[a.Path] = a.Position
		e, err := d.withAttributes(onDisk[a.Path], a)
		if err != nil {
			return fmt.Errorf("%s: %s: %w", a.Position, a.Path, err)
		}
		if err := d.tree.append(e); err != nil {
			return err
		}
	}
	umask := umaskOf(mapEntries(found.entries))
	for _, e := range found.entries {
		if _, listed := d.at[e.Path]; listed || e.Type == fleet.TypeDirectory && !e.empty {
			continue
		}
		d.disk[e.Path] = e.Mode | umask
		if err := d.tree.append(asInGit(e)); err != nil {
			return err
		}
	}
	return nil
}

// asInGit returns an entry with only what git keeps of it.
func asInGit(e entry) entry {
	f := fleet.OverlayFile{Path: e.Path, Type: e.Type, Target: e.Target, Size: e.Size}
	if f.Implicit = e.Type == fleet.TypeDirectory; e.Type == "" && e.Mode&ownerExec != 0 {
		f.Mode = executableMode
	}
	e.OverlayFile = f
	return e
}

// withAttributes returns the file that attributes describe. e is what the tree has at its path, or zero.
func (d *Declared) withAttributes(e entry, a config.FileAttributes) (_ entry, err error) {
	if a.From != "" {
		if !filepath.IsLocal(a.From) || e.name != "" {
			return e, invalidf("from: want a file below %s, and nothing at this path in %s", d.Dir, treeName)
		}
		if e, err = statEntry(filepath.Join(d.Dir, a.From), a.Path); err != nil {
			return e, err
		}
	}
	switch {
	case e.name == "" && a.Type == "":
		return e, invalidf("%s has no such file; add it, or remove these lines", filepath.Join(d.Dir, treeName))
	case e.name == "" || a.Type != "" && e.Type == fleet.TypeDirectory: // it may hold other files
		return entry{File: File{OverlayFile: a.OverlayFile}, name: a.Position.String()}, nil
	case a.Type != "" && a.Type != e.Type:
		return e, invalidf("it has the type %s, and %s is something else; remove one of them", a.Type, e.name)
	}
	e = asInGit(e)
	e.modeListed = a.Mode != 0
	a.Type, a.Size, a.Mode, a.Target = e.Type, e.Size, cmp.Or(a.Mode, e.Mode), cmp.Or(a.Target, e.Target)
	e.OverlayFile = a.OverlayFile
	return e, nil
}

// Where returns where the file is defined that a field of the overlay is about, as fleet.Refusal names it.
func (d *Declared) Where(field string) config.Position {
	for _, e := range d.tree.entries {
		if FieldOf(e.Path) == field {
			return cmp.Or(d.at[e.Path], config.Position{File: e.name})
		}
	}
	return config.Position{File: d.Dir}
}

// FieldOf returns the field of an overlay that has the file at a path.
func FieldOf(at string) string { return fleet.FieldPath(fleet.Field{Path: "files.*"}, at) }

// Load reads the files of overlays for one change, and returns what the user should know. present are the site's
// files of the cluster's overlays, by name. If the contents are too large for one change, those that the cluster has
// are left out.
func Load(all []*Declared, present map[string]fleet.Overlay) (warnings []string, err error) {
	var total, brought int64
	for _, d := range all {
		total += d.tree.size
	}
	for _, d := range all {
		n := notes{}
		for _, at := range d.tree.leftOut {
			if filepath.Base(at) != ".gitkeep" {
				n.add(noteLeftOut, at)
			}
		}
		if d.Warewulf != nil && *d.Warewulf == "" && present[d.Name].Warewulf == "" {
			d.Warewulf = nil
		}
		d.Files = nil
		for _, e := range d.tree.entries {
			old, _ := present[d.Name].File(e.Path)
			f, err := load(e, old, total > MaxContents)
			if err != nil {
				return nil, err
			}
			if brought += int64(len(f.Content)); brought > MaxContents {
				return nil, invalidf("%s: with it one change brings more than %d MiB of new files; "+
					"first: samara overlay import %s %s", e.name, MaxContents>>20,
					phrase.ShellPath(d.Dir), phrase.ShellWord(d.Name))
			}
			if d.opens(f.OverlayFile, present[d.Name]) {
				n.add(noteDeclared, f.Path)
			}
			n.addFlaw(f.Path, f.Content, present[d.Name])
			d.Files = append(d.Files, f)
		}
		warnings = append(warnings, n.texts(d.Name)...)
	}
	return warnings, nil
}

// LoadEach is Load without a cluster. One change need not have room for all overlays, since the cluster may have their
// contents already.
func LoadEach(all []*Declared) (warnings []string, err error) {
	for _, d := range all {
		more, err := Load([]*Declared{d}, nil)
		if err != nil {
			return nil, err
		}
		warnings = append(warnings, more...)
	}
	return warnings, nil
}

// load reads a file that replaces old. With reuse, a content that old has is not kept in memory.
func load(e entry, old fleet.OverlayFile, reuse bool) (f File, err error) {
	f.OverlayFile, f.Size = e.OverlayFile, 0
	if old.Path != "" && old.Type == f.Type && Mode(old) == Mode(f.OverlayFile) {
		f.Mode = old.Mode // 0644 and no mode are the same to nodes
	}
	if f.Type != "" {
		return f, nil
	}
	f.Content, err = readRegular(e.name, e.OverlayFile)
	switch {
	case !overlay.SecretUseOf(f.OverlayFile, f.Content).Any():
	case e.modeListed:
		f.Mode = e.Mode // for a secret, 0644 is a choice
	case old.Path == "" || f.Mode != old.Mode:
		f.Mode = overlay.Private(f.Mode)
	}
	if reuse && sha256.Sum256(f.Content) == old.Digest {
		f.Content, f.Digest, f.Size = nil, old.Digest, old.Size
	}
	return f, err
}

// opens reports whether f has a default mode that lets more users read it than could read the file that it replaces,
// or can read the new file on disk.
func (d *Declared) opens(f fleet.OverlayFile, present fleet.Overlay) bool {
	before, unlisted := d.disk[f.Path]
	if old, known := Predecessor(present, f.Path); known && old.Type == "" {
		before = Mode(old)
	}
	return unlisted && f.Type == "" && before&othersRead == 0 && Mode(f)&othersRead != 0
}
