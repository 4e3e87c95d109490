package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/samara-hpc/samara/test/fakes/simulate"
)

// The simulated cluster.
const (
	rackSize    = 40
	rackLinks   = 10 // a rack's uplink, in links of a node
	controllers = 3
	gigabit     = 1e9 / 8 // bytes per second
)

// cluster returns nodes that start at once. Nodes and controllers have links of that many Gbit/s.
func cluster(nodes int, size int64, link float64, costs simulate.Costs) simulate.Scenario {
	rate := link * gigabit
	return simulate.Scenario{
		Size:           size,
		Nodes:          nodes,
		RackSize:       rackSize,
		Node:           simulate.Class{Up: rate, Down: rate},
		RackUplink:     rackLinks * rate,
		Controllers:    controllers,
		ControllerRate: rate,
		Net:            simulate.Net{Overhead: simulate.Headers},
		Costs:          costs,
	}
}

// A question asks how long full and many nodes need for each image on each link. Swarms of many nodes are too large to
// be simulated in full. Their time is that of full nodes, plus the difference between two reduced runs. To find the
// error of that method, the time of full nodes is derived in the same way from that of few.
type question struct {
	few, full, many int       // nodes
	sizes           []int64   // bytes
	links           []float64 // Gbit/s
}

// An answer has the makespans of one image on one link, in seconds by the number of nodes.
type answer struct {
	size           int64
	link           float64
	limit, origin  float64 // of the full nodes: seconds, and images that the controllers sent
	whole, reduced map[int]float64
}

// derive returns the time of to nodes from the full simulation of from nodes.
func (a answer) derive(from, to int) float64 { return a.whole[from] + a.reduced[to] - a.reduced[from] }

// off returns the relative error of derive, where to nodes were simulated in full, too.
func (a answer) off(from, to int) float64 { return a.derive(from, to)/a.whole[to] - 1 }

// write answers the question in two sections of the page.
func (q question) write(ctx context.Context, docs string, m measured) error {
	answers, err := q.simulate(ctx, m.costs)
	if err != nil {
		return err
	}
	return errors.Join(clusterTable.write(docs, q.table(answers, m.costs)+"\n"+m.table()),
		reductionTable.write(docs, q.reduction(answers)))
}

func (q question) simulate(ctx context.Context, costs simulate.Costs) ([]answer, error) {
	type key struct {
		size int64
		link float64
	}
	reduced := map[key]map[int]float64{} // several images have the same reduced one
	var answers []answer
	for _, size := range q.sizes {
		for _, link := range q.links {
			a := answer{size: size, link: link, whole: map[int]float64{}}
			s := cluster(q.few, size, link, costs)
			for _, s.Nodes = range []int{q.few, q.full} {
				r, err := runLogged(ctx, s)
				if err != nil {
					return nil, err
				}
				a.whole[s.Nodes], a.limit, a.origin = r.Makespan.Seconds(), r.Limit.Seconds(), r.Origin
			}
			k := key{s.Reduced().Size, link}
			if reduced[k] == nil {
				reduced[k] = map[int]float64{}
				for _, s.Nodes = range []int{q.few, q.full, q.many} {
					r, err := runLogged(ctx, s.Reduced())
					if err != nil {
						return nil, err
					}
					reduced[k][s.Nodes] = r.Makespan.Seconds()
				}
			}
			a.reduced = reduced[k]
			answers = append(answers, a)
		}
	}
	return answers, nil
}

// table returns the times of Samara and HTTP, with what they rest on.
func (q question) table(answers []answer, costs simulate.Costs) string {
	var b strings.Builder
	b.WriteString("| nodes | image | link | limit of the links | Samara | how | one HTTP server, computed " +
		"| three, computed |\n|--:|--:|--:|--:|--:|---|--:|--:|\n")
	worst := 0.0
	for _, nodes := range []int{q.full, q.many} {
		for _, a := range answers {
			s := cluster(nodes, a.size, a.link, costs)
			how := map[int]string{q.full: "simulated", q.many: "simulated, reduced"}[nodes]
			fmt.Fprintf(&b, "| %s | %g GB | %g GbE | %s | **%s** | %s | %s | %s |\n",
				count(nodes), float64(a.size)/1e9, a.link, span(a.limit), span(a.derive(q.full, nodes)), how,
				span(s.HTTP(1).Seconds()), span(s.HTTP(3).Seconds()))
			worst = max(worst, math.Abs(a.off(q.few, q.full)))
		}
	}
	fmt.Fprintf(&b, `
The rows of %s nodes simulate every piece. Those of %s add the difference between two runs with fewer pieces;
from %s to %s nodes, [that method](#reduced-runs) is off by up to %.1f %%.

**Assumed:** every machine has %d cores like those measured below, and the same link, with %.1f %% for headers
(MTU 1500). There are %d controllers, with the image in memory. A rack has %d nodes and an uplink as fast as %d of them.
`, count(q.full), count(q.many), count(q.few), count(q.full), worst*100,
		costs.Cores, simulate.Headers*100, controllers, rackSize, rackLinks)
	return b.String()
}

// reduction returns the runs from which the times of many nodes are derived, and the test of that method.
func (q question) reduction(answers []answer) string {
	var b strings.Builder
	fmt.Fprintf(&b, `A reduced run has at most %[4]d pieces, and as much of the image as a link carries in %[5]d s.
The time of %[3]s nodes is that of %[2]s in full, plus the difference between the reduced runs of both.
To test the method, the time of %[2]s nodes is derived in the same way from %[1]s; *off* compares it with the full run.
Each figure is one run, in seconds.

| image | link | reduced: %[1]s nodes | %[2]s | %[3]s | in full: %[1]s nodes | %[2]s | off | images sent to %[2]s |
|--:|--:|--:|--:|--:|--:|--:|--:|--:|
`, count(q.few), count(q.full), count(q.many), simulate.ReducedPieces, simulate.ReducedSeconds)
	for _, a := range answers {
		fmt.Fprintf(&b, "| %g GB | %g GbE | %.2f | %.2f | %.2f | %.2f | %.2f | %+.1f %% | %.2f |\n",
			float64(a.size)/1e9, a.link, a.reduced[q.few], a.reduced[q.full], a.reduced[q.many],
			a.whole[q.few], a.whole[q.full], a.off(q.few, q.full)*100, a.origin)
	}
	return b.String()
}

// count formats a number below a million.
func count(n int) string {
	if n < 1000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%d,%03d", n/1000, n%1000)
}

// span formats seconds with two or three digits.
func span(seconds float64) string {
	switch {
	case seconds < 10:
		return fmt.Sprintf("%.1f s", seconds)
	case seconds < 300:
		return fmt.Sprintf("%.0f s", seconds)
	case seconds < 2*3600:
		return fmt.Sprintf("%.0f min", seconds/60)
	case seconds < 100*3600:
		return fmt.Sprintf("%.1f h", seconds/3600)
	}
	return fmt.Sprintf("%.0f h", seconds/3600)
}
