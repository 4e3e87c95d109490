package rollout

import (
	"fmt"
	"os/exec"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestFirmwareIsUpdatedOnlyInABootThatIsUpAndChecked(t *testing.T) {
	play(t, nextTurn, `
		firmware:
			=> c1 to flash
			at switched => -
			health parts= => -
			health parts=, after 11m => c1 to skipped | done
		slurm, firmware, in drain, seen drained busy, after 5s => -
		redfish, firmware:
			after 29m => c1 to flash
			after 30m => check-pending c1
			hang, after 1m => -
			answer state=refused error=pending, turn => c1 fails: its firmware was not updated: pending | paused: *
			answer error=500, after 1s => obstacle: the BMC of c1 cannot be read so far: 500
			answer error=500, after 16s 16s 1s => c1 fails: *: 500 | paused: *
	`)
}

func TestAFirmwareUpdateEndsWithTheNextBoot(t *testing.T) {
	play(t, nextTurn, `
		firmware, in flash:
			=> wake c1
			health flash.failure=earlier => wake c1
			flashes => -
			boots => c1 to verify
			boots, at switched, health flash.failure=earlier => -
			reports id=other => -
			flashes, +11m => -
			flashes, after 11m => paused: c1: not back from the firmware update within 10m0s*
		firmware, boots, in flash => wake c1
		firmware c1 c2, in flash, flashes, after 11m, wave, c2 in done, +10m => -
	`)
}

func TestTheShellOfANodeMapsTheStatusesOfSuccess(t *testing.T) {
	dell, hpe := []int{2, 6}, []int{1}
	l := newUpdateLab(t, fleet.Settings{})
	for name, c := range map[string]struct {
		command  string
		statuses []int
		want     string
	}{
		"Dell needs a reboot":        {"exit 2", dell, "<nil>"},
		"Dell has begun one":         {"exit 6", dell, "<nil>"},
		"Dell has failed":            {"exit 1", dell, "exit status 1"},
		"HPE needs a reboot":         {"exit 1", hpe, "<nil>"},
		"HPE has done nothing":       {"exit 2", hpe, "exit status 2"},
		"fwupd has nothing to do":    {"exit 2", nil, "exit status 2"},
		"plain success":              {"true", dell, "<nil>"},
		"quotes, exec and a comment": {"true\nexec sh -c 'exit 2' # it's done", dell, "<nil>"},
		"a missing program":          {"/nonexistent/update", dell, "exit status 127"},
		"a killed program":           {"kill -KILL $$", dell, "exit status 137"},
	} {
		plan, _, err := l.plan(RolloutRequest{Firmware: c.command, SuccessStatuses: c.statuses})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got := fmt.Sprint(exec.Command("/bin/sh", "-c", plan.Update.Flash).Run()); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}
