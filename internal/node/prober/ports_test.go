package prober

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestReadyPortsFollowTheSettings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var state atomic.Pointer[fleet.State]
		state.Store(new(statetest.Cluster(t)))
		set := func(local bool, port int) {
			n := fleet.Node{Name: "s1", Settings: fleet.Settings{LocalBoot: &local, ReadyPort: port}}
			n.Interfaces = []fleet.Interface{{Name: "default", IP: netip.MustParseAddr("10.0.0.11")}}
			next, err := state.Load().Apply(fleet.Entry{Command: fleet.Put(n)}, state.Load().Revision()+1)
			if err != nil {
				t.Fatal(err)
			}
			state.Store(&next)
		}
		var mu sync.Mutex
		var dialed []string
		dial := func(ctx context.Context, _, address string) (net.Conn, error) {
			mu.Lock()
			dialed = append(dialed, address)
			mu.Unlock()
			if address != "10.0.0.11:2049" { // a firewall drops it
				<-ctx.Done()
				return nil, ctx.Err()
			}
			conn, _ := net.Pipe()
			return conn, nil
		}
		journal := observe.New(func(fleet.MAC) (string, bool) { return "", false }, time.Now)
		go func() { _ = RunPorts(t.Context(), func() fleet.State { return *state.Load() }, journal, dial) }()

		for _, step := range []struct {
			local   bool
			port    int
			dials   []string
			isReady bool
		}{
			{false, 2049, nil, false},
			{true, 2049, []string{"10.0.0.11:2049"}, true},
			{true, 22, []string{"10.0.0.11:22"}, false},
			{true, 2049, []string{"10.0.0.11:2049"}, true},
			{true, 0, nil, false},
		} {
			set(step.local, step.port)
			time.Sleep(time.Second)
			mu.Lock()
			dialed = nil
			mu.Unlock()
			time.Sleep(time.Hour)
			mu.Lock()
			got := slices.Clone(dialed)
			mu.Unlock()
			got, isReady := slices.Compact(got), journal.Present("s1").IsReady(time.Now())
			if !slices.Equal(got, step.dials) || isReady != step.isReady {
				t.Errorf("%+v: dialed %q, and is ready: %t", step, got, isReady)
			}
		}
	})
}
