package overlaydir

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/textfile"
	"github.com/samara-hpc/samara/internal/overlay"
)

// Options say which attributes on disk are meant for nodes. They replace those that the overlay has.
type Options struct {
	Owners bool // the numbers of users and groups
	Modes  bool // modes exactly as they are
}

// The modes of files whose mode is not set.
const (
	fileMode       fleet.Permissions = 0o644
	executableMode fleet.Permissions = 0o755 // of directories, too
)

// Bits of a mode.
const (
	setID       fleet.Permissions = 0o6000
	sticky      fleet.Permissions = 0o1000
	sharedWrite fleet.Permissions = 0o022
	sharedRead  fleet.Permissions = 0o044
	othersRead  fleet.Permissions = 0o004
	readOrExec  fleet.Permissions = 0o555
	ownerExec   fleet.Permissions = 0o100
)

// Mode returns the mode that nodes give f; 0 for a link and for what is absent.
func Mode(f fleet.OverlayFile) fleet.Permissions {
	switch f.Type {
	case "":
		return cmp.Or(f.Mode, fileMode)
	case fleet.TypeDirectory:
		return cmp.Or(f.Mode, executableMode)
	}
	return 0
}

// Twin returns the path of the template that makes the file at a path, or of the file that the template there makes.
func Twin(at string) string {
	if made, isTemplate := strings.CutSuffix(at, fleet.TemplateSuffix); isTemplate {
		return made
	}
	return at + fleet.TemplateSuffix
}

// Predecessor returns the file or link of o that a new one at a path replaces: the one at that path, or its twin.
func Predecessor(o fleet.Overlay, at string) (fleet.OverlayFile, bool) {
	for _, name := range []string{at, Twin(at)} {
		if f, ok := o.File(name); ok && (f.Type == "" || f.Type == fleet.TypeLink) {
			return f, true
		}
	}
	return fleet.OverlayFile{}, false
}

// Directory returns the directory of o at a path, in the form in which chmod and chown store it: nodes apply its
// attributes even if their image has it. It may be a parent directory that o does not store.
func Directory(o fleet.Overlay, at string) (fleet.OverlayFile, bool) {
	f, stored := o.File(at)
	if !stored {
		f = fleet.OverlayFile{Path: at, Type: fleet.TypeDirectory}
	}
	f.Implicit = false
	f.Owner, f.Group = cmp.Or(f.Owner, "root"), cmp.Or(f.Group, "root") // which no import writes: see legacyDirectory
	return f, f.Type == fleet.TypeDirectory && (stored || len(below(o, at)) > 0)
}

// below returns the files of o that are below a directory.
func below(o fleet.Overlay, dir string) []fleet.OverlayFile {
	index := func(at string) int {
		i, _ := slices.BinarySearchFunc(o.Files, at, func(f fleet.OverlayFile, at string) int {
			return strings.Compare(f.Path, at)
		})
		return i
	}
	return o.Files[index(dir+"/"):index(dir+"0")] // "0" follows "/"
}

// standardDirectories are those of the Filesystem Hierarchy Standard that every image has. An import stores none of
// them as a parent, since agents of the first release would apply its attributes.
var standardDirectories = strings.Fields(`/bin /boot /etc /home /lib /lib64 /media /mnt /opt /root /run /sbin /srv
	/tmp /usr /usr/bin /usr/lib /usr/lib64 /usr/local /usr/local/bin /usr/local/etc /usr/local/lib /usr/local/sbin
	/usr/sbin /usr/share /var /var/cache /var/lib /var/log /var/spool /var/tmp`)

// An importer decides on the attributes of the files of one import.
type importer struct {
	Options
	tree    *Tree
	present fleet.Overlay
	umask   fleet.Permissions // of the tree
	legacy  legacyImport
	notes   notes
}

// Import returns the files that an overlay gets from t, which has been read, and what the user should know. present
// is the overlay as nodes get it, with only a name if it is new.
//
// A file that the overlay has keeps its owner, its extended attributes, and its mode if that is set. A new file belongs
// to root. It has its mode on disk, except that only its owner may write it; 0644 is stored as no mode, so that the
// file goes on following the disk. A new template that reads a secret is private, whatever the umask was. A directory
// is stored only if nodes would not make it by themselves, and then as implicit.
func (t *Tree) Import(present fleet.Overlay, o Options) (files []File, warnings []string) {
	i := importer{Options: o, tree: t, present: present, legacy: findLegacyImport(present, t), notes: notes{}}
	i.umask = umaskOf(mapEntries(t.entries))
	for _, e := range t.entries {
		if e.lostACL {
			i.notes.add(noteACL, e.Path)
		}
		if e.Type != fleet.TypeDirectory {
			files = append(files, File{i.file(e), e.Content})
			i.notes.addFlaw(e.Path, e.Content, present)
		} else if dir, stored := i.directory(e); stored {
			files = append(files, File{OverlayFile: dir})
		}
	}
	for _, at := range t.leftOut {
		i.notes.add(noteLeftOut, at)
	}
	return files, i.notes.texts(present.Name)
}

