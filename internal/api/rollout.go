package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

var (
	listRollouts = Endpoint[None, []RolloutView]{method: http.MethodGet, pattern: "/v1/rollouts", allow: viewers, reads: consistentRead,
		doc:    "All rollouts, the latest first.",
		scoped: true}
	startRollout = Endpoint[RolloutRequest, RolloutView]{method: http.MethodPost, pattern: "/v1/rollouts", allow: operators, changes: true,
		doc: "Move nodes to an image version or a revision in waves. A dry run returns the waves."}
	setRollout = Endpoint[RolloutChange, RolloutView]{method: http.MethodPost, pattern: "/v1/rollouts/{rollout}",
		allow: technicians, changes: true, scoped: true,
		doc: "Pause, resume or abort a rollout or an operation. An abort returns the nodes that never ran its target."}
	promoteRollout = Endpoint[None, Change]{
		method:  http.MethodPost,
		pattern: "/v1/rollouts/{rollout}/promote",
		allow:   operators,
		changes: true,
		doc:     "Make the image of a rollout that is done the current version, and remove the pins of its nodes.",
	}
	reportRollout = Endpoint[None, RolloutReport]{method: http.MethodGet, pattern: "/v1/rollouts/{rollout}/report", allow: viewers, reads: consistentRead,
		doc:    "A rollout or an operation, and the boots of its nodes.",
		scoped: true}
	holdNodes = Endpoint[HoldRequest, fleet.HoldNodes]{method: http.MethodPost, pattern: "/v1/nodes/hold", allow: operators, changes: true,
		doc: "Hold nodes at the present configuration until a rollout moves them, or end that."}
)

// A HoldRequest holds nodes at the present configuration, or ends that.
type HoldRequest struct {
	Select string `json:"select"` // nodes, as in package selection
	Hold   bool   `json:"hold"`
}

// A RolloutChange is the state that a rollout is to have.
type RolloutChange struct {
	State fleet.RolloutState `json:"state"` // running, paused or aborted

	Force bool `json:"force,omitempty"` // abort although the firmware of nodes is being updated
}

// The messages of package rollout.
type (
	RolloutRequest = rollout.RolloutRequest
	RolloutView    = rollout.RolloutView
	RolloutReport  = rollout.RolloutReport
	RolloutBoot    = rollout.RolloutBoot
)

// described returns a view for an answer. Only a report has the stage of each node, and the evidence of a repair.
func described(v RolloutView) RolloutView {
	v.Description = rollout.Describe(v)
	v.Progress, v.LeftOut, v.Evidence = nil, nil, ""
	return v
}

func rolloutNamed(state fleet.State, name string) (fleet.Rollout, error) {
	r, ok := state.Rollout(name)
	if !ok {
		return r, fmt.Errorf("rollout or operation %s: %w; samara operation list shows all", name, fleet.ErrNotFound)
	}
	return r, nil
}

func (s *Server) startRollout(ctx context.Context, r *Request, q RolloutRequest) (RolloutView, error) {
	if err := s.checkCanFollow(r); err != nil {
		return RolloutView{}, err
	}
	cluster := s.View.Operations(r.State)
	cluster.SoftRebootObstacle, cluster.Difference = s.SoftRebootObstacle, s.difference
	defer patience.Step(ctx, "plan the rollout")()
	plan, leftOut, err := s.planRollout(r, cluster, q)
	if err == nil && len(plan.Waves) == 0 {
		return described(RolloutView{Rollout: plan}), nil
	}
	if err == nil && !r.DryRun {
		err = q.CheckShown(plan)
	}
	var warnings []string
	if err == nil {
		warnings, err = s.checker(r, precheck.Options{}).CheckRollout(ctx, r.State, plan)
	}
	var started Change
	if err == nil {
		if started, err = s.Change(ctx, r, fleet.StartRollout{Rollout: plan}); plan.Promote {
			warnings = slices.Concat(warnings, rollout.PromotionWarnings(r.State, plan), started.Warnings)
		}
	}
	if err != nil {
		return RolloutView{}, err
	}
	if !r.DryRun {
		plan, _ = s.stateWith(r, fleet.StartRollout{Rollout: plan}, started.Revision).Rollout(plan.Name)
	}
	view := cluster.View(plan)
	losses := precheck.RolloutLosses(ctx, s.View.Disks(), cluster, plan)
	view.Warnings = slices.Concat(view.Warnings, losses, warnings, leftOut, cluster.PendingBIOS(plan),
		cluster.Forecast(plan))
	view.Downloads = cluster.Downloads(plan)
	if q.Method == "" || q.Method == fleet.MethodSoftReboot {
		view.Obstacles = cluster.Obstacles(plan.Image, slices.Concat(plan.Waves...))
	}
	view.Peak = rollout.PeakLoad(plan, r.State, view.Downloads...)
	view = described(view)
	if r.DryRun {
		view.Description.Command = q.Command(r.URL.Query().Get(whyParam))
		view.Description.Request = new(q.Confirmed(plan))
	}
	return view, nil
}

