package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// A PrefetchState is how far nodes are with an image that they are to hold beside their own.
type PrefetchState string

// The states, in the order in which they are listed.
const (
	PrefetchRunning  PrefetchState = "running"  // they run the version already
	PrefetchComplete PrefetchState = "complete" // they hold it, verified
	PrefetchFetching PrefetchState = "fetching" // with a reason while they pause
	PrefetchPlanned  PrefetchState = "planned"  // they can take it, and have not been asked
	PrefetchStalled  PrefetchState = "stalled"  // without progress for fleet.PrefetchPatience
	PrefetchFailed   PrefetchState = "failed"   // they were asked, and try again later
	PrefetchUnable   PrefetchState = "unable"   // they are not asked
	PrefetchCanceled PrefetchState = "canceled" // only in the answer to a cancellation
)

// A PrefetchGroup is nodes that are in the same state with one image version.
type PrefetchGroup struct {
	Image  fleet.ImageRef      `json:"image"`
	State  PrefetchState       `json:"state"`
	Store  fleet.PrefetchStore `json:"store,omitempty"`
	Reason string              `json:"reason,omitempty"`
	Nodes  []string            `json:"nodes"`
	Have   int64               `json:"have_bytes"` // of all these nodes together
	Size   int64               `json:"size_bytes"` // likewise
	// Reused is the part of Have that the nodes took from images that they had, and did not fetch.
	Reused int64 `json:"reused_bytes,omitempty"`
}

// Progress returns the bytes that the nodes have fetched, and those that they must fetch in all.
func (g PrefetchGroup) Progress() (done, total int64) { return g.Have - g.Reused, g.Size - g.Reused }

// A prefetchKey is what the nodes of a PrefetchGroup have in common.
type prefetchKey struct {
	image  fleet.ImageRef
	state  PrefetchState
	store  fleet.PrefetchStore
	reason string
}

// prefetchGroups collects nodes by their keys.
type prefetchGroups map[prefetchKey]*PrefetchGroup

func (groups prefetchGroups) add(key prefetchKey, node string, have, size int64) {
	g := groups[key]
	if g == nil {
		g = &PrefetchGroup{Image: key.image, State: key.state, Store: key.store, Reason: key.reason}
		groups[key] = g
	}
	g.Nodes, g.Have, g.Size = append(g.Nodes, node), g.Have+min(max(have, 0), size), g.Size+size
}

// addProgress adds a node that is asked to prefetch an image of that size.
func (groups prefetchGroups) addProgress(b fleet.Boot, image fleet.ImageRef, size int64) {
	p := b.Prefetch.Of(image)
	key := prefetchKey{image: image, state: PrefetchFetching, store: p.Store}
	if p.Swarm.Paused != "" {
		key.reason = "paused: " + p.Swarm.Paused
	}
	switch {
	case p.Swarm.Complete:
		key.state, key.reason = PrefetchComplete, ""
	case p.Stalled:
		key.state, key.reason = PrefetchStalled, cmp.Or(key.reason, p.Failure)
	case p.Failure != "":
		key.state, key.reason = PrefetchFailed, p.Failure
	}
	groups.add(key, b.Node, p.Swarm.Have, size)
	received := max(0, p.Swarm.FromOrigin+p.Swarm.FromPeers+p.Swarm.FromHTTPS)
	groups[key].Reused += max(0, min(p.Swarm.Have, size)-received)
}

func (groups prefetchGroups) sorted() []PrefetchGroup {
	order := []PrefetchState{
		PrefetchRunning, PrefetchComplete, PrefetchFetching, PrefetchPlanned, PrefetchStalled, PrefetchFailed,
	}
	rank := func(g PrefetchGroup) uint { return uint(slices.Index(order, g.State)) } // the others come last
	list := []PrefetchGroup{}
	for _, g := range groups {
		slices.SortFunc(g.Nodes, hostlist.Compare)
		list = append(list, *g)
	}
	slices.SortFunc(list, func(a, b PrefetchGroup) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), hostlist.Compare(a.Nodes[0], b.Nodes[0]))
	})
	return list
}

