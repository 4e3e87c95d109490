// Package prober finds out within seconds whether a node has died. Every controller probes the nodes that it has not
// heard of for a while, and records what it finds in its journal. observe/dead.go concludes from the results of all
// controllers.
//
// A node is missed once its report is overdue and five probes in a row had no answer. So one lost report is no death,
// nor is a stall of ten seconds, and a node behind a firewall is safe as long as it reports. With the wait for a veto
// of another controller, a death is known 28 s after the last sign of life.
//
// A probe that has not left the controller says nothing about the node, and is not one of the five.
package prober

import (
	"cmp"
	"crypto/hmac"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// StepInterval is the time between two calls of Prober.Step.
const StepInterval = 500 * time.Millisecond

const (
	probeAfter    = 14 * time.Second // without a sign of life; so a healthy node gets one probe between two reports
	retryInterval = 2 * time.Second
	slowInterval  = 10 * time.Second // between the probes of a node that is missed, or that they do not reach
	probesToMiss  = 5                // counted, not timed: a controller that stalls has not probed

	// A node is blocked if it reports twice in a row while that many probes had no answer.
	probesToBlock = 3

	// failuresToWarn is how many probes in a row must fail to be sent. A buffer that is full for a moment is no fault.
	failuresToWarn = 3
)

// A Prober probes the nodes of a journal. Its methods are safe for concurrent use.
type Prober struct {
	journal *observe.Journal
	now     func() time.Time

	mu      sync.Mutex
	steps   uint64
	nonce   uint64            // the last one
	watches map[string]*watch // by node
	waiting map[uint64]*watch // by the nonce of their unanswered probes
	unsent  Unsent            // as of the last step
}

// Unsent describes the nodes to which this controller cannot send probes.
type Unsent struct {
	Nodes []string   // sorted
	To    netip.Addr // of the first node
	Err   error      // why its last probe was not sent
}

// A watch is the state of the probes of one boot.
type watch struct {
	target observe.Target // as of the last step
	step   uint64         // the number of that step

	answered   time.Time // the last answer
	probed     time.Time // the last probe
	unanswered int       // probes since the last sign of life
	unsent     int       // those of them that have not left this controller
	ignored    int       // reports in a row that came while probes had no answer

	failures int        // probes in a row that have not left this controller
	failure  error      // why the last one has not
	to       netip.Addr // its destination

	nonce  uint64 // a probe is repeated with the same nonce until it is answered
	answer []byte // the expected answer, or nil
}

// New returns a Prober. seed must be random, so that an answer to an earlier process is no answer to this one.
func New(journal *observe.Journal, now func() time.Time, seed uint64) *Prober {
	return &Prober{journal: journal, now: now, nonce: seed, watches: map[string]*watch{}, waiting: map[uint64]*watch{}}
}

// A Probe is a datagram for a node.
type Probe struct {
	Node     string
	To       netip.AddrPort
	Datagram []byte

	repeated bool // the last one had no answer
}

// Step records the nodes that have not answered, and returns the probes that are to be sent now. cutOff is whether this
// controller is cut off from the others.
func (p *Prober) Step(state fleet.State, self string, cutOff bool) (due []Probe) {
	cluster, _ := state.Cluster()
	p.journal.SetView(self, len(cluster.Controllers), cutOff)
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.now()
	p.unsent = Unsent{}
	for _, w := range p.needAttention(now) {
		t := w.target
		if cutOff {
			w.unanswered, w.unsent, w.ignored = 0, 0, 0 // the fault is likely here
		}
		if w.failures >= failuresToWarn {
			p.unsent = Unsent{append(p.unsent.Nodes, t.Node), cmp.Or(p.unsent.To, w.to), cmp.Or(p.unsent.Err, w.failure)}
		}
		switch {
		case w.ignored >= 2:
			p.journal.RecordProbe(t.Node, t.BootID, observe.ProbeBlocked)
		case w.unanswered-w.unsent >= probesToMiss && w.quietFor(now) >= fleet.MaxReportGap:
			p.journal.RecordProbe(t.Node, t.BootID, observe.ProbeMissed)
		}
		interval := retryInterval
		if t.Missed || t.Blocked {
			interval = slowInterval
		}
		if now.Sub(w.probed) < interval-StepInterval/2 {
			continue
		}
		if to := agentreport.AddressOf(state, t.Node, t.MAC); to.IsValid() {
			repeated := w.answer != nil
			due = append(due, Probe{t.Node, to, p.probe(w, cluster.WakeKey(t.EnrolledAs, t.BootID), now), repeated})
		}
	}
	return due
}

// recordSend takes the result of sending a probe of the last step.
func (p *Prober) recordSend(probe Probe, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.watches[probe.Node]
	if err == nil {
		w.failures = 0
		return
	}
	w.unsent++
	w.failures++
	w.failure, w.to = err, probe.To.Addr()
}

// Unsent returns the nodes whose last probes could not be sent.
func (p *Prober) Unsent() Unsent {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.unsent
}

// needAttention brings the watches up to date with the journal, and returns by name those that are quiet or in doubt,
// or whose last probe was not sent. The caller holds p.mu.
func (p *Prober) needAttention(now time.Time) (quiet []*watch) {
	p.steps++
	for t := range p.journal.Targets() {
		w := p.watches[t.Node]
		if w == nil || w.target.BootID != t.BootID {
			w = &watch{}
			p.watches[t.Node] = w
		}
		if t.Heard.After(w.target.Heard) {
			if w.unanswered >= probesToBlock && t.Reported.After(w.target.Reported) {
				w.ignored++
			}
			w.unanswered, w.unsent = 0, 0
		}
		w.target, w.step = t, p.steps
		if t.Doubted || w.failures > 0 || w.quietFor(now) >= probeAfter {
			quiet = append(quiet, w)
		}
	}
	maps.DeleteFunc(p.watches, func(_ string, w *watch) bool { return w.step != p.steps })
	maps.DeleteFunc(p.waiting, func(_ uint64, w *watch) bool { return w.step != p.steps })
	slices.SortFunc(quiet, func(a, b *watch) int { return cmp.Compare(a.target.Node, b.target.Node) })
	return quiet
}

// quietFor returns the time since the last sign of life.
func (w *watch) quietFor(now time.Time) time.Duration {
	return min(now.Sub(w.target.Heard), now.Sub(w.answered))
}

// probe returns the next probe of a watch. The caller holds p.mu.
func (p *Prober) probe(w *watch, key []byte, now time.Time) []byte {
	if w.answer == nil {
		p.nonce++
		p.waiting[p.nonce], w.nonce = w, p.nonce
	}
	probe := fleet.NewProbe(key, w.nonce) // the key may have been rotated since the last try
	w.answer, w.probed = fleet.AnswerProbe(key, probe), now
	w.unanswered++
	return probe
}

// Receive takes a datagram that may be the answer to a probe. Each answer counts once.
func (p *Prober) Receive(datagram []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	nonce, _ := fleet.ProbeNonce(datagram)
	w := p.waiting[nonce]
	if w == nil || !hmac.Equal(datagram, w.answer) {
		return
	}
	delete(p.waiting, nonce)
	w.answered, w.answer = p.now(), nil
	w.unanswered, w.unsent, w.ignored = 0, 0, 0
	p.journal.RecordProbe(w.target.Node, w.target.BootID, observe.ProbeAnswered)
}
