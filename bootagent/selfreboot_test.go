package bootagent

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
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

func TestAPowerOffIsReportedOnceTheInitHasAcceptedIt(t *testing.T) {
	const going = "412 poweroff.target start waiting"
	for name, c := range map[string]struct {
		phase            fleet.Phase
		flashes, reboots bool
		failure          error
		jobs             string
		commands         int // for two requests
		reported         bool
	}{
		"accepted":               {phase: fleet.PhaseBooted, commands: 1, reported: true},
		"refused":                {phase: fleet.PhaseBooted, failure: os.ErrPermission, commands: 2},
		"killed by the shutdown": {phase: fleet.PhaseBooted, failure: os.ErrClosed, jobs: going, commands: 1, reported: true},
		"during the boot":        {phase: fleet.PhaseImage},
		"during a reboot":        {phase: fleet.PhaseBooted, reboots: true},
		"during an update":       {phase: fleet.PhaseBooted, flashes: true},
	} {
		commands := 0
		r := reboots{log: quietLog(), timeline: newTimeline(), isFlashing: func() bool { return c.flashes }}
		r.machine = &machine{
			systemctl:  func(context.Context, ...string) (string, error) { return c.jobs, nil },
			runCommand: func(context.Context, string, time.Duration) error { commands++; return c.failure },
		}
		r.timeline.reach(c.phase, "")
		r.requested.Store(c.reboots)
		r.powerOff(t.Context())
		r.powerOff(t.Context())
		if got := reportOf(r.addPowerOff).Health.PoweringOff; got != c.reported || commands != c.commands {
			t.Errorf("%s: got %d commands and the report %t, want %d and %t", name, commands, got, c.commands, c.reported)
		}
	}
}
