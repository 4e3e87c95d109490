package bootagent

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// The nodes of these tests own the machine that runs the tests. They must never send a report, which would reboot it.

func newFlashNode(t *testing.T) *watchedNode {
	n := newWatchedNode(t)
	n.machine.owned = true
	n.timeline.reach(fleet.PhaseBooted, "")
	return n
}

func (n *watchedNode) orderFlash(id, command string) {
	n.applyResponse(n.ctx, fleet.ReportResponse{Flash: &fleet.FlashOrder{ID: id, Command: command}})
}

func (n *watchedNode) wantFlash(when string, want fleet.FlashReport) {
	n.t.Helper()
	if got := n.report().Health.Flash; got != want {
		n.t.Errorf("%s: got %+v, want %+v", when, got, want)
	}
}

// fifo makes a named pipe, by which a test and a command wait for each other.
func (n *watchedNode) fifo(name string) string {
	file := filepath.Join(n.dir, name)
	noError(n.t, unix.Mkfifo(file, 0o600))
	return file
}

func TestAFirmwareUpdateRunsOnceAndThenReboots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFlashNode(t)
		var log bytes.Buffer
		n.flash.log = slog.New(slog.NewTextHandler(&log, nil))
		for range 2 {
			n.orderFlash("a", n.logs("flash")+`; seq 5000; printf '50%%\rverified'`)
			n.want("after the order", "rebooting flash")
			n.wantFlash("after the order", fleet.FlashReport{ID: "a", Running: true})
		}
		text := log.String()
		if strings.Count(text, "firmware update: ") != flashTailLines || !strings.Contains(text, "update: verified") {
			t.Errorf("the log lacks the last lines of the command, or has more:\n%s", text)
		}
	})
}

func TestAFailedFirmwareUpdateIsNeitherRepeatedNorFollowedByAReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFlashNode(t)
		fail := func(id string) {
			n.orderFlash(id, n.logs(id)+"; echo wrong board >&2; exit 3")
			synctest.Wait()
		}
		fail("a")
		fail("a")
		n.want("after a failure", "a")
		n.wantFlash("after a failure", fleet.FlashReport{ID: "a", Failure: "exit status 3: wrong board"})
		fail("b")
		fail("a")
		n.want("after another order, and the first one again", "a b")

		restarted := testAgent(quietLog(), n.agent.dir)
		restarted.flash.load()
		if got := restarted.health.report().Flash; got.ID != "b" || got != n.report().Health.Flash {
			t.Errorf("a restarted agent reports %+v, want the failure of b", got)
		}
		n.reboots.request()
		n.want("after a person has asked for a reboot", "rebooting a b")
	})
}

func TestAFirmwareUpdateDoesNotStart(t *testing.T) {
	order := &fleet.FlashOrder{ID: "a", Command: "true"}
	for name, prepare := range map[string]func(*watchedNode, *fleet.ReportResponse){
		"on a peer":                   func(n *watchedNode, _ *fleet.ReportResponse) { n.machine.owned = false },
		"during the boot":             func(n *watchedNode, _ *fleet.ReportResponse) { n.flash.timeline = newTimeline() },
		"before a reboot":             func(n *watchedNode, _ *fleet.ReportResponse) { n.reboots.request() },
		"during a shutdown":           func(n *watchedNode, _ *fleet.ReportResponse) { n.write("state", "stopping") },
		"from a controller that lags": func(_ *watchedNode, r *fleet.ReportResponse) { r.Stale = true },
	} {
		n, r := newFlashNode(t), fleet.ReportResponse{Flash: order}
		prepare(n, &r)
		n.applyResponse(n.ctx, r)
		n.wantFlash(name, fleet.FlashReport{})
	}
}

func TestAFirmwareUpdateThatShutsTheNodeDownHasNotFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for end, afterwards := range map[string]fleet.FlashReport{
			"kill $$": {ID: "a", Failure: "signal: terminated"},
			"true":    {ID: "a", Running: true},
		} {
			n := newFlashNode(t)
			n.orderFlash("a", fmt.Sprintf("echo stopping >%s/state; %s", n.dir, end))
			time.Sleep(time.Hour + time.Second)
			n.want("during the shutdown", "")
			n.wantFlash("during the shutdown", fleet.FlashReport{ID: "a", Running: true})
			n.write("state", "running")
			time.Sleep(time.Minute)
			n.wantFlash("after the shutdown was canceled", afterwards)
		}
	})
}

func TestNothingDisturbsAFirmwareUpdate(t *testing.T) {
	n := newFlashNode(t)
	n.manifest.Undrain = "true"
	resume, result := n.fifo("resume"), n.fifo("result")
	const leadsSession = `[ "$(cut -d" " -f6 /proc/$$/stat)" = $$ ]`
	command := fmt.Sprintf("cat %s; echo late && %s; echo status $? >%s", resume, leadsSession, result)
	n.orderFlash("a", command)
	n.applyResponse(n.ctx, fleet.ReportResponse{})
	n.orderFlash("b", n.logs("b"))
	n.reboots.request()
	n.drain.drainNode(n.ctx, "true")
	n.goroutines.Wait()
	if undrain := n.drain.undrainCommand(n.ctx); undrain != "" || n.report().Rebooting {
		t.Errorf("the node would run the undrain command %q, or reboots: %t", undrain, n.report().Rebooting)
	}
	n.close()

	restarted := newFlashNode(t)
	restarted.flash.dir = n.agent.dir
	restarted.flash.load()
	restarted.orderFlash("a", n.logs("again"))
	restarted.wantFlash("after a restart", fleet.FlashReport{ID: "a", Running: true})

	noError(t, os.WriteFile(resume, nil, 0))
	if got := sysfs.Text(result); got != "status 0" || sysfs.Text(n.dir, "ran") != "" {
		t.Errorf("after the agent's end, the command has written %q; others have written %q", got, sysfs.Text(n.dir, "ran"))
	}
}
