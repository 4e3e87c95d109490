// Package simulate simulates how an image spreads through a swarm. It runs the real packages origin and peerselect with a
// model of nodes and links, event by event in simulated time.
//
// # The model
//
// An incomplete node reports to a controller and gets peers from its graph, both as often as package tracker decides.
// It connects to them, and disconnects peers that it dialed and that are no longer in the response. It has at most
// 24 connections. Nobody is choked. Data travels as fragments: a quarter of a piece, or half of one in large swarms. A
// free uplink serves its connections in turn, and the requests of each in order. The receiver keeps as many pending as
// the connection carries in Net.Queue. If that is less than two fragments, it chooses each at the last moment. A real
// node has a longer minimum, and cancels requests to slow peers; on links of a few MB/s the two differ.
// The receiver chooses a fragment of a piece that it has begun, else of the rarest piece among its neighbours', else at
// random. When all missing fragments are requested, those from slow senders are requested a second time. A piece is
// announced to the neighbours once it is complete and verified.
//
// A fragment occupies the sender's uplink, the uplinks of both racks if they differ, the receiver's downlink, and what
// Costs limits: the cores of both, the receiver's serial stage and the connection. Every connection carries one
// fragment at a time, so links are shared almost max-min fairly, as by TCP. Links lose nothing, the core of the network
// has no limit, and controllers have the image in memory.
//
// The model omits delays between controllers, the CPU time of reports, and range requests over HTTPS, which a real node
// uses after 20 seconds without a piece. Controllers notice failures after Net.Lag, and so do peers unless the
// connections are reset.
//
// # Accuracy
//
// The model was not fitted to these measurements of 256 MiB from a prototype of the origin to processes on loopback
// with limited uplinks (TestModelAgreesWithMeasurements).
//
//	                                                      makespan, s            images sent
//	                                                  measured  model        measured  model
//	16 nodes, 20 MB/s, pieces of 1 MiB                    14.3   14.2            1.00   1.00
//	32 nodes, 10 MB/s, degree 6                           30.7   28.9            1.00   1.00
//	48 nodes, 6 MB/s, degree 8                            57.0   48.9            1.02   1.00
//	16 nodes, 20 MB/s, pieces of 4 MiB                    19.0   16.2            1.00   1.00
//	16 nodes, 20 MB/s, pieces of 16 MiB                   28.0   24.6            1.00   1.00
//	16 nodes, 20 MB/s, 2 die after 3 s                    14.8   14.2            1.07   1.01
//	16 nodes, 20 MB/s, 0.5 s apart                        16.8   16.6            1.00   1.00
//	16 nodes, 20 MB/s, and 8 when the first is done       21.6   18.8            1.00   1.00
//
// It is up to 15 % too fast, since real clients pause now and then. Compare shows it beside runs of
// test/suites/swarmlab.
package simulate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/seeder/origin"
)

// Limits of a Scenario.
const (
	MaxNodes       = 20_000
	MaxControllers = 16
	MaxSize        = 1 << 44
	MaxPieceLength = origin.MaxQueued * origin.MaxBlock // a node requests a whole piece from a controller at once
	MaxRate        = 1e12                               // bytes per second
)

// ErrScenario is the reason of errors about an invalid Scenario.
var ErrScenario = errors.New("bad scenario")

// A Scenario describes an image and the nodes that download it. Rates are in bytes per second, times count from the
// start. Zero values stand for the default in the comment.
type Scenario struct {
	Size        int64 `json:"size"`                   // of the image in bytes; required
	PieceLength int64 `json:"piece_length,omitempty"` // in bytes; 0: as controllers choose it
	Nodes       int   `json:"nodes"`                  // 1 to MaxNodes; required
	RackSize    int   `json:"rack_size,omitempty"`    // nodes per rack; 0: one rack

	Node       Class   `json:"node"`                  // all nodes except those of Others; required
	Others     []Class `json:"others,omitempty"`      // each replaces Count nodes, chosen at random
	RackUplink float64 `json:"rack_uplink,omitempty"` // of each rack in each direction; 0: no limit

	Controllers    int     `json:"controllers,omitempty"` // 0: 1
	ControllerRate float64 `json:"controller_rate"`       // upload of each; required

	Arrivals []Arrival `json:"arrivals,omitempty"` // in the order of the nodes, rack after rack; empty: all at 0
	Failures []Failure `json:"failures,omitempty"`

	Seed  uint64 `json:"seed"`
	Net   Net    `json:"net,omitzero"`
	Costs Costs  `json:"costs,omitzero"`
	// Limit ends a longer run with ErrStalled, in simulated time. 0: a day after the last arrival.
	Limit time.Duration `json:"limit_ns,omitempty"`

	// Observe is called from time to time; may be nil.
	Observe func(Progress) `json:"-"`

	graph func(node int) []int // peers of a node instead of those of peerselect; for calibration
}

