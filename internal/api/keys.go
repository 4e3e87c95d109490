package api

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

var rotateKeys = Endpoint[KeyRequest, Keys]{method: http.MethodPost, pattern: "/v1/cluster/keys",
	allow: admins, reads: consistentRead,
	doc: "Replace the CA and the gossip key while the old ones stay valid, or end that.", query: []string{whyParam}}

// Keys are how old the cluster's CA and gossip key are, and how far their rotation is.
type Keys struct {
	Created  time.Time `json:"created"`            // both at once
	Rotating bool      `json:"rotating,omitempty"` // the keys before them are still accepted

	// Those who still use a certificate of the CA before:
	Controllers []string `json:"controllers,omitempty"`
	Nodes       []string `json:"nodes,omitempty"` // as far as they have reported
	Users       []string `json:"users,omitempty"` // with fewer certificates of the new CA than of the old one
}

// A KeyRequest starts the rotation of the keys, unless one is in progress, or finishes it.
type KeyRequest struct {
	Finish bool `json:"finish,omitempty"` // reject the old keys from now on
}

// rotateKeys replaces the cluster's keys, or removes the old ones. If there is nothing to do, it only returns how far the rotation is.
func (s *Server) rotateKeys(ctx context.Context, r *Request, body KeyRequest) (Keys, error) {
	cluster, ok := r.State.Cluster()
	if !ok {
		return Keys{}, fmt.Errorf("cluster: %w", fleet.ErrNotFound)
	}
	if body.Finish != cluster.Rotating() {
		return s.keys(r.State)
	}
	var command fleet.Command = fleet.RemoveOldKeys{}
	if !body.Finish {
		next, err := s.NewKeys(cluster)
		if err != nil {
			return Keys{}, fmt.Errorf("create keys: %w", err)
		}
		command = next
	} else if k, err := s.keys(r.State); err != nil || len(k.Controllers) > 0 {
		if err == nil {
			err = fmt.Errorf("the old keys are %w by controller %s: start it, or remove it (samara controller remove %s)", fleet.ErrInUse, strings.Join(k.Controllers, ", "), k.Controllers[0])
		}
		return Keys{}, err
	}
	unchanged := fleet.Condition{Kind: fleet.ObjectCluster, Revision: cluster.Revision}
	rev, err := s.Store.Propose(ctx, fleet.Entry{Command: command, ID: r.ID, If: []fleet.Condition{unchanged}, At: s.Now().UTC(), Author: r.Author, Message: r.Message()})
	if err != nil {
		return Keys{}, err
	}
	state := s.Store.State()
	r.Revision = max(rev, state.Revision())
	return s.keys(state)
}

// keys describes the keys of a state.
func (s *Server) keys(state fleet.State) (Keys, error) {
	cluster, _ := state.Cluster()
	created, err := identity.CreatedAt(cluster.CA)
	if err != nil {
		return Keys{}, fmt.Errorf("cluster authority: %w", err)
	}
	k := Keys{Created: created, Rotating: cluster.Rotating()}
	if !k.Rotating {
		return k, nil
	}
	ca, err := identity.AuthorityID(cluster.CA)
	if err != nil {
		return Keys{}, fmt.Errorf("cluster authority: %w", err)
	}
	for _, c := range s.Controllers() {
		if c.CA != ca {
			k.Controllers = append(k.Controllers, c.ID)
		}
	}
	boots := s.View.Latest()
	for n := range state.Nodes() {
		if b := boots[n.Name]; b.CA != "" && b.CA != ca {
			k.Nodes = append(k.Nodes, n.Name)
		}
	}
	now := s.Now()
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
