package fleet

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"
)

// An Edit puts and deletes objects of the configuration, all or none. An object is put whole: fields that it lacks are unset
// afterwards. Exceptions are Revision and Node.Discover, which an Edit does not change, and passwords: nil keeps the present
// one. An object that is equal to the present one keeps its revision. The order does not matter: nodes may swap addresses, and
// an object may refer to one that the same Edit puts.
type Edit struct {
	Puts    []Object `json:"puts,omitempty"`
	Deletes []Ref    `json:"deletes,omitempty"`
	Holders []string `json:"holders,omitempty"` // IDs of the controllers that have the contents of overlays which it puts
	Import  bool     `json:"import,omitempty"`  // the values are those of another boot system; the history has it as KindImport

	// Secrets restores secret files. Each version is that of the file's PreviousSecret, or 0, which deletes the file.
	// The present content becomes the previous one.
	Secrets []SecretVersion `json:"secrets,omitempty" since:"2"`

	// Renames are the nodes that keep their hold, their silences and their secrets under another name. The edit itself
	// still deletes the old node and puts the new one.
	Renames []Rename `json:"renames,omitempty" since:"10"`

	// NodeSecretsOf gives the nodes that the edit puts the secrets that they had at a revision, and lost by a deletion.
	// Those that they have instead are put aside, as by a deletion.
	NodeSecretsOf Revision `json:"node_secrets_of,omitempty" since:"18"`

	// NodeSecrets sets secrets of nodes, which the edit may add. Only a controller can seal them.
	NodeSecrets *SetNodeSecrets `json:"node_secrets,omitempty" since:"18"`

	// Releases replace those of some nodes. The controller sets them, for the data whose loss the author has accepted.
	Releases []DiskRelease `json:"releases,omitempty" since:"19"`

	oldFormat int // that of the entry that it was decoded from, if that is older than Format; otherwise 0
}

// KindImport is the kind of an Edit with Import.
const KindImport = "config.import"

// Put returns the Edit that puts objects of one kind.
func Put[T Node | Profile | Network | ClusterSettings | Overlay](objects ...T) Edit {
	e := Edit{Puts: make([]Object, len(objects))}
	for i := range objects {
		switch o := any(&objects[i]).(type) {
		case *Node:
			e.Puts[i].Node = o
		case *Profile:
			e.Puts[i].Profile = o
		case *Network:
			e.Puts[i].Network = o
		case *ClusterSettings:
			e.Puts[i].Cluster = o
		case *Overlay:
			e.Puts[i].Overlay = o
		}
	}
	return e
}

// Delete returns the Edit that deletes objects of one kind.
func Delete(kind string, names ...string) Edit {
	e := Edit{Deletes: make([]Ref, len(names))}
	for i, name := range names {
		e.Deletes[i] = Ref{kind, name}
	}
	return e
}

// Kind implements Command.
func (c Edit) Kind() string {
	if c.Import {
		return KindImport
	}
	return "config.edit"
}

// Refs returns the names of all objects that c puts or deletes.
func (c Edit) Refs() []Ref {
	refs := make([]Ref, 0, len(c.Puts)+len(c.Deletes))
	for _, o := range c.Puts {
		refs = append(refs, o.Ref())
	}
	return append(refs, c.Deletes...)
}

