package bmctest

import (
	"time"

	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
)

// QuickPacer returns a Pacer that hardly pauses.
func QuickPacer() *redfish.Pacer {
	return &redfish.Pacer{
		Locks:         new(bmc.Locks),
		LoginTimeout:  4 * time.Minute,
		AnswerTimeout: 45 * time.Second,
		Pause:         time.Millisecond,
	}
}
