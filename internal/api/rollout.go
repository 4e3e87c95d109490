package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/harm"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/swarm/delta"
)

var (
	ListRollouts = Endpoint[None, []RolloutView]{route: "GET /v1/rollouts", allow: viewers, scoped: true,
		reads: consistentRead,
		doc:   "All rollouts, the latest first."}
	StartRollout = Endpoint[rollout.RolloutRequest, RolloutView]{route: "POST /v1/rollouts", allow: operators,
		changes: true,
		doc:     "Move nodes to an image version or a revision in waves. A dry run returns the waves."}
	SetRollout = Endpoint[RolloutChange, RolloutView]{route: "POST /v1/rollouts/{rollout}", allow: technicians,
		scoped: true, changes: true,
		doc: "Pause, resume or abort a rollout or an operation. An abort returns the nodes that never ran its target."}
	PromoteRollout = Endpoint[None, Change]{
		route: "POST /v1/rollouts/{rollout}/promote", allow: operators, changes: true,
		doc: "Make the image of a rollout that is done the current version, and remove the pins of its nodes.",
	}
	ReportRollout = Endpoint[None, rollout.RolloutReport]{route: "GET /v1/rollouts/{rollout}/report", allow: viewers,
		scoped: true, reads: consistentRead,
		doc: "The report of a rollout or an operation, also of one that only the list of reports still has."}
	ListReports = Endpoint[None, []rollout.ListedOperation]{route: "GET /v1/reports", allow: viewers, scoped: true,
		reads: consistentRead,
		doc:   "The rollouts and other operations whose reports are frozen, the one that ended last first."}
	HoldNodes = Endpoint[HoldRequest, HoldResult]{route: "POST /v1/nodes/hold", allow: operators, changes: true,
		doc: "Hold nodes at the present configuration until a rollout moves them, or end that."}
)

// A RolloutHandler serves rollouts, holds and prefetches. It also pauses, resumes and aborts other operations.
type RolloutHandler struct {
	Store              Store
	Changer            *Changer
	View               *monitor.View
	Events             *events.Log
	ImageMap           func(old, next fleet.Digest) *delta.Map     // see SumsHandler
	SoftRebootObstacle func(root fleet.Digest, legacy bool) string // see rollout.Cluster
}

// Routes implements Handler.
func (h RolloutHandler) Routes() []Route {
	return []Route{
		ListRollouts.Bind(h.listRollouts),
		StartRollout.Bind(h.startRollout),
		SetRollout.Bind(h.setRollout),
		PromoteRollout.Bind(h.promoteRollout),
		ReportRollout.Bind(h.reportRollout),
		ListReports.Bind(h.listReports),
		HoldNodes.Bind(h.holdNodes),
		PrefetchImage.Bind(h.prefetchImage),
	}
}

// A HoldRequest holds nodes at the present configuration, or ends that.
type HoldRequest struct {
	Select string `json:"select"` // nodes, as in package selection
	Hold   bool   `json:"hold"`
}

// A HoldResult is the nodes that a HoldRequest has held or let go.
type HoldResult struct {
	fleet.HoldNodes
	Harms []fleet.Harm `json:"harms,omitempty"` // as in Change
}

// A RolloutChange is the state that a rollout is to have.
type RolloutChange struct {
	State fleet.RolloutState `json:"state"` // running, paused or aborted

	Force bool `json:"force,omitempty"` // abort although the firmware of nodes is being updated
}

// A RolloutView is a message of package rollout.
type RolloutView = rollout.RolloutView

// described returns a view for an answer. Only a report has the stage of each node, and the evidence of a repair.
func described(v RolloutView) RolloutView {
	v.Description = rollout.Describe(v)
	v.Progress, v.LeftOut, v.Evidence = nil, nil, ""
	return v
}

