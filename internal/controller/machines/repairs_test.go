package machines

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestRepairResetsOnlyAMachineThatIsKnownToBeOn(t *testing.T) {
	for name, c := range map[string]struct {
		status power.Result
		resets bool
	}{
		"it is on":                {power.Result{Node: "n1", State: power.StateOn}, true},
		"it is off":               {power.Result{Node: "n1", State: power.StateOff}, false},
		"its BMC does not answer": {power.Result{Node: "n1", Error: "no answer"}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			mac, store := fleet.MAC{2, 1}, &leadingStore{}
			state, journal := rebootOfOneNode(t, mac)
			n, _ := state.Node("n1")
			n.Repair, n.BMC.Template = new(true), "bmc"
			store.log.Reset(statetest.Cluster(t, fleet.Put(n)))
			var resets atomic.Int32
			m := NewPower(store.State, journal, openTestEvents(t), nil)
			m.SetEnvironment(Environment{
				Now:   time.Now,
				Sleep: retry.Sleep,
				Switch: func(_ context.Context, _ []power.Machine, a power.Action,
					_ func(power.Result)) []power.Result {
					if a != power.Status {
						resets.Add(1)
					}
					return []power.Result{c.status}
				},
			})
			r := NewRollouts(store, m, "head1", slog.New(slog.DiscardHandler))
			r.MayHaveMissed = func(time.Time) bool { return false }
			r.Evidence = func(context.Context, string) string { return "" }
			r.Epoch = NewEpoch("e", time.Now)
			go func() { _ = r.Run(t.Context()) }()
			journal.RecordReport("n1", mac, oldBoot())
			time.Sleep(15 * time.Minute)
			_, began := store.State().LastOperation(fleet.PurposeRepair)
			if got := resets.Load(); !began || (got > 0) != c.resets {
				t.Errorf("%s: a repair began: %t, with %d resets; want any: %t", name, began, got, c.resets)
			}
		})
	}
}
