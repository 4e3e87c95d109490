package xcat

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// An editor makes an edit of a site.
type editor struct {
	*migrate.Editor
	site     *Site
	expander expander
	joined   map[string]string // see joinedAttributes
	taken    map[attribute]bool
	bootRest nameList

	networks  []network
	master    netip.Addr // of the management node; invalid if the files do not have it
	hosts     []host     // all names that resolve at the site
	addresses map[string]netip.Addr
	hasHost   map[host]bool            // the entries of hosts, without positions
	shortened map[string]bool          // names that hosts has without their domain
	further   map[string][]host        // by the short name of each node: the names of its other addresses
	others    int                      // how many names all nodes have in otherinterfaces
	leftOut   map[netip.Addr]bool      // addresses of nodes that are in no network
	images    map[string]migrate.Image // by xCAT's name
	profiles  map[string]*view         // by xCAT's name of the group; those that the import makes begin with a blank
	parts     map[migrate.FieldRef]string
	converted map[string]bool // paths of fleet.Field that some node or profile gets
}

// Edit returns the change that imports the site into a cluster whose state is now, the images that it uses, and what is
// not the same after it. See migrate.Editor.Finish.
func (s *Site) Edit(now fleet.State, edited migrate.Edited) (fleet.Edit, []migrate.Image, []migrate.Finding) {
	var e *editor
	edit, findings := migrate.FinishWithoutFaults(func() *migrate.Editor {
		e = s.newEditor(now, edited)
		return e.Editor
	}, nil)
	images := slices.SortedFunc(maps.Values(e.images), func(a, b migrate.Image) int { return cmp.Compare(a.Name, b.Name) })
	return edit, images, findings
}

// newEditor returns an editor with the networks, profiles, nodes and names of the site.
func (s *Site) newEditor(now fleet.State, edited migrate.Edited) *editor {
	e := &editor{
		site:      s,
		expander:  expander{},
		taken:     map[attribute]bool{},
		bootRest:  nameList{},
		addresses: map[string]netip.Addr{},
		hasHost:   map[host]bool{},
		shortened: map[string]bool{},
		further:   map[string][]host{},
		leftOut:   map[netip.Addr]bool{},
		images:    map[string]migrate.Image{},
		profiles:  map[string]*view{},
		parts:     map[migrate.FieldRef]string{},
		converted: map[string]bool{},
	}
	e.Editor = migrate.NewEditor(migrate.System{Name: "xCAT", Has: e.has}, &s.report, now, edited, nil)
	e.joined = e.joinedAttributes()
	e.readNetworks()
	nodes := e.findNodes()
	e.ReplaceNodes(namesOf(nodes))
	e.addNetworks(nodes)
	for _, n := range nodes {
		n.convertSettings()
		n.convertInterfaces()
		n.convertServers()
	}
	e.addNames(nodes)
	e.addProfiles(nodes)
	for _, n := range nodes {
		e.addNode(n)
	}
	for name, g := range s.groups {
		if e.profiles[name] == nil {
			e.noteRestAsOne(g, "group "+name, "it becomes no profile, and no node has its")
		}
	}
	e.noteList(e.bootRest, "", "how xCAT boots nodes, and what it records of them")
	e.noteList(s.unusedRows, "", "rows for names that are no node and no group in the table nodelist")
	e.noteSite()
	return e
}

// has reports whether the files decide a field. A part of the database, such as one table, leaves the others as they
// are in the cluster.
func (e *editor) has(f fleet.Field) bool {
	always := []string{
		"profiles", "kernel_args", "primary_network", "bmc.address", "interfaces.*.mac", "interfaces.*.ip",
		"interfaces.*.ip6", "interfaces.*.aliases", "interfaces.*.device", "interfaces.*.type", "interfaces.*.onboot",
		"interfaces.*.tags.*", "full_hostname", migrate.LocalBoot,
	}
	return e.converted[f.Path] || e.site.isComplete && slices.Contains(always, f.Path)
}

func namesOf(nodes []*view) (names []string) {
	for _, n := range nodes {
		names = append(names, n.of.Name)
	}
	return names
}

