package main

import (
	"context"
	"errors"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// withServers adds a ready boot for each of j1 to j4 that is a node.
func (m *fakeController) withServers(latest map[string]fleet.Boot) map[string]fleet.Boot {
	for _, name := range []string{"j1", "j2", "j3", "j4"} {
		if _, exists := m.State().Node(name); exists {
			latest[name] = fleet.Boot{
				ID: name, Node: name, Image: fleet.ImageRef{Name: "debian", Version: 1}, LastSeen: time.Now(),
				Phases: []fleet.PhaseEvent{{Phase: fleet.PhaseReady, At: m.began}},
				Health: fleet.HealthReport{Parts: "1", Compared: true},

				UserProcesses: new(false),
			}
		}
	}
	return latest
}

// readServer returns what the BMC of a node answers. j2 has an older BIOS, j3 another BIOS setting, j4 a pending one,
// and that of j5 fails. The registry of k1 calls SetupKey a password, and k2 shows its value without a registry.
func readServer(node string) (hwinventory.Hardware, error) {
	h := hwinventory.Hardware{
		Parts: []fleet.Part{
			{Kind: fleet.PartSystem, Vendor: "Example, Inc.", Model: "R750", Serial: "SN-" + node},
			{Kind: fleet.PartBIOS, Firmware: "2.10"},
			{Kind: fleet.PartAdapter, Slot: "NIC 1", Model: "ConnectX-7 2.5", Firmware: "28.37", Link: "x16"},
		},
		Settings: map[string]string{"LogicalProc": "Off", "Proc.Turbo Mode": "On", "BootMode": "Uefi"},
	}
	switch node {
	case "j2":
		h.Parts[1].Firmware = "2.9"
	case "j3":
		h.Settings["LogicalProc"] = "On"
	case "j4":
		h.Pending = map[string]string{"LogicalProc": "On"}
	case "j5":
		return hwinventory.Hardware{}, errors.New("the BMC does not answer")
	case "k1":
		h.Registry = bios.Registry{"SetupKey": {Type: "Password"}, "LogicalProc": {Type: "Enumeration"}}
	case "k2":
		h.Settings["SetupKey"], h.Pending = "sesame", map[string]string{"SetupKey": "sesame2"}
	}
	return h, nil
}

// hardwareRoutes answers a refresh, which fills an inventory.
func (m *fakeController) hardwareRoutes(readings *inventory.Store) api.RouteList {
	refresh := func(_ context.Context, r api.RefreshHardwareRequest, _ func(api.Progress)) ([]power.Result, error) {
		return mapSlice(r.Nodes, func(node string) power.Result {
			n, _ := m.State().Resolve(node)
			found, err := readServer(node)
			readings.RecordBMC(inventory.NewRequest(n, inventory.Machine{}, fleet.Boot{}, hwinventory.Everything), found, err)
			return power.Result{Node: node, Error: readings.Machine(node).BMC.Attempt.Failure}
		}), nil
	}
	return api.RouteList{api.RefreshHardware.Bind(refresh)}
}

// flash ROLLOUT NODE makes the steps of a leader until a node of the first wave updates its firmware.
func flash(ts *testscript.TestScript, _ bool, args []string) {
	m, name, node := ts.Value(controllerKey{}).(*fakeController), args[0], args[1]
	stages, boots := map[string]fleet.Stage{node: fleet.StageFlash}, map[string]string{node: node}
	propose := func(step fleet.StepRollout) {
		_, err := m.Propose(context.Background(), fleet.Entry{Command: step, At: time.Now(), Author: "controller/head"})
		ts.Check(err)
	}
	propose(fleet.StepRollout{Name: name, Begin: 1, Staged: true})
	propose(fleet.StepRollout{Name: name, Stages: stages, Boots: boots, After: m.State().LastStep()})
}
