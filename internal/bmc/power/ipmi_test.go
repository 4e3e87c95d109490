package power

import (
	"slices"
	"strings"
	"testing"

	reference "github.com/bougou/go-ipmi/pkg/bmc"
	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
)

type (
	nextCodes = map[string][]types.CompletionCode
	allCodes  = map[string]types.CompletionCode
)

// writes returns the requests since the last call that change something in the machine or the BMC.
func writes(b *ipmi.Server) []string {
	return slices.DeleteFunc(b.Requests(), func(r string) bool {
		command, _, _ := strings.Cut(r, ":")
		return strings.HasPrefix(command, "Get ") || strings.Contains(command, "Session")
	})
}

const (
	clearMark = "Set System Boot Options: 04 01 01"
	pxeByUEFI = "Set System Boot Options: 05 a0 04 00 00 00"
	pxeByBIOS = "Set System Boot Options: 05 80 04 00 00 00"
)

func TestIPMISendsWhatEachActionNeeds(t *testing.T) {
	bmctest.EachVersion(t, func(t *testing.T, b *ipmi.Server, m bmc.Machine) {
		for _, step := range []struct {
			a     Action
			mode  fleet.BootMode
			state State
			want  []string
		}{
			{Status, "", StateOff, nil},
			{On, "", StateOn, []string{clearMark, pxeByUEFI, "Chassis Control: 01"}},
			{On, "", StateOn, nil},
			{Cycle, fleet.BootLegacy, StateOn, []string{clearMark, pxeByBIOS, "Chassis Control: 02"}},
			{Reset, fleet.BootUEFI, StateOn, []string{clearMark, pxeByUEFI, "Chassis Control: 03"}},
			{Off, "", StateOff, []string{"Chassis Control: 00"}},
			{Cycle, fleet.BootLegacy, StateOn, []string{clearMark, pxeByBIOS, "Chassis Control: 01"}},
			{Soft, "", StateOff, []string{"Chassis Control: 05"}},
		} {
			m.BootMode = step.mode
			if got := do(t, m, step.a); got != (Result{Node: "n1", State: step.state}) {
				t.Fatalf("%s: %+v, want %s", step.a, got, step.state)
			}
			if got := writes(b); !slices.Equal(got, step.want) || b.Sessions() != 0 {
				t.Errorf("%s: the BMC got %q, want %q; %d sessions are open", step.a, got, step.want, b.Sessions())
			}
		}
	})
}

func TestIPMICyclesAMachineThatHasJustGoneOff(t *testing.T) {
	bmctest.EachVersion(t, func(t *testing.T, _ *ipmi.Server, m bmc.Machine) {
		i, err := NewSwitch("").connect(t.Context(), m, Cycle)
		if err != nil {
			t.Fatal(err)
		}
		defer i.Close()
		err = i.act(t.Context(), Cycle, true)
		if state, _ := i.state(t.Context()); err != nil || state != StateOn {
			t.Errorf("the machine is %s, want on; %v", state, err)
		}
	})
}

func TestIPMISwitchesOffAndOnWithoutAPowerCycle(t *testing.T) {
	bmctest.EachVersion(t, func(t *testing.T, b *ipmi.Server, m bmc.Machine) {
		do(t, m, On)
		b.Requests()
		b.SetFaults(ipmi.Faults{Codes: nextCodes{"Chassis Control": {types.CodeRequestDataFieldInvalid}}})
		want := []string{clearMark, pxeByUEFI, "Chassis Control: 00", clearMark, pxeByUEFI, "Chassis Control: 01"}
		if r, got := do(t, m, Cycle), writes(b); r != (Result{Node: "n1", State: StateOn}) || !slices.Equal(got, want) {
			t.Errorf("got %+v after %q, want on after %q", r, got, want)
		}
	})
}

func TestIPMIOvercomesFaults(t *testing.T) {
	busy := []types.CompletionCode{types.CodeNodeBusy, types.CodeCannotProvideResponseBMCInitialize, types.CodeNodeBusy}
	all := []string{clearMark, pxeByUEFI, "Chassis Control: 01"}
	for what, c := range map[string]struct {
		faults ipmi.Faults
		want   []string
	}{
		"no room for a session": {ipmi.Faults{
			Logins: []types.RmcpStatusCode{types.RmcpStatusCodeNoResToCreateSess},
			Codes:  nextCodes{"Activate Session": {types.CodeActivateSessionNoSlotAvailable}},
		}, all},
		"busy at the login": {ipmi.Faults{Codes: nextCodes{"Set Session Privilege Level": busy[:1]}}, all},
		"busy at commands": {ipmi.Faults{
			Codes: nextCodes{"Get Chassis Status": {types.CodeProcessTimeout}, "Chassis Control": busy[:2]},
		}, all},
		"busy for long at the override": {ipmi.Faults{
			Codes: nextCodes{"Set System Boot Options": slices.Concat(busy, busy)},
		}, all},
		"no mark": {ipmi.Faults{Codes: nextCodes{"Set System Boot Options": {0x80}}}, all[1:]},
		"the name refused for administrator": {ipmi.Faults{
			Logins: []types.RmcpStatusCode{types.RmcpStatusCodeUnauthorizedName},
		}, all},
		"packets twice":   {ipmi.Faults{Twice: true}, all},
		"damaged packets": {ipmi.Faults{Garbage: true}, all},
	} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			bmctest.EachVersion(t, func(t *testing.T, b *ipmi.Server, m bmc.Machine) {
				b.SetFaults(c.faults)
				if got := do(t, m, On); got != (Result{Node: "n1", State: StateOn}) {
					t.Errorf("got %+v, want on", got)
				}
				if got := writes(b); !slices.Equal(got, c.want) || b.Sessions() != 0 {
					t.Errorf("the BMC got %q, want %q; %d sessions are open", got, c.want, b.Sessions())
				}
			})
		})
	}
}

