package simulate

import (
	"math"
	"math/bits"
)

// never is the time of an event that does not happen.
const never = math.MaxInt64

// kind is the kind of an event.
type kind uint8

const (
	evAsk        kind = iota // node a sends report b
	evExchange               // controller a fetches the observations of controller b
	evConnect                // node a connects to node b
	evDone                   // the fragment on half-edge a has arrived; b: the uplink is free, too
	evFree                   // the uplink of node a is free
	evHave                   // node a announces piece b
	evNudge                  // node a checks its last fragments for slow senders
	evDisconnect             // the peers of node a give up on it
	evJoin                   // feed a is connected
	evAdvertise              // piece b was advertised on feed a, and its requests arrive
	evBlock                  // the blocks of feed a have arrived; b: the uplink is free, too
	evOriginUp               // the uplink of controller a is free
	evTick                   // controller a has a timer
	evTimeout                // feed a times out
)

// An event has a time. The meaning of a and b depends on its kind; gen is that of the link.
type event struct {
	at   int64 // nanoseconds
	a, b int32
	gen  uint16
	kind kind
}

const (
	digitBits = 6 // of a time, so that the slots of a level are the bits of a word
	levels    = (63 + digitBits - 1) / digitBits
)

// A queue orders events by time. It is a hierarchical timing wheel: an event waits in the level of the highest digit
// in which its time differs from now, in the slot of that digit. With a heap, half of a run is spent in pop.
type queue struct {
	now   int64
	used  [levels]uint64 // a bit for each slot that has events
	slots [levels][1 << digitBits][]event
}

// push adds an event that is not earlier than the last one that pop returned.
func (q *queue) push(e event) {
	level := uint(bits.Len64(uint64(e.at^q.now)|1)-1) / digitBits
	slot := e.at >> (level * digitBits) & (1<<digitBits - 1)
	q.used[level] |= 1 << slot
	q.slots[level][slot] = append(q.slots[level][slot], e)
}

// pop removes the earliest event. The queue must not be empty.
func (q *queue) pop() event {
	for {
		level := 0
		for q.used[level] == 0 {
			level++
		}
		slot := bits.TrailingZeros64(q.used[level])
		events := q.slots[level][slot]
		last := len(events) - 1
		if level == 0 && last > 0 { // they have the same time
			q.slots[level][slot] = events[:last]
			return events[last]
		}
		q.slots[level][slot] = events[:0]
		q.used[level] &^= 1 << slot
		if last == 0 {
			q.now = events[0].at
			return events[0]
		}
		q.now = events[0].at &^ (1<<(level*digitBits) - 1)
		for _, e := range events { // into lower levels
			q.push(e)
		}
	}
}
