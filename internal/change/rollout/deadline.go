package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// This file has the deadline of a drain, at which an operation pauses or ends the jobs that it waits for.

// cancelTime is how long the jobs that Slurm cancels have to end, before their machines are shut down anyway. Slurm
// kills them after 30 s by default (KillWait), and then runs its epilog.
const cancelTime = 2 * time.Minute

// AtOnce is the deadline of an operation that ends jobs without waiting for them.
const AtOnce = time.Second

func endsJobsAtOnce(one fleet.Rollout) bool { return one.EndJobs && one.Deadline <= AtOnce }

// checkDeadline refuses a deadline that would have no effect.
func (c Cluster) checkDeadline(plan fleet.Rollout, nodes []string) error {
	others := filter(nodes, func(node string) bool { return c.State.SchedulerOfName(node) == "" })
	switch {
	case plan.Deadline != 0 && !slices.Contains(plan.Stages, fleet.StageDrain) && !endsJobsAtOnce(plan):
		return fmt.Errorf("%w deadline: nothing waits for jobs; leave out --deadline or --no-drain", fleet.ErrInvalid)
	case plan.Deadline != 0 && !plan.Until.IsZero() && !plan.Until.After(cmp.Or(plan.At, c.Now).Add(plan.Deadline)):
		return fmt.Errorf("%w deadline: the maintenance would end before it; give --until a later time", fleet.ErrInvalid)
	case plan.EndJobs && !stops(plan) && len(others) > 0:
		return fmt.Errorf("%w deadline: only a shutdown can end the jobs of %s, which lack the setting scheduler; "+
			"add --power off, or leave out --end-jobs", fleet.ErrInvalid, fleet.FoldNames(others))
	}
	return nil
}

// underDeadline returns the outcome of a node whose drain is unfinished.
func (t *turn) underDeadline(n subject) outcome {
	seen := t.Scheduled.Nodes[n.Name]
	if t.one.EndingJobs && n.overdue.IsZero() {
		n.overdue = t.Now
	}
	switch {
	case t.one.Deadline == 0:
	case t.one.EndingJobs:
		isCanceling := t.State.SchedulerOf(n.Node) == fleet.SchedulerSlurm && t.Now.Sub(n.overdue) < cancelTime
		if stops(t.one) && !isCanceling {
			return outcome{verdict: complete}
		}
	case seen.Busy && seen.Drained && t.hasView(n), t.Now.Sub(n.since) > maxViewAge: // an idle node needs that time too
		t.undrained = append(t.undrained, n.Name)
	}
	return outcome{}
}

// deadlineStep returns the step that is due if nodes are not drained at the deadline, and otherwise nil.
func (t *turn) deadlineStep() *fleet.StepRollout {
	isDue := endsJobsAtOnce(t.one) && !t.one.EndingJobs || len(t.undrained) > 0 && t.isPastDeadline()
	if !isDue {
		return nil
	}
	if t.one.EndJobs {
		return &fleet.StepRollout{Name: t.one.Name, After: t.State.LastStep(), EndJobs: true}
	}
	// The view names the jobs. Whoever has one node of the operation can read this text.
	reason := fmt.Sprintf("%s had not drained at the deadline; a resume waits for another %s",
		fleet.FoldNames(t.undrained), t.one.Deadline)
	return &fleet.StepRollout{Name: t.one.Name, State: fleet.RolloutPaused, Reason: reason}
}

// isWatched reports whether the jobs of a node are shown although it is not drained, since its operation may have
// paused at its deadline.
func isWatched(one fleet.Rollout, node string) bool {
	return one.Deadline > 0 && one.State == fleet.RolloutPaused && one.Progress[node].Stage == fleet.StageWaiting
}

// isPastDeadline uses this leader's monotonic clock. A leader that has taken the operation over also counts the time
// before that, as far as both a majority of the clocks and its own record of the start confirm it.
func (t *turn) isPastDeadline() bool {
	if t.Now.Sub(t.since) >= t.one.Deadline {
		return true
	}
	if !t.isNew(t.since) || t.Clocks == nil {
		return false
	}
	started := t.precedenceOf(t.undrained[0], t.one.Started).At
	return t.Clocks().HaveReached(t.one.Begun.Add(t.one.Deadline)) && t.Now.Sub(started) >= t.one.Deadline
}
