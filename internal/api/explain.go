package api

import (
	"context"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/explain"
)

var (
	ExplainNode = Endpoint[None, explain.Explanation]{route: "GET /v1/nodes/{node}/explain", allow: viewers, scoped: true,
		reads: consistentRead,
		doc:   "How a node would boot now, and what prevents it."}
	GetProvenance = Endpoint[None, []fleet.Provenance]{route: "GET /v1/nodes/{node}/why", allow: viewers, scoped: true,
		reads: consistentRead,
		doc:   "The fields of a node, each with the profile or object that sets it."}
	listProvenance = Endpoint[None, []NodeProvenance]{route: "GET /v1/why", allow: viewers, reads: consistentRead,
		query: []Parameter{limitParam, AfterParam},
		doc:   "The fields of all nodes, each with the profile or object that sets it; one page."}
)

// An ExplainHandler serves how nodes would boot, and where their settings come from.
type ExplainHandler struct {
	View *monitor.View
}

// Routes implements Handler.
func (h ExplainHandler) Routes() []Route {
	return []Route{
		ExplainNode.Bind(h.explain),
		GetProvenance.Bind(h.provenance),
		listProvenance.Bind(h.listProvenance),
	}
}

func (h ExplainHandler) explain(ctx context.Context, r *Request, _ None) (explain.Explanation, error) {
	n, err := r.Node()
	if err != nil {
		return explain.Explanation{}, err
	}
	e, err := h.View.Explain(ctx, r.State, n.Name, r.may(operators))
	e.Problems = r.withRights(e.Problems)
	return e, err
}

func (h ExplainHandler) provenance(_ context.Context, r *Request, _ None) ([]fleet.Provenance, error) {
	n, err := r.Node()
	if err != nil {
		return nil, err
	}
	all, err := r.State.Provenance(n.Name)
	r.warnOfDisksOff(r.resolve(slices.Values([]fleet.Node{n})))
	return append([]fleet.Provenance{}, all...), err
}

// A NodeProvenance has the fields of one node, each with the profile or object that sets it.
type NodeProvenance struct {
	Name   string             `json:"name"` // of the node
	Values []fleet.Provenance `json:"values"`
}

// ProvenancePage is the size of a page of NodeProvenance, unless the request sets a limit.
const ProvenancePage = 1000

func (h ExplainHandler) listProvenance(ctx context.Context, r *Request, _ None) ([]NodeProvenance, error) {
	limit, err := limitOf(r, ProvenancePage)
	if err != nil {
		return nil, err
	}
	if r.Param(AfterParam) == "" {
		r.warnOfDisksOff(r.State.ResolveAll())
	}
	page := make([]NodeProvenance, 0, min(limit, r.State.CountNodes()))
	for n := range r.pageOf(limit) {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		all, err := r.State.Provenance(n.Name)
		if err != nil {
			return nil, err
		}
		page = append(page, NodeProvenance{n.Name, append([]fleet.Provenance{}, all...)})
	}
	return page, nil
}

// ProvenanceAfter returns the same of the next ProvenancePage nodes after one, by name: fewer are the last ones.
func (c *Client) ProvenanceAfter(ctx context.Context, name string) ([]NodeProvenance, error) {
	return listProvenance.Query(ctx, c, params{limitParam: ProvenancePage, AfterParam: name}.query())
}
