package virtualswarm

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/fakes/virtualnet"
)

// stalledAfter is the virtual time without a new piece on any node after which a run fails.
const stalledAfter = 2 * time.Minute

// Run runs a scenario until every node that is alive has the image. It logs the progress, and fails the test if the
// swarm stalls or a download fails.
func Run(t *testing.T, with Seeder, s Scenario) (r Result) {
	synctest.Test(t, func(t *testing.T) {
		var running sync.WaitGroup
		defer time.Sleep(time.Minute) // the library does not cancel its dials
		defer running.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		c := newCluster(ctx, t, s)
		running.Go(func() { c.network.Run(ctx) })
		c.startControllers(t, with, &running)
		began := time.Now()
		c.startNodes(with, &running)
		running.Go(func() { c.injectFault(ctx) })
		c.await(t, began)
		r = c.result(t, began)
	})
	return r
}

func (c *cluster) startControllers(t *testing.T, with Seeder, running *sync.WaitGroup) {
	for _, k := range c.controllers {
		if err := k.open(with); err != nil {
			t.Fatalf("starting %s: %v", k.ID, err)
		}
		running.Go(func() { _ = k.server.Run(k.machine.running) })
	}
	for _, k := range c.controllers {
		for _, other := range c.controllers {
			if other != k {
				running.Go(func() { k.fetchObservations(other) })
			}
		}
	}
}

func (c *cluster) startNodes(with Seeder, running *sync.WaitGroup) {
	for i, n := range c.nodes {
		n.prepare()
		running.Go(func() {
			_ = retry.Sleep(n.machine.running, c.Over*time.Duration(i)/time.Duration(c.Nodes))
			n.run(with)
		})
	}
}

// injectFault waits until the controllers have sent half of the image, and then causes the scenario's fault.
func (c *cluster) injectFault(ctx context.Context) {
	causes := map[FaultKind]func(){
		PowerLoss:        func() { c.stopNodes(virtualnet.PoweredOff) },
		Freeze:           func() { c.stopNodes(virtualnet.Frozen) },
		Reset:            func() { c.stopNodes(virtualnet.Running) },
		RackCutOff:       func() { c.cutOffRacks(ctx) },
		ControllerKilled: func() { c.killControllers(ctx) },
	}
	if cause := causes[c.Fault.Kind]; cause != nil {
		for c.originCopies() < 0.5 {
			if retry.Sleep(ctx, c.LinkTime()/500) != nil {
				return
			}
		}
		cause()
	}
}

// fedFirst returns the nodes, beginning with those to which a controller is sending.
func (c *cluster) fedFirst() []*node {
	var receivers []*virtualnet.Host
	for _, k := range c.controllers {
		receivers = append(receivers, k.machine.Receivers()...)
	}
	var fed, others []*node
	for _, n := range c.nodes {
		if slices.Contains(receivers, n.machine.Host) {
			fed = append(fed, n)
		} else {
			others = append(others, n)
		}
	}
	rand.Shuffle(len(fed), func(i, j int) { fed[i], fed[j] = fed[j], fed[i] })
	return append(fed, others...)
}

// stopNodes ends the agents of some nodes, whose machines are then in a state.
func (c *cluster) stopNodes(state virtualnet.State) {
	for _, n := range c.fedFirst()[:c.Fault.Count] {
		n.affected = true
		n.machine.Stop(state)
		n.machine.stop()
	}
}

// cutOffRacks cuts the uplinks of some racks for a while.
func (c *cluster) cutOffRacks(ctx context.Context) {
	racks := map[*virtualnet.Rack]bool{}
	for _, n := range c.fedFirst() {
		if rack := n.machine.Rack; racks[rack] || len(racks) < c.Fault.Count {
			racks[rack], n.affected = true, true
			c.network.SetCutOff(rack, true)
		}
	}
	_ = retry.Sleep(ctx, CutOffFor)
	for rack := range racks {
		c.network.SetCutOff(rack, false)
	}
}

