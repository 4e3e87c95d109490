package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

// This file has a careless person, who gives any order at any moment, and the checks that those orders win.

// A whim is an order of that person about some machines. Its name counts as a fault.
type whim struct {
	name fault
	give func(*world, []*machine)
}

func whims() []whim {
	plain := func(a power.Action) whim {
		return whim{fault("order: power " + a), func(w *world, some []*machine) { w.switchCarelessly(a, some) }}
	}
	operation := func(q rollout.OperationRequest) whim {
		return whim{fault("order: " + q.Purpose), func(w *world, some []*machine) { w.startOperation(q, some) }}
	}
	return []whim{
		plain(power.Off), plain(power.Soft), plain(power.On), plain(power.Cycle), plain(power.Reset),
		plain(powerplan.Reboot),
		operation(rollout.OperationRequest{Purpose: fleet.PurposeMaintenanceStart, Reason: "smoke"}),
		operation(rollout.OperationRequest{Purpose: fleet.PurposeMaintenanceEnd}),
		operation(rollout.OperationRequest{Purpose: fleet.PurposePowerOff}),
		operation(rollout.OperationRequest{Purpose: fleet.PurposePowerOn}),
		operation(rollout.OperationRequest{Purpose: fleet.PurposeReboot}),
		operation(rollout.OperationRequest{Purpose: fleet.PurposeBurnIn}),
		{"order: outage", (*world).planOutage},
		{"order: skip", (*world).skip},
		{"order: hold", (*world).hold},
		{"order: another image", (*world).changeImage},
		{"order: wipe", (*world).wipe},
		{"order: delete", (*world).deleteAndAdd},
		{"order: rename", (*world).rename},
		{"order: another scheduler", (*world).changeScheduler},
		{"order: apply", (*world).applyDocuments},
		{"order: rollback", (*world).rollBack},
		{"order: revert", (*world).mistype},
		{"order: revert of an image", (*world).mistypeImage},
	}
}

// indulge gives one order about some machines, while the faults last.
func (w *world) indulge(some ...*machine) {
	some, all := slices.Compact(some), whims()
	if w.chance(0.3) {
		all = all[:2] // these must win even without a quorum
	}
	if one := pick(w, all); w.now < w.scenario.faultsFor-2*time.Second {
		w.cause(injector{one.name, func(*world) { w.start(&w.operator, func() { one.give(w, some) }) }})
	}
}

func (w *world) switchCarelessly(a power.Action, some []*machine) {
	w.logf("somebody types: power %s %s", a, namesOf(some))
	w.switchNodes(a, some)
}

func (w *world) skip(some []*machine) {
	w.change(func(p *process) (fleet.Command, error) {
		return p.cluster().PlanSkip(namesOf(some), "", operatorName)
	})
}

// An offOrder is the last time that a person has had a machine switched off. The zero value is none.
type offOrder struct {
	asked, obeyed time.Duration
	by            *order // nil for a plain command
	boot          *boot  // that it has ended
}

// checkStaysOff is called before an operation starts a machine.
func (w *world) checkStaysOff(m *machine, o *order) {
	off := m.offOrder
	if off.obeyed == 0 || off.boot != m.lastBoot() || m.powered && !m.present().stopping {
		return // somebody else has started it since, or it has ignored the order
	}
	isLater := off.asked > w.started[o.Name]
	if off.by != nil {
		isLater = off.by.StartRevision > o.StartRevision
	}
	now, _ := w.log.committed.State().Rollout(o.Name)
	_, isLogged := now.LeftOut[m.name]
	switch {
	case !isLater && len(o.Undoes) == 0:
	case w.now-off.obeyed < underWay:
	case off.by == nil && !isLogged && !w.wasUndisturbed(off.asked-maxLateness): // the leader cannot know of it
	case off.by != nil && off.by.Purpose == fleet.PurposeMaintenanceStart && m.maintained == 0:
	default:
		w.fail(switchedOnAgain, "%s starts %s, which a person had switched off at %s", o, m.name, off.obeyed)
	}
}

