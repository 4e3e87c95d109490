package bootagent

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// orderBurnIn gives a sound node the manifest of a new machine with some settings.
func (n *watchedNode) orderBurnIn(s fleet.Settings) fleet.Node {
	n.mount()
	node := fleet.Node{Name: "n1", Settings: s}
	n.manifest.BurnIn, n.manifest.Undrain = fleet.State{}.BurnInOf(node), n.logs("undrain")
	return node
}

func (n *watchedNode) wantBurnIn(want fleet.BurnInReport) {
	n.t.Helper()
	if got := n.report().Health.BurnIn; got != want {
		n.t.Errorf("the burn-in is %+v, want %+v", got, want)
	}
}

func TestABurnInRunsOnceBetweenTheChecksAndTheHealthyFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		n.orderBurnIn(fleet.Settings{BurnIn: map[string]string{
			"cpu": n.logs("cpu"),
			"ram": "test ! -e " + n.checker.healthyFile + " && " + n.logs("ram"),
		}})
		s := fleet.Settings{CheckInterval: "1m", Checks: map[string]string{"gpu": "test -e " + n.dir + "/gpu"}}
		s.Undrain, n.manifest.Checks = n.logs("undrain"), s.HealthChecks()
		n.configure(s)
		n.boot()
		n.want("while a health check fails", "quarantined")
		n.wantBurnIn(fleet.BurnInReport{})
		n.write("gpu", "")
		time.Sleep(3 * time.Minute)
		n.want("after the repair", "healthy ready cpu ram undrain")
		n.wantBurnIn(fleet.BurnInReport{Passed: "cpu ram"})

		if _, err := n.checker.checkHealth(n.ctx); err != nil {
			t.Fatal(err)
		}
		n.want("after a retry of the step", "healthy ready cpu ram undrain")
	})
}

func TestAFailedBurnInQuarantinesTheNodeUntilItReboots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		fails := n.logs("b") + "; false"
		n.orderBurnIn(fleet.Settings{BurnIn: map[string]string{"a": n.logs("a"), "b": fails, "c": n.logs("c")}})
		n.configure(fleet.Settings{CheckInterval: "1m"})
		n.boot()
		time.Sleep(time.Hour)
		n.want("an hour later", "quarantined a b")
		n.wantBurnIn(fleet.BurnInReport{Passed: "a", Failure: "check b fails: " + fails + ": exit status 1"})
	})
}

func TestABurnInCheckThatAShutdownEndsHasNoResult(t *testing.T) {
	for _, end := range []string{"true", "false"} {
		synctest.Test(t, func(t *testing.T) {
			n := newWatchedNode(t)
			check := n.logs("stress") + "; grep -q running " + n.dir + "/state || " + end
			n.orderBurnIn(fleet.Settings{BurnIn: map[string]string{"stress": check}})
			n.write("state", "stopping")
			n.boot()
			time.Sleep(10*time.Minute + time.Second)
			n.want("during the shutdown", "stress")
			n.wantBurnIn(fleet.BurnInReport{Running: "stress"})
			n.write("state", "running")
			time.Sleep(time.Minute)
			n.want("after the shutdown was canceled", "healthy ready stress stress undrain")
		})
	}
}

// A check that does not end keeps the node from jobs. Virtual time stands still while a command runs, so this test
// takes real time. The suite e2e has a test of the same name for a check that passes.
func TestBurnInPrecedesJobs(t *testing.T) {
	n := newWatchedNode(t)
	node := n.orderBurnIn(fleet.Settings{BurnIn: map[string]string{"late": "sleep 600 & wait"}, BurnInTimeout: "1s"})
	n.goroutines.Go(func() { _, _ = n.checker.checkHealth(n.ctx) }) // It returns when the test ends.
	for n.health.report().Failure == "" {
		<-n.timeline.Changed
	}
	_, after, _ := strings.Cut(n.health.report().Failure, "no result after ")
	timeout, _, _ := strings.Cut(after, ";")
	settings.Observe(t, node, "burn_in_timeout", timeout)
	if _, err := os.Stat(n.checker.healthyFile); err == nil {
		t.Error("services that take jobs start after a burn-in that has timed out")
	}
}