// obstacle returns why a node cannot prefetch any image, or "".
func (c Cluster) obstacle(n fleet.Node) string {
	b := c.Latest[n.Name]
	switch p := b.Prefetch; {
	case n.BootsLocally():
		return "it " + fleet.ErrLocalBoot.Error()
	case !nodestate.IsAlive(b, c.Now):
		return "it does not run"
	case p.Store == "" && !b.Reached(fleet.PhaseReady):
		return "it is not ready"
	case p.Store == "":
		return "its agent is of an earlier release, until it reboots"
	case c.hasOpenWipe(n.Name):
		return "its wipe is pending or has failed"
	case !c.State.HasPrefetchStore(n, b):
		return "it has no cache on a disk, and prefetch_ram is not set"
	case p.Image.IsZero():
		return p.Failure
	}
	return ""
}

func (c Cluster) hasOpenWipe(node string) bool {
	w, ok := c.State.Wipe(node)
	return ok && w.IsOpen()
}

// PlanPrefetch returns how far some nodes are with an image, and the command that asks all of them who can prefetch it.
// Without a version, each node gets the current one for its architecture. start has no nodes if there are none to ask.
func (c Cluster) PlanPrefetch(ref fleet.ImageRef, nodes []string) (_ []PrefetchGroup, start fleet.StartPrefetch) {
	start = fleet.StartPrefetch{Image: ref.Name, Versions: map[string]int{}}
	groups, moving := prefetchGroups{}, imageRollouts(c.State)
	for n := range nodestate.Resolve(c.State, nodes) {
		b := c.Latest[n.Name]
		arch := c.State.WithArchOf(n, b.Image).Arch
		_, v, err := c.State.VersionFor(ref, arch)
		image := fleet.ImageRef{Name: ref.Name, Version: v.Number}
		key := prefetchKey{image: image, state: PrefetchUnable, reason: c.obstacle(n)}
		switch r := moving[n.Name]; {
		case err != nil || !nodestate.Matches(ref, image):
			key.image, key.reason = ref, "its architecture is "+arch
		case nodestate.Running(b, c.Now) == image:
			key.state, key.reason = PrefetchRunning, ""
		case key.reason != "":
		case r != nil && r.Image != image && r.Image != b.Image:
			key.reason = fmt.Sprintf("rollout %s moves it to %s", r.Name, r.Image)
		case c.State.PrefetchOf(n, b) == image:
			start.Versions[n.Name] = v.Number
			groups.addProgress(b, image, v.Size())
			continue
		default:
			start.Versions[n.Name] = v.Number
			key.state, key.store = PrefetchPlanned, b.Prefetch.Store
		}
		groups.add(key, n.Name, 0, v.Size())
	}
	return groups.sorted(), start
}

// imageRollouts returns the unfinished rollouts to images, by their nodes.
func imageRollouts(state fleet.State) map[string]*fleet.Rollout {
	byNode := map[string]*fleet.Rollout{}
	for r := range state.Rollouts() {
		if !r.State.Ended() && !r.Image.IsZero() {
			for _, node := range slices.Concat(r.Waves...) {
				byNode[node] = &r
			}
		}
	}
	return byNode
}

// CancelPrefetch returns the nodes among some that a user has asked to prefetch an image, and the command that ends
// that. Nil stands for all nodes. A node for which a rollout goes on with it has that as its reason.
func (c Cluster) CancelPrefetch(ref fleet.ImageRef, among []string) (_ []PrefetchGroup, end fleet.EndPrefetch) {
	end.Image = ref
	groups, moving, sorted := prefetchGroups{}, imageRollouts(c.State), slices.Sorted(slices.Values(among))
	for p := range c.State.Prefetches() {
		if _, selected := slices.BinarySearch(sorted, p.Node); !p.IsOf(ref) || among != nil && !selected {
			continue
		}
		key := prefetchKey{image: p.Image, state: PrefetchCanceled}
		n, _ := c.State.Node(p.Node)
		if r := moving[p.Node]; r != nil && r.Image == p.Image && c.State.PrefetchesFor(*r, n, c.Latest[p.Node]) {
			key.reason = "rollout " + r.Name + " goes on prefetching it"
		}
		groups.add(key, p.Node, 0, 0)
		end.Nodes = append(end.Nodes, p.Node)
	}
	return groups.sorted(), end
}

