package peerselect

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestResponsesKeepTheirLimits(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		ms := draw(rt, 80)
		table := New(ms, rapid.Uint64().Draw(rt, "seed"))
		by := map[netip.AddrPort]Member{}
		trusted := 0
		for _, m := range ms {
			if m.Alive && !m.Origin && m.Holding != HoldsNone {
				by[m.Addr] = m
				if !m.Paused {
					trusted++
				}
			}
		}
		starving := rapid.Bool().Draw(rt, "starving")
		for _, q := range []Request{{Name: "n0003"}, {Name: "stranger", Rack: "r1"}, {Name: "stranger", Rack: "elsewhere"}} {
			q.Starving = starving
			a := table.PeersFor(q)
			others := len(by)
			for _, m := range by {
				if m.Name == q.Name {
					others--
				}
			}
			if len(a.Peers) < min(1, others) || len(a.Peers) > MaxPeers {
				rt.Errorf("%+v: %d peers of %d", q, len(a.Peers), others)
			}
			seen := map[netip.AddrPort]bool{}
			for _, p := range a.Peers {
				m, eligible := by[p]
				if !eligible || seen[p] || m.Name == q.Name {
					rt.Errorf("%+v: gets %s, which is not able, there twice, or itself", q, p)
				}
				if m.Paused && trusted > 1 {
					rt.Errorf("%+v: gets paused though there are %d others", q, trusted)
				}
				seen[p] = true
			}
			if (starving || len(a.Peers) == 0) && !a.Origin {
				rt.Errorf("%+v: the origin is closed, with %d peers", q, len(a.Peers))
			}
		}
	})
}

func TestResponsesAreTheSameForAnyOrderOfMembers(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		ms := draw(rt, 60)
		for i := range ms { // two processes of one address, two of one name
			if i > 0 && rapid.IntRange(0, 15).Draw(rt, "double") == 0 {
				ms[i].Addr = ms[i-1].Addr
			}
			if i > 0 && rapid.IntRange(0, 15).Draw(rt, "namesake") == 0 {
				ms[i].Name = ms[i-1].Name
			}
		}
		want := New(ms, 3)
		got := New(rapid.Permutation(ms).Draw(rt, "order"), 3)
		for _, m := range ms {
			q := Request{Name: m.Name, Rack: m.Rack}
			if g, w := got.PeersFor(q), want.PeersFor(q); !slices.Equal(g.Peers, w.Peers) || g.Origin != w.Origin {
				rt.Errorf("%s: got %v, in another order %v", m.Name, w, g)
			}
		}
	})
}

func TestIneligibleMembersAreNotNamed(t *testing.T) {
	good := Member{Name: "good", Addr: addr(1), Holding: HoldsSome, Alive: true}
	bad := func(change func(*Member)) Member {
		m := Member{Name: "bad", Addr: addr(2), Holding: HoldsSome, Alive: true}
		change(&m)
		return m
	}
	for what, m := range map[string]Member{
		"one that is dead":       bad(func(m *Member) { m.Alive = false }),
		"one that has nothing":   bad(func(m *Member) { m.Holding = HoldsNone }),
		"a controller":           bad(func(m *Member) { m.Origin = true }),
		"one without an address": bad(func(m *Member) { m.Addr = netip.AddrPort{} }),
		"one without a port":     bad(func(m *Member) { m.Addr = netip.AddrPortFrom(m.Addr.Addr(), 0) }),
		"one at 0.0.0.0":         bad(func(m *Member) { m.Addr = netip.AddrPortFrom(netip.IPv4Unspecified(), 7602) }),
		"paused":                 bad(func(m *Member) { m.Paused = true }),
		"one at the same address": bad(func(m *Member) {
			m.Addr = good.Addr
		}),
	} {
		if got := New([]Member{m, good}, 1).PeersFor(Request{Name: "asker"}); !slices.Equal(got.Peers, []netip.AddrPort{good.Addr}) {
			t.Errorf("%s: the asker gets %v, want only %v", what, got.Peers, good.Addr)
		}
	}
}

func TestOneAddressWithTwoNamesIsNoPeerOfItself(t *testing.T) {
	ms := even(30, 2)
	ms[3].Addr = ms[4].Addr
	table := New(ms, 5)
	for _, i := range []int{3, 4} {
		if a := table.PeersFor(Request{Name: ms[i].Name}); slices.Contains(a.Peers, ms[i].Addr) || len(a.Peers) < enoughPeers {
			t.Errorf("%s at %s gets %v", ms[i].Name, ms[i].Addr, a.Peers)
		}
	}
}

