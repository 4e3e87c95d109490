package fleet

import (
	"cmp"
	"fmt"
	"slices"
)

// This file has the stop of the cluster, which lasts beyond its operation.

// A clusterStop is the stop of the cluster that keeps jobs from its nodes. The zero value is none.
type clusterStop struct {
	stop  *Rollout
	start *Rollout // the unfinished one that follows it, or nil
}

// findStop returns the last stop of the cluster, unless a person has aborted it or a start has ended since. The stops
// of earlier releases have no reason, and end with their operation: their nodes may have been in service ever since.
func (s State) findStop() (c clusterStop) {
	var ended Revision // of the last operation that has ended the stops before it
	for r := range s.rollouts.all() {
		isStop, isAborted := r.Purpose == PurposeClusterStop, r.State == RolloutAborted
		switch {
		case !r.Purpose.IsClusterWide():
		case isAborted && r.Reason == "", !isStop && r.State == RolloutDone: // one that was replaced has a reason
			ended = max(ended, r.Revision)
		case !isStop && !isAborted:
			c.start = r
		case isStop && (c.stop == nil || !r.State.Ended() || r.Revision > c.stop.Revision):
			c.stop = r
		}
	}
	if c.stop == nil || c.stop.Why == "" || c.stop.Revision < ended {
		return clusterStop{}
	}
	return c
}

// withholds reports whether the stop is done with a node, and no start has come to that node yet. So a machine gets no
// jobs that has stayed on, or that switches itself on when the power returns.
func (c clusterStop) withholds(node string) bool {
	if c.stop == nil {
		return false
	}
	stage := c.stop.Progress[node].Stage
	isStarted := c.start != nil && !slices.Contains([]Stage{"", StageWaiting}, c.start.Progress[node].Stage)
	return (stage == StageDone || stage == StageFailed) && !isStarted
}

// Stopped returns the operation that is stopping the cluster or has stopped it, until a start or its abort.
func (s State) Stopped() (Rollout, bool) {
	if s.stop.stop == nil || s.stop.start != nil {
		return Rollout{}, false
	}
	return *s.stop.stop, true
}

// makeWayFor ends the paused stop or start of the cluster that r replaces. A stop also aborts repairs and power-ons,
// and pauses all other operations, which would bring nodes back. It takes their nodes at once, since a burn-in may last
// for a day.
func (s State) makeWayFor(r Rollout, a entryContext) (State, error) {
	for _, stored := range s.unfinished {
		switch other, stops := *stored, r.Purpose == PurposeClusterStop; {
		case other.Purpose.IsClusterWide() && other.State == RolloutRunning:
			return s, fmt.Errorf("operation %s %w and is running; wait until it is done, or samara operation abort %[1]s",
				other.Name, ErrExists)
		case other.Purpose.IsClusterWide(), stops && other.Purpose == PurposeRepair,
			stops && other.Purpose == PurposePowerOn && s.CanSkip():
			s = s.halt(&other, RolloutAborted, "replaced by operation "+r.Name, a)
			s = s.storeRollout(other, a.rev, "")
		case stops:
			if err := other.checkNotFlashing(); err != nil {
				return s, err
			}
			s = s.halt(&other, RolloutPaused, cmp.Or(other.Reason, "paused by operation "+r.Name), a)
			s = s.requeue(&other, Stage.UnderWay, a)
			s = s.storeRollout(other, a.rev, "")
		}
	}
	return s, nil
}
