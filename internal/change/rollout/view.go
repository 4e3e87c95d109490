package rollout

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A RolloutView is a rollout, and what its nodes do.
type RolloutView struct {
	fleet.Rollout
	Ready []int    `json:"ready"` // how many nodes of each wave are up with the image
	Busy  []string `json:"busy"`  // nodes that reboot when their jobs have ended
	Off   []string `json:"off"`   // nodes whose wave has begun and that are off: they boot the image when they are switched on

	// The nodes of all waves that are off, by their state. Before the first wave, Off has them too.
	Unseen []string `json:"unseen,omitempty"`
	Silent []string `json:"silent,omitempty"`

	// Blocked is why no further wave can begin although the rollout is not paused, and what to do.
	Blocked string `json:"blocked,omitempty"`
	Abort   *Abort `json:"abort,omitempty"` // only in the answer to its abort

	// Prefetching is how far the running nodes are with the image. It is empty if none of them has a place for it.
	Prefetching []PrefetchGroup `json:"prefetching,omitempty"`
	Awaited     []string        `json:"awaited,omitempty"` // nodes whose wave has begun, and that wait for the image

	// Waits are the other nodes that a running operation waits for, and Skipped those that it has left alone.
	Waits   []Wait   `json:"waits,omitempty"`
	Skipped []string `json:"skipped,omitempty"`
	Stalled string   `json:"stalled,omitempty"` // the reason of a wait that only a person can end
	Limits  []string `json:"limits,omitempty"`  // the budgets, order and pace of its nodes, until it has ended
	Moves   []string `json:"moves,omitempty"`   // the changes of schedulers; only before the first wave

	StalledNodes []string `json:"-"` // that wait for the reason in Stalled

	JobWait

	Warnings []string `json:"warnings,omitempty"` // about the canaries, before the first wave

	Harms []fleet.Harm `json:"harms,omitempty"` // only in the answer to its start

	// Omitted are the nodes that an order has taken from it, with the reason. Those of the waves so far are in Skipped
	// too, unless they are in Off.
	Omitted []Wait `json:"omitted,omitempty"`
	// Lacking are the nodes that will not boot the target of a rollout although their wave has begun. No later rollout
	// has them, and they are in no other list but Skipped and Omitted.
	Lacking []string `json:"lacking,omitempty"`
	// InMaintenance are the nodes of a rollout that are in maintenance, and have its target for their next boot or are
	// still to get it. They are in Off if they do not run, and never in Unseen or Silent.
	InMaintenance []string `json:"in_maintenance,omitempty"`

	// Pinned are the nodes of a rollout that is done whose own setting image still is its version.
	Pinned []string `json:"pinned,omitempty"`
	// Superseded is set if the rollout is done, and a later version of its image is the current one.
	Superseded bool `json:"superseded,omitempty"`

	// Frozen means that the view shows the nodes as they were at its end, and never changes but for its advice.
	Frozen bool `json:"frozen,omitempty"`
	// Freezing means that it has ended, and that the leader is about to freeze it.
	Freezing bool `json:"freezing,omitempty"`

	Remaining time.Duration `json:"remaining_ns,omitempty"`          // see Remaining
	Peak      Load          `json:"peak,omitzero"`                   // only in the answer to its start
	Downloads []Download    `json:"downloads,omitempty"`             // likewise
	Obstacles []Obstacle    `json:"soft_reboot_obstacles,omitempty"` // likewise

	Description Description `json:"description,omitzero"` // only in answers of the API
}

// View returns an operation with what its nodes do, or with what they had done at its end.
func (c Cluster) View(r fleet.Rollout) RolloutView {
	view := RolloutView{Rollout: r, Ready: make([]int, len(r.Waves)), Busy: []string{}, Off: []string{}}
	if result, isFrozen := c.resultOf(r); isFrozen {
		all := view.CountNodes()
		view = frozenView(result)
		if isKept(c.State, r) && view.CountNodes() == all {
			view.Rollout, _ = c.State.Rollout(r.Name)
		}
		r = view.Rollout
	} else {
		if KindOf(r).takesAnyBoot {
			c.addRollout(&view)
		}
		c.addStages(&view)
		view.Freezing = AwaitsResult(c.State, r)
	}
	if isKept(c.State, r) {
		view.Pinned, view.Superseded = pinnedNodes(c.State, r), isSuperseded(c.State, r)
	}
	omitted := map[string][]string{}
	for _, node := range slices.SortedFunc(maps.Keys(r.LeftOut), hostlist.Compare) {
		omitted[r.LeftOut[node].Reason] = append(omitted[r.LeftOut[node].Reason], node)
	}
	view.Omitted = byReason(omitted)
	view.Warnings = slices.Concat(view.Warnings, leftUnfinished(r), warnOfWritten(r, view.Skipped))
	if undone := UndoneTarget(c.State, r); undone != "" {
		view.Warnings = append(view.Warnings, undone)
	}
	return view
}

