package simulation

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A site is the settings that operations must respect. With the zero value, nothing limits them.
type site struct {
	budgets     map[string]int // by profile
	ordered     bool           // compute waits for storage
	rackPace    int
	clusterPace int
	repairs     bool
	repair      fleet.RepairLimits

	hardware    bool // it fails, and agents watch it
	quarantines bool // the setting on_fault
}

// The profiles. Each machine has the last one, and one of the others.
const (
	storage    = "storage"
	compute    = "compute"
	everything = "base"

	storageMachines = 4
)

func (w *world) chooseSite() site {
	return site{
		budgets: map[string]int{
			storage:    pick(w, []int{0, 1, 1, 2}),
			compute:    pick(w, []int{0, 4, 8}),
			everything: pick(w, []int{0, 0, 0, 6}),
		},
		ordered:     w.chance(0.7),
		rackPace:    pick(w, []int{0, 1, 2, 3}),
		clusterPace: pick(w, []int{0, 0, 3, 8}),
		repairs:     w.chance(0.7),
		repair: fleet.RepairLimits{
			AtOnce: pick(w, []int{1, 2}),
			PerDay: pick(w, []int{1, 2}),
			After:  pick(w, []string{"30s", "30s", "2m"}),
		},
	}
}

// profiles returns the profiles with the settings of the site.
func (s site) profiles() (all []fleet.Profile) {
	for _, name := range []string{everything, storage, compute} {
		p := fleet.Profile{Name: name}
		if s.budgets[name] > 0 {
			p.MaxDown = fmt.Sprint(s.budgets[name])
		}
		all = append(all, p)
	}
	if all[0].RackMaxStarting = s.rackPace; s.repairs {
		all[0].Repair = new(true)
	}
	if s.quarantines {
		all[0].OnFault = fleet.FaultsQuarantine
	}
	if s.ordered {
		all[2].After = []string{storage}
	}
	return all
}

func (m *machine) has(profile string) bool { return profile == everything || profile == m.profile }

// machinesWith returns the names of the machines of which something is true.
func (w *world) machinesWith(is func(*machine) bool) []string {
	return namesOf(slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return !is(m) }))
}

// A loss is the moment at which a machine stopped running, or stopped being ready. The zero value is that of a machine
// that never was.
type loss struct {
	at      time.Duration
	ordered bool // by an operation
	sudden  bool // probes show it: see expectDeath
}

// noteLoss is called before a machine stops being ready, and before it stops running if stops is set.
func (m *machine) noteLoss(stops bool, l loss) {
	if l.at = m.world.now; m.isReady() && m.unready.at != l.at { // the first call at one moment knows most
		m.unready = l
	}
	if stops && m.runs() && m.stopped.at != l.at {
		m.stopped = l
	}
}

// knows reports whether the leader had to know of a machine's loss when it made a decision.
func (d decision) knows(m *machine, l loss) bool {
	switch {
	case l.at == 0 || l.ordered:
		return true
	case l.sudden && d.calmSince < l.at-fleet.ReportsWithin:
		return l.at < d.decided-deadWithin
	case m.up && m.wasOutOfTouch(l.at): // it answers probes, and its reports may not reach the leader
		return false
	}
	return l.at < d.decided-fleet.SilentAfter-2*maxLateness
}

// looksDown reports whether the leader may rightly have taken a running machine for one that is down already.
func (d decision) looksDown(m *machine) bool {
	since := d.decided - knownWithin
	hasBootedSince := func(p reachedPhase) bool { return p.phase == fleet.PhaseBooted && p.at > d.decided }
	return m.present().ready > since && d.calmSince > since || m.present().ready > d.decided-2*time.Second ||
		slices.ContainsFunc(m.present().phases, hasBootedSince) || m.wasOutOfTouch(since)
}

// isOutOfService reports whether an operation or a maintenance has a machine.
func isOutOfService(state fleet.State, m *machine) bool {
	one, inMaintenance := state.Maintenance(m.name)
	return inMaintenance && one.Stage != fleet.StageWaiting || holderOf(state, m) != ""
}

// checkWithdrawal is called when an operation takes a machine out of service, with the state that follows.
func (w *world) checkWithdrawal(m *machine, o *order, state fleet.State) {
	if !m.isReady() || o.looksDown(m) || o.stage == fleet.StageStart {
		return
	}
	w.checkBudgets(m, o, func(other *machine) bool {
		return isOutOfService(state, other) && (other.taken != m.taken || !o.looksDown(other)) ||
			!other.isReady() && other.unready.at <= o.decided && o.knows(other, other.unready) && other.taken != m.taken
	})
}

// checkBudgets fails if more machines of a profile are down than may be. m counts as one.
func (w *world) checkBudgets(m *machine, o *order, isDown func(*machine) bool) {
	for _, profile := range []string{m.profile, everything} {
		down := w.machinesWith(func(other *machine) bool {
			isNode := other.isKnownTo(w.log.committed.State()) && other.deleted < o.decided
			return other.has(profile) && (other == m || isNode && isDown(other))
		})
		if budget := w.site.budgets[profile]; budget > 0 && len(down) > budget && o.Purpose != fleet.PurposeClusterStop {
			w.fail(budgetExceeded, "%s takes %s: %s may have %d down, and has %s", o, m.name, profile, budget, down)
		}
	}
}

