package agents

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/boot/attestation"
	"github.com/samara-hpc/samara/internal/boot/netboot"
	"github.com/samara-hpc/samara/internal/boot/tpm"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/config/kubetags"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/faultrecord"
	"github.com/samara-hpc/samara/internal/node/pending"
)

// errEvidenceWanted means that a machine is to enroll again, with evidence from its TPM.
var errEvidenceWanted = errors.New("evidence wanted")

// Enroll gives the machine that has a node's address the node's certificate and manifest. The machine can ask again.
func (a *Service) Enroll(_ context.Context, from *api.Request, r fleet.EnrollRequest) (fleet.EnrollResponse, error) {
	response, err := a.issue(r, "", a.byAddress(from), func(state fleet.State, n fleet.Node) (fleet.Attestation, error) {
		if r.Attests {
			return fleet.Attestation{}, errEvidenceWanted
		}
		result, err := attestation.Absent(n)
		return result, a.enforce(state, n, r.MAC, result, err)
	})
	if errors.Is(err, errEvidenceWanted) {
		return fleet.EnrollResponse{Attest: true}, nil
	}
	return response, err
}

// enrollTimeout bounds the wait for a quorum at the first enrollment of a TPM. It outlasts an election.
const enrollTimeout = 8 * time.Second

// attest is Enroll for a machine with evidence from its TPM.
func (a *Service) attest(ctx context.Context, from *api.Request, r tpm.AttestedRequest) (fleet.EnrollResponse, error) {
	authorize := a.byAddress(from)
	return a.issue(r.EnrollRequest, "", authorize, func(state fleet.State, n fleet.Node) (fleet.Attestation, error) {
		nonce, err := tpm.Nonce(from.TLS)
		if err != nil {
			return fleet.Attestation{}, err
		}
		v := attestation.Verifier{State: state, Now: a.Now(), Enroll: func(c fleet.EnrollTPM) error {
			ctx, cancel := context.WithTimeout(ctx, enrollTimeout)
			defer cancel()
			_, err := a.Propose(ctx, fleet.Entry{
				Command: c, ID: identity.NewRequestID(), At: a.Now().UTC(), Author: "node/" + n.Name,
			})
			return err
		}}
		result, err := v.Verify(n, r, nonce)
		if ctx.Err() != nil { // the machine has the answer of another controller
			return result, ctx.Err()
		}
		return result, a.enforce(state, n, r.MAC, result, err)
	})
}

// enforce returns and reports the failure of an attestation, if the node requires one.
func (a *Service) enforce(
	state fleet.State, n fleet.Node, mac fleet.MAC, result fleet.Attestation, failure error,
) error {
	if failure == nil || state.AttestationOf(n) != fleet.AttestationRequire {
		return nil
	}
	reason := "gets no certificate: " + result.Reason
	a.Journal.RecordWarning(fleet.Warning{MAC: mac, Phase: fleet.PhaseAgent, Reason: reason, Attestation: result})
	return failure
}

// Reenroll starts another boot of a node that runs. The certificate of its present boot is the proof, and is void
// afterwards.
func (a *Service) Reenroll(_ context.Context, from *api.Request, r fleet.EnrollRequest) (fleet.EnrollResponse, error) {
	return a.issue(r, from.Boot.Settings, func(n fleet.Node, _ fleet.Interface, _ fleet.Network) error {
		if n.Name != from.Name {
			return fmt.Errorf("%w: %s is no MAC address of node %s", fleet.ErrForbidden, r.MAC, from.Name)
		}
		return nil
	}, func(state fleet.State, n fleet.Node) (fleet.Attestation, error) {
		return attestation.SoftReboot(state, n, from.Boot.Attestation)
	})
}

// An authorizer returns an error unless the sender of a request is the machine of a node.
type authorizer func(fleet.Node, fleet.Interface, fleet.Network) error

func (a *Service) byAddress(from *api.Request) authorizer {
	return func(n fleet.Node, i fleet.Interface, network fleet.Network) error {
		return netboot.CheckMachine(from.Remote(), n, i, network, a.RequestedAddress)
	}
}

// issue returns the certificate and the manifest of a new boot, if authorize accepts the sender as the node with r.MAC.
// So must attest, unless the node's attestation is off. In a soft reboot, kept is the digest of the boot before.
func (a *Service) issue(
	r fleet.EnrollRequest, kept fleet.SettingsDigest,
	authorize authorizer, attest func(fleet.State, fleet.Node) (fleet.Attestation, error),
) (fleet.EnrollResponse, error) {
	state, now := a.State(), a.Now()
	cluster, ok := state.Cluster()
	if !ok {
		return fleet.EnrollResponse{}, fmt.Errorf("enroll: cluster: %w", fleet.ErrNotFound)
	}
	node, iface, network, err := state.Reservation(r.MAC)
	if err == nil {
		err = authorize(node, iface, network)
	}
	if err == nil {
		err = netboot.CheckAsset(node, r.Asset)
	}
	if err != nil {
		return fleet.EnrollResponse{}, err
	}
	key, err := identity.RequestKey(r.CSR)
	if err == nil && !identity.IsID(r.BootID) {
		err = fmt.Errorf("boot id %.20q: want 16 hexadecimal digits", r.BootID)
	}
	if err != nil {
		return fleet.EnrollResponse{}, fmt.Errorf("%w enrollment of %s: %w", fleet.ErrInvalid, node.Name, err)
	}
	boot := identity.Boot{ID: r.BootID, Created: node.Created}
	if state.AttestationOf(node) != fleet.AttestationOff {
		if boot.Attestation, err = attest(state, node); err != nil {
			return fleet.EnrollResponse{}, err
		}
	}
	manifest, err := a.manifest(state, cluster, node, iface, network, r)
	if err != nil {
		return fleet.EnrollResponse{}, err
	}
	a.addReleases(state, &manifest, r.Releases || kept != "")
	authority, err := a.Authority(cluster)
	if err != nil {
		return fleet.EnrollResponse{}, err
	}
	boot.Settings = pending.Target{State: state, Config: state.For(node.Name), Image: r.Image}.Digest(node, r.Kernel, kept)
	boot.Enrolled = a.Enrolled.Enroll(node.Name, r.BootID, now)
	cert, err := authority.IssueNode(node.Name, boot, key, now)
	return fleet.EnrollResponse{Certificate: cert, Manifest: manifest}, err
}

