package bootagent

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/suites/settings"
)

func TestANodeRebootsOnceItsJobsHaveEnded(t *testing.T) {
	job := filepath.Join(t.TempDir(), "job")
	if err := os.WriteFile(job, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	n := fleet.Node{Name: "n1", Settings: fleet.Settings{Drain: "while [ -e " + job + " ]; do sleep 0.05; done"}}
	a := newAgent(quietLog(), t.TempDir())
	a.drainNode(t.Context(), n.Drain)
	settings.Observe(t, n, "drain", a.drain.command)
	if r := a.report(); !r.Draining || r.Rebooting {
		t.Errorf("while a job runs, the node reports %+v", r)
	}

	// The rollout is paused: the node stays.
	a.drainNode(t.Context(), "")
	if err := os.Remove(job); err != nil {
		t.Fatal(err)
	}
	time.Sleep(200 * time.Millisecond)
	if r := a.report(); r.Draining || r.Rebooting {
		t.Errorf("after the rollout was paused, the node reports %+v", r)
	}

	a.drainNode(t.Context(), n.Drain)
	for deadline := time.After(time.Minute); !a.report().Rebooting; {
		select {
		case <-a.timeline.changed:
		case <-deadline:
			t.Fatal("the node does not reboot after its jobs")
		}
	}
	if a.report().Draining {
		t.Error("the node reports that it waits for jobs when there are none")
	}
}

func TestARetryOfUndrainRunsTheCorrectedCommand(t *testing.T) {
	a := newAgent(quietLog(), t.TempDir())
	a.manifest.Undrain = "false"
	undrain, corrected := a.undrainStep(), "true"
	if _, err := undrain.Do(t.Context()); err == nil {
		t.Fatal("the command of the manifest does not fail")
	}
	a.applyResponse(t.Context(), fleet.ReportResponse{Undrain: &corrected})
	if got, err := undrain.Do(t.Context()); got != corrected || err != nil {
		t.Errorf("got %q, %v; want the corrected command", got, err)
	}
}
