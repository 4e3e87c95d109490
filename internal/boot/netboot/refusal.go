package netboot

import (
	"context"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/bootline"
)

// A boot can be refused at three steps.
//
//  1. DHCP: dhcp.Answer gives no address to a machine that no node has, or whose node is left to another boot server.
//     Its verdict is dhcp.Refused if the node has no address, is on the wrong network, has firmware that no loader
//     fits, or takes its address from another server.
//  2. The boot script: planBoot refuses a node whose image or kernel does not exist (fleet.State.PlanFor), or whose
//     files this controller lacks, if no other one could send them. With Secure Boot, the image must also have signed
//     loaders (secureboot.go).
//  3. Enrollment: the agent gets no certificate unless it passes CheckMachine and CheckAsset, and the image of its boot
//     script still exists. A node that requires attestation must also pass attestation.Verifier.
//
// A machine that waits in the boot queue (bootqueue.go) or exceeds a rate limit (machines.go) is only delayed.

// planBoot returns what a machine is to boot now. The error is a queuedError, one of fleet.State.Plan, or another
// reason why the node cannot boot.
func (s *Server) planBoot(
	ctx context.Context, state fleet.State, mac fleet.MAC, from netip.Addr, arch string, servers bootServers,
) (bootline.Boot, error) {
	plan, err := state.PlanFor(mac, arch)
	if err != nil {
		return bootline.Boot{}, err
	}
	if blob, err := s.missingBlob(plan.Version); err != nil {
		err = fmt.Errorf("node %s: image %s: blob %s: %w", plan.Node.Name, imageOf(plan), blob.Short(), err)
		if len(servers.agent) == 1 {
			return bootline.Boot{}, err
		}
		servers.files = append(slices.DeleteFunc(servers.files, s.isSelf), servers.agent[0]) // the others may have it
		s.logCannotBoot(err.Error(), err)
	}
	var peers []netip.AddrPort
	if s.machines.bootsAt(mac, from) { // any user can ask for a script, and must not take slots
		if err := s.awaitTurn(ctx, plan, servers); err != nil {
			return bootline.Boot{}, err
		}
		if s.cfg.AgentPeers != nil {
			if from.Is6() != plan.Network.IsIPv6() { // its firmware uses the other family
				from = plan.Network.AddressOf(plan.Interface)
			}
			peers = s.cfg.AgentPeers(plan, from)
		}
	}
	// Its agent did not start. It may need another driver than its network card suggests, or have found nobody who
	// sends the agent.
	everything := s.cfg.AgentFailed != nil && s.cfg.AgentFailed(plan.Node.Name)
	boot := s.bootOf(state, plan, servers)
	boot.WholeInitramfs, boot.Peers = everything, peers
	return boot, nil
}

// recordRefusal logs and reports why a node cannot boot.
func (s *Server) recordRefusal(mac fleet.MAC, reason error) {
	s.logCannotBoot(mac.String(), reason)
	w := fleet.Warning{MAC: mac, Phase: fleet.PhaseScript, Reason: reason.Error()}
	if errors.Is(reason, fleet.ErrNotFound) { // a change of the node may be the cure
		w.Revision = s.cfg.State().Revision()
	}
	s.cfg.Observer.RecordWarning(w)
}

// logCannotBoot logs a reason, at most once a minute for each key.
func (s *Server) logCannotBoot(key string, reason error) {
	if s.logLimit.allow(key) {
		s.cfg.Logger.Warn("this controller cannot boot a node", "err", reason)
	}
}

// CheckMachine returns an error unless the superuser of the machine that has a node's address sends a request: it comes
// from a privileged port and from the address that the machine with the node's MAC address has just asked a DHCP server
// for. requested is Server.RequestedAddress.
func CheckMachine(
	from netip.AddrPort, n fleet.Node, i fleet.Interface, network fleet.Network,
	requested func(fleet.MAC, netip.Addr) bool,
) error {
	switch {
	case from.Port() >= fleet.FirstUserPort:
		return fmt.Errorf("%w: node %s enrolls from a port below %d, not from %s",
			fleet.ErrForbidden, n.Name, fleet.FirstUserPort, from)
	case network.DHCP == fleet.DHCPFull && from.Addr() != network.AddressOf(i):
		return fmt.Errorf("%w: node %s has the address %s, and this machine has %s",
			fleet.ErrNoLease, n.Name, network.AddressOf(i), from.Addr())
	case !requested(i.MAC, from.Addr()):
		return fmt.Errorf("%w: this controller received no DHCP request of %s for %s lately; "+
			"if it is on another link, relay agents must forward DHCP to it", fleet.ErrNoLease, i.MAC, from.Addr())
	}
	return nil
}

// CheckAsset compares the asset tag of a machine's chassis with a node's asset key. The error does not hold the key.
func CheckAsset(n fleet.Node, tag string) error {
	key := strings.TrimSpace(n.AssetKey)
	switch tag = strings.TrimSpace(tag); {
	case key == "" || subtle.ConstantTimeCompare([]byte(tag), []byte(key)) == 1:
		return nil
	case tag == "":
		return fmt.Errorf("%w: node %s wants an asset key, and this machine has no asset tag; "+
			"write one with its firmware's setup, or samara node unset %s --asset-key",
			fleet.ErrForbidden, n.Name, n.Name)
	}
	return fmt.Errorf("%w: node %s wants another asset key than %.64q, the asset tag of this machine; "+
		"if it is %s all the same: samara node unset %s --asset-key", fleet.ErrForbidden, n.Name, tag, n.Name, n.Name)
}