// manifest returns what a machine boots. The image is that of its boot script, even if the node's image has changed since.
func (a *Service) manifest(
	state fleet.State, cluster fleet.Cluster, node fleet.Node, iface fleet.Interface, network fleet.Network,
	r fleet.EnrollRequest,
) (fleet.Manifest, error) {
	img, version, err := state.ImageVersion(r.Image)
	if node.BootsLocally() { // a boot that began before that setting must not reach the disks
		err = fmt.Errorf("it %w", fleet.ErrLocalBoot)
	}
	layout := state.DiskLayoutOf(node)
	if layout.Encrypt && !r.Encrypts {
		err = errors.New("it has encrypt_disks, and an agent of an earlier release, which would write plain text")
	}
	if err != nil {
		return fleet.Manifest{}, fmt.Errorf("%w: node %s: %w; boot the machine again", fleet.ErrStaleBoot, node.Name, err)
	}
	info, err := a.Blobs.ReadSmall(version.Torrent)
	if err != nil {
		return fleet.Manifest{}, fmt.Errorf("image %s: torrent: %w", r.Image, err)
	}
	address := network.AddressOf(iface)
	bmc, _ := rules.BMCOrder(state, node) // the status names what is left out
	worker, isWorker := kubetags.Of(state, node.Name)
	return fleet.Manifest{
		Revision: state.Revision(), Cluster: cluster.Name, ClusterID: cluster.ID,
		Node: node.Name, BootID: r.BootID, MAC: iface.MAC, Rack: node.Rack,
		Address: netip.PrefixFrom(address, network.Subnet.Bits()), Gateway: network.GatewayOf(iface),
		DNS: hostnames.Servers(state, node, network, a.Reach.To), Domain: network.Domain,
		MachineID: cluster.MachineID(node.Name), AuthorizedKeys: cluster.AuthorizedKeys,
		Image: img.Name, Version: version.Number, Root: version.Root, Init: node.Init, Torrent: info,
		Controllers: a.Reach.Reachable(cluster.Controllers, network), SwarmPort: cluster.SwarmPort(),
		MaxRequest: a.MaxRequest(),
		Allowlist:  a.Allowlist.List(address, a.Reach.Every()),
		Seeding:    state.SeedingOf(node), SeedAfterBoot: node.SeedAfterBoot, Checks: node.HealthChecks(),
		Undrain: state.BootUndrainOf(node), Time: a.Now().UTC(), WakeKey: cluster.WakeKey(node.Name, r.BootID),
		Health: state.HealthPolicyOf(node), Disks: layout,
		Wipe: a.WipeOrder(state, node.Name), BMC: bmc,
		ContainerStorage: node.ContainerStorage,
		Withdrawal:       state.WithdrawalOf(node, fleet.Boot{}),
		BurnIn:           state.BurnInOf(node),
		Faults:           faultrecord.Order(state, node),
		Kubernetes:       isWorker,
		Kubelet:          isWorker && worker.Distribution == kubetags.Kubeadm,
	}, nil
}

// Renew issues a fresh certificate for the key, the name and the boot of the present one.
func (a *Service) Renew(_ context.Context, from *api.Request, r fleet.RenewRequest) (fleet.RenewResponse, error) {
	state := a.State()
	cluster, ok := state.Cluster()
	n, exists := state.Node(from.Name)
	if !exists || !ok {
		return fleet.RenewResponse{}, fmt.Errorf("node %s: %w", from.Name, fleet.ErrNotFound)
	}
	key, err := identity.RequestKey(r.CSR)
	if err == nil && !key.Equal(from.TLS.PeerCertificates[0].PublicKey) {
		err = errors.New("it is for another key than the present certificate")
	}
	if err != nil {
		return fleet.RenewResponse{}, fmt.Errorf("%w certificate request of %s: %w", fleet.ErrInvalid, n.Name, err)
	}
	authority, err := a.Authority(cluster)
	if err != nil {
		return fleet.RenewResponse{}, err
	}
	cert, err := authority.IssueNode(cmp.Or(from.FormerName, n.Name), from.Boot, key, a.Now())
	_, address := interfaceAt(state, n, from.Remote().Addr())
	network, _ := state.NetworkOf(address)
	return fleet.RenewResponse{Certificate: cert, Controllers: a.Reach.Reachable(cluster.Controllers, network)}, err
}
