// Package statetest keeps the replicated state in memory, in the place of a raftstore.Store.
package statetest

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A Store is a log that commits each entry at once. Its zero value is ready, with an empty state. Its methods are safe for concurrent use.
type Store struct {
	mu      sync.Mutex
	states  []fleet.State // the oldest first
	entries []fleet.Entry // that were accepted
	first   fleet.Revision
	changed chan struct{} // closed with the next state; nil if nobody waits
}

func (s *Store) latest() fleet.State {
	if len(s.states) == 0 {
		return fleet.State{}
	}
	return s.states[len(s.states)-1]
}

// State returns the latest state.
func (s *Store) State() fleet.State {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.latest()
}

// StateAt returns the state at a revision, unless it is compacted.
func (s *Store) StateAt(rev fleet.Revision) (fleet.State, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := slices.IndexFunc(s.states, func(state fleet.State) bool { return state.Revision() == rev })
	switch {
	case rev < s.first || rev > 0 && at < 0:
		return fleet.State{}, false
	case at < 0:
		return fleet.State{}, true // before the first entry
	}
	return s.states[at], true
}

// Wait returns the latest state once its revision is above after.
func (s *Store) Wait(ctx context.Context, after fleet.Revision) (fleet.State, error) {
	for {
		s.mu.Lock()
		state := s.latest()
		if s.changed == nil {
			s.changed = make(chan struct{})
		}
		changed := s.changed
		s.mu.Unlock()
		if state.Revision() > after {
			return state, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fleet.State{}, ctx.Err()
		}
	}
}

// Propose applies an entry as replicas do: encoded and decoded, and once if it comes again with its id.
func (s *Store) Propose(_ context.Context, e fleet.Entry) (fleet.Revision, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	state := s.latest()
	if o, known := state.Outcome(e.ID); known {
		return o.Revision, o.Err()
	}
	b, err := fleet.EncodeEntry(e, state.Format())
	if err != nil {
		return 0, err
	}
	decoded, err := fleet.DecodeEntry(b, fleet.Format)
	if err != nil {
		return 0, err
	}
	next, err := state.Apply(decoded, state.Revision()+1)
	s.states = append(s.states, next)
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
	if err != nil {
		return 0, err
	}
	s.entries = append(s.entries, e)
	return next.Revision(), nil
}

// Entries returns the entries that were accepted.
func (s *Store) Entries() []fleet.Entry {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.entries)
}

// Compact forgets the states up to a revision.
func (s *Store) Compact(rev fleet.Revision) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.first = rev + 1
}

// Reset makes another state the latest one, and forgets those that came after it.
func (s *Store) Reset(to fleet.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.states = append(slices.DeleteFunc(s.states, func(state fleet.State) bool { return state.Revision() >= to.Revision() }), to)
}

// Apply returns a state after commands.
func Apply(t testing.TB, state fleet.State, commands ...fleet.Command) fleet.State {
	t.Helper()
	for _, c := range commands {
		var err error
		if state, err = state.Apply(fleet.Entry{Command: c, At: time.Now()}, state.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	return state
}

// Cluster returns a cluster with the controller head1, the network boot (10.0.0.0/24) and the image debian, after
// commands. Its keys and blobs are made up.
func Cluster(t testing.TB, commands ...fleet.Command) fleet.State {
	t.Helper()
	key, blob := make(fleet.Secret, 32), fleet.Blob{Digest: fleet.Digest{1}, Size: 1}
	head := fleet.Controller{ID: "head1", Address: netip.MustParseAddr("127.0.0.1"), Ports: fleet.DefaultPorts}
	cluster := fleet.Cluster{Name: "c1", ID: "id", Format: fleet.Format, Controllers: []fleet.Controller{head},
		CA: key, CAKey: key, MeshKey: key, IDKey: key}
	boot := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.0.0.0/24"), DHCP: fleet.DHCPFull}
	version := fleet.ImageVersion{Root: blob, Torrent: blob, Kernel: blob, Initramfs: blob,
		Arch: "amd64", KernelRelease: "6.1", Imported: time.Now()}
	state := Apply(t, fleet.State{}, fleet.InitCluster{Cluster: cluster, Networks: []fleet.Network{boot}},
		&fleet.AddImageVersion{Image: "debian", Holders: []string{head.ID}, Version: version})
	return Apply(t, state, commands...)
}

// Nodes returns an edit that adds the nodes n0, n1 and so on, without settings.
func Nodes(count int) (edit fleet.Edit) {
	for i := range count {
		edit.Puts = append(edit.Puts, fleet.Put(fleet.Node{Name: fmt.Sprint("n", i)}).Puts...)
	}
	return edit
}
