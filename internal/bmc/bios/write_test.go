package bios

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	protocol "github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

func tryWrite(t *testing.T, r *redfish.Server, from, to map[string]string) (needsReboot bool, err error) {
	return Write(t.Context(), bmctest.QuickPacer(), new(RegistryCache), bmctest.MachineOf(t, r), from, to)
}

func writeBIOS(t *testing.T, r *redfish.Server, from, to map[string]string, wantReboot bool) {
	t.Helper()
	got, err := tryWrite(t, r, from, to)
	if err != nil || got != wantReboot || r.Sessions != 0 {
		t.Fatalf("to %v: reboot %t, %v, %d open sessions; want reboot %t", to, got, err, r.Sessions, wantReboot)
	}
}

func TestWriteBIOSMayBeRepeated(t *testing.T) {
	t.Parallel()
	from := map[string]string{redfish.SMT: "Enabled", redfish.Delay: "60", redfish.Prefetch: "true"}
	to := map[string]string{redfish.SMT: "Disabled", redfish.Delay: "90", redfish.Prefetch: "false"}
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.RunningServer(t, p)
		writeBIOS(t, r, from, to, true)
		writeBIOS(t, r, from, to, true)
		if !maps.Equal(r.Pending(), to) || r.BIOS(redfish.SMT) != "Enabled" {
			t.Errorf("pending are %v, and SMT is %s; want %v only after the boot", r.Pending(), r.BIOS(redfish.SMT), to)
		}
		power.NewSwitch("").Do(t.Context(), []bmc.Machine{bmctest.MachineOf(t, r)}, power.Reset, nil)
		writeBIOS(t, r, from, to, false)
		if r.BIOSPatches() != 1 || r.BIOS(redfish.Delay) != "90" {
			t.Errorf("%d writes, and the delay is %s; want one, and 90", r.BIOSPatches(), r.BIOS(redfish.Delay))
		}
	})
}

func TestWriteBIOSUndoesItsOwnPendingSettings(t *testing.T) {
	t.Parallel()
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.RunningServer(t, p)
		writeBIOS(t, r, bmctest.SMT("Enabled"), bmctest.SMT("Disabled"), true)
		writeBIOS(t, r, bmctest.SMT("Disabled"), bmctest.SMT("Enabled"), false)
		if r.Rebooted(); r.BIOS(redfish.SMT) != "Enabled" {
			t.Error("the setting that was undone has been applied")
		}
	})
}

func TestWriteBIOSLeavesALockedSettingToTheBIOS(t *testing.T) {
	t.Parallel()
	settings := func(profile, governor string) map[string]string {
		return map[string]string{redfish.Profile: profile, redfish.Governor: governor}
	}
	performance, balanced := settings("Performance", "Performance"), settings("Balanced", "Balanced")
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r, from := bmctest.RunningServer(t, p), performance
		r.AddGovernor()
		for _, to := range []map[string]string{balanced, settings("Custom", "Mine"), balanced} {
			writeBIOS(t, r, from, to, true)
			writeBIOS(t, r, from, to, true)
			r.Rebooted()
			if from = settings(r.BIOS(redfish.Profile), r.BIOS(redfish.Governor)); !maps.Equal(from, to) {
				t.Fatalf("the machine has %v, want %v", from, to)
			}
		}
		writeBIOS(t, r, balanced, settings("Custom", "Mine"), true)
		_, err := tryWrite(t, r, settings("Custom", "Mine"), balanced)
		if r.Rebooted(); err != nil || r.BIOS(redfish.Profile) != "Balanced" {
			t.Errorf("after a rollback before the boot: %v, with the profile %s", err, r.BIOS(redfish.Profile))
		}
	})
}

func TestWriteBIOSRefuses(t *testing.T) {
	t.Parallel()
	type server = *redfish.Server
	for want, c := range map[string]struct {
		given          func(server)
		name, from, to string
	}{
		"would apply: SysProfile": {
			func(r server) { r.SetPending(redfish.Profile, "Balanced") }, redfish.SMT, "Enabled", "Disabled",
		},
		"would apply: SetupKey": {func(r server) { r.SetPending("SetupKey", "x") }, redfish.SMT, "Enabled", "Disabled"},
		"would apply: AcPwr":    {func(r server) { r.SetPending(redfish.Delay, 70) }, redfish.Delay, "60", "90"},
		`from "50" to "60"`:     {func(server) {}, redfish.Delay, "50", "90"},
		"mean LogicalProc?":     {func(server) {}, "LogicalPorc", "Enabled", "Disabled"},
		`no setting "SetupKey"`: {func(server) {}, "SetupKey", redfish.SetupKey, "x"},
		"Enabled, Disabled":     {func(server) {}, redfish.SMT, "Enabled", "Off"},
		"read-only":             {func(server) {}, redfish.AES, "Enabled", "Disabled"},
		"CpuGovernor is locked at Performance while SysProfile is Performance": {
			server.AddGovernor, redfish.Governor, "Performance", "Mine",
		},
		"want true or false": {
			func(r server) { delete(r.Resources, redfish.RegistryPath) }, redfish.Prefetch, "true", "no",
		},
		"offers no BIOS settings": {
			func(r server) { delete(r.Resources[r.System], "Bios") }, redfish.SMT, "Enabled", "Disabled",
		},
		"rejects them (403": {
			func(r server) { r.Fail["PATCH "+r.System+"/Bios/Settings"] = http.StatusForbidden },
			redfish.SMT, "Enabled", "Disabled",
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			r := bmctest.RunningServer(t, personality.IDRAC)
			c.given(r)
			before := r.Pending()
			from, to := map[string]string{c.name: c.from}, map[string]string{c.name: c.to}
			_, err := tryWrite(t, r, from, to)
			if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want a refusal", err)
			}
			if r.BIOSPatches() > 0 || !maps.Equal(r.Pending(), before) {
				t.Errorf("%d writes, and pending are %v; want none, and %v", r.BIOSPatches(), r.Pending(), before)
			}
		})
	}
}

