package bootagent

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bmcsetup"
)

func TestBMCIsConfiguredBesideTheBoot(t *testing.T) {
	failsAtFirst := func(failures int) func(context.Context, int) ([]string, error) {
		return func(_ context.Context, attempt int) ([]string, error) {
			if attempt <= failures {
				return []string{"address"}, errors.New("busy")
			}
			return []string{"address", "VLAN"}, nil
		}
	}
	hangs := func(ctx context.Context, _ int) ([]string, error) {
		<-ctx.Done()
		return nil, context.Cause(ctx)
	}
	verified := fleet.BMCReport{State: fleet.BMCVerified, Changed: "address, VLAN", Channel: 2}
	for name, c := range map[string]struct {
		bmc      func(ctx context.Context, attempt int) ([]string, error)
		want     fleet.BMCReport
		attempts int
	}{
		"a sound BMC": {failsAtFirst(0), verified, 1},
		"a late one":  {failsAtFirst(3), verified, 4},
		"a broken one": {
			failsAtFirst(99), fleet.BMCReport{State: fleet.BMCFailed, Changed: "address", Failure: "busy", Channel: 2},
			bmcAttempts},
		"one that hangs": {hangs, fleet.BMCReport{State: fleet.BMCFailed, Failure: "no result after 5m0s", Channel: 2},
			bmcAttempts},
	} {
		c.want.KnowsIPv6 = true
		synctest.Test(t, func(t *testing.T) {
			a, attempts, began := testAgent(slog.New(slog.DiscardHandler), t.TempDir()), 0, time.Now()
			a.machine.owned, a.manifest.BMC = true, &fleet.BMCOrder{VLAN: 7}
			a.bmc.apply = func(ctx context.Context, _ fleet.BMCOrder) (bmcsetup.Result, error) {
				attempts++
				changed, err := c.bmc(ctx, attempts)
				return bmcsetup.Result{Channel: 2, Changed: changed}, err
			}
			a.bmc.begin()
			a.goroutines.Go(func() { a.bmc.run(t.Context()) })
			if synctest.Wait(); attempts > 0 || time.Since(began) > 0 || a.report().BMC.State != fleet.BMCWriting {
				t.Errorf("%s: before the init is up: %d attempts, %+v", name, attempts, a.report().BMC)
			}
			a.timeline.reach(fleet.PhaseBooted, "")
			a.goroutines.Wait()
			if got := a.report(); got.BMC != c.want || attempts != c.attempts || got.Failure != "" {
				t.Errorf("%s: got %+v after %d attempts, want %+v after %d", name, got, attempts, c.want, c.attempts)
			}
		})
	}
}

func TestPeerLeavesTheBMCOfItsHostAlone(t *testing.T) {
	a := testAgent(slog.New(slog.DiscardHandler), t.TempDir())
	a.manifest.BMC, a.bmc.apply = &fleet.BMCOrder{VLAN: 7}, nil
	a.timeline.reach(fleet.PhaseBooted, "")
	a.bmc.begin()
	a.goroutines.Go(func() { a.bmc.run(t.Context()) })
	if a.goroutines.Wait(); a.report().BMC.State != fleet.BMCUntouched {
		t.Errorf("got %+v", a.report().BMC)
	}
}
