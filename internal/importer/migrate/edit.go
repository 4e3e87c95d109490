// Package migrate has what the importers of other boot systems share. It fits their nodes, profiles and networks into
// the state of a cluster, keeps what people changed since an earlier import, and reports what is not the same
// afterwards.
package migrate

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/config/netif"
)

// A System is a boot system that sites move from.
type System struct {
	Name string                 // as findings say it
	Has  func(fleet.Field) bool // whether it has a field; the others keep the value that they have in the cluster
}

// A Position is a place in the files of a site. Line 0 is the file as a whole.
type Position struct {
	File string
	Line int
}

// An Image is an image that nodes of a site use.
type Image struct {
	Name string `json:"name"`           // in this cluster
	Path string `json:"path,omitempty"` // its root directory on this machine; "" if there is none

	Excludes *Excludes `json:"-"` // nil if nodes get all files
}

// Excludes are the files in the directory of an image that the old system does not give to nodes.
type Excludes struct {
	File  string                             // File is the path of the list.
	Match func(name string, isDir bool) bool // name is relative to the root directory
}

// Edited has the fields of each object that were changed in the cluster, by any but an import. Of a deleted object it
// has the field "". It is nil if the import is to overwrite all changes.
type Edited map[fleet.Ref]map[string]bool

// A FieldRef is a field of an object; "" is the object itself.
type FieldRef struct {
	fleet.Ref
	Path string
}

// An Editor makes the edit that imports a site. An importer fills Profiles, calls PutProfiles, fills Nodes, adds
// networks and records, and calls Finish. Objects have the names that they get in the cluster.
type Editor struct {
	Report
	State    fleet.State // the cluster with what was accepted so far
	IsFirst  bool        // whether the cluster has none of the nodes
	Profiles map[string]*fleet.Profile
	Nodes    map[string]*fleet.Node

	system       System
	before       fleet.State
	editedSince  Edited
	networks     []string        // that are added
	records      []string        // that the site has
	addedRecords int             // how many of them the cluster lacks
	edited       map[string]bool // nodes with fields that keep the value they have in the cluster
	positions    map[FieldRef]Position
	suggested    []NetworkChange
}

// NewEditor returns an editor for a site with the given nodes, and a cluster whose state is now. Its findings begin
// with those of read.
func NewEditor(from System, read *Report, now fleet.State, edited Edited, nodes []string) *Editor {
	e := &Editor{
		Report:      read.Clone(),
		State:       now,
		Profiles:    map[string]*fleet.Profile{},
		Nodes:       map[string]*fleet.Node{},
		system:      from,
		before:      now,
		editedSince: edited,
		edited:      map[string]bool{},
		positions:   map[FieldRef]Position{},
	}
	e.ReplaceNodes(nodes)
	return e
}

// ReplaceNodes removes nodes of the site from State, so that they can swap addresses. An importer calls it if it did
// not know their names when it called NewEditor.
func (e *Editor) ReplaceNodes(nodes []string) {
	present := slices.DeleteFunc(slices.Clone(nodes), func(name string) bool { _, ok := e.State.Node(name); return !ok })
	if e.IsFirst = len(present) == 0; !e.IsFirst {
		_ = e.Apply(fleet.Delete(fleet.ObjectNode, present...)) // nothing refers to nodes
	}
}

// Finish returns the change that imports the site, and what is not the same after it, beginning with what is not taken
// over. What the state rejects is left out, and is a finding: it accepts the edit, once it has the images. Objects that
// the cluster has from an earlier import are updated, but for edited fields and those that the system does not have.
func (e *Editor) Finish() (fleet.Edit, []Finding) {
	for name, p := range e.Profiles {
		if o := (fleet.Object{Profile: p}); !e.keepEdited(e.before, o, e.editedSince[o.Ref()]) {
			delete(e.Profiles, name)
		}
	}
	e.resetProfiles()
	for name, n := range e.Nodes {
		if o := (fleet.Object{Node: n}); !e.keepEdited(e.before, o, e.editedSince[o.Ref()]) {
			delete(e.Nodes, name)
		}
	}
	e.applyAll()
	e.noteSuggestions()
	edit := fleet.Edit{Import: true}
	for _, name := range e.networks {
		n, _ := e.State.Network(name)
		edit.Puts = append(edit.Puts, fleet.Object{Network: &n})
	}
	for _, name := range slices.Sorted(maps.Keys(e.Profiles)) {
		edit.Puts = append(edit.Puts, fleet.Object{Profile: e.Profiles[name]})
		e.noteStored(fleet.Object{Profile: e.Profiles[name]}, e.Profiles[name].Settings)
	}
	resolve := e.State.Resolver()
	for _, name := range e.NodeNames() {
		edit.Puts = append(edit.Puts, fleet.Object{Node: e.Nodes[name]})
		n, _ := resolve(name)
		e.noteStored(fleet.Object{Node: e.Nodes[name]}, n.Settings)
		e.noteBoot(n)
	}
	if settings, isChanged := e.settings(); isChanged {
		edit.Puts = append(edit.Puts, fleet.Object{Cluster: &settings})
	}
	return e.accepted(edit), e.Findings()
}

