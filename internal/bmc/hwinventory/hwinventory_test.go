package hwinventory

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

func readHardware(t *testing.T, r *redfish.Server, scope Scope) Hardware {
	t.Helper()
	h, err := Read(t.Context(), bmctest.QuickPacer(), new(bios.RegistryCache), bmctest.MachineOf(t, r), scope)
	if err != nil || r.Sessions != 0 {
		t.Fatalf("%v, with %d open sessions", err, r.Sessions)
	}
	return h
}

func partsOf(h Hardware, kind fleet.PartKind) []fleet.Part {
	return slices.DeleteFunc(slices.Clone(h.Parts), func(p fleet.Part) bool { return p.Kind != kind })
}

func TestHardwareOfEachVendor(t *testing.T) {
	t.Parallel()
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.RunningServer(t, p)
		r.RemoveDIMM(2)
		r.SetSerial("SN42")
		r.SetModel("Model 2")
		r.SetFirmware("bmc", "9.9")
		h := readHardware(t, r, Everything)
		var got []string
		for _, p := range h.Parts {
			if p.Kind != fleet.PartBoard { // only some vendors have it
				fields := []string{string(p.Kind), p.FirmwareName(), p.Serial, p.Firmware, p.Size, p.Link}
				got = append(got, strings.Join(fields, "|"))
			}
		}
		want := []string{
			"system|Model 2|SN42|||",
			"bios|bios||2.3.5||",
			"bmc|bmc||9.9||",
			"cpu|microcode||0xd00037b|32 cores, 64 threads|",
			"cpu|microcode||0xd00037b|32 cores, 64 threads|",
			"dimm|M64|DIMM0001||64 GiB|4800 MT/s",
			"dimm|M64|DIMM0003||64 GiB|4800 MT/s",
			"dimm|M64|DIMM0004||64 GiB|4800 MT/s",
			"gpu|Example GPU|GPU10001|96.00||x16",
			"gpu|Example GPU|GPU20001|96.00||x16",
			"adapter|Example NIC|NIC00001|28.37||x8 of x16",
			"disk|Example SSD|DISK0001|2.1.3|1.9 TB|",
			"firmware|System CPLD||1.0.5||",
		}
		if !slices.Equal(got, want) {
			t.Errorf("parts:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		if len(h.UnreadKinds)+len(h.Pending) > 0 || h.UnreadSettings || h.Off || h.Failure != "" {
			t.Errorf("got %+v, want all read and nothing pending", h)
		}
		r.NoQueries = true
		if again := readHardware(t, r, Everything); !slices.Equal(again.Parts, h.Parts) {
			t.Errorf("if $expand is ignored, the parts are %v, want %v", again.Parts, h.Parts)
		}
	})
}

func TestHardwareHasBIOSSettingsWithoutSecrets(t *testing.T) {
	t.Parallel()
	personality.Each(t, func(t *testing.T, p personality.Name) {
		r := bmctest.RunningServer(t, p)
		r.SetPending(redfish.Delay, 90)
		r.SetPending(redfish.SMT, "Enabled") // as it is
		r.SetPending("SetupKey", "open barley")
		h := readHardware(t, r, BIOSOnly)
		settings := map[string]string{
			redfish.SMT: "Enabled", redfish.Profile: "Performance", redfish.Delay: "60", redfish.Prefetch: "true",
			redfish.AES: "Enabled", "BootMode": "Uefi", "PxeDev1EnDis": "Enabled", "SecureBoot": "Disabled",
			"TpmSecurity": "Enabled",
		}
		pending := map[string]string{redfish.Delay: "90", "SetupKey": "(hidden)"}
		if !maps.Equal(h.Settings, settings) || !maps.Equal(h.Pending, pending) || len(h.Registry) != len(settings)+1 {
			t.Errorf("got %+v, want the settings %v, each in the registry, and pending %v", h, settings, pending)
		}
		if got := h.Registry.Passwords(); !slices.Equal(got, []string{"SetupKey"}) {
			t.Errorf("the registry has the passwords %q, want SetupKey", got)
		}
		if got := h.Registry[redfish.SMT].Values; !slices.Equal(got, []string{"Enabled", "Disabled"}) {
			t.Errorf("the registry allows %q for SMT", got)
		}
		if !slices.Equal(h.UnreadKinds, fleet.PartKinds()) || bmctest.CountRequests(r, "/Memory") > 0 {
			t.Errorf("unread are %v after %q, want all kinds", h.UnreadKinds, r.Requests)
		}
	})
}

