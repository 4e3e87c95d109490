// Package patch turns "these objects, these fields" into an edit of whole objects.
package patch

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/difference"
)

// A Patch changes objects of one kind, all or none. It creates, renames or deletes the objects that Select names, or
// sets fields of those that exist.
type Patch struct {
	Kind   string `json:"kind"`             // node, profile, network or cluster
	Select string `json:"select,omitempty"` // nodes as in package selection, or names separated by commas; "" for the cluster
	Create bool   `json:"create,omitempty"` // the objects must not exist
	From   string `json:"from,omitempty"`   // create copies of this object
	Rename string `json:"rename,omitempty"` // the new name of the one selected object, also where profiles are used
	Delete bool   `json:"delete,omitempty"`

	// Remove comes before Set. Each field, or part such as "interfaces.ib0", must be set in one of the objects at least. With a
	// Value it is a line of the cluster's authorized_keys, or the comment of one.
	Remove []FieldValue `json:"remove,omitempty"`
	Add    []FieldValue `json:"add,omitempty"` // lines of the cluster's authorized_keys
	Set    []FieldValue `json:"set,omitempty"`
}

// A FieldValue sets one field of every selected object.
type FieldValue struct {
	Field string `json:"field"` // its path, such as "interfaces.default.ip"; see fleet.Node.Set and fleet.Settings.InterfacePath
	// Value is text; "" unsets the field. MAC addresses and fingerprints of certificates of several nodes are separated by commas,
	// one for each in the order of the selection. IP addresses are too, or the others count up from one.
	Value string `json:"value"`
}

// authorizedKeys is the field of the cluster that is a list of lines.
const authorizedKeys = "authorized_keys"

// defaultProfile is used by nodes that are created without profiles, if it exists.
const defaultProfile = "default"

// Edit returns what p changes in a state.
func (p Patch) Edit(s fleet.State, observed selection.Observer) (fleet.Edit, error) {
	names, err := p.names(s, observed)
	if err != nil {
		return fleet.Edit{}, err
	}
	refs := make([]fleet.Ref, len(names))
	for i, name := range names {
		refs[i] = fleet.Ref{Kind: p.Kind, Name: name}
	}
	switch {
	case p.Delete:
		return fleet.Edit{Deletes: refs}, p.only("delete")
	case p.Rename != "":
		if len(refs) != 1 {
			return fleet.Edit{}, fmt.Errorf("%w patch: rename takes one object, not %d", fleet.ErrInvalid, len(refs))
		}
		edit, err := rename(s, refs[0], p.Rename)
		if err != nil {
			return fleet.Edit{}, err
		}
		return edit, p.only("rename")
	}
	edit := fleet.Edit{Puts: make([]fleet.Object, len(refs))}
	for i, r := range refs {
		if p.Create || p.From != "" {
			edit.Puts[i], err = p.create(s, r)
		} else if o, ok := s.Object(r); ok {
			edit.Puts[i] = o.WithoutSecrets() // which stay as they are
		} else {
			err = &fleet.Refusal{Object: r, Err: fleet.ErrNotFound}
		}
		if err != nil {
			return fleet.Edit{}, err
		}
	}
	resolve := s.Resolver()
	pathIn := func(o fleet.Object, path string) string {
		if strings.HasPrefix(path, "interfaces.") && (o.Node != nil || o.Profile != nil) {
			return difference.SettingsOf(o, resolve).InterfacePath(path)
		}
		return path
	}
	for _, v := range p.Remove {
		if err := remove(s, v, edit.Puts, pathIn); err != nil {
			return fleet.Edit{}, err
		}
	}
	for _, v := range p.Add {
		if err := addLine(v, edit.Puts[0].Cluster); err != nil {
			return fleet.Edit{}, err
		}
	}
	for _, v := range p.Set {
		values, err := p.values(s, v, len(refs))
		if err != nil {
			return fleet.Edit{}, &fleet.Refusal{Field: v.Field, Err: err}
		}
		for i, o := range edit.Puts {
			if err := o.Set(pathIn(o, v.Field), values[i]); err != nil {
				return fleet.Edit{}, err
			}
		}
	}
	return edit, nil
}

// Touches reports whether p sets or removes a field.
func (p Patch) Touches(field string) bool {
	return slices.ContainsFunc(slices.Concat(p.Set, p.Remove), func(v FieldValue) bool { return v.Field == field })
}

// only reports that p asks for more than what it does.
func (p Patch) only(what string) error {
	if p.Create || p.From != "" || len(p.Set)+len(p.Add)+len(p.Remove) > 0 || p.Delete && p.Rename != "" {
		return fmt.Errorf("%w patch: %s goes without anything else", fleet.ErrInvalid, what)
	}
	return nil
}

