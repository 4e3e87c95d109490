package simulate

import (
	"encoding/binary"
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/reportloop"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

// firstPieceReport is the time from a node's first piece to the report about it. A download notices that piece within
// a quarter of a second.
const firstPieceReport = 250*time.Millisecond + reportloop.Delay

// An exchange is the request of one controller for the observations of another.
type exchange struct {
	boots  []observed // that wait for it
	joined bool       // one of them is a first report
	due    bool       // an evExchange is queued
}

type observed struct {
	node int32
	boot fleet.Boot
}

// clock returns the simulated time for the trackers.
func (w *swarm) clock() time.Time { return time.Unix(1e9, w.now) }

// ask starts a node, or sends its report of a number, and connects to the peers of the answer.
func (w *swarm) ask(p, number int32) {
	n := &w.nodes[p]
	if n.mode == absent {
		n.mode = fetching
	}
	if n.mode != fetching || number != n.reports {
		return // it has reported earlier
	}
	answer, interval := w.trackerOf(p).Respond(w.names[p], w.report(p), w.clock())
	w.prune(p, answer.Peers)
	for _, peer := range answer.Peers {
		w.call(p, nodeAt(peer))
	}
	if answer.Origin {
		w.callControllers(p)
	}
	w.askIn(p, interval*3/4+time.Duration(w.random.Int64N(int64(interval)/2)))
}

// askIn makes a node send its next report after a time, unless it does so earlier.
func (w *swarm) askIn(p int32, d time.Duration) {
	w.post(event{at: w.now + int64(d), kind: evAsk, a: p, b: w.nodes[p].reports})
}

func (w *swarm) trackerOf(p int32) *tracker.Tracker { return w.controllers[w.nodes[p].home].tracker }

// report tells a node's controller what it has, and returns the report.
func (w *swarm) report(p int32) fleet.Report {
	n := &w.nodes[p]
	r := fleet.Report{Swarm: fleet.SwarmReport{Have: int64(n.haves) * w.PieceLength, Complete: n.mode == complete}}
	binary.BigEndian.PutUint64(r.Swarm.Blob[:], w.seed|1)
	w.trackerOf(p).Report(w.names[p], w.racks[n.rack], address(p), r, w.clock())
	for c := range int32(w.Controllers) {
		if x := &w.controllers[c].exchanges[n.home]; c != n.home {
			x.boots = append(x.boots, observed{p, fleet.Boot{Node: w.names[p], Swarm: r.Swarm, LastSeen: w.clock()}})
			x.joined = x.joined || n.reports == 0
			if !x.due {
				x.due = true
				w.post(event{at: w.now + delay, kind: evExchange, a: c, b: n.home})
			}
		}
	}
	n.reports++
	return r
}

// exchange gives controller c what another one has observed. Its next request follows after a pause.
func (w *swarm) exchange(c, from int32) {
	x := &w.controllers[c].exchanges[from]
	for _, o := range x.boots {
		w.controllers[c].tracker.Merge(o.boot, w.racks[w.nodes[o.node].rack], address(o.node), w.clock())
	}
	pause := tracker.ExchangePause(w.Nodes, x.joined)
	*x = exchange{boots: x.boots[:0], due: len(x.boots) > 0}
	if x.due {
		w.post(event{at: w.now + int64(pause), kind: evExchange, a: c, b: from})
	}
}

// address returns the address of node n.
func address(n int32) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, byte(n >> 16), byte(n >> 8), byte(n)}), 6881)
}

func nodeAt(a netip.AddrPort) int32 {
	b := a.Addr().As4()
	return int32(b[1])<<16 | int32(b[2])<<8 | int32(b[3])
}
