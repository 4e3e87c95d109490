package power

import (
	"context"
	"errors"
	"net/http"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/suites/settings"
)

func checkOf(t *testing.T, m bmc.Machine) Check {
	t.Helper()
	return NewSwitch("").Check(t.Context(), []bmc.Machine{m}, nil)[0]
}

// changes returns the requests that may have changed something other than a session.
func changes(r *redfish.Server) []string {
	return slices.DeleteFunc(slices.Clone(r.Requests), func(line string) bool {
		return strings.HasPrefix(line, "GET ") || strings.Contains(line, "/Sessions")
	})
}

// addHost adds a system that can be switched, and is listed before the machine. mac may be "".
func addHost(r *redfish.Server, mac string) string {
	const at = "/redfish/v1/Systems/0"
	host := redfish.Object{
		"PowerState": "On",
		"Actions":    redfish.Object{"#ComputerSystem.Reset": redfish.Object{"target": at + "/Reset"}},
		"Links":      redfish.Object{"ManagedBy": []redfish.Object{redfish.Link(r.Manager)}},
	}
	if mac != "" {
		host["EthernetInterfaces"] = r.Add(at+"/EthernetInterfaces", "1", redfish.Object{"MACAddress": mac})
	}
	r.Add(path.Dir(at), path.Base(at), host)
	return at
}

func TestOnlyTheHostIsSwitched(t *testing.T) {
	const board = "GET /redfish/v1/Systems/HGX_Baseboard_0"
	personality.Each(t, func(t *testing.T, p personality.Name) {
		for what, change := range map[string]func(*redfish.Server, *bmc.Machine){
			"a node without MAC addresses": func(_ *redfish.Server, m *bmc.Machine) { m.MACs = nil },
			"a GPU board that is busy":     func(r *redfish.Server, _ *bmc.Machine) { r.Fail[board] = 503 },
			"a GPU board that hangs":       func(r *redfish.Server, _ *bmc.Machine) { r.Fail[board] = 0 },
			"another host":                 func(r *redfish.Server, _ *bmc.Machine) { addHost(r, "00:00:5e:00:53:02") },
			"another host that is busy":    func(r *redfish.Server, _ *bmc.Machine) { r.Fail["GET "+addHost(r, "")] = 503 },
			"a DPU with the node's MAC address": func(r *redfish.Server, _ *bmc.Machine) {
				r.Resources[addHost(r, redfish.MAC)]["SystemType"] = "DPU"
			},
			"a system without a reset action": func(r *redfish.Server, m *bmc.Machine) {
				delete(r.Resources[addHost(r, "")], "Actions")
				m.MACs = nil
			},
		} {
			r := bmctest.NewRedfishServer(t, p)
			m := bmctest.MachineOf(t, r)
			change(r, &m)
			for _, step := range []struct {
				a    Action
				want State
			}{{Status, StateOff}, {Cycle, StateOn}, {Off, StateOff}} {
				if got := do(t, m, step.a); got != (Result{Node: "n1", State: step.want}) {
					t.Errorf("%s: %s: %+v, want %s", what, step.a, got, step.want)
				}
			}
			if i := slices.IndexFunc(changes(r), func(line string) bool { return !strings.Contains(line, r.System) }); i >= 0 {
				t.Errorf("%s: the BMC got %s", what, changes(r)[i])
			}
		}
	})
}

func TestTwoHostsAreToldApart(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		other, id := addHost(r, ""), path.Base(r.System)
		m := bmctest.MachineOf(t, r)
		m.MACs = []fleet.MAC{{2}}
		refused := func(what, want string) {
			t.Helper()
			for _, a := range []Action{Status, On, Off} {
				got := do(t, m, a).Error
				if !strings.Contains(got, want) || !strings.Contains(got, "samara node set n1 --bmc-system ID") {
					t.Errorf("%s: %s: got the error %q, want one with %q and the cure", what, a, got, want)
				}
			}
		}
		refused("no host has the node's address", "the hosts 0, "+id)
		r.Fail["GET "+other] = http.StatusInternalServerError
		refused("the other host fails", "one cannot be read")
		m.BMC.System = "7"
		refused("a mistyped ID", `no system "7"`)
		if got := changes(r); len(got) > 0 {
			t.Errorf("the BMC got %q", got)
		}
		m.BMC.System = id
		if got := do(t, m, Cycle); got.Error != "" || !r.On {
			t.Errorf("with the ID: %+v, want that it is on", got)
		}
		settings.Observe(t, fleet.Node{Name: "n1", Settings: fleet.Settings{BMC: m.BMC}}, "bmc.system", checkOf(t, m).System)

		clear(r.Fail)
		delete(r.Resources[r.System], "SerialConsole")
		if _, err := openConsole(t, m, bmc.ConsoleOptions{}); err == nil || !strings.Contains(err.Error(), "several hosts") {
			t.Errorf("a console that may be the other host's: %v", err)
		}
	})
}

