//go:build system

package dashboard_test

import (
	"testing"
	"time"

	"github.com/samara-hpc/samara/test/suites/crowd"
)

// markup would add an element to the page, and run a script, if it were taken for HTML.
const markup = `<img id=injected src=x onerror="alert(1)"><script>alert(2)</script>&amp;`

func TestAnAdministratorUsesTheDashboard(t *testing.T) {
	s := newScene(t, 3)
	nodes := s.boot(t, crowd.Config{Nodes: 80, Pace: 2 * time.Second}, markup)
	check(t, nodes.WaitUp(t.Context()))
	s.openTunnel(t)
	s.browse(t, []string{"MARKUP=" + markup}, "modules.test.js", "use.test.js", "operations.test.js", "failover.test.js")
}
