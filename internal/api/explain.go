package api

import (
	"context"
	"net/http"
	"net/url"
	"strconv"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/explain"
)

var explainNode = Endpoint[None, Explanation]{method: http.MethodGet, pattern: "/v1/nodes/{node}/explain",
	allow: viewers, reads: consistentRead,
	doc:    "How a node would boot now, and what prevents it.",
	scoped: true}

// An Explanation describes how a node would boot now.
type Explanation = explain.Explanation

func (s *Server) explain(ctx context.Context, r *Request, _ None) (Explanation, error) {
	n, err := r.Node()
	if err != nil {
		return Explanation{}, err
	}
	return s.View.Explain(ctx, r.State, n.Name, r.may(operators))
}

// Explain returns how a node would boot, and what prevents it.
func (c *Client) Explain(ctx context.Context, node string) (Explanation, error) {
	return read(ctx, c, explainNode, nil, node)
}

// Provenance returns the fields of a node with the profile or object that sets each.
func (c *Client) Provenance(ctx context.Context, node string) ([]fleet.Provenance, error) {
	return read(ctx, c, nodeProvenance, nil, node)
}

// ProvenanceAfter returns the same of the next ProvenancePage nodes after one, by name: fewer are the last ones.
func (c *Client) ProvenanceAfter(ctx context.Context, name string) ([]NodeProvenance, error) {
	query := url.Values{limitParam: {strconv.Itoa(ProvenancePage)}}
	if name != "" {
		query.Set(AfterParam, name)
	}
	return read(ctx, c, listProvenance, query)
}
