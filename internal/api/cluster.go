package api

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/hostkeys"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor"
)

var (
	GetCluster = Endpoint[None, ClusterView]{route: "GET /v1/cluster", allow: viewers, scoped: true,
		reads: consistentRead,
		doc:   "The settings of the cluster."}
	RotateKeys = Endpoint[KeyRequest, Keys]{route: "POST /v1/cluster/keys", allow: admins, reads: consistentRead,
		query: []Parameter{whyParam},
		doc:   "Replace the CA and the gossip key while the old ones stay valid, or end that."}
	RotateHostKeys = Endpoint[HostKeyRequest, HostKeyChange]{route: "POST /v1/cluster/host-keys", allow: admins,
		changes: true, reads: consistentRead,
		doc: "Take a step in the replacement of the SSH host keys of all nodes, and show which nodes lag behind."}
)

// A ClusterHandler serves the settings of the cluster, and rotates its keys.
type ClusterHandler struct {
	Store       Store
	View        *monitor.View
	Controllers func() []ControllerView
	NewKeys     func(fleet.Cluster) (fleet.RotateKeys, error) // creates the successors of a cluster's keys
	Changer     *Changer
	HostKeys    hostkeys.Rotator
}

// Routes implements Handler.
func (h ClusterHandler) Routes() []Route {
	return []Route{GetCluster.Bind(h.cluster), RotateKeys.Bind(h.rotateKeys), RotateHostKeys.Bind(h.rotateHostKeys)}
}

// A ClusterView is a fleet.Cluster without its secrets.
type ClusterView struct {
	Name           string             `json:"name"`
	ID             string             `json:"id"`
	CA             string             `json:"ca"` // PEM certificate, public
	AuthorizedKeys []string           `json:"authorized_keys,omitempty"`
	Controllers    []fleet.Controller `json:"controllers"`
	Seeding        fleet.Seeding      `json:"seeding,omitzero"`
	ImageHash      fleet.ImageHash    `json:"image_hash,omitempty"` // absent for auto
	DisksEnabled   bool               `json:"disks_enabled,omitempty"`
	Format         int                `json:"format"` // of the log: what every controller is known to understand
	Revision       fleet.Revision     `json:"revision"`
	Keys           Keys               `json:"keys"`

	fleet.Services
	fleet.Limits
}

func viewCluster(c fleet.Cluster, keys Keys) ClusterView {
	return ClusterView{Keys: keys, Name: c.Name, ID: c.ID, CA: string(c.CA), AuthorizedKeys: c.AuthorizedKeys, Controllers: c.Controllers,
		Seeding: c.Seeding, ImageHash: c.ImageHash, Format: max(1, c.Format), Revision: c.Revision,
		DisksEnabled: c.DisksEnabled, Services: c.Services, Limits: c.Limits}
}

// Keys are how old the cluster's CA and gossip key are, and how far their rotation is.
type Keys struct {
	Created  time.Time `json:"created"`            // both at once
	Rotating bool      `json:"rotating,omitempty"` // the keys before them are still accepted

	// Those who still use a certificate of the CA before:
	Controllers []string `json:"controllers,omitempty"`
	Nodes       []string `json:"nodes,omitempty"` // as far as they have reported
	Users       []string `json:"users,omitempty"` // with fewer certificates of the new CA than of the old one

	// HostKeyStep is the last step of an unfinished rotation of the nodes' SSH host keys: start or switch.
	HostKeyStep fleet.HostKeyStep `json:"host_key_step,omitempty"`
}

// A KeyRequest starts the rotation of the keys, unless one is in progress, or finishes it.
type KeyRequest struct {
	Finish bool `json:"finish,omitempty"` // reject the old keys from now on

	HostKeys bool `json:"host_keys,omitempty"` // also start a rotation of the nodes' SSH host keys
}

// A HostKeyRequest takes a step in the rotation of the nodes' SSH host keys, unless that was taken already.
type HostKeyRequest struct {
	Step  fleet.HostKeyStep `json:"step"`            // start, switch, finish or cancel
	Force bool              `json:"force,omitempty"` // although running nodes lag behind the step before
}

// A HostKeyChange is the answer to a HostKeyRequest.
type HostKeyChange struct {
	Revision fleet.Revision           `json:"revision"`
	DryRun   bool                     `json:"dry_run,omitempty"`
	Changed  bool                     `json:"changed"`
	Progress hostkeys.HostKeyProgress `json:"progress"`           // after the step; for a dry run, before it
	Warnings []string                 `json:"warnings,omitempty"` // name the nodes whose logins the step may break
}

func (h ClusterHandler) cluster(_ context.Context, r *Request, _ None) (ClusterView, error) {
	c, ok := r.State.Cluster()
	if !ok {
		return ClusterView{}, fmt.Errorf("cluster: %w: this controller has no state yet", fleet.ErrNotFound)
	}
	keys, err := h.keys(r.State, r.now())
	return viewCluster(c, keys), err
}