func TestPausedMembersAreALastResort(t *testing.T) {
	ms := even(40, 2)
	for i := range ms {
		ms[i].Paused = i >= 20
	}
	g := graphOf(t, ms, New(ms, 1), false)
	for i, m := range ms {
		if m.Paused && g.named[i] > 0 {
			t.Errorf("%s is paused and named to %d", m.Name, g.named[i])
		}
		if len(g.told[i]) < 4 {
			t.Errorf("%s gets %d only", m.Name, len(g.told[i]))
		}
	}
	for i := range ms {
		ms[i].Paused = true
	}
	if g = graphOf(t, ms, New(ms, 1), false); slices.Min(g.named) == 0 {
		t.Error("though all are paused, some are named to nobody")
	}
	pair := even(2, 1)
	pair[1].Paused = true
	if a := New(pair, 1).PeersFor(Request{Name: pair[0].Name}); len(a.Peers) != 1 || !a.Origin {
		t.Errorf("with one other, which is a paused: got %+v, want it and the origin", a)
	}
}

func TestCompleteNodeGetsNoPeers(t *testing.T) {
	if got := New(even(20, 2), 1).PeersFor(Request{Name: "n0001", Complete: true, Starving: true}); len(got.Peers) != 0 || got.Origin {
		t.Errorf("got %v, want nothing", got)
	}
	if got := New(nil, 1).PeersFor(Request{Name: "n0001"}); len(got.Peers) != 0 || !got.Origin {
		t.Errorf("of an empty swarm: got %+v, want the origin alone", got)
	}
}

// TestLateJoinersShareTheSeeds has many join a swarm that few have completed.
func TestLateJoinersShareTheSeeds(t *testing.T) {
	for _, c := range []struct{ whole, joining, racks int }{{8, 500, 12}, {1, 300, 8}, {3, 37, 1}, {200, 200, 10}, {5000, 40, 125}} {
		ms := even(c.whole+c.joining, c.racks)
		for i := range c.whole {
			ms[i*len(ms)/c.whole].Holding = HoldsAll
		}
		g := graphOf(t, ms, New(ms, 11), false)
		most, tied, lacking := 0, 0, 0
		for i, m := range ms {
			if m.Holding == HoldsAll {
				most = max(most, g.named[i])
				if g.named[i] > 0 {
					tied++
				}
				continue
			}
			seeds := 0
			for _, to := range g.told[i] {
				if ms[to].Holding == HoldsAll {
					seeds++
				}
			}
			if seeds < completePeers {
				lacking++
			}
		}
		t.Logf("%d complete, %d joining: named to at most %d; %d joiners have less than %d of them", c.whole, c.joining, most, lacking, completePeers)
		if most > MaxInDegreeComplete {
			t.Errorf("%d complete, %d joining: one is named to %d", c.whole, c.joining, most)
		}
		if tied < min(c.whole, c.joining/4) {
			t.Errorf("%d complete, %d joining: only %d of the complete ones are named to anybody", c.whole, c.joining, tied)
		}
		if c.whole >= c.joining && lacking > c.joining/3 {
			t.Errorf("%d complete, %d joining: %d have less than %d complete peers", c.whole, c.joining, lacking, completePeers)
		}
	}
}

func TestAFewMembersOfEachRackGetTheOrigin(t *testing.T) {
	for what, ms := range map[string][]Member{"even": even(3000, 40), "one large rack": append(even(2000, 1), func() []Member {
		small := even(2040, 41)[2000:]
		for i := range small {
			small[i].Rack = fmt.Sprintf("s%d", i)
		}
		return small
	}()...)} {
		g := graphOf(t, ms, New(ms, 2), false)
		fed, size := map[string]int{}, map[string]int{}
		total := 0
		for i, m := range ms {
			size[m.Rack]++
			if g.origin[i] {
				fed[m.Rack]++
				total++
			}
		}
		if total != MaxOriginPeers {
			t.Errorf("%s: the origin feeds %d, want %d", what, total, MaxOriginPeers)
		}
		most := 0
		for _, n := range fed {
			most = max(most, n)
		}
		for rack, n := range size {
			if fed[rack] < min(n, most-1) {
				t.Errorf("%s: the origin feeds %d of the %d members of rack %q, and %d of another", what, fed[rack], n, rack, most)
			}
		}
	}
	ms := even(MaxOriginPeers, 5)
	if g := graphOf(t, ms, New(ms, 2), false); slices.Contains(g.origin, false) {
		t.Error("the origin does not feed everybody in a swarm that is small")
	}
}

