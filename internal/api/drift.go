package api

import (
	"context"

	"github.com/samara-hpc/samara/internal/overlay/drift"
	"github.com/samara-hpc/samara/internal/overlay/driftpoll"
)

// A DiffRequest names nodes whose disks are to be compared with their overlays.
type DiffRequest struct {
	Nodes []string `json:"nodes"`
	All   bool     `json:"all,omitempty"` // also list everything else that was written over the image
}

// NodeDiffs are what nodes have found on their disks.
type NodeDiffs struct {
	Differences []drift.Shared   `json:"differences"`          // by path
	Clean       []string         `json:"clean,omitempty"`      // nodes that were compared, and have no drift
	Incomplete  []string         `json:"incomplete,omitempty"` // nodes that have more differences than are listed
	Unchecked   []RefreshFailure `json:"unchecked,omitempty"`  // nodes that were not compared, or only in part
}

// The endpoints of drift.
var (
	DiffNodes = ProgressEndpoint[DiffRequest, NodeDiffs]{
		route: "POST /v1/drift", allow: operators, readOnly: true, limit: maxNodeList,
		doc: "Compare the disks of running nodes with the files of their overlays now. The answer is lines of JSON.",
	}
	PeerInspect = Endpoint[driftpoll.Poll, map[string]drift.Result]{
		route: "POST /v1/peer/inspect", allow: controllers,
		doc: "Pass an inspection on to the nodes that report to this controller, and return their results so far.",
	}
	AgentInspection = Endpoint[drift.Result, None]{
		route: "POST " + drift.AgentPath, allow: nodes, limit: drift.MaxResult,
		doc: "Deliver what the node has found on its disk.",
	}
)

// Inspect polls the driftpoll.Broker of another controller.
func (c *PeerClient) Inspect(ctx context.Context, address string, p driftpoll.Poll) (map[string]drift.Result, error) {
	return callPeer[map[string]drift.Result](ctx, c.calls, address, newRequest(PeerInspect, p, nil))
}