func TestIPMIUsesThePrivilegeThatTheUserHas(t *testing.T) {
	bmctest.EachVersion(t, func(t *testing.T, b *ipmi.Server, m bmc.Machine) {
		for _, step := range []struct {
			level reference.PrivilegeLevel
			a     Action
			state State
			want  string
		}{
			{reference.PrivilegeLevelOperator, On, StateOn, ""},
			{reference.PrivilegeLevelUser, Status, StateOn, ""},
			{reference.PrivilegeLevelUser, Off, StateOn, "the user is read-only, and needs a higher privilege"},
			{reference.PrivilegeLevelNoAccess, Status, "", "enable the user in the BMC"},
		} {
			b.SetPrivilege(step.level)
			got := do(t, m, step.a)
			if got.State != step.state || !strings.Contains(got.Error, step.want) || (got.Error == "") != (step.want == "") {
				t.Errorf("%s at level %d: %+v, want %q and the error %q", step.a, step.level, got, step.state, step.want)
			}
			if b.Sessions() != 0 {
				t.Errorf("%s at level %d: %d sessions are open", step.a, step.level, b.Sessions())
			}
		}
	})
}

func TestIPMITriesAWrongPasswordOnce(t *testing.T) {
	bmctest.EachVersion(t, func(t *testing.T, b *ipmi.Server, good bmc.Machine) {
		password, user := good, good
		password.BMC.Password, user.BMC.User = []byte("wrong"), "nobody"
		for what, m := range map[string]bmc.Machine{"password": password, "user": user} {
			before := b.Logins()
			if got := do(t, m, Status); !strings.Contains(got.Error, "--bmc-password") || b.Logins() > before+1 {
				t.Errorf("a wrong %s: %+v after %d logins, want it rejected at the first", what, got, b.Logins()-before)
			}
		}
	})
}

func TestIPMIErrorsDoNotBlameThePassword(t *testing.T) {
	const illegal = types.RmcpStatusCodeIllegalParameter
	for what, c := range map[string]struct {
		change func(*ipmi.Server, *bmc.Machine)
		want   string
	}{
		"only weak cipher suites": {func(b *ipmi.Server, _ *bmc.Machine) {
			b.BMC.SetCipherSuites([]types.CipherSuiteID{types.CipherSuiteID1})
		}, "enable cipher suite 17 or 3 in the BMC"},
		"another status in RAKP 2": {func(b *ipmi.Server, _ *bmc.Machine) {
			b.SetFaults(ipmi.Faults{Logins: []types.RmcpStatusCode{illegal, illegal}})
		}, "status 0x12"},
		"a refused command": {func(b *ipmi.Server, _ *bmc.Machine) {
			b.SetFaults(ipmi.Faults{Always: allCodes{"Get Chassis Status": types.CodeInvalidCommand}})
		}, "refuses Get Chassis Status with code 0xc1"},
		"IPMI switched off": {func(b *ipmi.Server, _ *bmc.Machine) { b.Close() }, "that IPMI over LAN is enabled"},
		"no IPMI 2.0": {func(b *ipmi.Server, _ *bmc.Machine) {
			b.SetFaults(ipmi.Faults{Only15: true})
		}, "has no IPMI 2.0; samara node set n1 --bmc-driver lan"},
		"no IPMI 1.5": {func(b *ipmi.Server, m *bmc.Machine) {
			reference.WithV15Disabled()(b.BMC)
			m.BMC.Driver = fleet.BMCLAN
		}, "samara node set n1 --bmc-driver lanplus"},
	} {
		t.Run(what, func(t *testing.T) {
			bmctest.EachIPMI(t, func(t *testing.T, b *ipmi.Server, m bmc.Machine) {
				c.change(b, &m)
				if got := do(t, m, Status); !strings.Contains(got.Error, c.want) || strings.Contains(got.Error, "password") {
					t.Errorf("got %+v, want an error with %q", got, c.want)
				}
			})
		})
	}
}
