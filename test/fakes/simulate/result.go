package simulate

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// A Result describes a completed run. Durations are simulated, sizes are in bytes.
type Result struct {
	Nodes       int           `json:"nodes"`
	Size        int64         `json:"size"`
	PieceLength int64         `json:"piece_length"`
	Pieces      int           `json:"pieces"`
	Seed        uint64        `json:"seed"`
	Makespan    time.Duration `json:"makespan_ns"` // until the last live node was complete
	Limit       time.Duration `json:"limit_ns"`    // physical limit for these links
	Ratio       float64       `json:"ratio"`       // Makespan / Limit
	HTTP        time.Duration `json:"http_ns"`     // Scenario.HTTP from the controllers, and at least Limit

	Completed  int      `json:"completed"`    // nodes
	Failed     int      `json:"failed"`       // nodes that failed before they were complete
	Completion Quantile `json:"completion"`   // time from a node's start until it was complete
	FirstByte  Quantile `json:"first_byte"`   // time from a node's start until its first byte
	OriginSent []int64  `json:"origin_sent"`  // by controller
	Origin     float64  `json:"origin_ratio"` // bytes sent by controllers / Size
	FromPeers  int64    `json:"from_peers"`   // received from other nodes, without duplicates
	FromOrigin int64    `json:"from_origin"`  // received from controllers, without duplicates
	Twice      int64    `json:"twice"`        // duplicates
	Dropped    int64    `json:"dropped"`      // in transit when a connection or the run ended
	Starving   int      `json:"starving"`     // pieces that an origin advertised again

	NodeUplink float64 `json:"node_uplink"`           // utilization until Makespan
	RackUplink float64 `json:"rack_uplink,omitempty"` // of the busiest rack in its busier direction
	CrossRack  float64 `json:"cross_rack"`            // fraction of the bytes between nodes that left a rack

	Curve  []Point `json:"curve"`
	Events int64   `json:"events"` // simulated

	sentByNodes int64
}

// Quantiles of a set of times.
type Quantile struct {
	P50  time.Duration `json:"p50_ns"`
	P90  time.Duration `json:"p90_ns"`
	P99  time.Duration `json:"p99_ns"`
	Last time.Duration `json:"last_ns"`
}

// A Point is the progress at one time.
type Point struct {
	At       time.Duration `json:"at_ns"`
	Done     float64       `json:"done"`     // fraction of all bytes to be received
	Complete int           `json:"complete"` // nodes
	Origin   int64         `json:"origin"`   // bytes sent by controllers
}

// tally holds the counters of a run.
type tally struct {
	events, pieces, watched int64
	complete, failed        int
	unfinished              int64 // missing pieces of failed nodes
	sent                    int64 // by nodes
	fromPeers               int64 // without duplicates
	twice, dropped, crossed int64
	points                  []Point
	step, next              int64 // between points
}

const maxPoints = 200 // of a curve

// sample adds a point to the curve if it is time. It halves the resolution when there are too many.
func (w *swarm) sample() {
	t := &w.tally
	if w.now < t.next {
		return
	}
	if t.step == 0 {
		t.step = int64(10 * time.Millisecond)
	}
	if len(t.points) == maxPoints {
		for i := range maxPoints / 2 {
			t.points[i] = t.points[2*i]
		}
		t.points = t.points[:maxPoints/2]
		t.step *= 2
	}
	t.points = append(t.points, w.point())
	t.next = w.now + t.step
}

func (w *swarm) point() Point {
	p := w.progress()
	return Point{At: p.Now, Done: float64(p.Pieces) / float64(max(1, p.Total)), Complete: p.Complete, Origin: w.originSent()}
}

func (w *swarm) originSent() int64 {
	sent := int64(0)
	for i := range w.controllers {
		sent += w.controllers[i].sent
	}
	return sent
}