func (c Edit) apply(s State, a entryContext) (State, error) {
	if err := c.check(); err != nil {
		return s, err
	}
	e := editor{State: s, before: s, rev: a.rev, at: a.at, holders: c.Holders, oldFormat: c.oldFormat}
	for _, r := range c.Deletes {
		if err := e.delete(r); err != nil {
			return s, inObject(r, err)
		}
	}
	for _, put := range [...]func([]Object) error{e.putNetworks, e.putProfiles, e.putNodes, e.putCluster, e.putOverlays} {
		if err := put(c.Puts); err != nil {
			return s, err
		}
	}
	for _, r := range c.Deletes {
		if err := e.checkUnused(r); err != nil {
			return s, inObject(r, err)
		}
	}
	if err := e.checkNodes(); err != nil {
		return s, err
	}
	if err := e.checkOrder(); err != nil {
		return s, err
	}
	e.moveTPMs()
	if err := e.followRenames(c.Renames); err != nil {
		return s, err
	}
	e.moveNodeSecrets(c)
	var err error
	if e.State, err = e.withReleases(c.Releases); err != nil {
		return s, err
	}
	switch {
	case len(c.Secrets) > 0:
		return e.restoreSecrets(c.Secrets, a.rev)
	case c.NodeSecrets != nil:
		return c.NodeSecrets.apply(e.State, a)
	}
	return e.State, nil
}

// check validates c without a state.
func (c Edit) check() error {
	if len(c.Puts)+len(c.Deletes)+len(c.Secrets) == 0 && c.NodeSecrets == nil {
		return fmt.Errorf("%w change: it names no object", ErrInvalid)
	}
	if len(c.Secrets) > 0 && c.NodeSecrets != nil {
		return fmt.Errorf("%w change: it both restores and sets secrets", ErrInvalid)
	}
	seen := make(map[Ref]bool, len(c.Puts)+len(c.Deletes))
	for i, r := range c.Refs() {
		if i >= len(c.Puts) {
			if err := r.check(); err != nil {
				return err
			}
		}
		switch {
		case r.Kind == "":
			return fmt.Errorf("%w change: object %d to put: want one node, profile, network, overlay or cluster", ErrInvalid, i+1)
		case seen[r]:
			return fmt.Errorf("%w change: it names %s twice", ErrInvalid, r)
		}
		seen[r] = true
	}
	return nil
}

// An editor applies an Edit to a State.
type editor struct {
	State
	before  State
	rev     Revision
	at      time.Time
	holders []string // see Edit.Holders

	oldFormat int // see Edit

	networksChanged bool
	orderChanged    bool // see checkOrder
	changedProfiles []string
	changedNodes    []string
}

func (e *editor) delete(r Ref) error {
	if _, ok := e.Object(r); !ok {
		return ErrNotFound
	}
	switch r.Kind {
	case ObjectNode:
		if rollout := e.FlashedBy(r.Name); rollout != "" {
			return errFlashedBy(rollout)
		}
		n, _ := e.Node(r.Name)
		e.State = e.deleteNode(n)
	case ObjectProfile:
		e.State, e.orderChanged = e.deleteProfile(r.Name), true
	case ObjectNetwork:
		e.State = e.deleteNetwork(r.Name)
		e.networksChanged = true
	case ObjectOverlay:
		e.State = e.deleteOverlay(r.Name)
	}
	return nil
}

func (e *editor) putNetworks(puts []Object) error {
	var changed []Network
	for _, o := range puts {
		if o.Network == nil {
			continue
		}
		if err := cmp.Or(e.checkOldFormat(o), o.Network.check()); err != nil {
			return inObject(o.Ref(), err)
		}
		if old, ok := e.Network(o.Network.Name); ok && old.same(*o.Network) {
			continue
		}
		e.State = e.storeNetwork(*o.Network, e.rev)
		e.networksChanged = true
		changed = append(changed, *o.Network)
	}
	if len(changed) == 0 {
		return nil
	}
	overlapping := e.overlappingSubnets()
	for _, n := range changed {
		if err := e.checkNetwork(n, overlapping); err != nil {
			return inObject(Ref{ObjectNetwork, n.Name}, err)
		}
	}
	return nil
}

