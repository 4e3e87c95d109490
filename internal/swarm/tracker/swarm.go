package tracker

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/seeder"
)

// Swarms reports how images spread, from the reports of nodes and the heartbeats of controllers.
type Swarms struct {
	State     func() fleet.State
	Blobs     *blob.Store
	Tracker   *Tracker
	Allowlist *Allowlist
	// Origins returns every controller as an origin of a root, by id. It leaves Ratio out.
	Origins  func(fleet.Digest) []replication.SwarmController
	Ran      fleet.LastImages
	Observed func(fleet.State) nodestate.Observations
	Bans     func() map[netip.Addr]int // of all images; unlike those of Tracker, they outlast a restart
	Now      func() time.Time
}

// A nodeProgress is how far one node is with an image.
type nodeProgress struct {
	node, rack  string
	trackedNode      // zero if the node has reported nothing about the image
	known       bool // it has
	complete    bool
	alive       bool
	otherImage  bool // it is alive and runs or fetches another image

	activity string // its key in SwarmView.Incomplete; "" if it is not counted there
	failure  string // why it is failing
}

// share returns which part of an image of size bytes the node holds, from 0 to 1.
func (s nodeProgress) share(size int64) float64 {
	if s.complete || size <= 0 {
		return 1
	}
	return min(1, float64(max(0, s.swarm.Have))/float64(size))
}

// Swarm returns how an image version spreads.
func (s *Swarms) Swarm(ref fleet.ImageRef) (SwarmView, error) {
	state, now := s.State(), s.Now()
	img, version, err := state.ImageVersion(ref)
	if err != nil {
		return SwarmView{}, err
	}
	layer := version.Layers()[0] // the one that nodes report
	root := layer.Blob
	v := SwarmView{Image: fleet.ImageRef{Name: img.Name, Version: version.Number}, Size: root.Size,
		Pieces: s.pieces(layer.Torrent)}
	nodes := s.Tracker.progress(root.Digest, assignedRacks(state, v.Image, s.Ran), now)
	nodes = slices.DeleteFunc(nodes, func(n nodeProgress) bool {
		_, exists := state.Node(n.node) // the tracker still has the old names of renamed and deleted nodes
		return !exists
	})
	s.addActivities(state, nodes, now)
	countNodes(&v, nodes)
	v.Racks = rackProgress(nodes, root.Size)
	v.Stragglers = findStragglers(nodes, root.Size, now)
	v.BannedPeers = s.named(s.Tracker.banned(root.Digest))
	v.Controllers = s.Origins(root.Digest)
	for i := range v.Controllers {
		c := &v.Controllers[i]
		if root.Size > 0 {
			c.Ratio = float64(c.Sent) / float64(root.Size)
		}
		v.Sent, v.Copied, v.Ratio = v.Sent+c.Sent, v.Copied+c.Copied, v.Ratio+c.Ratio
	}
	return v, nil
}

// BannedPeers returns the peers that nodes banned.
func (s *Swarms) BannedPeers() []problem.BannedPeer { return s.named(s.Bans()) }

// named returns the peers that some numbers of nodes have banned, by node and address.
func (s *Swarms) named(bans map[netip.Addr]int) []problem.BannedPeer {
	var list []problem.BannedPeer
	for address, nodes := range bans {
		list = append(list, problem.BannedPeer{Node: s.Allowlist.nodeOf(address), Address: address, BannedBy: nodes})
	}
	slices.SortFunc(list, func(a, b problem.BannedPeer) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), a.Address.Compare(b.Address))
	})
	return list
}

// pieces returns the number of pieces of a torrent, or 0 if this controller cannot read it.
func (s *Swarms) pieces(torrent fleet.Blob) int {
	raw, err := s.Blobs.ReadSmall(torrent)
	if err != nil {
		return 0
	}
	info, err := seeder.ParseInfo(raw)
	if err != nil {
		return 0
	}
	return info.Pieces()
}

// assignedRacks returns the racks of the nodes that should boot a version of an image, by node.
func assignedRacks(state fleet.State, version fleet.ImageRef, ran fleet.LastImages) map[string]string {
	racks := map[string]string{}
	for n := range state.ResolveAll() {
		if n.Image.Name != version.Name {
			continue
		}
		n = state.WithArchOf(n, ran.Of(n.Name))
		if _, v, _ := state.VersionFor(n.Image, n.Arch); v.Number == version.Version {
			racks[n.Name] = n.Rack
		}
	}
	return racks
}

// addActivities sets what each node does that is not known to have the image. A node that receives nothing has no rate.
func (s *Swarms) addActivities(state fleet.State, nodes []nodeProgress, now time.Time) {
	observed := sync.OnceValue(func() nodestate.Observations { return s.Observed(state) })
	for i := range nodes {
		n := &nodes[i]
		if n.alive && n.complete {
			continue
		}
		v := observed().View(fleet.Node{Name: n.node})
		if n.activity = n.activityIn(v.State, now); n.activity != SwarmFetching {
			n.rate = 0
		}
		if n.activity == nodestate.StateFailing {
			n.failure = v.Failure
		}
	}
}

