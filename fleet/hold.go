package fleet

import (
	"fmt"
	"maps"
	"slices"
)

// A hold keeps a node at the configuration of one revision, until a rollout moves it to another. It covers the node's files, kernel arguments,
// init, disks and health checks. Its image has versions of its own, and its addresses are always the present ones.
type hold struct {
	Node     string   `json:"node"`
	Revision Revision `json:"revision"`

	Former []formerName `json:"former,omitempty" since:"10"` // its names since it was first held, the oldest first
}

// HeldAt returns the revision at which a node is held; 0 if it follows every change.
func (s State) HeldAt(node string) Revision {
	h, _ := s.holds.get([]byte(node))
	return h.Revision
}

// HeldBack returns the nodes that are held before the last change of the configuration, by name.
func (s State) HeldBack() (nodes []string) {
	if s.holds.len() == 0 {
		return nil
	}
	last := s.LastEdit()
	for h := range s.holds.all() {
		if h.Revision < last {
			nodes = append(nodes, h.Node)
		}
	}
	return nodes
}

// For returns the state that a node's files are rendered from: s, or what At returns for the revision at which the node is held. It takes
// constant time. The result is the same for all nodes that are held at one revision and still have the name of HeldAs.
func (s State) For(node string) State {
	held, ok := s.heldStates[s.HeldAt(node)]
	if !ok {
		return s
	}
	then, cluster := *held, *s.cluster
	cluster.AuthorizedKeys, cluster.Seeding = then.cluster.AuthorizedKeys, then.cluster.Seeding
	then.cluster, then.images, then.secrets, then.nodeSecrets = &cluster, s.images, s.secrets, s.nodeSecrets
	if was := s.HeldAs(node); was != node {
		return then.withNodeRenamed(was, node)
	}
	return then
}

// withHold returns a resolved node with the settings that its hold covers.
func (s State) withHold(n Node) Node {
	if held, ok := s.heldStates[s.HeldAt(n.Name)]; ok {
		was, _ := held.Resolve(s.HeldAs(n.Name)) // canHold has found it
		n.KernelArgs, n.Init = was.KernelArgs, was.Init
		n.Hardware, n.Checks, n.CheckTimeout = was.Hardware, was.Checks, was.CheckTimeout
		n.takeDisks(&was.Settings)
	}
	return n
}

// canHold reports whether a node could run with the configuration of an earlier state: it existed, and still has the addresses that it had.
func (s State) canHold(node string, then State) bool {
	now, exists := s.Node(node)
	was, existed := then.Node(s.nameAt(node, then.rev))
	moved := slices.ContainsFunc(was.Interfaces, func(old Interface) bool {
		address := then.AddressOf(old)
		stays := func(i Interface) bool { return i.MAC == old.MAC && i.HasAddress(address) }
		return address.IsValid() && !slices.ContainsFunc(now.Interfaces, stays)
	})
	return exists && existed && !moved
}

// holdNow holds nodes at the present configuration, unless they are held.
func (s State) holdNow(nodes []string) State {
	rev := s.LastEdit()
	for _, name := range nodes {
		if s.HeldAt(name) == 0 {
			s.holds = s.holds.put([]byte(name), hold{Node: name, Revision: rev})
		}
	}
	return s
}

// holdAt holds nodes at a revision in heldStates. It leaves out those that were deleted or got other addresses since.
func (s State) holdAt(nodes []string, rev Revision) State {
	for _, name := range nodes {
		if s.canHold(name, *s.heldStates[rev]) {
			h, _ := s.holds.get([]byte(name))
			s.holds = s.holds.put([]byte(name), hold{name, rev, h.Former})
		}
	}
	return s
}

func (s State) unhold(nodes ...string) State {
	for _, name := range nodes {
		s.holds = s.holds.drop([]byte(name))
	}
	return s
}

// settleHolds follows each command, which has made s of before. It ends the holds of nodes that were deleted or got other addresses, and
// refuses changes for which the history has no room while it goes back to a hold.
func (s State) settleHolds(before State) (State, error) {
	for c := s.pending; c != nil && s.holds.len() > 0; c = c.next {
		if held, ok := s.heldStates[s.HeldAt(c.value.Name)]; ok && c.value.Kind == ObjectNode && !s.canHold(c.value.Name, *held) {
			s = s.unhold(c.value.Name)
		}
	}
	if s.holds != before.holds || s.rollouts != before.rollouts {
		return s.indexHolds()
	}
	if s.pending != nil && len(s.heldStates) > 0 && s.history.exceeds(heldHistory, s.Format()) {
		return s, fmt.Errorf("the history is full, since revision %d is %w by held nodes (%s); "+
			"samara node unhold NODES", s.oldestHold(), ErrInUse, FoldNames(s.HeldBack()))
	}
	return s, nil
}

// heldHistory is the factor by which the history may exceed its bounds to go back to a hold.
const heldHistory = 4

// indexHolds returns s with the heldStates that holds and unfinished rollouts need, with unfinished, stop and
// prefetching. The error is that of At.
func (s State) indexHolds() (State, error) {
	needed := map[Revision]*State{}
	for h := range s.holds.all() {
		needed[h.Revision] = nil
	}
	s.unfinished, s.stop = nil, s.findStop()
	for r := range s.rollouts.all() {
		if !r.State.Ended() {
			needed[r.Config], needed[r.Rollback.Config] = nil, nil
			s.unfinished = append(s.unfinished, r)
		}
	}
	delete(needed, 0)
	for _, rev := range slices.Sorted(maps.Keys(needed)) {
		if needed[rev] = s.heldStates[rev]; needed[rev] == nil {
			then, err := s.At(rev)
			if err != nil {
				return s, err
			}
			needed[rev] = new(then.WithoutHistory())
		}
	}
	s.heldStates, s.prefetching = needed, s.prefetchingRollouts()
	return s, nil
}

// oldestHold returns the revision that the history must go back to: the present one if nothing is held.
func (s State) oldestHold() Revision {
	oldest := s.rev
	for rev := range s.heldStates {
		oldest = min(oldest, rev)
	}
	return oldest
}

// HoldNodes holds nodes at the present configuration, or lets them follow every change again. Nodes that are held keep their revision.
type HoldNodes struct {
	Names []string `json:"names"`
	Hold  bool     `json:"hold"`
}

// Kind implements Command.
func (HoldNodes) Kind() string { return "node.hold" }

func (c HoldNodes) apply(s State, _ entryContext) (State, error) {
	if len(c.Names) == 0 {
		return s, fmt.Errorf("%w hold: it names no node", ErrInvalid)
	}
	taken := s.rolloutsByNode()
	for _, name := range c.Names {
		if _, ok := s.Node(name); !ok {
			return s, fmt.Errorf("node %s: %w", name, ErrNotFound)
		}
		if r, ok := s.Rollout(taken[name]); ok && r.Config != 0 {
			return s, errInRollout(name, r.Name)
		}
	}
	s.operation = &Operation{Kind: ObjectNode, Name: FoldNames(c.Names), Action: "hold"}
	if c.Hold {
		return s.holdNow(c.Names), nil
	}
	s.operation.Action = "unhold"
	return s.unhold(c.Names...), nil
}
