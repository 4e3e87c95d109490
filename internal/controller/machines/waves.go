package machines

import (
	"cmp"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// waveFactsFormat is the format of the first release that records waves in its journal.
const waveFactsFormat = 10

// A WaveRecorder records in a journal when operations and their waves begin; see observe.Journal.RecordWave.
// Every controller has one.
type WaveRecorder struct {
	Journal *observe.Journal

	seen  map[string]time.Time // the last wave of each operation; nil before the first state
	state fleet.State          // the last one
}

// Record records the waves that have begun with a state. Call it for each new state of the replica.
func (w *WaveRecorder) Record(state fleet.State) {
	// A wave from before this start may be long under way, unrecorded by an earlier release. It keeps its logged time.
	isOld := w.seen == nil && state.Format() < waveFactsFormat
	seen := map[string]time.Time{}
	for r := range state.Operations() {
		if before, _ := w.state.Rollout(r.Name); !r.State.Ended() && !r.Started.Equal(before.Started) {
			w.recordStart(state, r)
		}
		if r.State.Ended() || r.Wave() == 0 {
			continue
		}
		began := r.WavesBegun[r.Wave()-1]
		seen[r.Name] = began
		if !isOld && !began.Equal(w.seen[r.Name]) {
			for _, node := range r.Waves[r.Wave()-1] {
				// Later operations may have pushed its record out. A new one would hide the boot that it has had.
				if !r.Progress[node].Stage.Ended() {
					w.record(state, node, began)
				}
			}
		}
		w.recordStages(state, r)
	}
	w.seen, w.state = seen, state
}

func (w *WaveRecorder) recordStart(state fleet.State, r fleet.Rollout) {
	for _, node := range slices.Concat(r.Waves...) {
		if r.Concerns(node) {
			w.Journal.RecordOperation(node, firstMAC(state, node), r.Started)
		}
	}
}

// recordStages records the new stages that count as waves of their own: see fleet.Rollout.Began.
func (w *WaveRecorder) recordStages(state fleet.State, r fleet.Rollout) {
	before, _ := w.state.Rollout(r.Name)
	if before.Revision == r.Revision {
		return
	}
	for _, node := range r.Reached() {
		p := r.Progress[node]
		if p.Stage.Restarts() && r.Began(node, 0).Equal(p.Since) && !p.Since.Equal(before.Progress[node].Since) {
			w.record(state, node, p.Since)
		}
	}
}

func (w *WaveRecorder) record(state fleet.State, node string, logged time.Time) {
	w.Journal.RecordWave(firstMAC(state, node), logged)
}

// firstMAC returns the MAC address under which controllers exchange the facts of a node. It is zero if there is none.
func firstMAC(state fleet.State, node string) fleet.MAC {
	n, _ := state.Node(node)
	return cmp.Or(macsOf(n)...)
}
