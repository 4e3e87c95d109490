package tracker

// This file decides from whom a node fetches the kernel and the initramfs for a kexec. Two kinds of nodes send them:
// those that were started with these files and report them, and those that have asked for them just before. A node gets
// only nodes that have asked earlier, so nodes that kexec at once form a tree, and only its root needs a controller.

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

const (
	maxKexecPeers = 3               // that a node tries before it asks a controller
	kexecWindow   = 2 * time.Second // after its own request, a node is named to others
	kexecMargin   = time.Second     // for the last of these to connect to it
)

// BootFiles identifies a kernel and an initramfs.
type BootFiles struct{ Kernel, Initramfs fleet.Digest }

// A KexecRequest describes a node that is about to kexec.
type KexecRequest struct {
	Node, Rack string
	Addr       netip.AddrPort // its swarm port
	Files      BootFiles
	Shares     bool // it sends the files to other nodes, too
}

// bootSources are the nodes that send boot files.
type bootSources struct {
	byNode map[sourceKey]*bootSource
	queues map[queueKey][]*bootSource // the one whose turn is next comes first; some may have expired
}

func newBootSources() bootSources {
	return bootSources{map[sourceKey]*bootSource{}, map[queueKey][]*bootSource{}}
}

// A sourceKey keeps a node's reports apart from its request, since they may reach a controller in any order.
type sourceKey struct {
	node    string
	reports bool
}

// A queueKey names the sources of some files in a domain, either those of one rack or all of them.
type queueKey struct {
	files        BootFiles
	domain, rack string
	allRacks     bool
}

type bootSource struct {
	addr   netip.AddrPort
	files  BootFiles
	until  time.Time
	queues []queueKey
}

// KexecPeers returns the nodes from which a node fetches the files for its kexec, those of its rack first. shareFor is
// how long the node must stay for those that ask after it. Controllers do not tell each other of these requests, so
// all agents send them to the same one.
func (t *Tracker) KexecPeers(r KexecRequest, now time.Time) (peers []netip.AddrPort, shareFor time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, key := range t.queuesOf(r) {
		queue := t.bootSources.queues[key]
		for len(queue) > 0 && !now.Before(queue[0].until) {
			queue = queue[1:]
		}
		isFirst := len(peers) == 0
		for i := 0; i < len(queue) && len(peers) < maxKexecPeers; i++ {
			if s := queue[i]; now.Before(s.until) && s.addr != r.Addr && !slices.Contains(peers, s.addr) {
				peers = append(peers, s.addr)
			}
		}
		// Each source gets one node before any gets a second. So their number doubles in each round, and the tree of n
		// nodes has a depth of log₂ n.
		if isFirst && len(queue) > 0 {
			queue = append(queue[1:], queue[0])
		}
		t.bootSources.queues[key] = queue
		if len(queue) == 0 {
			delete(t.bootSources.queues, key)
		}
	}
	if !r.Shares {
		return peers, 0
	}
	t.setBootSource(sourceKey{node: r.Node}, r, now, kexecWindow)
	return peers, kexecWindow + kexecMargin
}

// recordBootFiles records which boot files a node has reported, if any. The caller holds t.mu.
func (t *Tracker) recordBootFiles(node string, p trackedNode) {
	r := KexecRequest{Rack: p.rack, Addr: p.addr, Files: BootFiles{p.swarm.Kernel, p.swarm.Initramfs}}
	t.setBootSource(sourceKey{node: node, reports: true}, r, p.lastSeen, SeedTimeout)
}

// setBootSource makes a node a source of the files of r for some time, in place of others. The caller holds t.mu.
func (t *Tracker) setBootSource(key sourceKey, r KexecRequest, from time.Time, lifetime time.Duration) {
	b := &t.bootSources
	if old := b.byNode[key]; old != nil {
		if old.files == r.Files && old.addr == r.Addr && from.Before(old.until) {
			old.until = from.Add(lifetime)
			return
		}
		b.remove(key, old)
	}
	if r.Files == (BootFiles{}) {
		return
	}
	s := &bootSource{addr: r.Addr, files: r.Files, until: from.Add(lifetime), queues: t.queuesOf(r)}
	b.byNode[key] = s
	for _, queue := range s.queues {
		b.queues[queue] = append(b.queues[queue], s)
	}
}

// remove removes a source at once, so that a node which names other files in each report cannot fill the memory.
func (b *bootSources) remove(key sourceKey, s *bootSource) {
	delete(b.byNode, key)
	for _, queue := range s.queues {
		b.queues[queue] = slices.DeleteFunc(b.queues[queue], func(other *bootSource) bool { return other == s })
		if len(b.queues[queue]) == 0 {
			delete(b.queues, queue)
		}
	}
}

// queuesOf returns the queue of a node's rack, and that of all racks.
func (t *Tracker) queuesOf(r KexecRequest) []queueKey {
	domain := t.domain(r.Addr.Addr())
	return []queueKey{{files: r.Files, domain: domain, rack: r.Rack}, {files: r.Files, domain: domain, allRacks: true}}
}

// sweep removes the sources that have expired.
func (b *bootSources) sweep(now time.Time) {
	hasExpired := func(s *bootSource) bool { return !now.Before(s.until) }
	maps.DeleteFunc(b.byNode, func(_ sourceKey, s *bootSource) bool { return hasExpired(s) })
	for key, queue := range b.queues {
		if b.queues[key] = slices.DeleteFunc(queue, hasExpired); len(b.queues[key]) == 0 {
			delete(b.queues, key)
		}
	}
}