// AddNetwork adds a network under a free name, which it returns. If the state rejects the network, it rejects the
// addresses in it, too, and AddNetwork returns "".
func (e *Editor) AddNetwork(at Position, n fleet.Network) string {
	for name, i := n.Name, 2; ; i++ {
		if _, taken := e.State.Network(n.Name); !taken {
			break
		}
		n.Name = fmt.Sprintf("%s-%d", name, i)
	}
	e.Locate(at, fleet.Ref{Kind: fleet.ObjectNetwork, Name: n.Name}, "")
	if e.put(fleet.Object{Network: &n}) != nil {
		return ""
	}
	e.networks = append(e.networks, n.Name)
	text := " with DHCP off"
	if n.MigrateFrom.IsValid() {
		text = fmt.Sprintf("; %s keeps booting its nodes until they are moved: samara node set NODES --netboot",
			n.MigrateFrom)
	}
	e.Note(Changed, at, fleet.Ref{}, "", fmt.Sprintf("network %s, %s, is added%s", n.Name, n.Subnet, text))
	return n.Name
}

// Locate records where the files have a field of an object; "" is the object itself.
func (e *Editor) Locate(at Position, of fleet.Ref, path string) { e.positions[FieldRef{of, path}] = at }

// PositionOf returns where a file has a field, or the nearest one above it.
func (e *Editor) PositionOf(of fleet.Ref, path string) Position {
	for {
		if at, ok := e.positions[FieldRef{of, path}]; ok || path == "" {
			return at
		}
		path = path[:max(0, strings.LastIndexByte(path, '.'))]
	}
}

// Note notes a finding about a field of an object. Any of at, of and field may be zero.
func (e *Editor) Note(o Outcome, at Position, of fleet.Ref, field, text string) {
	e.Add(o, at.File, at.Line, of, field, text)
}

// Reject notes why a field is not taken over.
func (e *Editor) Reject(at Position, of fleet.Ref, path string, err error) {
	if r, ok := errors.AsType[*fleet.Refusal](err); ok {
		err = r.Err
	}
	e.Note(NotTaken, at, of, path, err.Error())
}

// keepEdited gives an object the fields that it has in the cluster and that the import is not to change. It
// returns false if the object was deleted there.
func (e *Editor) keepEdited(now fleet.State, o fleet.Object, edited map[string]bool) bool {
	of := o.Ref()
	present, ok := now.Object(of)
	if !ok {
		if edited[""] {
			e.Note(Kept, e.PositionOf(of, ""), of, "", "it was deleted")
		}
		return !edited[""]
	}
	presentValues, importedValues := maps.Collect(present.Values()), maps.Collect(o.Values())
	paths := map[string]bool{}
	maps.Copy(paths, edited)
	if edited["image"] { // an image that was set here is meant to be booted
		paths[LocalBoot] = true
	}
	for path := range presentValues {
		if f, _ := fleet.FieldByPath(path); !e.system.Has(f) {
			paths[path] = true
		}
	}
	for path := range paths {
		value, has := importedValues[path]
		if f, _ := fleet.FieldByPath(path); value == presentValues[path] && !f.Secret {
			continue
		}
		if has {
			e.Note(Kept, e.PositionOf(of, path), of, path, e.system.Name+" has "+value)
		}
		o.CopyField(present, path)
		e.edited[of.Name] = true
	}
	return true
}

// noteStored notes the fields of o that are not applied. all are its settings with those of its profiles.
func (e *Editor) noteStored(o fleet.Object, all fleet.Settings) {
	noted := map[string]bool{}
	for path, value := range o.Values() {
		part := e.State.UnappliedPart(all, path)
		if part == "" || noted[part] {
			continue
		}
		noted[part] = true
		if f, _ := fleet.FieldByPath(path); part != path || f.Kind != fleet.KindList {
			value = ""
		}
		outcome := DisksOff
		if reason, remedy := difference.WhyStored(part); reason == difference.OtherDHCP {
			outcome = OtherDHCP
		} else if reason != difference.DisksOff {
			outcome, value = SwitchedOff, remedy
		}
		e.Note(outcome, e.PositionOf(o.Ref(), path), o.Ref(), part, value)
	}
	if e.State.DisksEnabled() && !all.BootsLocally() {
		e.noteDisks(o)
	}
}

// LocalBoot is the setting of a node that boots the system on its own disk.
const LocalBoot = "local_boot"

// noteBoot notes a resolved node that boots no image, or that cannot boot.
func (e *Editor) noteBoot(n fleet.Node) {
	of := fleet.Ref{Kind: fleet.ObjectNode, Name: n.Name}
	if n.BootsLocally() {
		e.Note(OwnDisk, Position{}, of, LocalBoot, "they keep the system on their own disks; "+
			"images, overlays and disk settings do not apply to them")
	} else if err := netif.CheckBootPort(e.State, n.Settings); err != nil {
		e.Note(Unsupported, e.PositionOf(of, ""), of, "", err.Error())
	}
}

// noteDisks notes the fields of o by which a boot writes to disks. Warewulf applies them only with certain overlays.
func (e *Editor) noteDisks(o fleet.Object) {
	effects := map[string]string{
		"disks": "they are partitioned, whichever overlays the node has; other data needs samara disks release",
		"filesystems": "they are made where they are missing; with wipe_filesystem they are erased at each boot, " +
			"after samara disks release",
	}
	for path := range o.Values() {
		if part, _, _ := strings.Cut(path, "."); effects[part] != "" {
			e.Note(OnDisks, e.PositionOf(o.Ref(), path), o.Ref(), part, effects[part])
			delete(effects, part)
		}
	}
}

// NodeNames returns the names of all nodes, first of those that others must not take addresses from.
func (e *Editor) NodeNames() []string {
	return slices.SortedFunc(maps.Keys(e.Nodes), func(a, b string) int {
		switch {
		case e.edited[a] == e.edited[b]:
			return hostlist.Compare(a, b)
		case e.edited[a]:
			return -1
		}
		return 1
	})
}
