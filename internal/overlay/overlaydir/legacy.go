package overlaydir

import (
	"path"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// A legacyImport is what an import of the first release left in an overlay. That release stored every directory and
// file with its mode on disk, and with the numbers of its owners. It did not record what chmod and chown changed
// afterwards, so the directories at the top stand for the checkout: what they have is not meant for nodes.
type legacyImport struct {
	overlay      fleet.Overlay
	owner, group string            // of the checkout; "" is root
	writable     fleet.Permissions // bits for group and others that its umask allowed
	umask        fleet.Permissions // see umaskOf
}

func findLegacyImport(o fleet.Overlay, t *Tree) legacyImport {
	l := legacyImport{overlay: o, umask: umaskOf(o.Files)}
	for _, e := range t.entries {
		top, _ := o.File(e.Path)
		if path.Dir(e.Path) != "/" || !l.legacyDirectory(top) {
			continue
		}
		sameOwners := func(f fleet.OverlayFile) bool { return f.Owner == top.Owner && f.Group == top.Group }
		witness := func(f fleet.OverlayFile) bool { return sameOwners(f) && f.Mode != 0 && l.hasParents(f) }
		if !slices.ContainsFunc(below(o, top.Path), witness) && (!sameOwners(e.OverlayFile) || e.Mode != top.Mode) {
			continue // chmod and chown have made it
		}
		if top.Owner+top.Group != "" {
			l.owner, l.group = top.Owner, top.Group
		}
		if top.Mode&sticky == 0 {
			l.writable |= top.Mode & sharedWrite
		}
	}
	return l
}

// legacyDirectory reports whether f has the form in which the first release imported directories.
func (l legacyImport) legacyDirectory(f fleet.OverlayFile) bool {
	imported := func(owner string) bool { return owner != "0" && strings.Trim(owner, "0123456789") == "" }
	return f.Type == fleet.TypeDirectory && !f.Implicit && f.Mode != 0 && imported(f.Owner) && imported(f.Group) &&
		l.hasParents(f)
}

// hasParents reports whether the overlay stores all directories above f.
func (l legacyImport) hasParents(f fleet.OverlayFile) bool {
	return !slices.ContainsFunc(parents(f.Path), func(dir string) bool {
		_, stored := l.overlay.File(dir)
		return !stored
	})
}

// withoutCheckout returns f without the owner and the umask of the checkout. e is the file on disk.
func (l legacyImport) withoutCheckout(f fleet.OverlayFile, e entry) fleet.OverlayFile {
	if f.Owner == l.owner {
		f.Owner = ""
	}
	if f.Group == l.group {
		f.Group = ""
	}
	plain := f.Mode&^(l.writable|setID) == fileMode || f.Mode&^(l.writable|setID) == executableMode
	if f.Mode&sticky == 0 && (plain || f.Mode == e.Mode) {
		f.Mode &^= l.writable
	}
	return f
}

// cure returns a stored file or link without what it has from the checkout.
func (l legacyImport) cure(old fleet.OverlayFile, e entry, n notes) fleet.OverlayFile {
	if !l.hasParents(old) {
		return old
	}
	f := l.withoutCheckout(old, e)
	if f.Owner != old.Owner || f.Group != old.Group {
		f.Mode &^= setID // it would run as root
	}
	if f != old {
		n.add(noteCured, e.Path)
	}
	return f
}

// cureDirectory returns a stored directory without what it has from the checkout. It returns false if nothing is left
// that chmod or chown may have set, or that protects the files in it.
func (l legacyImport) cureDirectory(old fleet.OverlayFile, e entry, n notes) (fleet.OverlayFile, bool) {
	if !l.legacyDirectory(old) {
		return old, true
	}
	dir := l.withoutCheckout(old, e)
	plain := (dir.Mode|l.umask)&^setID == executableMode
	fromDisk := old.Mode == e.Mode && slices.Contains(standardDirectories, e.Path)
	if dir.Owner+dir.Group == "" && (plain || fromDisk) {
		n.add(noteCured, e.Path)
		return fleet.OverlayFile{}, false
	}
	n.add(noteNotCured, e.Path)
	return dir, true
}
