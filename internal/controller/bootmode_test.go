package controller

import (
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/observe"
)

func TestAMachineIsSwitchedOnInTheModeOfItsLastBoot(t *testing.T) {
	journal := observe.New(func(fleet.MAC) (string, bool) { return "n1", true }, time.Now)
	journal.RecordPhase(fleet.MAC{2}, fleet.PhaseDHCP, "BIOS")
	m := newPowerService(nil, journal, nil)
	_, state, _ := initialised(t)
	for node, want := range map[string]fleet.BootMode{"n1": fleet.BootLegacy, "n2": ""} {
		if got := m.machineOf(state, node).BootMode; got != want {
			t.Errorf("%s: got %q, want %q", node, got, want)
		}
	}
}