func (w *swarm) result() Result {
	r := Result{Nodes: w.Nodes, Size: w.Size, PieceLength: w.PieceLength, Pieces: w.pieces, Seed: w.Seed,
		Completed: w.tally.complete, Failed: w.tally.failed, FromPeers: w.tally.fromPeers, Twice: w.tally.twice,
		Dropped: w.tally.dropped + w.underWay(), Events: w.tally.events, sentByNodes: w.tally.sent,
		Limit: w.bound(), HTTP: max(w.HTTP(w.Controllers), w.bound())}
	var whole, first []time.Duration
	end := int64(0)
	for i := range w.nodes {
		n := &w.nodes[i]
		if n.completed == 0 {
			continue
		}
		end = max(end, n.completed)
		whole = append(whole, time.Duration(n.completed-n.arrived))
		first = append(first, time.Duration(n.first-n.arrived))
	}
	r.Makespan = time.Duration(end)
	r.Completion, r.FirstByte = quantiles(whole), quantiles(first)
	if r.Limit > 0 {
		r.Ratio = float64(r.Makespan) / float64(r.Limit)
	}
	for i := range w.controllers {
		c := &w.controllers[i]
		r.OriginSent = append(r.OriginSent, c.sent)
		r.FromOrigin += c.useful
		r.Starving += c.origin.Stats().Repeated
	}
	r.Origin = float64(w.originSent()) / float64(w.Size)
	w.uses(&r, end)
	r.Curve = append(w.tally.points, w.point())
	return r
}

// underWay returns the bytes in transit.
func (w *swarm) underWay() int64 {
	n := int64(0)
	for i := range w.links {
		if l := &w.links[i]; l.peer >= 0 && l.state == busy {
			_, length := w.part(l.piece, l.part)
			n += length
		}
	}
	for i := range w.feeds {
		n += w.feeds[i].pending
	}
	return n
}

func (w *swarm) uses(r *Result, end int64) {
	for i := range w.up {
		r.NodeUplink += w.up[i].use(end) / float64(w.Nodes)
	}
	for i := range w.rackUp {
		r.RackUplink = max(r.RackUplink, w.rackUp[i].use(end), w.rackDown[i].use(end))
	}
	if w.tally.sent > 0 {
		r.CrossRack = float64(w.tally.crossed) / float64(w.tally.sent)
	}
}

func quantiles(d []time.Duration) Quantile {
	if len(d) == 0 {
		return Quantile{}
	}
	slices.Sort(d)
	at := func(percent int) time.Duration { return d[(len(d)*percent+99)/100-1] }
	return Quantile{P50: at(50), P90: at(90), P99: at(99), Last: d[len(d)-1]}
}

// bound returns the physical limit (Kumar and Ross, 2006): the origin sends every byte once, the slowest node and every
// rack receive the image, and everything received is sent by somebody. Processors do not count.
func (w *swarm) bound() time.Duration {
	size := float64(w.Size) * (1 + w.Net.Overhead)
	origin := w.ControllerRate * float64(w.Controllers)
	least := w.firstArrival() + size/origin
	all, need := origin, 0.0
	for i := range w.nodes {
		n := &w.nodes[i]
		c := w.class(n.class)
		all += c.Up
		if n.completed > 0 {
			need += size
			least = max(least, float64(n.arrived)/1e9+size/c.Down)
		}
	}
	if w.RackUplink > 0 {
		least = max(least, w.firstArrival()+size/w.RackUplink)
	}
	return time.Duration(max(least, w.firstArrival()+need/all) * 1e9)
}

// firstArrival returns when the first node starts, in seconds.
func (w *swarm) firstArrival() float64 {
	first := w.Arrivals[0].At
	for _, a := range w.Arrivals {
		if a.Nodes > 0 {
			first = min(first, a.At)
		}
	}
	return first.Seconds()
}

