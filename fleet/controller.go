package fleet

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// A Controller is a head node that runs samara serve.
type Controller struct {
	ID      string     `json:"id"`
	Address netip.Addr `json:"address"` // where nodes and other controllers reach it
	Ports   Ports      `json:"ports"`
	Key     Digest     `json:"key,omitzero"` // SHA-256 of its public key (SubjectPublicKeyInfo in DER)
}

// Addresses maps the name of a network to the address at which its nodes reach a controller, if that is not
// Controller.Address.
type Addresses map[string]netip.Addr

// Reach returns c with the address at which nodes on n reach it; false if they cannot, since c is not on n, and n is
// not routed or is of the other address family. a are the addresses of c.
func (a Addresses) Reach(c Controller, n Network) (Controller, bool) {
	if other, ok := a[n.Name]; ok {
		c.Address = other
		return c, true
	}
	return c, n.Subnet.Contains(c.Address) || n.Routed() && (!n.Subnet.IsValid() || n.IsIPv6() == c.Address.Is6())
}

// Ports are the TCP ports of a controller that are not fixed by a protocol. Gossip uses UDP and TCP.
type Ports struct {
	Control uint16 `json:"control"` // TLS: Raft, agents, users
	Boot    uint16 `json:"boot"`    // plain HTTP: scripts, kernels, initramfs
	Swarm   uint16 `json:"swarm"`   // BitTorrent
	Gossip  uint16 `json:"gossip"`
}

// DefaultPorts are the ports of a controller by default.
var DefaultPorts = Ports{Control: 7600, Boot: 7601, Swarm: 7602, Gossip: 7603}

func (c Controller) check() error {
	if err := CheckName("controller", c.ID); err != nil {
		return err
	}
	if a := c.Address; !isGlobal6(a) && a != netip.IPv6Loopback() && (!a.Is4() || a.IsUnspecified() || a.IsMulticast()) {
		return fmt.Errorf("%w address %s of controller %s: want the IPv4 address or the global IPv6 address "+
			"where nodes reach it", ErrInvalid, c.Address, c.ID)
	}
	for _, p := range [...]struct {
		what string
		port uint16
	}{{"control", c.Ports.Control}, {"boot", c.Ports.Boot}, {"swarm", c.Ports.Swarm}, {"gossip", c.Ports.Gossip}} {
		if p.port == 0 {
			return fmt.Errorf("%w %s port 0 of controller %s", ErrInvalid, p.what, c.ID)
		}
	}
	return nil
}

// fieldFormat implements formattedFields.
func (c Controller) fieldFormat() formatUse {
	if c.Address.Is6() {
		return formatUse{ipv6Format, "address"}
	}
	return formatUse{}
}

// checkFamily refuses a controller that could not connect to another one.
func (c Controller) checkFamily(other Controller) error {
	if c.Address.Is4() == other.Address.Is4() {
		return nil
	}
	return fmt.Errorf("%w address %s of controller %s: controller %s has %s, and all need addresses of one family; "+
		"controllers serve networks of the other family at their further addresses",
		ErrInvalid, c.Address, c.ID, other.ID, other.Address)
}

// RendezvousOrder returns the controllers in the order in which they serve the machine with that MAC: the first, then its
// standbys. Every controller computes the same order, machines are spread evenly, and when one controller leaves, the others
// keep their order (rendezvous hashing: Thaler and Ravishankar, IEEE/ACM ToN 6(1), 1998).
func RendezvousOrder(m MAC, controllers []Controller) []Controller {
	type ranked struct {
		Controller
		weight uint64
	}
	order := make([]ranked, len(controllers))
	for i, c := range controllers {
		sum := sha256.Sum256(append(m[:len(m):len(m)], c.ID...))
		order[i] = ranked{c, binary.BigEndian.Uint64(sum[:])}
	}
	slices.SortFunc(order, func(a, b ranked) int {
		return cmp.Or(cmp.Compare(b.weight, a.weight), strings.Compare(a.ID, b.ID))
	})
	result := make([]Controller, len(order))
	for i, o := range order {
		result[i] = o.Controller
	}
	return result
}

// Limits on controllers and join tokens.
const (
	MaxControllers = 15
	MaxJoinTokens  = 64
)

// joinTokenKept is how long an expired token is kept, so that its use gets a helpful error.
const joinTokenKept = 24 * time.Hour

// A JoinToken admits one controller to the cluster, once. The state has only the SHA-256 of its secret.
type JoinToken struct {
	ID        string    `json:"id"`
	Hash      Digest    `json:"hash"` // of the secret
	Expires   time.Time `json:"expires"`
	UsedBy    string    `json:"used_by,omitempty"`    // the id of the controller that used it
	UsedByKey Digest    `json:"used_by_key,omitzero"` // that controller's Key
}

