package scheduler

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet/hostlist"
)

func TestHostlistsFoldOnlyTheLastNumber(t *testing.T) {
	got := slurmHostlists([]string{"r1n1", "r1n2", "r2n1", "r2n2", "n1a", "n2a", "c09", "c10"})
	if want := []string{"c[09-10],n1a,n2a,r1n[1-2],r2n[1-2]"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLongHostlistsAreSplit(t *testing.T) {
	var names, got []string
	for i := range 10_000 {
		names = append(names, fmt.Sprintf("node-%05d-that-does-not-fold", i))
	}
	for _, list := range slurmHostlists(names) {
		some, err := hostlist.Expand(list)
		if err != nil || len(list) > maxHostlist {
			t.Fatalf("a list has %d bytes: %v", len(list), err)
		}
		got = append(got, some...)
	}
	if !slices.Equal(got, names) {
		t.Errorf("the lists have %d names, want the %d that were given", len(got), len(names))
	}
}

func TestMissingCommandsAreNamed(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	var s Scheduler = new(Slurm)
	const want = "scontrol is not installed on this controller"
	if _, err := s.Nodes(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}
