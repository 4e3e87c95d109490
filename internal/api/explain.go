package api

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/explain"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/overlay"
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
	if n, err = explain.Resolve(r.State, n.Name); err != nil {
		return Explanation{}, err
	}
	failures, observed := s.fileFailures(ctx, n.Name), s.observationsOf(r.State, n)
	e, err := explain.Node(ctx, r.State, n, explain.Facts{
		Now:          s.Now(),
		Addresses:    s.addresses(),
		Disks:        s.diskSource(),
		Chains:       s.Chains,
		Files:        failures,
		View:         observed.View(n),
		Boot:         s.Journal.Present(n.Name),
		ReadsSecrets: r.may(operators),
	})
	if err != nil {
		return e, err
	}
	alone := slices.Values([]fleet.Node{n})
	summary := observed.Sum(alone)
	if s.monitor.HasDiedWithOthers(n.Name) {
		summary.MarkDiedWithOthers()
	}
	facts := s.facts(r.State, summary)
	facts.Survey = problem.Survey{Stored: problem.FindStored(r.State, alone), Files: overlay.Findings(failures)}
	found, q := s.monitor.Date(problem.Check(facts), facts.Now), problem.Query{Node: n.Name, Secrets: r.may(operators)}
	e.Problems = found.Problems(q)
	q.Silenced = true
	e.Problems = append(e.Problems, found.Problems(q)...)
	return e, nil
}

// fileFailures returns what is wrong with the files of a node.
func (s *Server) fileFailures(ctx context.Context, node string) []*overlay.Failure {
	if s.Files == nil {
		return nil
	}
	failures, err := s.Files.CheckNode(ctx, node)
	if err != nil {
		return []*overlay.Failure{{Node: node, Reason: "its files cannot be checked: " + err.Error()}}
	}
	return failures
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