// addPrefetch sets how far the running nodes of a rollout are with its image. It sets nothing if none of them has a
// place for a second image, as in a cluster without disks.
func (c Cluster) addPrefetch(view *RolloutView) {
	r := view.Rollout
	_, v, err := c.State.ImageVersion(r.Image)
	if !r.Prefetch || r.State.Ended() || err != nil {
		return
	}
	groups, hasStore := prefetchGroups{}, false
	for i, wave := range r.Waves {
		for _, name := range wave {
			n, exists := c.State.Node(name)
			b := c.Latest[name]
			if !exists || !nodestate.IsAlive(b, c.Now) || b.Image == r.Image || r.Failed[name] != "" || b.Rebooting {
				continue
			}
			hasStore = hasStore || c.State.HasPrefetchStore(n, b)
			key := prefetchKey{image: r.Image, state: PrefetchUnable, reason: c.obstacle(n)}
			switch {
			case key.reason != "":
			case !c.State.PrefetchesFor(r, n, b):
				key.reason = "it has no cache on a disk, and only a soft reboot keeps an image in RAM"
			case c.State.PrefetchOf(n, b) != r.Image:
				key.state, key.store = PrefetchPlanned, b.Prefetch.Store
			default:
				groups.addProgress(b, r.Image, v.Size())
				if i < r.Wave() && c.State.AwaitsPrefetch(r, n, b) {
					view.Awaited = append(view.Awaited, name)
				}
				continue
			}
			groups.add(key, name, 0, v.Size())
		}
	}
	if hasStore {
		view.Prefetching = groups.sorted()
	}
}

// awaitsPrefetch reports whether a node of the present wave stays as it is, because the image is on its way. The node
// reports a stall itself. One that is silent gets as much time.
func (t *turn) awaitsPrefetch(n subject) bool {
	reports := t.Now.Sub(n.boot.LastSeen) < fleet.PrefetchPatience
	return n.tries == 0 && reports && t.State.AwaitsPrefetch(t.one, n.Node, n.boot)
}

// mayPrefetch reports whether a rollout may have waited for the prefetch of a resolved node, in an earlier boot.
func mayPrefetch(one fleet.Rollout, n fleet.Node) bool {
	return one.Prefetch && (n.Root == fleet.RootDisk || n.PrefetchRAM != nil && *n.PrefetchRAM)
}

// BootedPrefetches returns the commands that end the prefetches of nodes which run their versions.
func BootedPrefetches(state fleet.State, latest map[string]fleet.Boot) (ends []fleet.EndPrefetch) {
	for p := range state.Prefetches() {
		if b := latest[p.Node]; b.Image != p.Image || !b.Reached(fleet.PhaseVerified) {
			continue
		}
		at := slices.IndexFunc(ends, func(e fleet.EndPrefetch) bool { return e.Image == p.Image })
		if at < 0 {
			at, ends = len(ends), append(ends, fleet.EndPrefetch{Image: p.Image, Booted: true})
		}
		ends[at].Nodes = append(ends[at].Nodes, p.Node)
	}
	return ends
}

// OutdatedPrefetches returns the running nodes that have not reported yet on what they are to prefetch, or to drop.
func OutdatedPrefetches(state fleet.State, latest map[string]fleet.Boot, now time.Time) (nodes []string) {
	for name, b := range latest {
		if n, ok := state.Node(name); ok && nodestate.IsAlive(b, now) && state.PrefetchOf(n, b) != b.Prefetch.Image {
			nodes = append(nodes, name)
		}
	}
	return nodes
}
