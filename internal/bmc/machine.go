package bmc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/netif"
)

// A Machine is a node with what is needed to reach its BMC.
type Machine struct {
	Node    string
	BMC     fleet.BMC
	MACs    []fleet.MAC  // of its interfaces: a BMC that knows others belongs to another machine
	Subnet  netip.Prefix // the network that it boots on
	BootURL string       // of a network boot program, if DHCP names none: firmware loads it by UEFI HTTP boot

	// BootsLocally means that the machine gets no boot override, and so follows its boot order.
	BootsLocally bool

	// BootMode is how the machine last booted. A boot override asks for the same, and for UEFI if it is unknown.
	BootMode fleet.BootMode

	// Veto, unless it is nil, is called right before each request that switches the machine. Time passes while a
	// request waits for its turn and its BMC. If Veto returns an error, the request is not sent.
	Veto func() error
	// OnlyIfOn makes Cycle and Reset fail with power.ErrFoundOff, instead of switching on a machine that is off.
	OnlyIfOn bool

	// Logins, unless it is nil, gets the result of each login. If no person has asked for the request, Unattended keeps
	// it from sending a password that the BMC has refused before.
	Logins     LoginLog
	Unattended bool

	Dial func(ctx context.Context, network, address string) (net.Conn, error) // replaces TCP for Redfish in tests
}

// A LoginLog remembers the results of logins by Redfish and IPMI. Its methods are safe for concurrent use.
type LoginLog interface {
	RecordLogin(m Machine, err error)
	IsRefused(m Machine) bool
}

// RecordLogin passes the result of a login to m.Logins.
func (m Machine) RecordLogin(err error) {
	if m.Logins != nil {
		m.Logins.RecordLogin(m, err)
	}
}

// BootsOverIPv6 reports whether the machine boots on an IPv6 network.
func (m Machine) BootsOverIPv6() bool { return m.Subnet.Addr().Is6() }

// MachineOf returns a node with what is needed to reach its BMC. A node that was deleted has none.
func MachineOf(state fleet.State, node string) Machine {
	n, _ := state.Resolve(node)
	machine := Machine{Node: node, BMC: n.BMC, BootsLocally: n.BootsLocally()}
	for _, i := range slices.Concat(netif.BootOrder(state, n), n.Interfaces) { // the one that it boots from first
		if i.MAC != (fleet.MAC{}) && !slices.Contains(machine.MACs, i.MAC) {
			machine.MACs = append(machine.MACs, i.MAC)
		}
	}
	return machine
}

// MachineToBoot is MachineOf with what is needed to switch the machine on: its boot mode, the subnet that it
// boots on, and the URL of a loader if no controller answers its DHCP requests.
func MachineToBoot(
	state fleet.State, node string, mode fleet.BootMode, ran fleet.LastImages, loaderURL func(fleet.BootPlan) string,
) Machine {
	machine := MachineOf(state, node)
	machine.BootMode = mode
	n, err := state.Resolve(node)
	if err != nil {
		return machine
	}
	boot := netif.BootOrder(state, n)
	primary, _ := state.Primary(n.Settings)
	for _, i := range append(boot, primary) {
		if network, ok := state.NetworkOfInterface(i); ok {
			machine.Subnet = network.Subnet
			break
		}
	}
	if machine.BootsOverIPv6() { // a BIOS cannot do that
		machine.BootMode = fleet.BootUEFI
	}
	if len(boot) > 0 { // all of them or none are on networks where controllers do not answer DHCP
		network, ok := state.NetworkOfInterface(boot[0])
		n = state.WithArchOf(n, ran.Of(node))
		_, version, err := state.BootVersion(n)
		if ok && err == nil && network.DHCP == fleet.DHCPOff && n.Netboots(network) {
			machine.BootURL = loaderURL(fleet.BootPlan{Node: n, Interface: boot[0], Network: network, Version: version})
		}
	}
	return machine
}

// warewulfTemplate is what Warewulf calls IPMI.
const warewulfTemplate = "ipmitool.tmpl"

// ProtocolOf returns how a machine is reached: redfish, lanplus, lan, wol or program.
func ProtocolOf(m Machine) string {
	if m.BMC.Driver != fleet.BMCWakeOnLAN && m.BMC.Template != "" && m.BMC.Template != warewulfTemplate {
		return "program"
	}
	return cmp.Or(string(m.BMC.Driver), "lanplus")
}

// CheckAddress returns an error if the settings have no address at which the BMC can be reached.
func (m Machine) CheckAddress() error {
	switch address := m.BMC.Address; {
	case !address.IsValid():
		return Errorf("it has no BMC address; samara node set %s --bmc-address ADDRESS", m.Name())
	case address.Is6() && address.IsLinkLocalUnicast():
		return Errorf("%s has a link-local address, which does not tell on which link it is; give it another one, "+
			"and then: samara node set %s --bmc-address ADDRESS", m.ItsBMC(), m.Name())
	}
	return nil
}

// CheckLogin returns an error if the settings lack the address or the user for a login, or if the login could
// lock the account: see Unattended.
func (m Machine) CheckLogin() error {
	if m.Unattended && m.Logins != nil && m.Logins.IsRefused(m) {
		return Errorf("%w; to try the same again: samara power check %s", RejectedError(m), m.Name())
	}
	if err := m.CheckAddress(); err != nil || m.BMC.User != "" {
		return err
	}
	return RejectedError(m)
}

// ErrRejected means that a BMC does not accept the user and password of a machine. BMCs lock users out who try again too often.
var ErrRejected = errors.New("rejects the user or password")

// RejectedError means that the BMC does not accept the user and password, or that there are none.
func RejectedError(m Machine) error {
	return Errorf("%s %w, or has none here; samara node set %s --bmc-user USER --bmc-password PASSWORD",
		m.ItsBMC(), ErrRejected, m.Name())
}

// ConsoleOptions are the options of console.Open.
type ConsoleOptions struct {
	// TakeOver reports whether to end the session of another program that has the console. The holder's address is invalid if the BMC does
	// not tell it.
	TakeOver func(holder netip.AddrPort) bool
	HostKeys string // directory with the SSH host keys of BMCs: the first one that a BMC shows is remembered
}

// ConsoleInUseError returns the error for a console that another program has. The holder may be invalid.
func ConsoleInUseError(m Machine, holder netip.AddrPort) error {
	who := "another program"
	if holder.IsValid() {
		who = "a program at " + holder.String()
	}
	return fmt.Errorf("the serial console of its BMC at %s: it is %w by %s; "+
		"end that one, or take the console over: samara console %s --steal", m.BMC.Address, fleet.ErrInUse, who, m.Node)
}
