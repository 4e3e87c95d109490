package power

import (
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

// wantOverrideWarning switches a machine on, and expects some words in the result, at Started and in the next check.
func wantOverrideWarning(t *testing.T, m bmc.Machine, words string) *Switch {
	t.Helper()
	s, started := NewSwitch(""), ""
	s.poll, s.Started = time.Millisecond, func(_ bmc.Machine, _ time.Time, warning string) { started = warning }
	got := s.Do(t.Context(), []bmc.Machine{m}, On, nil)[0]
	if got.State != StateOn || got.Error != "" || !strings.Contains(got.Warning, words) || started != got.Warning ||
		strings.Contains(got.Warning, m.BMC.Address.String()) {
		t.Errorf("got %+v and %q at the start, want on with a warning of %q", got, started, words)
	}
	check := s.Check(t.Context(), []bmc.Machine{m}, nil)[0]
	if !strings.Contains(strings.Join(check.Warnings, "\n"), words) || !strings.Contains(check.Boot, "warning") {
		t.Errorf("the check gives %+v, want a warning of %q", check, words)
	}
	return s
}

func TestFailedOverrideByRedfishIsAWarning(t *testing.T) {
	refuses := func(r *redfish.Server, _ *bmc.Machine) {
		for at := range r.Resources {
			r.Fail["PATCH "+at] = http.StatusBadRequest
		}
	}
	var tests sync.WaitGroup
	for words, change := range map[string]func(*redfish.Server, *bmc.Machine){
		"failed (400 Bad Request: The request": refuses,
		"not kept it), so the machine":         func(r *redfish.Server, _ *bmc.Machine) { r.DropsOverride = true },
		"cannot be verified (500": func(r *redfish.Server, _ *bmc.Machine) {
			r.Before = func(line string) {
				clear(r.Fail)
				if r.Next.Target != "" && strings.HasPrefix(line, "GET ") {
					r.Fail[line] = http.StatusInternalServerError
				}
			}
		},
	} {
		test := func(t *testing.T, p personality.Name) {
			r := bmctest.NewRedfishServer(t, p)
			m := bmctest.MachineOf(t, r)
			change(r, &m)
			s := wantOverrideWarning(t, m, words)

			clear(r.Fail)
			r.DropsOverride, r.Before = false, nil
			got := s.Do(t.Context(), []bmc.Machine{m}, Reset, nil)[0]
			if check := s.Check(t.Context(), []bmc.Machine{m}, nil)[0]; got.Warning != "" || check.Warnings != nil {
				t.Errorf("once the override works: got %+v and the warnings %q", got, check.Warnings)
			}
		}
		for _, p := range personality.All() { // all at once, since they mostly wait for timers
			tests.Go(func() { t.Run(string(p), func(t *testing.T) { test(t, p) }) })
		}
	}
	tests.Wait()
}

func TestFallbackFromHTTPBootToPXEIsAWarning(t *testing.T) {
	t.Parallel()
	r := bmctest.NewRedfishServer(t, personality.DGX)
	m := bmctest.MachineOf(t, r)
	m.BootURL, r.DropsURL = "http://10.1.0.1/loader", true
	wantOverrideWarning(t, m, "so the machine boots by PXE")
}

func TestFailedOverrideByIPMIIsAWarning(t *testing.T) {
	for words, faults := range map[string]ipmi.Faults{
		"failed (its BMC refuses Set System Boot Options": {
			Always: allCodes{"Set System Boot Options": types.CodeInvalidCommand}},
		"cannot be verified": {Always: allCodes{"Get System Boot Options": types.CodeInvalidCommand}},
		"not kept":           {BootFlags: &types.BootOptionParam_BootFlags{}},
		"but not kept": {BootFlags: &types.BootOptionParam_BootFlags{
			BIOSBootType: types.BIOSBootTypeEFI, BootDeviceSelector: types.BootDeviceSelectorForcePXE}},
	} {
		bmctest.EachVersion(t, func(t *testing.T, b *ipmi.Server, m bmc.Machine) {
			b.SetFaults(faults)
			wantOverrideWarning(t, m, words)
		})
	}
}

func TestMACAddressesThatCannotBeComparedAreAWarning(t *testing.T) {
	r := bmctest.NewRedfishServer(t, personality.IDRAC)
	r.On, r.Fail["GET "+r.System+"/EthernetInterfaces"] = true, http.StatusInternalServerError
	const want = "MAC addresses cannot be read (500"
	if got := do(t, bmctest.MachineOf(t, r), Off); got.State != StateOff || !strings.Contains(got.Warning, want) {
		t.Errorf("got %+v, want off with a warning of %q", got, want)
	}
}

func TestWarningHasNoPassword(t *testing.T) {
	m := bmc.Machine{BMC: fleet.BMC{Password: fleet.Secret("hunter2")}}
	if got := warningOf(m, errors.New("400 Bad Request: not for hunter2")); got != "400 Bad Request: not for ***" {
		t.Errorf("got %q", got)
	}
}
