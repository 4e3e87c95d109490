package netboot

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

const (
	admissionWait = 3 * time.Second  // that a request for a script waits for a slot; iPXE gives up after 5 s
	slotTimeout   = 15 * time.Second // without progress of a transfer; more than progressInterval
	ticketTimeout = time.Minute      // after which a machine that does not ask again loses its place
	maxQueueSleep = 15               // seconds

	slotTimeSamples = 32                 // machines over which that time is averaged
	maxWaitingCalls = maxConnections / 4 // places whose requests may wait for a slot, however fast the queue moves
)

// A bootQueue is admission control for a boot storm. If thousands of machines share a link, transfers stall and start over, and none has its
// kernel before all have. With few at a time, the first ones fetch and seed the image while the others wait.
//
// Racks take turns, those with the fewest seeds first, so that each soon has a copy of the image behind its uplink. A machine's rank is fixed when it
// first asks. Machines that run their kernel and need the agent come before all others. They cannot starve those,
// since each has passed the queue before. Its methods are safe for concurrent use.
type bootQueue struct {
	limit int // of slots; 0 is none

	mu       sync.Mutex
	slots    map[fleet.MAC]slot // of admitted machines
	slotTime time.Duration      // moving average of how long machines have kept a slot in this storm
	moved    time.Time          // when a slot was last released, or the storm began
	tickets  map[fleet.MAC]*ticket
	waiting  []*ticket      // in the order of admission
	ranks    map[string]int // of the next machine of each rack
	arrivals int
	expired  time.Time // when expire last looked
}

// A slot has the times at which a machine was admitted, and at which it last made progress.
type slot struct{ admitted, progress time.Time }

// A ticket is the place of a machine in a bootQueue.
type ticket struct {
	mac      fleet.MAC
	rank     int // the seeds of its rack when the storm began, plus the machines of the rack that came before it
	arrival  int
	asked    time.Time
	requests int           // that wait for admitted now
	admitted chan struct{} // closed when it gets a slot
}

// agentRank is the rank of a machine that waits for the agent. It is lower than all others.
const agentRank = -1

func (t *ticket) compare(u *ticket) int { return cmp.Or(t.rank-u.rank, t.arrival-u.arrival) }

func newBootQueue(limit int) *bootQueue {
	return &bootQueue{
		limit:   limit,
		slots:   map[fleet.MAC]slot{},
		tickets: map[fleet.MAC]*ticket{},
		ranks:   map[string]int{},
	}
}

// admit returns 0 if a machine may fetch its boot files, or else its place in the queue, from 1, and the seconds until it should ask again.
// Near the front, it waits for a slot up to admissionWait. seeds counts the nodes of the rack that seed the machine's image.
func (q *bootQueue) admit(ctx context.Context, mac fleet.MAC, rack string, seeds func() int) (place, sleep int) {
	return q.ask(ctx, mac, false, func() int {
		if len(q.waiting) == 0 {
			clear(q.ranks)
		}
		if _, known := q.ranks[rack]; !known {
			q.ranks[rack] = seeds()
		}
		q.ranks[rack]++
		return q.ranks[rack] - 1
	})
}

// admitForAgent is admit for a machine that runs its kernel and asks for the agent.
func (q *bootQueue) admitForAgent(ctx context.Context, mac fleet.MAC) (place, sleep int) {
	return q.ask(ctx, mac, true, func() int { return agentRank })
}

