package machines

import (
	"context"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/console"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// checkedHardware returns the Hardware of a cluster with bmc_check on, and with the node n1. No node may have the
// loopback address of a fake BMC, so tests put that into the machines of n1.
func checkedHardware(t *testing.T) *Hardware {
	n := fleet.Node{Name: "n1"}
	n.BMC = fleet.BMC{Driver: fleet.BMCRedfish, Address: netip.MustParseAddr("192.0.2.1"), User: "admin"}
	on := fleet.ClusterSettings{Services: fleet.Services{BMCCheck: new(true)}}
	store := &fixedStore{state: statetest.Cluster(t, fleet.Put(n), fleet.Put(on))}
	journal := observe.New(func(fleet.MAC) (string, bool) { return "", false }, time.Now)
	h := &Hardware{Inventory: inventory.NewStore(store.State, time.Now), Store: store}
	h.Power = NewPower(store.State, journal, nil, nil)
	h.Power.Logins = h.Inventory
	return h
}

func TestOnlyAPersonSendsARefusedPasswordAgain(t *testing.T) {
	t.Parallel()
	server := bmctest.NewRedfishServer(t, personality.IDRAC)
	wrong := bmctest.MachineOf(t, server).BMC
	wrong.Password = fleet.Secret("wrong")
	atFake := func(m bmc.Machine) bmc.Machine { m.BMC = wrong; return m }
	h, ctx := checkedHardware(t), t.Context()
	ordered := func() []bmc.Machine {
		return []bmc.Machine{atFake(h.Power.machinesOf(h.Store.State(), []string{"n1"})[0])}
	}
	retry := guards{veto: func(string) error { return nil }, unattended: func(string) bool { return true }}
	for range 2 {
		h.Power.switches.LogIn(ctx, atFake(h.Power.unattended("n1")))
		_ = h.readMachine(ctx, atFake(h.Power.unattended("n1")), hwinventory.Everything)
		h.Power.switches.Do(ctx, retry.apply(ordered()), power.Soft, nil)
		consoles := NewConsoles(ConsolesConfig{Logins: h.Inventory})
		_, err := console.Open(ctx, atFake(consoles.machineOf(h.Store.State(), "n1")), bmc.ConsoleOptions{})
		if err == nil || !strings.HasSuffix(err.Error(), "samara power check n1") || server.Rejections != 1 {
			t.Fatalf("got %d rejections and for the console %v, want one and advice", server.Rejections, err)
		}
	}
	if h.Power.switches.Check(ctx, ordered(), nil); server.Rejections != 2 {
		t.Errorf("got %d rejections after a command, want 2", server.Rejections)
	}
}

func TestARefusalByIPMIIsRecorded(t *testing.T) {
	t.Parallel()
	_, m := bmctest.NewIPMI(t, personality.IDRAC)
	for password, want := range map[string]bool{string(m.BMC.Password): false, "wrong": true} {
		h := checkedHardware(t)
		m.BMC.Password, m.Logins = fleet.Secret(password), h.Inventory
		if h.Power.switches.LogIn(t.Context(), m); h.Inventory.IsRefused(m) != want {
			t.Errorf("the password %q is refused: got %t, want %t", password, !want, want)
		}
	}
}

func TestANewLeaderWaitsBeforeItChecksEachBMCOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := checkedHardware(t)
		var logins atomic.Int32
		for i, term := range []struct {
			lasts time.Duration
			want  int32
		}{{14 * time.Minute, 0}, {time.Hour, 1}, {20 * time.Hour, 1}, {5 * time.Hour, 2}} {
			ctx, cancel := context.WithTimeout(t.Context(), term.lasts)
			h.checkBMCs(ctx, func(_ context.Context, m bmc.Machine) {
				logins.Add(1)
				time.Sleep(3 * time.Minute)
				m.RecordLogin(nil)
			})
			if cancel(); logins.Load() != term.want {
				t.Errorf("got %d logins after term %d, want %d", logins.Load(), i, term.want)
			}
		}
	})
}
