package rollout

import (
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A RolloutView is a rollout, and what its nodes do.
type RolloutView struct {
	fleet.Rollout
	Ready []int    `json:"ready"` // how many nodes of each wave are up with the image
	Busy  []string `json:"busy"`  // nodes that reboot when their jobs have ended
	Off   []string `json:"off"`   // nodes whose wave has begun and that are off: they boot the image when they are switched on

	Remaining time.Duration `json:"remaining_ns,omitempty"` // see Remaining
	Peak      Load          `json:"peak,omitzero"`          // only in the answer to its start
}

// View returns a rollout with what its nodes do.
func (c Cluster) View(r fleet.Rollout) RolloutView {
	state, latest, now := c.State, c.Latest, c.Now
	view := RolloutView{Rollout: r, Ready: make([]int, len(r.Waves)), Busy: []string{}, Off: []string{}, Remaining: Remaining(r, latest, now)}
	for i, wave := range r.Waves {
		for _, node := range wave {
			b := latest[node]
			switch reports := now.Sub(b.LastSeen) <= fleet.SilentAfter; {
			case r.Failed[node] != "":
			case reports && state.Updated(r, i, b) && b.Reached(fleet.PhaseReady):
				view.Ready[i]++
			case reports && b.Draining:
				view.Busy = append(view.Busy, node)
			case !reports && i < r.Wave():
				view.Off = append(view.Off, node)
			}
		}
	}
	return view
}
