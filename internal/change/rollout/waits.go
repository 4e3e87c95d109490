package rollout

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// This file finds out which nodes an operation waits for, and why.

// A Wait is the nodes that an operation waits for, or has left out, for the same reason.
type Wait struct {
	Nodes  []string `json:"nodes"`
	Reason string   `json:"reason"`
}

// addStages adds to a view how far its nodes are with their stages.
func (c Cluster) addStages(view *RolloutView) {
	r, kind := view.Rollout, KindOf(view.Rollout)
	l := sync.OnceValue(c.limits)
	if !r.State.Ended() && logsStages(c.State, r) {
		view.Limits = l().describeFor(r)
	}
	explained := setOf(slices.Concat(view.Busy, view.Awaited, view.Off))
	reasons := explainer{Cluster: c, one: r, limits: l, resolve: c.State.Resolver(), texts: map[obstacle]string{}}
	reasons.scheduled, reasons.maySettle = map[string]scheduler.Wait{}, sync.OnceValue(c.wasInterrupted)
	for _, w := range c.SchedulerWaits {
		for _, node := range w.Nodes {
			reasons.scheduled[node] = w
		}
	}
	waits := map[string][]string{}
	for i, wave := range r.Waves[:r.Wave()] {
		for _, node := range wave {
			switch stage := r.Progress[node].Stage; {
			case stage == fleet.StageDone && !kind.takesAnyBoot && r.Failed[node] == "":
				view.Ready[i]++
			case stage == fleet.StageSkipped && !explained[node]:
				view.Skipped = append(view.Skipped, node)
			case stage.Ended() || r.Failed[node] != "" || !IsActive(r):
			case stage.UnderWay(), r.State == fleet.RolloutRunning && !explained[node],
				stage == fleet.StageWaiting && (len(r.Undoes) > 0 || r.Progress[node].Moves): // see skipIfAway
				if reason := ruleOf(stage).explain(&reasons, node, i); reason != "" {
					waits[reason] = append(waits[reason], node)
				}
				if reasons.lasting != "" && (reasons.last == reasons.lasting || reasons.scheduled[node].Obstacle != "") {
					view.StalledNodes = append(view.StalledNodes, node)
				}
				reasons.last = ""
			}
		}
	}
	view.Waits = byReason(waits)
	c.addJobs(view)
	if r.State == fleet.RolloutRunning {
		view.Stalled = cmp.Or(r.Obstacle, reasons.lasting)
	} else {
		view.Stalled = c.whyNotBegun(r)
	}
}

func byReason(nodes map[string][]string) (groups []Wait) {
	for _, reason := range slices.Sorted(maps.Keys(nodes)) {
		groups = append(groups, Wait{Nodes: nodes[reason], Reason: reason})
	}
	return groups
}

// An explainer finds the reasons of the Waits of one operation.
type explainer struct {
	Cluster
	one       fleet.Rollout
	limits    func() *limits
	maySettle func() bool // see wasInterrupted
	resolve   func(string) (fleet.Node, bool)

	scheduled map[string]scheduler.Wait // Cluster.SchedulerWaits, by node

	texts   map[obstacle]string
	lasting string // the first of them that only a person can remove
	last    string // the one that was explained last
}

// because returns a stageRule.explain that is always the same.
func because(text string) func(*explainer, string, int) string {
	return func(*explainer, string, int) string { return text }
}

func (e *explainer) whyImplicit(node string, wave int) string {
	n, _ := e.resolve(node)
	b := e.Latest[node]
	isBack := e.State.Updated(e.one, wave, b) && b.Reached(fleet.PhaseReady)
	switch {
	case wave < e.one.Wave()-1 || isBack || e.State.LeavesOut(e.one, n):
		return ""
	case e.one.Method == fleet.MethodRefresh:
		return "refreshing files"
	}
	return e.whyRebooting(node, wave)
}

func (e *explainer) whyWaiting(node string, _ int) string {
	return cmp.Or(e.obstacleAfter(node), "next in line")
}

// wasInterrupted estimates Cluster.Settling, which only the leader has, from the times in the log.
func (c Cluster) wasInterrupted() bool {
	isRecent := func(at time.Time) bool { return c.Now.Sub(at).Abs() < SettleTime }
	for one := range c.State.Operations() {
		if isRecent(one.Ended) && LastInterruption(one) == one.Revision {
			return true
		}
		for node, o := range one.LeftOut {
			if o.Interrupted != 0 && isRecent(one.Progress[node].Since) {
				return true
			}
		}
	}
	return false
}

func (e *explainer) whyStarting(node string, _ int) string {
	if e.Latest[node].ShuttingDown {
		return "shutting down"
	}
	return e.whyBooting(node, true)
}

