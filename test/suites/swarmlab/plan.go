package swarmlab

import (
	"fmt"
	"time"

	"github.com/samara-hpc/samara/internal/change/rollout"
)

// A System is a way to distribute an image.
type System string

const (
	Ours  System = "samara"
	Stock System = "stock" // anacrolix/torrent with its own settings
	HTTP  System = "http"  // one server, one GET per node
)

// A Plan describes one run.
type Plan struct {
	System   System
	Scenario string // its name
	Layout
	Size    int64         // of the image, in bytes
	Stagger time.Duration // between the starts of two nodes; 0: all at once
	Late    int           // number of nodes that start when the first of the others has the image
	Waves   bool          // nodes start in the waves of a rollout, each when the one before has the image
	Faults  []Fault
}

// A Fault is injected once nodes hold a share of the image.
type Fault struct {
	At     float64 // average over the nodes, from 0 to 1
	Action Action
	Count  int // number of affected nodes or controllers
}

// String names the plan for people.
func (p Plan) String() string { return fmt.Sprintf("%s, %d nodes, %s", p.System, p.Nodes, p.Scenario) }

// Limit returns the least time in which any system could give an image of size bytes to all nodes, of which the last
// began that long after the first: the fluid limit of the links, at their full rate, headers of packets not deducted.
// An origin sends each byte at least once, every node receives all, what is received is sent by somebody, and all that
// a rack receives beyond what its nodes send comes by its uplink.
func (p Plan) Limit(size int64, last time.Duration) time.Duration {
	if p.Waves { // each wave needs the time that one link takes, or a narrower uplink if a rack has no copy yet
		var seconds float64
		seeded := map[int]bool{}
		for _, wave := range p.waves() {
			rate := p.Link
			for _, node := range wave {
				if rack := p.RackOf(node); !seeded[rack] && p.Uplink > 0 {
					rate, seeded[rack] = min(rate, p.Uplink), true
				}
			}
			seconds += float64(size) / float64(rate)
		}
		return time.Duration(seconds * float64(time.Second))
	}
	image, link, up := float64(size), float64(p.Link), float64(p.Uplink)
	origins, nodes := float64(p.Heads)*link, float64(p.Nodes)
	bound := max(image/origins, last.Seconds()+image/link)
	if p.System == HTTP {
		bound = max(bound, nodes*image/origins)
	} else {
		bound = max(bound, nodes*image/(origins+nodes*link))
	}
	if p.Uplink > 0 {
		rack := float64((p.Nodes + p.Racks - 1) / p.Racks)
		bound = max(bound, image/up, rack*image/(up+rack*link))
	}
	return time.Duration(bound * float64(time.Second))
}

// waves returns the indices of the nodes in each wave of a rollout with default settings.
func (p Plan) waves() (waves [][]int) {
	groups := make([][]string, p.Nodes)
	for i := range groups {
		groups[i] = []string{fmt.Sprint(i)}
	}
	nodes := p.every()
	for _, wave := range rollout.Waves(groups, nil, 0) { // in the order of the groups
		waves, nodes = append(waves, nodes[:len(wave)]), nodes[len(wave):]
	}
	return waves
}
