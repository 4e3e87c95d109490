package bootagent

import (
	"context"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestFeaturesActInTheirOrderAndAtTheirStage(t *testing.T) {
	for owned, want := range map[bool]string{true: "ab ab b", false: "a a "} {
		a := testAgent(quietLog(), t.TempDir())
		a.machine.owned = owned
		var applied, begun, ran string
		row := func(name string, when stage, notOnPeer bool) feature {
			return feature{
				addTo:     func(r *fleet.Report) { r.Failure += name },
				apply:     func(context.Context, response) { applied += name },
				begin:     func() { begun += name },
				run:       func(context.Context) { ran += begun },
				when:      when,
				notOnPeer: notOnPeer,
			}
		}
		a.features = []feature{row("a", afterReady, false), {}, row("b", atStart, true)}
		a.applyResponse(t.Context(), fleet.ReportResponse{})
		a.startFeatures(t.Context(), atStart)
		a.goroutines.Wait()
		if got := a.report().Failure + " " + applied + " " + ran; got != want {
			t.Errorf("with its own machine %t: got %q, want %q", owned, got, want)
		}
	}
}

func TestAFeatureWithoutAStageWaitsForTheManifest(t *testing.T) {
	a := testAgent(quietLog(), t.TempDir())
	ran := false
	a.features = []feature{{run: func(context.Context) { ran = true }}}
	for _, now := range []stage{atStart, afterEnrollment} {
		a.startFeatures(t.Context(), now)
		if a.goroutines.Wait(); ran != (now == afterEnrollment) {
			t.Errorf("at stage %d: got that it ran: %t", now, ran)
		}
	}
}