// planRollout returns the plan for a request, and warnings about the nodes that it leaves out.
func (s *Server) planRollout(r *Request, c rollout.Cluster, q RolloutRequest) (fleet.Rollout, []string, error) {
	selectNodes := func(text string) ([]string, error) { return s.selectNodes(r, text) }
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

func (s *Server) holdNodes(ctx context.Context, r *Request, q HoldRequest) (fleet.HoldNodes, error) {
	names, err := s.selectNodes(r, q.Select)
	c := fleet.HoldNodes{Names: names, Hold: q.Hold}
	if err == nil {
		_, err = s.Change(ctx, r, c)
	}
	return c, err
}

func (s *Server) setRollout(ctx context.Context, r *Request, c RolloutChange) (RolloutView, error) {
	set := fleet.SetRollout{Name: r.PathValue("rollout"), State: c.State}
	before, _ := r.State.Rollout(set.Name)
	if err := r.permitOperation(before); err != nil {
		return RolloutView{}, err
	}
	if rollout.KindOf(before).IsClusterWide && c.State == fleet.RolloutRunning {
		set.Epoch = s.View.Epoch()
	}
	set.Force = c.Force && before.Update.IsFirmware() // otherwise it would only raise the cluster's format
	done, err := s.Change(ctx, r, set)
	if err != nil {
		return RolloutView{}, err
	}
	state := s.Store.State()
	if c.State != fleet.RolloutAborted { // what follows an abort needs the true state
		state = s.stateWith(r, set, done.Revision)
	}
	if _, known := state.Rollout(set.Name); !known && !r.DryRun {
		return RolloutView{}, fmt.Errorf("%w: %s is %s now, but this controller lags and does not know it; "+
			"repeat the command with --server and another controller", fleet.ErrConflict, set.Name, c.State)
	}
	cluster := s.View.Operations(state)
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
	if err != nil || one.State != fleet.RolloutAborted {
		return described(cluster.View(one)), err
	}
	view := cluster.View(one)
	abort, commands := cluster.Abort(one)
	view.Abort = &abort
	if !r.DryRun {
		if err := s.returnNodes(ctx, r, "abort of rollout "+set.Name, cluster.State.Revision(), commands); err != nil {
			return view, fmt.Errorf("rollout %s is aborted, but nodes that never ran %s still get it: %w; "+
				"repeat samara rollout abort %[1]s", set.Name, abort.Target.Describe(), err)
		}
	}
	return described(view), nil
}

// returnNodes commits the commands that follow an abort or a skip, unless the configuration has changed since a
// revision.
func (s *Server) returnNodes(
	ctx context.Context, r *Request, message string, since fleet.Revision, commands []fleet.Command,
) error {
	for _, c := range commands {
		entry := fleet.Entry{Command: c, At: s.Now().UTC(), Author: r.Author, Message: message}
		_, isStep := c.(fleet.StepRollout)
		if !isStep {
			entry.If = []fleet.Condition{{Revision: since}}
		}
		rev, err := s.Store.Propose(ctx, entry)
		if err != nil && (!isStep || !errors.Is(err, fleet.ErrConflict)) { // the leader may have made the step
			return err
		}
		since, r.Revision = max(since, rev), max(r.Revision, rev)
	}
	return nil
}

func (s *Server) promoteRollout(ctx context.Context, r *Request, _ None) (Change, error) {
	s.readNewest(ctx, r)
	one, _ := r.State.Rollout(r.PathValue("rollout")) // the change refuses one that does not exist
	warnings := rollout.PromotionWarnings(r.State, one)
	done, err := s.Change(ctx, r, fleet.PromoteRollout{Name: r.PathValue("rollout")})
	done.Warnings = append(done.Warnings, warnings...)
	return done, err
}

func (s *Server) reportRollout(ctx context.Context, r *Request, _ None) (RolloutReport, error) {
	one, err := rolloutNamed(r.State, r.PathValue("rollout"))
	if err != nil {
		return RolloutReport{}, err
	}
	report := s.View.Operations(r.State).Report(one, s.View.Boots)
	if len(r.ownViews([]RolloutView{report.RolloutView})) == 0 {
		return RolloutReport{}, r.errNoneOwn(one.Name)
	}
	report.RolloutView = described(report.RolloutView)
	report.Progress, report.LeftOut, report.Steps = one.Progress, one.LeftOut, s.stepsOf(ctx, one)
	if r.may(operators) { // the evidence has lines of the node's log
		report.Evidence = one.Evidence
	}
	return report, nil
}

// stepsOf returns RolloutReport.Steps.
func (s *Server) stepsOf(ctx context.Context, one fleet.Rollout) (steps []rollout.ReportStep) {
	const most = 200
	nodes := slices.Concat(one.Waves...)
	if len(nodes) != 1 || s.Events == nil {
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
	page, _ := s.Events.List(ctx, filter, events.Position{}, most) // the report is of use without them
	for _, e := range slices.Backward(page.Events) {
		if e.Subject == one.Noun()+"/"+one.Name {
			steps = append(steps, rollout.ReportStep{At: e.Time, Text: e.Text})
		}
	}
	return steps
}

func (s *Server) listRollouts(_ context.Context, r *Request, _ None) ([]RolloutView, error) {
	views := r.ownViews(s.View.Operations(r.State).Views())
	for i, v := range views {
		views[i] = described(v)
	}
	return views, nil
}

// HoldNodes holds nodes at the present configuration, or ends that, and returns their names.
func (c *Client) HoldNodes(ctx context.Context, r HoldRequest, o ChangeOptions) (fleet.HoldNodes, error) {
	return change(ctx, c, holdNodes, r, o)
}

// Rollouts returns all rollouts, the latest first.
func (c *Client) Rollouts(ctx context.Context) ([]RolloutView, error) {
	return read(ctx, c, listRollouts, nil)
}

// RolloutReport returns how the nodes of a rollout booted.
func (c *Client) RolloutReport(ctx context.Context, name string) (RolloutReport, error) {
	return read(ctx, c, reportRollout, nil, name)
}

// StartRollout begins a rollout. With o.DryRun it returns the waves alone.
func (c *Client) StartRollout(ctx context.Context, r RolloutRequest, o ChangeOptions) (RolloutView, error) {
	return change(ctx, c, startRollout, r, o)
}

// PromoteRollout makes the image of a rollout that is done the current version, and removes the pins of its nodes.
func (c *Client) PromoteRollout(ctx context.Context, name string, o ChangeOptions) (Change, error) {
	return change(ctx, c, promoteRollout, None{}, o, name)
}

// SetRollout pauses, resumes or aborts a rollout.
func (c *Client) SetRollout(ctx context.Context, name string, state fleet.RolloutState, o ChangeOptions) (RolloutView, error) {
	return c.ChangeRollout(ctx, name, RolloutChange{State: state}, o)
}

// ChangeRollout is SetRollout with all fields of the request.
func (c *Client) ChangeRollout(
	ctx context.Context, name string, r RolloutChange, o ChangeOptions,
) (RolloutView, error) {
	return change(ctx, c, setRollout, r, o, name)
}