// findNodes returns the nodes that boot, with their names in the cluster. Of the others only the host names are kept.
func (e *editor) findNodes() []*view {
	var all []*view
	names := newNamer(func(name string) error { return fleet.CheckName(fleet.ObjectNode, name) })
	for name := range e.site.nodes {
		names.reserve(name)
	}
	for _, n := range e.site.nodes.sorted() {
		v := e.viewOf(n)
		short, _, _ := strings.Cut(n.name, ".")
		if parseAddr(n.name).IsValid() {
			short = n.name
		}
		v.of = fleet.Ref{Kind: fleet.ObjectNode, Name: names.choose(n.name, short)}
		all = append(all, v)
	}
	slices.SortFunc(all, func(a, b *view) int { return hostlist.Compare(a.of.Name, b.of.Name) })
	e.collectHosts(all)
	equipment := map[string]bool{}
	for _, n := range all {
		for _, name := range []string{n.bmcAttribute("bmc").text, n.get("switch").text} {
			equipment[name] = equipment[name] || name != n.name
		}
	}
	return slices.DeleteFunc(all, func(n *view) bool {
		if n.isEquipment(equipment[n.name]) {
			n.note(migrate.NotTaken, n.at, "", "a management node, switch, BMC or the like; only its names are kept")
			return true
		}
		if n.of.Name != n.name {
			e.Note(migrate.Changed, n.at, fleet.Ref{}, "", fmt.Sprintf("node %q is renamed to %s", n.name, n.of.Name))
		}
		return false
	})
}

// isEquipment reports whether a node of xCAT is no machine that boots from it. isNamed says whether another node has
// it as its BMC or switch.
func (v *view) isEquipment(isNamed bool) bool {
	own := v.resolve(v.name)
	isOwnBMC := own.IsValid() && own == v.resolve(v.bmcAttribute("bmc").text) && v.inherited("mac").text == ""
	if isOwnBMC || own.IsValid() && own == v.master || slices.Contains(v.site.groupsOf(v.name), "__mgmtnode") {
		return true
	}
	types := splitList(v.inherited("nodetype").text)
	if slices.Contains(types, "osi") || slices.Contains(types, "vm") {
		return false
	}
	isOther := slices.ContainsFunc(append(types, v.inherited("mgt").text), func(kind string) bool {
		return kind == "switch" || kind == "pdu"
	})
	isSwitch := v.inherited("switchtype", "snmpversion").text != "" ||
		slices.ContainsFunc(append(v.site.groupsOf(v.name), v.name), func(name string) bool {
			return v.site.switches[name]
		})
	return isNamed || isOther || isSwitch || len(types) > 0 && v.inherited("provmethod").text == "" &&
		(v.inherited("mac").text == "" || v.inherited("netboot").text == "")
}

// A namer chooses names that the cluster accepts, and each of them once.
type namer struct {
	check func(string) error
	taken map[string]bool
}

func newNamer(check func(string) error) namer { return namer{check, map[string]bool{}} }

// reserve keeps a valid name for the object that has it.
func (n namer) reserve(name string) { n.taken[name] = true }

// choose returns name if it is valid, and otherwise one that is made from base.
func (n namer) choose(name, base string) string {
	if n.check(name) != nil {
		name = migrate.PlainName(base)
		for i := 2; n.taken[name] || n.check(name) != nil; i++ {
			name = fmt.Sprintf("%s-%d", migrate.PlainName(base), i)
		}
	}
	n.taken[name] = true
	return name
}

const (
	maxGroups     = 48  // of one node; the rest of its list is for the profiles that the import makes
	spareProfiles = 100 // of the cluster's, likewise
)

// addProfiles adds a profile for each group. It has what the group gives to all of its nodes alike.
func (e *editor) addProfiles(nodes []*view) {
	groups, hasNodes := objects{}, map[string]bool{}
	for _, n := range nodes {
		for _, name := range e.site.groupsOf(n.name) {
			groups.add(newObject(name, n.at))
			hasNodes[name] = true
		}
	}
	maps.Copy(groups, e.site.groups)
	for node := range e.site.nodes {
		for _, name := range e.site.groupsOf(node) {
			if !hasNodes[name] { // but equipment
				delete(groups, name)
			}
		}
	}
	names := newNamer(migrate.CheckProfileName)
	for name := range groups {
		names.reserve(name)
	}
	for _, g := range groups.sorted() {
		if len(e.profiles) >= fleet.MaxProfiles-spareProfiles {
			e.Note(migrate.NotTaken, g.at, fleet.Ref{}, "", "groups beyond the limit of profiles; their nodes have the values")
			break
		}
		v := &view{editor: e, name: g.name, at: g.at, layers: []*object{g}, fields: map[string]value{}}
		v.of, v.isQuiet = fleet.Ref{Kind: fleet.ObjectProfile, Name: names.choose(g.name, g.name)}, hasNodes[g.name]
		if v.of.Name != g.name {
			e.Note(migrate.Changed, g.at, fleet.Ref{}, "", fmt.Sprintf("group %q is the profile %s", g.name, v.of.Name))
		}
		v.convertSettings()
		v.set("comment", e.take(g, "usercomment"))
		e.noteRest(g, v.of)
		e.profiles[g.name] = v
		// A file that only names a group says nothing about a profile that the cluster has.
		if _, exists := e.State.Profile(v.of.Name); !exists || e.site.groups[g.name] != nil {
			e.putProfile(v)
		}
	}
	for _, name := range []string{"site", "ipmi", "openbmc"} {
		v := &view{editor: e, fields: e.defaults(name)}
		if len(v.fields) == 0 {
			continue
		}
		v.at = v.fields[slices.Min(slices.Collect(maps.Keys(v.fields)))].at
		v.of = fleet.Ref{Kind: fleet.ObjectProfile, Name: names.choose("", "xcat-"+name)}
		e.profiles[" "+name] = v
		e.putProfile(v)
	}
}