func TestWriteBIOSKeepsAJobThatItDoesNotUndo(t *testing.T) {
	t.Parallel()
	r := bmctest.RunningServer(t, personality.IDRAC)
	r.SetPending(redfish.SMT, "Disabled")
	from, to := bmctest.SMT("Enabled"), bmctest.SMT("Disabled")
	from[redfish.Delay], to[redfish.Delay] = "60", "90"
	_, err := tryWrite(t, r, from, to)
	if !errors.Is(err, ErrRefused) || !maps.Equal(r.Pending(), bmctest.SMT("Disabled")) {
		t.Errorf("got %v with %v pending, want a refusal that leaves the job", err, r.Pending())
	}
}

func TestWriteBIOSSchedulesSettingsThatLackAJob(t *testing.T) {
	t.Parallel()
	r := bmctest.RunningServer(t, personality.IDRAC)
	b, err := protocol.Open(t.Context(), bmctest.MachineOf(t, r), false)
	if err != nil {
		t.Fatal(err)
	}
	err = b.Patch(t.Context(), r.System+"/Bios/Settings", "", redfish.Object{"Attributes": bmctest.SMT("Disabled")})
	if b.Close(); err != nil {
		t.Fatal(err)
	}
	writeBIOS(t, r, bmctest.SMT("Enabled"), bmctest.SMT("Disabled"), true)
	if r.Rebooted(); r.BIOS(redfish.SMT) != "Disabled" {
		t.Error("the setting was not applied")
	}
}

func TestWriteBIOSTriesWithoutIfMatch(t *testing.T) {
	t.Parallel()
	r := bmctest.RunningServer(t, personality.XCC)
	r.RejectsIfMatch = true
	written, err := tryWrite(t, r, bmctest.SMT("Enabled"), bmctest.SMT("Disabled"))
	if r.Rebooted(); !written || err != nil || r.BIOS(redfish.SMT) != "Disabled" {
		t.Errorf("got %t, %v, and the setting is %s", written, err, r.BIOS(redfish.SMT))
	}
}

func TestWriteBIOSAfterAFailedRequest(t *testing.T) {
	t.Parallel()
	for status, wantWritten := range map[int]bool{412: true, 503: true, 500: false} {
		r := bmctest.RunningServer(t, personality.DGX)
		patch := "PATCH " + r.System + "/Bios/SD"
		r.Fail[patch] = status
		r.Before = func(string) {
			if bmctest.CountRequests(r, patch) > 1 {
				delete(r.Fail, patch)
			}
		}
		written, err := tryWrite(t, r, bmctest.SMT("Enabled"), bmctest.SMT("Disabled"))
		if written != wantWritten || err == nil != wantWritten || errors.Is(err, ErrRefused) {
			t.Errorf("after %d: %t, %v; want %t, and no refusal", status, written, err, wantWritten)
		}
	}
}

func TestRegistryCheck(t *testing.T) {
	t.Parallel()
	r := Registry{
		"Mode":  {Type: "Enumeration", Values: []string{"On", "Off"}},
		"Count": {Type: "Integer", Min: new(int64(1)), Max: new(int64(9))},
		"Label": {Type: "String", Max: new(int64(2))},
		"Flag":  {Type: "Boolean"},
	}
	for given, want := range map[string]string{
		"Mode=On": "<nil>", "Count=9": "<nil>", "Label=éé": "<nil>", "Flag=false": "<nil>",
		"Mode=on":   "want one of On, Off",
		"Count=10":  "want a decimal integer from 1 up to 9",
		"Count=01":  "want a decimal integer from 1 up to 9",
		"Label=abc": "want a text with a length up to 2",
		"Flag=1":    "want true or false",
		"mode=On":   "did you mean Mode?",
		"Other=On":  "remove it from the baseline",
	} {
		name, value, _ := strings.Cut(given, "=")
		if got := fmt.Sprint(r.Check(name, value)); !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %s, want %s", given, got, want)
		}
		if err := Registry(nil).Check(name, value); err != nil {
			t.Errorf("%s without a registry: %v", given, err)
		}
	}
}
