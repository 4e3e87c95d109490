// Package form describes the fields of nodes, profiles and networks to those who edit them: their flags on the command
// line, the values that they take, and the values that some objects have.
package form

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/fieldtag"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/overlay"
)

// A Form has the fields of one kind of object, and the values that some objects of that kind have.
type Form struct {
	Revision fleet.Revision `json:"revision"`
	Objects  int            `json:"objects"`          // how many objects the values are from
	Groups   []string       `json:"groups,omitempty"` // the titles of the fields' groups, in the order to show them
	Fields   []Input        `json:"fields"`
	Values   []SharedValue  `json:"values"` // what the objects set or inherit
}

// An Input is a field that users can set.
type Input struct {
	Path        string          `json:"path"`            // with "*" for each name that users choose
	Labels      []string        `json:"labels"`          // for people, one for each name in Path
	Group       string          `json:"group,omitempty"` // the title of its Group; the settings of networks have none
	Kind        fleet.FieldKind `json:"kind"`
	Doc         string          `json:"doc"`
	Secret      bool            `json:"secret,omitempty"`
	Suggestions []string        `json:"suggestions,omitempty"`
}

// A SharedValue is what the objects have at one path. A secret has the same mask for every value.
type SharedValue struct {
	Path  string   `json:"path"`
	Set   int      `json:"set"`             // how many of the objects set it themselves
	Mixed bool     `json:"mixed,omitempty"` // the objects differ in it
	Value string   `json:"value,omitempty"` // the value that all objects share
	Items []string `json:"items,omitempty"` // the list items that all objects share

	Manager   string          `json:"manager,omitempty"`   // the part of Samara that wrote it in one of the objects
	Inherited []fleet.Setting `json:"inherited,omitempty"` // the values of profiles that apply without an own one
	Merges    bool            `json:"merges,omitempty"`    // they also apply with an own one
}

// Fields returns the fields that users set on a kind of object.
func Fields(kind string) []fleet.Field {
	if kind == fleet.ObjectNetwork {
		return networkFields()
	}
	return slices.DeleteFunc(fleet.Fields(), func(f fleet.Field) bool {
		return f.Kind == fleet.KindTime || f.NodeOnly && kind != fleet.ObjectNode
	})
}

func networkFields() (all []fleet.Field) {
	for _, f := range reflect.VisibleFields(reflect.TypeFor[fleet.Network]()) {
		field := fleet.Field{Kind: fleet.KindText, Doc: f.Tag.Get("doc")}
		field.Path, _, _ = strings.Cut(f.Tag.Get("json"), ",")
		if f.Type.Kind() == reflect.Slice {
			field.Kind = fleet.KindList
		} else if f.Type.Kind() == reflect.Bool {
			field.Kind = fleet.KindBool
		}
		if field.Doc != "" {
			all = append(all, field)
		}
	}
	return all
}

// Words returns the values of fields that take a word from a list, by the fields' paths.
func Words() map[string][]string {
	all := map[string][]string{"dhcp": {string(fleet.DHCPFull), string(fleet.DHCPProxy), string(fleet.DHCPOff)}}
	for _, key := range []string{"values", "suggest"} {
		for path, words := range fieldtag.ByPath(key) {
			all[path] = strings.Split(words, ",")
		}
	}
	return all
}

// suggestions returns Words, and the names of the objects that fields refer to.
func suggestions(s fleet.State) map[string][]string {
	all := Words()
	for image := range s.Images() {
		all["image"] = append(all["image"], image.Name)
		for _, v := range image.Versions {
			all["image"] = append(all["image"], fleet.ImageRef{Name: image.Name, Version: v.Number}.String())
		}
	}
	for p := range s.Profiles() {
		all["profiles"] = append(all["profiles"], p.Name)
	}
	overlays := slices.Collect(maps.Keys(overlay.Shipped(s.OverlayVersion())))
	for o := range s.Overlays() {
		overlays = append(overlays, o.Name)
	}
	slices.Sort(overlays)
	overlays = slices.Compact(overlays)
	all["after"], all["system_overlays"], all["runtime_overlays"] = all["profiles"], overlays, overlays
	return all
}

