// Package virtualnet is a network of hosts in racks, with TCP connections that run in the virtual time of
// testing/synctest. Create and use a Network inside one bubble.
//
// Messages travel as their bytes, and take only the network's delay. A block of data travels as its length, in chunks.
// A chunk occupies the sender's link and processors, the uplinks of both racks if they differ, and the receiver's link
// and processors. Each of these serves chunks in the order of their arrival. A connection has one chunk under way at a
// time, so connections share a link about evenly, as they do with TCP. A message waits behind the blocks that were
// written before it. There is no loss and no slow start, and the core of the network has no limit.
package virtualnet

import (
	"container/heap"
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// A Config describes a Network.
type Config struct {
	Delay      time.Duration // of a packet, in one direction
	Overhead   float64       // bytes of headers for each byte of data
	Chunk      int           // bytes
	Connection float64       // bytes per second that one connection carries at most; 0 for no limit
}

// A Network connects hosts. Its methods, and those of its hosts and connections, are safe for concurrent use.
type Network struct {
	config Config
	start  time.Time
	wake   chan struct{} // tells Run of an event that is due before it would wake

	mu          sync.Mutex // also guards all racks, hosts and connections
	hosts       map[netip.Addr]*Host
	events      eventQueue
	posted      int64
	sleepsUntil time.Duration
}

// New returns a network without hosts. Nothing arrives until Run is called.
func New(c Config) *Network {
	return &Network{config: c, start: time.Now(), wake: make(chan struct{}, 1), hosts: map[netip.Addr]*Host{}}
}

// now returns the time since the network was made.
func (n *Network) now() time.Duration { return time.Since(n.start) }

// Run moves data until ctx ends. It handles events in batches, half a delay apart, since each wake-up costs real time.
// The links are accounted with the exact times.
func (n *Network) Run(ctx context.Context) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		timer.Reset(n.handleDue())
		select {
		case <-timer.C:
		case <-n.wake:
		case <-ctx.Done():
			return
		}
	}
}

// handleDue handles the events that are due, and returns the time until the next batch.
func (n *Network) handleDue() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := n.now()
	n.sleepsUntil = 0
	for len(n.events) > 0 && n.events[0].at <= now {
		heap.Pop(&n.events).(*event).handle()
	}
	n.sleepsUntil = now + time.Hour
	if len(n.events) > 0 {
		n.sleepsUntil = n.batchOf(n.events[0].at)
	}
	return n.sleepsUntil - now
}

// batchOf returns when Run handles an event.
func (n *Network) batchOf(at time.Duration) time.Duration {
	step := n.config.Delay / 2
	return (at + step - 1) / step * step
}

// post makes Run call handle at a time, with n.mu held. The caller holds n.mu.
func (n *Network) post(at time.Duration, handle func()) {
	n.posted++
	heap.Push(&n.events, &event{at, n.posted, handle})
	if batch := n.batchOf(at); batch < n.sleepsUntil {
		n.sleepsUntil = batch
		retry.Wake(n.wake)
	}
}

type event struct {
	at     time.Duration
	number int64 // orders events of the same time
	handle func()
}

// An eventQueue is a heap with the earliest event first.
type eventQueue []*event

func (q eventQueue) Len() int      { return len(q) }
func (q eventQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *eventQueue) Push(e any)   { *q = append(*q, e.(*event)) }

func (q eventQueue) Less(i, j int) bool {
	return q[i].at < q[j].at || q[i].at == q[j].at && q[i].number < q[j].number
}

func (q *eventQueue) Pop() any {
	last := len(*q) - 1
	e := (*q)[last]
	(*q)[last], *q = nil, (*q)[:last]
	return e
}

// A line is one direction of a link, or a stage of processing. It is the time until which it is busy.
type line time.Duration

// pass passes bytes at a rate in bytes per second, and returns when the last one has passed. A rate of 0 is no limit.
func (l *line) pass(now time.Duration, bytes, rate float64) time.Duration {
	if rate == 0 {
		return now
	}
	*l = line(max(time.Duration(*l), now) + time.Duration(bytes/rate*float64(time.Second)))
	return time.Duration(*l)
}

// carry sends a chunk of data, and returns when its last byte has passed all lines. The caller holds n.mu.
func (n *Network) carry(from, to *Host, now time.Duration, size int) time.Duration {
	data := float64(size)
	wire := data * (1 + n.config.Overhead)
	done := max(
		from.up.pass(now, wire, from.Link),
		from.sending.pass(now, data, from.SendRate),
		to.down.pass(now, wire, to.Link),
		to.receiving.pass(now, data, to.ReceiveRate),
		new(line).pass(now, data, n.config.Connection),
	)
	from.stats.Sent += int64(size)
	if from.Rack != to.Rack {
		from.stats.LeftRack += int64(size)
		done = max(done, from.Rack.up.pass(now, wire, from.Rack.Uplink), to.Rack.down.pass(now, wire, to.Rack.Uplink))
	}
	return done
}
