package controller

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/boot/attestation"
	"github.com/samara-hpc/samara/internal/boot/netboot"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/config/netif"
	"github.com/samara-hpc/samara/internal/disk/wipeorder"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/overlay/drift"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

// agents answers the agents of nodes, from the local replica: a boot waits for no leader.
type agents struct {
	state     func() fleet.State
	blobs     *blob.Store
	journal   *observe.Journal
	tracker   *tracker.Tracker
	allowlist *tracker.Allowlist
	reach     *netboot.AddressTable
	wipes     *wipes

	origins          func(root fleet.Digest) []fleet.Controller // returns the live controllers that seed it
	authority        func(fleet.Cluster) (*identity.Authority, error)
	requestedAddress func(fleet.MAC, netip.Addr) bool                    // see netboot.Server.RequestedAddress
	files            func(node string, image fleet.ImageRef) wantedFiles // see overlays.wanted
	enrolled         *observe.Enrollments
	nextBoot         func(fleet.MAC, netip.Addr, string) (fleet.NextBoot, error) // see netboot.Server.NextBoot
	ahead            func(fleet.Revision) []fleet.Controller                     // see peers.ahead
	maxRequest       func() int64                                                // see peers.maxRequest
	propose          func(context.Context, fleet.Entry) (fleet.Revision, error)  // only for the first TPM of a node
	now              func() time.Time

	inspections drift.Broker
}

// next returns what a node boots next.
func (a *agents) next(_ context.Context, from *api.Request, r fleet.NextBootRequest) (fleet.NextBoot, error) {
	state := a.state()
	n, err := state.Resolve(from.Name)
	if err != nil {
		return fleet.NextBoot{}, err
	}
	n = state.WithArchOf(n, r.Image)
	address := from.Remote().Addr()
	next, err := a.nextBoot(interfaceAt(state, n, address).MAC, address, n.Arch)
	next.Kexec, next.SameKernel = r.Method.UsesKexec(n), rollout.SameKernel(state, n, r.Image)
	return attestation.PassOn(state, n, from.Boot.Attestation, next, a.now()), err
}

// report takes note of a boot and says whom to fetch the image from.
func (a *agents) report(_ context.Context, from *api.Request, r fleet.Report) (fleet.ReportResponse, error) {
	node := from.Name
	state, now := a.state(), a.now()
	n, ok := state.Node(node)
	if !ok {
		return fleet.ReportResponse{}, fmt.Errorf("node %s: %w", node, fleet.ErrNotFound)
	}
	cluster, _ := state.Cluster()
	r.BootID, r.CA = from.Boot.ID, identity.IssuerID(from.TLS.PeerCertificates[0])
	r.EnrolledAs, r.Attestation = cmp.Or(from.FormerName, node), from.Boot.Attestation
	r.Swarm.BannedPeers = r.Swarm.BannedPeers[:min(len(r.Swarm.BannedPeers), fleet.MaxBannedPeers)]
	iface := interfaceAt(state, n, from.Remote().Addr())
	files := a.files(node, r.Image)
	r.Files.Failure, r.Files.Needs = cmp.Or(files.failure, r.Files.Failure), files.needs(r.Files)
	r.Files.Held = files.heldWith(r.Files)
	ordered, _ := state.Wipe(node)
	r.Wipe = wipeorder.Accept(ordered, r.Wipe)
	boot := a.journal.RecordReport(node, iface.MAC, r)
	a.tracker.Report(node, state.RackOf(n), netip.AddrPortFrom(iface.IP, cluster.SwarmPort()), r, now)
	choice, interval := a.tracker.Respond(node, r, now)
	answer := fleet.ReportResponse{Peers: choice.Peers, Interval: interval, Seeding: state.SeedingOf(n), SeedAfterBoot: state.SeedAfterBootOf(n), Files: files.runtime, Checks: newChecks(state, node, r.Health), Drain: state.DrainOf(n, boot)}
	answer.Drift, answer.Inspections = state.DriftOf(n), a.inspections.Pending(node)
	answer.Undrain = newUndrain(state, boot)
	answer.Health, answer.Undeclared = state.HealthPolicyOf(n), undeclared(state.For(node), node, r.Faults)
	answer.WantInventory = a.journal.LacksInventory(node, r.Disks)
	answer.Stale = len(a.ahead(state.Revision())) > 0
	if r.Rebooting {
		answer.Method = state.MethodOf(n, boot)
	}
	if choice.Origin {
		answer.Origin = a.originsFor(state, iface, r.Swarm.Blob)
	}
	if order, sooner := a.prefetchOrder(state, n, iface, boot); order != nil {
		answer.Prefetch, answer.Interval = order, min(interval, sooner)
	}
	if list := a.allowlist.List(a.reach.Every()); list.ID != r.Swarm.Allowlist {
		answer.Allowlist = &list
	}
	if authority, err := a.authority(cluster); err == nil { // status reports the error
		answer.Renew = !authority.IsCurrent(from.TLS.PeerCertificates)
	}
	return answer, nil
}

