package nodefiles

import (
	"fmt"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestANewSecretMakesOnlyItsNodeStale(t *testing.T) {
	key := SealKey(sealing.NewSealKey())
	set := func(node, path string) fleet.Command {
		sealed, err := key.Seal(path, []byte("key of "+node))
		if err != nil {
			t.Fatal(err)
		}
		return fleet.SetNodeSecrets{Secrets: []fleet.NewNodeSecret{{Node: node, Path: path, Content: sealed}}}
	}
	seed, err := sealing.Seal(key, []byte("seed"), sealing.AboutHostKeys)
	if err != nil {
		t.Fatal(err)
	}
	cluster, _ := statetest.Cluster(t).Cluster()
	cluster.HostKeySeed = seed
	start := statetest.Apply(t, fleet.State{}, fleet.InitCluster{Cluster: cluster}, statetest.Nodes(3),
		set("n0", "/key"), set("n1", "/key"))
	remove := fleet.ChangeNodeSecret{Action: fleet.SecretDelete, Path: "/key", Nodes: []string{"n1"}}
	for name, c := range map[string]struct {
		commands []fleet.Command
		stale    int
		n1       string
	}{
		"one is replaced":   {[]fleet.Command{set("n1", "/key")}, 1, "key of n1"},
		"one is added":      {[]fleet.Command{set("n2", "/key")}, 1, "key of n1"},
		"one is deleted":    {[]fleet.Command{remove}, 1, ""},
		"a piece is staged": {[]fleet.Command{fleet.StageNodeSecrets{Upload: "u"}}, 0, "key of n1"},
		"a new path":        {[]fleet.Command{set("n1", "/other")}, 3, "key of n1"},
		"after an edit":     {[]fleet.Command{statetest.Nodes(4), set("n1", "/key")}, 3, "key of n1"},
	} {
		state := start
		o := New(Config{
			State:     func() fleet.State { return state },
			SealKey:   func() ([]byte, error) { return key, nil },
			Addresses: func(string) fleet.Addresses { return nil },
		})
		site, err := o.Current()
		if err != nil {
			t.Fatal(err)
		}
		for i := range 3 {
			node := fmt.Sprint("n", i)
			rendered := unrendered(state, node, fleet.ImageRef{}, time.Now())
			rendered.site = site
			o.nodes[node] = rendered
		}
		state = statetest.Apply(t, state, c.commands...)
		if site, err = o.Current(); err != nil {
			t.Fatal(err)
		}
		own, err := site.OwnSecrets("n1", 0)
		if _, stale := o.stale(state); len(stale) != c.stale || string(own["/key"]) != c.n1 || err != nil {
			t.Errorf("%s: %v are stale, want %d; n1 has %q, want %q: %v", name, stale, c.stale, own["/key"], c.n1, err)
		}
	}
}