func rolloutNamed(state fleet.State, name string) (fleet.Rollout, error) {
	r, ok := rollout.Find(state, name)
	if !ok {
		return r, fmt.Errorf("rollout or operation %s: %w; samara operation list shows all", name, fleet.ErrNotFound)
	}
	return r, nil
}

func (h RolloutHandler) startRollout(ctx context.Context, r *Request, q rollout.RolloutRequest) (RolloutView, error) {
	if err := h.Changer.checkCanFollow(r); err != nil {
		return RolloutView{}, err
	}
	cluster := h.View.Operations(r.State)
	cluster.SoftRebootObstacle, cluster.Difference = h.SoftRebootObstacle, h.difference
	defer patience.Step(ctx, "plan the rollout")()
	plan, leftOut, err := h.planRollout(r, cluster, q)
	if err == nil && len(plan.Waves) == 0 {
		return described(RolloutView{Rollout: plan}), nil
	}
	if err == nil && !r.DryRun {
		err = q.CheckShown(plan)
	}
	var warnings []string
	if err == nil {
		warnings, err = h.Changer.checker(r, precheck.Options{}).CheckRollout(ctx, r.State, plan)
	}
	harms, err := harm.Split(err)
	if err == nil {
		toJobs, accepted := cluster.JobHarms(plan, r.Accepts)
		harms, plan.MayEndJobs = append(harms, toJobs...), accepted
		err = r.refuseHarms(harms...)
	}
	if old, _ := r.State.Rollout(plan.Name); err == nil && !r.DryRun && rollout.AwaitsResult(r.State, old) {
		then, boots := cluster.AtEnd(old, h.View.Boots) // the start replaces it, before the leader has its turn
		_, err = h.Store.Propose(ctx, fleet.Entry{Command: then.Freeze(old, boots), At: cluster.Now, Author: r.Author})
	}
	var started Change
	if err == nil {
		if started, err = h.Changer.Change(ctx, r, fleet.StartRollout{Rollout: plan}); plan.Promote {
			warnings = append(warnings, rollout.PromotionWarnings(r.State, plan)...)
		}
		if plan.Promote || plan.MayEndJobs != nil { // both may raise the format
			warnings = append(warnings, started.Warnings...)
		}
	}
	if err != nil {
		return RolloutView{}, err
	}
	if !r.DryRun {
		plan, _ = h.Changer.stateWith(r, fleet.StartRollout{Rollout: plan}, started.Revision).Rollout(plan.Name)
	}
	view := cluster.View(plan)
	losses := precheck.RolloutLosses(ctx, h.View.Disks(), cluster, plan)
	view.Warnings = slices.Concat(view.Warnings, losses, warnings, leftOut, cluster.PendingBIOS(plan),
		cluster.Undrainable(plan), cluster.Forecast(plan))
	view.Harms, view.Downloads = harms, cluster.Downloads(plan)
	if q.Method == "" || q.Method == fleet.MethodSoftReboot {
		view.Obstacles = cluster.Obstacles(plan.Image, slices.Concat(plan.Waves...))
	}
	view.Peak = rollout.PeakLoad(plan, r.State, view.Downloads...)
	view = described(view)
	if r.DryRun {
		view.Description.Command = q.Command(r.Message())
		view.Description.Request = new(q.Confirmed(plan))
	}
	return view, nil
}

// difference implements rollout.Cluster.Difference.
func (h RolloutHandler) difference(old, next fleet.Blob) int64 {
	if m := h.ImageMap(old.Digest, next.Digest); m != nil {
		return m.Missing()
	}
	return next.Size
}

// planRollout returns the plan for a request, and warnings about the nodes that it leaves out.
func (h RolloutHandler) planRollout(
	r *Request, c rollout.Cluster, q rollout.RolloutRequest,
) (fleet.Rollout, []string, error) {
	selectNodes := func(text string) ([]string, error) { return r.selectNodes(text) }
	if q.IsUpdate() {
		return c.PlanUpdate(q, selectNodes)
	}
	plan, err := c.Plan(q, selectNodes)
	if err != nil {
		return plan, nil, err
	}
	selected, err := selectNodes(q.Select)
	return plan, c.LeftOut(selected), err
}