// JoinToken returns the token with that id.
func (s State) JoinToken(id string) (JoinToken, bool) { return s.tokens.get([]byte(id)) }

// AddJoinToken adds a token. It removes tokens that expired more than a day ago, and if there are still too many, the used
// tokens that expire first.
type AddJoinToken struct {
	Token JoinToken `json:"token"`
}

// Kind implements Command.
func (AddJoinToken) Kind() string { return "token.add" }

func (c AddJoinToken) apply(s State, a entryContext) (State, error) {
	t := c.Token
	if err := checkID("token", t.ID); err != nil {
		return s, err
	}
	switch {
	case t.Hash.IsZero() || t.UsedBy != "" || !t.UsedByKey.IsZero():
		return s, fmt.Errorf("%w join token %s: want one with a hash and not spent", ErrInvalid, t.ID)
	case !t.Expires.After(a.at) || t.Expires.Year() > maxYear:
		return s, fmt.Errorf("%w join token %s: it expires at %s, want a time after %s", ErrInvalid, t.ID, stamp(t.Expires), stamp(a.at))
	}
	if _, ok := s.JoinToken(t.ID); ok {
		return s, fmt.Errorf("join token %s: %w", t.ID, ErrExists)
	}
	var used []JoinToken
	for old := range s.tokens.all() {
		switch {
		case a.at.Sub(old.Expires) > joinTokenKept:
			s.tokens = s.tokens.drop([]byte(old.ID))
		case old.UsedBy != "":
			used = append(used, old)
		}
	}
	slices.SortStableFunc(used, func(a, b JoinToken) int { return a.Expires.Compare(b.Expires) })
	for ; s.tokens.len() >= MaxJoinTokens; used = used[1:] {
		if len(used) == 0 {
			return s, fmt.Errorf("%w join token: %d are waiting to be used, at most %d; use some, or wait until they expire", ErrInvalid, s.tokens.len(), MaxJoinTokens)
		}
		s.tokens = s.tokens.drop([]byte(used[0].ID))
	}
	t.Expires = t.Expires.UTC()
	s.tokens = s.tokens.put([]byte(t.ID), t)
	s.operation = &Operation{Kind: "token", Action: "add"}
	return s, nil
}

// JoinController adds a controller that has the secret of a token. The same controller can repeat the request, which changes
// nothing.
type JoinController struct {
	Token      string     `json:"token"` // its id
	Proof      Digest     `json:"proof"` // the SHA-256 of the secret
	Controller Controller `json:"controller"`
}

// Kind implements Command.
func (JoinController) Kind() string { return "controller.join" }

func (c JoinController) apply(s State, a entryContext) (State, error) {
	if s.cluster == nil {
		return s, errNoCluster()
	}
	token, ok := s.JoinToken(c.Token)
	// The same error for both, so that guesses do not reveal IDs.
	if !ok || subtle.ConstantTimeCompare(token.Hash[:], c.Proof[:]) != 1 {
		return s, fmt.Errorf("%w: the token is wrong or long expired; samara controller token makes another", ErrJoin)
	}
	if token.UsedBy != "" {
		return s, s.checkJoined(token, c.Controller)
	}
	if !a.at.Before(token.Expires) {
		return s, fmt.Errorf("%w: the token expired at %s; samara controller token makes another", ErrJoin, stamp(token.Expires))
	}
	if err := s.checkNewController(c.Controller); err != nil {
		return s, err
	}
	cluster := *s.cluster
	cluster.Controllers = append(slices.Clone(cluster.Controllers), c.Controller)
	cluster.Revision = a.rev
	s.cluster = &cluster
	token.UsedBy, token.UsedByKey = c.Controller.ID, c.Controller.Key
	s.tokens = s.tokens.put([]byte(token.ID), token)
	s.operation = &Operation{Kind: ObjectController, Name: c.Controller.ID, Action: "add"}
	return s, nil
}

// checkJoined reports why ctl cannot use a token again.
func (s State) checkJoined(token JoinToken, ctl Controller) error {
	if token.UsedBy != ctl.ID || token.UsedByKey != ctl.Key {
		return fmt.Errorf("%w: controller %s has used the token; samara controller token makes another", ErrJoin, token.UsedBy)
	}
	member, ok := s.cluster.Controller(ctl.ID)
	switch {
	case !ok || member.Key != ctl.Key:
		return fmt.Errorf("%w: controller %s used the token and was removed since; samara controller token makes another", ErrJoin, ctl.ID)
	case member != ctl:
		return fmt.Errorf("%w: controller %s has joined as %s with other ports or another address; samara controller remove %s, then join it with another token", ErrJoin, ctl.ID, member.Address, ctl.ID)
	}
	return nil
}

