//go:build system && long

package ha

import (
	"context"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/lab"
)

// runInSlurm is the agent of one boot, which runs the drain and undrain commands that it gets beside the real slurmd.
// It has started some time ago, and returns when the node reboots or ctx ends.
func (s slurmScene) runInSlurm(ctx context.Context, t *testing.T, e lab.Enrollment, age time.Duration) {
	run := func(command string) bool {
		out, err := s.slurm.Run(ctx, "PATH=/usr/local/sbin:$PATH; "+command)
		if err != nil && ctx.Err() == nil {
			t.Errorf("%s: %v\n%s", command, err, out)
		}
		return err == nil
	}
	run(e.Manifest.Undrain)
	agent := client.New(e.Config)
	defer agent.Close()
	var drained atomic.Bool
	var draining sync.WaitGroup
	defer draining.Wait()
	r, started := soundReport(e.Manifest), time.Now().Add(-age)
	for retry.Sleep(ctx, 500*time.Millisecond) == nil {
		var answer fleet.ReportResponse
		r.Uptime = time.Since(started)
		r.Phases[0].Age = r.Uptime
		r.Rebooting = drained.Load()
		request := client.Request{Method: http.MethodPost, Path: fleet.AgentReportPath, Body: r, Idempotent: true}
		if err := agent.Call(ctx, request, &answer); err == nil && r.Rebooting {
			return
		}
		if answer.Drain != "" && !r.Draining {
			r.Draining = true
			draining.Go(func() { drained.Store(run(answer.Drain)) })
		}
	}
}

// The job is root's and the agent reports no users, so only the drain can keep the rollout waiting.
func TestTheOverlayAndTheTagMakeARolloutWaitForAJob(t *testing.T) {
	t.Parallel()
	s := newSlurmScene(t, "implied", "NodeName=w1 Port=7001\nPartitionName=all Nodes=ALL Default=YES")
	m := s.other("w1").add(t, "--runtime-overlays", "slurm", "--tag", "slurm=RealMemory=100")
	const script = "/usr/local/sbin/samara-slurm"
	content := s.fourth.samara(t, "overlay", "render", "w1", script)
	must(t, os.WriteFile(s.slurm.Path("/tmp/script"), []byte(content), 0o644))
	s.sh(t, "install -D /tmp/script "+script+"; slurmd -N w1")
	const state = "sinfo --noheader --format=%T"
	s.awaitSlurm(t, state, "idle")

	var boots atomic.Int32
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		age := time.Minute // a rollout takes a boot of the last seconds for one of its own
		for ctx := t.Context(); retry.Sleep(ctx, 100*time.Millisecond) == nil; {
			if e, err := s.fourth.enroll(ctx, m.Host); err == nil { // else it tries again, as firmware does
				boots.Add(1)
				s.runInSlurm(ctx, t, e, age)
				age = 0
			}
		}
	})
	eventually(t, "w1 to be ready", func() (bool, string) {
		return boots.Load() == 1 && s.fourth.status(t).Nodes["ready"] == 1, ""
	})
	const jobs = "squeue --noheader --states=all --format=%T"
	s.sh(t, "sbatch --no-requeue --chdir=/tmp --wrap 'until [ -e end ]; do sleep 0.2; done'")
	s.awaitSlurm(t, jobs, "RUNNING")

	s.samara(t, "rollout", "start", "--reboot", "w1", "--name", "kernel", "--yes")
	s.awaitSlurm(t, state, "draining")
	eventually(t, "the rollout to wait", func() (bool, string) {
		status := s.fourth.samara(t, "rollout", "status")
		return strings.Contains(status, "w1: jobs run there"), status
	})
	if boots.Load() != 1 {
		t.Fatal("w1 has rebooted while its job ran")
	}
	s.sh(t, "touch /tmp/end")
	s.samara(t, "rollout", "watch", "kernel")
	s.awaitSlurm(t, jobs, "COMPLETED")
	s.awaitSlurm(t, state, "idle")
	if got := boots.Load(); got != 2 {
		t.Errorf("w1 has booted %d times, want 2", got)
	}
}
