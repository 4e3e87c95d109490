package bootagent

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
	"github.com/samara-hpc/samara/test/suites/settings"
)

func TestANodeRebootsOnceItsJobsHaveEnded(t *testing.T) {
	job := filepath.Join(t.TempDir(), "job")
	if err := os.WriteFile(job, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	n := fleet.Node{Name: "n1", Settings: fleet.Settings{Drain: "while [ -e " + job + " ]; do sleep 0.05; done"}}
	a := testAgent(quietLog(), t.TempDir())
	a.drain.drainNode(t.Context(), n.Drain)
	settings.Observe(t, n, "drain", a.drain.command)
	if r := a.report(); !r.Draining || r.Rebooting {
		t.Errorf("while a job runs, the node reports %+v", r)
	}

	// The rollout is paused: the node stays.
	a.drain.drainNode(t.Context(), "")
	if err := os.Remove(job); err != nil {
		t.Fatal(err)
	}
	time.Sleep(200 * time.Millisecond)
	if r := a.report(); r.Draining || r.Rebooting {
		t.Errorf("after the rollout was paused, the node reports %+v", r)
	}

	a.drain.drainNode(t.Context(), n.Drain)
	for deadline := time.After(time.Minute); !a.report().Rebooting; {
		select {
		case <-a.timeline.Changed:
		case <-deadline:
			t.Fatal("the node does not reboot after its jobs")
		}
	}
	if a.report().Draining {
		t.Error("the node reports that it waits for jobs when there are none")
	}
}

func TestARetryOfUndrainRunsTheCorrectedCommand(t *testing.T) {
	a := testAgent(quietLog(), t.TempDir())
	a.manifest.Undrain = "false"
	undrain, corrected := a.drain.undrainStep(), "true"
	if _, err := undrain.Do(t.Context()); err == nil {
		t.Fatal("the command of the manifest does not fail")
	}
	a.applyResponse(t.Context(), fleet.ReportResponse{Undrain: &corrected})
	if got, err := undrain.Do(t.Context()); got != corrected || err != nil {
		t.Errorf("got %q, %v; want the corrected command", got, err)
	}
}

// newDrainableNode returns a sound node whose drain and undrain commands log their names.
func newDrainableNode(t *testing.T) (*watchedNode, fleet.ReportResponse) {
	n := newWatchedNode(t)
	n.mount()
	n.manifest.Undrain = n.logs("undrain")
	return n, fleet.ReportResponse{Withdrawal: &fleet.Withdrawal{Drain: n.logs("drain")}}
}

func (n *watchedNode) wantWithdrawal(want fleet.WithdrawalState) {
	n.t.Helper()
	if got := n.report().Health.Withdrawal; got != want {
		n.t.Errorf("the state of the withdrawal is %q, want %q", got, want)
	}
}

func TestAWithdrawalDrainsWithoutAReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, withdrawal := newDrainableNode(t)
		n.boot()
		n.applyResponse(n.ctx, withdrawal)
		n.applyResponse(n.ctx, withdrawal)
		n.want("in the withdrawal", "healthy ready undrain drain")
		n.wantWithdrawal(fleet.WithdrawalDrained)
		n.applyResponse(n.ctx, fleet.ReportResponse{Stale: true})
		n.want("after the answer of a controller that lags", "healthy ready undrain drain")
		n.applyResponse(n.ctx, fleet.ReportResponse{})
		n.applyResponse(n.ctx, fleet.ReportResponse{})
		n.want("after the withdrawal", "healthy ready undrain drain undrain")
		n.wantWithdrawal(fleet.WithdrawalPossible)

		n.applyResponse(n.ctx, withdrawal)
		synctest.Wait()
		n.write("state", "stopping")
		n.applyResponse(n.ctx, fleet.ReportResponse{})
		n.want("after it has ended in a shutdown", "healthy ready undrain drain undrain drain")
	})
}

