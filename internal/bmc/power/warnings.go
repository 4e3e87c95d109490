package power

import (
	"errors"
	"strings"

	"github.com/samara-hpc/samara/internal/bmc"
)

// optionalSteps has the errors of steps that an action goes on without.
type optionalSteps struct {
	overrideErr error // why the last start lacks the boot override that it should have
	identityErr error // why the machine's MAC addresses could not be compared with those of the node
	lampErr     error // why the lamp does not stay on
}

func (o *optionalSteps) failedSteps() optionalSteps { return *o }

// A lenient connection goes on with an action if an optional step of it fails.
type lenient interface{ failedSteps() optionalSteps }

// optionalStepsOf returns the optional steps that have failed in a connection.
func optionalStepsOf(c connection) optionalSteps {
	if c, ok := c.(lenient); ok {
		return c.failedSteps()
	}
	return optionalSteps{}
}

// errNotKept means that a BMC has accepted a boot override, and does not have it afterwards.
var errNotKept = errors.New("the BMC has accepted it, but not kept it")

// errNoOverride returns the warning for a boot override that has failed.
func errNoOverride(reason error) error {
	return bmc.Errorf("the boot override failed (%w), so the machine follows its boot order; put the network first there",
		reason)
}

// errUnverifiedOverride returns the warning for a boot override that was accepted, and cannot be read back.
func errUnverifiedOverride(reason error) error {
	return bmc.Errorf("the boot override cannot be verified (%w); if the machine does not boot from the network, "+
		"put that first in its boot order", reason)
}

// warningOf returns one text for those errors that are not nil. Viewers read it, and a BMC may repeat its password, so
// that is left out. So are the name and the addresses of the machine.
func warningOf(m bmc.Machine, errs ...error) string {
	var texts []string
	for _, err := range errs {
		if err == nil {
			continue
		}
		text := bmc.CauseOf(err)
		if len(m.BMC.Password) > 0 {
			text = strings.ReplaceAll(text, string(m.BMC.Password), "***")
		}
		texts = append(texts, bmc.Printable(text))
	}
	return strings.Join(texts, "; ")
}

// rememberOverride keeps the warning about the boot override of a machine's last start, for Check. Only a request shows
// whether a BMC takes an override, and Check sends none.
func (s *Switch) rememberOverride(m bmc.Machine, warning string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if warning == "" {
		delete(s.failedOverrides, m.BMC.Address)
	} else {
		s.failedOverrides[m.BMC.Address] = warning
	}
}

// checkLastOverride adds to a check that the boot override of a machine's last start has failed.
func (s *Switch) checkLastOverride(m bmc.Machine, c *Check) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if warning := s.failedOverrides[m.BMC.Address]; warning != "" && c.Boot != "" {
		c.Boot += "; see the warning about the last start"
		c.Warnings = append(c.Warnings, "at the last start, "+warning)
	}
}
