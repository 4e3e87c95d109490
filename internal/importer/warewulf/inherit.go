package warewulf

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/importer/migrate"
)

// inheritNodeOnly gives a node the fields of its profiles that no profile can have here.
func (e *editor) inheritNodeOnly(n *fleet.Node) {
	for _, profile := range slices.Backward(e.State.ProfileOrder(n.Profiles)) {
		for _, s := range e.nodeOnly[profile] {
			if o := (fleet.Object{Node: n}); !migrate.HasField(o, s.field) {
				e.set(o, s)
			}
		}
	}
}

// excludeUnset excludes fields of profiles from nodes that the Warewulf files set to nothing there.
func (e *editor) excludeUnset() {
	excluded := map[migrate.FieldRef][]string{}
	for _, field := range e.unset {
		if n := e.Nodes[field.Name]; field.Kind == fleet.ObjectNode {
			if profile := e.ProfileWith(n, field.Path); profile != "" {
				of := fleet.Ref{Kind: fleet.ObjectProfile, Name: profile}
				from := migrate.FieldRef{Ref: of, Path: field.Path}
				excluded[from] = append(excluded[from], n.Name)
			}
		}
	}
	e.Exclude(excluded)
}

// replaceLists keeps lists as they are in releases in which they do not add up: up to 4.5 a later list of kernel arguments replaces
// those before it, up to 4.4 one of overlays does so too, and any replaces a default.
func (e *editor) replaceLists() {
	if e.release >= 46 {
		return
	}
	for _, field := range []string{"kernel_args", "system_overlays", "runtime_overlays"} {
		has := map[string]bool{}
		for name, p := range e.Profiles {
			has[name] = migrate.HasField(fleet.Object{Profile: p}, field)
		}
		replaced, used := map[string][]*fleet.Node{}, map[string]bool{}
		for _, name := range e.NodeNames() {
			n := e.Nodes[name]
			later := migrate.HasField(fleet.Object{Node: n}, field)
			for _, profile := range slices.Backward(n.Profiles) {
				switch {
				case !has[profile]:
					continue
				case later && (e.release < 45 || field == "kernel_args" || profile == defaultsProfile):
					replaced[profile] = append(replaced[profile], n)
				default:
					used[profile] = true
				}
				later = true
			}
		}
		for _, profile := range slices.Sorted(maps.Keys(replaced)) {
			if profile == defaultsProfile && !used[profile] {
				_ = e.Profiles[profile].Set(field, "") // it has the field
				continue
			}
			part := e.Split(migrate.FieldRef{Ref: fleet.Ref{Kind: fleet.ObjectProfile, Name: profile}, Path: field})
			for _, n := range replaced[profile] {
				n.Profiles = append(n.Profiles, "~"+part)
			}
		}
	}
}

// setDefaults sets what nodes of releases before 4.6 have, but no profile can: the domain of their name as the cluster, and the
// defaults of their network devices.
func (e *editor) setDefaults() {
	for oldName, from := range e.conf.Nodes {
		n := e.Nodes[e.newNames[fleet.ObjectNode][oldName]]
		if n == nil || e.release >= 46 {
			continue
		}
		_, domain, _ := strings.Cut(oldName, ".")
		e.setDefault(n, setting{"cluster", value{domain, from.Line}})
		for name, i := range e.interfaces(n) {
			network, ok := e.State.NetworkOf(i.IP)
			if e.device == nil {
				continue
			}
			for _, s := range e.device.settings() {
				mask, _ := fleet.ParseNetmask(s.value.text)
				isSame := s.value.text == "ethernet" || s.value.text == "true" || s.field == "interfaces.*.netmask" && (!ok || int(mask) == network.Subnet.Bits())
				if !isSame {
					e.setDefault(n, s, name)
				}
			}
		}
	}
}

// interfaces returns the interfaces of a node by name, with what its profiles say about their addresses and devices.
func (e *editor) interfaces(n *fleet.Node) map[string]fleet.Interface {
	all := map[string]fleet.Interface{}
	add := func(interfaces []fleet.Interface) {
		for _, i := range interfaces {
			below := all[i.Name]
			i.Netmask, i.OnBoot = cmp.Or(i.Netmask, below.Netmask), cmp.Or(i.OnBoot, below.OnBoot)
			i.Device, i.Type = cmp.Or(i.Device, below.Device), cmp.Or(i.Type, below.Type)
			i.Prefix6 = cmp.Or(i.Prefix6, below.Prefix6)
			all[i.Name] = i
		}
	}
	for _, name := range e.State.ProfileOrder(n.Profiles) {
		p, _ := e.State.Profile(name)
		add(p.Interfaces)
	}
	add(n.Interfaces)
	return all
}

// setDefault sets a field of a node, unless the node or one of its profiles has it.
func (e *editor) setDefault(n *fleet.Node, s setting, names ...string) {
	if !e.has(n, fleet.FieldPath(fleet.Field{Path: s.field}, names...)) {
		e.set(fleet.Object{Node: n}, s, names...)
	}
}

// has reports whether a node or one of its profiles has a field.
func (e *editor) has(n *fleet.Node, path string) bool {
	return migrate.HasField(fleet.Object{Node: n}, path) || e.ProfileWith(n, path) != ""
}

// inherited returns the value that counts for a node: its own, or that of the last of its profiles that has one.
func (s *Site) inherited(n *node, of func(layer *node) value) (last value) {
	for _, layer := range s.layersOf(n) {
		if v := of(layer); !isUnset(v.text) {
			last = v
		}
	}
	return last
}

// tagOf returns the tag that counts for a node, or "".
func (s *Site) tagOf(n *node, key string) (text string) {
	for _, layer := range s.layersOf(n) {
		if v, has := layer.Tags[key]; has && (v.text != "" || s.release >= 46) {
			text = v.text
		}
	}
	return text
}
