package api

import (
	"context"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

var PrefetchImage = Endpoint[PrefetchRequest, []rollout.PrefetchGroup]{
	route: "POST /v1/nodes/prefetch", allow: operators, changes: true,
	doc: "Ask running nodes to download an image beside their own, or cancel that. A dry run returns their progress.",
}

// A PrefetchRequest asks nodes to download an image version while they run another one.
type PrefetchRequest struct {
	Image fleet.ImageRef `json:"image"` // without a version: the current one, or to cancel, any
	// Select is nodes, as in package selection. The default is those that have the image, or to cancel, all.
	Select string `json:"select,omitempty"`
	Cancel bool   `json:"cancel,omitempty"`
}

func (h RolloutHandler) prefetchImage(
	ctx context.Context, r *Request, q PrefetchRequest,
) ([]rollout.PrefetchGroup, error) {
	r.readNewest(ctx)
	nodes, err := r.prefetchNodes(q)
	if err != nil {
		return nil, err
	}
	cluster := h.View.OperationsWith(r.State, h.View.LatestOf(nodes...)) // clients poll this
	if nodes == nil {
		cluster = h.View.Operations(r.State)
	}
	if q.Cancel {
		groups, end := cluster.CancelPrefetch(q.Image, nodes)
		if len(end.Nodes) > 0 {
			_, err = h.Changer.Change(ctx, r, end)
		}
		return groups, err
	}
	groups, start := cluster.PlanPrefetch(q.Image, nodes)
	if len(start.Versions) == 0 {
		return groups, nil
	}
	if _, err := h.Changer.Change(ctx, r, start); err != nil || r.DryRun {
		return groups, err
	}
	cluster.State = h.Store.State()
	groups, _ = cluster.PlanPrefetch(q.Image, nodes)
	return groups, nil
}

// prefetchNodes returns the nodes of a request; nil for a cancellation that names none.
func (r *Request) prefetchNodes(q PrefetchRequest) (nodes []string, err error) {
	if _, _, err := r.State.ImageVersion(q.Image); err != nil {
		return nil, err
	}
	if q.Select != "" {
		if nodes, err = r.selectNodes(q.Select); err != nil {
			return nil, err
		}
		for _, name := range nodes {
			if _, ok := r.State.Node(name); !ok {
				return nil, fmt.Errorf("node %s: %w", name, fleet.ErrNotFound)
			}
		}
		return nodes, nil
	}
	if q.Cancel {
		return nil, nil
	}
	if nodes = r.State.NodesBooting(fleet.ImageRef{Name: q.Image.Name}); len(nodes) == 0 {
		return nil, fmt.Errorf("%w prefetch: no node has the image %s; name the nodes", fleet.ErrInvalid, q.Image.Name)
	}
	return nodes, nil
}
