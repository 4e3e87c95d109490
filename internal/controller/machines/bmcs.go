package machines

import (
	"context"
	"fmt"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
)

// check asks the BMCs of nodes what they offer.
func (m *Power) check(
	ctx context.Context, r api.PowerCheckRequest, progress func(api.Progress),
) ([]power.Check, error) {
	machines := m.machinesOf(m.state(), r.Nodes)
	return m.switches.Check(ctx, machines, countMachines("check", len(machines), progress)), ctx.Err()
}

// sensors reads the sensors and event logs of nodes.
func (m *Power) sensors(
	ctx context.Context, r api.SensorsRequest, progress func(api.Progress),
) ([]power.Sensors, error) {
	if r.Events < 0 || r.Events > power.MaxEvents {
		return nil, fmt.Errorf("%w number of events %d: want 0 to %d", fleet.ErrInvalid, r.Events, power.MaxEvents)
	}
	if len(r.Nodes) > api.MaxSensorNodes {
		return nil, fmt.Errorf("%w request for %d nodes: ask for at most %d at a time",
			fleet.ErrInvalid, len(r.Nodes), api.MaxSensorNodes)
	}
	machines := m.machinesOf(m.state(), r.Nodes)
	return m.switches.Sensors(ctx, machines, r.Events, countMachines("sensors", len(machines), progress)), ctx.Err()
}

// countMachines returns a function that reports how many machines are done.
func countMachines(step string, total int, progress func(api.Progress)) func(done int) {
	return func(done int) {
		progress(api.Progress{Step: step, Note: fmt.Sprintf("%d of %d machines", done, total)})
	}
}
