//go:build system

package bootagent

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

func TestAChangeOfUserProcessesTriggersOneReport(t *testing.T) {
	job := exec.Command("sleep", "600")
	job.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 70123, Gid: 70123}}
	if err := job.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = job.Process.Kill(), job.Wait() })
	root, pid := t.TempDir(), fmt.Sprint(job.Process.Pid)
	writeBelow(t, root, "proc/1/status", "Uid:\t0\n")

	synctest.Test(t, func(t *testing.T) {
		w := userWatch{timeline: newTimeline(), machine: &machine{root: root, owned: true}}
		go w.run(t.Context())
		after := func(wait time.Duration, want, wantReport bool) {
			t.Helper()
			time.Sleep(wait)
			synctest.Wait()
			got, triggered := reportOf(w.addTo).UserProcesses, len(w.timeline.Changed) > 0
			if got == nil || *got != want || triggered != wantReport {
				t.Fatalf("got %v and a report: %v, want %v and %v", got, triggered, want, wantReport)
			}
			if triggered {
				<-w.timeline.Changed
			}
		}
		after(0, false, true)
		after(time.Minute, false, false)
		// The machine's other processes stay out of sight.
		if err := os.Symlink("/proc/"+pid, filepath.Join(root, "proc", pid)); err != nil {
			t.Fatal(err)
		}
		after(fleet.UserScanInterval, true, true)
		after(time.Minute, true, false)

		_ = job.Process.Kill()
		if err := unix.Waitid(unix.P_PID, job.Process.Pid, nil, unix.WEXITED|unix.WNOWAIT, nil); err != nil {
			t.Fatal(err)
		}
		after(userLinger-time.Second, true, false)
		after(time.Second, false, true)
	})
}