func (e *editor) putProfiles(puts []Object) error {
	for _, o := range puts {
		if o.Profile == nil {
			continue
		}
		p := o.Profile.clone()
		p.normalize()
		old, exists := e.Profile(p.Name)
		p.BMC.keepPassword(old.BMC)
		p.Managed = Object{Profile: &p}.stillManaged(old.Managed)
		if err := checkManaged(p.Managed); err != nil {
			return inObject(o.Ref(), err)
		}
		if exists && p.same(&old) {
			e.State = e.adoptManaged(o.Ref(), p.Managed)
			continue
		}
		if err := cmp.Or(p.check(), e.checkOldFormat(o)); err != nil {
			return inObject(o.Ref(), err)
		}
		e.State = e.storeProfile(p, e.rev)
		e.changedProfiles = append(e.changedProfiles, p.Name)
		e.orderChanged = e.orderChanged || !slices.Equal(p.After, old.After) || !slices.Equal(p.Profiles, old.Profiles)
	}
	if n := e.profiles.len(); n > MaxProfiles {
		return fmt.Errorf("%w change: %d profiles, at most %d", ErrInvalid, n, MaxProfiles)
	}
	for _, name := range e.changedProfiles {
		p, _ := e.Profile(name)
		old, _ := e.before.Profile(name)
		err := e.checkReferences(p.Image, old.Image, p.Profiles)
		if err == nil {
			err = e.checkCycle(name)
		}
		if err != nil {
			return inObject(Ref{ObjectProfile, name}, err)
		}
	}
	return nil
}

func (e *editor) putNodes(puts []Object) error {
	var changed []*Node
	moved := map[string]bool{} // nodes whose addresses change
	for _, o := range puts {
		if o.Node == nil {
			continue
		}
		n := o.Node.clone()
		n.normalize()
		old, exists := e.nodes.get([]byte(n.Name))
		if !exists {
			old = new(Node)
		}
		n.BMC.keepPassword(old.BMC)
		n.Discover = old.Discover
		n.Managed = Object{Node: &n}.stillManaged(old.Managed)
		if err := checkManaged(n.Managed); err != nil {
			return inObject(o.Ref(), err)
		}
		if exists && n.same(old) {
			e.State = e.adoptManaged(o.Ref(), n.Managed)
			continue
		}
		err := cmp.Or(n.check(), e.checkOldFormat(o))
		if err == nil {
			err = e.checkReferences(n.Image, old.Image, n.Profiles)
		}
		if err != nil {
			return inObject(o.Ref(), err)
		}
		// All old addresses are removed before the first new one is checked, so that nodes can swap.
		if moved[n.Name] = !exists || !sameAddresses(*old, n); moved[n.Name] {
			e.State = e.unindexDiscoverable(*old).unindexAddresses(*old)
		}
		if !slices.Equal(old.Profiles, n.Profiles) {
			e.State = e.unindexProfiles(*old).indexProfiles(n)
		}
		if !slices.Equal(old.BMC.Password, n.BMC.Password) {
			e.State = e.unindexPassword(*old).indexPassword(n)
		}
		e.orderChanged = e.orderChanged || e.mayAwaitOthers(&n, old)
		changed = append(changed, &n)
	}
	for _, n := range changed {
		if moved[n.Name] {
			if err := e.checkNodeAddresses(*n); err != nil {
				return inObject(Ref{ObjectNode, n.Name}, err)
			}
			if !e.claimable(*n) {
				n.Discover = time.Time{}
			}
			e.State = e.indexAddresses(*n).indexDiscoverable(*n)
		}
		e.State = e.storeNode(n, e.rev)
		e.changedNodes = append(e.changedNodes, n.Name)
	}
	return nil
}

func (e *editor) putCluster(puts []Object) (err error) {
	for _, o := range puts {
		if o.Cluster != nil {
			e.State, err = e.editCluster(*o.Cluster, e.rev)
		}
	}
	return inObject(Ref{Kind: ObjectCluster}, err)
}

// checkReferences validates what a node or profile refers to. An image can be deleted while it is in use: whatever had it, as
// old says, keeps it until it gets another, and can be changed otherwise.
func (s State) checkReferences(image, old ImageRef, profiles []string) error {
	if !image.IsZero() && image != old {
		if _, _, err := s.ImageVersion(image); err != nil {
			return inField("image", err)
		}
	}
	return s.checkProfiles(profiles)
}

