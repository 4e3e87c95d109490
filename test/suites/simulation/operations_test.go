package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

// A decision is the truth about the moment at which a leader has proposed something.
type decision struct {
	decided   time.Duration
	calmSince time.Duration // since when controllers, links and messages had been sound
}

func (w *world) decide(at time.Duration) decision {
	if !w.wasUndisturbed(w.now) {
		return decision{at, w.now}
	}
	return decision{at, w.disturbed}
}

// An order is a stage of a machine in the log, or its wave in a rollout without stages.
type order struct {
	fleet.Rollout
	decision
	stage    fleet.Stage
	revision fleet.Revision

	inMaintenance bool          // the machine was out of service already
	wasDead       bool          // so only its BMC can reboot it
	rebooted      time.Duration // when this order has last rebooted it; 0 if it has not
}

func (o *order) String() string { return fmt.Sprintf("%s (%s at %s)", o.Name, o.stage, o.decided) }

// A record is what the log has said about one machine, in true time.
type record struct {
	orders     []*order       // that stop or boot it
	staged     time.Duration  // when it entered its last stage
	taken      fleet.Revision // at which an operation last took it out of service
	released   time.Duration  // when an operation last had it
	maintained time.Duration  // since when it is in maintenance; 0 if it is not
	returned   time.Duration  // when its last maintenance ended

	repairs, repairsBefore int // in all, and before it was last renamed
}

// maintainedUntil returns the last time at which the machine was in maintenance, or 0.
func (r record) maintainedUntil(now time.Duration) time.Duration {
	if r.maintained > 0 {
		return now
	}
	return r.returned
}

// orderIn returns the last order to stop or boot the machine that a state knows of.
func (m *machine) orderIn(state fleet.State) *order {
	for _, o := range slices.Backward(m.orders) {
		if o.revision <= state.Revision() {
			return o
		}
	}
	panic(m.name + " is stopped or booted without a step in the log")
}

// holderOf returns the name of the unfinished operation in which a machine is under way, or "".
func holderOf(state fleet.State, m *machine) string {
	for r := range state.Operations() {
		if !r.State.Ended() && r.Progress[m.name].Stage.UnderWay() {
			return r.Name
		}
	}
	return ""
}

// noteCommit records and checks what an entry has changed.
func (w *world) noteCommit(p proposal, before, after fleet.State) {
	w.checkOutages(p, before, after)
	for r := range after.Operations() {
		if was, _ := before.Rollout(r.Name); was.Revision != r.Revision {
			w.noteState(p, was, r)
			w.noteStages(p, was, r, before, after)
			w.lastStep = w.now
		}
	}
	for _, m := range w.machines {
		m.noteName(before, after)
		m.noteWipe(before, after)
		m.noteFaults(p, before, after)
		switch is := after.InMaintenance(m.name); {
		case is && m.maintained == 0:
			m.maintained = w.now
		case !is && m.maintained > 0:
			m.maintained, m.returned = 0, w.now
		}
		if holderOf(before, m) != "" {
			m.released = w.now
		}
	}
}

