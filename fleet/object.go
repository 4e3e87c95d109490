package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
)

// An Object is one object of the configuration; exactly one field is set.
type Object struct {
	Node    *Node            `json:"node,omitempty"`
	Profile *Profile         `json:"profile,omitempty"`
	Network *Network         `json:"network,omitempty"`
	Cluster *ClusterSettings `json:"cluster,omitempty"`
	Overlay *Overlay         `json:"overlay,omitempty"`
}

// The kinds of objects of the configuration.
const (
	ObjectNode    = "node"
	ObjectProfile = "profile"
	ObjectNetwork = "network"
	ObjectOverlay = "overlay"
	ObjectCluster = "cluster" // of which there is one, without a name
)

// The kinds of what is not part of the configuration.
const (
	ObjectImage      = "image"
	ObjectController = "controller"
	ObjectUser       = "user"
	ObjectSecret     = "secret"
	ObjectRollout    = "rollout"
)

// A Ref names one object of the configuration.
type Ref struct {
	Kind string `json:"kind"`           // node, profile, network, overlay or cluster
	Name string `json:"name,omitempty"` // none for the cluster
}

// String returns "node n1", or "cluster".
func (r Ref) String() string {
	if r.Name == "" {
		return r.Kind
	}
	return r.Kind + " " + r.Name
}

// Ref returns the name of o. The zero Ref is that of no object, or of several.
func (o Object) Ref() Ref {
	var refs []Ref
	if o.Node != nil {
		refs = append(refs, Ref{ObjectNode, o.Node.Name})
	}
	if o.Profile != nil {
		refs = append(refs, Ref{ObjectProfile, o.Profile.Name})
	}
	if o.Network != nil {
		refs = append(refs, Ref{ObjectNetwork, o.Network.Name})
	}
	if o.Overlay != nil {
		refs = append(refs, Ref{ObjectOverlay, o.Overlay.Name})
	}
	if o.Cluster != nil {
		refs = append(refs, Ref{Kind: ObjectCluster})
	}
	if len(refs) != 1 {
		return Ref{}
	}
	return refs[0]
}

// NewObject returns an object of that kind and name with nothing set, or the zero Object for an unknown kind.
func NewObject(r Ref) Object {
	switch r.Kind {
	case ObjectNode:
		return Object{Node: &Node{Name: r.Name}}
	case ObjectProfile:
		return Object{Profile: &Profile{Name: r.Name}}
	case ObjectNetwork:
		return Object{Network: &Network{Name: r.Name, DHCP: DHCPFull}}
	case ObjectOverlay:
		return Object{Overlay: &Overlay{Name: r.Name}}
	case ObjectCluster:
		return Object{Cluster: &ClusterSettings{}}
	}
	return Object{}
}

// Settings returns the settings of a node or profile, and empty ones for any other object.
func (o Object) Settings() *Settings {
	switch {
	case o.Node != nil:
		return &o.Node.Settings
	case o.Profile != nil:
		return &o.Profile.Settings
	}
	return new(Settings)
}

// Profiles returns the profiles that a node or profile names.
func (o Object) Profiles() []string {
	switch {
	case o.Node != nil:
		return o.Node.Profiles
	case o.Profile != nil:
		return o.Profile.Profiles
	}
	return nil
}

// Renamed returns a copy of o with another name.
func (o Object) Renamed(name string) Object {
	switch {
	case o.Node != nil:
		n := *o.Node
		n.Name = name
		o.Node = &n
	case o.Profile != nil:
		p := *o.Profile
		p.Name = name
		o.Profile = &p
	case o.Network != nil:
		n := *o.Network
		n.Name = name
		o.Network = &n
	case o.Overlay != nil:
		n := *o.Overlay
		n.Name = name
		o.Overlay = &n
	}
	return o
}

// Set sets a field of o, as Node.Set does; "" unsets it. What the values of o share with other objects is not modified.
// The error is a *Refusal.
func (o Object) Set(field, value string) error { return new(Setter).Set(o, field, value) }

// A Setter sets many fields in linear time: it copies a map, such as the tags, only for the first of its keys. So a
// copy of an object that is made between two calls may change with the object. The zero value is ready.
type Setter struct {
	copies map[any]bool // the maps that it has made, by their addresses
}

