package api

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

func bannedPeer(node string) problem.BannedPeer {
	return problem.BannedPeer{Node: node, Address: netip.MustParseAddr("10.1.0.11"), BannedBy: 2}
}

func TestSwarmOfAVersion(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	rig.swarm = tracker.SwarmView{Size: 1000, Pieces: 4, Nodes: tracker.SwarmNodes{Total: 1, Complete: 1}, Sent: 1030,
		Ratio:       1.03,
		Controllers: []replication.SwarmController{{ID: "head", Alive: true, Seeds: true, Sent: 1030, Ratio: 1.03}},
		Racks: []tracker.SwarmRack{{Nodes: 1, Complete: 1,
			Have: 1}}, BannedPeers: []problem.BannedPeer{bannedPeer("n1")}}
	for _, name := range []string{"debian", "debian:1"} {
		ref, err := fleet.ParseImageRef(name)
		if err != nil {
			t.Fatal(err)
		}
		got, err := GetSwarm.Get(t.Context(), c, ref.String())
		if err != nil {
			t.Fatalf("Swarm %s: %v", name, err)
		}
		want := rig.swarm
		want.Image = fleet.ImageRef{Name: "debian", Version: 1}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty(), cmpopts.EquateComparable(netip.Addr{})); diff != "" {
			t.Errorf("Swarm %s (-want +got):\n%s", name, diff)
		}
		if got.Stragglers == nil {
			t.Errorf("Swarm %s: JSON has null for no stragglers, want an empty list", name)
		}
	}
	if _, err := GetSwarm.Get(t.Context(), c, "debian:9"); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("Swarm of a version that is none: %v, want ErrNotFound", err)
	}
}

func TestStatusNamesBannedPeers(t *testing.T) {
	rig := newRig(t)
	rig.banned = []problem.BannedPeer{bannedPeer("n1"), bannedPeer("")}
	rig.banned[1].BannedBy = 1
	s, err := rig.local(t).Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	const lasts = "; the problem ends an hour after the last ban"
	want := []string{
		"node n1 (10.1.0.11) sent corrupt data to its peers; banned by 2 nodes: power n1 off, and test its memory" +
			lasts,
		"peer 10.1.0.11 sent corrupt data to its peers; banned by 1 node: " +
			"find the machine that has this address, and test its memory" + lasts,
	}
	var got []string
	for _, p := range s.Problems {
		got = append(got, p.What+": "+p.Fix)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("problems (-want +got):\n%s", diff)
	}
}