// checkUnused returns what still uses an object that was deleted.
func (e *editor) checkUnused(r Ref) error {
	switch r.Kind {
	case ObjectProfile:
		return e.checkProfileUnused(r.Name)
	case ObjectNetwork:
		gone, _ := e.before.Network(r.Name)
		users := e.nodesWhere(func(n Node) bool {
			return slices.ContainsFunc(n.Interfaces, func(i Interface) bool {
				_, other := e.NetworkOf(gone.AddressOf(i))
				needed := !gone.IsIPv6() || e.before.AddressOf(i) == i.IP6 // a further IPv6 address needs no network
				return gone.Subnet.Contains(gone.AddressOf(i)) && needed && !other
			})
		})
		if len(users) > 0 {
			return fmt.Errorf("%w by %s", ErrInUse, NodeRange(users))
		}
	}
	return nil
}

// checkNodes validates the nodes that were put, and those whose profiles or networks have changed.
func (e *editor) checkNodes() error {
	resolve := e.resolver()
	valid := map[Resource]bool{} // a profile's list of users is parsed once, not for each of its nodes
	checkResource := func(r Resource) (err error) {
		if !valid[r] {
			err = r.check()
			valid[r] = err == nil
		}
		return err
	}
	check := func(names []string) error {
		for _, name := range names {
			if n, ok := e.nodes.get([]byte(name)); ok {
				if err := e.checkResolved(*resolve(n), checkResource); err != nil {
					return inObject(Ref{ObjectNode, name}, err)
				}
			}
		}
		return nil
	}
	if err := cmp.Or(check(e.changedNodes), e.checkUUIDs(e.changedNodes)); err != nil {
		return err
	}
	if e.networksChanged {
		e.discoverable = tree[string]{}
		for n := range e.Nodes() {
			if err := e.checkSubnets(n); err != nil {
				return inObject(Ref{ObjectNode, n.Name}, err)
			}
			e.State = e.indexDiscoverable(n)
		}
		return check(e.nodesWhere(func(Node) bool { return true }))
	}
	if len(e.changedProfiles) == 0 {
		return nil
	}
	err := check(e.NodesUsing(e.changedProfiles...))
	if r := (*Refusal)(nil); errors.As(err, &r) && len(e.changedProfiles) == 1 { // the profile is what to correct
		return &Refusal{Object: Ref{ObjectProfile, e.changedProfiles[0]}, Field: r.Field, Err: fmt.Errorf("%s: %w", r.Object, r.Err)}
	}
	return err
}

// keepPassword gives b the present password if it has none. An empty one removes it.
func (b *BMC) keepPassword(present BMC) {
	if b.Password == nil {
		b.Password = present.Password
	}
	if len(b.Password) == 0 {
		b.Password = nil
	}
}

// storeNode stores n, which nobody modifies afterwards.
func (s State) storeNode(n *Node, rev Revision) State {
	n.Revision, n.Created = rev, rev
	if old, ok := s.nodes.get([]byte(n.Name)); ok {
		n.Created = old.Created
	}
	return s.recordBefore(Ref{ObjectNode, n.Name}).withNode(n.Name, n)
}

// deleteNode removes n from s and its indexes.
func (s State) deleteNode(n Node) State {
	s = s.recordBefore(Ref{ObjectNode, n.Name}).unindexDiscoverable(n).unindexAddresses(n).unindexProfiles(n)
	s.wipes, s.prefetches = s.wipes.drop([]byte(n.Name)), s.prefetches.drop([]byte(n.Name))
	s.releases = s.releases.drop([]byte(n.Name))
	return s.unindexPassword(n).dropTPM(n.Name).dropMaintenance(n.Name).withNode(n.Name, nil)
}
