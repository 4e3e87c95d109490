package power

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// Limits of FollowFirmware.
const (
	progressInterval = 5 * time.Second
	progressTimeout  = 10 * time.Second // of one request
	maxFirmware      = 30 * time.Minute // after which the machine has failed, or boots from elsewhere
	maxStates        = 10               // that a report has; one boot goes through eight
	maxPolls         = 16               // BMCs at a time
)

// FollowFirmware reports how far the firmware of a machine is that has just been started, until report returns false, ctx ends or half an
// hour has passed. progress has the states that the BMC saw (BootProgress in Redfish's schema ComputerSystem), each with the time since the
// start: "MemoryInitializationStarted 8s, PCIResourceConfigStarted 41s". It is "" while the BMC names none; only Redfish has them.
func (s *Switch) FollowFirmware(ctx context.Context, m bmc.Machine, report func(progress string) bool) {
	ctx, cancel := context.WithTimeout(ctx, maxFirmware)
	defer cancel()
	start, last := time.Now(), ""
	var states []string
	var c *redfishBMC // one session for all requests
	defer func() {
		if c != nil {
			c.Close()
		}
	}()
	for report(strings.Join(states, ", ")) && retry.Sleep(ctx, s.progress) == nil {
		if m.BMC.Driver != fleet.BMCRedfish {
			continue
		}
		var state string
		state, c = s.firmwareState(ctx, m, c)
		// Right after the start, a BMC may still name the last state of the boot before.
		if state == "" || state == last || state == "None" || last == "" && strings.HasPrefix(state, "OS") {
			continue
		}
		last = state
		states = append(states, fmt.Sprintf("%s %.0fs", state, time.Since(start).Seconds()))
		states = states[max(0, len(states)-maxStates):]
	}
}

// firmwareState returns the state of a machine's firmware, "" if it cannot be read now. It continues the session c, or starts one if c is nil, and
// returns that of the next request.
func (s *Switch) firmwareState(ctx context.Context, m bmc.Machine, c *redfishBMC) (string, *redfishBMC) {
	if s.polls.Acquire(ctx, 1) != nil {
		return "", c
	}
	defer s.polls.Release(1)
	lock := s.locks.Of(m.BMC.Address)
	if !lock.TryAcquire(1) { // somebody waits for an answer of this BMC
		return "", c
	}
	defer lock.Release(1)
	ctx, cancel := context.WithTimeout(ctx, progressTimeout)
	defer cancel()
	var err error
	if c == nil {
		c, err = connectRedfish(ctx, m, Status)
	} else if _, err = c.state(ctx); err != nil {
		c.Close()
	}
	if err != nil {
		return "", nil
	}
	progress := c.System.BootProgress
	return bmc.Printable(cmp.Or(progress.OemLastState, progress.LastState)), c
}
