package replication

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/seeder"
)

func TestPlacesAmongThoseThatSeedARoot(t *testing.T) {
	root := fleet.Digest{1}
	other := func(id string, alive bool, roots ...fleet.Digest) Peer {
		c := Peer{Controller: fleet.Controller{ID: id}, Alive: alive}
		for _, r := range roots {
			c.Seeds = append(c.Seeds, SeededRoot{Root: r})
		}
		return c
	}
	for name, c := range map[string]struct {
		others    []Peer
		index, of int
	}{
		"alone":                {nil, 0, 1},
		"between two":          {[]Peer{other("c", true, root), other("a", true, root)}, 1, 3},
		"another root":         {[]Peer{other("a", true, fleet.Digest{2})}, 0, 1},
		"dead, or empty":       {[]Peer{other("a", false, root), other("c", true)}, 0, 1},
		"among several others": {[]Peer{other("a", true, fleet.Digest{2}, root)}, 1, 2},
	} {
		if index, of := shardIndex("b", root, c.others); index != c.index || of != c.of {
			t.Errorf("%s: got %d of %d, want %d of %d", name, index, of, c.index, c.of)
		}
	}
}

// listen has every head know what the others seed, as heartbeats do.
func (s *scene) listen() {
	for _, h := range s.heads {
		seeds := h.Seeds()
		h.set(func() { h.said = seeds })
	}
}

func TestControllersShareTheRootsTheySeed(t *testing.T) {
	s := newScene(t, 3, func(c *Config) {
		c.Serves = func(c fleet.Controller, domain string) bool {
			return domain == "" || domain == "without b" && c.ID != "b"
		}
	})
	v := s.heads[0].version(t, 1, 3<<20)
	for _, h := range s.heads {
		h.version(t, 1, 3<<20)
		must(t, h.origin.seed(v.Root.Digest, v.Torrent))
	}
	s.listen()
	shares := func(domain string) (got []string) {
		for _, h := range s.heads {
			index, of := h.origin.shares(v.Root.Digest)(domain)
			got = append(got, fmt.Sprintf("%s %d/%d", h.ID, index, of))
		}
		return got
	}
	for domain, want := range map[string][]string{
		"":            {"a 0/3", "b 1/3", "c 2/3"},
		"without b":   {"a 0/2", "b 1/3", "c 1/2"},
		"without any": {"a 0/3", "b 1/3", "c 2/3"},
	} {
		if got := shares(domain); !slices.Equal(got, want) {
			t.Errorf("domain %q: got %v, want %v", domain, got, want)
		}
	}
	s.heads[0].set(func() { s.heads[0].dead = true })
	if got, want := shares("")[1:], []string{"b 0/2", "c 1/2"}; !slices.Equal(got, want) {
		t.Errorf("after one died: got %v, want %v", got, want)
	}
}

func TestNodesAreSentToThoseThatSeedTheirRoot(t *testing.T) {
	s := newScene(t, 3, nil)
	a, c := s.heads[0], s.heads[2]
	v := a.version(t, 1, 1<<20)
	ids := func(list []fleet.Controller) (ids string) {
		for _, c := range list {
			ids += c.ID
		}
		return ids
	}
	if got := ids(s.heads[1].Seeders(v.Root.Digest)); got != "bac" {
		t.Errorf("nobody seeds it: got %s, want all", got)
	}
	must(t, a.origin.seed(v.Root.Digest, v.Torrent))
	c.version(t, 1, 1<<20)
	must(t, c.origin.seed(v.Root.Digest, v.Torrent))
	s.listen()
	for n, want := range []string{"ac", "ac", "ca"} {
		if got := ids(s.heads[n].Seeders(v.Root.Digest)); got != want {
			t.Errorf("%s: got %s, want %s", s.heads[n].ID, got, want)
		}
	}
	view := s.heads[1].Origins(v.Root.Digest)
	if len(view) != 3 || !view[0].Seeds || view[1].Seeds || !view[2].Seeds || view[0].Unsent != 4 {
		t.Errorf("as people see it: %+v", view)
	}
}

