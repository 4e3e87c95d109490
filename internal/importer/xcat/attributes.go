package xcat

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// A view is a node with what it inherits, or a group. It collects the fields that it is converted to.
type view struct {
	*editor
	name    string // in xCAT
	of      fleet.Ref
	at      migrate.Position
	layers  []*object // that have its attributes; the first one wins
	isQuiet bool      // whether its findings are dropped, since those of its nodes say the same
	fields  map[string]value
}

// viewOf returns the view of a node. Its name in the cluster is not set.
func (e *editor) viewOf(n *object) *view {
	layers := []*object{n}
	var rows []*object // for a node range, which xCAT does not look up, so that they only fill gaps
	for _, o := range e.site.ranges[n.name] {
		if o.at == n.at || o.attrs["groups"].text != "" {
			layers = append(layers, o)
		} else {
			rows = append(rows, o)
		}
	}
	for _, name := range e.site.groupsOf(n.name) {
		if g := e.site.groups[name]; g != nil {
			layers = append(layers, g)
		}
	}
	return &view{editor: e, name: n.name, at: n.at, layers: append(layers, rows...), fields: map[string]value{}}
}

// An attribute is one of a certain object.
type attribute struct {
	of   *object
	name string
}

// take returns an attribute of one object, and marks it as converted.
func (e *editor) take(o *object, name string) value {
	v := o.attrs[name]
	if v.text != "" {
		e.taken[attribute{o, name}] = true
	}
	return v
}

// nextRecord ends a value that continues with that of the next group.
const nextRecord = "+=NEXTRECORD"

// inherited returns an attribute as xCAT finds it (getNodeAttribs_nosub_returnany in Table.pm), under any of its names.
func (v *view) inherited(names ...string) (all value) {
	separator, isJoined := v.joined[names[0]]
	goesOn := true
	for _, o := range v.layers {
		for _, name := range names {
			one := v.take(o, name)
			if one.text == "" || !goesOn {
				continue
			}
			if all.text != "" {
				all.text += separator
			}
			one.text, goesOn = strings.CutSuffix(one.text, nextRecord)
			all, goesOn = value{all.text + one.text, cmp.Or(all.at, one.at)}, goesOn || isJoined
		}
	}
	if isJoined {
		all.text = strings.Join(unique(strings.Split(all.text, separator)), separator)
	}
	return all
}

// joinedAttributes returns the attributes that a node has of all its groups, with the separator of each.
func (e *editor) joinedAttributes() map[string]string {
	all := map[string]string{}
	for item := range strings.SplitSeq(e.take(e.site.settings, "hierarchicalattrs").text, ",") {
		name, separator, _ := strings.Cut(strings.TrimLeft(item, " "), ":")
		all[strings.TrimSpace(name)] = cmp.Or(separator, ",")
	}
	return all
}

// get returns the value of an attribute. A group has none where it has an expression.
func (v *view) get(names ...string) value { return v.expanded(names[0], v.inherited(names...)) }

func (v *view) expanded(name string, raw value) value {
	if v.of.Kind == fleet.ObjectProfile && isExpression(raw.text) {
		return value{}
	}
	text, err := v.expander.expand(v.name, raw.text)
	if err != nil {
		v.note(migrate.NotTaken, raw.at, name, "the expression is not expanded: "+err.Error()+
			"; import the output of lsdef -z, which has the values")
	}
	return value{text, raw.at}
}

// set sets a field of fleet, unless the value is empty.
func (v *view) set(path string, to value) {
	if to.text != "" {
		v.fields[path] = to
	}
}

func (v *view) note(o migrate.Outcome, at migrate.Position, field, text string) {
	if !v.isQuiet {
		v.Note(o, at, v.of, field, text)
	}
}

// bootAttributes are those by which xCAT boots a node, or records its state. None needs a replacement.
var bootAttributes = setOf(strings.Fields(`
	status statustime appstatus appstatustime updatestatus updatestatustime currchain hidden primarysn
	kernel initrd kcmdline dhcpstatements netboot tftpserver tftpdir nfsserver nfsdir monserver xcatmaster servicenode
	getmac discoverynics ondiscover nodetype hwtype supportedarchs os profile cons conserver consoleondemand
	cputype cpucount memory disksize uuid nicsadapter`))

const noPostscripts = "Samara runs no postscripts; put what they do into the image, an overlay or a systemd unit"

// noteRest notes the attributes of an object that were not converted.
func (e *editor) noteRest(o *object, of fleet.Ref) {
	for name, v := range o.attrs {
		if e.taken[attribute{o, name}] || name == "groups" {
			continue
		}
		why := "Samara has no such setting"
		switch name {
		case "postscripts", "postbootscripts":
			why = noPostscripts
		case "ipmi.bmc", "openbmc.bmc", "ipmi.bmcusername", "openbmc.bmcusername", "ipmi.bmcpassword",
			"openbmc.bmcpassword", "bmc", "bmcusername", "bmcpassword":
			why = "the attribute mgt does not select this BMC"
		}
		if bootAttributes[name] {
			e.bootRest.add(name, v.at)
		} else {
			e.Note(migrate.NotTaken, v.at, of, name, why)
		}
	}
}

// A nameList has names that are one finding for each file, with the first line of each name.
type nameList map[string]map[string]int

func (l nameList) add(name string, at migrate.Position) {
	if l[at.File] == nil {
		l[at.File] = map[string]int{}
	}
	l[at.File][name] = min(at.Line, cmp.Or(l[at.File][name], at.Line))
}

// noteList notes the names of a list as not taken over.
func (e *editor) noteList(l nameList, field, what string) {
	for file, lines := range l {
		at := migrate.Position{File: file, Line: slices.Min(slices.Collect(maps.Values(lines)))}
		names := strings.Join(slices.Sorted(maps.Keys(lines)), " ")
		e.Note(migrate.NotTaken, at, fleet.Ref{}, field, what+": "+names)
	}
}

// noteRestAsOne notes the attributes of an object that were not converted in one finding.
func (e *editor) noteRestAsOne(o *object, field, what string) {
	rest := nameList{}
	for name, v := range o.attrs {
		if !e.taken[attribute{o, name}] {
			rest.add(name, v.at)
		}
	}
	e.noteList(rest, field, what)
}
