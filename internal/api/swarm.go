package api

import (
	"context"
	"net/http"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

var getSwarm = Endpoint[None, SwarmView]{method: http.MethodGet, pattern: "/v1/images/{image}/swarm",
	allow: viewers, reads: consistentRead,
	doc: "The swarm of an image version."}

// The messages about swarms.
type (
	SwarmView       = tracker.SwarmView
	SwarmNodes      = tracker.SwarmNodes
	SwarmRack       = tracker.SwarmRack
	Straggler       = tracker.Straggler
	BannedPeer      = problem.BannedPeer
	SwarmController = replication.SwarmController
	Seeding         = replication.Seeding
	SeededRoot      = replication.SeededRoot
	PullRequest     = replication.PullRequest
	ImageBlob       = replication.ImageBlob
)

func (s *Server) swarm(_ context.Context, r *Request, _ None) (SwarmView, error) {
	ref, err := fleet.ParseImageRef(r.PathValue("image"))
	if err != nil {
		return SwarmView{}, err
	}
	_, v, err := r.State.ImageVersion(ref)
	if err != nil {
		return SwarmView{}, err
	}
	view, err := s.Swarm(fleet.ImageRef{Name: ref.Name, Version: v.Number})
	if err != nil {
		return SwarmView{}, err
	}
	return filledSwarm(view), nil
}

// filledSwarm replaces nil by empty lists, for JSON.
func filledSwarm(v SwarmView) SwarmView {
	v.Controllers = append([]SwarmController{}, v.Controllers...)
	v.Racks = append([]SwarmRack{}, v.Racks...)
	v.Stragglers = append([]Straggler{}, v.Stragglers...)
	v.BannedPeers = append([]BannedPeer{}, v.BannedPeers...)
	return v
}

// Swarm returns which nodes hold and fetch an image version.
func (c *Client) Swarm(ctx context.Context, ref fleet.ImageRef) (SwarmView, error) {
	return read(ctx, c, getSwarm, nil, ref.String())
}