// KeepAbsent adds to the files of a whole overlay the absent ones of present that they do not replace, since a
// directory cannot name these.
func KeepAbsent(present fleet.Overlay, files []File) []File {
	for _, gone := range present.Files {
		if gone.Type == fleet.TypeAbsent && !slices.ContainsFunc(files, func(f File) bool {
			return f.Path == gone.Path || f.Path == Twin(gone.Path) || f.Type != fleet.TypeDirectory &&
				strings.HasPrefix(gone.Path, f.Path+"/")
		}) {
			files = append(files, File{OverlayFile: gone})
		}
	}
	return files
}

func mapEntries(entries []entry) []fleet.OverlayFile {
	files := make([]fleet.OverlayFile, len(entries))
	for i, e := range entries {
		files[i] = e.OverlayFile
	}
	return files
}

// umaskOf returns the bits for reading and searching that a tree seems to lack because of a umask: those that none
// of its files and directories has. Without a directory, a tree is too small to tell.
func umaskOf(files []fleet.OverlayFile) fleet.Permissions {
	if !slices.ContainsFunc(files, func(f fleet.OverlayFile) bool { return f.Type == fleet.TypeDirectory }) {
		return 0
	}
	var umask fleet.Permissions
	for _, class := range []fleet.Permissions{0o050, 0o005} { // group and others
		if !slices.ContainsFunc(files, func(f fleet.OverlayFile) bool { return Mode(f)&class != 0 }) {
			umask |= class
		}
	}
	return umask
}

// file returns the attributes of a file or link.
func (i *importer) file(e entry) fleet.OverlayFile {
	old, known := Predecessor(i.present, e.Path)
	if known {
		old = i.legacy.cure(old, e, i.notes)
	}
	f := fleet.OverlayFile{Path: e.Path, Type: e.Type, Target: e.Target, Owner: old.Owner, Group: old.Group}
	if i.Owners {
		f.Owner, f.Group = e.Owner, e.Group
	} else if !known && e.Owner != "" && e.Owner != strconv.Itoa(os.Geteuid()) {
		i.notes.add(noteOwner, e.Path)
	}
	if e.Type == "" {
		f.Mode, f.Xattrs = i.mode(e, old, known && old.Type == ""), i.xattrs(old, e)
	}
	return f
}

// mode returns the mode of a regular file, which replaces old if that is known.
func (i *importer) mode(e entry, old fleet.OverlayFile, known bool) fleet.Permissions {
	if e.Mode == 0 { // a stream has none
		return old.Mode
	}
	mode := e.Mode
	if mode&setID != 0 && !i.Owners && e.Owner+e.Group != "" { // it would run as root
		if mode &^= setID; old.Mode&setID == 0 {
			i.notes.add(noteSetID, e.Path)
		}
	}
	if i.Modes {
		return mode
	}
	hasSecret := overlay.SecretUseOf(e.OverlayFile, e.Content).Any()
	if known && old.Mode != 0 {
		isPrivate := hasSecret && old.Mode&othersRead == 0
		if (mode^old.Mode)&readOrExec&^i.umask != 0 && !isPrivate {
			i.notes.add(noteKept, fmt.Sprintf("%s (%s, not %s)", e.Path, old.Mode, e.Mode))
		}
		return old.Mode
	}
	if lacking := sharedRead &^ mode; known && lacking != 0 && lacking&^i.umask == 0 {
		i.notes.add(noteUmask, e.Path)
		if mode |= sharedRead; mode&ownerExec != 0 {
			mode |= executableMode
		}
	}
	if hasSecret && (!known || mode&^sharedWrite != fileMode) { // otherwise the controller compares the versions
		return overlay.Private(mode)
	}
	if !known && mode&sharedWrite != 0 {
		i.notes.add(noteWritable, e.Path)
	}
	if mode &^= sharedWrite; mode == fileMode {
		return 0
	}
	return mode
}

