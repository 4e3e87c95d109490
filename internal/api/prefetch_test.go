package api

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestAPrefetchIsStoredOnlyForNodesThatCan(t *testing.T) {
	rig := newSite(t)
	c, next := rig.local(t), fleet.ImageRef{Name: "debian", Version: 2}
	_, v, _ := rig.State().ImageVersion(fleet.ImageRef{Name: "debian"})
	propose(t, rig.memory, fleet.AddImageVersion{Image: "debian", Version: v, Stage: true, Holders: []string{"head"}})
	rig.latest = map[string]fleet.Boot{"g4": {
		Node: "g4", Image: fleet.ImageRef{Name: "debian", Version: 1}, LastSeen: time.Now(),
		Prefetch: fleet.PrefetchReport{Store: fleet.PrefetchToCache},
	}}
	for _, step := range []struct {
		name   string
		q      PrefetchRequest
		dry    bool
		state  string
		stored int
	}{
		{"a dry run", PrefetchRequest{Image: next, Select: "g4,n1"}, true, "planned", 0},
		{"a node that is off", PrefetchRequest{Image: next, Select: "n1"}, false, "unable", 0},
		{"a request", PrefetchRequest{Image: next, Select: "g4,n1"}, false, "fetching", 1},
		{"a dry cancellation", PrefetchRequest{Image: next, Cancel: true}, true, "canceled", 1},
		{"a cancellation", PrefetchRequest{Image: fleet.ImageRef{Name: "debian"}, Cancel: true}, false, "canceled", 0},
	} {
		got, err := PrefetchImage.Send(t.Context(), c, step.q, ChangeOptions{DryRun: step.dry})
		stored := slices.Collect(rig.State().Prefetches())
		if err != nil || len(got) == 0 || string(got[0].State) != step.state || len(stored) != step.stored {
			t.Errorf("%s: got %+v, %v, stored for %v; want %s", step.name, got, err, stored, step.state)
		}
	}
	for _, q := range []PrefetchRequest{
		{}, {Image: fleet.ImageRef{Name: "debian", Version: 9}}, {Image: next, Select: "g4,nobody"},
	} {
		if _, err := PrefetchImage.Send(t.Context(), c, q, ChangeOptions{}); !errors.Is(err, fleet.ErrNotFound) {
			t.Errorf("%+v: got %v, want not found", q, err)
		}
	}
}
