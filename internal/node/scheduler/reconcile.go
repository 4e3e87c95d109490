package scheduler

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

const (
	busyInterval = 5 * time.Second  // between rounds while an operation is unfinished
	idleInterval = 30 * time.Second // between other rounds

	// registeredAfter is how long a node must be ready before it is returned although its daemon seems to be the one
	// of an earlier boot. A new leader may have seen the daemon before it knew of the boot.
	registeredAfter = 2 * time.Minute

	// releaseDelay is how long a node stays drained after an operation has released it without returning it, as in a
	// pause or an abort. It may still obey a request to reboot.
	releaseDelay = time.Minute

	maxCause = 200 // bytes of the cause of a quarantine in its reason
)

// A View is what the schedulers said in one round.
type View struct {
	At      time.Time       // when the round began, by this controller's clock
	Nodes   map[string]Node // it lacks the nodes whose scheduler did not answer
	Unknown map[string]bool // the nodes that their scheduler does not know
	Waits   []Wait          // what a scheduler knows of the nodes that operations wait for

	// Jobs are those of the nodes that operations are draining, by node. The job that may take longest is the first.
	Jobs   map[string][]Job
	Report JobReport // of Jobs, for all controllers

	Failures map[fleet.Scheduler]string // why a scheduler did not answer, or did not do what it was asked
	Statuses Statuses                   // for the problems of all controllers
}

// Orders are what operations want of schedulers, beside the drains that fleet.State.Withholds names.
type Orders struct {
	Turns  map[string]Turn // by node
	Urgent bool            // an operation is unfinished

	// MayReturn reports whether the nodes that a node needs, such as its storage, are ready.
	MayReturn func(node string) bool

	// EndedStop is how the reasons of a stop of the cluster begin, if that stop is over; otherwise "".
	EndedStop string

	Reservations []Reservation // with the nodes of all schedulers
}

// A Turn is the stage in which an unfinished operation has a node. That of a maintenance lasts until its end.
type Turn struct {
	Stage fleet.Stage

	Empties    bool // the node is to be empty now
	KeepsEmpty bool // it is emptied again if it gets jobs, as while somebody has lifted its drain
	EmptiesAll bool // no job has another node to go to, so the scheduler's budgets would never let it leave
	EndsJobs   bool // its deadline has passed, so its jobs are canceled
	Watched    bool // its operation has paused at the deadline, and shows the jobs that it has
}

// A Reconciler runs on the leader. It drains the nodes that are quarantined or that the state withholds from jobs, and
// returns the others once they are ready. It compares instead of remembering, so it also finishes what an earlier
// leader or an aborted operation has left. Only View may be called while another method runs.
type Reconciler struct {
	Schedulers map[fleet.Scheduler]Scheduler
	State      func() fleet.State
	Orders     func(fleet.State) Orders
	Present    func(node string) fleet.Boot
	Now        func() time.Time

	nodes    memo.Last[fleet.Revision, map[fleet.Scheduler][]string]
	view     atomic.Pointer[View]
	step     fleet.Revision                      // of the last change to an operation or an outage
	next     time.Time                           // of the next round, if no operation changes
	rest     time.Time                           // until when a scheduler is left in peace in any case
	asked    map[fleet.Scheduler][]string        // the nodes of the last round
	answers  map[fleet.Scheduler]map[string]Node // the last answer of each scheduler
	daemons  map[string]daemon
	released map[string]time.Time // since when nodes have been drained without a reason

	hasNoReservations bool // of this cluster, by the last answer, and none is wanted
}

// A daemon is Node.Daemon, and the boot in which it was first seen.
type daemon struct{ id, boot string }

// View returns the result of the last round.
func (r *Reconciler) View() View {
	if v := r.view.Load(); v != nil {
		return *v
	}
	return View{}
}

// Step makes a round if one is due. Call it about once a second. The error is also in the View.
func (r *Reconciler) Step(ctx context.Context) error {
	// The time is read before the state, so the round respects every change that was made before View.At.
	view := View{At: r.Now(), Nodes: map[string]Node{}, Unknown: map[string]bool{}, Jobs: map[string][]Job{}}
	state := r.State()
	if view.At.Before(r.rest) {
		return nil
	}
	nodes := r.nodes.Get(state.Revision(), func() map[fleet.Scheduler][]string {
		nodes := map[fleet.Scheduler][]string{}
		for n := range state.Nodes() {
			if name := state.SchedulerOf(n); name != "" {
				nodes[name] = append(nodes[name], n.Name)
			}
		}
		return nodes
	})
	step := state.LastStep()
	for one := range state.Outages() {
		step = max(step, one.Revision)
	}
	if view.At.Before(r.next) && step == r.step && maps.EqualFunc(nodes, r.asked, slices.Equal) {
		return nil
	}
	if r.daemons == nil {
		r.daemons, r.released = map[string]daemon{}, map[string]time.Time{}
		r.answers = map[fleet.Scheduler]map[string]Node{}
	}
	interval, orders := idleInterval, r.Orders(state)
	if orders.Urgent {
		interval = busyInterval
	}
	var failed error
	view.Failures = map[fleet.Scheduler]string{}
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		changed, err := r.reconcile(ctx, name, state, nodes[name], orders, &view)
		if changed && err == nil {
			interval = time.Second // to see the result
		}
		if err != nil {
			failed, view.Failures[name] = errors.Join(failed, err), err.Error()
		}
		if err != nil && r.View().Failures[name] == "" {
			interval = min(interval, busyInterval) // to see whether it lasts
		}
	}
	for name := range r.answers { // the last node may have left a scheduler while it had reservations
		if s, reserves := r.Schedulers[name].(Reserver); reserves && len(nodes[name]) == 0 {
			failed = errors.Join(failed, r.reserve(ctx, s, state, Orders{}, nil))
		}
	}
	view.Statuses, r.asked = r.statuses(view, nodes), nodes
	view.explainReturns(orders.Turns)
	view.Report = view.jobReport(orders.Turns)
	r.view.Store(&view)
	now := r.Now()
	r.step, r.next, r.rest = step, now.Add(interval), now.Add(min(2*now.Sub(view.At), busyInterval))
	return failed
}

