package power

import (
	"context"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/bmctest"
	"github.com/samara-hpc/samara/test/fakes/personality"
)

func TestFirmwareIsFollowed(t *testing.T) {
	personality.Each(t, testFirmwareIsFollowed)
}

func testFirmwareIsFollowed(t *testing.T, p personality.Name) {
	r := bmctest.NewRedfishServer(t, p)
	r.Firmware = []string{"OSRunning", "None", "MemoryInitializationStarted", "MemoryInitializationStarted", "PCIResourceConfigStarted"}
	s := NewSwitch("")
	s.poll, s.progress = 20*time.Millisecond, time.Millisecond
	var started []string
	s.Started = func(m bmc.Machine, _ time.Time, _ string) { started = append(started, m.Node) }
	m := bmctest.MachineOf(t, r)
	for _, a := range []Action{Status, On, On} {
		s.Do(t.Context(), []bmc.Machine{m}, a, nil)
	}
	if !slices.Equal(started, []string{"n1"}) {
		t.Errorf("Started was called for %q, want n1 once", started)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	want, last := regexp.MustCompile(`^MemoryInitializationStarted \d+s, PCIResourceConfigStarted \d+s$`), ""
	if r.Resources[r.System]["BootProgress"] == nil {
		want = regexp.MustCompile(`^$`)
	}
	reports := 0
	s.FollowFirmware(ctx, m, func(progress string) bool {
		last, reports = progress, reports+1
		return !want.MatchString(progress) || reports < 3
	})
	if !want.MatchString(last) {
		t.Errorf("got the progress %q, want one like %s", last, want)
	}
	if r.Sessions != 0 {
		t.Errorf("%d sessions are left open", r.Sessions)
	}
}