func TestNeighbourIsNotSwitchedOffByItsID(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		for _, mac := range []string{"", "00:00:5e:00:53:02"} {
			r := bmctest.NewRedfishServer(t, p)
			r.On = true
			r.Resources[r.System]["EthernetInterfaces"] = r.Add(r.System+"/EthernetInterfaces", "3",
				redfish.Object{"MACAddress": redfish.MAC})
			m, id := bmctest.MachineOf(t, r), path.Base(r.System)
			m.BMC.System = path.Base(addHost(r, mac))
			cure := "samara node set n1 --bmc-system " + id
			for _, a := range []Action{Off, Soft, Cycle, Reset} {
				if got := do(t, m, a); !strings.HasSuffix(got.Error, cure) {
					t.Errorf("%s: got %+v, want the cure %q", a, got, cure)
				}
			}
			if _, err := openConsole(t, m, bmc.ConsoleOptions{}); err == nil || !strings.HasSuffix(err.Error(), cure) {
				t.Errorf("the console: got %v, want the cure %q", err, cure)
			}
			got := checkOf(t, m)
			if !strings.HasSuffix(strings.Join(got.Problems, ""), cure) ||
				strings.Contains(strings.Join(got.Warnings, ""), "no MAC address") {
				t.Errorf("the check: got %+v, want a problem with %q, and no warning of MAC addresses", got, cure)
			}
			if got := changes(r); len(got) > 0 {
				t.Errorf("the BMC got %q", got)
			}
			m.BMC.System = id
			if got := do(t, m, Off); got.Error != "" || r.On {
				t.Errorf("after the cure: %+v, want off", got)
			}
		}
	})
}

func TestBusyHostIsNotMistakenForAnotherSystem(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		delete(r.Resources[addHost(r, "")], "Actions")
		r.Fail["GET "+r.System] = http.StatusServiceUnavailable
		r.Before = func(line string) {
			if strings.HasPrefix(line, "DELETE ") { // the first session ends
				clear(r.Fail)
			}
		}
		if got := do(t, bmctest.MachineOf(t, r), Status); got != (Result{Node: "n1", State: StateOff}) {
			t.Errorf("got %+v, want off", got)
		}
	})
}

func TestCardThatTheBMCDoesNotKnow(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		r.On = true
		bmctest.ListInterfaces(r)
		m := bmctest.MachineOf(t, r)
		m.MACs = []fleet.MAC{{2}}
		cure := "samara node set n1 --bmc-system " + path.Base(r.System)
		if got := do(t, m, Off); !strings.HasSuffix(got.Error, cure) || !r.On {
			t.Errorf("got %+v, want the cure %q", got, cure)
		}
		if got := checkOf(t, m).Problems; len(got) != 1 || !strings.HasSuffix(got[0], cure) {
			t.Errorf("the check has the problems %q, want one with %q", got, cure)
		}
		m.BMC.System = path.Base(r.System)
		if got := do(t, m, Off); got.Error != "" || r.On {
			t.Errorf("after the cure: %+v, want off", got)
		}
		if got := checkOf(t, m); len(got.Problems) > 0 || len(got.Warnings) != 1 {
			t.Errorf("after the cure: %+v, want a warning", got)
		}
	})
}

func TestResetTypesAreThoseThatTheBMCAllows(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		for _, c := range []struct {
			allowed string
			a       Action
			want    string
		}{
			{"ForceOn ForceOff ForceRestart", Cycle, "ForceOff ForceOn"},
			{"On ForceOff GracefulRestart", Reset, "ForceOff On"},
			{"On ForceOff PowerCycle", Reset, "PowerCycle"},
			{"On ForceRestart", Cycle, "ForceRestart"},
		} {
			r := bmctest.NewRedfishServer(t, p)
			r.On = true
			r.Allow(strings.Fields(c.allowed)...)
			got := do(t, bmctest.MachineOf(t, r), c.a)
			if sent := strings.Join(r.Resets, " "); got.Error != "" || sent != c.want || r.Booted.Target != "Pxe" {
				t.Errorf("%s with %s: %+v after %q, from %+v; want %q, and PXE", c.a, c.allowed, got, sent, r.Booted, c.want)
			}
		}
	})
}

