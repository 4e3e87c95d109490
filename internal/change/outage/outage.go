// Package outage answers questions about the operations that are to begin at a set time. Package fleet stores them, and
// package rollout carries them out.
package outage

import (
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// WithOperations returns the operations of a state, and then its outages that have not begun.
func WithOperations(state fleet.State) []fleet.Rollout {
	return slices.AppendSeq(slices.Collect(state.Operations()), state.Outages())
}

// PlannedFor returns the time of an outage that is still to begin, and the zero time for any other operation.
func PlannedFor(r fleet.Rollout) time.Time {
	hasBegun := !r.At.After(r.Started) || r.Wave() > 0 // a leader whose clock is behind gives it a Started before At
	if hasBegun || r.State.Ended() {
		return time.Time{}
	}
	return r.At
}
