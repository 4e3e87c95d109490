package tracker

import (
	"fmt"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestControllersAskEachOtherSoonerWhileNodesJoin(t *testing.T) {
	const ms = time.Millisecond
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	state := initialised(t)
	var others []fleet.Node
	for i := range 3000 - state.CountNodes() {
		others = append(others, fleet.Node{Name: fmt.Sprint("other", i)})
	}
	state = changed(t, state, fleet.Put(others...))
	n1, _ := state.Node("n1")
	fetches, seeds := fleet.SwarmReport{Blob: theImage}, fleet.SwarmReport{Blob: theImage, Complete: true}
	table := New(oneDomain, oneController)
	for _, step := range []struct {
		what, boot  string
		swarm, next fleet.SwarmReport
		want        time.Duration
	}{
		{"a node is new, and seeds", "b1", seeds, fleet.SwarmReport{}, 300 * ms},
		{"it boots again", "b2", fetches, fleet.SwarmReport{}, 30 * ms},
		{"it goes on", "b2", fetches, fleet.SwarmReport{}, 300 * ms},
		{"it prefetches", "b2", seeds, fleet.SwarmReport{Blob: otherImage}, 30 * ms},
		{"its prefetch goes on", "b2", seeds, fleet.SwarmReport{Blob: otherImage}, 300 * ms},
	} {
		b := fleet.Boot{Node: "n1", ID: step.boot, MAC: n1.Interfaces[0].MAC, Swarm: step.swarm, LastSeen: now}
		b.Prefetch.Swarm = step.next
		if got := table.MergeBoots(state, []fleet.Boot{b}, now); got != step.want {
			t.Errorf("%s: a pause of %s, want %s", step.what, got, step.want)
		}
	}
}
