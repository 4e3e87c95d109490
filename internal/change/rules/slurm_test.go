package rules

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestSlurmMismatchIsWarnedOfOnce(t *testing.T) {
	cluster := func(version int, tag string, overlays ...string) fleet.State {
		s := fleet.Settings{
			RuntimeOverlays: overlays,
			Tags:            map[string]string{"slurm": tag},
			Hardware:        fleet.Hardware{MemoryGiB: 252, GPUs: 8},
		}
		return stateWith(t, version, fleet.Put(fleet.Node{Name: "n1", Settings: s}, fleet.Node{Name: "n2", Settings: s}))
	}
	const right, wrong = "RealMemory=900 Gres=gpu:8", "RealMemory=900 MemSpecLimit=900"
	const warning = "nodes n[1-2]: the tag slurm has MemSpecLimit=900"
	for name, c := range map[string]struct {
		before, after fleet.State
		want          string
	}{
		"a new mismatch":      {cluster(3, right, "slurm"), cluster(3, wrong, "slurm"), warning},
		"a known one":         {cluster(3, wrong, "slurm"), cluster(3, wrong+" Weight=2", "slurm"), ""},
		"its cure":            {cluster(3, wrong, "slurm"), cluster(3, right, "slurm"), ""},
		"without the overlay": {cluster(3, right), cluster(3, wrong), ""},
		"with the overlay":    {cluster(3, wrong), cluster(3, wrong, "slurm"), warning},
		"at version 2":        {cluster(2, right, "slurm"), cluster(2, wrong, "slurm"), ""},
		"an upgrade":          {cluster(2, wrong, "slurm"), cluster(3, wrong, "slurm"), warning},
	} {
		got, err := Check(Change{Before: c.before, After: c.after, Nodes: []string{"n1", "n2"}})
		if err != nil || len(got) != min(len(c.want), 1) || !strings.HasPrefix(strings.Join(got, ""), c.want) {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, c.want)
		}
	}
}
