package main

import (
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// withPrefetchers adds the boots of those nodes that exist of p1, which downloads half of an image into its cache
// between two looks at it, and p2, which has too little RAM.
func (m *fakeController) withPrefetchers(latest map[string]fleet.Boot) map[string]fleet.Boot {
	state := m.State()
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, store := range map[string]fleet.PrefetchStore{"p1": fleet.PrefetchToCache, "p2": fleet.PrefetchToRAM} {
		n, exists := state.Node(name)
		if !exists {
			continue
		}
		b := fleet.Boot{
			ID: name, Node: name, Image: fleet.ImageRef{Name: "debian", Version: 1}, LastSeen: time.Now(),
			Phases:   []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: m.began}},
			Prefetch: fleet.PrefetchReport{Store: store},

			UserProcesses: new(false),
		}
		switch b.Prefetch.Image = state.PrefetchOf(n, b); {
		case b.Prefetch.Image.IsZero() && name == "p1":
			m.prefetched = 0
		case b.Prefetch.Image.IsZero():
		case name == "p1":
			m.prefetched = min(m.prefetched+5e5, 1e6)
			b.Prefetch.Swarm = fleet.SwarmReport{Have: m.prefetched, FromPeers: m.prefetched, Complete: m.prefetched == 1e6}
		default:
			b.Prefetch.Failure = "too little RAM is free"
		}
		latest[name] = b
	}
	return latest
}