// originsFor returns the controllers that seed a root to an interface. Each node has its own constant order, which
// spreads the load.
func (a *agents) originsFor(state fleet.State, iface fleet.Interface, root fleet.Digest) (origins []netip.AddrPort) {
	network, _ := state.NetworkOf(iface.IP)
	for _, c := range fleet.RendezvousOrder(iface.MAC, a.reach.Reachable(a.origins(root), network)) {
		origins = append(origins, netip.AddrPortFrom(c.Address, c.Ports.Swarm))
	}
	return origins
}

// newChecks returns the present health checks of a node that fails other ones, or nil.
func newChecks(state fleet.State, node string, h fleet.HealthReport) *fleet.HealthChecks {
	if h.Failure == "" {
		return nil
	}
	n, err := state.For(node).Resolve(node)
	if checks := n.HealthChecks(); err == nil && checks.ID() != h.Checks {
		return &checks
	}
	return nil
}

// declaredInterfaces returns the interfaces that must work on a node.
func declaredInterfaces(state fleet.State, node string) []fleet.DeclaredInterface {
	n, _ := state.Resolve(node) // a node that does not exist has none
	return netif.Parse(state, n.Settings).Declared()
}

// undeclared returns the interfaces among the faults of a node that it need not have.
func undeclared(state fleet.State, node string, faults []fleet.Fault) (names []string) {
	for _, f := range faults[:min(len(faults), fleet.MaxFaults)] {
		if f.Kind == fleet.FaultInterface {
			names = append(names, f.Name)
		}
	}
	if len(names) == 0 {
		return nil
	}
	for _, i := range declaredInterfaces(state, node) {
		names = slices.DeleteFunc(names, func(name string) bool { return name == i.Name })
	}
	return names
}

// newUndrain returns the present undrain command of a node that is up and does not get ready, or nil.
func newUndrain(state fleet.State, b fleet.Boot) *string {
	if b.Failure == "" || !b.Reached(fleet.PhaseBooted) || b.Reached(fleet.PhaseReady) {
		return nil
	}
	n, err := state.Resolve(b.Node)
	if err != nil {
		return nil
	}
	return &n.Undrain
}

// interfaceAt returns the interface that a node calls from, or else one that it boots from, or its first with an
// address: other nodes accept only addresses in the state.
// For a node without interfaces it returns the caller's address.
func interfaceAt(state fleet.State, n fleet.Node, from netip.Addr) fleet.Interface {
	for _, i := range n.Interfaces {
		if i.IP == from {
			return i
		}
	}
	resolved, _ := state.Resolve(n.Name)
	for _, i := range slices.Concat(bootOrder(state, resolved), n.Interfaces) {
		if i.IP.IsValid() {
			return i
		}
	}
	if len(n.Interfaces) == 0 {
		return fleet.Interface{IP: from}
	}
	return fleet.Interface{MAC: n.Interfaces[0].MAC, IP: from}
}