// A Class describes nodes with equal links.
type Class struct {
	Count int     `json:"count,omitempty"` // nodes; not used in Scenario.Node
	Up    float64 `json:"up"`              // link; required
	Down  float64 `json:"down"`            // required
}

// An Arrival is a group of nodes that start evenly between At and At+Over.
type Arrival struct {
	Nodes int           `json:"nodes"`
	At    time.Duration `json:"at_ns"`
	Over  time.Duration `json:"over_ns"`
}

// A Fault is a kind of failure.
type Fault int

const (
	Dies           Fault = iota // a node whose connections are reset
	Vanishes                    // a node that loses power
	Freezes                     // a node that keeps its connections and does nothing
	ControllerDies              // a controller whose connections are reset
)

var faults = [...]string{Dies: "dies", Vanishes: "vanishes", Freezes: "freezes", ControllerDies: "controller dies"}

func (f Fault) String() string {
	if f < 0 || int(f) >= len(faults) {
		return fmt.Sprintf("Fault(%d)", int(f))
	}
	return faults[f]
}

func (f Fault) MarshalText() ([]byte, error) { return []byte(f.String()), nil }

// A Failure affects Count nodes or controllers, chosen at random among those that are alive at At.
type Failure struct {
	Kind  Fault         `json:"kind"`
	Count int           `json:"count"`
	At    time.Duration `json:"at_ns"`
}

// Net describes delays and overheads. Zero values stand for the defaults.
type Net struct {
	Delay    time.Duration `json:"delay_ns,omitempty"`  // of a message, processing included; 0: 1 ms
	Jitter   time.Duration `json:"jitter_ns,omitempty"` // maximum before a node's first report; 0: 100 ms
	Lag      time.Duration `json:"lag_ns,omitempty"`    // until controllers and peers notice a silent node; 0: 6 s
	Overhead float64       `json:"overhead,omitempty"`  // bytes on the wire per byte of payload, minus 1; 0: 0.002
	Queue    time.Duration `json:"queue_ns,omitempty"`  // of requests that a node keeps pending at a peer; 0: 50 ms
	Window   int64         `json:"window,omitempty"`    // origin.Config.Window; 0: the origin's default
}

// Progress describes how far a run is.
type Progress struct {
	Now      time.Duration // simulated
	Pieces   int64         // received by nodes, all together
	Total    int64         // to be received by nodes
	Complete int           // nodes
}

const (
	defaultDelay    = time.Millisecond
	defaultJitter   = 100 * time.Millisecond
	defaultLag      = 6 * time.Second
	defaultOverhead = 0.002
	defaultLimit    = 24 * time.Hour
	defaultQueue    = 50 * time.Millisecond
)

