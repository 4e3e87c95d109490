package warewulf

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/difference"
)

// An editor makes an edit of a site. Objects have their new names.
type editor struct {
	*Site
	report
	state    fleet.State // the cluster with what was accepted so far
	isFirst  bool        // whether the cluster has none of the nodes
	networks []string    // that are added
	profiles map[string]*fleet.Profile
	nodes    map[string]*fleet.Node
	nodeOnly map[string][]setting // by profile: its fields that only nodes can have here
	unset    []fieldRef           // fields that the Warewulf files set to nothing
	edited   map[string]bool      // nodes with fields that keep the value they have in the cluster
	lines    map[fieldRef]int     // where files have fields
}

// Edited has the fields of each object that were changed in the cluster, by any but an import. Of a deleted object it has the field "".
type Edited map[fleet.Ref]map[string]bool

// A fieldRef is a field of an object; "" is the object itself.
type fieldRef struct {
	fleet.Ref
	path string
}

// Edit returns the change that imports the site into a cluster whose state is now, and what is not the same after it, beginning
// with what is not taken over. What the state rejects is left out, and is a finding: it accepts the edit, once it has the images.
// Objects that the cluster has from an earlier import are updated, but for fields in edited, and those that Warewulf does not have.
func (s *Site) Edit(now fleet.State, edited Edited) (fleet.Edit, []Finding) {
	e := &editor{Site: s, report: report{slices.Clone(s.report.notes)}, state: now, profiles: map[string]*fleet.Profile{}, nodes: map[string]*fleet.Node{},
		nodeOnly: map[string][]setting{}, edited: map[string]bool{}, lines: map[fieldRef]int{}}
	present := slices.DeleteFunc(slices.Collect(maps.Values(s.newNames[fleet.ObjectNode])), func(name string) bool { _, ok := now.Node(name); return !ok })
	if e.isFirst = len(present) == 0; !e.isFirst {
		e.apply(fleet.Delete(fleet.ObjectNode, present...))
	}
	for _, o := range s.Overlays { // whose files the caller adds
		if _, exists := now.Overlay(o.Name); !exists {
			e.apply(fleet.Put(fleet.Overlay{Name: o.Name}))
		}
	}
	for oldName, p := range s.conf.Profiles {
		to := &fleet.Profile{Name: s.newNames[fleet.ObjectProfile][oldName]}
		e.profiles[to.Name] = to
		e.convert(fleet.Object{Profile: to}, &to.Settings, p)
	}
	e.putProfiles()
	for oldName, n := range s.conf.Nodes {
		to := &fleet.Node{Name: s.newNames[fleet.ObjectNode][oldName]}
		e.nodes[to.Name] = to
		e.convert(fleet.Object{Node: to}, &to.Settings, n)
		e.inheritNodeOnly(to)
	}
	e.replaceLists()
	e.addNetworks()
	e.setDefaults()
	e.excludeUnset()
	for name, p := range e.profiles {
		if o := (fleet.Object{Profile: p}); !e.keepEdited(now, o, edited[o.Ref()]) {
			delete(e.profiles, name)
		}
	}
	for name, n := range e.nodes {
		if o := (fleet.Object{Node: n}); !e.keepEdited(now, o, edited[o.Ref()]) {
			delete(e.nodes, name)
		}
	}
	e.applyAll()
	edit := fleet.Edit{Import: true}
	for _, name := range e.networks {
		n, _ := e.state.Network(name)
		edit.Puts = append(edit.Puts, fleet.Object{Network: &n})
	}
	for _, name := range slices.Sorted(maps.Keys(e.profiles)) {
		edit.Puts = append(edit.Puts, fleet.Object{Profile: e.profiles[name]})
		e.noteStored(fleet.Object{Profile: e.profiles[name]}, e.profiles[name].Settings)
	}
	resolve := e.state.Resolver()
	for _, name := range e.nodeNames() {
		edit.Puts = append(edit.Puts, fleet.Object{Node: e.nodes[name]})
		n, _ := resolve(name)
		e.noteStored(fleet.Object{Node: e.nodes[name]}, n.Settings)
	}
	return edit, e.findings()
}

// keepEdited gives an object the fields that it has in the cluster and that the import is not to change. It returns false if the object was
// deleted there.
func (e *editor) keepEdited(now fleet.State, o fleet.Object, edited map[string]bool) bool {
	of := o.Ref()
	present, ok := now.Object(of)
	if !ok {
		if edited[""] {
			e.add(Kept, e.fileOf(of), e.lineOf(of, ""), of, "", "it was deleted")
		}
		return !edited[""]
	}
	presentValues, importedValues := maps.Collect(present.Values()), maps.Collect(o.Values())
	paths := map[string]bool{}
	maps.Copy(paths, edited)
	for path := range presentValues {
		if f, _ := fleet.FieldByPath(path); f.Warewulf == "" {
			paths[path] = true
		}
	}
	for path := range paths {
		value, has := importedValues[path]
		if f, _ := fleet.FieldByPath(path); value == presentValues[path] && !f.Secret {
			continue
		}
		if has {
			e.add(Kept, e.fileOf(of), e.lineOf(of, path), of, path, "Warewulf has "+value)
		}
		o.CopyField(present, path)
		e.edited[of.Name] = true
	}
	return true
}

