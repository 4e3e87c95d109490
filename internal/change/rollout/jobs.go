package rollout

// This file shows the jobs that an operation waits for, and estimates from them how long it takes.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// A JobWait is what jobs mean for an unfinished operation.
type JobWait struct {
	Jobs []scheduler.JobGroup `json:"jobs,omitempty"` // on the nodes that it is draining, the longest first

	// Unpredictable is why the time that it still takes is not known. RolloutView.Remaining is 0 then.
	Unpredictable string `json:"unpredictable,omitempty"`
	// DrainsLater means that nodes are still to be drained, and that the estimate lacks the time for their jobs.
	DrainsLater bool `json:"drains_later,omitempty"`
}

// addJobs sets the JobWait of a view, and adds the time for its jobs to the estimate.
func (c Cluster) addJobs(view *RolloutView) {
	r, resolve := view.Rollout, c.State.Resolver()
	if r.State.Ended() || !waitsForJobs(r) {
		return
	}
	var busy []string
	var boot time.Duration // the longest that follows a drain
	byCommand := setOf(view.Busy)
	for i, wave := range r.Waves {
		for _, node := range wave {
			stage, b := r.Progress[node].Stage, c.Latest[node]
			isDraining := stage == fleet.StageDrain || byCommand[node] || c.Jobs[node].JobCount > 0 && isWatched(r, node)
			isLater := i >= r.Wave() || stage == fleet.StageWaiting
			if !isDraining && (!isLater || view.DrainsLater) {
				continue
			}
			switch n, _ := resolve(node); {
			case !isDraining:
				view.DrainsLater = nodestate.MayHaveJobs(b) && c.State.DrainingOf(n).CanDrain()
			case !byCommand[node] && nodestate.IsDrained(c.State, node, b, c.Jobs):
			case c.lacksDrain(n):
				view.Unpredictable = "nothing tells when the processes of users end"
			case c.State.SchedulerOf(n) == "":
				view.Unpredictable = "a drain command does not tell when jobs end"
			case c.Jobs[node].JobCount == 0:
				view.Unpredictable = cmp.Or(view.Unpredictable, "the scheduler has not named the jobs")
			default:
				busy, boot = append(busy, node), max(boot, bootTime(b, r.Method))
			}
		}
	}
	var left time.Duration
	if view.Jobs = c.Jobs.Groups(busy); len(busy) > 0 {
		var unknown string
		left, unknown = view.Jobs[0].TimeLeft(c.Now)
		view.Unpredictable = cmp.Or(unknown, view.Unpredictable)
	}
	switch {
	case view.Unpredictable != "":
		view.Remaining = 0
	case len(busy) == 0:
	case !KindOf(r).IsRollout:
		view.Remaining = left
	case r.Wave() < len(r.Waves): // after the timeout, the next wave begins beside the busy nodes
		view.Remaining = max(left+boot, view.Remaining+min(left, r.Timeout))
	default:
		view.Remaining = max(left+boot, view.Remaining)
	}
	if last := r.Begun.Add(r.Deadline).Sub(c.Now); r.EndJobs && (view.Unpredictable != "" || view.Remaining > last) {
		view.Remaining, view.Unpredictable = max(last, 0), ""
	}
}

// estimate returns the end of a summary, such as ", about 12 min left", or "".
func (v RolloutView) estimate() string {
	if v.Unpredictable != "" {
		return ", time left unknown: " + v.Unpredictable
	}
	if v.Remaining <= 0 {
		return ""
	}
	text := fmt.Sprintf(", about %d min", int(v.Remaining.Minutes())+1)
	if v.Remaining > 2*time.Hour {
		text = fmt.Sprintf(", about %.0f h", v.Remaining.Hours())
	}
	text += reasonIf(v.State != "", " left")
	return text + reasonIf(v.DrainsLater, ", plus the time for jobs on nodes that are not draining yet")
}

// JobLines returns a line for each of the groups of nodes whose jobs may take longest, and one for all others.
func (v RolloutView) JobLines() (lines []string) {
	named := min(len(v.Jobs), maxGroups)
	for _, g := range v.Jobs[:named] {
		nodes, _ := hostlist.Expand(g.Nodes) // the controller has folded them
		lines = append(lines, lineAbout(nodes, g.DescribeJobs())...)
	}
	others := slices.SortedFunc(maps.Keys(scheduler.ByNode(v.Jobs[named:])), hostlist.Compare)
	return append(lines, lineAbout(others, "jobs that are expected to end no later")...)
}

// Among returns the view for a user who is limited to some nodes: it has only the jobs of those.
func (v RolloutView) Among(own map[string]bool) RolloutView {
	if len(v.Jobs) > 0 {
		v.Jobs = scheduler.ByNode(v.Jobs).Groups(slices.Collect(maps.Keys(own)))
	}
	return v
}