func TestTheUploadLimitOfTheStateHolds(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.version(t, 1, 4<<20)
	must(t, a.origin.seed(v.Root.Digest, v.Torrent))
	limit := func(rate fleet.Rate) {
		_, err := s.Propose(t.Context(), fleet.Entry{Command: fleet.Put(fleet.ClusterSettings{Seeding: fleet.Seeding{OriginUpload: rate}})})
		must(t, err)
	}
	limit(fleet.MinUpload)
	s.run(t, a)
	eventually(t, "a to apply it", func() bool { return a.server.UploadLimit() == int64(fleet.MinUpload) })
	pulled := make(chan error, 1)
	go func() { pulled <- b.Manager.Pull(t.Context(), asked(v), ignore) }()
	limit(0)
	eventually(t, "a to lift it", func() bool { return a.server.UploadLimit() == 0 })
	must(t, <-pulled)
	b.mustHold(t, v)
}

// What a node was sent is told apart from what another controller was, and both last while the root is opened anew.
func TestWhatWasSentIsCountedWhenSeedingResumes(t *testing.T) {
	s := newScene(t, 2, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.version(t, 1, 2<<20)
	must(t, a.origin.seed(v.Root.Digest, v.Torrent))
	must(t, b.Manager.Pull(t.Context(), asked(v), ignore))
	if got := a.Seeds(); len(got) != 1 || got[0].Copied != v.Root.Size || got[0].Sent != 0 {
		t.Errorf("once another controller has it: %+v", got)
	}
	a.feed(t, netip.MustParseAddr("127.0.11.1"), v)
	a.origin.reopen(v.Root.Digest)
	if got := a.Seeds(); len(got) != 1 || got[0].Copied != v.Root.Size || got[0].Sent != v.Root.Size ||
		got[0].Root != v.Root.Digest {
		t.Errorf("after a new start: %+v", got)
	}
	if got := b.Origins(v.Root.Digest); len(got) != 2 || got[0].Copied != 0 || got[0].Sent != 0 {
		t.Errorf("before the other has heard: %+v", got)
	}
	s.listen()
	if got := b.Origins(v.Root.Digest); got[0].Copied != v.Root.Size || got[0].Sent != v.Root.Size {
		t.Errorf("once the other has heard: %+v", got)
	}
	a.CountRange(v.Root.Digest, 1000)
	s.listen()
	if got := b.Origins(v.Root.Digest); got[0].Copied != v.Root.Size || got[0].Sent != v.Root.Size+1000 {
		t.Errorf("after a range by HTTPS: %+v", got)
	}
	a.origin.withdraw(v.Root.Digest)
	if got := a.Seeding(); got.CopiedBytes != v.Root.Size || got.OriginBytes != v.Root.Size || got.Torrents != 0 {
		t.Errorf("after the end: %+v", got)
	}
}

// feed has a node at an address fetch a root from a head alone.
func (h *head) feed(t *testing.T, node netip.Addr, v fleet.ImageVersion) {
	t.Helper()
	c, err := seeder.Open(seeder.Config{Listen: netip.AddrPortFrom(node, 0)})
	must(t, err)
	defer c.Close()
	f, err := os.Create(filepath.Join(t.TempDir(), "root"))
	must(t, err)
	defer f.Close()
	info, err := h.blobs.ReadSmall(v.Torrent)
	must(t, err)
	d, err := c.Fetch(info, v.Root, f)
	must(t, err)
	d.AddPeers([]netip.AddrPort{h.server.Addr()})
	must(t, d.Wait(t.Context()))
}

// TestADamagedRootIsCheckedAgain damages a root all of which was sent before: none of it may leave unchecked again.
func TestADamagedRootIsCheckedAgain(t *testing.T) {
	s := newScene(t, 3, nil)
	a, b := s.heads[0], s.heads[1]
	v := a.version(t, 1, 3<<20)
	must(t, a.origin.seed(v.Root.Digest, v.Torrent))
	must(t, b.Manager.Pull(t.Context(), asked(v), ignore))
	a.damage(t, v.Root)
	if err := a.blobs.Verify(t.Context(), v.Root.Digest); err == nil {
		t.Fatal("the root is not damaged")
	}
	c := s.heads[2]
	pulled := make(chan error, 1)
	go func() { pulled <- c.Manager.Pull(t.Context(), asked(v), ignore) }() // from a, and from b that has it whole
	must(t, b.origin.seed(v.Root.Digest, v.Torrent))
	must(t, <-pulled)
	c.mustHold(t, v)
	if banned := c.swarm.BannedPeers(); len(banned) > 0 {
		t.Errorf("corrupt data was sent by %v", banned)
	}
}
