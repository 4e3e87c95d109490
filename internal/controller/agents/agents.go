// Package agents enrolls the agents of nodes and answers their reports, from the local replica: a boot waits for no
// leader. The checks that can refuse an enrollment are listed in internal/boot/netboot/refusal.go.
package agents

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
	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

// A Service answers agents. It only answers requests, so there is nothing to run.
type Service struct {
	State     func() fleet.State
	Blobs     *blob.Store
	Journal   *observe.Journal
	Enrolled  *observe.Enrollments
	Tracker   *tracker.Tracker
	Allowlist *tracker.Allowlist
	Reach     *netboot.AddressTable
	Reports   agentreport.Pipeline

	Authority        func(fleet.Cluster) (*identity.Authority, error)
	RequestedAddress func(fleet.MAC, netip.Addr) bool                            // see netboot.Server.RequestedAddress
	NextBoot         func(fleet.MAC, netip.Addr, string) (fleet.NextBoot, error) // see netboot.Server.NextBoot
	WipeOrder        func(state fleet.State, node string) *fleet.WipeOrder       // returns fleet.Manifest.Wipe
	MaxRequest       func() int64                                                // returns fleet.Manifest.MaxRequest
	Origins          func(root fleet.Digest) []fleet.Controller                  // returns its live seeders
	Propose          func(context.Context, fleet.Entry) (fleet.Revision, error)  // only for the first TPM of a node
	Now              func() time.Time
}

// Routes implements api.Handler.
func (a *Service) Routes() []api.Route {
	return []api.Route{
		api.AgentEnroll.Bind(a.Enroll),
		api.AgentAttest.Bind(a.attest),
		api.AgentReenroll.Bind(a.Reenroll),
		api.AgentRenew.Bind(a.Renew),
		api.AgentNext.Bind(a.Next),
		api.AgentReport.Bind(a.Report),
	}
}

// Next returns what a node boots next.
func (a *Service) Next(_ context.Context, from *api.Request, r fleet.NextBootRequest) (fleet.NextBoot, error) {
	state := a.State()
	n, err := state.Resolve(from.Name)
	if err != nil {
		return fleet.NextBoot{}, err
	}
	n = state.WithArchOf(n, r.Image)
	address := from.Remote().Addr()
	iface, peerAddress := interfaceAt(state, n, address)
	next, err := a.NextBoot(iface.MAC, address, n.Arch)
	next.Kexec, next.SameKernel = r.Method.UsesKexec(n), rollout.SameKernel(state, n, r.Image)
	next.LegacySoftReboot = r.LegacySystemd && n.AllowsLegacySoftReboot()
	if _, v, unknown := state.BootVersion(n); unknown == nil && r.Method == fleet.MethodSoftReboot {
		if obstacle := image.SoftRebootObstacle(a.Blobs, v.Root.Digest, next.LegacySoftReboot); obstacle != "" {
			next.NoSoftReboot, next.SameKernel = obstacle, "" // agents of earlier releases know only the second
		}
	}
	next = attestation.PassOn(state, n, from.Boot.Attestation, next, a.Now())
	if err == nil && next.Kexec && r.WantPeers {
		cluster, _ := state.Cluster()
		next.Peers, next.ShareFor = a.Tracker.KexecPeers(tracker.KexecRequest{
			Node:   n.Name,
			Rack:   state.RackOf(n),
			Addr:   netip.AddrPortFrom(peerAddress, cluster.SwarmPort()),
			Files:  tracker.BootFiles{Kernel: next.Kernel.Digest, Initramfs: next.Initramfs.Digest},
			Shares: r.Shares,
		}, a.Now())
	}
	return next, err
}

// Report adds to a report what the certificate says of its sender, and passes it to the pipeline.
func (a *Service) Report(_ context.Context, from *api.Request, r fleet.Report) (fleet.ReportResponse, error) {
	state, now := a.State(), a.Now()
	n, ok := state.Node(from.Name)
	if !ok {
		return fleet.ReportResponse{}, fmt.Errorf("node %s: %w", from.Name, fleet.ErrNotFound)
	}
	r.BootID, r.CA = from.Boot.ID, identity.IssuerID(from.TLS.PeerCertificates[0])
	r.EnrolledAs, r.Attestation = cmp.Or(from.FormerName, from.Name), from.Boot.Attestation
	r.Settings = from.Boot.Settings
	iface, address := interfaceAt(state, n, from.Remote().Addr())
	return a.Reports.Answer(&agentreport.Exchange{
		State:        state,
		Now:          now,
		Node:         n,
		Interface:    iface,
		Address:      address,
		Certificates: from.TLS.PeerCertificates,
		Report:       r,
	}), nil
}

// interfaceAt returns the interface that a node calls from, or else one that it boots from, or its first with an
// address: other nodes accept only addresses in the state. The address is of the caller's family if the interface has
// both, since a running agent stays in the family that it has booted with.
// For a node without addresses it returns the caller's.
func interfaceAt(state fleet.State, n fleet.Node, from netip.Addr) (fleet.Interface, netip.Addr) {
	for _, i := range n.Interfaces {
		if i.HasAddress(from) {
			return i, from
		}
	}
	resolved, _ := state.Resolve(n.Name)
	for _, i := range slices.Concat(netif.BootOrder(state, resolved), n.Interfaces) {
		sameFamily := i.IP
		if from.Is6() {
			sameFamily = i.IP6
		}
		if address := state.AddressOf(i); address.IsValid() {
			return i, cmp.Or(sameFamily, address)
		}
	}
	if len(n.Interfaces) == 0 {
		return fleet.Interface{}, from
	}
	return fleet.Interface{MAC: n.Interfaces[0].MAC}, from
}