// A LabRun is a measured swarm of real processes, as in out/bench-swarm.json.
type LabRun struct {
	System      string  `json:"system"` // samara, stock or http
	Nodes       int     `json:"nodes"`
	Scenario    string  `json:"scenario"`
	Makespan    float64 `json:"makespan_s"`
	Limit       float64 `json:"limit_s"`
	OriginRatio float64 `json:"origin_ratio"`
	CPUBound    bool    `json:"cpu_bound"` // the machine was the limit, not the links
	Size        int64   `json:"image_bytes"`
	Link        float64 `json:"link_bytes_per_s"`   // of every node and controller in each direction
	Uplink      float64 `json:"uplink_bytes_per_s"` // of every rack; 0: no limit
	Racks       int     `json:"racks"`
	Origins     int     `json:"origins"` // number of controllers
}

const (
	maxLab = 8 << 20 // bytes
	// Headers is the Net.Overhead of Ethernet, IP and TCP with an MTU of 1500, as on the lab's links.
	Headers = 0.045
)

// ReadLab reads out/bench-swarm.json: an object whose "runs" are LabRuns.
func ReadLab(r io.Reader) ([]LabRun, error) {
	b, err := io.ReadAll(io.LimitReader(r, maxLab+1))
	if err == nil && len(b) > maxLab {
		err = fmt.Errorf("longer than %d bytes", maxLab)
	}
	var file struct {
		Runs []LabRun `json:"runs"`
	}
	if err == nil {
		err = json.Unmarshal(b, &file)
	}
	if err != nil {
		return nil, fmt.Errorf("measurements of the lab: %w", err)
	}
	return file.Runs, nil
}

// Like returns the scenario of a run in which all nodes started at once or half a second apart and nothing failed. It
// returns false for other runs.
func (r LabRun) Like() (Scenario, bool) {
	if r.System != "samara" || r.Makespan <= 0 || r.Nodes < 1 || r.Racks < 0 {
		return Scenario{}, false
	}
	s := Scenario{Size: r.Size, Nodes: r.Nodes, RackSize: (r.Nodes + max(1, r.Racks) - 1) / max(1, r.Racks), Node: Class{Up: r.Link, Down: r.Link},
		RackUplink: r.Uplink, Controllers: r.Origins, ControllerRate: r.Link, Net: Net{Overhead: Headers}}
	switch {
	case r.Scenario == "at once", r.Uplink > 0 && !strings.HasSuffix(r.Scenario, "in waves"):
	case r.Scenario == "0.5 s apart":
		s.Arrivals = []Arrival{{Nodes: r.Nodes, Over: time.Duration(r.Nodes) * 500 * time.Millisecond}}
	default:
		return Scenario{}, false
	}
	return s, s.check() == nil
}

// A Comparison is a measured run with its simulation.
type Comparison struct {
	Lab   LabRun
	Model Result
}

// Off returns the relative error of the simulated makespan and egress.
func (c Comparison) Off() (makespan, egress float64) {
	makespan = c.Model.Makespan.Seconds()/c.Lab.Makespan - 1
	if c.Lab.OriginRatio > 0 {
		egress = c.Model.Origin/c.Lab.OriginRatio - 1
	}
	return makespan, egress
}

// Compare simulates the runs that it can. The error is ErrScenario if there are none.
func Compare(ctx context.Context, runs []LabRun) ([]Comparison, error) {
	var all []Comparison
	for _, r := range runs {
		s, ok := r.Like()
		if !ok {
			continue
		}
		result, err := Run(ctx, s)
		if err != nil {
			return all, fmt.Errorf("%d nodes as in the lab: %w", r.Nodes, err)
		}
		all = append(all, Comparison{r, result})
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%w: the lab ran no swarm of Samara that can be simulated", ErrScenario)
	}
	return all, nil
}

func (c Comparison) String() string {
	makespan, egress := c.Off()
	bound := ""
	if c.Lab.CPUBound {
		bound = "; the lab's processors were the limit"
	}
	return fmt.Sprintf("%d nodes, %s: %v, the lab took %.1f s (%+.0f %%); %.2f images, the lab sent %.2f (%+.0f %%)%s", c.Lab.Nodes, c.Lab.Scenario,
		c.Model.Makespan.Round(time.Millisecond), c.Lab.Makespan, makespan*100, c.Model.Origin, c.Lab.OriginRatio, egress*100, bound)
}