// noteState counts the changes of an operation's state, and checks those of a stop or a start of the cluster.
func (w *world) noteState(p proposal, was, r fleet.Rollout) {
	if len(w.waves[r.Name]) < r.Wave() {
		w.waves[r.Name] = append(w.waves[r.Name], w.now)
	}
	switch {
	case was.State == "":
		w.note(r, "started")
		w.noteStart(r)
		if r.Purpose == fleet.PurposeRepair {
			m := w.machine(r.Waves[0][0])
			w.checkRepairBegins(m, r.Name)
			w.checkGPURepair(m, r)
			w.checkLeftToPerson(m, r, p.decided)
			w.provokeDIMM(m)
		}
	case was.State != r.State && r.State == fleet.RolloutRunning:
		w.note(r, "resumed")
	case was.State != r.State:
		w.note(r, string(r.State))
	}
	if r.State == fleet.RolloutDone && r.Target != (fleet.Target{}) {
		w.checkEnd(r, w.log.committed.State())
	}
	if !r.Purpose.IsClusterWide() {
		return
	}
	if r.State == fleet.RolloutRunning && was.State != r.State {
		w.approvals[r.Name] = p
	}
	step, isStep := p.Command.(fleet.StepRollout)
	approval, goesOn := w.approvals[r.Name], step.Begin > 0
	for _, stage := range step.Stages {
		goesOn = goesOn || stage != fleet.StageWaiting
	}
	switch {
	case !isStep:
	case goesOn && approval.decided < w.allOff && w.allOff < p.decided:
		w.fail(outageMisjudged, "%s goes on although all controllers were off at %s", r.Name, w.allOff)
	case !strings.HasPrefix(step.Reason, "all controllers were off"):
	case p.lineage == approval.lineage && approval.acquainted && w.equalsMet < approval.decided:
		w.fail(outageMisjudged, "%s pauses, although some controller has run since %s", r.Name, p.lineage)
	default:
		w.note(r, "paused by an outage")
	}
}

// noteStart records what a person could see who has started an operation.
func (w *world) noteStart(r fleet.Rollout) {
	w.started[r.Name] = w.now
	for _, p := range w.processes() {
		for _, node := range slices.Concat(r.Waves...) {
			if b := p.journal.Present(node); b.Node != "" && b.IsSilent(p.clock.now().Add(time.Second)) {
				w.shownDead[r.Name] = append(w.shownDead[r.Name], node)
			}
		}
	}
}

// noteStages records the new orders of an operation, and checks the stages that its machines have entered.
func (w *world) noteStages(p proposal, was, r fleet.Rollout, before, after fleet.State) {
	var withdrawn []func()
	for i, wave := range r.Waves[:r.Wave()] {
		for _, name := range wave {
			m, old, stage := w.machine(name), was.Progress[name].Stage, r.Progress[name].Stage
			if stage == "" && i >= was.Wave() {
				stage = fleet.StageReboot
			}
			if stage == old || stage == "" {
				continue
			}
			one, inMaintenance := before.Maintenance(name)
			o := &order{Rollout: r, decision: p.decision, stage: stage, revision: r.Revision}
			o.inMaintenance, o.wasDead = inMaintenance && one.Stage == "", !m.up && o.knows(m, m.stopped)
			if stage.Stops() || stage.Boots() {
				m.orders = append(m.orders, o)
			}
			if stage.UnderWay() && old != "" {
				m.staged = w.now
				w.provoke(m, o)
			}
			if stage.UnderWay() && old == fleet.StageWaiting {
				if other := holderOf(before, m); other != "" {
					w.fail(budgetExceeded, "%s takes %s, which %s has", o, name, other)
				}
				if !isOutOfService(before, m) {
					m.taken = r.Revision
					withdrawn = append(withdrawn, func() { w.checkWithdrawal(m, o, after) })
				}
			}
			if omitted, found := r.LeftOut[name]; found {
				w.checkOmission(m, r, omitted.Reason)
			}
			if stage == fleet.StageDone {
				w.checkDone(m, o, old)
			}
			if stage.Ended() {
				w.note(r, "nodes "+string(stage))
			}
		}
	}
	for _, check := range withdrawn {
		check()
	}
}

// A happening is something that is counted for each kind of operation.
type happening struct{ kind, what string }

func (w *world) note(r fleet.Rollout, what string) {
	w.happened[happening{rollout.KindOf(r).Name, what}]++
}

// runningOperations returns those that have neither ended nor paused.
func (w *world) runningOperations() []fleet.Rollout {
	all := slices.Collect(w.log.committed.State().Operations())
	return slices.DeleteFunc(all, func(r fleet.Rollout) bool { return r.State != fleet.RolloutRunning })
}

// cluster returns what a process plans and shows operations by.
func (p *process) cluster() rollout.Cluster { return p.seen.Operations(p.state) }

