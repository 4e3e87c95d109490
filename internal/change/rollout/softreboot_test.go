package rollout

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestNodesWithTheSameObstacleToASoftRebootShareALine(t *testing.T) {
	play(t, func(s *scenario) (lines []string) {
		s.SoftRebootObstacle = func(fleet.Digest, bool) string { return strings.Join(s.request, " ") }
		for _, o := range s.Obstacles(s.one().Image, []string{"c1", "c2"}) {
			lines = append(lines, strings.TrimPrefix(o.String(), "no soft reboot for "))
		}
		return lines
	}, `
		plan restart => -
		plan rollout image=debian:9 => -
		plan rollout => c[1-2]: the running init or agent has none
		import kernel.size=2, plan rollout image=debian:3 => c[1-2]: the kernel changes
		plan rollout, c[1-2] health soft_reboot:
			ask no systemd => c[1-2]: no systemd
			ask no systemd, c[1-2] dies => -
			reports disks.failure=broken => c1: disks must be set up
			set system_overlays=samara.kubernetes => c1: the network devices * of pods *
	`)
}
