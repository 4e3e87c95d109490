package machines

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/repair"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/node/faultrecord"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

const (
	rolloutInterval = time.Second           // between looks at the nodes of a wave
	minRest         = 50 * time.Millisecond // before an earlier look, when an operation starts or BMCs have answered
	proposeTimeout  = 10 * time.Second

	// maxTurns is how many steps of one operation may follow each other at once: a node is done, the next one takes its
	// place, and is switched on.
	maxTurns = 4
)

// A Store is the replicated state: a *raftstore.Store.
type Store interface {
	api.Store
	// Leading waits until this controller leads, and returns a context that ends with its leadership.
	Leading(ctx context.Context) (context.Context, error)
}

// WhileLeading calls lead for each term in which this controller leads, until ctx ends.
func WhileLeading(ctx context.Context, store Store, lead func(term context.Context)) error {
	for {
		term, err := store.Leading(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		lead(term)
	}
}

// Rollouts carries out what package rollout decides for rollouts and all other operations, while this controller leads.
// Set its exported fields before it runs.
type Rollouts struct {
	// MayHaveMissed reports whether reports that nodes have sent to other controllers since a time may be missing here.
	MayHaveMissed func(since time.Time) bool
	Clocks        func() rollout.Clocks
	// Evidence returns lines of text that show how a node is before its repair.
	Evidence   func(ctx context.Context, node string) string
	Hardware   Updater // nil if no rollout has a fleet.Update
	Schedulers map[fleet.Scheduler]scheduler.Scheduler

	log      Store
	view     *monitor.View
	machines *Power
	self     string
	logger   *slog.Logger
	now      func() time.Time
	schedule atomic.Pointer[scheduler.View] // nil unless this controller leads
	upkeep   memo.Last[fleet.Revision, upkeep]

	term
}

// An Updater has the inventory, and carries out the actions of rollouts that switch no machine. It is a *Hardware,
// except in the simulation.
type Updater interface {
	Machine(node string) inventory.Machine
	Update(
		ctx context.Context, one fleet.Rollout, a power.Action, nodes []string,
		veto func(node string) error, finished func(power.Result),
	) bool
}

// A term is what the leader remembers until it leads no more.
type term struct {
	elected   time.Time
	electedAt fleet.Revision   // of the state at that time
	runs      map[string]*run  // of the active operations, by name
	unfit     []fleet.Hardware // hardware that did not come back from a kexec, until the state has it

	interrupted   fleet.Revision // see rollout.LastInterruption
	interruptSeen time.Time

	prefetchRevision fleet.Revision // of the state when followPrefetches last looked
	prefetchLooked   time.Time

	waves  WaveRecorder // the one that every controller has may not have seen the newest state yet
	drains *scheduler.Reconciler

	// These belong to Upkeep.
	broken repair.Watcher
	faults faultrecord.Recorder
}

// A run is an active operation, with the context of its actions.
type run struct {
	*rollout.Run
	begun  time.Time // fleet.Rollout.Begun, as this leader has left or found it
	ctx    context.Context
	cancel context.CancelFunc
}

// NewRollouts returns the Rollouts of the controller self. It also has the orders that machines gets overrule
// operations.
func NewRollouts(store Store, view *monitor.View, machines *Power, self string, logger *slog.Logger) *Rollouts {
	r := &Rollouts{log: store, view: view, machines: machines, self: self, logger: logger, now: machines.env.Now}
	machines.overrule = r.overrule
	return r
}

// Run carries out operations whenever this controller leads, until ctx ends.
func (r *Rollouts) Run(ctx context.Context) error { return WhileLeading(ctx, r.log, r.lead) }

// lead makes the steps that are due until this controller leads no more.
func (r *Rollouts) lead(leading context.Context) {
	var working sync.WaitGroup
	defer r.schedule.Store(nil)
	defer working.Wait()
	r.BeginTerm()
	every := func(interval time.Duration, do func(context.Context)) {
		working.Go(func() {
			for retry.Sleep(leading, interval) == nil {
				do(leading)
			}
		})
	}
	every(rolloutInterval, r.Reconcile)
	every(upkeepInterval, r.Upkeep)
	due := make(chan struct{}, 1)
	stepSoon := func() { retry.Wake(due) }
	working.Go(func() { r.watchStarts(leading, stepSoon) })
	start := func(requests func()) {
		working.Go(func() {
			requests()
			stepSoon() // other nodes may wait only for these answers
		})
	}
	for rest := minRest; retry.Sleep(leading, rest) == nil; {
		began := time.Now()
		r.Step(leading, start)
		rest = min(max(4*time.Since(began), minRest), rolloutInterval)
		select {
		case <-due:
		case <-time.After(rolloutInterval - rest):
		case <-leading.Done():
		}
	}
}

// watchStarts calls started for each state in which an operation has not begun its first wave or awaits its
// result, until ctx ends.
func (r *Rollouts) watchStarts(ctx context.Context, started func()) {
	state, err := r.log.Wait(ctx, 0)
	for ; err == nil; state, err = r.log.Wait(ctx, state.Revision()) {
		for one := range state.Operations() {
			if one.State == fleet.RolloutRunning && one.Wave() == 0 || rollout.AwaitsResult(state, one) {
				started()
			}
		}
	}
}

// BeginTerm forgets what this controller did in earlier terms. Call it when the controller becomes the leader.
func (r *Rollouts) BeginTerm() {
	r.term = term{elected: r.now(), runs: map[string]*run{}, drains: &scheduler.Reconciler{
		Schedulers: r.Schedulers, State: r.log.State, Orders: r.schedulerOrders,
		Present: r.machines.journal.Present, Now: r.now,
	}}
	r.electedAt = r.log.State().Revision()
	r.waves.Journal = r.machines.journal
}

func (r *Rollouts) schedulerOrders(state fleet.State) scheduler.Orders {
	return r.view.OperationsWith(state, r.machines.confirmed()).SchedulerOrders()
}

// Reconcile has schedulers drain and return nodes. It may wait for them, so it runs beside Step.
func (r *Rollouts) Reconcile(leading context.Context) {
	before := r.drains.View().Failures
	if err := r.drains.Step(leading); err != nil && !maps.Equal(r.drains.View().Failures, before) && leading.Err() == nil {
		r.logger.Warn("cannot drain or return nodes, retrying", "err", err)
	}
	r.schedule.Store(new(r.drains.View()))
}

// Scheduled returns what the schedulers have said, while this controller leads. It may be called at any time.
func (r *Rollouts) Scheduled() scheduler.View {
	if view := r.schedule.Load(); view != nil {
		return *view
	}
	return scheduler.View{}
}

// Step does what is due for each operation. leading ends with the term, and start runs a function in the background.
func (r *Rollouts) Step(leading context.Context, start func(func())) {
	r.disableKexec(leading)
	r.followPrefetches(leading)
	r.beginOutages(leading)
	// The oldest comes first, so that it is not starved of a budget.
	byAge := func(a, b fleet.Rollout) int { return a.Started.Compare(b.Started) }
	for _, one := range slices.SortedStableFunc(r.log.State().Operations(), byAge) {
		for turns := 1; r.turn(leading, one.Name, start) && turns < maxTurns; {
			turns++
		}
	}
	r.recordResults(leading)
	for name := range r.runs {
		if _, exists := r.log.State().Rollout(name); !exists {
			r.endRun(name)
		}
	}
}

// turn does what is due for one operation, and reports whether it has committed a step. No action comes before the
// step that allows it.
func (r *Rollouts) turn(leading context.Context, name string, start func(func())) bool {
	state := r.log.State()
	one, _ := state.Rollout(name)
	if !rollout.IsActive(one) || leading.Err() != nil { // requests that ended with the term are no failures
		r.endRun(name)
		return false
	}
	w, known := r.runs[name]
	if !known {
		w = &run{Run: rollout.NewRun(r.elected)}
		w.ctx, w.cancel = context.WithCancel(leading)
		r.runs[name] = w
	}
	if !known || !w.begun.Equal(one.Begun) {
		w.TakeWave(false, r.now())
		w.begun = one.Begun
	}
	r.waves.Record(state)
	c := r.cluster(state)
	due := w.Next(one, c)
	r.unfit = append(r.unfit, rollout.LostByKexec(one.Method, state, c.Latest, due.Switch[api.PowerReboot])...)
	if len(due.Wake) > 0 {
		r.machines.wake(state, due.Wake)
	}
	for _, action := range slices.Sorted(maps.Keys(due.Switch)) {
		start(func() { r.act(w, one, action, due, c.Latest) })
	}
	r.powerOffByAgents(w, one, due, c.Latest)
	if len(due.Look) > 0 {
		start(func() { r.look(w, due.Look) })
	}
	return due.Step != nil && r.commit(leading, w, one, *due.Step, c)
}

// cluster returns a state with all that the leader knows now.
func (r *Rollouts) cluster(state fleet.State) rollout.Cluster {
	for one := range state.Operations() {
		if at := rollout.LastInterruption(one); at > r.interrupted {
			r.interrupted, r.interruptSeen = at, r.now()
		}
	}
	c := r.view.Operations(state)
	c.Latest, c.Scheduled, c.Clocks = r.machines.onlyConfirmed(c.Latest), r.drains.View(), r.Clocks
	c.Settling = r.interrupted != 0 && c.Now.Sub(r.interruptSeen) < rollout.SettleTime
	if r.Hardware != nil {
		c.Machines = r.Hardware.Machine
	}
	return c
}

// commit reports whether it has committed a step of an operation. c is the cluster before that.
func (r *Rollouts) commit(
	leading context.Context, w *run, of fleet.Rollout, step fleet.StepRollout, c rollout.Cluster,
) bool {
	if step.State == fleet.RolloutDone && of.Promote && step.Reason == "" {
		step.Reason = r.whyNotPromoted(leading, of, step, c)
	}
	// The history keeps the reason of a pause, which a resume removes from the rollout.
	if _, ok := r.propose(leading, step, fmt.Sprintf("%.1000s", cmp.Or(step.Reason, "rollout "+step.Name))); !ok {
		return false
	}
	for node, reason := range step.Failed {
		r.logger.Warn("a node of an operation failed", of.Noun(), step.Name, "node", node, "err", reason)
	}
	if step.Begin > 0 {
		one, _ := r.log.State().Rollout(step.Name)
		w.begun = one.Begun
		w.TakeWave(true, r.now())
	}
	r.machines.record.wave(of, c.ByThemselves(of, step))
	return true
}

// whyNotPromoted returns the harm that the promotion in the last step of a rollout would do to other nodes, or "".
func (r *Rollouts) whyNotPromoted(
	ctx context.Context, of fleet.Rollout, step fleet.StepRollout, c rollout.Cluster,
) string {
	after, err := c.State.Apply(fleet.Entry{Command: step, At: c.Now}, c.State.Revision()+1)
	if err != nil {
		return "" // the log refuses the step too
	}
	if _, err = r.view.Checker().ImageCheck(ctx, c.State, after); err == nil {
		return ""
	}
	return fmt.Sprintf("%s was not promoted: %.500s; to promote it: samara rollout promote %s", of.Image, err, of.Name)
}

func (r *Rollouts) endRun(name string) {
	if w := r.runs[name]; w != nil {
		w.cancel()
		delete(r.runs, name)
	}
}

// propose returns the revision of a command, and whether it was committed. If not, it is computed again.
func (r *Rollouts) propose(
	ctx context.Context, c fleet.Command, message string, conditions ...fleet.Condition,
) (fleet.Revision, bool) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	revision, err := r.log.Propose(ctx, fleet.Entry{
		Command: c, If: conditions, ID: identity.NewRequestID(), At: r.now().UTC(),
		Author: "controller/" + r.self, Message: message,
	})
	if err != nil {
		r.logger.Warn("cannot go on with an operation, retrying", "entry", message, "err", err)
	}
	return revision, err == nil
}

