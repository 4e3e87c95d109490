package machines

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestPowerOn has a node on a network where another server answers DHCP: its BMC is told what to boot, and its timeline begins with power-on.
func TestPowerOn(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	must(t, err)
	server := redfish.Start(l)
	defer server.Close()
	at := l.Addr().(*net.TCPAddr).AddrPort()
	mac, err := fleet.ParseMAC(redfish.MAC)
	must(t, err)
	state := statetest.Cluster(t,
		fleet.Put(fleet.Network{Name: "lab", Subnet: netip.MustParsePrefix("10.9.0.0/24"), DHCP: fleet.DHCPOff}),
		fleet.Put(fleet.Node{Name: "p1", Settings: fleet.Settings{
			Image:      fleet.ImageRef{Name: "debian"},
			Interfaces: []fleet.Interface{{Name: "ib0", MAC: fleet.MAC{2, 9}, Type: "infiniband"}, {Name: "eth0", MAC: mac, IP: netip.MustParseAddr("10.9.0.11")}},
			BMC: fleet.BMC{
				Address:     netip.MustParseAddr("10.9.0.111"),
				Port:        int(at.Port()),
				Driver:      fleet.BMCRedfish,
				User:        "admin",
				Password:    fleet.Secret("secret"),
				Certificate: server.Fingerprint(),
			},
		}}))
	journal := observe.New(func(m fleet.MAC) (string, bool) { n, ok := state.NodeByMAC(m); return n.Name, ok }, time.Now)
	m := NewPower(func() fleet.State { return state }, journal, nil, func(p fleet.BootPlan) string {
		return "http://10.0.0.1/" + p.Version.Arch + "/" + p.Network.Name
	})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- m.Run(ctx) }()

	machine := m.machinesOf(state, []string{"p1"})[0]
	machine.BMC.Address = at.Addr() // which no node may have
	got := m.switches.Do(ctx, []bmc.Machine{machine}, power.On, nil)
	if got[0] != (power.Result{Node: "p1", State: power.StateOn}) {
		t.Errorf("got %+v, want that p1 is on", got)
	}
	if want := "http://10.0.0.1/amd64/lab"; server.Booted.URL != want {
		t.Errorf("the machine booted from %+v, want %s", server.Booted, want)
	}
	boots := journal.Since(ctx, 0, nil).Boots
	if len(boots) != 1 || boots[0].Node != "p1" || boots[0].MAC != mac || !boots[0].Reached(fleet.PhasePower) || boots[0].Reached(fleet.PhaseDHCP) {
		t.Errorf("got the boots %+v, want one of p1 that has reached power", boots)
	}
	cancel()
	must(t, <-ended)
}

func TestARestartedControllerWaitsForFreshReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &Power{env: Environment{Now: time.Now}, started: time.Now()}
		latest := func() map[string]fleet.Boot {
			return map[string]fleet.Boot{"stale": {LastSeen: m.started.Add(-time.Hour)}, "fresh": {LastSeen: time.Now()}}
		}
		for _, want := range []string{"[fresh]", "[fresh stale]"} {
			if got := fmt.Sprint(slices.Sorted(maps.Keys(m.onlyConfirmed(latest())))); got != want {
				t.Errorf("%s after its start: got %s, want %s", time.Since(m.started), got, want)
			}
			time.Sleep(fleet.ReportsWithin)
		}
	})
}

func TestAMachineIsSwitchedOnInTheModeOfItsLastBoot(t *testing.T) {
	journal := observe.New(func(fleet.MAC) (string, bool) { return "n1", true }, time.Now)
	journal.RecordPhase(fleet.MAC{2}, fleet.PhaseDHCP, "BIOS")
	m := NewPower(nil, journal, nil, nil)
	state := statetest.Cluster(t, fleet.Put(fleet.Node{Name: "n1"}))
	for node, want := range map[string]fleet.BootMode{"n1": fleet.BootLegacy, "n2": ""} {
		if got := m.machinesOf(state, []string{node})[0].BootMode; got != want {
			t.Errorf("%s: got %q, want %q", node, got, want)
		}
	}
}

func TestFirmwareUpdateIsInterruptedOnlyByForce(t *testing.T) {
	for name, c := range map[string]struct {
		request api.PowerRequest
		want    string // the machines whose BMCs are asked
	}{
		"a cycle":    {api.PowerRequest{Action: power.Cycle}, "[n2]"},
		"a power-on": {api.PowerRequest{Action: power.On}, "[n2]"},
		"force":      {api.PowerRequest{Action: power.Cycle, Force: true}, "[n1 n2]"},
		"the status": {api.PowerRequest{Action: power.Status}, "[n1 n2]"},
	} {
		state := statetest.Cluster(t, fleet.Put(fleet.Node{Name: "n1"}, fleet.Node{Name: "n2"}))
		journal := observe.New(func(fleet.MAC) (string, bool) { return "n1", true }, time.Now)
		flashing := oldBoot()
		flashing.Health.Flash.Running = true
		journal.RecordReport("n1", fleet.MAC{2}, flashing)
		var asked []string
		m := NewPower(func() fleet.State { return state }, journal, openTestEvents(t), nil)
		m.SetEnvironment(Environment{
			Now: time.Now,
			Switch: func(_ context.Context, all []bmc.Machine, _ power.Action,
				_ func(power.Result)) (done []power.Result) {
				for _, one := range all {
					asked, done = append(asked, one.Node), append(done, power.Result{Node: one.Node})
				}
				return done
			},
		})
		c.request.Nodes = []string{"n1", "n2"}
		results, err := m.power(t.Context(), c.request, func(api.Progress) {})
		if fmt.Sprint(asked) != c.want || err != nil || len(results) != 2 ||
			(results[0].Error != "") != (len(asked) == 1) {
			t.Errorf("%s: asked %q, with the results %+v, %v; want %s", name, asked, results, err, c.want)
		}
	}
}
