// Package fleet is the data model of a cluster: nodes, profiles, images and networks, the commands that change them, their
// history, and the boot plan of each node. It is pure: no I/O, clock, randomness, goroutine or logger. Replicas that apply
// the same entries in the same order hold the same State.
package fleet

import (
	"fmt"
	"iter"
	"net/netip"
	"reflect"
)

// A Revision is the Raft index of the entry that made a state. 0 is the empty state.
type Revision uint64

// A State is everything that a cluster has decided, at one revision. It is immutable: Apply returns a new one. The
// zero value is the empty state. Values handed out by its methods share memory with it and must not be modified.
type State struct {
	rev          Revision
	cluster      *Cluster
	nodes        tree[*Node]
	profiles     tree[*Profile]
	images       tree[Image]
	networks     tree[*Network]
	overlays     tree[*Overlay]
	secrets      tree[SecretFile] // by path
	macs         tree[string]     // 6 bytes of MAC to node name
	ips          tree[string]     // 4 bytes of IPv4 or 16 of IPv6 to node name
	bmcs         tree[string]     // 16 bytes of a BMC's address to node name
	discoverable tree[string]     // discoverableKey to node name
	profileNodes tree[string]     // profileKey to node name
	bmcPasswords tree[string]     // passwordKey to node name
	tokens       tree[JoinToken]
	users        tree[*User] // by name
	rollouts     tree[*Rollout]
	holds        tree[hold]          // by node
	heldStates   map[Revision]*State // what At returns for the revisions of holds and of unfinished rollouts; never modified
	outcomes     outcomes
	history      history
	pending      *cell[Change] // changes of the command that is being applied, the latest first
	operation    *Operation    // that of the command that is being applied

	prefetches  tree[Prefetch]      // by node
	prefetching map[string]*Rollout // the unfinished rollouts with Prefetch, by node; never modified

	oldSecrets tree[PreviousSecret] // by path
	silences   []Silence            // the oldest first; never modified
	wipes      tree[*Wipe]          // by node
	releases   tree[*DiskRelease]   // by node
	webhooks   tree[*Webhook]       // by name

	ports          tree[string]   // portPrefix and node name to node name
	uuids          tree[string]   // portPrefix of a node's UUID, and its name, to its name
	bmcLeases      tree[BMCLease] // by address
	bmcLeasesByMAC tree[BMCLease] // by MAC and address

	tpms     tree[*EnrolledTPM] // by node
	tpmNodes tree[string]       // key and node name to node name

	unfinished  []*Rollout // the operations that have not ended; never modified
	stop        clusterStop
	maintenance tree[*Maintenance] // by node
	machines    tree[*Machine]     // by MAC
	outages     tree[*Rollout]     // by name
	results     tree[*Result]      // by resultKey
	faults      tree[*FaultRecord] // by MAC

	sso        *SSO        // never modified
	kubernetes *Kubernetes // never modified

	nodeSecrets secretStore
}

// Draft returns a state with controllers and a configuration alone, to try edits on where there is no replica.
func Draft(controllers []Controller, configuration Edit) (State, error) {
	s := State{cluster: &Cluster{Controllers: controllers}}
	if len(configuration.Puts) == 0 {
		return s, nil
	}
	return s.Apply(Entry{Command: configuration}, 1)
}

// Revision returns the index of the last entry that was applied, accepted or not.
func (s State) Revision() Revision { return s.rev }

// Cluster returns the cluster; false before it was initialised.
func (s State) Cluster() (Cluster, bool) {
	if s.cluster == nil {
		return Cluster{}, false
	}
	return *s.cluster, true
}

// Node returns the node with that name, without the settings of its profiles: see Resolve.
func (s State) Node(name string) (Node, bool) { return found(s.nodes, name) }

// Nodes yields all nodes, sorted by name, without the settings of their profiles.
func (s State) Nodes() iter.Seq[Node] { return values(s.nodes) }

// CountNodes returns how many nodes there are.
func (s State) CountNodes() int { return s.nodes.len() }