// lastEndedBy returns the order that has last ended a boot of the machine, or nil if something else did that.
func (m *machine) lastEndedBy() *order {
	if b := m.present(); b.stopping || b.dead || len(m.boots) < 2 {
		return b.endedBy
	}
	return m.boots[len(m.boots)-2].endedBy
}

// checkStop is called before an operation ends the boot of a machine.
func (w *world) checkStop(m *machine, o *order) {
	state := w.log.committed.State()
	b := m.present()
	if m.runs() && !o.inMaintenance && !o.looksDown(m) && b.began < o.decided {
		w.checkBudgets(m, o, func(other *machine) bool {
			by := other.lastEndedBy()
			// A later decision that needed no budget is no fault of this one.
			free := by != nil && (by.inMaintenance || by.looksDown(other) || by.Purpose == fleet.PurposeClusterStop)
			return !other.runs() && o.knows(other, other.stopped) && (!free || other.stopped.at <= o.decided)
		})
	}
	if !o.stage.Stops() || !w.site.ordered || m.profile != storage {
		return
	}
	now, _ := state.Rollout(o.Name)
	running := w.machinesWith(func(other *machine) bool {
		stage := now.Progress[other.name].Stage
		gaveUp := stage == fleet.StageSkipped || stage == fleet.StageFailed && (!other.runs() || o.looksDown(other))
		gaveUp = gaveUp || stage == fleet.StageFailed && now.Purpose == fleet.PurposeClusterStop && now.EndJobs
		restarted := stage == fleet.StageDone && other.switchedOff > w.waves[o.Name][0]
		// As in checkDone. It has left its file servers, and no BMC can tell that its shutdown hangs.
		hangs := stage == fleet.StageDone && other.powered && !other.runs() && other.present().powersOff &&
			other.wasTroubled(w.waves[o.Name][0])
		return other.profile == compute && other.powered && stage != "" && !gaveUp && !restarted && !hangs
	})
	if len(running) > 0 {
		w.fail(orderBroken, "%s stops %s before %s", o, m.name, running)
	}
}

// checkStart is called before an operation begins a boot of a machine.
func (w *world) checkStart(m *machine, o *order, byFirmware bool) {
	if byFirmware && (o.Method != fleet.MethodKexec || o.wasDead) {
		w.checkPace(m, o, "the cluster", w.site.clusterPace, func(*machine) bool { return true })
		w.checkPace(m, o, "rack "+m.rack, w.site.rackPace, func(other *machine) bool { return other.rack == m.rack })
	}
	if !w.site.ordered || m.profile != compute {
		return
	}
	state := w.log.committed.State()
	now, _ := state.Rollout(o.Name)
	if now.State.Ended() || !now.Progress[m.name].Stage.Boots() { // a person has interrupted it since
		return
	}
	isLacking := func(s *machine) bool {
		// A later decision does not spare a machine that it takes for dead, and this one could not know of that.
		by := s.lastEndedBy()
		restartedAsDead := by != nil && by.decided > o.decided && s.unready.at > o.decided && by.looksDown(s)
		return s.profile == storage && !s.isReady() && o.knows(s, s.unready) && !restartedAsDead
	}
	lacking := w.machinesWith(isLacking)
	missing := w.machinesWith(func(s *machine) bool { return isLacking(s) && s.maintainedUntil(w.now) < o.decided })
	first := w.machinesWith(func(s *machine) bool {
		stage := now.Progress[s.name].Stage
		isDue := stage == fleet.StageWaiting || stage == fleet.StageStart
		return isLacking(s) && o.stage == fleet.StageStart && isDue && s.taken < o.revision &&
			(holderOf(state, s) == o.Name || s.released < o.decided && holderOf(state, s) == "")
	})
	if len(lacking) == storageMachines || len(missing) > w.site.budgets[storage] || len(first) > 0 {
		w.fail(orderBroken, "%s starts %s while storage lacks %s", o, m.name, lacking)
	}
}

// checkPace fails if more machines of a group are between power-on and the end of their init than may be.
func (w *world) checkPace(m *machine, o *order, group string, pace int, belongs func(*machine) bool) {
	starting := w.machinesWith(func(other *machine) bool {
		b := other.present()
		if other == m || !belongs(other) || b.dead || b.booted || !b.byFirmware {
			return other == m
		}
		if w.now-b.began >= slowestBoot || b.seemsOff() {
			return false
		}
		if b.startedBy == nil { // only a request shows a boot that no controller has ordered
			return b.heard > 0 && o.calmSince < b.began && b.heard < o.decided-2*time.Second
		}
		paced := b.startedBy.Method != fleet.MethodKexec || b.startedBy.wasDead
		return paced && !other.wasOutOfTouch(b.began+1)
	})
	if pace > 0 && len(starting) > pace {
		w.fail(paceExceeded, "%s starts %s: %s may start %d at a time, and starts %s", o, m.name, group, pace, starting)
	}
}

// slowestBoot is the time after which a machine that still starts is taken to hang.
const slowestBoot = 15 * time.Minute
