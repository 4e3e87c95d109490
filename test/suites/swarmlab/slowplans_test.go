//go:build system && long

package swarmlab

import (
	"testing"
	"time"
)

func TestSlowFaultMatrix(t *testing.T) {
	runPlans(t, map[string]planCase{
		"one after the other": {"swl-apart", func(p *Plan) { p.Stagger = 300 * time.Millisecond }, 1.75},
		"in waves":            {"swl-waves", func(p *Plan) { p.Waves = true }, 1.75},
		"half of them late":   {"swl-late", func(p *Plan) { p.Late = 4 }, 1.75},
		"two are frozen": {"swl-freeze", func(p *Plan) {
			p.Faults = []Fault{{At: 0.3, Action: Freeze, Count: 2}}
		}, 2},
		"narrow uplinks": {"swl-uplink", func(p *Plan) { p.Uplink = testLink }, 1.5},
	})
}
