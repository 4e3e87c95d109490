package machines

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// TestAGuardKeepsARequestFromTheBMC shows what OnlyIfOn does.
func TestRepairResetsOnlyAMachineThatIsKnownToBeOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mac, store := fleet.MAC{2, 1}, &leadingStore{}
		state, journal := rebootOfOneNode(t, mac)
		n, _ := state.Node("n1")
		n.Repair, n.BMC.Template = new(true), "bmc"
		store.log.Reset(statetest.Cluster(t, fleet.Put(n)))
		var requests atomic.Int32
		m := NewPower(store.State, journal, openTestEvents(t), nil)
		m.SetEnvironment(Environment{
			Now:   time.Now,
			Sleep: retry.Sleep,
			Switch: func(_ context.Context, all []bmc.Machine, a power.Action, _ func(power.Result)) []power.Result {
				if requests.Add(1); !all[0].OnlyIfOn {
					t.Errorf("the request %s would switch the machine on", a)
				}
				return []power.Result{{Node: "n1", State: power.StateOff, Error: power.ErrFoundOff.Error()}}
			},
		})
		r := newTestRollouts(store, m)
		r.MayHaveMissed = func(time.Time) bool { return false }
		r.Evidence = func(context.Context, string) string { return "" }
		go func() { _ = r.Run(t.Context()) }()
		journal.RecordReport("n1", mac, oldBoot())
		time.Sleep(15 * time.Minute)
		if one, _ := store.State().Maintenance("n1"); requests.Load() != 2 || !one.Unrepaired {
			t.Errorf("got %d requests and %+v, want a reset, a power cycle and a maintenance", requests.Load(), one)
		}
	})
}
