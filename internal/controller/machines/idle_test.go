package machines

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestLoopsNoticeThatANodeNeedsThem(t *testing.T) {
	var r Rollouts
	var h Hardware
	state := statetest.Cluster(t)
	for _, want := range []bool{false, true, false} {
		n := fleet.Node{Name: "n1"}
		if want {
			n.Repair = new(true)
			n.BurnIn = map[string]string{"memory": "true"}
			n.BMC = fleet.BMC{Driver: fleet.BMCRedfish, Address: netip.MustParseAddr("192.0.2.1")}
		}
		state = statetest.Apply(t, state, fleet.Put(n))
		if got := r.upkeepOf(state); got != (upkeep{repairs: want, burnIns: want}) {
			t.Errorf("revision %d: got %+v, want both %t", state.Revision(), got, want)
		}
		if got := h.hasReadableBMC(state); got != want {
			t.Errorf("revision %d: a BMC is readable: got %t, want %t", state.Revision(), got, want)
		}
	}
}

func BenchmarkIdleLeader(b *testing.B) {
	store := &leadingStore{}
	store.log.Reset(statetest.Cluster(b, statetest.Nodes(5000)))
	m := NewPower(store.State, observe.New(nil, time.Now), nil, nil)
	r := newTestRollouts(store, m)
	now := time.Now()
	r.now = func() time.Time { return now }
	r.BeginTerm()
	var h Hardware
	for name, round := range map[string]func(context.Context){
		"upkeep":     r.Upkeep,
		"schedulers": r.Reconcile,
		"hardware":   func(context.Context) { h.hasReadableBMC(store.State()) },
	} {
		b.Run(name, func(b *testing.B) {
			round(b.Context())
			for b.Loop() {
				now = now.Add(time.Hour)
				round(b.Context())
			}
		})
	}
}
