// Package simulate is a model of a swarm, for clusters that are too large for package virtualswarm. It runs the real
// trackers and the real package origin with a model of nodes and links, event by event. It knows only equal nodes that
// start together, of which some may lose power. "make bench-virtual" compares it with the real code.
//
// # The model
//
// An incomplete node reports to its controller as often as the agent does, and controllers learn of each other's nodes
// as late as real ones do. A node connects to the peers of the answer, and disconnects those that it dialed and that
// are no longer named. It has at most 24 connections, and chokes nobody.
//
// Data travels as fragments of a piece. A free uplink serves its connections in turn, and the requests of each in
// order. The receiver keeps as many pending as the connection carries in 50 ms. If that is less than two fragments, it
// chooses each at the last moment. It chooses a fragment of a piece that it has begun, else of the rarest piece among
// its neighbours', else at random. When all missing fragments are requested, those from slow senders are requested a
// second time. A piece is announced to the neighbours once it is complete and verified.
//
// A fragment occupies the sender's uplink, the uplinks of both racks if they differ, the receiver's downlink, and the
// processors of both. Every connection carries one fragment at a time, so links are shared about evenly, as by TCP.
//
// Neighbours soon move their requests away from a node that has lost power. Controllers keep its connections until
// these time out. The model has no fallback to HTTPS.
package simulate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/samara-hpc/samara/test/fakes/virtualswarm"
)

// A Result describes a completed run, as virtualswarm.Result does.
type Result struct {
	Last         float64 `json:"last_s"`
	OriginCopies float64 `json:"origin_copies"`
	CrossRack    float64 `json:"cross_rack_share"`
}

// ErrStalled means that no node has got a piece for a long time.
var ErrStalled = errors.New("the swarm stalls")

const (
	stalledAfter = 10 * time.Minute
	contextEvery = 1 << 12 // events between checks of the context
)

// Run simulates s until every live node is complete. The error is ErrStalled, that of ctx, or a fault that the model
// does not have. Run uses one processor and about a byte of memory for each node and piece.
func Run(ctx context.Context, s virtualswarm.Scenario, seed uint64) (Result, error) {
	if s.Fault.Count > 0 && s.Fault.Kind != virtualswarm.PowerLoss {
		return Result{}, fmt.Errorf("the model has no fault %q; run it with package virtualswarm", s.Fault.Kind)
	}
	w, err := newSwarm(s, seed)
	if err == nil {
		err = w.run(ctx)
	}
	if err != nil {
		return Result{}, err
	}
	return Result{
		Last:         time.Duration(w.lastCompleted).Seconds(),
		OriginCopies: float64(w.originSent) / float64(w.Size),
		CrossRack:    float64(w.crossed) / float64(max(1, w.sent)),
	}, nil
}

func (w *swarm) run(ctx context.Context) error {
	for n := 0; w.waiting > 0 && w.err == nil; n++ {
		if n%contextEvery == 0 && ctx.Err() != nil {
			return ctx.Err()
		}
		e := w.events.pop() // an incomplete node always has a report to come
		if w.now = e.at; w.now-w.progressed > int64(stalledAfter) {
			return fmt.Errorf("%w: %d of %d nodes still wait after %v", ErrStalled, w.waiting, w.Nodes, w.time())
		}
		w.handle(e)
	}
	return w.err
}

// time returns the simulated time since the start.
func (w *swarm) time() time.Duration { return time.Duration(w.now) }

func (w *swarm) handle(e event) {
	switch e.kind {
	case evDone:
		w.done(e)
	case evFree:
		w.nodes[e.a].sending = false
		w.serve(e.a)
	case evHave:
		w.announce(e.a, e.b)
	case evAsk:
		w.ask(e.a, e.b)
	case evExchange:
		w.exchange(e.a, e.b)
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
	case evDisconnect:
		w.disconnectPeers(e.a)
	case evTimeout:
		w.closeFeed(e.a)
	}
}
