package fleet

import (
	"bytes"
	"crypto/sha256"
	"iter"
	"net/netip"
)

// The longest user name and password that IPMI can set, in bytes.
const (
	MaxBMCUser     = 16
	MaxBMCPassword = 20
)

// maxIPMIChannel is the highest channel that IPMI 2.0, table 6-1, leaves to a BMC for its ports.
const maxIPMIChannel = 11

// A BMCOrder is what a node writes into its BMC at a boot. What is not set stays as the BMC has it.
type BMCOrder struct {
	Address  netip.Addr `json:"address,omitzero"` // IPv4, which becomes static
	Netmask  Netmask    `json:"netmask,omitempty"`
	Gateway  netip.Addr `json:"gateway,omitzero"`
	VLAN     int        `json:"vlan,omitempty"`
	User     string     `json:"user,omitempty"`    // who becomes an administrator
	Password Secret     `json:"password,omitzero"` // only if no other node has it

	IPMIOverLAN bool `json:"ipmi_over_lan,omitempty"` // controllers use it, so it must be switched on
	Channel     int  `json:"channel,omitempty"`       // the LAN channel to set up; with 0 the agent chooses it

	// A static IPv6 address takes the place of Address, Netmask and Gateway. Agents before format 14 ignore it.
	Address6 netip.Prefix `json:"address6,omitzero"`
	Gateway6 netip.Addr   `json:"gateway6,omitzero"`
}

// A BMCReport is what became of the BMCOrder of a boot.
type BMCReport struct {
	State   BMCState `json:"state"`
	Changed string   `json:"changed,omitempty"` // names of the settings that differed and were written
	Failure string   `json:"failure,omitempty"` // why the last attempt failed
	Channel int      `json:"channel,omitempty"` // the LAN channel that was set up

	KnowsIPv6 bool `json:"knows_ipv6,omitempty"` // the agent applies BMCOrder.Address6; set after its first attempt
}

// A BMCState is how far a node is with its BMC. It is "" if the agent is of a release that configures no BMC.
type BMCState string

// The states.
const (
	BMCUntouched BMCState = "untouched" // the boot has no order, or has not switched its root yet
	BMCWriting   BMCState = "writing"
	BMCVerified  BMCState = "verified" // the BMC was read, and is as the order says
	BMCFailed    BMCState = "failed"
)

// WritesBMC reports whether a node with these settings, those of its profiles included, configures its BMC at boot.
func (s State) WritesBMC(n Settings) bool { return isOn(n.BMC.Write) && s.WritesBMCs() }

// NodeWritesBMC is WritesBMC for a node that need not be resolved.
func (s State) NodeWritesBMC(n Node) bool {
	return s.WritesBMCs() && isOn(lastValue(s, n, func(of Settings) *bool { return of.BMC.Write }))
}

// NodesWithBMCPassword yields the names of the nodes that have a password, in their own settings or in one of their
// profiles, even if they override it. A name may come twice. The first ones take no look at other nodes.
func (s State) NodesWithBMCPassword(password Secret) iter.Seq[string] {
	return func(yield func(string) bool) {
		if len(password) == 0 {
			return
		}
		for node := range s.bmcPasswords.under(passwordKey(password, "")) {
			if !yield(node) {
				return
			}
		}
		var profiles []string
		for p := range s.profiles.all() {
			if bytes.Equal(p.BMC.Password, password) {
				profiles = append(profiles, p.Name)
			}
		}
		if profiles != nil {
			s.nodesUsing(profiles)(yield)
		}
	}
}

// passwordKey returns a key of State.bmcPasswords.
func passwordKey(password Secret, node string) []byte {
	sum := sha256.Sum256(password)
	return append(sum[:], node...)
}

// indexPassword adds the node's own BMC password to the index.
func (s State) indexPassword(n Node) State {
	if len(n.BMC.Password) > 0 {
		s.bmcPasswords = s.bmcPasswords.put(passwordKey(n.BMC.Password, n.Name), n.Name)
	}
	return s
}

// unindexPassword removes it.
func (s State) unindexPassword(n Node) State {
	if len(n.BMC.Password) > 0 {
		s.bmcPasswords = s.bmcPasswords.drop(passwordKey(n.BMC.Password, n.Name))
	}
	return s
}