// New returns the form of the objects with some names, or without names that of a new object. machines knows which
// BIOS settings are passwords, and may be nil.
func New(s fleet.State, machines *inventory.Store, kind string, names []string) (Form, error) {
	form := Form{Revision: s.Revision(), Objects: len(names)}
	suggested, keys, titles := suggestions(s), fieldtag.ByPath("heading"), map[string]string{}
	if kind != fleet.ObjectNetwork {
		for _, g := range Groups() {
			form.Groups, titles[g.Key] = append(form.Groups, g.Title), g.Title
		}
	}
	for _, f := range Fields(kind) {
		form.Fields = append(form.Fields, Input{
			Path:        f.Path,
			Labels:      labelsOf(f.Path),
			Group:       titles[keys[f.Path]],
			Kind:        f.Kind,
			Doc:         helpOf(f),
			Secret:      f.Secret,
			Suggestions: suggested[f.Path],
		})
	}
	values, profileLists := collector{}, map[string][]string{}
	for _, name := range names {
		ref := fleet.Ref{Kind: kind, Name: name}
		o, ok := s.Object(ref)
		if !ok {
			return Form{}, &fleet.Refusal{Object: ref, Err: fleet.ErrNotFound}
		}
		values.addOwn(o)
		profileLists[strings.Join(o.Profiles(), ",")] = o.Profiles()
	}
	for _, key := range slices.Sorted(maps.Keys(profileLists)) {
		values.addInherited(s, profileLists[key])
	}
	for _, path := range slices.Sorted(maps.Keys(values)) {
		v := *values[path]
		if 0 < v.Set && v.Set < len(names) {
			v.Mixed, v.Value, v.Items = true, "", nil
		}
		isPassword := func(name string) bool { return machines.HidesField(fleet.Ref{Kind: kind, Name: name}, path) }
		if slices.ContainsFunc(names, isPassword) {
			v.mask()
		}
		form.Values = append(form.Values, v)
	}
	return form, nil
}

// mask replaces the values in v with the mask of secrets.
func (v *SharedValue) mask() {
	mask := fleet.Secret(nil).String()
	if v.Value != "" {
		v.Value = mask
	}
	for i := range v.Inherited {
		v.Inherited[i].Value = mask
	}
}

// A collector merges the values of objects, by path.
type collector map[string]*SharedValue

func (c collector) at(path string) *SharedValue {
	if c[path] == nil {
		c[path] = &SharedValue{Path: path}
	}
	return c[path]
}

func (c collector) addOwn(o fleet.Object) {
	for path, value := range valuesOf(o) {
		v := c.at(path)
		if v.Set++; v.Set == 1 {
			v.Value = value
			if kindOf(o.Ref().Kind, path) == fleet.KindList {
				v.Items = fleet.SplitList(value)
			}
		} else if value != v.Value {
			items := fleet.SplitList(value)
			v.Mixed, v.Value = true, ""
			v.Items = slices.DeleteFunc(v.Items, func(item string) bool { return !slices.Contains(items, item) })
		}
		if managed, ok := o.Managed()[path]; ok {
			v.Manager = managed.Describe()
		}
	}
}

// addInherited adds what a list of profiles gives to an object. Lists and resources are merged, so all their values
// apply. Of any other field, only the last value does.
func (c collector) addInherited(s fleet.State, profiles []string) {
	inherited := map[string][]fleet.Setting{}
	for _, name := range s.ProfileOrder(profiles) {
		p, _ := s.Profile(name)
		for path, value := range valuesOf(fleet.Object{Profile: &fleet.Profile{Settings: p.Settings}}) {
			kind, v := kindOf(fleet.ObjectProfile, path), c.at(path)
			v.Merges = kind == fleet.KindList || kind == fleet.KindValue
			if !v.Merges {
				inherited[path] = nil
			}
			inherited[path] = append(inherited[path], fleet.Setting{Value: value, Source: name})
		}
	}
	for path, settings := range inherited {
		v := c.at(path)
		for _, one := range settings {
			if !slices.ContainsFunc(v.Inherited, func(known fleet.Setting) bool { return known.Source == one.Source }) {
				v.Inherited = append(v.Inherited, one)
			}
		}
	}
}

// valuesOf returns the values of an object as a patch sets them. Unlike in Object.Values, a resource is one value.
func valuesOf(o fleet.Object) map[string]string {
	values := map[string]string{}
	for path, value := range o.Values() {
		if !strings.HasPrefix(path, "resources.") {
			values[path] = value
		}
	}
	for name, resource := range o.Settings().Resources {
		values[fleet.FieldPath(fleet.Field{Path: "resources.*"}, name)] = string(resource)
	}
	return values
}

// fieldAt returns the field of a kind of object at a path; false if the path is that of a part, such as an interface.
func fieldAt(kind, path string) (fleet.Field, bool) {
	if kind != fleet.ObjectNetwork {
		return fleet.FieldByPath(path)
	}
	for _, f := range networkFields() {
		if f.Path == path {
			return f, true
		}
	}
	return fleet.Field{}, false
}

func kindOf(kind, path string) fleet.FieldKind {
	f, _ := fieldAt(kind, path)
	return f.Kind
}

// Usage is how many nodes use each profile and each network, by name.
type Usage struct {
	Profiles map[string]int `json:"profiles"` // directly, or through other profiles
	Networks map[string]int `json:"networks"` // the nodes with an address in each
}

// CountUsage returns the usage in a state.
func CountUsage(s fleet.State) Usage {
	u := Usage{Profiles: map[string]int{}, Networks: map[string]int{}}
	networks := slices.Collect(s.Networks())
	for n := range s.Nodes() {
		for _, name := range s.ProfileOrder(n.Profiles) {
			u.Profiles[name]++
		}
		for _, network := range networks {
			if slices.ContainsFunc(n.Interfaces, network.Has) {
				u.Networks[network.Name]++
			}
		}
	}
	return u
}
