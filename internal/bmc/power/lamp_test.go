package power

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	protocol "github.com/samara-hpc/samara/internal/bmc/ipmi"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

func TestIPMISwitchesTheLamp(t *testing.T) {
	const command = "Chassis Identify"
	bmctest.EachVersion(t, func(t *testing.T, b *ipmi.Server, m bmc.Machine) {
		for name, c := range map[string]struct {
			a             Action
			codes         []types.CompletionCode
			state         State
			sent, warning string
		}{
			"on":  {a: Identify, state: StateLampOn, sent: "ff 01"},
			"off": {a: IdentifyOff, state: StateLampOff, sent: "00"},
			"on, without force": {Identify, []types.CompletionCode{0xc7}, StateLampOn, "ff",
				"its BMC cannot keep the lamp on, so it goes off after 255 seconds"},
			"on, after a busy BMC": {Identify, slices.Repeat([]types.CompletionCode{types.CodeNodeBusy}, protocol.Tries),
				StateLampOn, "ff 01", ""},
		} {
			b.SetFaults(ipmi.Faults{Codes: nextCodes{command: c.codes}})
			got, want := do(t, m, c.a), Result{Node: "n1", State: c.state, Warning: c.warning}
			if sent := writes(b); got != want || !slices.Equal(sent, []string{command + ": " + c.sent}) {
				t.Errorf("%s: got %+v after %q, want %+v after %s", name, got, sent, want, c.sent)
			}
		}
		b.SetFaults(ipmi.Faults{Always: allCodes{command: 0xc1}})
		if got := do(t, m, Identify); !strings.Contains(got.Error, "refuses "+command) || got.State != "" {
			t.Errorf("without the command: %+v", got)
		}
	})
}

func TestRedfishSwitchesTheLamp(t *testing.T) {
	for _, p := range personality.All() {
		t.Run(string(p), func(t *testing.T) {
			r := bmctest.NewRedfishServer(t, p)
			for _, step := range []struct {
				a     Action
				state State
			}{{Identify, StateLampOn}, {Identify, StateLampOn}, {IdentifyOff, StateLampOff}} {
				got := do(t, bmctest.MachineOf(t, r), step.a)
				if got != (Result{Node: "n1", State: step.state}) || r.Lamp != (step.a == Identify) {
					t.Errorf("%s: got %+v, and the lamp is on: %t", step.a, got, r.Lamp)
				}
			}
			if r.Sessions != 0 || len(r.Resets) > 0 {
				t.Errorf("%d sessions are open, after the resets %q", r.Sessions, r.Resets)
			}
		})
	}
}

func TestLampThatIsNotSwitchedIsAnError(t *testing.T) {
	for want, spoil := range map[string]func(*redfish.Server, *bmc.Machine){
		"the lamp has not changed": func(r *redfish.Server, _ *bmc.Machine) { r.Lies = true },
		"403 Forbidden": func(r *redfish.Server, _ *bmc.Machine) {
			r.Fail["PATCH "+r.Chassis] = http.StatusForbidden
		},
		"it shows none":         func(r *redfish.Server, _ *bmc.Machine) { delete(r.Resources[r.System], "Links") },
		"belongs to another":    func(_ *redfish.Server, m *bmc.Machine) { m.MACs = []fleet.MAC{{2, 0, 0, 0, 0, 9}} },
		"needs a BMC with IPMI": func(_ *redfish.Server, m *bmc.Machine) { m.BMC.Driver = fleet.BMCWakeOnLAN },
	} {
		r := bmctest.NewRedfishServer(t, personality.XCC)
		m := bmctest.MachineOf(t, r)
		spoil(r, &m)
		if got := do(t, m, Identify); !strings.Contains(got.Error, want) || got.State != "" || r.Lamp {
			t.Errorf("got %+v, want the error %q and a dark lamp", got, want)
		}
	}
}
