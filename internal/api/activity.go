package api

import (
	"context"
	"net/http"
)

var getActivity = Endpoint[None, Activity]{method: http.MethodGet, pattern: "/v1/activity", allow: viewers,
	doc: "The status, the rollouts that have not ended, and the largest downloads, all of one revision. " +
		"It needs no quorum.",
	scoped: true}

// An Activity is what the cluster does now. It has the rollouts and downloads of the overview, in full.
type Activity struct {
	Status   Status        `json:"status"`
	Rollouts []RolloutView `json:"rollouts"` // that have not ended, the latest first
	Swarms   []SwarmView   `json:"swarms"`   // of the image versions that most nodes download

	Operations []RolloutView `json:"operations,omitempty"` // the others that have not ended, the latest first
}

func (s *Server) activity(ctx context.Context, r *Request, _ None) (Activity, error) {
	a := Activity{Status: s.statusOf(ctx, r.State, r.Limit, r.may(operators)), Rollouts: []RolloutView{}}
	cluster, own := s.View.Operations(r.State), r.Limit.Set(r.State)
	for _, v := range viewsAmong(cluster.UnfinishedViews(), own) {
		a.Rollouts = append(a.Rollouts, described(v))
	}
	for _, v := range viewsAmong(cluster.OtherViews(), own) {
		a.Operations = append(a.Operations, described(v))
	}
	if !r.Limit.IsAll() { // a swarm names its slowest nodes
		return a, nil
	}
	for _, v := range s.activeSwarms(cluster) {
		a.Swarms = append(a.Swarms, filledSwarm(v))
	}
	return a, nil
}

// Activity returns what the cluster does now. The error wraps fleet.ErrNoRoute if the controllers are too old.
func (c *Client) Activity(ctx context.Context) (Activity, error) {
	return read(ctx, c, getActivity, nil)
}
