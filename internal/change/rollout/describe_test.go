package rollout

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestADescriptionStaysSmall(t *testing.T) {
	var names []string
	v := RolloutView{Ready: make([]int, 4)}
	v.Name, v.State, v.Failed, v.WavesBegun = "r1", fleet.RolloutPaused, map[string]string{}, make([]time.Time, 4)
	for i := range 10_000 {
		name := fmt.Sprint("n", 2*i) // which do not fold
		names, v.Failed[name] = append(names, name), "a reason of "+name
		v.Prefetching = append(v.Prefetching, PrefetchGroup{State: PrefetchFailed, Reason: name, Nodes: names[i:]})
	}
	v.Waves = slices.Collect(slices.Chunk(names, 2500))
	v.Busy, v.Awaited, v.Unseen, v.Silent, v.Abort = names, names, names, names, &Abort{Kept: names, Untried: names}
	text, err := json.Marshal(Describe(v))
	const more = "and 9990 more groups of nodes; samara rollout status r1 shows all"
	if err != nil || len(text) > 4000 || strings.Count(string(text), more) != 2 {
		t.Errorf("got %d bytes, %v: %.5000s", len(text), err, text)
	}
}

func TestADescriptionOffersWhatFitsTheState(t *testing.T) {
	for state, want := range map[fleet.RolloutState]string{
		"": "planned [] reboot 2 nodes in 1 wave",
		fleet.RolloutRunning: "running [{pause paused samara rollout pause r1 operator} " +
			"{abort aborted samara rollout abort r1 operator}] ",
		fleet.RolloutPaused: "paused [{resume running samara rollout resume r1 operator} " +
			"{abort aborted samara rollout abort r1 operator}] ",
		fleet.RolloutDone:    "done [] ",
		fleet.RolloutAborted: "aborted [] ",
	} {
		r := fleet.Rollout{Name: "r1", State: state, Waves: [][]string{{"n1", "n2"}}}
		d := Describe(RolloutView{Rollout: r, Ready: []int{0}})
		text, err := json.Marshal(d)
		got := fmt.Sprintf("%s %v %s", d.State, d.Actions, d.Question)
		if got != want || err != nil || strings.Contains(string(text), "null") {
			t.Errorf("%q: got %q, %v, want %q and no null in %s", state, got, err, want, text)
		}
	}
}

func TestAnEndedRolloutSaysHowFarItCame(t *testing.T) {
	r := fleet.Rollout{Waves: [][]string{{"n1"}, {"n2", "n3"}, {"n4"}}, WavesBegun: make([]time.Time, 2)}
	r.State = fleet.RolloutAborted
	for want, ready := range map[string][]int{
		"aborted, wave 2 of 3, 3 of 4 nodes ready":                                       {1, 2, 0},
		"aborted, wave 2 of 3, 0 of 4 nodes ready; it had reached 3 nodes when it ended": {0, 0, 0},
	} {
		if got := (RolloutView{Rollout: r, Ready: ready}).Summary(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestStoredReasonsAreDescribedWithoutControlCharacters(t *testing.T) {
	var v RolloutView
	v.State, v.Reason, v.Failed = fleet.RolloutPaused, "a\x1bb", map[string]string{"n1": "a\u202eb"}
	got := v.warnings()
	if len(got) != 2 || !strings.HasSuffix(got[0], "a b") || !strings.HasSuffix(got[1], "a b") {
		t.Errorf("got %q, want both reasons with blanks in their place", got)
	}
}
