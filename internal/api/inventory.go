package api

import (
	"context"
	"net/http"

	"github.com/samara-hpc/samara/internal/node/nodestate"
)

var getInventory = Endpoint[None, nodestate.HostGroups]{
	method:  http.MethodGet,
	pattern: "/v1/inventory",
	allow:   viewers,
	reads:   consistentRead,
	doc:     "All nodes and their groups by profile, rack, group, image and state, for Ansible and ClusterShell.",
}

func (s *Server) inventory(_ context.Context, r *Request, _ None) (nodestate.HostGroups, error) {
	return nodestate.NewHostGroups(r.State, s.View.NodeViews(r.State)), nil
}

// Inventory returns all nodes and their groups.
func (c *Client) Inventory(ctx context.Context) (nodestate.HostGroups, error) {
	return read(ctx, c, getInventory, nil)
}
