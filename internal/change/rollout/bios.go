package rollout

import "github.com/samara-hpc/samara/internal/node/nodestate"

// This file has the rollouts of BIOS settings. update.go has what they share with those of firmware.

func biosKind() Kind {
	k := updateKind("bios")
	k.appliesSettings = true
	return k
}

// followBIOS has the BMC of a node take its new settings. A reboot follows at once, even in a pause, so that they do
// not stay pending.
func (t *turn) followBIOS(n subject) outcome {
	switch {
	case n.isAsking():
	case n.isAnswered() && n.result == Unchanged:
		return outcome{verdict: arrived}
	case n.isAnswered():
		return outcome{verdict: complete}
	case n.result == Refused:
		return fail("%s", n.stuck)
	case n.failures >= maxTries, n.failures > 0 && t.isLate(n):
		return fail("its BIOS settings cannot be written: %s", n.stuck)
	case !t.State.WritesBIOS():
		return fail("its BIOS settings were not written, since bios_write was switched off")
	case nodestate.IsOnItsWay(n.boot, t.Now) && !t.isLate(n): // its firmware may be applying others
	case t.mayAsk(n):
		t.ask(n, WriteBIOS)
	}
	t.noteFailure(n, "written")
	return outcome{}
}