func (h RolloutHandler) holdNodes(ctx context.Context, r *Request, q HoldRequest) (HoldResult, error) {
	names, err := r.selectNodes(q.Select)
	if err == nil && q.Hold { // no rollout would end their holds
		names, err = rollout.WithoutLocalBoot(r.State, names)
	}
	if err != nil {
		return HoldResult{}, err
	}
	c := fleet.HoldNodes{Names: names, Hold: q.Hold}
	done, err := h.Changer.Change(ctx, r, c)
	return HoldResult{c, done.Harms}, err
}

func (h RolloutHandler) setRollout(ctx context.Context, r *Request, c RolloutChange) (RolloutView, error) {
	set := fleet.SetRollout{Name: r.PathValue("rollout"), State: c.State}
	before, _ := rollout.Find(r.State, set.Name)
	if err := r.permitOperation(before); err != nil {
		return RolloutView{}, err
	}
	if rollout.KindOf(before).IsClusterWide && c.State == fleet.RolloutRunning {
		set.Epoch = h.View.Epoch()
	}
	set.Force = c.Force && before.Update.IsFirmware() // otherwise it would only raise the cluster's format
	var warnings []string
	if c.State == fleet.RolloutRunning && len(r.Accepts) > 0 { // a resume needs no acceptance, since it waits without one
		cluster := h.View.Operations(r.State)
		_, set.MayEndJobs = cluster.JobHarms(before, r.Accepts)
		var err error
		if warnings, err = cluster.CheckEndJobs(before, r.Accepts); err != nil {
			return RolloutView{}, err
		}
	}
	done, err := h.Changer.Change(ctx, r, set)
	if err != nil {
		return RolloutView{}, err
	}
	cluster := h.View.Operations(h.Store.State())
	if c.State != fleet.RolloutAborted { // what follows an abort needs the true state
		cluster.State = h.Changer.stateWith(r, set, done.Revision)
	}
	if _, known := rollout.Find(cluster.State, set.Name); !known && !r.DryRun {
		return RolloutView{}, fmt.Errorf("%w: %s is %s now, but this controller lags and does not know it; "+
			"repeat the command with --server and another controller", fleet.ErrConflict, set.Name, c.State)
	}
	if r.DryRun {
		entry := fleet.Entry{Command: set, At: cluster.Now, Author: r.Author}
		if cluster.State, err = r.State.Apply(entry, r.State.Revision()+1); err != nil {
			return RolloutView{}, err
		}
	}
	one, err := rolloutNamed(cluster.State, set.Name)
	if err == nil && c.State == fleet.RolloutAborted && !one.State.Ended() { // its disk is full, for example
		err = fmt.Errorf("%w: rollout %s is aborted, but this controller lags and cannot return its nodes; "+
			"repeat samara rollout abort %[2]s with --server and another controller", fleet.ErrConflict, set.Name)
	}
	view := cluster.View(one)
	if err != nil || one.State != fleet.RolloutAborted {
		view.Warnings = slices.Concat(view.Warnings, warnings, done.Warnings)
		return described(view), err
	}
	abort, commands := cluster.Abort(one)
	view.Abort = &abort
	if !r.DryRun {
		err := h.Changer.returnNodes(ctx, r, "abort of rollout "+set.Name, cluster.State.Revision(), commands)
		if err != nil {
			return view, fmt.Errorf("rollout %s is aborted, but nodes that never ran %s still get it: %w; "+
				"repeat samara rollout abort %[1]s", set.Name, abort.Target.Describe(), err)
		}
	}
	return described(view), nil
}

