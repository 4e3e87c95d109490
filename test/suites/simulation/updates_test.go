package simulation

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// This file has the rollouts of BIOS settings and of firmware.

// A board is what those rollouts change in a machine. "" is what it had at first.
type board struct {
	settings, flashed string
	pending           *string // the settings of its next boot by the firmware
}

const (
	flashFailure = "the image does not fit"
	notApplied   = "after the reboot, the version differs"
)

// version returns what the machine has of the kind of an update.
func (m *machine) version(u *fleet.Update) string {
	if u.IsFirmware() {
		return cmp.Or(m.flashed, "old")
	}
	return cmp.Or(m.settings, "old")
}

func (w *world) updateBIOS() { w.update("bios", fleet.Update{Rollback: w.chance(0.3)}) }

func (w *world) updateFirmware() { w.update("firmware", fleet.Update{Flash: "flash-all"}) }

// update starts a rollout for some machines that the planner would take.
func (w *world) update(name string, u fleet.Update) {
	nodes := namesOf(slices.DeleteFunc(slices.Clone(w.someMachines()), func(m *machine) bool { return m.oldAgent }))
	if len(nodes) == 0 {
		return
	}
	from, to := map[string]string{"version": "old"}, map[string]string{"version": "new"}
	u.Changes = []fleet.UpdateChange{{Nodes: nodes, From: from, To: to}}
	plan := fleet.Rollout{
		Name: name, Update: &u, Method: fleet.MethodReboot, MaxFailures: w.rand.IntN(3),
		Waves:   slices.Concat([][]string{nodes[:1]}, slices.Collect(slices.Chunk(nodes[1:], 8))),
		Timeout: w.scenario.firmware + w.between(4*time.Minute, 6*time.Minute),
	}
	w.change(func(p *process) (fleet.Command, error) { return w.accepting(p, plan), nil })
	w.interfere(name)
}

// An updater implements machines.Updater for one process.
type updater struct{ *process }

func (updater) Machine(string) inventory.Machine { return inventory.Machine{} }

func (u updater) Update(
	ctx context.Context, one fleet.Rollout, a power.Action, nodes []string,
	veto func(string) error, finished func(power.Result),
) bool {
	if a != rollout.WriteBIOS && a != rollout.ReadBack {
		return false
	}
	w := u.world
	for _, node := range nodes {
		m, result, want := w.machine(node), power.Result{Node: node}, one.Update.ChangeOf(node).To["version"]
		w.sleep(w.between(0, 3*time.Second))
		switch {
		case ctx.Err() != nil:
			result.Error = ctx.Err().Error()
		case m.bmcDown:
			result.Error = bmcSilent
		case a == rollout.ReadBack && m.version(one.Update) != want:
			result.State, result.Error = rollout.Differs, notApplied
		case a == rollout.ReadBack:
		case veto(node) != nil:
			result.Error = rollout.ErrWithdrawn.Error()
		case m.version(one.Update) == want && m.pending == nil:
			result.State = rollout.Unchanged
		default:
			w.logf("%s writes the BIOS settings of %s", u.name, node)
			m.pending = &want
		}
		finished(result)
	}
	return true
}

// applySettings is what the firmware does with pending settings.
func (m *machine) applySettings() {
	if m.pending != nil {
		m.world.sleep(m.world.between(0, 30*time.Second))
		m.settings, m.pending = *cmp.Or(m.pending, &m.settings), nil
	}
}

// flash is what the agent does with an order to update the firmware.
func (m *machine) flash(b *boot, a answer) {
	w := m.world
	if a.Flash == nil || b.flash.Running || b.flash.ID == a.Flash.ID || !b.booted || b.stopping || b.rebooting {
		return
	}
	o := m.orderIn(a.state)
	b.flash, b.flashes = fleet.FlashReport{ID: a.Flash.ID, Running: true}, w.now
	b.notify()
	w.logf("%s updates its firmware", b.id)
	w.checkJobEnd(m, o)
	w.start(&m.tasks, func() {
		w.sleep(w.between(5*time.Second, 90*time.Second))
		b.flash.Running, b.flashes = false, 0
		if !w.calm && w.injects(flashFails, 0.05) {
			m.trouble("fails its firmware update")
			b.flash.Failure = flashFailure
			b.notify()
			return
		}
		m.flashed, b.rebooting, b.orderedBy = "new", true, o
		b.notify()
	})
}

// checkNotFlashing is called before a controller ends the boot of a machine. o is nil for a plain command.
func (w *world) checkNotFlashing(m *machine, o *order) {
	b := m.present()
	if b.flashes == 0 || b.dead {
		return
	}
	// A plain command needs no quorum, so its controller may know of neither the step nor the node's report.
	if o != nil || w.wasUndisturbed(b.flashes-knownWithin) {
		w.fail(flashInterrupted, "%s loses its power in its firmware update, by %v", b.id, o)
	}
}
