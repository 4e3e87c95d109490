package replication

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/seeder"
)

// shardInterval is the time between two updates of the shares, and between two heartbeats of a controller.
const shardInterval = 500 * time.Millisecond

// An origin seeds roots from the blob store, without copying them: those that the state names, that it is about to name, or that
// nodes still run. It seeds a root until the root is withdrawn. Its methods are safe for concurrent use.
type origin struct {
	Config
	hashes sync.Map // fleet.Digest to seeder.Hash, of seeded roots; read without mu

	lacksSums chan struct{} // receives when the piece sums of a seeded root must be built

	mu        sync.Mutex
	torrents  map[fleet.Digest]fleet.Blob    // by root: all that should be seeded, with their torrents
	seeded    map[fleet.Digest]*seededRoot   // by root
	failed    map[fleet.Digest]error         // by root: why it is not seeded
	past      map[fleet.Digest]uploadedBytes // by root: before it was last opened
	overHTTPS map[fleet.Digest]int64         // by root: bytes sent to nodes outside the swarm
	withdrawn uploadedBytes                  // of roots that were withdrawn
}

// uploadedBytes are the bytes of roots that were uploaded to nodes and to other controllers.
type uploadedBytes struct{ nodes, controllers int64 }

func (u uploadedBytes) add(v uploadedBytes) uploadedBytes {
	return uploadedBytes{u.nodes + v.nodes, u.controllers + v.controllers}
}

func uploadedIn(s seeder.OriginStats) uploadedBytes { return uploadedBytes{s.Sent, s.Copied} }

// A seededRoot is a root that nodes and controllers can fetch.
type seededRoot struct {
	hash seeder.Hash
	blob *blob.Reader

	pieceLength int64           // of its torrent, in bytes
	sums        *blob.PieceSums // by which the seeder verifies it; nil stands for the torrent's SHA-1 sums
	sumsFailed  bool            // they could not be built
}

func newOrigin(c Config) *origin {
	return &origin{Config: c, lacksSums: make(chan struct{}, 1), overHTTPS: map[fleet.Digest]int64{},
		past: map[fleet.Digest]uploadedBytes{}, torrents: map[fleet.Digest]fleet.Blob{}, seeded: map[fleet.Digest]*seededRoot{}, failed: map[fleet.Digest]error{}}
}

// applyState seeds the roots that state names, and applies its upload limit. Other roots are withdrawn when their blobs are removed.
func (o *origin) applyState(state fleet.State) {
	if cluster, ok := state.Cluster(); ok {
		addrs := make([]netip.Addr, len(cluster.Controllers))
		for i, c := range cluster.Controllers {
			addrs[i] = c.Address
		}
		o.Swarm.SetOrigins(addrs)
		o.Server.SetUploadLimit(int64(cluster.Seeding.OriginUpload))
	}
	for _, b := range blobsIn(state) {
		if b.IsRoot() {
			_ = o.seed(b.Digest, b.Torrent) // it is logged and kept for failures
		}
	}
}

// seed seeds a root, unless it is seeded already.
func (o *origin) seed(root fleet.Digest, torrent fleet.Blob) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.torrents[root] = torrent
	return o.resume(root)
}

// resume seeds a root whose torrent is known. The caller holds o.mu.
func (o *origin) resume(root fleet.Digest) error {
	if o.seeded[root] != nil {
		o.applySums(root) // the cluster may require another algorithm
		return nil
	}
	err := o.open(root)
	if err == nil {
		delete(o.failed, root)
		o.applySums(root)
		o.assignShard(root)
		return nil
	}
	// Missing blobs are fetched, and reported by the blob manager.
	if o.failed[root] == nil && !errors.Is(err, fs.ErrNotExist) {
		o.Logger.Error("cannot seed image", "blob", root.Short(), "err", err)
	}
	o.failed[root] = err
	return err
}

// open starts to seed a root. The caller holds o.mu.
func (o *origin) open(root fleet.Digest) error {
	info, err := o.Blobs.ReadSmall(o.torrents[root])
	if err != nil {
		return fmt.Errorf("torrent: %w", err)
	}
	torrent, err := seeder.ParseInfo(info)
	if err != nil {
		return fmt.Errorf("torrent: %w", err)
	}
	r, err := o.Blobs.Open(root)
	if err != nil {
		return err
	}
	if err := o.Server.Seed(info, r); err != nil {
		_ = r.Close()
		return err
	}
	o.seeded[root] = &seededRoot{hash: seeder.InfoHash(info), blob: r, pieceLength: torrent.PieceLength}
	o.hashes.Store(root, seeder.InfoHash(info))
	return nil
}

// withdraw stops to seed a root for good.
func (o *origin) withdraw(root fleet.Digest) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.close(root)
	o.withdrawn = o.withdrawn.add(o.past[root])
	delete(o.past, root)
	delete(o.overHTTPS, root)
	delete(o.torrents, root)
	delete(o.failed, root)
}

// reopen opens a root again that was written again: the open file may be damaged.
func (o *origin) reopen(root fleet.Digest) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.close(root)
	if _, known := o.torrents[root]; known {
		_ = o.resume(root) // it is logged and kept for failures
	}
}

// close stops to seed a root. The caller holds o.mu.
func (o *origin) close(root fleet.Digest) {
	s := o.seeded[root]
	if s == nil {
		return
	}
	o.hashes.Delete(root)
	last, _ := o.Server.Withdraw(s.hash) // and no longer reads the blob
	o.past[root] = o.past[root].add(uploadedIn(last))
	_ = s.blob.Close()
	delete(o.seeded, root)
}

