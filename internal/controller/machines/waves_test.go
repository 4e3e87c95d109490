package machines

import (
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestRestartedControllerRecordsNoWaveForANodeThatIsDone(t *testing.T) {
	mac := fleet.MAC{2, 0, 0, 0, 0, 1}
	n := fleet.Node{Name: "n1"}
	n.Image, n.Interfaces = fleet.ImageRef{Name: "debian"}, []fleet.Interface{{Name: "eth0", MAC: mac}}
	for stage, want := range map[fleet.Stage]int{fleet.StageReboot: 1, fleet.StageDone: 0} {
		state := statetest.Cluster(t, fleet.Put(n),
			fleet.StartRollout{Rollout: fleet.Rollout{Name: "r", Waves: [][]string{{"n1"}}, Timeout: time.Hour}},
			fleet.StepRollout{Name: "r", Begin: 1, Staged: true})
		step := fleet.StepRollout{Name: "r", Stages: map[string]fleet.Stage{"n1": stage}, After: state.LastStep()}
		w := WaveRecorder{Journal: observe.New(func(fleet.MAC) (string, bool) { return "n1", true }, time.Now)}
		w.Journal.RecordPhase(mac, fleet.PhaseScript, "")
		w.Record(statetest.Apply(t, state, step))
		if got := w.Journal.Present("n1").Waves; len(got) != want {
			t.Errorf("in the stage %s, n1 has the waves %v, want %d", stage, got, want)
		}
	}
}