// check returns ErrScenario if s is invalid.
func (s *Scenario) check() error {
	refuse := func(format string, a ...any) error {
		return fmt.Errorf("%w: %s", ErrScenario, fmt.Sprintf(format, a...))
	}
	switch {
	case s.Size < 1 || s.Size > MaxSize:
		return refuse("an image of %d bytes; want 1 to %d", s.Size, int64(MaxSize))
	case s.PieceLength < 0 || s.PieceLength > MaxPieceLength:
		return refuse("pieces of %d bytes; want 0 for the usual ones, or up to %d", s.PieceLength, MaxPieceLength)
	case s.Nodes < 1 || s.Nodes > MaxNodes:
		return refuse("%d nodes; want 1 to %d", s.Nodes, MaxNodes)
	case s.RackSize < 0:
		return refuse("racks of %d nodes; want 1 or more, or 0 for a single rack", s.RackSize)
	case s.Controllers < 0 || s.Controllers > MaxControllers:
		return refuse("%d controllers; want 1 to %d", s.Controllers, MaxControllers)
	case !rate(s.ControllerRate):
		return refuse("a controller's rate of %g bytes/s; want more than 0 and at most %g", s.ControllerRate, float64(MaxRate))
	case s.RackUplink != 0 && !rate(s.RackUplink):
		return refuse("a rack's uplink of %g bytes/s; want at most %g, or 0 for no limit", s.RackUplink, float64(MaxRate))
	case s.Limit < 0:
		return refuse("a negative limit; want 0 for the default, or more")
	case !s.Costs.valid():
		return refuse("costs of %+v; want none that is negative, and at least one core with costs per GB", s.Costs)
	}
	n := s.Net
	if min(n.Delay, n.Jitter, n.Lag, n.Queue) < 0 || n.Overhead < 0 || n.Overhead > 1 || n.Window < 0 {
		return refuse("a negative cost of the network, or an overhead beyond 1: %+v", n)
	}
	return errors.Join(s.checkClasses(refuse), s.checkTimes(refuse))
}

func rate(r float64) bool { return r > 0 && r <= MaxRate }

func (s *Scenario) checkClasses(refuse func(string, ...any) error) error {
	claimed := 0
	for _, c := range append([]Class{s.Node}, s.Others...) {
		if !rate(c.Up) || !rate(c.Down) {
			return refuse("nodes with %g bytes/s up and %g down; want more than 0 and at most %g",
				c.Up, c.Down, float64(MaxRate))
		}
	}
	for _, c := range s.Others {
		if c.Count < 0 || c.Count > s.Nodes {
			return refuse("a class of %d nodes of %d", c.Count, s.Nodes)
		}
		claimed += c.Count
	}
	if claimed > s.Nodes {
		return refuse("classes of %d nodes in all, of %d", claimed, s.Nodes)
	}
	return nil
}

func (s *Scenario) checkTimes(refuse func(string, ...any) error) error {
	const longest = 365 * 24 * time.Hour
	arriving := 0
	for _, a := range s.Arrivals {
		if a.Nodes < 0 || a.Nodes > s.Nodes || a.At < 0 || a.Over < 0 || a.At > longest || a.Over > longest {
			return refuse("an arrival of %d nodes at %v over %v", a.Nodes, a.At, a.Over)
		}
		arriving += a.Nodes
	}
	if len(s.Arrivals) > 0 && arriving != s.Nodes {
		return refuse("arrivals of %d nodes in all; want %d", arriving, s.Nodes)
	}
	nodes, controllers := 0, 0
	for _, f := range s.Failures {
		if f.Kind < Dies || f.Kind > ControllerDies || f.Count < 0 || f.Count > MaxNodes || f.At < 0 || f.At > longest {
			return refuse("failure %v of %d at %v", f.Kind, f.Count, f.At)
		}
		if f.Kind == ControllerDies {
			controllers += f.Count
		} else {
			nodes += f.Count
		}
	}
	if nodes >= s.Nodes || controllers >= max(1, s.Controllers) {
		return refuse("%d of %d nodes and %d of %d controllers fail; leave at least one of each", nodes, s.Nodes, controllers, max(1, s.Controllers))
	}
	return nil
}

// filled returns s with its defaults.
func (s Scenario) filled() Scenario {
	s.Controllers = max(1, s.Controllers)
	if s.RackSize == 0 || s.RackSize > s.Nodes {
		s.RackSize = s.Nodes
	}
	if s.PieceLength == 0 {
		s.PieceLength = seeder.PieceLength(s.Size)
	}
	if len(s.Arrivals) == 0 {
		s.Arrivals = []Arrival{{Nodes: s.Nodes}}
	}
	setDefault(&s.Net.Delay, defaultDelay)
	setDefault(&s.Net.Queue, defaultQueue)
	setDefault(&s.Net.Jitter, defaultJitter)
	setDefault(&s.Net.Lag, defaultLag)
	setDefault(&s.Net.Overhead, defaultOverhead)
	if s.Limit == 0 {
		for _, a := range s.Arrivals {
			s.Limit = max(s.Limit, a.At+a.Over)
		}
		s.Limit += defaultLimit
	}
	return s
}

