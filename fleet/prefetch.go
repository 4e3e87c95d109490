package fleet

import (
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"
	"time"
)

// prefetchFormat brought prefetches, and the settings without which no node has a place for a second image.
const prefetchFormat = 6

// PrefetchPatience is how long a rollout waits for a prefetch that makes no progress.
const PrefetchPatience = 2 * time.Minute

// MaxPrefetchWait is how long a wave waits for a prefetch that makes progress: enough for 20 GB at 1 MB/s.
const MaxPrefetchWait = 6 * time.Hour

// A Prefetch is a user's request that a node download an image version while it runs another one.
type Prefetch struct {
	Node  string   `json:"node"`
	Image ImageRef `json:"image"` // with a version
}

// A PrefetchStore is where a node keeps an image that it does not run yet.
type PrefetchStore string

// The stores.
const (
	PrefetchToCache PrefetchStore = "cache" // of the root mode disk; it outlasts a reboot
	PrefetchToRAM   PrefetchStore = "ram"   // it outlasts only a soft reboot
)

// A PrefetchOrder makes an agent prefetch an image. Every response to a report repeats it, as long as it holds.
type PrefetchOrder struct {
	Image   ImageRef         `json:"image"`
	Root    Blob             `json:"root"`
	Torrent []byte           `json:"torrent,omitempty"` // of Root; only after PrefetchReport.WantTorrent
	Peers   []netip.AddrPort `json:"peers,omitempty"`   // see ReportResponse
	Origin  []netip.AddrPort `json:"origin,omitempty"`  // see ReportResponse

	MaxRequest int64 `json:"max_request,omitempty"` // as in a Manifest, which may be older than some peers
}

// A PrefetchReport is how far a node is with a PrefetchOrder. Agents of earlier releases, and those of nodes that are
// not ready yet, report the zero value.
type PrefetchReport struct {
	Store PrefetchStore `json:"store,omitempty"` // reported also without an order
	Image ImageRef      `json:"image,omitzero"`  // of the order
	Swarm SwarmReport   `json:"swarm,omitzero"`  // its Blob is zero while the node is not in that swarm

	// KeepsImage means that the agent still has the image that the node runs, and can make the next one of it. It is
	// reported also without an order.
	KeepsImage bool `json:"keeps_image,omitempty"`

	WantTorrent bool `json:"want_torrent,omitempty"`
	Stalled     bool `json:"stalled,omitempty"` // there was no progress for PrefetchPatience

	// Failure is why the node cannot take Image now. Without an Image, it cannot take any.
	Failure string `json:"failure,omitempty"`
}

// Of returns what p reports about an image version: nothing but what the node can do if it is about another one.
func (p PrefetchReport) Of(image ImageRef) PrefetchReport {
	if p.Image.IsZero() || p.Image == image {
		return p
	}
	return PrefetchReport{Store: p.Store, KeepsImage: p.KeepsImage}
}

// CanPrefetch reports whether the cluster's format has Rollout.Prefetch. Otherwise no node could prefetch either.
func (s State) CanPrefetch() bool { return s.Format() >= prefetchFormat }

// Prefetches yields the requests of users that have not ended, by node. Rollouts prefetch without such a request.
func (s State) Prefetches() iter.Seq[Prefetch] { return s.prefetches.all() }

// HasPrefetches reports whether Prefetches yields any.
func (s State) HasPrefetches() bool { return s.prefetches.len() > 0 }

// HasPrefetchStore reports whether a node, in its present boot, has a place for a second image and may use it. No
// image outlasts an open wipe, which takes a real reboot.
func (s State) HasPrefetchStore(n Node, b Boot) bool {
	if w, ok := s.Wipe(n.Name); ok && w.IsOpen() {
		return false
	}
	if b.Prefetch.Store != PrefetchToRAM {
		return b.Prefetch.Store == PrefetchToCache
	}
	allowed := lastValue(s, n, func(s Settings) *bool { return s.PrefetchRAM })
	return allowed != nil && *allowed
}

// PrefetchesFor reports whether a rollout brings its image to one of its nodes in advance. b is its present boot.
func (s State) PrefetchesFor(r Rollout, n Node, b Boot) bool {
	lasts := b.Prefetch.Store == PrefetchToCache || r.Method == MethodSoftReboot
	return r.Prefetch && !r.State.Ended() && r.Failed[n.Name] == "" && b.Image != r.Image && lasts &&
		s.HasPrefetchStore(n, b)
}

// PrefetchOf returns the image version that a node is to prefetch, or the zero value. That of a rollout goes before
// that of a user's request. b is the node's present boot. It takes constant time.
func (s State) PrefetchOf(n Node, b Boot) ImageRef {
	if r := s.prefetching[n.Name]; r != nil && s.PrefetchesFor(*r, n, b) {
		return r.Image
	}
	if p, ok := s.prefetches.get([]byte(n.Name)); ok && p.Image != b.Image && s.HasPrefetchStore(n, b) {
		return p.Image
	}
	return ImageRef{}
}

