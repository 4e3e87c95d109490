package controller

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func TestADiskIsLowWhenTheNextImagesDoNotFit(t *testing.T) {
	const gib = 1 << 30
	for _, c := range []struct {
		name    string
		disk    api.DiskUsage
		largest int64
		low     bool
	}{
		{"room for many on a full disk that others use", api.DiskUsage{Free: 20 * gib, Size: 2000 * gib}, 2 * gib, false},
		{"room for one more", api.DiskUsage{Free: 15 * gib, Size: 40 * gib}, 8 * gib, true},
		{"room for exactly two more", api.DiskUsage{Free: 16 * gib, Size: 40 * gib}, 8 * gib, false},
		{"no image yet, and room for a small one", api.DiskUsage{Free: 2 * gib, Size: 4 * gib}, 0, false},
		{"no image yet, and hardly room for the log", api.DiskUsage{Free: gib, Size: 4 * gib}, 0, true},
		{"small images, and hardly room for the log", api.DiskUsage{Free: gib, Size: 4 * gib}, gib / 10, true},
		{"full", api.DiskUsage{Size: 4 * gib}, gib, true},
		{"could not be asked", api.DiskUsage{}, gib, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := lowDisk(c.disk, c.largest); got != c.low {
				t.Errorf("lowDisk(%+v, %d) = %t, want %t", c.disk, c.largest, got, c.low)
			}
		})
	}
}

func TestMetricsPort(t *testing.T) {
	open := func(at netip.AddrPort) ([]component, error) {
		s := &services{core: &core{Config: Config{Metrics: at}}, api: api.New(api.Config{Logger: slog.New(slog.DiscardHandler)})}
		err := s.openMetrics(fleet.Cluster{})
		return s.components, err
	}
	if components, err := open(netip.AddrPort{}); components != nil || err != nil {
		t.Errorf("without an address: %v, %v; want nothing", components, err)
	}
	taken, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }()
	for at, want := range map[string]string{taken.Addr().String(): "is in use; name another", "192.0.2.1:7605": "is not an address of this machine"} {
		if _, err := open(netip.MustParseAddrPort(at)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", at, err, want)
		}
	}
	components, err := open(netip.MustParseAddrPort("127.0.0.1:0"))
	if err != nil || len(components) != 1 {
		t.Fatalf("on a free port: %v, %v", components, err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := components[0].run(ctx); err != nil {
		t.Errorf("a component that is ended at once: %v", err)
	}
}

func TestTheKernelsNeighboursAreCounted(t *testing.T) {
	for _, c := range []struct {
		neighbours, limit int
		fix               string // "" if there is no problem
	}{
		{0, 1024, ""},
		{768, 1024, ""},
		{769, 1024, "gc_thresh2=1024 net.ipv4.neigh.default.gc_thresh3=2048,"},
		{2000, 1024, "gc_thresh2=2048 net.ipv4.neigh.default.gc_thresh3=4096,"},
		{10_000, 1024, "gc_thresh2=16384 net.ipv4.neigh.default.gc_thresh3=32768,"},
		{10_000, 32768, ""},
	} {
		p, is := arpLimitProblem(c.neighbours, c.limit)
		if is != (c.fix != "") || !strings.Contains(p.Fix, c.fix) {
			t.Errorf("%d neighbours of %d: %t, %q; want %q", c.neighbours, c.limit, is, p.Fix, c.fix)
		}
	}
}

func TestNeighboursAreThoseOnOwnNetworks(t *testing.T) {
	t.Parallel()
	_, state, _ := initialised(t)
	state = changed(t, state, fleet.Put(ofRack("n2", "", "10.0.0.10"), ofRack("n3", "", "10.0.0.20"), fleet.Node{Name: "bare"}))
	for own, want := range map[string]int{"10.0.0.0/24": 3, "10.0.0.0/28": 2, "192.168.0.0/16": 0} {
		if got := countNeighbours(state, []netip.Prefix{netip.MustParsePrefix(own)}); got != want {
			t.Errorf("%d nodes are in %s, want %d", got, own, want)
		}
	}
	if got := countNeighbours(state, nil); got != 0 {
		t.Errorf("%d nodes are in no network", got)
	}
}
