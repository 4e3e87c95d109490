package api

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

// A follower makes the lines of an overview without waiting for them.
type follower struct {
	*rig
	latestSnapshot snapshot
	sent           picture
}

// next returns the next line in JSON, without its time and with sorted cells.
func (f *follower) next(t testing.TB, selection string) string {
	t.Helper()
	f.latestSnapshot = f.server.overview.nextSnapshot(t.Context(), f.latestSnapshot)
	now := f.latestSnapshot.pictureFor(caller{}, selection)
	line := now.since(f.sent)
	f.sent = now
	for _, g := range line.Cells {
		slices.Sort(g.Nodes)
	}
	text, err := json.Marshal(line)
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), `Z"`)
	return strings.TrimSuffix(strings.TrimPrefix(rest, ","), "}")
}

func (f *follower) wants(t *testing.T, selection string, parts ...string) {
	t.Helper()
	got := f.next(t, selection)
	for _, want := range parts {
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %s in it", got, want)
		}
	}
	if again := f.next(t, selection); again != "" {
		t.Errorf("got %s although nothing has changed", again)
	}
}

func TestOverviewSendsWhatHasChanged(t *testing.T) {
	f := &follower{rig: newRig(t)}
	inRack := func(name, rack string) fleet.Node {
		return fleet.Node{Name: name, Settings: fleet.Settings{Rack: rack}}
	}
	propose(t, f.memory, putNodes(inRack("n10", "r9"), inRack("n2", "r9"), inRack("n3", "r10")))
	f.wants(t, "",
		`"racks":[{"name":"r9","nodes":["n2","n10"]},{"name":"r10","nodes":["n3"]},{"name":"","nodes":["n1"]}]`,
		`"cells":[{"state":"unseen","nodes":["n1","n10","n2","n3"]}]`, `"problems":[]`, `"rollouts":[]`)

	now := time.Now()
	boot := fleet.Boot{Node: "n2", LastSeen: now, Failure: "no link"}
	boot.Phases = []fleet.PhaseEvent{{Phase: fleet.PhaseAgent, At: now}}
	f.latest["n2"] = boot
	f.wants(t, "", `"cells":[{"state":"failing","nodes":["n2"]}]`, `"what":"n2: no link"`, `"node_count":1`)
	f.wants(t, "&state=failing", `"excluded":true,"nodes":["n1","n10","n3"]`, `"selection":{"nodes":1}`)

	boot.Failure = ""
	f.latest["n2"] = boot
	f.wants(t, "&state=failing", `{"state":"agent","excluded":true,"nodes":["n2"]}`, `{"nodes":0}`, `"problems":[]`)
	f.wants(t, "@r1", `"error":"@r1: not found`)

	propose(t, f.memory, fleet.Edit{Deletes: []fleet.Ref{{Kind: fleet.ObjectNode, Name: "n3"}}})
	f.wants(t, "", `"racks":[{"name":"r9","nodes":["n2","n10"]},{"name":"","nodes":["n1"]}]`)
	f.wants(t, "n[1-3]", `"selection":{"nodes":2,"warnings":["node n3: not found`)
}

func TestOverviewOfAProblemDoesNotGrowWithItsNodes(t *testing.T) {
	f := crowded(t, 3000)
	for name, boot := range f.latest {
		boot.Failure = "no link"
		f.latest[name] = boot
	}
	f.next(t, "")
	text, err := json.Marshal(f.sent.Problems)
	if err != nil || len(text) > 1000 || !strings.Contains(string(text), `"node_count":3000,"select":"c[0000-2999]"`) {
		t.Errorf("got %.2000s, %v, want one short problem of all nodes", text, err)
	}
}

func TestOverviewHasDownloadsOfBootsAndPrefetches(t *testing.T) {
	f, image := &follower{rig: newRig(t)}, fleet.ImageRef{Name: "debian", Version: 1}
	f.swarm = tracker.SwarmView{Rate: 7, Controllers: []replication.SwarmController{{Rate: 1}, {Rate: 2}}}
	part, whole := fleet.SwarmReport{Blob: blob(1).Digest}, fleet.SwarmReport{Blob: blob(1).Digest, Complete: true}
	for _, b := range []fleet.Boot{
		{Image: image, Swarm: part},
		{Swarm: whole, Prefetch: fleet.PrefetchReport{Image: image, Swarm: part}},
	} {
		b.LastSeen = time.Now()
		f.latest["n1"] = b
		f.wants(t, "", `"downloads":[{"image":"debian:1"`, `"rate":7,"controller_rate":3`)
		f.latest["n1"] = fleet.Boot{Image: image, Swarm: whole, LastSeen: time.Now()}
		f.wants(t, "", `"downloads":[]`)
	}
}

// crowded returns a cluster whose nodes are ready.
func crowded(t testing.TB, size int) *follower {
	f, now := &follower{rig: newRig(t)}, time.Now()
	var nodes []fleet.Node
	for i := range size {
		n := fleet.Node{Name: fmt.Sprintf("c%04d", i)}
		n.Image, n.Rack = fleet.ImageRef{Name: "debian"}, fmt.Sprint("r", i/40)
		boot := fleet.Boot{Node: n.Name, Image: fleet.ImageRef{Name: "debian", Version: 1}, LastSeen: now}
		for _, p := range fleet.Phases() {
			boot.Phases = append(boot.Phases, fleet.PhaseEvent{Phase: p, At: now})
		}
		nodes, f.latest[n.Name] = append(nodes, n), boot
	}
	propose(t, f.memory, putNodes(nodes...))
	return f
}

func BenchmarkOverview(b *testing.B) {
	f := crowded(b, 5000)
	for b.Loop() {
		f.next(b, "")
	}
}

func TestActivityHasTheRolloutsAndDownloadsOfTheOverview(t *testing.T) {
	r, image := newRig(t), fleet.ImageRef{Name: "debian", Version: 1}
	start := func(name string) fleet.Command {
		return fleet.StartRollout{Rollout: fleet.Rollout{Name: name, Waves: [][]string{{"n1"}}, Timeout: time.Hour}}
	}
	propose(t, r.memory, putNodes(fleet.Node{Name: "n1", Settings: fleet.Settings{Image: image}}))
	propose(t, r.memory, start("ended"), fleet.SetRollout{Name: "ended", State: fleet.RolloutAborted}, start("open"))
	prefetch := fleet.PrefetchReport{Image: image, Swarm: fleet.SwarmReport{Blob: blob(1).Digest}}
	r.latest["n1"] = fleet.Boot{Node: "n1", LastSeen: time.Now(), Prefetch: prefetch}
	r.unread = fleet.ErrUnavailable // there is no quorum
	got, err := GetActivity.Get(t.Context(), r.local(t))
	if err != nil || got.Status.Revision != r.State().Revision() {
		t.Fatalf("got the status %+v, %v; want that of revision %d", got.Status, err, r.State().Revision())
	}
	if len(got.Rollouts) != 1 || got.Rollouts[0].Name != "open" || len(got.Swarms) != 1 || got.Swarms[0].Image != image {
		t.Errorf("got the rollouts %+v and the swarms %+v, want the open one and %s", got.Rollouts, got.Swarms, image)
	}
}
