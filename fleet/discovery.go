package fleet

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet/hostlist"
)

// maxYear bounds times that a user chooses, so that their nanoseconds fit an int64.
const maxYear = 2200

// stamp writes a time for a message.
func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// SetDiscoverable makes nodes available to unknown machines until a time: see ClaimNode. A node can be discoverable if it has an interface
// with an address and without a MAC.
type SetDiscoverable struct {
	Names []string  `json:"names"`
	Until time.Time `json:"until,omitzero"` // zero: no longer
}

// Kind implements Command.
func (SetDiscoverable) Kind() string { return "discovery.set" }

func (c SetDiscoverable) apply(s State, a entryContext) (State, error) {
	if len(c.Names) == 0 {
		return s, fmt.Errorf("%w change: it names no node", ErrInvalid)
	}
	until := c.Until.UTC().Round(0)
	if !until.IsZero() && (!until.After(a.at) || until.Unix() <= 0 || until.Year() > maxYear) {
		return s, fmt.Errorf("%w discovery until %s: want a time after %s", ErrInvalid, stamp(until), stamp(a.at))
	}
	next := s
	var changed []string
	for _, name := range c.Names {
		n, ok := next.Node(name)
		if !ok {
			return s, fmt.Errorf("node %s: %w", name, ErrNotFound)
		}
		if !until.IsZero() && !s.claimable(n) {
			return s, fmt.Errorf("%w node %s: it has no interface with an address and without a MAC, which a machine could claim", ErrInvalid, name)
		}
		if n.Discover.Equal(until) {
			continue
		}
		next = next.unindexDiscoverable(n)
		n.Discover = until
		next = next.indexDiscoverable(n).storeNode(&n, a.rev)
		changed = append(changed, name)
	}
	if len(changed) > 0 {
		next.operation = &Operation{Kind: ObjectNode, Name: FoldNames(changed), Action: "discover"}
		if until.IsZero() {
			next.operation.Action = "end discovery"
		}
	}
	return next, nil
}

// ClaimNode assigns a machine to the first discoverable node, in the order of hostlist.Compare, that has an interface with an address
// on the network and without a MAC. That interface gets the machine's MAC, and the node is no longer discoverable. The error is ErrExists if
// a node has the MAC, and ErrNotFound if no node is discoverable on the network.
type ClaimNode struct {
	MAC     MAC    `json:"mac"`
	Network string `json:"network"`
}

// Kind implements Command.
func (ClaimNode) Kind() string { return "discovery.claim" }

func (c ClaimNode) apply(s State, a entryContext) (State, error) {
	if c.MAC == (MAC{}) || c.MAC[0]&1 != 0 {
		return s, fmt.Errorf("%w MAC address %q: no machine can have it", ErrInvalid, c.MAC)
	}
	network, ok := s.Network(c.Network)
	if !ok {
		return s, fmt.Errorf("network %q: %w", c.Network, ErrNotFound)
	}
	if holder, ok := s.NodeByMAC(c.MAC); ok {
		return s, fmt.Errorf("MAC %s %w: node %s has it", c.MAC, ErrExists, holder.Name)
	}
	name, ok := s.FirstDiscoverable(c.Network, a.at)
	if !ok {
		return s, fmt.Errorf("node that waits for a machine on network %s: %w", c.Network, ErrNotFound)
	}
	n, _ := s.Node(name)
	s = s.unindexDiscoverable(n)
	n = n.clone()
	for at, i := range n.Interfaces {
		if i.MAC == (MAC{}) && network.Has(i) {
			n.Interfaces[at].MAC = c.MAC
			s.macs = s.macs.put(c.MAC[:], name)
			break
		}
	}
	n.Discover = time.Time{}
	return s.storeNode(s.manageNode(n, Manager{By: ByDiscovery}), a.rev), nil
}

// Discoverable reports whether a machine on that network could claim a node at that time. It costs one index lookup.
func (s State) Discoverable(network string, at time.Time) bool {
	key, _, _ := s.discoverable.next(discoverablePrefix(network))
	until, _, ok := cutDiscoverableKey(key, network)
	return ok && at.Before(until)
}

// claimable reports whether a machine could claim an interface of n.
func (s State) claimable(n Node) bool {
	for _, i := range n.Interfaces {
		if i.MAC == (MAC{}) && s.AddressOf(i).IsValid() {
			return true
		}
	}
	return false
}

// Keys of State.discoverable are the network's name, 0, the complement of the time until which the node is discoverable, and the node's name
// in the form of hostlist.AppendKey. So the nodes of a network are together, the latest times come first, and nodes of one time,
// which usually come from one command, are in the order in which they are claimed.

func discoverablePrefix(network string) []byte { return append([]byte(network), 0) }

func discoverableKey(network string, until time.Time, node string) []byte {
	key := binary.BigEndian.AppendUint64(discoverablePrefix(network), ^uint64(until.UnixNano()))
	return hostlist.AppendKey(key, node)
}

// cutDiscoverableKey returns the time and the node's name in a key of that network; false if the key is of another one.
func cutDiscoverableKey(key []byte, network string) (until time.Time, name []byte, ok bool) {
	rest, ok := bytes.CutPrefix(key, discoverablePrefix(network))
	if !ok {
		return time.Time{}, nil, false
	}
	return time.Unix(0, int64(^binary.BigEndian.Uint64(rest))).UTC(), rest[8:], true
}

// FirstDiscoverable returns the node that the next machine on that network claims. It reads one key for each time
// until which nodes of the network are discoverable.
func (s State) FirstDiscoverable(network string, at time.Time) (string, bool) {
	var first []byte
	var found string
	for from := discoverablePrefix(network); ; {
		key, node, _ := s.discoverable.next(from)
		until, name, ok := cutDiscoverableKey(key, network)
		if !ok || !at.Before(until) {
			return found, found != ""
		}
		if found == "" || bytes.Compare(name, first) < 0 {
			first, found = name, node
		}
		from = binary.BigEndian.AppendUint64(discoverablePrefix(network), ^uint64(until.UnixNano())+1) // skip the rest of that time
	}
}

// indexDiscoverable adds n to the index of discoverable nodes, if it is discoverable.
func (s State) indexDiscoverable(n Node) State {
	for _, key := range s.discoverableKeys(n) {
		s.discoverable = s.discoverable.put(key, n.Name)
	}
	return s
}

// unindexDiscoverable removes it.
func (s State) unindexDiscoverable(n Node) State {
	for _, key := range s.discoverableKeys(n) {
		s.discoverable = s.discoverable.drop(key)
	}
	return s
}

// discoverableKeys returns the keys of n in the index of discoverable nodes: one for each network on which it can be claimed. A change of
// networks keeps them valid, since a network that has a node's address cannot lose it.
func (s State) discoverableKeys(n Node) [][]byte {
	if n.Discover.IsZero() {
		return nil
	}
	var keys [][]byte
	for _, i := range n.Interfaces {
		for _, a := range [...]netip.Addr{i.IP, i.IP6} {
			if network, ok := s.NetworkOf(a); ok && i.MAC == (MAC{}) {
				keys = append(keys, discoverableKey(network.Name, n.Discover, n.Name))
			}
		}
	}
	return keys
}
