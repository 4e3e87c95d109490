package api

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/monitor"
)

// Operations are paused, resumed, aborted and reported by the routes of rollouts.

var nameParam = textParameter("name", "only the operation with this name")

var (
	listOperations = Endpoint[None, []RolloutView]{
		route: "GET /v1/operations", allow: viewers, scoped: true, reads: consistentRead, query: []Parameter{nameParam},
		doc: "All rollouts and other operations, the latest first.",
	}
	StartOperation = Endpoint[OperationRequest, RolloutView]{
		route: "POST /v1/operations", allow: technicians, scoped: true, changes: true, limit: maxNodeList,
		doc: "Start a maintenance or its end, ordered power, or a burn-in. A dry run returns the plan.",
	}
	SkipNodes = Endpoint[rollout.SkipRequest, []rollout.Skip]{
		route: "POST /v1/operations/skip", allow: technicians, scoped: true, changes: true, limit: maxNodeList,
		doc: "Take nodes out of unfinished rollouts and other operations, which go on with their other nodes.",
	}
	ListMaintenance = Endpoint[None, []fleet.Maintenance]{
		route: "GET /v1/maintenance", allow: viewers, scoped: true, reads: consistentRead,
		doc: "The nodes in maintenance.",
	}
	ListBurnIns = Endpoint[None, []rollout.BurnInView]{
		route: "GET /v1/burn-ins", allow: viewers, scoped: true, reads: consistentRead, query: []Parameter{selectParam},
		doc: "The burn-ins of the machines of nodes.",
	}
)

// An OperationHandler starts and lists the operations that are no rollouts, and skips nodes.
type OperationHandler struct {
	Store   Store
	Changer *Changer
	View    *monitor.View
}

// Routes implements Handler.
func (h OperationHandler) Routes() []Route {
	return []Route{
		listOperations.Bind(h.listOperations),
		StartOperation.Bind(h.startOperation),
		SkipNodes.Bind(h.skipNodes),
		ListMaintenance.Bind(h.listMaintenance),
		ListBurnIns.Bind(h.listBurnIns),
	}
}

// An OperationRequest is a message of package rollout.
type OperationRequest = rollout.OperationRequest

func (h OperationHandler) listOperations(_ context.Context, r *Request, _ None) ([]RolloutView, error) {
	name := r.Param(nameParam)
	views := visibleOperations(h.View, r).ViewsOf(func(one fleet.Rollout) bool { return name == "" || one.Name == name })
	views = r.ownViews(views)
	for i, v := range views {
		views[i] = described(v)
	}
	return views, nil
}

func (h OperationHandler) startOperation(ctx context.Context, r *Request, q OperationRequest) (RolloutView, error) {
	if err := r.permitOperation(fleet.Rollout{Purpose: q.Purpose}); err != nil { // selectNodes checks its nodes
		return RolloutView{}, err
	}
	isNewest := r.readNewest(ctx)
	defer patience.Step(ctx, "plan the operation")()
	if outcome, repeated := r.State.Outcome(r.ID); repeated && !r.DryRun { // its plan would now be another one
		return described(h.startedOperation(r.State, q.Purpose, outcome.Revision)), outcome.Err()
	}
	if err := h.Changer.checkCanFollow(r); err != nil {
		return RolloutView{}, err
	}
	cluster := h.View.Operations(r.State)
	q.Message = r.Message()
	plan, warnings, err := cluster.PlanOperation(q, func(text string) ([]string, error) { return r.selectNodes(text) })
	if err != nil {
		return RolloutView{}, err
	}
	harms, accepted := cluster.JobHarms(plan, r.Accepts)
	if err := r.refuseHarms(harms...); err != nil {
		return RolloutView{}, err
	}
	plan.MayEndJobs, harms = accepted, append(harms, cluster.HarmsWithoutDrain(plan)...)
	if other, suffices := cluster.InTheWayOf(plan); suffices && isNewest && !r.DryRun {
		return described(cluster.View(other)), nil
	} else if other.Name != "" {
		if err := h.pauseFor(ctx, r, other.Name, plan); err != nil {
			return RolloutView{}, err
		}
		if !suffices {
			warnings = append(warnings, "this replaces operation "+other.Name)
		}
	}
	started, err := h.Changer.Change(ctx, r, fleet.StartRollout{Rollout: plan})
	if err != nil {
		return RolloutView{}, err
	}
	if accepted != nil { // that may raise the format
		warnings = append(warnings, started.Warnings...)
	}
	if end, ends := cluster.EndOfStop(plan); ends && !r.DryRun {
		if _, err := h.Store.Propose(ctx, r.entry(fleet.StartRollout{Rollout: end})); err != nil {
			warnings = append(warnings, fmt.Sprintf("the cluster still counts as stopped: %v; "+
				"to end that: samara cluster start --no-power", err))
		}
	}
	warnings = append(warnings, cluster.Forecast(plan)...)
	if slices.ContainsFunc(plan.Stages, fleet.Stage.Boots) {
		warnings = append(warnings, h.View.Disks().Losses(ctx, r.State, slices.Concat(plan.Waves...))...)
	}
	if !r.DryRun {
		state := h.Changer.stateWith(r, fleet.StartRollout{Rollout: plan}, started.Revision)
		view := h.startedOperation(state, q.Purpose, started.Revision)
		view.Warnings, view.Harms = warnings, harms
		return described(view), nil
	}
	plan.Name = string(plan.Purpose)
	view := cluster.View(plan)
	view.Warnings, view.Harms = warnings, harms
	view = described(view)
	view.Description.Command, view.Description.Operation = q.Command(), new(q.Confirmed(plan))
	return view, nil
}