func TestHardwareTellsErrorsFromAbsence(t *testing.T) {
	t.Parallel()
	fail := func(path string, status int) func(*redfish.Server) {
		return func(r *redfish.Server) { r.Fail["GET "+strings.Replace(path, "~", r.System, 1)] = status }
	}
	empty := func(r *redfish.Server, name string) { r.Put(r.System+name, redfish.Object{}) }
	const learned = "[cpu dimm gpu adapter disk firmware]"
	for name, c := range map[string]struct {
		given            func(*redfish.Server)
		kinds            string
		settings, failed bool
	}{
		"no storage":          {fail("~/Storage", 404), "[]", false, false},
		"no BIOS":             {fail("~/Bios", 404), "[]", false, false},
		"no registry":         {fail("/redfish/v1/Registries", 404), "[]", false, false},
		"no settings object":  {fail("~/Bios/Settings", 404), "[]", false, false},
		"a drive is missing":  {fail("~/Storage/1/Drives/Bay.0", 404), "[adapter disk]", false, true},
		"memory is busy":      {fail("~/Memory", 503), "[dimm]", false, true},
		"the registry fails":  {fail(redfish.RegistryPath, 500), "[]", true, true},
		"pending is unknown":  {fail("~/Bios/Settings", 500), "[]", true, true},
		"no attributes":       {func(r *redfish.Server) { empty(r, "/Bios") }, "[]", false, false},
		"no memory while on":  {func(r *redfish.Server) { empty(r, "/Memory") }, "[dimm]", false, true},
		"off":                 {func(r *redfish.Server) { r.On = false }, "[]", false, false},
		"off, and lists less": {func(r *redfish.Server) { r.On = false; empty(r, "/Storage") }, "[disk]", false, false},
		"in POST": {func(r *redfish.Server) {
			r.Resources[r.System]["Oem"] = redfish.Object{"Hpe": redfish.Object{"PostState": "InPost"}}
		}, learned, false, true},
		"goes off meanwhile": {func(r *redfish.Server) {
			r.Before = func(line string) { r.On = r.On && !strings.HasSuffix(line, "/Memory") }
		}, learned, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := bmctest.RunningServer(t, personality.IDRAC)
			c.given(r)
			h := readHardware(t, r, Everything)
			if fmt.Sprint(h.UnreadKinds) != c.kinds || h.UnreadSettings != c.settings || h.Failure != "" != c.failed {
				t.Errorf("unread: %v, settings %t, failure %q; want %s, %t, and a failure %t",
					h.UnreadKinds, h.UnreadSettings, h.Failure, c.kinds, c.settings, c.failed)
			}
			isUnread := func(p fleet.Part) bool { return slices.Contains(h.UnreadKinds, p.Kind) }
			if slices.ContainsFunc(h.Parts, isUnread) || h.UnreadSettings && len(h.Settings) > 0 {
				t.Errorf("%+v has what it calls unread", h)
			}
		})
	}
}

func TestHardwareTellsWhatIsWithheldFromWhatFails(t *testing.T) {
	t.Parallel()
	const firmware = "/redfish/v1/UpdateService/FirmwareInventory"
	const (
		none     = "unread false, withheld false"
		withheld = "unread true, withheld true"
		failed   = "unread true, withheld false"
	)
	empty, next := redfish.Object{}, redfish.Object{"SettingsObject": redfish.Link("/next")}
	for name, c := range map[string]struct {
		bios redfish.Object // in place of the usual resource
		off  bool
		fail map[string]int
		want string
	}{
		"upstream OpenBMC":         {bios: empty, want: none},
		"upstream OpenBMC, off":    {bios: empty, off: true, want: none},
		"an empty list":            {bios: redfish.Object{"Attributes": empty}, want: none},
		"an empty list, off":       {bios: redfish.Object{"Attributes": empty}, off: true, want: withheld},
		"only a settings object":   {bios: redfish.Object{"@Redfish.Settings": next}, want: withheld},
		"no license":               {fail: map[string]int{"~/Bios": 403, firmware: 403}, want: withheld},
		"not implemented":          {fail: map[string]int{"~/Bios": 501}, want: withheld},
		"no pending settings":      {fail: map[string]int{"~/Bios/SD": 403}, want: withheld},
		"no registry":              {fail: map[string]int{redfish.RegistryPath: 405}, want: withheld},
		"only no firmware":         {fail: map[string]int{firmware: 403}, want: "unread false, withheld true"},
		"an internal error":        {fail: map[string]int{"~/Bios": 500}, want: failed},
		"no license, and an error": {fail: map[string]int{"~/Bios": 403, firmware: 403, "~/Memory": 500}, want: failed},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := bmctest.RunningServer(t, personality.Supermicro)
			r.On = !c.off
			if c.bios != nil {
				r.Put(r.System+"/Bios", maps.Clone(c.bios))
			}
			for path, status := range c.fail {
				r.Fail["GET "+strings.Replace(path, "~", r.System, 1)] = status
			}
			h := readHardware(t, r, Everything)
			got := fmt.Sprintf("unread %t, withheld %t", h.UnreadSettings, h.Withheld)
			if got != c.want || (h.Failure == "") != (c.want == none) {
				t.Errorf("got %s with the failure %q, want %s", got, h.Failure, c.want)
			}
		})
	}
}

