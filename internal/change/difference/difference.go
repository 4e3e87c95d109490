// Package difference compares two states: which objects and fields differ, which nodes that affects through their
// profiles, and what a running node needs to get the change.
package difference

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/pending"
	"github.com/samara-hpc/samara/internal/overlay/overlaydiff"
)

// A Difference is how one object differs between two states, as it was written.
type Difference struct {
	Kind   string  `json:"kind"` // node, profile, image, network, cluster, controller or user
	Name   string  `json:"name"`
	Action string  `json:"action"` // add, set or delete
	Fields []Field `json:"fields,omitempty"`

	Files []FileDifference `json:"files,omitempty"` // of an overlay: the contents that differ; not in a watch
	Nodes string           `json:"nodes,omitempty"` // of a secret that is not shared: its nodes, such as n[1-9]
}

// A FileDifference is how the content of a file of an overlay differs.
type FileDifference = overlaydiff.FileDifference

// An Effect is how nodes differ between two states because of their profiles.
type Effect struct {
	Nodes  []string `json:"nodes"`  // by name
	Fields []Field  `json:"fields"` // with the settings of profiles
}

// A Field is a field that differs, as text; "" is unset. Secrets are not shown.
type Field struct {
	Name  string `json:"name"`
	Was   string `json:"was,omitempty"`
	Is    string `json:"is,omitempty"`
	Needs string `json:"needs,omitempty"` // what applies it to a running node: refresh or reboot; "" is nothing
}

// anotherSecret stands for a secret that has replaced a different one.
const anotherSecret = "(another secret)"

// masked returns f with placeholders for its values, which differ.
func (f Field) masked() Field {
	mask := fleet.Secret(nil).String()
	switch {
	case f.Was == "":
		f.Is = mask
	case f.Is == "":
		f.Was = mask
	default:
		f.Was, f.Is = mask, anotherSecret
	}
	return f
}

// Kinds are the kinds of objects, in the order of differences.
var Kinds = []string{
	fleet.ObjectCluster, "controller", fleet.ObjectNetwork, "image", fleet.ObjectOverlay, fleet.ObjectSecret,
	fleet.ObjectProfile, fleet.ObjectNode,
}

// A Comparer compares two states, for one goroutine.
type Comparer struct {
	Before, After fleet.State
	MaskSecrets   bool // do not reveal in effects whether two secrets are equal

	// Inventory knows which BIOS settings are passwords, whose values are not shown. If it is nil, none are.
	Inventory *inventory.Store

	known     map[string]fleet.Field // by path
	stored    map[string]bool        // settings that are not applied; see fleet.State.UnappliedPart
	old, next []fieldValue           // buffers

	resolveBefore, resolveAfter func(string) (fleet.Node, bool)
}

type fieldValue struct{ path, value string }

// Between returns how all objects differ between two states. The result is not nil.
func Between(before, after fleet.State, machines *inventory.Store) []Difference {
	c := Comparer{Before: before, After: after, Inventory: machines}
	return c.Differences(c.Changed())
}

// HoldWarnings names the nodes whose hold an edit ends: it deletes them, or changes their addresses.
func (c *Comparer) HoldWarnings(changed []Difference) []string {
	stillHeld := map[string]bool{} // by the names that the nodes are held as, which a rename keeps
	for _, d := range changed {
		if d.Kind == fleet.ObjectNode && c.After.HeldAt(d.Name) != 0 {
			stillHeld[c.After.HeldAs(d.Name)] = true
		}
	}
	var ended []string
	for _, d := range changed {
		if d.Kind == fleet.ObjectNode && c.Before.HeldAt(d.Name) != 0 && !stillHeld[c.Before.HeldAs(d.Name)] {
			ended = append(ended, d.Name)
		}
	}
	if len(ended) == 0 {
		return nil
	}
	return []string{"this ends the hold of " + fleet.FoldNames(ended) + ": a hold does not outlast a new address, " +
		"a deletion or a rename during a rollout, and such a machine gets the latest configuration"}
}

