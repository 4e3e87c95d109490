package tracker

import (
	"maps"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/seeder/peerselect"
)

// How many nodes of a cold swarm get the origin from all trackers together. A graph chooses some members of every rack,
// but it changes while nodes join, and differs between controllers, which learn of each other's nodes late. A node that
// was chosen once stays connected. So each tracker also counts its own choices, and keeps to its share of a quota.
const (
	firstOriginQuota = peerselect.MaxOriginPeers         // in answers to first reports, which come before most racks
	originQuota      = peerselect.MaxOriginPeers * 3 / 2 // in all answers
)

// A swarmPart is the nodes of one domain in the swarm of a blob.
type swarmPart struct {
	blob   fleet.Digest
	domain string
}

// grantOrigin reports whether a node may have the origin as a peer, and counts it if so. The caller holds t.mu.
func (t *Tracker) grantOrigin(part swarmPart, node string, first bool, now time.Time) bool {
	quota := originQuota
	if first {
		quota = firstOriginQuota
	}
	quota /= max(1, t.controllers())
	granted := t.grants[part]
	if granted == nil {
		granted = map[string]bool{}
		t.grants[part] = granted
	}
	if len(granted) >= quota {
		t.expireGrants(part, now)
	}
	if len(granted) < quota {
		granted[node] = true
	}
	return granted[node]
}

// expireGrants stops counting the nodes that no longer download a blob. The caller holds t.mu.
func (t *Tracker) expireGrants(part swarmPart, now time.Time) {
	maps.DeleteFunc(t.grants[part], func(node string, _ bool) bool {
		p := t.in(part.blob, node)
		return p.swarm.Blob != part.blob || p.swarm.Complete || !p.alive(now)
	})
}

// sweepGrants forgets the swarms in which no node that got the origin still downloads. The caller holds t.mu.
func (t *Tracker) sweepGrants(now time.Time) {
	for part, granted := range t.grants {
		if t.expireGrants(part, now); len(granted) == 0 {
			delete(t.grants, part)
		}
	}
}
