package machines

import (
	"context"
	"sync"
	"time"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// This file records in the journal what BMCs have done. A machine without a MAC cannot boot from the network, and has
// no record.

// A switchedOn is a machine whose BMC was asked at a time to start it.
type switchedOn struct {
	bmc.Machine
	at      time.Time
	warning string // about its boot override
}

// detail returns what the timeline shows of a start whose firmware has made some progress, which may be "".
func (on switchedOn) detail(progress string) string {
	if progress == "" || on.warning == "" {
		return progress + on.warning
	}
	return progress + "; " + on.warning
}

// Started implements power.Switch.Started.
func (m *Power) Started(machine bmc.Machine, asked time.Time, warning string) {
	if len(machine.MACs) > 0 && m.journal.RecordPower(machine.MACs[0], asked, warning) {
		select {
		case m.switchedOn <- switchedOn{machine, asked, warning}:
		default: // its timeline lacks the progress of its firmware
		}
	}
}

// Stopping implements power.Switch.Stopping.
func (m *Power) Stopping(ctx context.Context, machine bmc.Machine) {
	if len(machine.MACs) > 0 {
		m.journal.RecordShutdown(machine.MACs[0], api.EventOf(ctx, events.KindPower).Who())
	}
}

// Finished implements power.Switch.Finished.
func (m *Power) Finished(ctx context.Context, machine bmc.Machine, a power.Action, state power.State) {
	switch {
	case len(machine.MACs) == 0:
	case a == power.Off || a == power.Soft:
		m.journal.RecordOff(machine.MACs[0], api.EventOf(ctx, events.KindPower).Who())
	case a == power.Status && state == power.StateOff:
		m.journal.RecordFoundOff(machine.Node)
	case state == power.StateOn && machine.BootsLocally && m.journal.Present(machine.Node).PoweredOffBy != "":
		m.journal.RecordPower(machine.MACs[0], m.env.Now(), "") // nothing else may show that it is on again
	}
}

// Run records what the firmware of machines does after they were switched on, until ctx ends.
func (m *Power) Run(ctx context.Context) error {
	var following sync.WaitGroup
	defer following.Wait()
	for {
		select {
		case on := <-m.switchedOn:
			following.Go(func() {
				m.switches.FollowFirmware(ctx, on.Machine, func(progress string) bool {
					return m.journal.RecordPower(on.MACs[0], on.at, on.detail(progress))
				})
			})
		case <-ctx.Done():
			return nil
		}
	}
}
