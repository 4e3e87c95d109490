package rollout

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file has the rollouts of firmware. update.go has what they share with those of BIOS settings.

// maxCheckAge is how long the result of CheckPending counts while a node waits for its turn.
const maxCheckAge = 30 * time.Minute

func firmwareKind() Kind {
	k := updateKind("firmware")
	k.prepare = (*turn).awaitFlashable
	return k
}

// maxSuccessStatus is the last exit status that is a program's own. With the higher ones, a shell reports that a
// program could not run or was killed.
const maxSuccessStatus = 125

// flashCommand returns the command that agents run. They take only the status 0 for success, so the shell maps the
// others to it. That way, the running agents of earlier releases obey too. It does not use
// phrase.ShellWord, whose quotes for a command of several lines are not those of dash.
func (q RolloutRequest) flashCommand() string {
	if len(q.SuccessStatuses) == 0 {
		return q.Firmware
	}
	return fmt.Sprintf("/bin/sh -c '%s'; s=$?; case $s in %s) s=0;; esac; exit $s",
		strings.ReplaceAll(q.Firmware, "'", `'\''`), q.joinStatuses("|"))
}

func (q RolloutRequest) joinStatuses(separator string) string {
	var texts []string
	for _, status := range q.SuccessStatuses {
		texts = append(texts, strconv.Itoa(status))
	}
	return strings.Join(texts, separator)
}

func (q RolloutRequest) checkStatuses() error {
	switch all := q.SuccessStatuses; {
	case len(all) == 0:
	case q.Firmware == "":
		return fmt.Errorf("%w rollout: --success-status needs --firmware", fleet.ErrInvalid)
	case slices.Min(all) < 0 || slices.Max(all) > maxSuccessStatus:
		return fmt.Errorf("%w --success-status %.80s: want numbers from 0 to %d; a higher one means that the command "+
			"could not run or was killed", fleet.ErrInvalid, q.joinStatuses(","), maxSuccessStatus)
	}
	return nil
}

// awaitFlashable returns complete if a node can update its firmware now. Only the boot that the log names gets the
// order, so that boot must be up. And the reboot after the update must not apply BIOS settings that somebody has left
// pending since the plan.
func (t *turn) awaitFlashable(n subject) outcome {
	switch {
	case !nodestate.IsUp(n.boot, t.Now) || n.boot.Health.Parts == "":
		if t.isLate(n) {
			return outcome{verdict: skipped}
		}
	case !inventory.IsReadable(n.BMC), n.isAnswered() && t.Now.Sub(n.asked) < maxCheckAge:
		return outcome{verdict: complete}
	case n.isAsking():
	case n.result == Refused || n.failures >= maxTries:
		return fail("its firmware was not updated: %s", n.stuck)
	case t.mayAsk(n):
		t.ask(n, CheckPending)
	}
	t.noteFailure(n, "read")
	return outcome{}
}

// followFlash waits until a node has run the site's command and is up again. It never asks for a reboot, and it does
// not give up: a reset at the wrong moment can leave a machine without firmware.
func (t *turn) followFlash(n subject) outcome {
	b := n.boot
	order := t.State.FlashOrderOf(b) // nil for any later boot
	switch {
	case order == nil && nodestate.IsUp(b, t.Now) && t.State.Updated(t.one, n.wave, b):
		return outcome{verdict: complete}
	case order != nil && b.Health.Flash.ID != order.ID:
		t.wake(n)
	case order != nil && b.Health.Flash.Failure != "":
		return fail("its firmware update failed, so it is in maintenance and was not rebooted: %s", b.Health.Flash.Failure)
	}
	if t.isLate(n) && t.Now.Sub(t.since) > t.one.Timeout { // a resume begins another timeout
		t.overdue = append(t.overdue, n.Name)
	}
	return outcome{}
}

// isStuckInFlash reports whether a paused rollout protects a node that only a person can bring back: it has died in its
// update, or a restore has taken its order.
func (c Cluster) isStuckInFlash(one fleet.Rollout, node string) bool {
	p := one.Progress[node]
	if p.Stage != fleet.StageFlash || one.State != fleet.RolloutPaused {
		return false
	}
	b := c.Latest[node]
	return !nodestate.IsOnItsWay(b, c.Now) && (!nodestate.IsAlive(b, c.Now) || p.Boot == noBoot && !b.Health.Flash.Running)
}