// HeldNodes returns the nodes that do not get a change yet, because they are held. Overlays, networks and the cluster
// may concern any node.
func (c *Comparer) HeldNodes(changed []Difference, effects []Effect) []string {
	held := c.After.HeldBack()
	if len(held) == 0 {
		return nil
	}
	all, affected := false, map[string]bool{}
	for _, d := range changed {
		all = all || d.Kind == fleet.ObjectOverlay || d.Kind == fleet.ObjectNetwork || d.Kind == fleet.ObjectCluster
		affected[d.Name] = affected[d.Name] || d.Kind == fleet.ObjectNode
	}
	for _, e := range effects {
		for _, name := range e.Nodes {
			affected[name] = true
		}
	}
	return slices.DeleteFunc(held, func(name string) bool { return !all && !affected[name] })
}

// ExclusionWarnings names the nodes that the server which a network migrates from must ignore because of a change, or
// must no longer ignore.
func (c *Comparer) ExclusionWarnings(changed []Difference, effects []Effect) []string {
	names := map[string]bool{}
	for _, e := range effects {
		for _, name := range e.Nodes {
			names[name] = true
		}
	}
	for _, d := range changed {
		switch {
		case d.Kind == fleet.ObjectNode:
			names[d.Name] = true
		case d.Kind == fleet.ObjectNetwork && slices.ContainsFunc(d.Fields, func(f Field) bool { return f.Name == "migrate_from" }):
			for n := range c.After.Nodes() {
				names[n.Name] = true
			}
		}
	}
	var warnings []string
	for network := range c.After.Networks() {
		previous, _ := c.Before.Network(network.Name)
		if !network.MigrateFrom.IsValid() && !previous.MigrateFrom.IsValid() {
			continue
		}
		var moved, back []string
		before, after := c.Before.Resolver(), c.After.Resolver()
		for _, name := range slices.Sorted(maps.Keys(names)) {
			n, _ := before(name)
			old := n.BootMACs(previous)
			n, _ = after(name)
			next := n.BootMACs(network)
			switch {
			case slices.ContainsFunc(next, func(m fleet.MAC) bool { return !slices.Contains(old, m) }):
				moved = append(moved, name)
			case len(next) < len(old):
				back = append(back, name)
			}
		}
		if len(moved) > 0 && !network.MigrateFrom.IsValid() {
			warnings = append(warnings, fmt.Sprintf("controllers boot %s, too, from now on; switch off the DHCP server at %s", fleet.NodeRange(moved), previous.MigrateFrom))
		} else if len(moved) > 0 {
			warnings = append(warnings, fmt.Sprintf("%s must ignore %s before the next boot: samara network exclusions", network.MigrateFrom, fleet.NodeRange(moved)))
		}
		if len(back) > 0 && network.MigrateFrom.IsValid() {
			warnings = append(warnings, fmt.Sprintf("%s must answer %s again before the next boot: samara network exclusions", network.MigrateFrom, fleet.NodeRange(back)))
		}
	}
	return warnings
}

// Changed returns the objects that may differ: the revisions of the others are the same.
func (c *Comparer) Changed() []fleet.Ref {
	before, after := revisions(c.Before), revisions(c.After)
	maps.DeleteFunc(before, func(r fleet.Ref, rev fleet.Revision) bool {
		same := after[r] == rev
		if same {
			delete(after, r)
		}
		return same
	})
	maps.Copy(after, before)
	after[fleet.Ref{Kind: fleet.ObjectCluster}] = 0 // whose revision State.At does not restore
	return slices.Collect(maps.Keys(after))
}

// revisions returns when each object of a state changed last. A controller counts as changed with its cluster, an image version
// with its image.
func revisions(s fleet.State) map[fleet.Ref]fleet.Revision {
	all := make(map[fleet.Ref]fleet.Revision, s.CountNodes())
	if cluster, ok := s.Cluster(); ok {
		all[fleet.Ref{Kind: fleet.ObjectCluster}] = cluster.Revision
		for _, ctl := range cluster.Controllers {
			all[fleet.Ref{Kind: "controller", Name: ctl.ID}] = cluster.Revision
		}
	}
	for n := range s.Networks() {
		all[fleet.Ref{Kind: fleet.ObjectNetwork, Name: n.Name}] = n.Revision
	}
	for i := range s.Images() {
		all[fleet.Ref{Kind: "image", Name: i.Name}] = i.Revision
		for _, v := range i.Versions {
			all[fleet.Ref{Kind: "image", Name: fleet.ImageRef{Name: i.Name, Version: v.Number}.String()}] = i.Revision
		}
	}
	for p := range s.Profiles() {
		all[fleet.Ref{Kind: fleet.ObjectProfile, Name: p.Name}] = p.Revision
	}
	for o := range s.Overlays() {
		all[fleet.Ref{Kind: fleet.ObjectOverlay, Name: o.Name}] = o.Revision
	}
	for f := range s.SecretFiles() {
		all[fleet.Ref{Kind: fleet.ObjectSecret, Name: f.Path}] = f.Revision
	}
	for n := range s.Nodes() {
		all[fleet.Ref{Kind: fleet.ObjectNode, Name: n.Name}] = n.Revision
	}
	return all
}

