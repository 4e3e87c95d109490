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
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestMetricsPort(t *testing.T) {
	open := func(at netip.AddrPort) ([]component, error) {
		s := &services{core: &core{Config: Config{Metrics: at}}}
		s.metrics = &api.MetricsHandler{Logger: slog.New(slog.DiscardHandler)}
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

func TestNeighboursAreThoseOnOwnNetworks(t *testing.T) {
	t.Parallel()
	_, state, _ := initialised(t)
	state = statetest.Apply(t, state,
		fleet.Put(ofRack("n2", "", "10.0.0.10"), ofRack("n3", "", "10.0.0.20"), fleet.Node{Name: "bare"}))
	for own, want := range map[string]int{"10.0.0.0/24": 3, "10.0.0.0/28": 2, "192.168.0.0/16": 0} {
		if got := countNeighbours(state, []netip.Prefix{netip.MustParsePrefix(own)}); got != want {
			t.Errorf("%d nodes are in %s, want %d", got, own, want)
		}
	}
	if got := countNeighbours(state, nil); got != 0 {
		t.Errorf("%d nodes are in no network", got)
	}
}