// reconcile adds the nodes of one scheduler to a view, and reports whether it has drained or returned any.
func (r *Reconciler) reconcile(
	ctx context.Context, which fleet.Scheduler, state fleet.State, nodes []string, orders Orders, view *View,
) (changed bool, err error) {
	s := r.Schedulers[which]
	seen, err := s.Nodes(ctx)
	if err != nil {
		return false, err
	}
	r.answers[which] = seen
	drains := map[string][]string{} // by reason
	var returns []string
	for _, name := range nodes {
		n, known := seen[name]
		if !known {
			view.Unknown[name] = true
			continue
		}
		b, inService := r.Present(name), r.isInService(name, n)
		reason := cmp.Or(state.Withholds(name), quarantine(b, n))
		if inService {
			n.Unready = ""
		}
		view.Nodes[name] = n
		if reason != "" || !n.Own {
			delete(r.released, name)
		} else if r.released[name].IsZero() {
			r.released[name] = view.At
		}
		switch {
		case n.Waking && !b.IsSilent(r.Now()):
			// It boots for a job, and is drained once that runs. If its machine is still off, the operation keeps it so.
			// Then the job is better taken from it now than when the scheduler has waited for it in vain.
		case reason != "" && (!n.Drained || n.Own && n.Reason != reason):
			drains[reason] = append(drains[reason], name)
		case reason != "" || !n.Own:
		case inService && (orders.Turns[name].Stage == fleet.StageReturn || view.At.Sub(r.released[name]) >= releaseDelay),
			orders.sleptThroughStop(n):
			if orders.MayReturn(name) {
				returns = append(returns, name)
			}
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(drains)) {
		failed := s.Drain(ctx, drains[reason], reason)
		err = errors.Join(err, failed)
		for _, name := range drains[reason] { // in case the scheduler does not answer in the next round
			n := seen[name]
			n.Drained = n.Drained || failed == nil
			seen[name] = n
		}
	}
	if len(returns) > 0 {
		err = errors.Join(err, s.Return(ctx, returns))
	}
	if e, evicts := s.(Evicter); evicts {
		err = errors.Join(err, evict(ctx, e, nodes, orders.Turns, view))
	}
	if l, lists := s.(JobLister); lists {
		view.addJobs(l, nodes, orders.Turns)
	}
	if v, reserves := s.(Reserver); reserves {
		known := func(node string) bool { return state.SchedulerOfName(node) == which && !view.Unknown[node] }
		err = errors.Join(err, cancelJobs(ctx, v, nodes, orders.Turns, view), r.reserve(ctx, v, state, orders, known))
	}
	return len(drains)+len(returns) > 0, err
}

// quarantine returns the reason for which a quarantined node is drained, or "". Before a node is ready its daemon has
// not even started, so a drain then only serves a scheduler that would show it as unready without saying why.
func quarantine(b fleet.Boot, n Node) string {
	if b.Health.Failure == "" || !b.Reached(fleet.PhaseReady) && n.Unready == "" {
		return ""
	}
	cause, _, _ := strings.Cut(b.Health.Failure, "; ") // what follows is advice for Samara's administrator
	return "quarantined: " + phrase.Shorten(phrase.OneLine(cause), maxCause, "…")
}

// isInService reports whether a node is ready, and its scheduler has registered the daemon of its present boot. Slurm
// takes a node that is returned before that for one that has rebooted unexpectedly, and ends its new jobs.
func (r *Reconciler) isInService(name string, n Node) bool {
	b, now := r.Present(name), r.Now()
	if d, known := r.daemons[name]; !known || d.id != n.Daemon {
		r.daemons[name] = daemon{n.Daemon, b.ID}
	}
	isOfBoot := r.daemons[name].boot == b.ID || now.Sub(b.Progress().At) > registeredAfter
	return b.IsReady(now) && !n.Lost && n.Daemon != "" && isOfBoot
}

// sleptThroughStop reports whether a stop of the cluster has drained a node that power saving had switched off, and
// the cluster has been started since. That start leaves the node off, so it would never get ready.
func (o Orders) sleptThroughStop(n Node) bool {
	return n.Asleep && o.EndedStop != "" && strings.HasPrefix(n.Reason, o.EndedStop)
}
