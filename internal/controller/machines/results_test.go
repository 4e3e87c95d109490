package machines

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func (s *leadingStore) StateAt(rev fleet.Revision) (fleet.State, bool) { return s.log.StateAt(rev) }

func TestTheLeaderFreezesAnEndAtOnceAndAnEarlierOneOnceNodesHaveReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, start := leaderWith(t, 0) // the rollout r was aborted before its term
		go func() { _ = r.Run(t.Context()) }()
		time.Sleep(rolloutInterval / 4)
		start(fleet.StageOff)
		for _, step := range []struct {
			after time.Duration
			want  []string
		}{{rolloutInterval / 2, []string{"op"}}, {fleet.ReportsWithin + rolloutInterval, []string{"op", "r"}}} {
			time.Sleep(step.after)
			var got []string
			for result := range r.log.State().Results() {
				got = append(got, result.Operation.Name)
			}
			if !slices.Equal(got, step.want) {
				t.Errorf("after %s: got results of %q, want %q", step.after, got, step.want)
			}
		}
	})
}
