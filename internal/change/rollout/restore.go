package rollout

import (
	"fmt"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/outage"
)

// This file keeps a restored cluster from acting on orders that people may have taken back since the backup.

// noBoot is an ID that no boot has, for a stage that needs one.
const noBoot = "none"

// PauseForRestore returns a state in which no operation switches or reboots a node until a person resumes it. It uses
// only what the operations themselves have used, so the format of the state stays.
func PauseForRestore(state fleet.State, now time.Time, author string) (_ fleet.State, err error) {
	apply := func(c fleet.Command, at time.Time) {
		if err == nil {
			state, err = state.Apply(fleet.Entry{Command: c, At: at, Author: author}, state.Revision()+1)
		}
	}
	for _, one := range outage.WithOperations(state) {
		if one.State.Ended() {
			continue
		}
		apply(fleet.SetRollout{Name: one.Name, State: fleet.RolloutPaused}, now)
		waiting := map[string]fleet.Stage{}
		for node, p := range one.Progress {
			switch {
			case p.Stage == fleet.StageFlash: // It keeps its protection and its time, and gets no order again.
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