// AwaitsPrefetch reports whether a rollout leaves a node to its jobs for now, because the image is still on its way.
// A drain that has begun goes on. The node's last report is the clock, so that all controllers agree.
func (s State) AwaitsPrefetch(r Rollout, n Node, b Boot) bool {
	p := b.Prefetch.Of(r.Image)
	limit := MaxPrefetchWait
	if p.Image.IsZero() { // it has not taken the order
		limit = PrefetchPatience
	}
	return b.LastSeen.Sub(b.OwnTime(r.Begun)) < limit && !p.Swarm.Complete && !p.Stalled && p.Failure == "" &&
		!b.Draining && !b.Rebooting && s.PrefetchesFor(r, n, b)
}

// prefetchingRollouts returns the value of State.prefetching.
func (s State) prefetchingRollouts() (byNode map[string]*Rollout) {
	for r := range s.rollouts.all() {
		if !r.Prefetch || r.State.Ended() {
			continue
		}
		if byNode == nil {
			byNode = map[string]*Rollout{}
		}
		for _, node := range slices.Concat(r.Waves...) {
			byNode[node] = r
		}
	}
	return byNode
}

// StartPrefetch asks nodes to prefetch an image, in place of any other that they were asked for.
type StartPrefetch struct {
	Image    string         `json:"image"`
	Versions map[string]int `json:"versions"` // by node, since each architecture has its own
}

// Kind implements Command.
func (StartPrefetch) Kind() string { return "prefetch.start" }

func (c StartPrefetch) apply(s State, _ entryContext) (State, error) {
	nodes := slices.Sorted(maps.Keys(c.Versions))
	if len(nodes) == 0 {
		return s, fmt.Errorf("%w prefetch: it names no node", ErrInvalid)
	}
	var changed []Prefetch
	for _, node := range nodes {
		p := Prefetch{node, ImageRef{c.Image, c.Versions[node]}}
		if _, ok := s.Node(node); !ok {
			return s, fmt.Errorf("node %s: %w", node, ErrNotFound)
		}
		if p.Image.Version < 1 {
			return s, fmt.Errorf("%w prefetch of image %s for node %s: want a version", ErrInvalid, c.Image, node)
		}
		if _, _, err := s.ImageVersion(p.Image); err != nil {
			return s, err
		}
		if old, _ := s.prefetches.get([]byte(node)); old != p {
			s.prefetches, changed = s.prefetches.put([]byte(node), p), append(changed, p)
		}
	}
	s.operation = prefetchOperation("prefetch", changed)
	return s, nil
}

// EndPrefetch ends the requests that some nodes prefetch an image. It leaves their requests for other images alone.
type EndPrefetch struct {
	Image ImageRef `json:"image"` // without a version: any
	Nodes []string `json:"nodes"`

	// Booted means that the nodes run the version. The leader proposes that, and the history has no record of it.
	Booted bool `json:"booted,omitempty"`
}

// Kind implements Command.
func (EndPrefetch) Kind() string { return "prefetch.end" }

func (c EndPrefetch) apply(s State, _ entryContext) (State, error) {
	var ended []Prefetch
	for _, node := range c.Nodes {
		if p, ok := s.prefetches.get([]byte(node)); ok && p.IsOf(c.Image) {
			s.prefetches, ended = s.prefetches.drop([]byte(node)), append(ended, p)
		}
	}
	if !c.Booted {
		s.operation = prefetchOperation("end prefetch", ended)
	}
	return s, nil
}

// prefetchOperation returns the record of an action on some prefetches, or nil if there are none.
func prefetchOperation(action string, all []Prefetch) *Operation {
	if len(all) == 0 {
		return nil
	}
	var versions []ImageRef
	var nodes []string
	for _, p := range all {
		if nodes = append(nodes, p.Node); !slices.Contains(versions, p.Image) {
			versions = append(versions, p.Image)
		}
	}
	return &Operation{Kind: ObjectImage, Name: joinRefs(versions) + " on " + FoldNames(nodes), Action: action}
}

// IsOf reports whether p is of an image version, or of any version if ref has none.
func (p Prefetch) IsOf(ref ImageRef) bool {
	return p.Image == ref || ref.Version == 0 && p.Image.Name == ref.Name
}

// endPrefetchesOf ends all requests for what ref means to IsOf.
func (s State) endPrefetchesOf(ref ImageRef) State {
	for p := range s.Prefetches() {
		if p.IsOf(ref) {
			s.prefetches = s.prefetches.drop([]byte(p.Node))
		}
	}
	return s
}