// remove unsets a field or a part in all objects, or removes a line of a list.
func remove(s fleet.State, v FieldValue, objects []fleet.Object, pathIn func(fleet.Object, string) string) error {
	if v.Value != "" {
		return removeLine(v, objects[0].Cluster)
	}
	found := false
	for _, o := range objects {
		stored, _ := s.Object(o.Ref()) // with its secrets
		path := pathIn(o, v.Field)
		found = found || stored.Has(path)
		if err := o.Set(path, ""); err != nil {
			return err
		}
	}
	if found {
		return nil
	}
	if len(objects) > 1 {
		return fmt.Errorf("%s: %w on any of %d %ss", v.Field, fleet.ErrNotFound, len(objects), objects[0].Ref().Kind)
	}
	reason := fmt.Errorf("%s: %w", v.Field, fleet.ErrNotFound)
	if o := objects[0]; o.Node != nil {
		why, _ := s.Provenance(o.Node.Name) // a new node has nothing to explain
		for _, p := range why {
			if p.Field == v.Field || strings.HasPrefix(p.Field, v.Field+".") {
				reason = fmt.Errorf("%s: %w on the node itself, which has it from profile %s", v.Field, fleet.ErrNotFound, p.Source)
			}
		}
	}
	return &fleet.Refusal{Object: objects[0].Ref(), Err: reason}
}

// addLine adds a line to the authorized keys, unless they have it.
func addLine(v FieldValue, c *fleet.ClusterSettings) error {
	if c == nil || v.Field != authorizedKeys {
		return fmt.Errorf("%w patch: lines can be added to the cluster's %s alone", fleet.ErrInvalid, authorizedKeys)
	}
	if !slices.Contains(c.AuthorizedKeys, v.Value) {
		c.AuthorizedKeys = append(slices.Clone(c.AuthorizedKeys), v.Value)
	}
	return nil
}

// removeLine removes the one authorized key that is v, or has it as its comment.
func removeLine(v FieldValue, c *fleet.ClusterSettings) error {
	if c == nil || v.Field != authorizedKeys {
		return fmt.Errorf("%w patch: lines can be removed from the cluster's %s alone", fleet.ErrInvalid, authorizedKeys)
	}
	left := slices.DeleteFunc(slices.Clone(c.AuthorizedKeys), func(key string) bool { return key == v.Value || strings.HasSuffix(key, " "+v.Value) })
	switch len(c.AuthorizedKeys) - len(left) {
	case 0:
		return fmt.Errorf("key %.100q: %w; samara cluster show lists the keys", v.Value, fleet.ErrNotFound)
	case 1:
		c.AuthorizedKeys = left
		return nil
	}
	return fmt.Errorf("%w key %.100q: several keys have this comment; want the whole line", fleet.ErrInvalid, v.Value)
}

// names returns the names of the selected objects. Those of nodes that exist are looked up, if that takes a state.
func (p Patch) names(s fleet.State, observed selection.Observer) ([]string, error) {
	check := fleet.CheckName
	switch p.Kind {
	case fleet.ObjectNode:
		return SelectNodes(s, observed, p.Select, p.Create || p.From != "")
	case fleet.ObjectProfile:
		check = fleet.CheckLabel
	case fleet.ObjectNetwork:
	case fleet.ObjectCluster:
		if p.Select != "" || p.Create || p.From != "" || p.Rename != "" || p.Delete {
			return nil, fmt.Errorf("%w patch: of the cluster, fields can be set and nothing else", fleet.ErrInvalid)
		}
		return []string{""}, nil
	default:
		return nil, fmt.Errorf("%w patch of a %.40q: want node, profile, network or cluster", fleet.ErrInvalid, p.Kind)
	}
	var names []string
	seen := map[string]bool{}
	for name := range strings.SplitSeq(p.Select, ",") {
		if err := check(p.Kind, name); err != nil {
			return nil, err
		}
		if !seen[name] {
			names, seen[name] = append(names, name), true
		}
	}
	return names, nil
}

// SelectNodes returns the names of the nodes that a selection stands for. New ones must be named.
func SelectNodes(s fleet.State, observed selection.Observer, text string, create bool) ([]string, error) {
	chosen, err := selection.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%w selection: %w", fleet.ErrInvalid, err)
	}
	names, fixed, err := chosen.Names()
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w selection: %w", fleet.ErrInvalid, err)
	case fixed:
		return names, nil
	case create:
		return nil, fmt.Errorf("%w selection %.100q: new nodes take names, such as n1 or n[001-100]", fleet.ErrInvalid, text)
	}
	return chosen.Of(selection.Cluster{Nodes: slices.Collect(s.ResolveAll()), Profiles: slices.Collect(s.Profiles()), Observed: observed})
}