func (e *editor) putProfile(v *view) {
	p := &fleet.Profile{Name: v.of.Name}
	e.Profiles[p.Name] = p
	v.setFields(fleet.Object{Profile: p})
}

// setFields gives an object the fields of v. Those that it cannot have are findings, and are removed from v.
func (v *view) setFields(o fleet.Object) {
	v.Locate(v.at, v.of, "")
	for _, path := range slices.Sorted(maps.Keys(v.fields)) {
		f, _ := fleet.FieldByPath(path)
		v.converted[f.Path] = true
		v.Locate(v.fields[path].at, v.of, path)
		if err := o.Set(path, v.fields[path].text); err != nil {
			v.Reject(v.fields[path].at, v.of, path, err)
			delete(v.fields, path)
		}
	}
}

// profilesOf returns the profiles of a node in the order in which they are merged, which is the reverse of xCAT's.
func (e *editor) profilesOf(n *view) (all []*view) {
	groups := e.site.groupsOf(n.name)
	if len(groups) > maxGroups {
		groups = groups[:maxGroups]
		n.note(migrate.NotTaken, n.at, "groups", fmt.Sprintf("those after the first %d; the node has the values", maxGroups))
	}
	for _, name := range slices.Backward(append(groups, " "+n.passwdKey(), " site")) {
		if p := e.profiles[name]; p != nil {
			all = append(all, p)
		}
	}
	return all
}

// addNode adds a node with the fields that it does not have from its profiles.
func (e *editor) addNode(v *view) {
	n := &fleet.Node{Name: v.of.Name}
	own := maps.Clone(v.fields)
	inherited := map[string]string{}
	var args, excluded []string
	for _, p := range e.profilesOf(v) {
		n.Profiles = append(n.Profiles, p.of.Name)
		for _, path := range slices.Sorted(maps.Keys(p.fields)) {
			switch text := p.fields[path].text; {
			case path == "comment":
			case path == "kernel_args":
				args = append(args, fleet.SplitList(text)...)
			case own[path].text != "":
				inherited[path] = text
			case p.name != "": // a group, whose value xCAT does not apply to this node
				excluded = append(excluded, "~"+e.partOf(migrate.FieldRef{Ref: p.of, Path: path}))
			}
		}
	}
	n.Profiles = append(n.Profiles, excluded...)
	e.converted["profiles"] = e.converted["profiles"] || len(n.Profiles) > 0
	maps.DeleteFunc(v.fields, func(path string, to value) bool { return to.text == inherited[path] })
	delete(v.fields, "kernel_args")
	added := addedArgs(args, fleet.SplitList(own["kernel_args"].text))
	v.set("kernel_args", value{strings.Join(added, " "), cmp.Or(own["kernel_args"].at, v.at)})
	v.setFields(fleet.Object{Node: n})
	e.Nodes[n.Name] = n
	for _, o := range v.layers {
		if e.site.groups[o.name] != o {
			e.noteRest(o, v.of)
		}
	}
	if len(own)+len(n.Profiles)+len(v.layers[0].attrs) == 0 {
		v.note(migrate.NotTaken, v.at, "", "the files have only its name; for its attributes: lsdef -t node -l -z")
	}
}

// partOf returns the profile that a field of a group's profile is moved to, so that nodes can exclude it.
func (e *editor) partOf(field migrate.FieldRef) string {
	if e.parts[field] == "" {
		e.parts[field] = e.Split(field)
	}
	return e.parts[field]
}

// addedArgs returns the kernel arguments that a node needs to get those that it wants. In xCAT a list replaces an
// inherited one; here it is appended. Of several values for one parameter, the last one stays the last.
func addedArgs(inherited, want []string) (added []string) {
	last := map[string]string{} // by parameter
	key := func(arg string) string { name, _, _ := strings.Cut(arg, "="); return name }
	for _, arg := range unique(inherited) {
		if !slices.Contains(want, arg) {
			added = append(added, "~"+arg)
		}
	}
	has := slices.DeleteFunc(slices.Clone(inherited), func(arg string) bool { return !slices.Contains(want, arg) })
	for _, arg := range has {
		last[key(arg)] = arg
	}
	for i, arg := range want {
		isLast := !slices.ContainsFunc(want[i+1:], func(later string) bool { return key(later) == key(arg) })
		if !slices.Contains(has, arg) || isLast && last[key(arg)] != arg {
			added, last[key(arg)] = append(added, arg), arg
		}
	}
	return added
}
