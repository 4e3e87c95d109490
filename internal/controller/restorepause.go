package controller

// This file keeps a restored cluster from acting on orders that people may have taken back since the backup.

import (
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

const restoreAuthor = "samara restore"

// noBoot stands in for the boot of a node whose firmware is being updated. No boot has that ID, so none gets the order.
const noBoot = "none"

// pauseOperations returns a state in which no operation switches or reboots a node until a person resumes it. It uses
// only what the operations themselves have used, so the format of the state stays.
func pauseOperations(state fleet.State, now time.Time) (_ fleet.State, err error) {
	apply := func(c fleet.Command, at time.Time) {
		if err == nil {
			state, err = state.Apply(fleet.Entry{Command: c, At: at, Author: restoreAuthor}, state.Revision()+1)
		}
	}
	for one := range state.Operations() {
		if one.State.Ended() {
			continue
		}
		apply(fleet.SetRollout{Name: one.Name, State: fleet.RolloutPaused}, now)
		waiting := map[string]fleet.Stage{}
		for node, p := range one.Progress {
			switch {
			case p.Stage == fleet.StageFlash: // It keeps its protection, and the time after which it must have booted.
				apply(fleet.StepRollout{
					Name:   one.Name,
					Stages: map[string]fleet.Stage{node: p.Stage},
					Boots:  map[string]string{node: noBoot},
					After:  state.LastStep(),
				}, p.Since)
			case p.Stage.Stops() || p.Stage.Boots() || p.Stage.Writes(): // These go on in an ordinary pause.
				waiting[node] = fleet.StageWaiting
			}
		}
		if len(waiting) > 0 {
			apply(fleet.StepRollout{Name: one.Name, Stages: waiting, After: state.LastStep()}, now)
		}
		if err != nil {
			return state, fmt.Errorf("pause %s %s: %w", one.Noun(), one.Name, err)
		}
	}
	return state, nil
}

// addOrders adds the orders that are open in a restored state to its plan.
func (p *RestorePlan) addOrders(state fleet.State, now time.Time) {
	step := func(format string, args ...any) { p.Steps = append(p.Steps, fmt.Sprintf(format, args...)) }
	for one := range state.Operations() {
		if one.State.Ended() {
			continue
		}
		p.Paused = append(p.Paused, one.Name)
		step("pause %s %s, which was unfinished; to go on: samara %[1]s resume %[2]s; "+
			"to end it: samara %[1]s abort %[2]s", one.Noun(), one.Name)
		if nodes := one.Flashing(); len(nodes) > 0 {
			step("keep protecting %s from resets, without ordering the firmware update again; "+
				"if no update runs there: samara rollout abort %s --force", fleet.NodeRange(nodes), one.Name)
		}
	}
	var wiped, rebooted []string
	for w := range state.Wipes() {
		if w.IsOpen() && w.Result == nil {
			wiped = append(wiped, w.Node)
		}
	}
	if len(wiped) > 0 {
		step("postpone the pending wipe of %s; to confirm it again: samara node wipe NODES; "+
			"to keep the data: samara node wipe NODES --cancel", fleet.NodeRange(wiped))
	}
	withOtherImage := []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: now}}
	for n := range state.Nodes() {
		if state.DrainOf(n, fleet.Boot{Node: n.Name, Phases: withOtherImage}) != "" {
			rebooted = append(rebooted, n.Name)
		}
	}
	if len(rebooted) > 0 {
		step("restore the pins that finished rollouts gave %s; a node that runs another image by now drains and "+
			"reboots by itself, unless you change its setting: samara node set NODES --image NAME:VERSION",
			fleet.NodeRange(rebooted))
	}
}
