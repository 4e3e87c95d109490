package power

import (
	"cmp"
	"context"
	"time"

	"github.com/samara-hpc/samara/fleet"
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

// inspectTimeout limits Check and Sensors for one BMC. They take dozens of requests, and a BMC up to a second for each.
const inspectTimeout = time.Minute

// A checker is a bmc that can tell what it would do.
type checker interface {
	// check fills in c, except for Node, Protocol and State. It changes nothing in the BMC, and opens no console.
	check(ctx context.Context, c *Check) error
}

// Check asks the BMCs of machines what they offer, and changes nothing. Its results and progress are as those of Do.
func (s *Switch) Check(ctx context.Context, machines []Machine, finished func(Check)) []Check {
	return forEach(machines, finished, func(m Machine) Check {
		c := Check{Node: m.Node, Protocol: protocolOf(m)}
		err := s.inspect(ctx, m, func(ctx context.Context, b bmc) (err error) {
			if c.State, err = retryWhileBusy(ctx, func() (State, error) { return b.state(ctx) }); err != nil {
				return err
			}
			if b, ok := b.(checker); ok {
				return b.check(ctx, &c)
			}
			return nil
		})
		if err != nil {
			text, cause := describe(err)
			c.Problems, c.Cause = append(c.Problems, text), cause
		}
		s.checkLastOverride(m, &c)
		c.clean()
		return c
	})
}

// clean makes the texts printable.
func (c *Check) clean() {
	for _, text := range []*string{&c.BMC, &c.System, &c.Reason, &c.Boot, &c.Console} {
		*text = printable(*text)
	}
	makePrintable(c.Problems)
	makePrintable(c.Warnings)
}

func makePrintable(texts []string) {
	for i, text := range texts {
		texts[i] = printable(text)
	}
}

func protocolOf(m Machine) string {
	if m.BMC.Driver != fleet.BMCWakeOnLAN && m.BMC.Template != "" && m.BMC.Template != warewulfTemplate {
		return "program"
	}
	return cmp.Or(string(m.BMC.Driver), "lanplus")
}

// inspect connects to the BMC of a machine, and lets read ask it until the deadline.
func (s *Switch) inspect(ctx context.Context, m Machine, read func(context.Context, bmc) error) error {
	_, release, err := s.acquire(ctx, m, Status)
	if err != nil {
		return err
	}
	defer release()
	limited, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	b, err := retryWhileBusy(limited, func() (bmc, error) { return s.connect(limited, m, Status) })
	if err == nil {
		defer b.close()
		err = read(limited, b)
	}
	if err != nil && expired(limited) {
		return errTimeout(m, inspectTimeout, err)
	}
	return err
}
