package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// isRunning reports whether there is a process, and it has not been killed. What a killed one saw may be lost.
func (p *process) isRunning() bool { return p != nil && p.process == p }

// wasSwitchedOff reports whether somebody has switched the machine off since a boot of it last reported.
func (m *machine) wasSwitchedOff() bool {
	for _, b := range slices.Backward(m.boots) {
		if off := b.switchedOffBy != nil || b.askedOff; off || b.reported {
			return off
		}
	}
	return false
}

// The times in which all controllers must know that a machine is down, if nothing else is wrong.
const (
	deadWithin = 30 * time.Second
	offWithin  = time.Second // or has panicked on a logged console
)

// view returns what a process shows of a machine.
func (p *process) view(m *machine) nodestate.NodeView {
	n, _ := p.state.Node(m.name)
	return p.seen.Nodes(p.state).View(n)
}

// expectDeath is called before a machine dies.
func (w *world) expectDeath(m *machine) {
	b := m.present()
	if m.isUp() && !m.oldAgent && !b.rebooting && !b.leaves && !b.stopping && b.ready < w.now-time.Second {
		m.noteLoss(true, loss{sudden: true})
		w.lastDeath = w.now
		w.newDeath.raise()
		w.expectDown(m, deadWithin, "")
	}
}

// expectDown is called before a machine goes down. It checks after a time that all controllers show it as silent, and
// with a cause unless that is "".
func (w *world) expectDown(m *machine, within time.Duration, cause string) {
	b, since := m.present(), w.now-fleet.ReportsWithin
	if !m.isUp() || b.askedOff || m.wasTroubled(since) {
		return
	}
	w.after(within, func() {
		if m.present() != b || !w.wasUndisturbed(since) || !b.reported { // controllers forget a deleted node
			return
		}
		w.inject(deathTimed)
		for _, p := range w.processes() {
			view := p.view(m)
			isOff := view.Down == nodestate.DownOff && (b.askedOff || b.switchedOffBy != nil) // since it went down
			if view.State != nodestate.StateSilent || cause != "" && view.Down != cause && !isOff {
				w.fail(deathUnnoticed, "after %s, %s shows %s as %s", within, p.name, b.id, view.Label())
			}
		}
	})
}

// checkIsolated checks a controller that has been cut off from everything since a time, and was sound before. It must
// not take the others for down.
func (w *world) checkIsolated(c *controller, since time.Duration) {
	p := c.process
	if p == nil {
		return
	}
	for _, m := range w.machines {
		if !m.wasDown(since-knownWithin) && p.view(m).Down == nodestate.DownDead {
			w.fail(falseDeath, "%s is cut off, and shows %s as dead", p.name, m.name)
		}
	}
	isDown := func(problem string) bool { return strings.HasPrefix(problem, "controller-down") }
	if w.now-since > 2*aliveTimeout && slices.ContainsFunc(p.problems(), isDown) {
		w.fail(problemsWrong, "%s is cut off, and shows %s", p.name, p.problems())
	}
}

// wasUndisturbed reports whether all controllers, links and messages have been sound since a time.
func (w *world) wasUndisturbed(since time.Duration) bool {
	isPending := func(t *timer) bool { return t.run != nil && t.at > w.now }
	return w.disturbed < since && w.weather == weather{} && !slices.ContainsFunc(w.repairs, isPending)
}

// unorderedReboots returns how many boots of the machine nobody has ordered, and how many of those have reported right
// after another boot that did. Controllers cannot tell the others from retries of one boot.
func (m *machine) unorderedReboots() (all, evident int) {
	for i, b := range m.boots {
		if i == 0 || b.ordered {
			continue
		}
		if before := m.boots[i-1]; b.ready > 0 && before.ready > 0 && !before.rebooting && before.switchedOffBy == nil &&
			!before.askedOff && !b.askedOff {
			evident++
		}
		all++
	}
	return all, evident
}

// mayHaveLostFacts reports whether a controller was killed, with what only it had seen.
func (w *world) mayHaveLostFacts() bool {
	return slices.ContainsFunc(w.controllers, func(c *controller) bool { return c.runs > 1 })
}

func (m *machine) wasEverCut() bool { return len(m.healed) > 0 }

func (m *machine) compareReboots(found *violations, p *process, counted int) {
	w := m.world
	all, evident := m.unorderedReboots()
	isRecent := w.now < time.Hour // controllers count those of the last hour
	if !w.mayHaveLostFacts() && (counted > all || counted < min(evident, 3) && isRecent && !m.wasEverCut()) {
		found.add(rebootsMiscounted, "%s counts %d of %s, want %d to %d", p.name, counted, m.name, evident, all)
	}
}