// Profile returns the profile with that name.
func (s State) Profile(name string) (Profile, bool) { return found(s.profiles, name) }

// Profiles yields all profiles, sorted by name.
func (s State) Profiles() iter.Seq[Profile] { return values(s.profiles) }

// NodeByMAC returns the node that has an interface with that MAC.
func (s State) NodeByMAC(m MAC) (Node, bool) {
	name, ok := s.macs.get(m[:])
	if !ok {
		return Node{}, false
	}
	return s.Node(name)
}

// NodeByIP returns the node that has an interface with that address.
func (s State) NodeByIP(a netip.Addr) (Node, bool) {
	name, ok := s.ips.get(a.AsSlice())
	if !ok {
		return Node{}, false
	}
	return s.Node(name)
}

// Image returns the image with that name.
func (s State) Image(name string) (Image, bool) { return s.images.get([]byte(name)) }

// Images yields all images, sorted by name.
func (s State) Images() iter.Seq[Image] { return s.images.all() }

// ImageVersion returns the image and the version of it that ref means.
func (s State) ImageVersion(ref ImageRef) (Image, ImageVersion, error) {
	img, ok := s.Image(ref.Name)
	if !ok {
		return Image{}, ImageVersion{}, fmt.Errorf("image %q: %w", ref.Name, ErrNotFound)
	}
	if ref.Version == 0 {
		return img, img.CurrentVersion(), nil
	}
	v, ok := img.Version(ref.Version)
	if !ok {
		return Image{}, ImageVersion{}, fmt.Errorf("image %q: version %d: %w; it has %s", ref.Name, ref.Version, ErrNotFound, img.numbers())
	}
	return img, v, nil
}

// Network returns the network with that name.
func (s State) Network(name string) (Network, bool) { return found(s.networks, name) }

// Networks yields all networks, sorted by name.
func (s State) Networks() iter.Seq[Network] { return values(s.networks) }

// NetworkOf returns the network whose subnet contains a. Subnets never overlap.
func (s State) NetworkOf(a netip.Addr) (Network, bool) {
	if n := s.networkOf(a); n != nil {
		return *n, true
	}
	return Network{}, false
}

// networkOf is NetworkOf without copies of the state and the network, which take longer than the search.
func (s *State) networkOf(a netip.Addr) (found *Network) {
	if a.IsValid() {
		s.networks.root.ascend(nil, func(e *treeEntry[*Network]) bool {
			if e.value.Subnet.Contains(a) {
				found = e.value
			}
			return found == nil
		})
	}
	return found
}

// Apply returns the state after e, at revision rev, which must be above s's. If e is refused, the error says why and
// the state differs from s in its revision and in the remembered outcome alone. An entry with the ID of one whose outcome s
// remembers has that outcome and changes nothing.
func (s State) Apply(e Entry, rev Revision) (State, error) {
	if o, ok := s.Outcome(e.ID); ok {
		return s.Advance(rev), o.Err()
	}
	next, err := s.applyNew(e, rev)
	if err != nil {
		next = s
	}
	next.rev = rev
	if err == nil {
		next = s.recordHistory(next, e)
		next.nodeSecrets = next.nodeSecrets.expire(next.history.since)
	}
	if e.ID != "" {
		next.outcomes = next.outcomes.add(newOutcome(e.ID, rev, err))
	}
	return next, err
}

func (s State) applyNew(e Entry, rev Revision) (State, error) {
	for _, c := range e.If {
		if err := s.checkCondition(c); err != nil {
			return s, err
		}
	}
	next, err := e.Command.apply(s, entryContext{rev, e.At, e.Author})
	if err != nil {
		return s, err
	}
	return next.settleReplacements().settleHolds(s)
}

// Advance returns s at a later revision with nothing changed, as after an entry that is not a command.
func (s State) Advance(rev Revision) State {
	s.rev = rev
	return s
}

