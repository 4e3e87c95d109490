//go:build system && long

package coldstart_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/test/suites/coldstart"
)

// TestPageOnMaintenance runs the commands of docs/how-to/maintenance.md.
func TestPageOnMaintenance(t *testing.T) {
	const brief = time.Second
	s := newSite(t, coldstart.Layout{Boot: 2 * time.Second, Kinds: []coldstart.Kind{
		{Profile: "compute", Nodes: 4, Racks: 1, Firmware: brief, Shutdown: brief},
		{Profile: "storage", Nodes: 2, FirstRack: 1, Racks: 1, Firmware: brief, Shutdown: brief},
	}})
	c := s.Controllers[0]
	samara := func(args ...string) string {
		out, err := c.Run(t.Context(), args...)
		check(t, err)
		return out
	}
	for i, m := range s.Machines[:2] {
		samara("node", "rename", m.Name, fmt.Sprint("n", i+1))
	}
	began := time.Now()
	_, err := c.RunPage("how-to/maintenance.md", t.Logf)
	check(t, err)
	check(t, s.WaitReady(t.Context()))

	// The page switches n1 off by itself, n1 and n2 for their maintenance, and all with the cluster.
	for i, want := range []int{3, 2, 1, 1, 1, 1} {
		got := 0
		for _, e := range s.Machines[i].Log(began) {
			if e.Event == coldstart.WentOff {
				got++
			}
		}
		if got != want {
			t.Errorf("machine %d was shut down %d times, want %d", i, got, want)
		}
	}
	if list := samara("burn-in", "list"); strings.Count(list, "passed") != 4 {
		t.Errorf("want a burn-in of each compute node:\n%s", list)
	}
}

// TestPageOfDailyCommands runs the commands of docs/how-to/daily.md.
func TestPageOfDailyCommands(t *testing.T) {
	const brief = time.Second / 4
	s := newSite(t, coldstart.Layout{
		Boot:  time.Second,
		Kinds: []coldstart.Kind{{Profile: "compute", Nodes: 4, Racks: 1, Firmware: brief, Shutdown: brief}},
	})
	c := s.Controllers[0]
	for i, m := range s.Machines[:2] {
		_, err := c.Run(t.Context(), "node", "rename", m.Name, fmt.Sprint("n", i+1))
		check(t, err)
	}
	_, err := c.RunPage("how-to/daily.md", t.Logf)
	check(t, err)
	check(t, s.WaitReady(t.Context()))
	if out, err := c.Run(t.Context(), "operation", "status"); err != nil || !strings.Contains(out, "done") {
		t.Errorf("got %v, want a rollout that is done:\n%s", err, out)
	}
}

// TestPageOnFirmware runs the commands of docs/how-to/firmware.md.
func TestPageOnFirmware(t *testing.T) {
	const brief = time.Second / 4
	s := newSite(t, coldstart.Layout{
		Boot: time.Second,
		Kinds: []coldstart.Kind{{
			Profile:  "compute",
			Nodes:    3,
			Racks:    1,
			BIOS:     "SetupKey=secret", // the page removes this password
			Firmware: brief,
			Shutdown: brief,
		}},
	})
	c := s.Controllers[0]
	_, err := c.Run(t.Context(), "node", "hardware", "@all", "--refresh")
	check(t, err)
	_, err = c.Run(t.Context(), "node", "rename", s.Machines[0].Name, "n1")
	check(t, err)
	_, err = c.RunPage("how-to/firmware.md", t.Logf)
	check(t, err)
	for _, m := range s.Machines {
		if got := m.BMC.BIOS("LogicalProc"); got != "Disabled" || m.Flashes.Load() != 1 {
			t.Errorf("%s has LogicalProc=%s after %d updates, want Disabled and 1", m.Name, got, m.Flashes.Load())
		}
	}
}