// rotateKeys replaces the cluster's keys, or removes the old ones. If there is nothing to do, it only returns how far the rotation is.
func (h ClusterHandler) rotateKeys(ctx context.Context, r *Request, body KeyRequest) (Keys, error) {
	cluster, ok := r.State.Cluster()
	if !ok {
		return Keys{}, fmt.Errorf("cluster: %w", fleet.ErrNotFound)
	}
	if body.Finish && body.HostKeys {
		return Keys{}, fmt.Errorf("%w request: the SSH host keys have steps of their own; "+
			"to finish their rotation: samara cluster rotate-host-keys --finish", fleet.ErrInvalid)
	}
	var command fleet.Command = fleet.RemoveOldKeys{}
	if body.Finish != cluster.Rotating() {
		if !body.HostKeys || cluster.HostKeyRotation.Step != "" {
			return h.keys(r.State, r.now())
		}
		seed, err := h.HostKeys.NewSeed()
		if err != nil {
			return Keys{}, fmt.Errorf("create keys: %w", err)
		}
		command = fleet.RotateHostKeys{Step: fleet.HostKeysStart, Seed: seed}
	} else if !body.Finish {
		next, err := h.NewKeys(cluster)
		if err == nil && body.HostKeys {
			next.HostKeySeed, err = h.HostKeys.NewSeed()
		}
		if err != nil {
			return Keys{}, fmt.Errorf("create keys: %w", err)
		}
		command = next
	} else if k, err := h.keys(r.State, r.now()); err != nil || len(k.Controllers) > 0 {
		if err == nil {
			err = fmt.Errorf("the old keys are %w by controller %s: start it, or remove it (samara controller remove %s)", fleet.ErrInUse, strings.Join(k.Controllers, ", "), k.Controllers[0])
		}
		return Keys{}, err
	}
	unchanged := fleet.Condition{Kind: fleet.ObjectCluster, Revision: cluster.Revision}
	rev, err := h.Store.Propose(ctx, r.ownEntry(command, unchanged))
	if err != nil {
		return Keys{}, err
	}
	state := h.Store.State()
	r.Revision = max(rev, state.Revision())
	return h.keys(state, r.now())
}

// rotateHostKeys takes a step in the rotation of the SSH host keys, and returns how far that is.
func (h ClusterHandler) rotateHostKeys(ctx context.Context, r *Request, body HostKeyRequest) (HostKeyChange, error) {
	cluster, _ := r.State.Cluster()
	progress := hostkeys.HostKeyProgress{Step: cluster.HostKeyRotation.Step}
	if body.Step != fleet.HostKeysCancel { // which must work although no files can be rendered with the new seed
		var err error
		if progress, err = h.HostKeys.Progress(ctx, r.State, r.now()); err != nil {
			return HostKeyChange{}, err
		}
	}
	command, warnings, err := h.HostKeys.Plan(progress, body.Step, body.Force)
	if err != nil || command == nil {
		return HostKeyChange{Revision: r.State.Revision(), DryRun: r.DryRun, Progress: progress}, err
	}
	unchanged := fleet.Condition{Kind: fleet.ObjectCluster, Revision: cluster.Revision}
	done, err := h.Changer.propose(ctx, r, EditOptions{}, command, unchanged)
	if err == nil && !r.DryRun {
		if progress, err = h.HostKeys.Progress(ctx, h.Changer.stateWith(r, command, done.Revision), r.now()); err != nil {
			err = fmt.Errorf("the step %s is committed; repeat the command to see what follows: %w", body.Step, err)
		}
	}
	return HostKeyChange{done.Revision, done.DryRun, true, progress, append(warnings, done.Warnings...)}, err
}

// keys describes the keys of a state.
func (h ClusterHandler) keys(state fleet.State, now time.Time) (Keys, error) {
	cluster, _ := state.Cluster()
	created, err := identity.CreatedAt(cluster.CA)
	if err != nil {
		return Keys{}, fmt.Errorf("cluster authority: %w", err)
	}
	k := Keys{Created: created, Rotating: cluster.Rotating(), HostKeyStep: cluster.HostKeyRotation.Step}
	if !k.Rotating {
		return k, nil
	}
	ca, err := identity.AuthorityID(cluster.CA)
	if err != nil {
		return Keys{}, fmt.Errorf("cluster authority: %w", err)
	}
	for _, c := range h.Controllers() {
		if c.CA != ca {
			k.Controllers = append(k.Controllers, c.ID)
		}
	}
	boots := h.View.Latest()
	for n := range state.Nodes() {
		if b := boots[n.Name]; b.CA != "" && b.CA != ca {
			k.Nodes = append(k.Nodes, n.Name)
		}
	}
	for u := range state.Users() {
		lacking := 0
		left, _ := u.Unexpired(now)
		for _, c := range left.Certificates {
			if c.OldCA {
				lacking++
			} else {
				lacking--
			}
		}
		if lacking > 0 {
			k.Users = append(k.Users, u.Name)
		}
	}
	return k, nil
}
