package bootagent

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

const oldBIOS = "bios is 2.1.7 instead of 2.3.5"

// judge gives the node a response with a verdict, as the answer to a report of its present state.
func (n *watchedNode) judge(v fleet.BaselineVerdict, stale bool) {
	policy := fleet.HealthPolicy{Baseline: true, Drain: n.logs("drain"), Undrain: n.logs("undrain")}
	r := fleet.ReportResponse{Health: policy, Baseline: v, Stale: stale}
	n.apply(n.ctx, n.report(), r)
	synctest.Wait()
}

func (n *watchedNode) applyOnlyBaseline(r fleet.ReportResponse) {
	n.health.applyBaseline(n.ctx, response{r, new(n.report())})
}

func (n *watchedNode) wantMismatch(when string, want bool) {
	n.t.Helper()
	if h := n.report().Health; h.Mismatch != want || (h.Failure == oldBIOS) != want {
		n.t.Errorf("%s: got the failure %q with Mismatch %t, want a mismatch: %t", when, h.Failure, h.Mismatch, want)
	}
}

func TestABootWaitsForAVerdictOnItsOwnParts(t *testing.T) {
	for failure, want := range map[string]string{"": "healthy ready", oldBIOS: "quarantined"} {
		synctest.Test(t, func(t *testing.T) {
			n := newWatchedNode(t)
			n.mount()
			n.judge(fleet.BaselineVerdict{}, false) // The report had no parts yet.
			n.boot()
			n.want("before a verdict on its parts", "")
			n.judge(fleet.BaselineVerdict{Failure: oldBIOS, Provisional: true}, false)
			n.timeline.Gather(n.ctx)
			time.Sleep(baselineRetry)
			n.want("after a provisional verdict", "")
			if len(n.timeline.Changed) == 0 {
				t.Error("the node does not ask again while it waits")
			}
			n.judge(fleet.BaselineVerdict{Failure: failure}, false)
			n.want("after the verdict", want)
			n.wantMismatch("after the verdict", failure != "")
		})
	}
}

func TestAProvisionalVerdictCountsAfterTheTimeout(t *testing.T) {
	for failure, want := range map[string]string{"": "healthy ready", oldBIOS: "quarantined"} {
		synctest.Test(t, func(t *testing.T) {
			n := newWatchedNode(t)
			n.mount()
			n.judge(fleet.BaselineVerdict{Failure: failure, Provisional: true}, false)
			n.boot()
			time.Sleep(baselineTimeout - time.Second)
			n.want("before the timeout", "")
			time.Sleep(baselineRetry)
			n.want("after the timeout", want)
			n.judge(fleet.BaselineVerdict{}, false)
			n.want("after a good verdict", "healthy ready")
		})
	}
}

func TestARunningNodeFollowsEachVerdict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		n.mount()
		n.boot()
		n.want("without the policy", "healthy ready")
		n.judge(fleet.BaselineVerdict{Failure: oldBIOS, Provisional: true}, false)
		n.want("after a failure", "quarantined ready drain")
		n.judge(fleet.BaselineVerdict{}, true)
		n.applyOnlyBaseline(fleet.ReportResponse{Stale: true})
		n.want("after the answers of controllers that lag", "quarantined ready drain")
		n.wantMismatch("after the answers of controllers that lag", true)

		policy := n.health.currentPolicy()
		policy.Quarantine = true
		n.health.setPolicy(policy)
		n.unmount()
		n.pass()
		n.wantMismatch("with a fault, which comes first", false)
		n.mount()
		n.pass()
		n.wantMismatch("without the fault", true)

		n.applyOnlyBaseline(fleet.ReportResponse{Baseline: fleet.BaselineVerdict{Failure: oldBIOS}})
		n.want("after the policy has ended", "healthy ready drain undrain")
		n.wantMismatch("after the policy has ended", false)
	})
}
