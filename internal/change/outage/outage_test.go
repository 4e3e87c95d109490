package outage

import (
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestAnOutageIsPlannedUntilItBegins(t *testing.T) {
	at, early := time.Unix(1000, 0), time.Unix(900, 0)
	schedule := fleet.Schedule{At: at}
	for name, c := range map[string]struct {
		given fleet.Rollout
		want  time.Time
	}{
		"no outage":             {given: fleet.Rollout{Started: at}},
		"ahead":                 {given: fleet.Rollout{Schedule: schedule, Started: early}, want: at},
		"aborted":               {given: fleet.Rollout{Schedule: schedule, Started: early, State: fleet.RolloutAborted}},
		"begun":                 {given: fleet.Rollout{Schedule: schedule, Started: at}},
		"begun by a slow clock": {given: fleet.Rollout{Schedule: schedule, Started: early, WavesBegun: []time.Time{early}}},
	} {
		if got := PlannedFor(c.given); !got.Equal(c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
