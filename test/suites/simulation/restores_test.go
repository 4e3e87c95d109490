package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

// This file has the restore of a backup.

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
	cluster, _ := backup.Cluster()
	replace := fleet.ReplaceControllers{Controllers: cluster.Controllers}
	state, err := backup.Apply(fleet.Entry{Command: replace, At: now}, w.log.committed.State().Revision()+1)
	must(err)
	state, err = rollout.PauseForRestore(state, now, "samara restore")
	must(err)
	for _, m := range w.machines {
		m.noteWipe(w.log.committed.State(), backup)
	}
	w.log.committed.Reset(state)
	w.log.tail, w.restored, w.lastStep, w.datesDiffered = nil, state.Revision(), w.now, true // repairs are forgotten
	for _, c := range w.controllers {
		c.savedState, c.savedJournal = state, nil
	}
	for r := range backup.Operations() {
		if rollout.AwaitsResult(backup, r) { // its result is lost, like every commit after the backup
			delete(w.reports, fmt.Sprint(r.Name, r.Revision))
		}
	}
	for name, waves := range w.waves {
		r, _ := state.Rollout(name)
		w.waves[name] = waves[:r.Wave()]
	}
	for _, m := range w.machines {
		m.forget()
		m.isUndrained = state.InMaintenance(m.name)
	}
	w.noteCommit(proposal{}, state, state)
	w.topologyChanged()
}

// forget is called when controllers lose all that they have observed of the machine.
func (m *machine) forget() {
	m.trouble("is forgotten")
	m.offOrder = offOrder{}
	for _, b := range m.boots {
		b.reported, b.hasReportedChecks, b.sawLeap = false, false, true
		b.askedOff = b.askedOff || b.switchedOffBy != nil
		b.switchedOffBy, b.panicSeenBy = nil, nil
	}
}

// checkResumed is called when a process switches a machine for an operation.
func (w *world) checkResumed(m *machine, o *order) {
	if r, _ := w.log.committed.State().Rollout(o.Name); o.revision <= w.restored && r.State == fleet.RolloutPaused &&
		r.Revision <= w.restored {
		w.fail(restoreActs, "%s switches %s, although nobody has resumed it", o, m.name)
	}
}