// returnNodes commits the commands that follow an abort or a skip, unless the configuration has changed since a
// revision.
func (ch *Changer) returnNodes(
	ctx context.Context, r *Request, message string, since fleet.Revision, commands []fleet.Command,
) error {
	for _, c := range commands {
		entry := fleet.Entry{Command: c, At: r.now().UTC(), Author: r.Author, Message: message}
		_, isStep := c.(fleet.StepRollout)
		if !isStep {
			entry.If = []fleet.Condition{{Revision: since}}
		}
		rev, err := ch.Store.Propose(ctx, entry)
		if err != nil && (!isStep || !errors.Is(err, fleet.ErrConflict)) { // the leader may have made the step
			return err
		}
		since, r.Revision = max(since, rev), max(r.Revision, rev)
	}
	return nil
}

func (h RolloutHandler) promoteRollout(ctx context.Context, r *Request, _ None) (Change, error) {
	r.readNewest(ctx)
	one, _ := r.State.Rollout(r.PathValue("rollout")) // the change refuses one that does not exist
	warnings := rollout.PromotionWarnings(r.State, one)
	done, err := h.Changer.Change(ctx, r, fleet.PromoteRollout{Name: r.PathValue("rollout")})
	done.Warnings = append(done.Warnings, warnings...)
	return done, err
}

// visibleOperations returns the cluster for answers with operations that may have ended.
func visibleOperations(view *monitor.View, r *Request) rollout.Cluster {
	cluster := view.Operations(r.State)
	cluster.Visible = r.Limit.Set(r.State)
	return cluster
}

func (h RolloutHandler) reportRollout(ctx context.Context, r *Request, _ None) (rollout.RolloutReport, error) {
	name := r.PathValue("rollout")
	one, err := rolloutNamed(r.State, name)
	if err != nil {
		var found bool
		if one, found = rollout.FindForgotten(r.State, name); !found {
			return rollout.RolloutReport{}, fmt.Errorf("%w; for older ones: samara operation list --reports", err)
		}
	}
	report := visibleOperations(h.View, r).Report(one, h.View.Boots)
	own := r.ownViews([]RolloutView{report.RolloutView})
	if len(own) == 0 {
		return rollout.RolloutReport{}, r.errNoneOwn(one.Name)
	}
	report.RolloutView = described(own[0])
	report.Progress, report.LeftOut, report.Steps = own[0].Progress, own[0].LeftOut, h.stepsOf(ctx, one)
	if r.may(operators) { // the evidence has lines of the node's log
		report.Evidence = one.Evidence
	}
	return report, nil
}

func (h RolloutHandler) listReports(_ context.Context, r *Request, _ None) ([]rollout.ListedOperation, error) {
	return visibleOperations(h.View, r).Reports(), nil
}

// stepsOf returns RolloutReport.Steps.
func (h RolloutHandler) stepsOf(ctx context.Context, one fleet.Rollout) (steps []rollout.ReportStep) {
	const most = 200
	nodes := slices.Concat(one.Waves...)
	if len(nodes) != 1 {
		return nil
	}
	filter := events.Filter{
		Nodes: map[string]bool{nodes[0]: true},
		Kinds: []events.Kind{events.KindRepair, events.KindReboot, events.KindPower, events.KindHardware},
		Since: one.Started.Add(-fleet.MaxClockSkew),
	}
	if one.State.Ended() {
		filter.Until = one.Ended.Add(time.Minute)
	}
	page, _ := h.Events.List(ctx, filter, events.Position{}, most) // the report is of use without them
	for _, e := range slices.Backward(page.Events) {
		if e.Subject == one.Noun()+"/"+one.Name {
			steps = append(steps, rollout.ReportStep{At: e.Time, Text: e.Text})
		}
	}
	return steps
}

func (h RolloutHandler) listRollouts(_ context.Context, r *Request, _ None) ([]RolloutView, error) {
	views := r.ownViews(visibleOperations(h.View, r).Views())
	for i, v := range views {
		views[i] = described(v)
	}
	return views, nil
}