func TestHardwareIsNotReadFromAWrongBMC(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*bmc.Machine){
		"belongs to another machine": func(m *bmc.Machine) { m.MACs = []fleet.MAC{{2, 0, 0, 0, 0, 9}} },
		"only Redfish has":           func(m *bmc.Machine) { m.BMC.Driver = fleet.BMCLAN },
		bmc.ErrRejected.Error():      func(m *bmc.Machine) { m.BMC.Password = fleet.Secret("wrong") },
	} {
		r := bmctest.RunningServer(t, personality.IDRAC)
		m, s := bmctest.MachineOf(t, r), bmctest.QuickPacer()
		change(&m)
		_, readErr := Read(t.Context(), s, new(bios.RegistryCache), m, Everything)
		_, writeErr := bios.Write(t.Context(), s, new(bios.RegistryCache), m, bmctest.SMT("Enabled"), bmctest.SMT("Disabled"))
		if strings.Count(fmt.Sprint(readErr, writeErr), want) != 2 || bmctest.CountRequests(r, "/Bios")+r.Sessions > 0 {
			t.Errorf("got %v and %v after %q, want %q", readErr, writeErr, r.Requests, want)
		}
	}
}

func TestAForbiddenBIOSIsNoWrongPassword(t *testing.T) {
	t.Parallel()
	r := bmctest.RunningServer(t, personality.Supermicro)
	r.Fail["GET "+r.System+"/Bios"] = http.StatusForbidden
	_, err := Read(t.Context(), bmctest.QuickPacer(), new(bios.RegistryCache), bmctest.MachineOf(t, r), BIOSOnly)
	if errors.Is(err, bmc.ErrRejected) || !strings.Contains(fmt.Sprint(err), "license") {
		t.Errorf("got %v, want advice on the license", err)
	}
}

func TestHardwareLeavesAFailingBMCAlone(t *testing.T) {
	t.Parallel()
	const requests, tries = 3, 3
	r, failed := bmctest.RunningServer(t, personality.XCC), 0
	r.Before = func(line string) {
		if strings.HasPrefix(line, "GET") && (failed > 0 || strings.HasSuffix(line, "/Processors")) {
			failed++
			r.Fail[line] = http.StatusServiceUnavailable
		}
	}
	h := readHardware(t, r, Everything)
	if got := fmt.Sprint(h.UnreadKinds); failed != requests*tries || got != "[cpu dimm gpu adapter disk]" {
		t.Errorf("%d requests have failed, and %s are unread", failed, got)
	}
}

func TestHardwareGivesUpOnARequestThatHangs(t *testing.T) {
	t.Parallel()
	r, s := bmctest.RunningServer(t, personality.XCC), bmctest.QuickPacer()
	r.Hangs, s.AnswerTimeout = true, 50*time.Millisecond
	_, err := Read(t.Context(), s, new(bios.RegistryCache), bmctest.MachineOf(t, r), Everything)
	if !strings.Contains(fmt.Sprint(err), "no answer within 50ms") {
		t.Errorf("got %v, want no answer", err)
	}
}

func TestHardwareLogsOutWhenItIsCanceled(t *testing.T) {
	t.Parallel()
	r := bmctest.RunningServer(t, personality.XCC)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	r.Before = func(line string) {
		if strings.HasSuffix(line, "/Memory") {
			cancel()
		}
	}
	h, _ := Read(ctx, bmctest.QuickPacer(), new(bios.RegistryCache), bmctest.MachineOf(t, r), Everything)
	if r.Sessions != 0 || !slices.Contains(h.UnreadKinds, fleet.PartDisk) {
		t.Errorf("%d sessions are open, and %v are unread; want none, and the disks", r.Sessions, h.UnreadKinds)
	}
}

func TestHardwareIsReadByOneRequestAndOneSessionAtATime(t *testing.T) {
	t.Parallel()
	r, s := bmctest.RunningServer(t, personality.ILO), bmctest.QuickPacer()
	m, sessions := bmctest.MachineOf(t, r), 0
	r.Before = func(string) { sessions = max(sessions, r.Sessions) }
	var wait sync.WaitGroup
	for range 4 {
		wait.Go(func() {
			if h, err := Read(t.Context(), s, new(bios.RegistryCache), m, Everything); err != nil || h.Failure != "" {
				t.Error(err, h.Failure)
			}
		})
	}
	wait.Wait()
	if r.MostAtOnce() != 1 || sessions != 1 {
		t.Errorf("%d requests and %d sessions at a time, want one", r.MostAtOnce(), sessions)
	}
}

