package bootagent

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestOnlyAJobThatStartsTheMachineAgainIsAReboot(t *testing.T) {
	for jobs, want := range map[string]struct{ reboots, powersOff bool }{
		"412 reboot.target start waiting\n498 slurmd.service stop running": {reboots: true},
		"412 kexec.target start waiting":                                   {reboots: true},
		"412 poweroff.target start waiting":                                {powersOff: true},
		"412 halt.target start waiting":                                    {powersOff: true},
		"412 soft-reboot.target start waiting":                             {},
		"":                                                                 {},
	} {
		m := machine{systemctl: func(context.Context, ...string) (string, error) { return jobs, nil }}
		if reboots, powersOff := m.shutdown(t.Context()); reboots != want.reboots || powersOff != want.powersOff {
			t.Errorf("with the jobs %q: got %t and %t, want %+v", jobs, reboots, powersOff, want)
		}
	}
}

func TestARebootByACommandIsReportedAtOnce(t *testing.T) {
	n := newWatchedNode(t)
	n.machine.systemctl = func(context.Context, ...string) (string, error) {
		return "412 reboot.target start waiting", nil
	}
	n.goroutines.Go(func() { n.reboots.watch(n.ctx) })
	for { // until the watch has begun
		n.write("run/.new", "System is going down.")
		noError(t, os.Rename(filepath.Join(n.dir, "run/.new"), filepath.Join(n.dir, "run/nologin")))
		select {
		case <-n.timeline.Urgent:
			if r := n.report(); !r.RebootsItself || r.Rebooting {
				t.Errorf("the report has RebootsItself %t and Rebooting %t", r.RebootsItself, r.Rebooting)
			}
			return
		case <-time.After(10 * time.Millisecond):
		}
	}
}