// noteStored notes the fields of o that are not applied. all are its settings with those of its profiles.
func (e *editor) noteStored(o fleet.Object, all fleet.Settings) {
	noted := map[string]bool{}
	for path, value := range o.Values() {
		part := e.state.UnappliedPart(all, path)
		if part == "" || noted[part] {
			continue
		}
		noted[part] = true
		if f, _ := fleet.FieldByPath(path); part != path || f.Kind != fleet.KindList {
			value = ""
		}
		outcome := NotApplied
		if difference.IsOfDisks(part) {
			outcome = DisksOff
		}
		e.add(outcome, e.fileOf(o.Ref()), e.lineOf(o.Ref(), path), o.Ref(), part, value)
	}
	if e.state.DisksEnabled() {
		e.noteDisks(o)
	}
}

// noteDisks notes the fields of o by which a boot writes to disks. Warewulf applies them only with certain overlays.
func (e *editor) noteDisks(o fleet.Object) {
	effects := map[string]string{
		"disks":       "they are partitioned, whichever overlays the node has",
		"filesystems": "they are made where they are missing; with wipe_filesystem they are erased at each boot",
	}
	for path := range o.Values() {
		if part, _, _ := strings.Cut(path, "."); effects[part] != "" {
			e.add(OnDisks, e.fileOf(o.Ref()), e.lineOf(o.Ref(), path), o.Ref(), part, effects[part])
			delete(effects, part)
		}
	}
}

// nodeNames returns the names of all nodes, first of those that others must not take addresses from.
func (e *editor) nodeNames() []string {
	return slices.SortedFunc(maps.Keys(e.nodes), func(a, b string) int {
		switch {
		case e.edited[a] == e.edited[b]:
			return hostlist.Compare(a, b)
		case e.edited[a]:
			return -1
		}
		return 1
	})
}

// reject notes why a field is not taken over.
func (e *editor) reject(of fleet.Ref, line int, path string, err error) {
	var r *fleet.Refusal
	if errors.As(err, &r) {
		err = r.Err
	}
	e.add(NotTaken, e.fileOf(of), line, of, path, err.Error())
}

// fileOf returns the file that has an object; "" for defaults that are built in.
func (e *editor) fileOf(of fleet.Ref) string {
	switch {
	case of.Kind == fleet.ObjectNetwork:
		return e.serverFile
	case strings.HasPrefix(of.Name, defaultsProfile):
		return e.defaultsFile
	}
	return e.nodesFile
}

func (e *editor) apply(c fleet.Edit) error {
	next, err := e.state.Apply(fleet.Entry{Command: c}, e.state.Revision()+1)
	if err == nil {
		e.state = next
	}
	return err
}

// try puts an object into the state, without its image, which may not be there yet. It returns nil if the state accepts it.
func (e *editor) try(o fleet.Object) *fleet.Refusal {
	o = o.Renamed(o.Ref().Name)
	if o.Network == nil {
		_ = o.Set("image", "") // the field exists
	}
	err := e.apply(fleet.Edit{Puts: []fleet.Object{o}})
	var r *fleet.Refusal
	if err != nil && !errors.As(err, &r) {
		r = &fleet.Refusal{Err: err}
	}
	return r
}

// put puts an object into the state without the fields that the state rejects. It returns a refusal if the object does not have such a
// field itself.
func (e *editor) put(o fleet.Object) *fleet.Refusal {
	for {
		r := e.try(o)
		if r == nil || !hasField(o, r.Field) || e.removeRejected(o, r) != nil {
			return r
		}
	}
}

// hasField reports whether o itself has a field, or one below it.
func hasField(o fleet.Object, path string) bool {
	for field := range o.Values() {
		if path != "" && (field == path || strings.HasPrefix(field, path+".")) {
			return true
		}
	}
	return false
}

// removeRejected removes a field that the state rejects: of a list, only the items that it rejects.
func (e *editor) removeRejected(o fleet.Object, r *fleet.Refusal) error {
	var items []string
	if f, _ := fleet.FieldByPath(r.Field); f.Kind == fleet.KindList && o.Network == nil {
		for field, value := range o.Values() {
			if field == r.Field {
				items = fleet.SplitList(value)
			}
		}
	}
	line, kept := e.lineOf(o.Ref(), r.Field), ""
	for _, item := range items {
		with := strings.TrimSpace(kept + " " + item)
		if err := o.Set(r.Field, with); err != nil {
			return err
		}
		if again := e.try(o); again != nil && again.Field == r.Field {
			e.reject(o.Ref(), line, r.Field, again)
		} else {
			kept = with
		}
	}
	if items == nil {
		e.reject(o.Ref(), line, r.Field, r)
	}
	return o.Set(r.Field, kept)
}

// lineOf returns where a file has a field, or the nearest one above it.
func (e *editor) lineOf(of fleet.Ref, path string) int {
	for {
		if line, ok := e.lines[fieldRef{of, path}]; ok || path == "" {
			return line
		}
		path = path[:max(0, strings.LastIndexByte(path, '.'))]
	}
}