func TestEqualMachinesShareOneReadingOfTheRegistry(t *testing.T) {
	t.Parallel()
	s, total := bmctest.QuickPacer(), 0
	var registries bios.RegistryCache
	servers := make([]*redfish.Server, 5)
	for i := range servers {
		servers[i] = bmctest.RunningServer(t, personality.ILO)
	}
	servers[0].SetFirmware("bios", "2.1.7")
	servers[1].SetBIOS("Slot7Bifurcation", "Auto")
	var wait sync.WaitGroup
	for i, r := range servers {
		m := bmctest.MachineOf(t, r)
		for range i {
			m.BMC.Address = m.BMC.Address.Next()
		}
		wait.Go(func() {
			h, err := Read(t.Context(), s, &registries, m, BIOSOnly)
			if err != nil || len(h.Registry) != len(h.Settings)+len(h.Registry.Passwords()) {
				t.Errorf("got %+v, %v", h, err)
			}
		})
	}
	wait.Wait()
	for _, r := range servers {
		total += bmctest.CountRequests(r, redfish.RegistryPath)
	}
	if total != 3 {
		t.Errorf("the registry was read %d times for three kinds of machines", total)
	}
}

func TestFirmwareIsNamedAlikeOnEqualMachines(t *testing.T) {
	t.Parallel()
	r := bmctest.RunningServer(t, personality.IDRAC)
	want := []string{"CPLD.Embedded.1=System CPLD"}
	for _, c := range []struct{ id, name, want string }{
		{"Installed-0-24.40__NIC.Slot.5-1", "Adapter 25Gb - B8:3F:D2:00:00:01", "NIC.Slot.5-1=Adapter 25Gb"},
		{"Installed-0-20.31__IB.Slot.7-1", "Adapter - 0C:42:A1:03:00:00:00:01", "IB.Slot.7-1=Adapter"},
		{"Installed-1-4.0.1__Module.1", "Service Module v4.0.1, A00", "Module.1=Service Module"},
		{"Installed-2-4301A__Diag.1", "Diagnostics, version 4301, 4301A", "Diag.1=Diagnostics"},
		{"HGX_FW_GPU_0", "Software Inventory", "HGX_FW_GPU_0=HGX_FW_GPU_0"},
		{"Slot_3.1", "Firmware:DEVICE-Software Bundle", "Slot_3.1=Slot_3.1"},
		{"6", "Power Supply", "Power Supply=Power Supply"},
		{"7", "Power Supply", "Power Supply #2=Power Supply"},
	} {
		r.Add("/redfish/v1/UpdateService/FirmwareInventory", c.id, redfish.Object{"Name": c.name, "Version": "1"})
		want = append(want, c.want)
	}
	var got []string
	for _, p := range partsOf(readHardware(t, r, Everything), fleet.PartFirmware) {
		got = append(got, p.Slot+"="+p.Model)
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHardwareIsBounded(t *testing.T) {
	t.Parallel()
	r := bmctest.RunningServer(t, personality.XCC)
	for i := range fleet.MaxParts - 10 {
		r.SetFirmware(fmt.Sprint(i, strings.Repeat("é", 100)), "1\x1b[2J")
	}
	h := readHardware(t, r, Everything)
	for _, p := range h.Parts {
		text := p.Model + p.Firmware
		if len(p.Model) > fleet.MaxPartText || len(text) > fleet.MaxBaselineText || phrase.Printable(text, -1) != text {
			t.Fatalf("got %q", p)
		}
	}
	if len(h.Parts) > fleet.MaxParts || !slices.Contains(h.UnreadKinds, fleet.PartDisk) {
		t.Errorf("got %d parts, and %v are unread; want the disks among those", len(h.Parts), h.UnreadKinds)
	}
}

func TestWriteBIOSLeavesADroppedSettingToTheReadBack(t *testing.T) {
	t.Parallel()
	r := bmctest.RunningServer(t, personality.XCC)
	r.DropSetting(redfish.SMT)
	from, to := bmctest.SMT("Enabled"), bmctest.SMT("Disabled")
	m := bmctest.MachineOf(t, r)
	needsReboot, err := bios.Write(t.Context(), bmctest.QuickPacer(), new(bios.RegistryCache), m, from, to)
	if !needsReboot || err != nil || r.Sessions != 0 {
		t.Fatalf("got %t, %v, with %d open sessions; want a reboot", needsReboot, err, r.Sessions)
	}
	r.Rebooted()
	if h := readHardware(t, r, BIOSOnly); h.Settings[redfish.SMT] != "Enabled" || len(h.Pending) > 0 {
		t.Errorf("got %v with %v pending, want the old value", h.Settings, h.Pending)
	}
}
