package power

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	reference "github.com/bougou/go-ipmi/pkg/bmc"
	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
)

func checkByIPMI(t *testing.T, m bmc.Machine) Check {
	return NewSwitch("").Check(t.Context(), []bmc.Machine{m}, nil)[0]
}

func TestCheckByIPMISaysWhatItWouldUse(t *testing.T) {
	personality.Each(t, func(t *testing.T, p personality.Name) {
		b, m := bmctest.NewIPMI(t, p)
		m.BootMode = fleet.BootLegacy
		maker := map[personality.Name]string{
			personality.IDRAC: "Dell", personality.ILO: "HPE", personality.XCC: "Lenovo", personality.DGX: "NVIDIA",
			personality.Supermicro: "Supermicro", personality.OpenBMC: "OpenBMC",
		}[p]
		want := Check{
			Node:     "n1",
			Protocol: "lanplus",
			BMC:      fmt.Sprintf("%s, firmware 2.05, as administrator, cipher suite %d", maker, b.Model.Suites[0]),
			State:    StateOff,
			Actions: map[Action]string{
				On: "power up", Off: "power down", Soft: "soft shutdown", Cycle: "power cycle", Reset: "hard reset",
			},
			Boot:    "PXE once, legacy BIOS",
			Console: "IPMI SOL",
		}
		if got := checkByIPMI(t, m); !reflect.DeepEqual(got, want) {
			t.Errorf("got  %+v\nwant %+v", got, want)
		}
		if got := writes(b); len(got) > 0 || b.Sessions() != 0 {
			t.Errorf("the BMC got %q, and %d sessions are open", got, b.Sessions())
		}
	})
}

func TestCheckByIPMIFindsWhatWouldFail(t *testing.T) {
	as := func(level reference.PrivilegeLevel, console byte) func(*ipmi.Server) {
		return func(b *ipmi.Server) {
			b.SetPrivilege(level)
			bmctest.SetSOLParameter(t, b, 2, console)
		}
	}
	refuses := func(command string) func(*ipmi.Server) {
		return func(b *ipmi.Server) { b.SetFaults(ipmi.Faults{Always: allCodes{command: types.CodeInvalidCommand}}) }
	}
	for what, c := range map[string]struct {
		change           func(*ipmi.Server)
		problem, warning string
	}{
		"an operator":                {as(3, 2), "", "take the console from another user"},
		"a read-only user":           {as(2, 2), "cannot switch the machine", ""},
		"a console for others":       {as(3, 4), "Serial over LAN needs a higher privilege", "the user is operator"},
		"no boot options":            {refuses("Get System Boot Options"), "", "put the network first"},
		"hidden settings of console": {refuses(types.CommandGetSOLConfigParam.Name), "", ""},
		"no console": {func(b *ipmi.Server) {
			bmctest.SetSOLParameter(t, b, 1, 0)
		}, "Serial over LAN disabled; enable it", ""},
		"no console for the user": {func(b *ipmi.Server) {
			_ = b.BMC.Users.Update(2, func(u *reference.User) error { u.SetPayloadAccess(1, false, 2, 0); return nil })
		}, "disabled for the user", ""},
	} {
		t.Run(what, func(t *testing.T) {
			bmctest.EachIPMI(t, func(t *testing.T, b *ipmi.Server, m bmc.Machine) {
				c.change(b)
				got := checkByIPMI(t, m)
				if !hasOnly(got.Problems, c.problem) || !hasOnly(got.Warnings, c.warning) {
					t.Errorf("got %+v, want the problem %q and the warning %q", got, c.problem, c.warning)
				}
				console, err := openConsole(t, m, bmc.ConsoleOptions{})
				if (err == nil) != (got.Console != "") {
					t.Errorf("the check names the console %q, and opening it gives %v", got.Console, err)
				}
				if err == nil {
					_ = console.Close()
				}
				if r := do(t, m, On); (r.Error == "") != (got.Actions[On] != "") {
					t.Errorf("the check names the actions %v, and on gives %+v", got.Actions, r)
				}
			})
		})
	}
}

// hasOnly reports whether there is one text, with some words in it; without words, whether there is none.
func hasOnly(texts []string, words string) bool {
	return len(texts) == min(len(words), 1) && strings.Contains(strings.Join(texts, ""), words)
}

func TestCheckByIPMI15NamesNoConsole(t *testing.T) {
	bmctest.EachDriver(t, func(t *testing.T, _ *ipmi.Server, m bmc.Machine) {
		got := checkByIPMI(t, m)
		if got.Console != "" || len(got.Problems) > 0 || !hasOnly(got.Warnings, "--bmc-driver lanplus") ||
			got.Boot != "PXE once, UEFI (no boot seen yet)" {
			t.Errorf("got %+v", got)
		}
	}, fleet.BMCLAN)
}