// Differences compares objects, which it sorts. It omits those that are equal. The result is not nil.
func (c *Comparer) Differences(refs []fleet.Ref) []Difference {
	slices.SortFunc(refs, func(a, b fleet.Ref) int {
		return cmp.Or(slices.Index(Kinds, a.Kind)-slices.Index(Kinds, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	out := []Difference{}
	var old, next fleet.Node // on the heap, once
	for _, r := range refs {
		before, existed := object(c.Before, r)
		after, exists := object(c.After, r)
		d := Difference{Kind: r.Kind, Name: r.Name, Action: "set"}
		switch {
		case !existed && !exists:
			continue
		case existed != exists && r.Kind == "image" && !strings.Contains(r.Name, ":"):
			continue // its versions are listed
		case !exists:
			d.Action = "delete"
		default:
			if r.Kind == fleet.ObjectNode && existed {
				old, next = *before.(fleet.Object).Node, *after.(fleet.Object).Node
				if slices.Equal(old.Zeros, next.Zeros) { // otherwise equal parts can differ as text
					unsetEqualParts(&old, &next)
				}
				before, after = fleet.Object{Node: &old}, fleet.Object{Node: &next}
			}
			d.Fields = c.fields(before, after, true)
			if !existed {
				d.Action = "add"
				for i := range d.Fields {
					d.Fields[i].Needs = "" // nothing runs with it yet
				}
			} else if len(d.Fields) == 0 {
				continue
			}
		}
		if r.Kind == fleet.ObjectCluster {
			cluster, _ := c.After.Cluster()
			d.Name = cluster.Name
		}
		out = append(out, d)
	}
	return out
}

// currentImage is what an image has beside its versions.
type currentImage struct {
	Current      int `json:"current"`
	OtherCurrent int `json:"other_current,omitempty"`
}

// object returns an object of a state: a fleet.Object, fleet.Controller, fleet.ImageVersion or currentImage.
func object(s fleet.State, r fleet.Ref) (any, bool) {
	switch r.Kind {
	case "controller":
		cluster, _ := s.Cluster()
		return cluster.Controller(r.Name)
	case "image":
		ref, err := fleet.ParseImageRef(r.Name)
		if err != nil {
			return nil, false
		}
		img, v, err := s.ImageVersion(ref)
		if ref.Version == 0 {
			return currentImage{img.Current, img.OtherCurrent}, err == nil
		}
		return v, err == nil
	case fleet.ObjectSecret:
		f, ok := s.SecretFile(r.Name)
		return secretFile{f.Size, f.Revision}, ok
	}
	return s.Object(r)
}

// secretFile is what may be known of a secret file.
type secretFile struct {
	Size     int            `json:"size"`
	Revision fleet.Revision `json:"revision"` // since another content may have the same size
}

// fields returns the fields that differ between two objects, by name, with the password if secrets are compared.
func (c *Comparer) fields(before, after any, secrets bool) []Field {
	c.old, c.next = appendValues(c.old[:0], before), appendValues(c.next[:0], after)
	oldBMC, newBMC := BMCOf(before), BMCOf(after)
	if secrets && oldBMC != nil && newBMC != nil && len(oldBMC.Password) > 0 && len(newBMC.Password) > 0 && !bytes.Equal(oldBMC.Password, newBMC.Password) {
		for i := range c.next {
			if c.next[i].path == nodestate.PasswordPath {
				c.next[i].value = anotherSecret
			}
		}
	}
	// Most changes are of a few fields: maps of all would take longer than the rest of a comparison.
	old, next := c.old, c.next
	for len(old) > 0 && len(next) > 0 && old[0] == next[0] {
		old, next = old[1:], next[1:]
	}
	for len(old) > 0 && len(next) > 0 && old[len(old)-1] == next[len(next)-1] {
		old, next = old[:len(old)-1], next[:len(next)-1]
	}
	all := make(map[string]Field, len(old)+len(next))
	for _, v := range old {
		all[v.path] = Field{Name: v.path, Was: v.value}
	}
	for _, v := range next {
		all[v.path] = Field{Name: v.path, Was: all[v.path].Was, Is: v.value}
	}
	var out []Field
	for _, f := range all {
		if f.Was != f.Is {
			if newBMC != nil { // only nodes and profiles have needs
				f.Needs = c.needsOf(f, before, after)
				if c.Inventory.HidesField(after.(fleet.Object).Ref(), f.Name) {
					f = f.masked()
				}
			}
			out = append(out, f)
		}
	}
	slices.SortFunc(out, func(a, b Field) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// appendValues appends the fields of an object. Those of controllers and image versions are the top level of their JSON.
func appendValues(out []fieldValue, of any) []fieldValue {
	if o, ok := of.(fleet.Object); ok {
		for path, value := range o.Values() {
			out = append(out, fieldValue{path, value})
		}
		return out
	}
	b, err := json.Marshal(of)
	if err != nil {
		return out // objects of a state can be encoded
	}
	var fields map[string]json.RawMessage
	if json.Unmarshal(b, &fields) != nil {
		return out
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		value := string(fields[name])
		if text := ""; json.Unmarshal(fields[name], &text) == nil {
			value = text
		}
		out = append(out, fieldValue{name, value})
	}
	return out
}

// BMCOf returns what holds the secrets of a node or profile; nil for other objects.
func BMCOf(of any) *fleet.BMC {
	switch o, _ := of.(fleet.Object); {
	case o.Node != nil:
		return &o.Node.BMC
	case o.Profile != nil:
		return &o.Profile.BMC
	}
	return nil
}

// needsOf returns the Needs of a field that differs between two nodes or profiles: none if it is not applied.
func (c *Comparer) needsOf(f Field, before, after any) string {
	field, known := c.known[f.Name]
	if !known {
		field, _ = fleet.FieldByPath(f.Name)
		if c.known == nil {
			c.known, c.stored = map[string]fleet.Field{}, map[string]bool{}
			c.resolveBefore, c.resolveAfter = c.Before.Resolver(), c.After.Resolver()
		}
		c.known[f.Name] = field
	}
	part := ""
	if mayBeStored(f.Name) {
		if f.Is == "" { // whether it was applied
			part = c.Before.UnappliedPart(SettingsOf(before, c.resolveBefore), f.Name)
		} else if part = c.After.UnappliedPart(SettingsOf(after, c.resolveAfter), f.Name); part != "" {
			c.stored[part] = true
		}
	}
	if pending.IsWrittenToBMC(f.Name) { // a BMC keeps what is no longer set
		field.Needs = fleet.NeedsNothing
		if f.Is != "" && c.After.WritesBMCs() && c.After.WritesBMC(SettingsOf(after, c.resolveAfter)) {
			field.Needs = fleet.NeedsReboot
		}
	}
	if field.Path == "interfaces.*.aliases" && c.changesHostname(after) {
		field.Needs = fleet.NeedsReboot
	}
	leaves := f.Name == "netboot" && f.Is == "false" // controllers cannot boot it again
	if part != "" || leaves || field.Needs == fleet.NeedsNothing || f.Name == "image" && c.sameVersion(after) {
		return ""
	}
	return field.Needs.String()
}

// sameVersion reports whether a node boots the same image version before and after, by whatever setting.
func (c *Comparer) sameVersion(of any) bool {
	o, _ := of.(fleet.Object)
	if o.Node == nil {
		return false
	}
	before, _ := c.resolveBefore(o.Node.Name)
	after, _ := c.resolveAfter(o.Node.Name)
	was, old, err := c.Before.BootVersion(before)
	is, next, failed := c.After.BootVersion(after)
	return err == nil && failed == nil && was == is && old.Number == next.Number
}

// changesHostname reports whether a node has another host name than before. With full_hostname that can be an alias.
func (c *Comparer) changesHostname(of any) bool {
	o, _ := of.(fleet.Object)
	if o.Node == nil {
		return false
	}
	before, existed := c.resolveBefore(o.Node.Name)
	after, _ := c.resolveAfter(o.Node.Name)
	return existed && hostnames.Hostname(c.Before, before) != hostnames.Hostname(c.After, after)
}

// SettingsOf returns the settings of a profile, or those of a node with what it inherits.
func SettingsOf(of any, resolve func(string) (fleet.Node, bool)) fleet.Settings {
	o, _ := of.(fleet.Object)
	if o.Profile != nil {
		return o.Profile.Settings
	}
	n, _ := resolve(o.Node.Name)
	return n.Settings
}

// Effects returns how nodes differ by profiles that changed, or that they newly use. It omits nodes whose own
// difference in changed says the same.
func (c *Comparer) Effects(changed []Difference) []Effect {
	own := map[string][]Field{}
	var affected, profiles []string
	for _, d := range changed {
		switch d.Kind {
		case fleet.ObjectProfile:
			profiles = append(profiles, d.Name)
		case fleet.ObjectNode:
			own[d.Name] = d.Fields
			if slices.ContainsFunc(d.Fields, func(f Field) bool { return f.Name == "profiles" }) {
				affected = append(affected, d.Name)
			}
		}
	}
	// A node that no longer uses one of the profiles has other profiles itself, or uses another one that changed.
	affected = append(affected, c.After.NodesUsing(profiles...)...)
	slices.Sort(affected)
	var out []Effect
	groups := map[string]int{} // index in out by what changes
	// Without holds, since a held node that moves between schedulers resolves to its former image until its rollout.
	before, after := c.Before.WithoutHistory().Resolver(), c.After.WithoutHistory().Resolver()
	var old, next fleet.Node // on the heap, once
	type comparison struct {
		of     [2]fleet.Settings
		fields []Field
	}
	last := map[string]*comparison{} // by the list of profiles
	for _, name := range slices.Compact(affected) {
		var existed, exists bool
		old, existed = before(name)
		next, exists = after(name)
		if !existed || !exists {
			continue
		}
		unsetEqualParts(&old, &next)
		// Nodes with the same profiles mostly have the same settings, which take long to compare as text.
		kind := strings.Join(next.Profiles, ",")
		known := last[kind]
		if len(own[name]) > 0 || known == nil ||
			!reflect.DeepEqual(&old.Settings, &known.of[0]) || !reflect.DeepEqual(&next.Settings, &known.of[1]) {
			known = &comparison{of: [...]fleet.Settings{old.Settings, next.Settings}}
			known.fields = c.fields(fleet.Object{Node: &old}, fleet.Object{Node: &next}, !c.MaskSecrets)
			if len(own[name]) == 0 {
				last[kind] = known
			}
		}
		fields := known.fields
		if old.BootsLocally() && next.BootsLocally() { // no refresh and no boot applies anything there
			fields = slices.DeleteFunc(slices.Clone(fields), func(f Field) bool { return f.Needs != "" })
		}
		if len(fields) == 0 || slices.Equal(fields, own[name]) {
			continue
		}
		var key strings.Builder
		for _, f := range fields {
			key.WriteString(f.Name + "\x00" + f.Was + "\x00" + f.Is + "\x00")
		}
		i, listed := groups[key.String()]
		if !listed {
			i = len(out)
			groups[key.String()] = i
			out = append(out, Effect{Fields: fields})
		}
		out[i].Nodes = append(out[i].Nodes, name)
	}
	return out
}

// unsetEqualParts unsets the interfaces, BMC and rack of two nodes where they are equal. That is much faster than to
// compare them as text.
func unsetEqualParts(old, next *fleet.Node) {
	if reflect.DeepEqual(old.Interfaces, next.Interfaces) {
		old.Interfaces, next.Interfaces = nil, nil
	}
	if reflect.DeepEqual(&old.BMC, &next.BMC) {
		old.BMC, next.BMC = fleet.BMC{}, fleet.BMC{}
	}
	if old.Rack == next.Rack {
		old.Rack, next.Rack = "", ""
	}
}

// Stored returns the settings among the differences found so far that are not applied.
func (c *Comparer) Stored() []string { return slices.Sorted(maps.Keys(c.stored)) }