// pauseFor pauses the operation with a name, since a plan can replace only a paused one. If the plan would be refused
// all the same, it pauses nothing. A dry run pauses it in the state of r alone.
func (h OperationHandler) pauseFor(ctx context.Context, r *Request, name string, plan fleet.Rollout) error {
	pause := r.entry(fleet.SetRollout{Name: name, State: fleet.RolloutPaused})
	paused, err := r.State.Apply(pause, r.State.Revision()+1)
	if err != nil {
		return err
	}
	if r.DryRun {
		r.State = paused
		return nil
	}
	trial := *r
	trial.State, trial.DryRun = paused, true
	if _, err := h.Changer.Change(ctx, &trial, fleet.StartRollout{Rollout: plan}); err != nil {
		return err
	}
	if _, err := h.Store.Propose(ctx, pause); err != nil && !errors.Is(err, fleet.ErrConflict) { // it may have ended
		return err
	}
	r.readNewest(ctx)
	return nil
}

// startedOperation returns the view of the operation that was started at a revision.
func (h OperationHandler) startedOperation(state fleet.State, purpose fleet.Purpose, at fleet.Revision) RolloutView {
	one, _ := rollout.Find(state, purpose.NameAt(at))
	one.Name, one.Purpose = purpose.NameAt(at), purpose // the state may have forgotten it
	cluster := h.View.Operations(h.Store.State())
	cluster.State = state
	return cluster.View(one)
}

func (h OperationHandler) skipNodes(ctx context.Context, r *Request, q rollout.SkipRequest) ([]rollout.Skip, error) {
	r.readNewest(ctx)
	nodes, err := r.selectNodes(q.Select)
	if err != nil {
		return nil, err
	}
	r.rewindIfRepeated()
	cluster := h.View.Operations(r.State)
	skip, err := cluster.PlanSkip(nodes, q.Operation, r.Author)
	if err != nil {
		return nil, err
	}
	names := slices.Sorted(maps.Keys(skip.Nodes))
	for _, name := range names {
		one, _ := rollout.Find(r.State, name)
		one.Waves = [][]string{skip.Nodes[name]}
		if err := r.permitOperation(one); err != nil {
			return nil, err
		}
	}
	after, err := r.State.Apply(fleet.Entry{Command: skip, At: cluster.Now}, r.State.Revision()+1)
	if err != nil {
		return nil, err
	}
	done, err := h.Changer.Change(ctx, r, skip)
	if err != nil {
		return nil, err
	}
	if committed, known := h.Store.StateAt(done.Revision); known && !r.DryRun {
		after = committed
	}
	cluster.State = after
	skips := make([]rollout.Skip, len(names))
	for i, name := range names {
		one, _ := rollout.Find(after, name)
		var commands []fleet.Command
		if skips[i], commands = cluster.AfterSkip(one, skip.Nodes[name]); r.DryRun {
			continue
		}
		if err := h.Changer.returnNodes(ctx, r, "skip in rollout "+name, after.Revision(), commands); err != nil {
			return nil, fmt.Errorf("the nodes are skipped, but some still get %s at their next boot: %w; "+
				"samara rollout status %s", one.Describe(), err, name)
		}
	}
	return skips, nil
}

func (h OperationHandler) listMaintenance(_ context.Context, r *Request, _ None) ([]fleet.Maintenance, error) {
	all := h.View.Maintenances(r.State)
	return slices.DeleteFunc(all, func(m fleet.Maintenance) bool { return !r.Limit.Has(r.State, m.Node) }), nil
}

func (h OperationHandler) listBurnIns(_ context.Context, r *Request, _ None) ([]rollout.BurnInView, error) {
	nodes, err := r.selectedOrOwn()
	return rollout.BurnIns(r.State, nodes, h.View.Latest(), r.now()), err
}

// Operations returns all rollouts and other operations, the latest first. With a name, it returns at most that one.
func (c *Client) Operations(ctx context.Context, name string) ([]RolloutView, error) {
	return listOperations.Query(ctx, c, params{nameParam: name}.query())
}