func setDefault[T comparable](v *T, def T) {
	var zero T
	if *v == zero {
		*v = def
	}
}

// ErrStalled means that nodes cannot be completed, or not within the limit.
var ErrStalled = errors.New("the swarm stalls")

const (
	contextEvery = 1 << 12 // events between checks of the context
	observeEvery = 1 << 18 // events between calls of Scenario.Observe
)

// Run simulates s until every live node is complete. Equal scenarios have equal results. The error is ErrScenario,
// ErrStalled or that of ctx. Run uses one processor and about a byte of memory per node and piece.
func Run(ctx context.Context, s Scenario) (Result, error) {
	if err := s.check(); err != nil {
		return Result{}, err
	}
	w, err := newSwarm(s.filled())
	if err != nil {
		return Result{}, fmt.Errorf("simulate: %w", err)
	}
	if err := w.run(ctx); err != nil {
		return Result{}, err
	}
	return w.result(), nil
}

func (w *swarm) run(ctx context.Context) error {
	for n := 1; w.waiting() > 0; n++ {
		if n%contextEvery == 0 {
			if err := ctx.Err(); err != nil {
				return err
			}
			if n%observeEvery == 0 && w.Observe != nil {
				w.Observe(w.progress())
			}
		}
		e := w.events.pop()
		if e.at > int64(w.Limit) {
			return w.stalled()
		}
		w.now = e.at
		w.sample()
		w.handle(e)
		w.tally.events++
		if w.err != nil {
			return w.err
		}
	}
	return nil
}

// time returns the simulated time since the start.
func (w *swarm) time() time.Duration { return time.Duration(w.now) }

// waiting returns the number of incomplete live nodes.
func (w *swarm) waiting() int {
	return w.Nodes - w.tally.complete - w.tally.failed
}

func (w *swarm) stalled() error {
	return fmt.Errorf("%w: after %v %d of %d nodes are complete, %d failed, and %d wait", ErrStalled,
		w.time().Round(time.Millisecond), w.tally.complete, w.Nodes, w.tally.failed, w.waiting())
}

func (w *swarm) progress() Progress {
	return Progress{Now: w.time(), Pieces: w.tally.pieces, Complete: w.tally.complete,
		Total: int64(w.Nodes)*int64(w.pieces) - w.tally.unfinished}
}

func (w *swarm) handle(e event) {
	switch e.kind {
	case evDone:
		w.done(e)
	case evFree:
		w.nodes[e.a].sending = false
		w.serve(e.a)
	case evHave:
		w.announce(e.a, e.b)
	case evArrive:
		w.arrive(e.a)
	case evAsk:
		w.ask(e.a)
	case evConnect:
		w.connect(e.a, e.b)
	case evNudge:
		w.nudge(e.a)
	case evJoin:
		w.join(e.a)
	case evAdvertise:
		w.requestPiece(e.a, e.b)
	case evBlock:
		w.blockDone(e)
	case evOriginUp:
		w.controllers[e.a].sending = false
		w.serveFeeds(e.a)
	case evTick:
		w.tick(e.a)
	default:
		w.handleRare(e)
	}
}

func (w *swarm) handleRare(e event) {
	switch e.kind {
	case evDisconnect:
		w.disconnectAll(e.a)
	case evFail:
		w.fail(w.Failures[e.a])
	case evShare:
		w.share()
	case evNotice:
		w.notice(e.a)
	case evWatch:
		w.watch()
	}
}

// watch ends a run without progress.
func (w *swarm) watch() {
	if w.tally.pieces == w.tally.watched && w.now > int64(w.lastArrival())+int64(stalledAfter) {
		w.err = w.stalled()
	}
	w.tally.watched = w.tally.pieces
	w.post(event{at: w.now + int64(stalledAfter), kind: evWatch})
}

// lastArrival returns when the last node starts.
func (s *Scenario) lastArrival() time.Duration {
	last := time.Duration(0)
	for _, a := range s.Arrivals {
		last = max(last, a.At+a.Over)
	}
	return last
}
