package fleet

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"time"
)

// This file keeps the results of operations. They rest on what controllers have observed, which changes and is soon
// forgotten, so the leader commits each one when its operation has ended.

// Bounds of the results that the state keeps of each Purpose. The bytes are those of their JSON.
const (
	MaxResults              = 500
	MaxRolloutResultBytes   = 16 << 20 // of rollouts
	MaxOperationResultBytes = 1 << 20  // of each other purpose
)

// A Result is what an operation had done when it ended. It never changes.
type Result struct {
	// Operation is the operation at its end, without its fields that list nodes. RecordResult sets it.
	Operation Rollout `json:"operation,omitzero"`

	Waves   []WaveResult  `json:"waves"`             // all, also those that did not begin
	Slowest []BootResult  `json:"slowest,omitempty"` // the longest boots
	Pauses  []PauseResult `json:"pauses,omitempty"`

	FromControllers int64 `json:"from_controllers,omitempty"` // bytes of the image
	FromNodes       int64 `json:"from_nodes,omitempty"`

	bytes int
}

// A WaveResult is one wave of a Result.
type WaveResult struct {
	Nodes []NodesResult   `json:"nodes"`              // each node of the wave once
	Took  time.Duration   `json:"took_ns,omitempty"`  // until its last node was ready, or had its last stage
	Parts []time.Duration `json:"parts_ns,omitempty"` // of its median boot
}

// A NodesResult is the nodes of a wave with which the same has happened.
type NodesResult struct {
	Nodes   string    `json:"nodes"`            // a host list
	Outcome string    `json:"outcome"`          // a word, such as ready or failed
	At      time.Time `json:"at,omitzero"`      // when that happened, if it is known
	Reason  string    `json:"reason,omitempty"` // why they have failed or were left out
}

// A BootResult is how long each part of the boot of a node took.
type BootResult struct {
	Node  string          `json:"node"`
	Wave  int             `json:"wave"` // from 1
	Parts []time.Duration `json:"parts_ns"`
}

// A PauseResult is a time in which an operation was paused.
type PauseResult struct {
	At        time.Time `json:"at"`
	Wave      int       `json:"wave"`
	Reason    string    `json:"reason"`
	Resumed   time.Time `json:"resumed,omitzero"`
	ResumedBy string    `json:"resumed_by,omitempty"`
}

func resultKey(r Rollout) []byte {
	return binary.BigEndian.AppendUint64([]byte(r.Name+"\x00"), uint64(r.Revision))
}

// Results yields the results by name. Those of one name come in the order of their ends.
func (s State) Results() iter.Seq[Result] { return values(s.results) }

// ResultOf returns the result of an operation; false until it has ended and the leader has committed that.
func (s State) ResultOf(r Rollout) (Result, bool) { return found(s.results, string(resultKey(r))) }

func (s State) putResult(r Result) State {
	encoded, _ := json.Marshal(r) // it has been encoded for the log or a snapshot
	r.bytes = len(encoded)
	s.results = s.results.put(resultKey(r.Operation), &r)
	return s
}

// RecordResult stores the result of an operation that has ended. It changes nothing if that has one.
type RecordResult struct {
	Name   string   `json:"name"`
	Ended  Revision `json:"ended"` // Rollout.Revision
	Result Result   `json:"result"`
}

// Kind implements Command.
func (RecordResult) Kind() string { return "rollout.result" }

func (c RecordResult) apply(s State, _ entryContext) (State, error) {
	r, _ := s.Rollout(c.Name)
	switch _, isRecorded := s.ResultOf(r); {
	case !r.State.Ended() || r.Revision != c.Ended:
		return s, fmt.Errorf("result of %s: %w: it has not ended at revision %d", c.Name, ErrConflict, c.Ended)
	case isRecorded:
		return s, nil
	case len(c.Result.Waves) != len(r.Waves):
		return s, fmt.Errorf("%w result of %s: %d waves, want %d", ErrInvalid, c.Name, len(c.Result.Waves), len(r.Waves))
	}
	r.Waves, r.Ran, r.Progress, r.Failed, r.LeftOut = nil, nil, nil, nil, nil
	c.Result.Operation = r
	return s.putResult(c.Result).forgetResults(r.Purpose), nil
}

// forgetResults drops the oldest results of a purpose that exceed the bounds. A result stays for as long as its
// operation does, since the leader would otherwise record another one.
func (s State) forgetResults(purpose Purpose) State {
	alike := slices.DeleteFunc(slices.Collect(s.Results()), func(r Result) bool { return r.Operation.Purpose != purpose })
	slices.SortStableFunc(alike, func(a, b Result) int { return cmp.Compare(b.Operation.Revision, a.Operation.Revision) })
	room := MaxOperationResultBytes
	if purpose == "" {
		room = MaxRolloutResultBytes
	}
	for newer, r := range alike {
		room -= r.bytes
		present, _ := s.Rollout(r.Operation.Name)
		if (room < 0 || newer >= MaxResults) && present.Revision != r.Operation.Revision {
			s.results = s.results.drop(resultKey(r.Operation))
		}
	}
	return s
}