// checkNewController reports why ctl cannot become a controller.
func (s State) checkNewController(ctl Controller) error {
	if err := cmp.Or(ctl.check(), ctl.checkFamily(s.cluster.Controllers[0])); err != nil {
		return err
	}
	if ctl.Key.IsZero() {
		return fmt.Errorf("%w controller %s: without a key", ErrInvalid, ctl.ID)
	}
	if len(s.cluster.Controllers) >= MaxControllers {
		return fmt.Errorf("%w controller %s: the cluster has %d, at most %d", ErrInvalid, ctl.ID, len(s.cluster.Controllers), MaxControllers)
	}
	for _, other := range s.cluster.Controllers {
		switch {
		case other.ID == ctl.ID:
			return fmt.Errorf("controller %s: %w, at %s; choose another name, or first samara controller remove %s", ctl.ID, ErrExists, other.Address, ctl.ID)
		case other.Address == ctl.Address:
			return fmt.Errorf("address %s %w: controller %s has it; choose another address, or first samara controller remove %s", ctl.Address, ErrExists, other.ID, other.ID)
		case other.Key == ctl.Key:
			return fmt.Errorf("key of controller %s %w: controller %s has it", ctl.ID, ErrExists, other.ID)
		}
	}
	return s.checkControllerAddress(ctl)
}

// checkControllerAddress reports why ctl cannot have its address, given what nodes and networks have.
func (s State) checkControllerAddress(ctl Controller) error {
	if n, taken := s.NodeByIP(ctl.Address); taken {
		return fmt.Errorf("address %s of controller %s %w: node %s has it; choose another address", ctl.Address, ctl.ID, ErrExists, n.Name)
	}
	n, ok := s.NetworkOf(ctl.Address)
	if !ok {
		return nil // nodes reach it through a gateway; it may be a network's gateway as well
	}
	if err := cmp.Or(n.CheckHost(ctl.Address), n.checkOutsideBMCPool(ctl.Address)); err != nil {
		return fmt.Errorf("controller %s: %w", ctl.ID, err)
	}
	if n.Discovery.Contains(ctl.Address) {
		return fmt.Errorf("%w address %s of controller %s: inside the discovery pool %s of network %s", ErrInvalid, ctl.Address, ctl.ID, n.Discovery, n.Name)
	}
	return nil
}

// RemoveController removes a controller from the cluster, but never the last one. Its token cannot be used again.
type RemoveController struct {
	ID string `json:"id"`
}

// Kind implements Command.
func (RemoveController) Kind() string { return "controller.remove" }

func (c RemoveController) apply(s State, a entryContext) (State, error) {
	if s.cluster == nil {
		return s, errNoCluster()
	}
	if _, ok := s.cluster.Controller(c.ID); !ok {
		return s, fmt.Errorf("controller %s: %w; samara controller list shows them", c.ID, ErrNotFound)
	}
	if len(s.cluster.Controllers) == 1 {
		return s, fmt.Errorf("%w change: controller %s is the last one", ErrInvalid, c.ID)
	}
	cluster := *s.cluster
	cluster.Controllers = slices.DeleteFunc(slices.Clone(cluster.Controllers), func(ctl Controller) bool { return ctl.ID == c.ID })
	cluster.Revision = a.rev
	s.cluster = &cluster
	s.operation = &Operation{Kind: ObjectController, Name: c.ID, Action: "delete"}
	return s, nil
}

// ReplaceControllers replaces all controllers, and removes the join tokens. It is for a state that no controller runs from: one
// that is recovered after the loss of a quorum, or restored from a backup.
type ReplaceControllers struct {
	Controllers []Controller `json:"controllers"`
}

// Kind implements Command.
func (ReplaceControllers) Kind() string { return "controller.replace" }

func (c ReplaceControllers) apply(s State, a entryContext) (State, error) {
	if s.cluster == nil {
		return s, errNoCluster()
	}
	cluster := *s.cluster
	cluster.Controllers = slices.Clone(c.Controllers)
	cluster.Revision = a.rev
	if err := cluster.checkControllers(); err != nil {
		return s, err
	}
	for _, ctl := range cluster.Controllers {
		if err := s.checkControllerAddress(ctl); err != nil {
			return s, err
		}
	}
	s.cluster = &cluster
	s.tokens = tree[JoinToken]{}
	s = s.markWipesRestored()
	names := make([]string, len(c.Controllers))
	for i, ctl := range c.Controllers {
		names[i] = ctl.ID
	}
	s.operation = &Operation{Kind: ObjectController, Name: FoldNames(names), Action: "set"}
	return s, nil
}
