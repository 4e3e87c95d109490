package api

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/patience"
)

// Operations are paused, resumed, aborted and reported by the routes of rollouts.

// nameParam selects one operation.
const nameParam = "name"

var (
	listOperations = Endpoint[None, []RolloutView]{
		method: http.MethodGet, pattern: "/v1/operations", allow: viewers, reads: consistentRead,
		query:  []string{nameParam},
		doc:    "All rollouts and other operations, the latest first.",
		scoped: true,
	}
	startOperation = Endpoint[OperationRequest, RolloutView]{
		method: http.MethodPost, pattern: "/v1/operations", allow: technicians, changes: true, limit: maxNodeList,
		doc:    "Start a maintenance or its end, ordered power, or a burn-in. A dry run returns the plan.",
		scoped: true,
	}
	skipNodes = Endpoint[rollout.SkipRequest, []rollout.Skip]{
		method: http.MethodPost, pattern: "/v1/operations/skip", allow: technicians, changes: true, limit: maxNodeList,
		doc:    "Take nodes out of unfinished rollouts and other operations, which go on with their other nodes.",
		scoped: true,
	}
	listMaintenance = Endpoint[None, []fleet.Maintenance]{
		method: http.MethodGet, pattern: "/v1/maintenance", allow: viewers, reads: consistentRead,
		doc:    "The nodes in maintenance.",
		scoped: true,
	}
	listBurnIns = Endpoint[None, []rollout.BurnInView]{
		method: http.MethodGet, pattern: "/v1/burn-ins", allow: viewers, reads: consistentRead,
		query:  []string{selectParam},
		doc:    "The burn-ins of the machines of nodes.",
		scoped: true,
	}
)

// An OperationRequest is a message of package rollout.
type OperationRequest = rollout.OperationRequest

func (s *Server) listOperations(_ context.Context, r *Request, _ None) ([]RolloutView, error) {
	name := r.URL.Query().Get(nameParam)
	views := s.View.Operations(r.State).ViewsOf(func(one fleet.Rollout) bool { return name == "" || one.Name == name })
	views = r.ownViews(views)
	for i, v := range views {
		views[i] = described(v)
	}
	return views, nil
}

func (s *Server) startOperation(ctx context.Context, r *Request, q OperationRequest) (RolloutView, error) {
	if err := r.permitOperation(fleet.Rollout{Purpose: q.Purpose}); err != nil { // selectNodes checks its nodes
		return RolloutView{}, err
	}
	s.readNewest(ctx, r)
	defer patience.Step(ctx, "plan the operation")()
	if outcome, repeated := r.State.Outcome(r.ID); repeated && !r.DryRun { // its plan would now be another one
		return described(s.startedOperation(r.State, q.Purpose, outcome.Revision)), outcome.Err()
	}
	if err := s.checkCanFollow(r); err != nil {
		return RolloutView{}, err
	}
	cluster := s.View.Operations(r.State)
	q.Message = r.Message()
	plan, warnings, err := cluster.PlanOperation(q, func(text string) ([]string, error) { return s.selectNodes(r, text) })
	if err != nil {
		return RolloutView{}, err
	}
	started, err := s.Change(ctx, r, fleet.StartRollout{Rollout: plan})
	if err != nil {
		return RolloutView{}, err
	}
	if end, ends := cluster.EndOfStop(plan); ends && !r.DryRun {
		entry := fleet.Entry{Command: fleet.StartRollout{Rollout: end}, At: s.Now().UTC(), Author: r.Author}
		if _, err := s.Store.Propose(ctx, entry); err != nil {
			warnings = append(warnings, fmt.Sprintf("the cluster still counts as stopped: %v; "+
				"to end that: samara cluster start --no-power", err))
		}
	}
	warnings = append(warnings, cluster.Forecast(plan)...)
	if slices.ContainsFunc(plan.Stages, fleet.Stage.Boots) {
		warnings = append(warnings, s.View.Disks().Losses(ctx, r.State, slices.Concat(plan.Waves...))...)
	}
	if !r.DryRun {
		state := s.stateWith(r, fleet.StartRollout{Rollout: plan}, started.Revision)
		view := s.startedOperation(state, q.Purpose, started.Revision)
		view.Warnings = warnings
		return described(view), nil
	}
	plan.Name = string(plan.Purpose)
	view := cluster.View(plan)
	view.Warnings = warnings
	view = described(view)
	view.Description.Command, view.Description.Operation = q.Command(), new(q.Confirmed(plan))
	return view, nil
}

