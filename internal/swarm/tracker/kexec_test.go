package tracker

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func theBootFiles() BootFiles { return BootFiles{fleet.Digest{3}, fleet.Digest{4}} }

func kexecOf(host byte, rack string) KexecRequest {
	return KexecRequest{Node: fmt.Sprint(host), Rack: rack, Addr: swarmPort(host), Files: theBootFiles(), Shares: true}
}

// reportFiles has the node of a request report its files.
func reportFiles(table *Tracker, r KexecRequest, now time.Time) {
	has := report(theImage, 4, true)
	has.Swarm.Kernel, has.Swarm.Initramfs = r.Files.Kernel, r.Files.Initramfs
	table.Merge(fleet.Boot{Node: r.Node, Swarm: has.Swarm, LastSeen: now}, r.Rack, r.Addr, now)
}

func TestNodesThatKexecAtOnceFormAShallowTree(t *testing.T) {
	t.Parallel()
	const nodes, racks = 128, 4
	table, now := New(oneDomain, oneController), time.Now()
	depth, children, rackOf := map[netip.AddrPort]int{}, map[netip.AddrPort]int{}, map[netip.AddrPort]string{}
	roots, crossings := 0, 0
	for host := range byte(nodes) {
		r := kexecOf(host, fmt.Sprint(host%racks))
		peers, _ := table.KexecPeers(r, now)
		if len(peers) != min(int(host), maxKexecPeers) {
			t.Fatalf("node %d gets %v", host, peers)
		}
		if rackOf[r.Addr] = r.Rack; len(peers) == 0 {
			roots++
			continue
		}
		if rackOf[peers[0]] != r.Rack {
			crossings++
		}
		depth[r.Addr] = depth[peers[0]] + 1
		if children[peers[0]]++; depth[r.Addr] > 7 || children[peers[0]] > 7 {
			t.Errorf("node %d has the depth %d, and is child %d of its peer", host, depth[r.Addr], children[peers[0]])
		}
	}
	if roots != 1 || crossings != racks-1 {
		t.Errorf("%d nodes need a controller, and %d another rack; want 1 and %d", roots, crossings, racks-1)
	}
}

func TestWhoSendsTheFilesOfAKexec(t *testing.T) {
	t.Parallel()
	began := time.Now()
	asks := func(table *Tracker, r KexecRequest) { table.KexecPeers(r, began) }
	reports := func(table *Tracker, r KexecRequest) { reportFiles(table, r, began) }
	stops := func(table *Tracker, r KexecRequest) {
		r.Files = BootFiles{}
		reports(table, r)
	}
	reportsLater := func(table *Tracker, r KexecRequest) { reportFiles(table, r, began.Add(SeedTimeout-time.Second)) }
	type steps = []func(*Tracker, KexecRequest)
	same := func(*KexecRequest) {}
	six := netip.MustParseAddrPort("[fd00::2]:7602")
	for name, c := range map[string]struct {
		source func(*KexecRequest)
		does   steps
		after  time.Duration
		want   int
	}{
		"one that has just asked":     {same, steps{asks}, kexecWindow - 1, 1},
		"one that has asked earlier":  {same, steps{asks}, kexecWindow, 0},
		"one that does not share":     {func(r *KexecRequest) { r.Shares = false }, steps{asks}, 0, 0},
		"one that reports them":       {same, steps{reports}, SeedTimeout - 1, 1},
		"one that is silent":          {same, steps{reports}, SeedTimeout, 0},
		"one that goes on reporting":  {same, steps{reports, reportsLater}, SeedTimeout, 1},
		"one that has paused":         {same, steps{reports, stops}, 0, 0},
		"one that has resumed":        {same, steps{reports, stops, reports}, 0, 1},
		"a report after the request":  {same, steps{reports, asks, stops}, 0, 1},
		"one that does both":          {same, steps{reports, asks, asks}, 0, 1},
		"one of an earlier release":   {same, steps{stops}, 0, 0},
		"one with another kernel":     {func(r *KexecRequest) { r.Files.Kernel[0]++ }, steps{reports, asks}, 0, 0},
		"one with another initramfs":  {func(r *KexecRequest) { r.Files.Initramfs[0]++ }, steps{reports, asks}, 0, 0},
		"one of another rack":         {func(r *KexecRequest) { r.Rack = "r2" }, steps{reports}, 0, 1},
		"one of the other IP version": {func(r *KexecRequest) { r.Addr = six }, steps{reports, asks}, 0, 0},
		"the node itself":             {func(r *KexecRequest) { *r = kexecOf(2, "r1") }, steps{reports, asks}, 0, 0},
	} {
		table, source := New(func(a netip.Addr) string { return fmt.Sprint(a.Is6()) }, oneController), kexecOf(1, "r1")
		c.source(&source)
		for _, step := range c.does {
			step(table, source)
		}
		got, shareFor := table.KexecPeers(kexecOf(2, "r1"), began.Add(c.after))
		if !slices.Equal(got, slices.Repeat([]netip.AddrPort{source.Addr}, c.want)) || shareFor <= kexecWindow {
			t.Errorf("%s: got %v, and shares for %s; want %d peers", name, got, shareFor, c.want)
		}
	}
}

func TestExpiredSourcesOfAKexecAreForgotten(t *testing.T) {
	t.Parallel()
	table, now := New(oneDomain, oneController), time.Now()
	reportFiles(table, kexecOf(1, "r1"), now)
	table.KexecPeers(kexecOf(2, "r2"), now)
	table.Report("3", "r1", swarmPort(3), report(theImage, 4, true), now.Add(SeedTimeout))
	if left := table.bootSources; len(left.byNode)+len(left.queues) > 0 {
		t.Errorf("the tracker still has %+v", left)
	}
}

func TestANodeThatKeepsChangingItsFilesIsOneSource(t *testing.T) {
	t.Parallel()
	table, now, r := New(oneDomain, oneController), time.Now(), kexecOf(1, "r1")
	for r.Files.Kernel[1] = range byte(100) {
		reportFiles(table, r, now)
		table.KexecPeers(r, now)
	}
	if has := table.bootSources; len(has.byNode) != 2 || len(has.queues) != 2 {
		t.Errorf("the tracker has %d sources in %d queues, want 2 and 2", len(has.byNode), len(has.queues))
	}
}
