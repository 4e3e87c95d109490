//go:build system && long

package dashboard_test

import (
	"testing"
	"time"

	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/crowd"
)

// TestDashboardWorksOverIPv6 includes the move to another controller, which the content security policy must allow
// although it cannot name an IPv6 address.
func TestDashboardWorksOverIPv6(t *testing.T) {
	s := newSceneOn(t, lab.IPv6, 3)
	nodes := s.boot(t, crowd.Config{Nodes: 80, Pace: 2 * time.Second}, markup)
	check(t, nodes.WaitUp(t.Context()))
	s.browse(t, nil, "failover.test.js")
}