// disableKexec has all nodes with unfit hardware boot by their firmware.
func (r *Rollouts) disableKexec(ctx context.Context) {
	if len(r.unfit) == 0 {
		return
	}
	state := r.log.State()
	edit := rollout.DisableKexec(state, r.view.Latest(), r.unfit)
	if len(edit.Puts) > 0 {
		const why = "a node with this hardware did not come back from a kexec"
		if _, ok := r.propose(ctx, edit, why, fleet.Condition{Revision: state.Revision()}); !ok {
			return
		}
	}
	r.unfit = nil
}

// prefetchInterval is the time between looks for nodes that have booted what they prefetched.
const prefetchInterval = 10 * time.Second

// followPrefetches ends the prefetches of nodes that run their versions. After a change it asks the nodes for a report
// whose orders have changed, so that they begin together, and free their memory at once.
func (r *Rollouts) followPrefetches(leading context.Context) {
	state, now := r.log.State(), r.now()
	changed := state.Revision() != r.prefetchRevision
	if !state.CanPrefetch() || !changed && (!state.HasPrefetches() || now.Sub(r.prefetchLooked) < prefetchInterval) {
		return
	}
	r.prefetchRevision, r.prefetchLooked = state.Revision(), now
	latest := r.machines.confirmed()
	if nodes := rollout.OutdatedPrefetches(state, latest, now); changed && len(nodes) > 0 {
		r.machines.wake(state, nodes)
	}
	for _, end := range rollout.BootedPrefetches(state, latest) {
		r.propose(leading, end, "nodes run "+end.Image.String())
	}
}