// activityIn returns the activity of a node that is in a state.
func (s nodeProgress) activityIn(state string, now time.Time) string {
	phase := fleet.Phase(state).Order()
	switch {
	case state == nodestate.StateFailing:
		return state
	case s.otherImage:
		return ""
	case s.alive && now.Sub(s.lastProgress) > starvingAfter:
		return SwarmStalled
	case s.alive:
		return SwarmFetching
	case phase >= 0 && phase < fleet.PhaseFirstByte.Order():
		return SwarmBooting
	}
	return state
}

// countNodes sets the numbers of nodes in each state, their total rate, and the time that is left.
func countNodes(v *SwarmView, nodes []nodeProgress) {
	v.Nodes.Total = len(nodes)
	var lacking int64
	var rate float64
	v.Incomplete = map[string]int{}
	for _, n := range nodes {
		v.FromControllers += n.swarm.FromOrigin + n.swarm.FromHTTPS
		v.FromNodes += n.swarm.FromPeers
		if n.activity != "" {
			v.Incomplete[n.activity]++
		}
		if n.activity == SwarmFetching {
			lacking += max(0, v.Size-n.swarm.Have)
			rate += n.rate
		}
		switch {
		case n.otherImage:
		case !n.alive:
			v.Nodes.Silent++
		case n.complete:
			v.Nodes.Complete++
			switch {
			case n.swarm.Ended:
				v.Nodes.Ended++
			case n.swarm.Paused != "":
				v.Nodes.Paused++
			}
		default:
			v.Nodes.Fetching++
		}
	}
	v.Rate = int64(rate)
	if v.Rate > 0 {
		v.ETA = time.Duration(float64(lacking) / rate * float64(time.Second)).Round(time.Second)
	}
}

// rackProgress sums up nodes by rack.
func rackProgress(nodes []nodeProgress, size int64) []SwarmRack {
	byName := map[string]*SwarmRack{}
	for _, n := range nodes {
		r := byName[n.rack]
		if r == nil {
			r = &SwarmRack{Name: n.rack}
			byName[n.rack] = r
		}
		r.Nodes++
		if n.complete {
			r.Complete++
		}
		if n.complete || n.known {
			r.Have += n.share(size)
		}
	}
	var out []SwarmRack
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		r := byName[name]
		r.Have /= float64(r.Nodes)
		out = append(out, *r)
	}
	return out
}

// Which nodes are stragglers.
const (
	maxStragglers = 100 // that are shown
	minFetching   = 4   // below, there is no median rate
	noPeersAfter  = 4 * time.Second
)

// findStragglers returns the nodes that are slower than the others, and why. Those that hold the least come first.
func findStragglers(nodes []nodeProgress, size int64, now time.Time) []Straggler {
	median := medianRate(nodes)
	out := []Straggler{}
	for _, n := range nodes {
		if !n.known || n.complete {
			continue
		}
		if why := stragglerReason(n, median, now); why != "" {
			out = append(out, Straggler{Node: n.node, Rack: n.rack, Have: n.share(size), Rate: int64(n.rate), Reason: why})
		}
	}
	slices.SortStableFunc(out, func(a, b Straggler) int { return cmp.Compare(a.Have, b.Have) })
	return out[:min(len(out), maxStragglers)]
}

// medianRate returns the median rate of the nodes that fetch, or 0 if they are too few.
func medianRate(nodes []nodeProgress) float64 {
	var rates []float64
	for _, n := range nodes {
		if n.known && n.alive && !n.complete {
			rates = append(rates, n.rate)
		}
	}
	if len(rates) < minFetching {
		return 0
	}
	slices.Sort(rates)
	return rates[len(rates)/2]
}

// stragglerReason returns why an incomplete node is behind the others, or "". median is their rate, or 0.
func stragglerReason(n nodeProgress, median float64, now time.Time) string {
	stuck := now.Sub(n.lastProgress)
	switch {
	case n.failure != "":
		return "failing: " + n.failure
	case !n.alive:
		return "no report for " + seconds(now.Sub(n.lastSeen))
	case stuck > starvingAfter && n.swarm.Peers == 0:
		return fmt.Sprintf("no verified byte for %s, and no peers", seconds(stuck))
	case stuck > starvingAfter:
		return "no verified byte for " + seconds(stuck)
	case stuck > noPeersAfter && n.swarm.Peers == 0:
		return "no peers"
	case n.rate < median/2 && n.swarm.Paused != "":
		return "slower than half of the others; paused: " + n.swarm.Paused
	case n.rate < median/2:
		return "slower than half of the others"
	}
	return ""
}

func seconds(d time.Duration) string { return d.Round(time.Second).String() }