// LastChange returns the revision of the last change that the history has: of the configuration, an image, a secret file or a controller.
func (s State) LastChange() Revision { return s.history.last() }

// LastEdit returns the revision of the last change of the configuration.
func (s State) LastEdit() Revision { return s.history.lastEdit() }

// WithoutHistory returns s without its history, the holds and rollouts that refer to it, outcomes, tokens,
// silences, wipes, prefetches, webhooks, leases of BMCs, TPMs, maintenances, burn-ins, single sign-on, the API
// server of Kubernetes, outages, results, faults, releases of disks, the secrets of nodes and the previous contents of
// secret files.
func (s State) WithoutHistory() State {
	s.history, s.outcomes, s.tokens = history{}, outcomes{}, tree[JoinToken]{}
	s.holds, s.heldStates, s.rollouts = tree[hold]{}, nil, tree[*Rollout]{}
	s.prefetches, s.prefetching, s.releases = tree[Prefetch]{}, nil, tree[*DiskRelease]{}
	s.oldSecrets, s.silences, s.wipes, s.webhooks = tree[PreviousSecret]{}, nil, tree[*Wipe]{}, tree[*Webhook]{}
	s.bmcLeases, s.bmcLeasesByMAC = tree[BMCLease]{}, tree[BMCLease]{}
	s.tpms, s.tpmNodes = tree[*EnrolledTPM]{}, tree[string]{}
	s.unfinished, s.maintenance, s.machines = nil, tree[*Maintenance]{}, tree[*Machine]{}
	s.sso, s.kubernetes, s.stop, s.nodeSecrets = nil, nil, clusterStop{}, secretStore{}
	s.outages, s.results, s.faults = tree[*Rollout]{}, tree[*Result]{}, tree[*FaultRecord]{}
	return s
}

// Format returns the format of new entries and snapshots, which all controllers of the cluster read. SetFormat raises it.
func (s State) Format() int {
	if s.cluster == nil {
		return 1
	}
	return max(1, s.cluster.Format)
}

// errNoCluster is the refusal of what needs an initialised cluster.
func errNoCluster() error {
	return fmt.Errorf("cluster: %w: this controller has no state yet", ErrNotFound)
}

// WithNodes returns s with only some of its nodes, and without its history and the indexes that find nodes by address
// or profile. It is for rendering a few nodes of a large cluster: commands must not be applied to it.
func (s State) WithNodes(names []string) State {
	some := State{
		rev: s.rev, cluster: s.cluster, profiles: s.profiles, images: s.images, networks: s.networks,
		overlays: s.overlays, secrets: s.secrets,
	}
	for _, name := range names {
		if n, ok := s.nodes.get([]byte(name)); ok {
			some.nodes = some.nodes.put([]byte(name), n)
		}
	}
	return some
}

// ChangedNodes returns the names of the nodes that were added, deleted or changed between another state and s.
// Unlike revisions, it also tells apart the states that dry runs have made of one state.
func (s State) ChangedNodes(other State) (names []string) {
	kept := 0
	for n := range s.nodes.all() {
		was, existed := other.nodes.get([]byte(n.Name))
		if existed {
			kept++
		}
		if was != n && (!existed || was.Revision != n.Revision || !reflect.DeepEqual(was, n)) {
			names = append(names, n.Name)
		}
	}
	if kept == other.nodes.len() {
		return names
	}
	for n := range other.nodes.all() {
		if _, exists := s.nodes.get([]byte(n.Name)); !exists {
			names = append(names, n.Name)
		}
	}
	return names
}

// WithUnchangedNodes undoes s.WithNodes(changed), where changed are the ChangedNodes since another state: it takes all
// other nodes from that state. Like the result of WithNodes, its result is only for rendering.
func (s State) WithUnchangedNodes(other State, changed []string) State {
	all := s.WithNodes(nil)
	all.nodes = other.nodes
	for _, name := range changed {
		n, _ := s.nodes.get([]byte(name))
		all.nodes = replaced(all.nodes, []byte(name), n)
	}
	return all
}
