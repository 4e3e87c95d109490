package api

import (
	"context"
	"net/http"
	"net/url"
	"slices"

	"github.com/samara-hpc/samara/internal/monitor/offenders"
)

var listOffenders = Endpoint[None, offenders.Ranking]{
	method:  http.MethodGet,
	pattern: "/v1/offenders",
	allow:   viewers,
	query:   []string{selectParam},
	doc:     "Machines by their crashes, quarantines and repairs of the last 30 days, the worst first.",
}

// listOffenders ranks all machines before it selects some, since only all of them show which failed together.
func (s *Server) listOffenders(_ context.Context, r *Request, _ None) (offenders.Ranking, error) {
	var selected map[string]bool
	if r.URL.Query().Has(selectParam) {
		nodes, err := s.queriedNodes(r)
		if err != nil {
			return offenders.Ranking{}, err
		}
		selected = make(map[string]bool, len(nodes))
		for _, n := range nodes {
			selected[n.Name] = true
		}
	}
	log, reach := s.Events.OfKinds(offenders.Kinds())
	ranking := offenders.Rank(r.State, log, reach, s.Now())
	ranking.Offenders = slices.DeleteFunc(ranking.Offenders, func(o offenders.Offender) bool {
		return selected != nil && !selected[o.Node]
	})
	return ranking, nil
}

// Offenders ranks the machines of a selection of nodes, or with "" those of all nodes.
func (c *Client) Offenders(ctx context.Context, selection string) (offenders.Ranking, error) {
	query := url.Values{}
	if selection != "" {
		query.Set(selectParam, selection)
	}
	return read(ctx, c, listOffenders, query)
}