// Set sets a field of o, as Object.Set does.
func (s *Setter) Set(o Object, field, value string) error {
	var err error
	switch {
	case o.Node != nil:
		err = nodeFields.setPath(s, o.Node, field, value)
	case o.Profile != nil:
		err = o.Profile.set(s, field, value)
	case o.Network != nil:
		err = networkFields.setPath(s, o.Network, field, value)
	case o.Cluster != nil:
		err = clusterFields.setPath(s, o.Cluster, field, value)
	case o.Overlay != nil:
		err = overlayFields.setPath(s, o.Overlay, field, value)
	}
	if r := (*Refusal)(nil); errors.As(err, &r) {
		r.Object = o.Ref()
	}
	return err
}

// Check validates a node or a profile as far as that is possible without the rest of the configuration.
func (o Object) Check() error {
	switch o = o.asReplacement(); {
	case o.Node != nil:
		o.Node.normalize()
		return inObject(o.Ref(), o.Node.check())
	case o.Profile != nil:
		o.Profile.normalize()
		return inObject(o.Ref(), o.Profile.check())
	}
	return nil
}

// Values yields the fields of o that are set, as Node.Values does.
func (o Object) Values() iter.Seq2[string, string] {
	switch {
	case o.Node != nil:
		return nodeFields.values(o.Node) // without a copy of the node
	case o.Profile != nil:
		return o.Profile.Values()
	case o.Network != nil:
		return networkFields.values(*o.Network)
	case o.Cluster != nil:
		return clusterFields.values(*o.Cluster)
	case o.Overlay != nil:
		return overlayFields.values(*o.Overlay)
	}
	return func(func(string, string) bool) {}
}

// Object returns the object of s with that name; false if there is none.
func (s State) Object(r Ref) (Object, bool) {
	switch r.Kind {
	case ObjectNode:
		n, ok := s.nodes.get([]byte(r.Name))
		return Object{Node: n}, ok
	case ObjectProfile:
		p, ok := s.profiles.get([]byte(r.Name))
		return Object{Profile: p}, ok
	case ObjectNetwork:
		n, ok := s.networks.get([]byte(r.Name))
		return Object{Network: n}, ok
	case ObjectOverlay:
		o, ok := s.overlays.get([]byte(r.Name))
		return Object{Overlay: o}, ok
	case ObjectCluster:
		if s.cluster == nil || r.Name != "" {
			return Object{}, false
		}
		c := s.cluster.Settings()
		return Object{Cluster: &c}, true
	}
	return Object{}, false
}

func (r Ref) check() error {
	switch r.Kind {
	case ObjectNode, ObjectNetwork:
		return CheckName(r.Kind, r.Name)
	case ObjectProfile, ObjectOverlay:
		return CheckLabel(r.Kind, r.Name)
	}
	return fmt.Errorf("%w change: it deletes a %.40q; want node, profile, network or overlay", ErrInvalid, r.Kind)
}

// compare orders names by kind, then by name.
func (r Ref) compare(other Ref) int {
	return cmp.Or(cmp.Compare(r.Kind, other.Kind), cmp.Compare(r.Name, other.Name))
}

// same reports whether two objects are of one kind and say the same.
func (o Object) same(other Object) bool {
	switch {
	case o.Ref() != other.Ref():
		return false
	case o.Node != nil:
		return o.Node.same(other.Node)
	case o.Profile != nil:
		return o.Profile.same(other.Profile)
	case o.Network != nil:
		return o.Network.same(*other.Network)
	case o.Overlay != nil:
		return o.Overlay.same(*other.Overlay)
	}
	return o.Cluster == nil || o.Cluster.same(*other.Cluster)
}

// Has reports whether o has a value at a path or below it: whether Set(path, "") would change o.
func (o Object) Has(path string) bool {
	with, without := o.asReplacement(), o.asReplacement()
	if without.Set(path, "") != nil {
		return false
	}
	with.Settings().normalize()
	without.Settings().normalize()
	return !with.same(without)
}

// asReplacement returns a copy of o that, when it is put, leaves nothing of what is there: not the secrets that o does not have.
func (o Object) asReplacement() Object {
	o = o.Renamed(o.Ref().Name)
	if o.Cluster != nil {
		c := *o.Cluster
		o.Cluster = &c
	}
	if o.Node != nil {
		n := o.Node.clone()
		n.BMC.Password = append(Secret{}, n.BMC.Password...)
		o.Node = &n
	}
	if o.Profile != nil {
		p := o.Profile.clone()
		p.BMC.Password = append(Secret{}, p.BMC.Password...)
		o.Profile = &p
	}
	return o
}

// WithoutSecrets returns a copy of o without what may be written and not read.
func (o Object) WithoutSecrets() Object {
	o = o.Renamed(o.Ref().Name)
	o.Settings().BMC.Password = nil
	return o
}
