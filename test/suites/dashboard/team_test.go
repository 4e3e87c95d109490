//go:build system && long

package dashboard_test

import (
	"os"
	"testing"
	"time"

	"github.com/samara-hpc/samara/test/fakes/redfish"
	"github.com/samara-hpc/samara/test/suites/crowd"
)

// TestDeadNodesRolesSilencesAndRollbacks saves screenshots in the directory SAMARA_SCREENSHOTS, if that is set.
func TestDeadNodesRolesSilencesAndRollbacks(t *testing.T) {
	s := newScene(t, 1)
	nodes := s.boot(t, crowd.Config{Nodes: 80, Pace: 2 * time.Second}, "no such device")
	check(t, nodes.WaitUp(t.Context()))
	screenshots := "SCREENSHOTS=" + os.Getenv("SAMARA_SCREENSHOTS")
	scattered := []int{20, 21, 22, 55}
	t.Run("some nodes die", func(t *testing.T) {
		for _, node := range scattered {
			nodes.Nodes[node].SwitchOff()
		}
		s.browse(t, []string{screenshots}, "frame.test.js", "changes.test.js")
	})
	for _, node := range scattered { // or they would count as one problem with a rack that dies soon after them
		nodes.Nodes[node].SwitchOn(t.Context())
	}
	check(t, nodes.WaitUp(t.Context()))
	t.Run("a rack dies", func(t *testing.T) {
		s.samara(t, "node", "set", "c[0003-0011]", "--rack", "r7", "--rack-max-starting", "3")
		rack := nodes.Nodes[3:12]
		for i, n := range rack {
			s.addRedfish(t, 3+i).Switch = func(on bool, _ redfish.Boot) {
				if n.SwitchOff(); on {
					n.SwitchOn(t.Context())
				}
			}
		}
		for _, hangs := range []string{"", "1"} { // the BMCs report off at first, and then on
			for _, n := range rack {
				n.SwitchOff()
			}
			s.browse(t, []string{screenshots, "HANGS=" + hangs}, "remedies.test.js")
		}
	})
}
