//go:build system && long

package swarmlab

import (
	"testing"

	"github.com/samara-hpc/samara/test/lab"
)

// TestTheOriginSendsAnImageOnceForEachFamily starts all nodes at once. Where there are both families, each rack has
// both, and the controllers serve IPv6 at further addresses.
func TestTheOriginSendsAnImageOnceForEachFamily(t *testing.T) {
	runPlans(t, map[string]planCase{
		"only IPv6":     {"swl-six", func(p *Plan) { p.Family, p.Heads = lab.IPv6, 2 }, 1.5},
		"both families": {"swl-both", func(p *Plan) { p.DualHeads = 1 }, 2.6},
		"one of three controllers lacks IPv6": {"swl-lack", func(p *Plan) {
			p.Heads, p.DualHeads = 3, 2
		}, 2.6},
	})
}
