package power

import (
	"context"
	"fmt"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/sensors"
)

// A Check is what a machine's BMC offers, and what actions and the console would use. Only Problems and Warnings name
// the node or its addresses, so machines of one kind have the same other texts.
type Check struct {
	Node     string `json:"node"`
	Protocol string `json:"protocol"`         // redfish, lanplus, lan, wol or program
	BMC      string `json:"bmc,omitempty"`    // its maker, model and firmware
	State    State  `json:"state,omitempty"`  // of the machine
	System   string `json:"system,omitempty"` // the Redfish system that is switched
	Reason   string `json:"reason,omitempty"` // why it is that system
	// Actions has what on, off, soft, cycle and reset send. An action that the BMC lacks is left out.
	Actions map[Action]string `json:"actions,omitempty"`
	Boot    string            `json:"boot,omitempty"`    // the override that makes the machine boot from the network
	Console string            `json:"console,omitempty"` // how the serial console is reached
	// Problems are reasons why an action or the console would fail, each with what to do.
	Problems []string `json:"problems,omitempty"`
	Warnings []string `json:"warnings,omitempty"` // about what works, but less well than it could
	// Cause is that of the last problem, if that has ended the check. See Result.
	Cause string `json:"cause,omitempty"`
}

// A checker is a connection that can tell what it would do.
type checker interface {
	// check fills in c, except for Node, Protocol and State. It changes nothing in the BMC, and opens no console.
	check(ctx context.Context, c *Check) error
}

// Check asks the BMCs of machines what they offer, and changes nothing. Its results and progress are as those of Do.
func (s *Switch) Check(ctx context.Context, machines []bmc.Machine, finished func(Check)) []Check {
	return ForEach(machines, len(machines), finished, func(m bmc.Machine) Check {
		c := Check{Node: m.Node, Protocol: bmc.ProtocolOf(m)}
		err := s.inspect(ctx, m, func(ctx context.Context, b connection) (err error) {
			if c.State, err = bmc.RetryWhileBusy(ctx, func() (State, error) { return b.state(ctx) }); err != nil {
				return err
			}
			if b, ok := b.(checker); ok {
				return b.check(ctx, &c)
			}
			return nil
		})
		if err != nil {
			text, cause := bmc.Describe(err)
			c.Problems, c.Cause = append(c.Problems, text), cause
		}
		s.checkLastOverride(m, &c)
		c.clean()
		return c
	})
}

// LogIn logs in to the BMC of a machine, and out again. Machine.Logins gets the result.
func (s *Switch) LogIn(ctx context.Context, m bmc.Machine) {
	_ = s.inspect(ctx, m, func(context.Context, connection) error { return nil })
}

// clean makes the texts printable.
func (c *Check) clean() {
	for _, text := range []*string{&c.BMC, &c.System, &c.Reason, &c.Boot, &c.Console} {
		*text = bmc.Printable(*text)
	}
	bmc.MakePrintable(c.Problems)
	bmc.MakePrintable(c.Warnings)
}

// inspect connects to the BMC of a machine, and lets read ask it until the deadline.
func (s *Switch) inspect(ctx context.Context, m bmc.Machine, read func(context.Context, connection) error) error {
	_, release, err := s.acquire(ctx, m, Status)
	if err != nil {
		return err
	}
	defer release()
	limited, cancel := context.WithTimeout(ctx, bmc.InspectTimeout)
	defer cancel()
	b, err := bmc.RetryWhileBusy(limited, func() (connection, error) { return s.connect(limited, m, Status) })
	if err == nil {
		defer b.Close()
		err = read(limited, b)
	}
	if err != nil && bmc.Expired(limited) {
		return errTimeout(m, bmc.InspectTimeout, err)
	}
	return err
}

// Sensors reads the sensors of machines, and the last entries of their event logs, at most events of each. Its results
// and progress are as those of Do.
func (s *Switch) Sensors(
	ctx context.Context, machines []bmc.Machine, events int, finished func(sensors.Sensors),
) []sensors.Sensors {
	return ForEach(machines, len(machines), finished, func(m bmc.Machine) sensors.Sensors {
		found := sensors.Sensors{Node: m.Node}
		err := s.inspect(ctx, m, func(ctx context.Context, b connection) error {
			switch b := b.(type) {
			case *redfishBMC:
				return sensors.ReadRedfish(ctx, b.Session, events, &found)
			case *ipmiBMC:
				return sensors.ReadIPMI(ctx, b.Session, events, &found)
			}
			return fmt.Errorf("only Redfish and IPMI have sensors, and its protocol is %s", bmc.ProtocolOf(m))
		})
		if err != nil {
			found.Error, found.Cause = bmc.Describe(err)
		}
		found.Clean()
		return found
	})
}

// A Recording is the check and the sensors of a machine, with the answers of its BMC from which they were read.
type Recording struct {
	Check   Check           `json:"check"`
	Sensors sensors.Sensors `json:"sensors"`
	Answers []bmc.Answer    `json:"answers"`
	Omitted int             `json:"omitted,omitempty"` // the number of answers that did not fit
}

const recordedEvents = 20 // entries of the BMC's event log

// Record checks the BMCs of machines and reads their sensors, and changes nothing. Its results and progress are as
// those of Do.
func (s *Switch) Record(ctx context.Context, machines []bmc.Machine, finished func(Recording)) []Recording {
	return ForEach(machines, len(machines), finished, func(m bmc.Machine) Recording {
		var r Recording
		r.Answers, r.Omitted = bmc.Record(ctx, func(ctx context.Context) {
			r.Check = s.Check(ctx, []bmc.Machine{m}, nil)[0]
			r.Sensors = s.Sensors(ctx, []bmc.Machine{m}, recordedEvents, nil)[0]
		})
		return r
	})
}