func TestAWithdrawnNodeBootsWithoutUndrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, withdrawal := newDrainableNode(t)
		n.applyResponse(n.ctx, withdrawal)
		n.want("before the image's init has run", "")
		n.boot()
		n.want("after the boot", "healthy ready")
		n.applyResponse(n.ctx, withdrawal)
		n.want("after the next report", "healthy ready drain")
		n.applyResponse(n.ctx, fleet.ReportResponse{})
		n.want("after the withdrawal", "healthy ready drain undrain")
	})
}

func TestAWithdrawalThatEndsJustBeforeReadyRunsUndrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, withdrawal := newDrainableNode(t)
		n.applyResponse(n.ctx, withdrawal)
		n.applyResponse(n.ctx, fleet.ReportResponse{})
		n.want("before the health checks", "")
		n.applyResponse(n.ctx, withdrawal)
		n.drain.undrainNode(n.ctx) // This is the last step of the boot.
		n.applyResponse(n.ctx, fleet.ReportResponse{})
		n.want("after the last step", "undrain")
	})
}

func TestADrainThatFailsIsReportedAndRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, withdrawal := newDrainableNode(t)
		n.boot()
		withdrawal.Withdrawal.Drain = "test -e " + n.dir + "/scheduler"
		n.applyResponse(n.ctx, withdrawal)
		time.Sleep(drainRetry / 2)
		n.wantWithdrawal(fleet.WithdrawalDraining)
		during := n.report().Failure
		n.write("scheduler", "")
		time.Sleep(drainRetry)
		n.wantWithdrawal(fleet.WithdrawalDrained)
		if after := n.report().Failure; during == "" || after != "" {
			t.Errorf("the node reports the failure %q, and %q after the retry", during, after)
		}
	})
}

func TestUndrainWaitsForEveryReasonToEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, withdrawal := newDrainableNode(t)
		policy := fleet.HealthPolicy{Quarantine: true, Drain: n.logs("quarantine"), Undrain: n.logs("undrain")}
		withdrawal.Health = policy
		n.boot()
		n.applyResponse(n.ctx, withdrawal)
		n.unmount()
		n.pass()
		n.mount()
		n.pass()
		n.want("after a quarantine within a withdrawal", "healthy ready undrain drain quarantine")
		n.unmount()
		n.pass()
		n.applyResponse(n.ctx, fleet.ReportResponse{Health: policy})
		n.want("after a withdrawal, in a quarantine", "quarantined ready /home undrain drain quarantine quarantine")

		n.write("ran", "")
		n.applyResponse(n.ctx, withdrawal)
		n.mount()
		n.pass()
		n.drain.drainNode(n.ctx, "false")
		n.applyResponse(n.ctx, fleet.ReportResponse{Health: policy})
		n.want("after a withdrawal, in a rollout", "healthy ready rebooting drain")
		n.drain.drainNode(n.ctx, "")
		n.want("after all three", "healthy ready drain undrain")
	})
}

// Virtual time stands still while a command runs, so this test takes real time.
func TestADrainFollowsTheUndrainThatRuns(t *testing.T) {
	n, withdrawal := newDrainableNode(t)
	proceed := filepath.Join(n.dir, "proceed")
	noError(t, unix.Mkfifo(proceed, 0o600))
	n.manifest.Undrain = "cat " + proceed + "; sleep 0.2; " + n.logs("undrain")
	n.timeline.reach(fleet.PhaseBooted, "")
	n.goroutines.Go(func() { n.drain.undrainNode(n.ctx) })
	pipe, err := os.OpenFile(proceed, os.O_WRONLY, 0) // This returns once undrain runs.
	noError(t, err)
	n.applyResponse(n.ctx, withdrawal)
	noError(t, pipe.Close())
	n.goroutines.Wait()
	n.wantWithdrawal(fleet.WithdrawalDrained)
	if got := sysfs.Text(n.dir, "ran"); got != "undrain\ndrain" {
		t.Errorf("the commands have ended in the order %q, want drain last", got)
	}
}
