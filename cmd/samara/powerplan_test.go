package main

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
)

func TestWithoutAPlanNoNodeInMaintenanceIsStartedByAccident(t *testing.T) {
	client := api.NewSocketClient(filepath.Join(t.TempDir(), "missing"))
	defer client.Close()
	nodes := []api.NodeView{{}, {Maintenance: &fleet.Maintenance{}}}
	for name, c := range map[string]struct {
		action  power.Action
		nodes   []api.NodeView
		refused bool
	}{
		"a start of both":        {power.On, nodes, true},
		"a reboot of both":       {api.PowerReboot, nodes, true},
		"a power-off of both":    {power.Off, nodes, false},
		"none is in maintenance": {power.Cycle, nodes[:1], false},
		"all are in maintenance": {power.Reset, nodes[1:], false},
	} {
		a := &app{timeout: time.Millisecond}
		plan, err := a.checkPower(t.Context(), client, api.PowerPlanRequest{Action: c.action}, c.nodes)
		if (err != nil) != c.refused || (len(plan.Oversteps) == 0) != c.refused {
			t.Errorf("%s: got %v and the warnings %q, want a refusal in place of a warning: %t",
				name, err, plan.Oversteps, c.refused)
		}
	}
}