// recheck verifies all pieces of a root again, which was found corrupt, before they are uploaded. It does not block.
func (o *origin) recheck(root fleet.Digest) {
	if h, ok := o.hashes.Load(root); ok {
		o.Server.Reverify(h.(seeder.Hash))
	}
}

// run updates the piece sums and this controller's share of each root until ctx ends. Heartbeats report what the other
// controllers seed.
func (o *origin) run(ctx context.Context) error {
	tick := time.NewTicker(shardInterval)
	defer tick.Stop()
	for {
		o.mu.Lock()
		for root := range o.seeded {
			o.applySums(root)
			o.assignShard(root)
		}
		o.mu.Unlock()
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// assignShard divides the pieces of a root among the live controllers that seed it: each advertises different ones first. Their ids
// decide who advertises which. The caller holds o.mu.
func (o *origin) assignShard(root fleet.Digest) {
	o.Server.ShareByDomain(o.seeded[root].hash, o.shares(root))
}

// shares returns a function that returns this controller's share of a root in a domain. Controllers that the domain's
// nodes cannot reach get no share, such as those without an address of their family. If the nodes should not reach this
// controller either, nothing is known about the way that they take, and all controllers count.
func (o *origin) shares(root fleet.Digest) func(domain string) (index, of int) {
	peers := o.Peers()
	return func(domain string) (index, of int) {
		unreachable := func(p Peer) bool { return !o.Serves(p.Controller, domain) && o.Serves(o.Self, domain) }
		return shardIndex(o.Self.ID, root, slices.DeleteFunc(slices.Clone(peers), unreachable))
	}
}

// shardIndex returns a controller's place among the live controllers that seed a root, itself included, and their number.
func shardIndex(self string, root fleet.Digest, peers []Peer) (index, of int) {
	of = 1
	for _, c := range peers {
		if c.seeds(root) {
			of++
			if c.ID < self {
				index++
			}
		}
	}
	return index, of
}

// seeds reports whether a peer is alive and seeds a root.
func (p Peer) seeds(root fleet.Digest) bool {
	return p.Alive && slices.ContainsFunc(p.Seeds, func(f SeededRoot) bool { return f.Root == root })
}

// Seeding sums up the seeded roots and the uploads.
func (m *Manager) Seeding() Seeding {
	o := m.origin
	o.mu.Lock()
	defer o.mu.Unlock()
	s, all := Seeding{Torrents: len(o.seeded)}, o.withdrawn
	for _, u := range o.past {
		all = all.add(u)
	}
	for _, root := range o.seeded {
		now, _ := o.Server.Stats(root.hash)
		s.Peers += now.Peers
		all = all.add(uploadedIn(now))
	}
	s.OriginBytes, s.CopiedBytes = all.nodes, all.controllers
	return s
}

// failures returns why roots are not seeded.
func (o *origin) failures() map[fleet.Digest]error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.failed)
}

// CountRange adds bytes that a node got by HTTPS to those that Seeds reports for a root.
func (m *Manager) CountRange(root fleet.Digest, bytes int64) {
	m.origin.mu.Lock()
	defer m.origin.mu.Unlock()
	m.origin.overHTTPS[root] += bytes
}

// Seeds returns the seeded roots for heartbeats, ordered, at most MaxSeededRoots.
func (m *Manager) Seeds() []SeededRoot {
	o := m.origin
	o.mu.Lock()
	defer o.mu.Unlock()
	var list []SeededRoot
	for root, s := range o.seeded {
		now, _ := o.Server.Stats(s.hash)
		all := o.past[root].add(uploadedIn(now))
		all.nodes += o.overHTTPS[root]
		list = append(list, SeededRoot{Root: root, Peers: now.Peers, Sent: all.nodes, Copied: all.controllers, Rate: now.Rate, Unsent: now.Unsent})
	}
	slices.SortFunc(list, func(a, b SeededRoot) int { return slices.Compare(a.Root[:], b.Root[:]) })
	return list[:min(len(list), MaxSeededRoots)]
}

// Seeders returns the live controllers that seed a root, this one first, or all live ones if none does: a controller
// that still fetches the root uploads what it has.
func (m *Manager) Seeders(root fleet.Digest) []fleet.Controller {
	o := m.origin
	o.mu.Lock()
	own := o.seeded[root] != nil
	o.mu.Unlock()
	live := []fleet.Controller{o.Self}
	var seeding []fleet.Controller
	if own {
		seeding = append(seeding, o.Self)
	}
	for _, c := range alivePeers(o.Peers()) {
		live = append(live, c.Controller)
		if c.seeds(root) {
			seeding = append(seeding, c.Controller)
		}
	}
	if len(seeding) == 0 {
		return live
	}
	return seeding
}

// Origins returns the uploads of a root by every controller, by id.
func (m *Manager) Origins(root fleet.Digest) []SwarmController {
	o := m.origin
	all := append(o.Peers(), Peer{Controller: o.Self, Alive: true, Seeds: m.Seeds()})
	list := make([]SwarmController, len(all))
	for i, c := range all {
		list[i] = SwarmController{ID: c.ID, Alive: c.Alive}
		for _, f := range c.Seeds {
			if f.Root == root {
				list[i].Seeds = c.Alive
				list[i].Peers, list[i].Sent, list[i].Copied, list[i].Rate, list[i].Unsent = f.Peers, f.Sent, f.Copied, f.Rate, f.Unsent
			}
		}
		if !c.Alive { // its last report is outdated
			list[i].Peers, list[i].Rate = 0, 0
		}
	}
	slices.SortFunc(list, func(a, b SwarmController) int { return cmp.Compare(a.ID, b.ID) })
	return list
}
