package simulation

import (
	"cmp"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

// This file has the ways of going back: the restore of a backup, and the rollback of a node's deletion.

// backUpAndRestore makes a backup, and replaces all controllers with it some time later. Their events stay, so that the
// checks of problems hold, and so the revisions must go on too.
func (w *world) backUpAndRestore() {
	backup := w.log.committed.State()
	w.after(w.between(time.Second, 3*time.Minute), func() {
		if w.now > w.scenario.faultsFor-5*time.Second || slices.ContainsFunc(w.machines, (*machine).wasDeleted) {
			return
		}
		w.inject(backupRestored)
		w.restart(w.processes()...)
		w.after(time.Second, func() { // all are killed by now, and some may have started again
			for _, p := range w.processes() {
				p.tasks.stop()
				p.process, p.up = nil, false
				w.forAWhile(p.start)
			}
			w.restore(backup)
		})
	})
}

func (w *world) restore(backup fleet.State) {
	w.logf("the backup of revision %d is restored", backup.Revision())
	now := epoch().Add(w.now)
	state, err := backup.Apply(fleet.Entry{Command: fleet.SkipNodes{}, At: now}, w.log.committed.State().Revision()+1)
	must(err)
	state, err = rollout.PauseForRestore(state, now, "samara restore")
	must(err)
	w.log.committed.Reset(state)
	w.log.tail, w.restored, w.lastStep, w.datesDiffered = nil, state.Revision(), w.now, true // repairs are forgotten
	for _, c := range w.controllers {
		c.savedState, c.savedJournal = state, nil
	}
	for name, waves := range w.waves {
		r, _ := state.Rollout(name)
		w.waves[name] = waves[:r.Wave()]
	}
	for _, m := range w.machines {
		m.trouble("is forgotten")
		m.offOrder, m.isUndrained = offOrder{}, state.InMaintenance(m.name)
		for _, b := range m.boots {
			b.reported, b.hasReportedChecks, b.sawLeap = false, false, true
		}
	}
	w.noteCommit(proposal{}, state, state)
	w.topologyChanged()
}

// checkResumed is called when a process switches a machine for an operation.
func (w *world) checkResumed(m *machine, o *order) {
	if r, _ := w.log.committed.State().Rollout(o.Name); o.revision <= w.restored && r.State == fleet.RolloutPaused &&
		r.Revision <= w.restored {
		w.fail(restoreActs, "%s switches %s, although nobody has resumed it", o, m.name)
	}
}

// deleteAndAdd deletes a compute node, and adds it again after a while. The model has no certificates to revoke.
func (w *world) deleteAndAdd(some []*machine) {
	m := some[len(some)-1]
	n, exists := w.log.committed.State().Node(m.name)
	if !exists || m.profile == storage {
		return
	}
	w.change(func(p *process) (fleet.Command, error) {
		edit := fleet.Edit{Deletes: []fleet.Ref{{Kind: fleet.ObjectNode, Name: m.name}}}
		after, err := p.state.Apply(fleet.Entry{Command: edit}, p.state.Revision()+1)
		return edit, cmp.Or(err, rollout.CheckNames(p.state, after, func() map[string]bool { return nil }))
	})
	w.sleep(w.between(0, time.Minute))
	w.change(func(*process) (fleet.Command, error) { return fleet.Put(n), nil })
}

func (m *machine) wasDeleted() bool { return m.deleted > 0 }

// isKnownTo reports whether a state has the node of the machine.
func (m *machine) isKnownTo(state fleet.State) bool {
	_, exists := state.Node(m.name)
	return exists
}