// addRollout sets what only the view of a rollout has.
func (c Cluster) addRollout(view *RolloutView) {
	r := view.Rollout
	view.Remaining = Remaining(r, c.Latest, c.Now)
	view.Lacking = c.lackingTarget(r, isSuperseded(c.State, r))
	lacking := setOf(view.Lacking)
	for i, wave := range r.Waves {
		for _, node := range wave {
			b := c.Latest[node]
			_, exists := c.State.Node(node)
			switch on := nodestate.IsAlive(b, c.Now); {
			case !exists, r.Failed[node] != "", lacking[node], r.LeftOut[node].Keeps && !c.State.Updated(r, i, b):
			case on && c.State.Updated(r, i, b) && b.Reached(fleet.PhaseReady):
				if r.State.Ended() || i >= r.Wave() || gateFailure(b, r.WavesBegun[i]) == "" {
					view.Ready[i]++
				}
			case c.State.InMaintenance(node) && r.State != fleet.RolloutAborted:
				view.InMaintenance = append(view.InMaintenance, node)
				if !on && (i < r.Wave() || r.Wave() == 0) {
					view.Off = append(view.Off, node)
				}
			case on && b.Draining:
				view.Busy = append(view.Busy, node)
			case !on:
				view.addOff(node, b, i < r.Wave() || r.Wave() == 0)
			}
		}
	}
	c.addPrefetch(view)
	goesOn := len(r.Waves) > 0 && !r.State.Ended() && r.State != fleet.RolloutPaused
	if !goesOn || len(r.Undoes) > 0 {
		return
	}
	if !proved(r, c.State, c.Latest, c.Now) && !provedElsewhere(r, c.Latest, c.Now) {
		view.Blocked = lackOfProof(r, c.State, c.Latest, c.Now)
	}
	if r.Wave() == 0 {
		view.Warnings, view.Moves = canaryWarnings(r, c.Latest, c.Now), c.describeMoves(r)
	}
}

// lackingTarget returns RolloutView.Lacking. While the canaries run, a node in maintenance may still get the target.
func (c Cluster) lackingTarget(r fleet.Rollout, superseded bool) []string {
	if r.Target == (fleet.Target{}) || r.State == fleet.RolloutAborted {
		return nil
	}
	taken, resolve := c.takenLater(r, r.Name), c.State.Resolver()
	return slices.DeleteFunc(r.Reached(), func(node string) bool {
		// After its end, nodes may get something newer. One that was left out may instead have what a rollback was to undo.
		_, leftOut := r.LeftOut[node]
		if superseded && !leftOut {
			return true
		}
		n, exists := resolve(node) // a hold may keep another image than its own setting
		isDue := !r.State.Ended() && (r.Wave() == 1 && c.State.InMaintenance(node) || r.Progress[node].Moves)
		if !exists && !leftOut || taken[node] || isDue || r.Failed[node] != "" || !r.Image.IsZero() && n.Image == r.Image {
			return true
		}
		next := c.next(node, r.Target)
		return next == r.Target || next.Config > r.Config && r.State.Ended() && (!leftOut || c.State.HeldAt(node) == 0)
	})
}

func (v *RolloutView) addOff(node string, b fleet.Boot, toOff bool) {
	if toOff {
		v.Off = append(v.Off, node)
	}
	if b.Node == "" {
		v.Unseen = append(v.Unseen, node)
	} else {
		v.Silent = append(v.Silent, node)
	}
}

// Views returns the views of all rollouts, the latest first.
func (c Cluster) Views() []RolloutView {
	return c.ViewsOf(func(r fleet.Rollout) bool { return KindOf(r).IsRollout })
}

// UnfinishedViews returns the views of the rollouts that have not ended, the latest first.
func (c Cluster) UnfinishedViews() []RolloutView {
	return c.ViewsOf(func(r fleet.Rollout) bool { return KindOf(r).IsRollout && !r.State.Ended() })
}

// OtherViews returns the views of the other operations that have not ended, the latest first.
func (c Cluster) OtherViews() []RolloutView {
	return c.ViewsOf(func(r fleet.Rollout) bool { return !KindOf(r).IsRollout && !r.State.Ended() })
}

// ViewsOf returns the views of some of the rollouts and other operations, the latest first.
func (c Cluster) ViewsOf(include func(fleet.Rollout) bool) []RolloutView {
	views := []RolloutView{}
	for _, one := range outage.WithOperations(c.State) {
		if include(one) {
			views = append(views, c.View(one))
		}
	}
	order := func(a, b RolloutView) int { return b.Started.Compare(a.Started) }
	if slices.ContainsFunc(views, func(v RolloutView) bool { return v.Started.Sub(c.Now) > fleet.MaxClockSkew }) {
		order = func(a, b RolloutView) int { return cmp.Compare(b.Revision, a.Revision) } // a clock was ahead
	}
	slices.SortFunc(views, order)
	return views
}

// Outcomes returns how many nodes are ready, failed, busy, unseen and silent. The others are pending.
func (v RolloutView) Outcomes() map[string]int {
	counts := map[string]int{
		"ready": v.CountReady(), "failed": len(v.Failed), "busy": len(v.Busy),
		"unseen": len(v.Unseen), "silent": len(v.Silent),
	}
	pending := v.CountNodes()
	for _, n := range counts {
		pending -= n
	}
	counts["pending"] = pending
	return counts
}