func TestWarmSwarmDoesNotGetTheOrigin(t *testing.T) {
	whole := func(n int, rack string) []Member {
		ms := even(60, 3)
		for i := range ms {
			if ms[i].Rack == rack && n > 0 {
				ms[i].Holding = HoldsAll
				n--
			}
		}
		return ms
	}
	paused := whole(8, "r00")
	for i := range paused {
		paused[i].Paused = paused[i].Holding == HoldsAll
	}
	for what, c := range map[string]struct {
		members  []Member
		q        Request
		origin   bool
		complete int // peers at least
	}{
		"nobody has it":                     {whole(0, ""), Request{Name: "n0059"}, true, 0},
		"three of the rack have it":         {whole(3, "r02"), Request{Name: "n0059"}, false, 1},
		"three of another rack have it":     {whole(3, "r00"), Request{Name: "n0059"}, true, 0},
		"eight of another rack have it":     {whole(8, "r00"), Request{Name: "n0059"}, false, 0},
		"the same, and the asker starves":   {whole(8, "r00"), Request{Name: "n0059", Starving: true}, true, 0},
		"a newcomer, three of the rack":     {whole(3, "r02"), Request{Name: "new", Rack: "r02"}, false, 0},
		"a newcomer of a new rack":          {whole(3, "r02"), Request{Name: "new", Rack: "r77"}, true, 0},
		"only paused have it":               {paused, Request{Name: "n0059"}, true, 0},
		"a complete one that lost its copy": {whole(3, "r00"), Request{Name: "n0000"}, false, 0},
	} {
		a := New(c.members, 4).PeersFor(c.q)
		complete := 0
		for _, p := range a.Peers {
			if i := slices.IndexFunc(c.members, func(m Member) bool { return m.Addr == p }); c.members[i].Holding == HoldsAll {
				complete++
			}
		}
		if a.Origin != c.origin || complete < c.complete || len(a.Peers) == 0 {
			t.Errorf("%s: origin %t with %d complete of %d peers, want %t with at least %d", what, a.Origin, complete, len(a.Peers), c.origin, c.complete)
		}
	}
}

// TestRackWithoutSeedsIsConnectedToSeeds has all complete members in one rack, which closes the origin to everybody.
func TestRackWithoutSeedsIsConnectedToSeeds(t *testing.T) {
	for seed := range uint64(50) {
		ms := even(200, 5)
		for i := range ms {
			if ms[i].Rack == "r00" {
				ms[i].Holding = HoldsAll
			}
		}
		g := graphOf(t, ms, New(ms, seed), false)
		ties := map[string]int{}
		for i := range ms {
			for _, to := range g.told[i] {
				if ms[to].Rack == "r00" {
					ties[ms[i].Rack]++
				}
			}
		}
		for _, rack := range []string{"r01", "r02", "r03", "r04"} {
			if ties[rack] < 10 {
				t.Errorf("seed %d: rack %s has %d ties to the seeds", seed, rack, ties[rack])
			}
		}
		if reached, left, _ := g.reached(nobody); reached != left {
			t.Errorf("seed %d: %d of %d are tied together", seed, reached, left)
		}
	}
}

func TestStarvingNodeGetsMorePeers(t *testing.T) {
	ms := even(400, 10)
	for _, m := range ms[:50] {
		table := New(ms, 6)
		calm, starving := table.PeersFor(Request{Name: m.Name}), table.PeersFor(Request{Name: m.Name, Starving: true})
		if !starving.Origin || len(starving.Peers) <= len(calm.Peers) {
			t.Errorf("%s: starving %d peers, else %d", m.Name, len(starving.Peers), len(calm.Peers))
		}
		for _, p := range calm.Peers {
			if !slices.Contains(starving.Peers, p) {
				t.Errorf("%s: starving it is no longer told of %s", m.Name, p)
			}
		}
	}
}

func TestACanaryFeedsTheNextWave(t *testing.T) {
	for name, c := range map[string]struct {
		members           int
		receiving, origin bool
	}{
		"four nodes download":      {5, true, false},
		"five nodes download":      {6, true, true},
		"the canary sends nothing": {5, false, true},
	} {
		ms := even(c.members, 1)
		ms[0].Holding = HoldsAll
		if got := New(ms, 1).PeersFor(Request{Name: ms[1].Name, Receiving: c.receiving}).Origin; got != c.origin {
			t.Errorf("%s: origin %t, want %t", name, got, c.origin)
		}
	}
}

func TestFirstPeersAreMostlyInTheRack(t *testing.T) {
	for name, c := range map[string]struct {
		racks             int
		request           Request
		leastFar, mostFar int
	}{
		"a member of a large rack":     {10, Request{Name: "n0003", First: true}, 1, 2},
		"a node that is no member yet": {10, Request{Name: "new", Rack: "r03", First: true}, 1, 2},
		"a member of a rack of two":    {200, Request{Name: "n0003", First: true}, 1, 2},
		"the first node of its rack":   {3, Request{Name: "new", Rack: "r03", First: true}, enoughPeers - 2, MaxPeers},
		"a node that starves":          {10, Request{Name: "n0003", First: true, Starving: true}, 4, MaxPeers},
		"a later response":             {10, Request{Name: "n0003"}, 3, MaxPeers},
	} {
		members := even(400, c.racks)
		peers, far := New(members, 6).PeersFor(c.request).Peers, 0
		for _, m := range members {
			if m.Rack != "r03" && slices.Contains(peers, m.Addr) {
				far++
			}
		}
		if far < c.leastFar || far > c.mostFar {
			t.Errorf("%s: %d of %d peers are in other racks, want %d to %d", name, far, len(peers), c.leastFar, c.mostFar)
		}
	}
}