// create returns a new object, or a copy of From without what is each node's own.
func (p Patch) create(s fleet.State, r fleet.Ref) (fleet.Object, error) {
	if _, exists := s.Object(r); exists {
		return fleet.Object{}, &fleet.Refusal{Object: r, Err: fleet.ErrExists}
	}
	if p.From == "" {
		o := fleet.NewObject(r)
		sets := func(v FieldValue) bool { return v.Field == "profiles" }
		if _, ok := s.Profile(defaultProfile); ok && o.Node != nil && !slices.ContainsFunc(p.Set, sets) {
			o.Node.Profiles = []string{defaultProfile}
		}
		return o, nil
	}
	from, ok := s.Object(fleet.Ref{Kind: p.Kind, Name: p.From})
	if !ok {
		return fleet.Object{}, &fleet.Refusal{Object: fleet.Ref{Kind: p.Kind, Name: p.From}, Err: fleet.ErrNotFound}
	}
	o := from.Renamed(r.Name)
	if o.Node == nil {
		return o, nil
	}
	o.Node.Discover = time.Time{}
	for path := range from.Node.Values() {
		if f, ok := fleet.FieldByPath(path); ok && f.NodeOnly && f.Kind != fleet.KindTime {
			if err := o.Set(path, ""); err != nil {
				return fleet.Object{}, err
			}
		}
	}
	return o, nil
}

// rename returns the edit that gives an object another name. The users of a profile use the new one.
func rename(s fleet.State, r fleet.Ref, name string) (fleet.Edit, error) {
	o, ok := s.Object(r)
	if !ok {
		return fleet.Edit{}, &fleet.Refusal{Object: r, Err: fleet.ErrNotFound}
	}
	to := fleet.Ref{Kind: r.Kind, Name: name}
	if _, exists := s.Object(to); exists {
		return fleet.Edit{}, &fleet.Refusal{Object: to, Err: fleet.ErrExists}
	}
	edit := fleet.Edit{Puts: []fleet.Object{o.Renamed(name)}, Deletes: []fleet.Ref{r}}
	if r.Kind != fleet.ObjectProfile {
		return edit, nil
	}
	replaced := func(profiles []string) ([]string, bool) {
		out := slices.Clone(profiles)
		for i, p := range out {
			if plain := strings.TrimPrefix(p, "~"); plain == r.Name {
				out[i] = strings.TrimSuffix(p, plain) + name
			}
		}
		return out, !slices.Equal(out, profiles)
	}
	for n := range s.Nodes() {
		if profiles, uses := replaced(n.Profiles); uses {
			n = n.WithoutSecrets()
			n.Profiles = profiles
			edit.Puts = append(edit.Puts, fleet.Object{Node: &n})
		}
	}
	for p := range s.Profiles() {
		if profiles, uses := replaced(p.Profiles); uses && p.Name != r.Name {
			p = p.WithoutSecrets()
			p.Profiles = profiles
			edit.Puts = append(edit.Puts, fleet.Object{Profile: &p})
		}
	}
	return edit, nil
}

// values returns the value of a field for each of n objects.
func (p Patch) values(s fleet.State, v FieldValue, n int) ([]string, error) {
	f, _ := fleet.FieldByPath(v.Field)
	values := strings.Split(v.Value, ",")
	several := f.Kind == fleet.KindAddress || f.Kind == fleet.KindMAC || v.Field == "bmc.certificate" && len(values) > 1
	if p.Kind != fleet.ObjectNode || !f.NodeOnly || v.Value == "" || !several {
		return slices.Repeat([]string{v.Value}, n), nil
	}
	if len(values) == 1 && n > 1 && f.Kind == fleet.KindAddress {
		return p.countAddresses(s, v, n)
	}
	if len(values) != n {
		return nil, fmt.Errorf("%w value: %d addresses for %d nodes; want one each, separated by commas", fleet.ErrInvalid, len(values), n)
	}
	return values, nil
}

// countAddresses returns n addresses from that of v on. They stay in its network: one of the cluster's, or else that of
// the netmask which p sets beside it.
func (p Patch) countAddresses(s fleet.State, v FieldValue, n int) ([]string, error) {
	first, err := netip.ParseAddr(v.Value)
	if err != nil || first.Zone() != "" {
		return nil, fmt.Errorf("%w address %.60q: want one such as 10.1.0.11", fleet.ErrInvalid, v.Value)
	}
	var within netip.Prefix
	network, known := s.NetworkOf(first)
	if known {
		within = network.Subnet
	}
	for _, other := range p.Set {
		if mask, err := fleet.ParseNetmask(other.Value); !known && first.Is4() && err == nil && mask > 0 && other.Field == v.Field[:strings.LastIndex(v.Field, ".")]+".netmask" {
			within = netip.PrefixFrom(first, int(mask))
		}
	}
	all, err := fleet.ConsecutiveAddresses(first, n, within, network.Gateway)
	if err != nil {
		return nil, err
	}
	out := make([]string, n)
	for i, a := range all {
		out[i] = a.String()
	}
	return out, nil
}