func (e *explainer) whyRebooting(node string, wave int) string {
	if !e.State.Updated(e.one, wave, e.Latest[node]) {
		return cmp.Or(e.whyUsed(node), e.whyBooting(node, false))
	}
	return e.whyBooting(node, true)
}

func (e *explainer) whyVerifying(node string, wave int) string {
	if e.Latest[node].IsReady(e.Now) {
		return "reading the change back"
	}
	return e.whyRebooting(node, wave)
}

func (e *explainer) whyReturning(node string, _ int) string {
	lacking := e.explain(e.limits().lacking(node))
	return cmp.Or(lacking, e.scheduled[node].Reason, "the scheduler has not taken them back yet")
}

// whyBooting returns how far a node is with getting ready. isNew is whether its boot is one that the operation wants.
func (e *explainer) whyBooting(node string, isNew bool) string {
	b, p := e.Latest[node], e.one.Progress[node]
	n, _ := e.resolve(node)
	switch alive := nodestate.IsAlive(b, e.Now); {
	case n.BootsLocally():
		return whyUnready(n)
	case isNew && b.Health.BurnIn.Running != "":
		return "running the burn-in check " + b.Health.BurnIn.Running
	case isNew && alive && b.LastFailure() != "":
		return "a step of the boot fails; samara status shows which"
	case isNew && alive || b.Restarting || alive && !b.Reached(fleet.PhaseAgent):
		return "booting"
	case alive:
		return "about to reboot"
	case p.Stage.Boots() && b.LastSeen.Before(p.Since):
		return "the BMC has not confirmed the start yet"
	}
	return "nothing heard of the new boot yet"
}

func (e *explainer) whyDraining(node string, _ int) string {
	e.lasting = cmp.Or(e.lasting, e.scheduled[node].Obstacle)
	text := cmp.Or(e.scheduled[node].Reason, "draining until no job runs there")
	switch b, hasScheduler := e.Latest[node], e.State.SchedulerOfName(node) != ""; {
	case e.whyUsed(node) != "":
		return e.whyUsed(node)
	case KindOf(e.one).automatic && !nodestate.IsUp(b, e.Now):
		text = "draining until the scheduler has lost the node too, and has no job there"
	case e.scheduled[node].Reason != "":
	case nodestate.IsDrained(e.State, node, b, e.Jobs):
		if next := e.obstacleAfter(node); next != "" {
			return "drained, but " + next
		}
		return "drained, and next in line"
	case !nodestate.IsAlive(b, e.Now) && hasScheduler:
		text = "silent, and draining until the scheduler has no job there or the BMC reports that the power is off"
	case !nodestate.IsAlive(b, e.Now):
		text = "silent, and draining until the node reports or its BMC reports that the power is off"
	case hasScheduler && e.Jobs[node].JobCount == 0:
		text = "draining until the scheduler confirms that they are empty"
	case !hasScheduler && nodestate.IsComingUp(b) && b.Health.Withdrawal != fleet.WithdrawalDraining:
		text = "still booting, so the drain command has not run yet"
	}
	if next := e.obstacleAfter(node); next != "" {
		return text + "; after that, " + next
	}
	return text
}

// obstacleAfter returns what keeps a node from the stage after its present one, or "".
func (e *explainer) obstacleAfter(node string) string {
	return cmp.Or(e.explain(e.limits().obstacleAfter(e.one, node)), reasonIf(e.maySettle(), whySettling))
}

// explain returns the text of an obstacle, and notes it if only a person can remove it.
func (e *explainer) explain(o obstacle) string {
	if _, known := e.texts[o]; !known && o.rule != ruleNone {
		text, lasts := e.limits().describe(o)
		e.texts[o] = text
		if lasts {
			e.lasting = cmp.Or(e.lasting, text)
		}
	}
	e.last = e.texts[o]
	return e.last
}

// Forecast returns a warning if a planned operation could not begin now, and only a person could change that.
func (c Cluster) Forecast(plan fleet.Rollout) []string {
	if KindOf(plan).IsRollout && (plan.Method == fleet.MethodRefresh || !hasLimits(c.State, plan)) {
		return nil
	}
	plan.Name = cmp.Or(plan.Name, KindOf(plan).Name)
	begin := fleet.StepRollout{Name: plan.Name, Begin: 1, Staged: true}
	for _, command := range []fleet.Command{fleet.StartRollout{Rollout: plan}, begin} {
		var err error
		if c.State, err = c.State.Apply(fleet.Entry{Command: command, At: c.Now}, c.State.Revision()+1); err != nil {
			return nil // its start is refused with that error
		}
	}
	view := RolloutView{Ready: make([]int, len(plan.Waves))}
	view.Rollout, _ = c.State.Rollout(plan.Name)
	c.addStages(&view)
	if view.Stalled == "" {
		return nil
	}
	return []string{"it will wait, since " + view.Stalled}
}
