package main

import (
	"testing"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/prune"
)

func TestPruneDoesNotPromiseSharedBytes(t *testing.T) {
	for shared, want := range map[int64]string{
		0:   "deleted 1 version: that shortly frees up to 900 B on each controller\n",
		870: "deleted 1 version: that shortly frees up to 30 B on this controller, where versions share their blocks\n",
	} {
		plan := prune.Plan{Versions: []prune.Version{{Delete: true}}, Freed: 900, Shared: shared}
		if got := pruneSummary(api.Pruned{Plan: plan}); got != want {
			t.Errorf("with %d shared bytes: got %q, want %q", shared, got, want)
		}
	}
}