// ask implements admit and admitForAgent. It calls rank under the lock if the machine needs a place.
func (q *bootQueue) ask(ctx context.Context, mac fleet.MAC, forAgent bool, rank func() int) (place, sleep int) {
	if q.limit == 0 {
		return 0, 0
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.expire()
	if _, has := q.slots[mac]; has || len(q.waiting) == 0 && len(q.slots) < q.limit {
		q.occupy(mac)
		return 0, 0
	}
	if len(q.waiting) == 0 { // a storm begins, perhaps with other files and machines than the last one
		q.slotTime, q.moved = 0, time.Now()
	}
	t := q.enqueue(mac, forAgent, rank)
	t.requests++
	q.grant()
	if q.sleep(q.place(t)) == 0 {
		q.mu.Unlock()
		select {
		case <-t.admitted:
		case <-time.After(admissionWait):
		case <-ctx.Done():
		}
		q.mu.Lock()
	}
	t.requests--
	return q.place(t), q.sleep(q.place(t))
}

// sleep returns how many seconds a machine at a place waits before it asks again. That is a third of the time until its
// turn can come, because iPXE sleeps up to twice as long and GRUB three times. All slots may become free at once, since
// transfers that began together also end together.
//
// The time follows from slotTime and not from the admissions per second, which would fall whenever machines oversleep.
// Until the first machines of a storm are done, slotTime is at least as long as they have taken so far.
func (q *bootQueue) sleep(place int) int {
	if place <= q.limit {
		return 0
	}
	turn := max(q.slotTime, time.Since(q.moved)).Seconds() * float64(place-q.limit) / float64(q.limit)
	seconds := int(min(turn/3, maxQueueSleep))
	if place > maxWaitingCalls {
		return max(seconds, 1)
	}
	return seconds
}

// occupy gives a machine a slot, or records the progress of one that has a slot.
func (q *bootQueue) occupy(mac fleet.MAC) {
	q.slots[mac] = slot{admitted: cmp.Or(q.slots[mac].admitted, time.Now()), progress: time.Now()}
}

// enqueue returns the ticket of a machine, a new one if it has none. A ticket moves if its machine waited for the boot
// files and asks for the agent, or the other way round.
func (q *bootQueue) enqueue(mac fleet.MAC, forAgent bool, rank func() int) *ticket {
	t := q.tickets[mac]
	switch {
	case t == nil:
		t = &ticket{mac: mac, admitted: make(chan struct{})}
		q.insert(t, rank())
	case forAgent != (t.rank == agentRank):
		place := q.place(t)
		q.waiting = slices.Delete(q.waiting, place-1, place)
		q.insert(t, rank())
	}
	t.asked = time.Now()
	return t
}

// insert puts a ticket behind the others of a rank.
func (q *bootQueue) insert(t *ticket, rank int) {
	t.rank, t.arrival = rank, q.arrivals
	q.arrivals++
	at, _ := slices.BinarySearchFunc(q.waiting, t, (*ticket).compare)
	q.waiting, q.tickets[t.mac] = slices.Insert(q.waiting, at, t), t
}

// place returns the place of a ticket, from 1; 0 once it is admitted.
func (q *bootQueue) place(t *ticket) int {
	if at, found := slices.BinarySearchFunc(q.waiting, t, (*ticket).compare); found {
		return at + 1
	}
	return 0
}

// grant gives free slots to the first machines that are asking. No slot is kept for one that sleeps.
func (q *bootQueue) grant() {
	for len(q.slots) < q.limit {
		at := slices.IndexFunc(q.waiting, func(t *ticket) bool { return t.requests > 0 })
		if at < 0 {
			return
		}
		t := q.waiting[at]
		q.waiting = slices.Delete(q.waiting, at, at+1)
		q.occupy(t.mac)
		delete(q.tickets, t.mac)
		close(t.admitted)
	}
}

// expire frees the slots and tickets of machines that are gone, once a second.
func (q *bootQueue) expire() {
	if time.Since(q.expired) < time.Second {
		return
	}
	q.expired = time.Now()
	maps.DeleteFunc(q.slots, func(_ fleet.MAC, s slot) bool { return time.Since(s.progress) > slotTimeout })
	q.waiting = slices.DeleteFunc(q.waiting, func(t *ticket) bool {
		gone := time.Since(t.asked) > ticketTimeout
		if gone {
			delete(q.tickets, t.mac)
		}
		return gone
	})
}

// extend keeps the slot of a machine whose transfer makes progress.
func (q *bootQueue) extend(mac fleet.MAC) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if _, has := q.slots[mac]; has {
		q.occupy(mac)
	}
}

// release frees the slot of a machine that has its boot files or the agent.
func (q *bootQueue) release(mac fleet.MAC) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if s, has := q.slots[mac]; has {
		kept := min(time.Since(s.admitted), 2*q.slotTime+slotTimeout) // one crawling machine must not set the pace
		q.slotTime += (kept - q.slotTime) / slotTimeSamples
		q.moved = time.Now()
	}
	delete(q.slots, mac)
	q.grant()
}

// length returns how many machines wait.
func (q *bootQueue) length() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.expire()
	return len(q.waiting)
}