func TestCycleDoesNotLeaveAMachineOff(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		r.On = true
		r.Allow("On", "ForceOff")
		ctx, cancel := context.WithCancel(t.Context())
		r.Switch = func(bool, redfish.Boot) { cancel() }
		s := NewSwitch("")
		s.poll = 20 * time.Millisecond
		s.Do(ctx, []bmc.Machine{bmctest.MachineOf(t, r)}, Cycle, nil)
		if got := strings.Join(r.Resets, " "); got != "ForceOff On" {
			t.Errorf("the caller has left after the first request, and the BMC got %q", got)
		}

		r.Allow("ForceOff")
		got := do(t, bmctest.MachineOf(t, r), Cycle)
		if got.State != StateOff || !strings.Contains(got.Error, "not on again") {
			t.Errorf("a BMC that refuses On: %+v, want to be told that the machine is off", got)
		}
	})
}

func TestOnlyAnOrderToStayOffStopsACycleHalfway(t *testing.T) {
	for veto, want := range map[error]string{ErrStayOff: "ForceOff", errors.New("aborted"): "ForceOff On"} {
		r := bmctest.NewRedfishServer(t, personality.DGX)
		r.On = true
		r.Allow("On", "ForceOff")
		m, asked := bmctest.MachineOf(t, r), 0
		m.Veto = func() error {
			if asked++; asked == 1 {
				return nil
			}
			return veto
		}
		do(t, m, Cycle)
		if got := strings.Join(r.Resets, " "); got != want {
			t.Errorf("with the veto %q: the BMC got %q, want %q", veto, got, want)
		}
	}
}

func TestBootModeFollowsTheMachine(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		m := bmctest.MachineOf(t, r)
		m.BootMode, m.BootURL = fleet.BootLegacy, "http://10.1.0.1/loader"
		want := redfish.Boot{Enabled: "Once", Target: "Pxe"}
		if p == personality.Supermicro || p == personality.DGX { // for the others it is a setting of the BIOS, or absent
			want.Mode = "Legacy"
		}
		if got := do(t, m, On); got.Error != "" || r.Booted != want {
			t.Errorf("got %+v, booted from %+v; want %+v", got, r.Booted, want)
		}
	})
}

func TestHTTPBootCountsOnlyWithItsURL(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		r.Resources[r.System]["Boot"].(redfish.Object)["HttpBootUri"] = ""
		m := bmctest.MachineOf(t, r)
		m.BootURL = "http://10.1.0.1/loader"
		want := m.BootURL
		if p == personality.XCC || p == personality.OpenBMC { // which do not allow UefiHttp
			want = ""
		}
		if got := do(t, m, On); got.Error != "" || r.Booted.URL != want {
			t.Errorf("got %+v, booted from %+v; want the URL %q", got, r.Booted, want)
		}
		r.DropsURL = true
		if got := do(t, m, Cycle); got.Error != "" || r.Booted.Target != "Pxe" {
			t.Errorf("a BMC that drops the URL: %+v, booted from %+v; want PXE", got, r.Booted)
		}
	})
}

func TestCheckSaysWhatWouldBeUsed(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.NewRedfishServer(t, p)
		got, use := checkOf(t, bmctest.MachineOf(t, r)), wanted(p)
		want := Check{
			Node: "n1", Protocol: "redfish", BMC: got.BMC, State: StateOff,
			System: use.system, Reason: got.Reason, Boot: use.boot, Console: use.console,
			Actions: map[Action]string{
				On: "On", Off: "ForceOff", Soft: "GracefulShutdown", Cycle: use.cycle, Reset: "ForceRestart",
			},
		}
		firmware := r.Resources[r.Manager]["FirmwareVersion"].(string)
		if !reflect.DeepEqual(got, want) || !strings.HasSuffix(got.BMC, firmware) || !strings.Contains(got.Reason, "only") {
			t.Errorf("got %+v,\nwant %+v", got, want)
		}

		r.Allow("On", "ForceOff")
		r.Resources[r.Manager]["FirmwareVersion"] = "1\x1b[2J"
		r.Protocol("IPMI")["ProtocolEnabled"], r.Protocol("SSH")["ProtocolEnabled"] = false, false
		delete(r.Resources[r.System], "SerialConsole")
		got = checkOf(t, bmctest.MachineOf(t, r))
		if len(got.Problems) != 2 || !strings.Contains(got.Problems[0], "GracefulShutdown") ||
			!strings.Contains(got.Problems[1], "IPMI over LAN") || strings.Contains(got.BMC, "\x1b") {
			t.Errorf("got %+v, want the problems of soft and of the console, and no control character", got)
		}
		if got := changes(r); len(got) > 0 || r.Sessions != 0 {
			t.Errorf("the BMC got %q, and has %d open sessions", got, r.Sessions)
		}
	})
}