// xattrs returns the extended attributes of old, with those on disk added. It leaves out the label that all files of
// the checkout have, such as user_home_t, since nodes' services may not read such files.
func (i *importer) xattrs(old fleet.OverlayFile, e entry) string {
	all := map[string]string{}
	for _, text := range []string{old.Xattrs, e.Xattrs} {
		some, _ := fleet.ParseXattrs(text) // FormatXattrs wrote it
		if some[selinuxLabel] == i.tree.label {
			delete(some, selinuxLabel)
		}
		maps.Copy(all, some)
	}
	return fleet.FormatXattrs(all)
}

// directory returns the attributes of a directory, and whether the overlay stores it.
func (i *importer) directory(e entry) (dir fleet.OverlayFile, stored bool) {
	old, known := i.present.File(e.Path)
	if !known || old.Type != fleet.TypeDirectory {
		old = fleet.OverlayFile{}
	} else if !old.Implicit {
		if old, known = i.legacy.cureDirectory(old, e, i.notes); known {
			return old, true
		}
	}
	dir = fleet.OverlayFile{Path: e.Path, Type: e.Type, Implicit: true, Mode: e.Mode, Xattrs: i.xattrs(old, e)}
	if dir.Owner, dir.Group = old.Owner, old.Group; i.Owners {
		dir.Owner, dir.Group = e.Owner, e.Group
	}
	switch {
	case i.Modes:
	case old.Mode != 0 && old.Mode != executableMode:
		dir.Mode = old.Mode
	case e.Mode&sticky == 0: // a checkout that a group shares has setgid on all directories
		dir.Mode = (e.Mode | i.umask) &^ (sharedWrite | setID)
	}
	owned := dir.Owner+dir.Group != ""
	if !e.empty && slices.Contains(standardDirectories, e.Path) {
		if owned {
			i.notes.add(noteImplicit, e.Path)
		}
		return dir, false
	}
	if dir.Mode == executableMode && !owned && dir.Xattrs == "" {
		return dir, e.empty
	}
	if dir != old {
		i.notes.add(noteImplicit, fmt.Sprintf("%s (%s)", e.Path, dir.Mode))
	}
	return dir, true
}

// A note is the format of a warning. Its arguments are some files and the name of the overlay.
type note string

const (
	chmodHint = "; to change that: samara overlay chmod %[2]s PATH MODE"

	noteOwner note = "owners on disk are not imported, so these files belong to root: %[1]s; " +
		"import with --owners, or: samara overlay chown %[2]s PATH OWNER"
	noteLeftOut note = "files of version control are left out: %[1]s"
	noteSetID   note = "setuid and setgid are not imported without the owner: %[1]s" + chmodHint
	noteACL     note = "ACLs are not imported, so nodes go by the mode alone: %[1]s" + chmodHint
	noteKept    note = "these files keep their modes: %[1]s; " +
		"import with --modes, or: samara overlay chmod %[2]s PATH MODE"
	noteUmask    note = "still readable by all users of nodes, though not on this disk: %[1]s" + chmodHint
	noteWritable note = "on nodes only the owner can write: %[1]s" + chmodHint
	noteImplicit note = "where the image has these directories, it decides on their mode and owner: %[1]s" + chmodHint
	noteCured    note = "no longer with the mode or owner that an earlier import took from the disk: %[1]s"
	noteNotCured note = "these directories replace the mode and owner that they have in the image: %[1]s; " +
		"to change that: samara overlay delete %[2]s PATH"
	noteDeclared note = "readable by more users of nodes than before, or than on this disk: %[1]s; " +
		"set the mode in " + attributesName + " if that is not meant"
)

// notes are the files that each note is about.
type notes map[note][]string

func (n notes) add(about note, file string) { n[about] = append(n[about], file) }

// addFlaw notes a new content that was saved in a way that programs on nodes do not understand.
func (n notes) addFlaw(at string, content []byte, present fleet.Overlay) {
	if flaw, ok := textfile.FindFlaw(content); ok {
		if old, _ := present.File(at); old.Digest != sha256.Sum256(content) {
			n.add(note(flaw.Warning("%[1]s")), at)
		}
	}
}

// texts returns a line for each note.
func (n notes) texts(overlay string) (all []string) {
	for _, about := range slices.Sorted(maps.Keys(n)) {
		all = append(all, "overlay "+overlay+": "+fmt.Sprintf(string(about), someOf(n[about]), overlay))
	}
	return all
}

// someOf returns the first names of a list, and how many follow.
func someOf(names []string) string { return phrase.List(names, 5) }

// parents returns the directories above a path, the nearest first, without "/".
func parents(at string) (all []string) {
	for at = path.Dir(at); len(at) > 1; at = path.Dir(at) {
		all = append(all, at)
	}
	return all
}