// checkOmission is called when an operation leaves a machine out for a reason.
func (w *world) checkOmission(m *machine, r fleet.Rollout, reason string) {
	began := w.started[r.Name]
	var isTrue bool
	switch other, _ := w.log.committed.State().Rollout(strings.TrimPrefix(reason, "switched off by operation ")); {
	case other.Name != "":
		isTrue = other.StartRevision > r.StartRevision && slices.Contains(slices.Concat(other.Waves...), m.name)
	case strings.HasPrefix(reason, "switched off by"):
		isUnasked := r.Purpose == fleet.PurposeRepair || len(r.Undoes) > 0
		isTrue = m.offOrder.asked > began-maxLateness || isUnasked && m.wasEverSwitchedOff()
	case reason == "deleted or renamed":
		isTrue = m.deleted > began
	case reason == "being shut down":
		isTrue = m.wasEverSwitchedOff()
	case reason == "in maintenance":
		isTrue = m.maintainedUntil(w.now) > began
	case strings.HasPrefix(reason, "the next boot is not"):
		isTrue = !m.getsTarget(r, w.log.committed.State())
	case strings.HasPrefix(reason, "a later command has changed the maintenance"):
		one, _ := w.log.committed.State().Maintenance(m.name)
		isTrue = one.Operation != r.Name
	case strings.HasPrefix(reason, "skipped by"):
		isTrue = r.LeftOut[m.name].Keeps
	}
	if !isTrue {
		w.fail(claimUntrue, "%s leaves %s out: %s", r.Name, m.name, reason)
	}
}

func (m *machine) wasEverSwitchedOff() bool { return m.offOrder.asked > 0 }

// checkDone is called when an operation is done with a machine, which was in a stage before.
func (w *world) checkDone(m *machine, o *order, was fleet.Stage) {
	wasUp := func(b *boot) bool { return b.ready > 0 }
	switch {
	case was.Stops() && m.present().powersOff && m.wasTroubled(m.staged):
		// Its BMC has failed, so the word of its agent counts, although the shutdown may hang.
	case was.Stops() && m.powered && m.switchedOff < m.staged && !m.wasOffSince(m.staged):
		w.fail(claimUntrue, "%s has switched %s off, which has been on since %s", o, m.name, m.staged)
	case was.Boots() && !slices.ContainsFunc(m.boots, wasUp):
		w.fail(claimUntrue, "%s has started %s, which was never up", o, m.name)
	case was == fleet.StageDrain && o.Purpose == fleet.PurposeMaintenanceStart:
		w.checkJobEnd(m, o)
	case o.Update != nil && m.version(o.Update) != o.Update.ChangeOf(m.name).To["version"]:
		w.fail(claimUntrue, "%s has updated %s, which has %s", o, m.name, m.version(o.Update))
	}
}

// wasOffSince reports whether the machine has been switched on since a time.
func (m *machine) wasOffSince(since time.Duration) bool { return m.switchedOn >= since }

// getsTarget reports whether the next boot of the machine has the image of a rollout, or at least its revision.
func (m *machine) getsTarget(r fleet.Rollout, state fleet.State) bool {
	if r.Config != 0 {
		held := state.HeldAt(m.name)
		return held == 0 || held == r.Config
	}
	return m.isKnownTo(state) && m.nextImage(state) == r.Image
}

// checkEnd is called when a rollout with a target is done. Each node has that for its next boot, or is named.
func (w *world) checkEnd(r fleet.Rollout, state fleet.State) {
	view := rollout.Cluster{State: state}.View(r)
	for _, name := range r.Reached() {
		m := w.machine(name)
		if has := m.getsTarget(r, state); has == slices.Contains(view.Lacking, name) && r.Failed[name] == "" &&
			m.isKnownTo(state) {
			w.fail(claimUntrue, "%s ends without its target in %s, and %s has it: %t", r.Name, view.Lacking, name, has)
		}
	}
}

// announce notes that a process begins to carry out a plain command.
func (w *world) announce(a power.Action, machines []*machine) {
	for _, m := range machines {
		if powerplan.SwitchesOff(a) {
			m.offOrder.asked = w.now
		}
	}
}