// waitForPerson reports whether each of some operations says that only a person can help, or waits for one that does.
func (w *world) waitForPerson(running []fleet.Rollout) bool {
	if len(running) == 0 || w.log.leader == nil {
		return len(running) == 0
	}
	c, blocked := w.log.leader.cluster(), map[string]bool{}
	for r := range c.State.Operations() {
		blocked[r.Name] = r.State == fleet.RolloutPaused
	}
	views := c.ViewsOf(func(r fleet.Rollout) bool { return r.State == fleet.RolloutRunning })
	for range views {
		for _, v := range views {
			blocked[v.Name] = v.Stalled != "" || slices.ContainsFunc(v.Waits, func(wait rollout.Wait) bool {
				return w.namesBlocked(wait.Reason, blocked)
			})
		}
	}
	return !slices.ContainsFunc(running, func(r fleet.Rollout) bool { return !blocked[r.Name] })
}

// namesBlocked reports whether a reason names a blocked operation, or a machine that one has.
func (w *world) namesBlocked(reason string, blocked map[string]bool) bool {
	state := w.log.committed.State()
	for word := range strings.FieldsSeq(reason) {
		if blocked[word] {
			return true
		}
		names, _ := hostlist.Expand(word) // most words are no nodes
		isHeld := func(m *machine) bool { return slices.Contains(names, m.name) && blocked[holderOf(state, m)] }
		if slices.ContainsFunc(w.machines, isHeld) {
			return true
		}
	}
	return false
}

// isTrulyBlocked reports whether an operation waits for what it says, once the faults have ended.
func (w *world) isTrulyBlocked(name string) bool {
	state := w.log.committed.State()
	r, _ := rollout.Find(state, name)
	if r.State != fleet.RolloutRunning && r.State != fleet.RolloutScheduled || w.log.leader == nil {
		return false
	}
	reason := w.log.leader.cluster().View(r).Stalled
	if r.State == fleet.RolloutScheduled { // a clock that is ahead may find it due
		return reason != "" || w.hasWrongClock()
	}
	down := func(profile string) int {
		isDown := func(m *machine) bool { return m.has(profile) && (!m.isReady() || isOutOfService(state, m)) }
		return len(w.machinesWith(isDown))
	}
	isSpent := func(profile string) bool {
		return w.site.budgets[profile] > 0 && down(profile) >= w.site.budgets[profile]
	}
	switch {
	case strings.Contains(reason, "down at once"):
		return isSpent(strings.Fields(reason)[1])
	case strings.Contains(reason, "must be ready first"):
		return down(storage) > min(w.site.budgets[storage], storageMachines-1)
	case strings.Contains(reason, "must be off first"):
		cannotStop := func(m *machine) bool { return m.powered && r.Failed[m.name] != "" }
		lacksBudget := r.Purpose != fleet.PurposeClusterStop && (isSpent(compute) || isSpent(everything))
		return lacksBudget || slices.ContainsFunc(w.machines, cannotStop)
	case strings.HasPrefix(reason, "no report from"):
		return slices.ContainsFunc(w.machines, func(m *machine) bool {
			return m.drains && !m.scheduled && m.powered && !m.up && !r.Progress[m.name].Stage.Ended()
		})
	case strings.HasPrefix(reason, "nothing can drain"):
		return slices.ContainsFunc(w.machines, func(m *machine) bool {
			isUnknown := m.oldAgent && m.up || m.powered && !m.up
			return m.lacksDrain() && isUnknown && r.Concerns(m.name) && !slices.Contains(r.MayEndJobs, m.name)
		})
	case strings.HasPrefix(reason, "repairs have stopped"):
		return w.hasOutbreak()
	}
	return false
}

// hasOutbreak reports whether several machines are broken, so that repairs may have stopped.
func (w *world) hasOutbreak() bool {
	return len(w.machinesWith(func(m *machine) bool {
		one, _ := w.log.committed.State().Maintenance(m.name)
		return one.Unrepaired || !m.isReady() && !m.present().isKnownOff()
	})) > 1
}
