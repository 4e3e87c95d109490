package api

import (
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// mixedSite has the image debian with version 1 for amd64 and 2 for arm64. g1 is said to be an arm64 machine, and g2
// has shown that. g3 is said to be one, and has run amd64.
func mixedSite(t *testing.T) *rig {
	t.Helper()
	rig := newSite(t)
	img, _ := rig.State().Image("debian")
	cluster, _ := rig.State().Cluster()
	add := fleet.AddImageVersion{Image: img.Name, Version: img.CurrentVersion(), OtherArch: true}
	add.Version.Arch, add.Holders = "arm64", []string{cluster.Controllers[0].ID}
	propose(t, rig.memory, fleet.SetFormat{Format: fleet.Format})
	propose(t, rig.memory, add)
	for name, arch := range map[string]string{"g1": "arm64", "g2": "", "g3": "arm64", "g4": ""} {
		n, _ := rig.State().Node(name)
		n.Image, n.Arch = fleet.ImageRef{Name: img.Name}, arch
		propose(t, rig.memory, fleet.Put(n))
	}
	rig.latest = map[string]fleet.Boot{}
	for name, version := range map[string]int{"g2": 2, "g3": 1} {
		ran := fleet.ImageRef{Name: img.Name, Version: version}
		rig.latest[name] = fleet.Boot{Node: name, Image: ran, LastSeen: time.Now()}
	}
	return rig
}

func TestNodesGetTheVersionOfTheirArchitecture(t *testing.T) {
	rig := mixedSite(t)
	c := rig.local(t)
	for name, want := range map[string]int{"g1": 2, "g2": 2, "g3": 1, "g4": 1} {
		view, err := c.Node(t.Context(), name)
		if err != nil || view.Next.Version != want {
			t.Errorf("%s boots %s next, %v; want version %d", name, view.Next, err, want)
		}
	}
	e, err := ExplainNode.Get(t.Context(), c, "g1")
	if err != nil {
		t.Fatal(err)
	}
	n, _ := rig.State().Node("g1")
	settings.Observe(t, n, "arch", e.Image.Arch)
}

func TestRolloutIsForOneArchitecture(t *testing.T) {
	rig := mixedSite(t)
	c, q := rig.local(t), rollout.RolloutRequest{Image: fleet.ImageRef{Name: "debian", Version: 1}, Select: "@all"}
	_, err := StartRollout.Send(t.Context(), c, q, ChangeOptions{DryRun: true})
	if err == nil || !strings.Contains(err.Error(), "g[1-2]; select '@all,&arch=amd64'") {
		t.Errorf("a rollout to all nodes: got %v, want a refusal that names g1 and g2", err)
	}
	q.Select = "g[1-2]"
	if _, err = StartRollout.Send(t.Context(), c, q, ChangeOptions{DryRun: true}); err == nil ||
		!strings.Contains(err.Error(), "name a version for their architecture") {
		t.Errorf("a rollout to arm64 nodes alone: got %v", err)
	}
	q.Select = "@all,&arch=amd64"
	got, err := StartRollout.Send(t.Context(), c, q, ChangeOptions{DryRun: true})
	if err != nil || len(got.Waves) != 1 || strings.Join(got.Waves[0], ",") != "g4" {
		t.Errorf("got the waves %v, %v; want g4 alone, since g3 has the version", got.Waves, err)
	}
}