// startedOperation returns the view of the operation that was started at a revision.
func (s *Server) startedOperation(state fleet.State, purpose fleet.Purpose, at fleet.Revision) RolloutView {
	one, _ := state.Rollout(purpose.NameAt(at))
	one.Name, one.Purpose = purpose.NameAt(at), purpose // the state may have forgotten it
	return s.View.Operations(state).View(one)
}

func (s *Server) skipNodes(ctx context.Context, r *Request, q rollout.SkipRequest) ([]rollout.Skip, error) {
	s.readNewest(ctx, r)
	nodes, err := s.selectNodes(r, q.Select)
	if err != nil {
		return nil, err
	}
	if outcome, repeated := r.State.Outcome(r.ID); repeated && !r.DryRun { // its nodes are skipped by now
		if before, known := s.Store.StateAt(outcome.Revision - 1); known {
			r.State = before
		}
	}
	cluster := s.View.Operations(r.State)
	skip, err := cluster.PlanSkip(nodes, q.Operation, r.Author)
	if err != nil {
		return nil, err
	}
	names := slices.Sorted(maps.Keys(skip.Nodes))
	for _, name := range names {
		one, _ := r.State.Rollout(name)
		one.Waves = [][]string{skip.Nodes[name]}
		if err := r.permitOperation(one); err != nil {
			return nil, err
		}
	}
	after, err := r.State.Apply(fleet.Entry{Command: skip, At: cluster.Now}, r.State.Revision()+1)
	if err != nil {
		return nil, err
	}
	done, err := s.Change(ctx, r, skip)
	if err != nil {
		return nil, err
	}
	if committed, known := s.Store.StateAt(done.Revision); known && !r.DryRun {
		after = committed
	}
	cluster.State = after
	skips := make([]rollout.Skip, len(names))
	for i, name := range names {
		one, _ := after.Rollout(name)
		var commands []fleet.Command
		if skips[i], commands = cluster.AfterSkip(one, skip.Nodes[name]); r.DryRun {
			continue
		}
		if err := s.returnNodes(ctx, r, "skip in rollout "+name, after.Revision(), commands); err != nil {
			return nil, fmt.Errorf("the nodes are skipped, but some still get %s at their next boot: %w; "+
				"samara rollout status %s", one.Describe(), err, name)
		}
	}
	return skips, nil
}

func (s *Server) listMaintenance(_ context.Context, r *Request, _ None) ([]fleet.Maintenance, error) {
	all := s.View.Maintenances(r.State)
	return slices.DeleteFunc(all, func(m fleet.Maintenance) bool { return !r.Limit.Has(r.State, m.Node) }), nil
}

func (s *Server) listBurnIns(_ context.Context, r *Request, _ None) (_ []rollout.BurnInView, err error) {
	var nodes []string
	if query := r.URL.Query(); query.Has(selectParam) {
		nodes, err = s.selectNodes(r, query.Get(selectParam))
	} else {
		nodes = r.ownNodes()
	}
	return rollout.BurnIns(r.State, nodes, s.View.Latest(), s.Now()), err
}

// Operations returns all rollouts and other operations, the latest first. With a name, it returns at most that one.
func (c *Client) Operations(ctx context.Context, name string) ([]RolloutView, error) {
	query := url.Values{}
	if name != "" {
		query.Set(nameParam, name)
	}
	return read(ctx, c, listOperations, query)
}

// StartOperation begins an operation that is no rollout. With o.DryRun it returns the plan alone.
func (c *Client) StartOperation(ctx context.Context, r OperationRequest, o ChangeOptions) (RolloutView, error) {
	return change(ctx, c, startOperation, r, o)
}

// SkipNodes takes nodes out of unfinished operations.
func (c *Client) SkipNodes(ctx context.Context, r rollout.SkipRequest, o ChangeOptions) ([]rollout.Skip, error) {
	return change(ctx, c, skipNodes, r, o)
}

// Maintenance returns the nodes in maintenance.
func (c *Client) Maintenance(ctx context.Context) ([]fleet.Maintenance, error) {
	return read(ctx, c, listMaintenance, nil)
}

// BurnIns returns the burn-ins of the selected nodes, or with "" of all.
func (c *Client) BurnIns(ctx context.Context, selection string) ([]rollout.BurnInView, error) {
	query := url.Values{}
	if selection != "" {
		query.Set(selectParam, selection)
	}
	return read(ctx, c, listBurnIns, query)
}