// killControllers kills some controllers. The others take over their pieces once they have noticed.
func (c *cluster) killControllers(ctx context.Context) {
	killed := c.controllers[:c.Fault.Count]
	for _, k := range killed {
		k.machine.stop()
	}
	_ = retry.Sleep(ctx, noticeAfter)
	for _, k := range killed {
		k.dead.Store(true)
	}
	for _, k := range c.controllers {
		k.share()
	}
}

// await returns when all nodes are done, and logs the progress whenever it has changed.
func (c *cluster) await(t *testing.T, began time.Time) {
	tick := time.NewTicker(max(c.LinkTime(), c.Over) / 8)
	defer tick.Stop()
	had, progressed := int64(0), began
	for waiting := c.nodes; len(waiting) > 0; {
		select {
		case <-waiting[0].done:
			waiting = waiting[1:]
		case now := <-tick.C:
			have, total := c.progress()
			if total == had && now.Sub(progressed) > stalledAfter {
				t.Fatalf("the swarm has stalled for %s; %s still lacks the image", stalledAfter, waiting[0].Name)
			}
			if total != had {
				had, progressed = total, now
				percent := func(i int) int64 { return 100 * have[i] / c.Size }
				t.Logf("%6.3f s: nodes have %d, %d and %d %% (least, median, most); controllers have sent %.2f images",
					now.Sub(began).Seconds(), percent(0), percent(c.Nodes/2), percent(c.Nodes-1), c.originCopies())
			}
		}
	}
}

// progress returns the verified bytes of each node in ascending order, and their sum.
func (c *cluster) progress() (have []int64, total int64) {
	for _, n := range c.nodes {
		p, _ := n.download.Progress()
		have, total = append(have, p.Have), total+p.Have
	}
	slices.Sort(have)
	return have, total
}

// result sums up a run in which all nodes are done.
func (c *cluster) result(t *testing.T, began time.Time) Result {
	synctest.Wait() // for the fault's goroutine, which marks the affected nodes
	r := Result{OriginCopies: c.originCopies(), Reports: float64(c.reports.Load()) / float64(c.Nodes)}
	for _, k := range c.controllers {
		r.OriginPeers = max(r.OriginPeers, k.machine.Stats().MostConns)
	}
	var took, firstPiece []float64
	var sent, leftRack int64
	for _, n := range c.nodes {
		stats := n.machine.Stats()
		sent, leftRack = sent+stats.Sent, leftRack+stats.LeftRack
		p, _ := n.download.Progress()
		switch finished := n.finished.Sub(began).Seconds(); {
		case n.machine.running.Err() != nil:
		case n.err != nil || !p.Complete:
			t.Fatalf("%s has %d of %d bytes: %v", n.Name, p.Have, c.Size, n.err)
		case n.affected:
			r.LastAffected = max(r.LastAffected, finished)
		default:
			r.Last, r.HTTPSBytes = max(r.Last, finished), r.HTTPSBytes+p.FromHTTPS
			took = append(took, n.finished.Sub(n.began).Seconds())
			firstPiece = append(firstPiece, p.FirstPiece.Sub(n.began).Seconds())
		}
	}
	r.Median, r.FirstPiece = median(took), median(firstPiece)
	r.CrossRack = float64(leftRack) / float64(max(sent, 1))
	r.Received = (float64(sent)/float64(c.Size) + r.OriginCopies) / float64(c.Nodes)
	r.BannedSound, r.BannedAffected = c.countBanned()
	return r
}

// countBanned counts the nodes that any node has banned.
func (c *cluster) countBanned() (sound, affected int) {
	banned := map[netip.Addr]bool{}
	for _, n := range c.nodes {
		for _, addr := range n.client.BannedPeers() {
			banned[addr] = true
		}
	}
	for _, n := range c.nodes {
		switch {
		case !banned[n.machine.Addr]:
		case n.affected:
			affected++
		default:
			sound++
		}
	}
	return sound, affected
}

func median(values []float64) float64 { return slices.Sorted(slices.Values(values))[len(values)/2] }
