package warewulf

import (
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// An editor makes an edit of a site. Objects have their new names.
type editor struct {
	*Site
	*migrate.Editor
	nodeOnly map[string][]setting // by profile: its fields that only nodes can have here
	unset    []migrate.FieldRef   // fields that the Warewulf files set to nothing

	bootSources map[[2]string]bootSource // by template and menu entry

	hasFullNames bool // whether the name of some node had a domain
}

// Edit returns the change that imports the site into a cluster whose state is now, and what is not the same after it.
// See migrate.Editor.Finish.
func (s *Site) Edit(now fleet.State, edited migrate.Edited) (fleet.Edit, []migrate.Finding) {
	var replaced []string
	for _, o := range s.Overlays {
		if o.Replaces() {
			replaced = append(replaced, o.Name)
		}
	}
	return migrate.FinishWithoutFaults(func() *migrate.Editor { return s.newEditor(now, edited).Editor }, replaced)
}

// newEditor returns an editor with the profiles, nodes and networks of the site.
func (s *Site) newEditor(now fleet.State, edited migrate.Edited) *editor {
	system := migrate.System{Name: "Warewulf", Has: func(f fleet.Field) bool {
		return f.Warewulf != "" || slices.Contains([]string{aliasesField, fullHostnameField, migrate.LocalBoot}, f.Path)
	}}
	nodes := slices.Collect(maps.Values(s.newNames[fleet.ObjectNode]))
	e := &editor{
		Site:     s,
		Editor:   migrate.NewEditor(system, &s.report, now, edited, nodes),
		nodeOnly: map[string][]setting{},

		bootSources: map[[2]string]bootSource{},
	}
	for _, o := range s.Overlays { // whose files the caller adds
		if _, exists := now.Overlay(o.Name); !exists {
			_ = e.Apply(fleet.Put(fleet.Overlay{Name: o.Name}))
		}
	}
	for oldName, p := range s.conf.Profiles {
		to := &fleet.Profile{Name: s.newNames[fleet.ObjectProfile][oldName]}
		e.Profiles[to.Name] = to
		e.convert(fleet.Object{Profile: to}, &to.Settings, p)
	}
	e.PutProfiles()
	for oldName, n := range s.conf.Nodes {
		to := &fleet.Node{Name: s.newNames[fleet.ObjectNode][oldName]}
		e.Nodes[to.Name] = to
		e.convert(fleet.Object{Node: to}, &to.Settings, n)
		e.inheritNodeOnly(to)
	}
	e.replaceLists()
	e.keepNegations()
	e.addNetworks()
	e.setDefaults()
	e.excludeUnset()
	for oldName, from := range s.conf.Nodes {
		n := e.Nodes[s.newNames[fleet.ObjectNode][oldName]]
		e.keepBootSource(from, n)
		e.joinBonds(oldName, n)
		primary := e.keepPrimary(oldName, n)
		e.addAliases(oldName, n, primary)
		e.keepFullName(oldName, n, primary)
	}
	e.addServerNames()
	e.describeServer()
	e.PutProfiles() // with the lists that were moved since
	for _, f := range s.fallbacks() {
		e.noteDormantTags(f)
		e.keepFallback(f)
	}
	for _, n := range e.Nodes {
		e.noteDefaultOverlays(n)
	}
	return e
}

// locate records the line at which the file of an object has one of its fields.
func (e *editor) locate(of fleet.Ref, line int, path string) {
	e.Locate(migrate.Position{File: e.fileOf(of), Line: line}, of, path)
}

// reject notes why a field is not taken over.
func (e *editor) reject(of fleet.Ref, line int, path string, err error) {
	e.Reject(migrate.Position{File: e.fileOf(of), Line: line}, of, path, err)
}

// fileOf returns the file that has an object; "" for defaults that are built in.
func (e *editor) fileOf(of fleet.Ref) string {
	if strings.HasPrefix(of.Name, defaultsProfile) {
		return e.defaultsFile
	}
	return e.nodesFile
}
