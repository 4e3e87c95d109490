//go:build system

package ha

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestIncidentsFollowAMachineUntilItIsReplaced(t *testing.T) {
	t.Parallel()
	s := newScene(t, "offenders", nil)
	x := s.other("unsteady")
	m := x.boot(t, sound)
	s.awaitOutput(t, "ready", []string{"events", x.node, "--kind", "node"})
	s.shows(t, "incidents count only since", []string{"node", "offenders"})

	list := []string{"node", "offenders", "-o", "csv"}
	x.reset(t, m, func(r *fleet.Report) { failsCheck(r, "disks") })
	s.awaitOutput(t, "unsteady,1,1,0,", list)

	s.samara(t, "node", "rename", x.node, "login")
	s.awaitOutput(t, "login,1,1,0,", list)

	m.off()
	s.samara(t, "node", "set", "login", "--mac", "52:54:00:00:00:99", "--yes")
	if got := s.voters[0].run(t, "node", "offenders", "-o", "name"); got.out != "" {
		t.Errorf("after the machine was replaced: %v, want no offender", got)
	}
}
