package rollout

import "testing"

// admitsC1 returns whether a reboot of c1 may begin under a limit.
func admitsC1(limit string) func(*scenario) []string {
	return func(s *scenario) []string {
		s.do(limit + ", reboot name=probe, turn")
		return printed(s.one().Progress["c1"].Stage)
	}
}

func TestABudgetCountsNodesThatAreOutOfService(t *testing.T) {
	play(t, admitsC1("compute max_down=1"), `
		c2 mute, +44s => reboot
		c2 mute, +45s => waiting
		c2 reports draining => waiting
		c2 at booted => waiting
		c2 dies, c2 set netboot=false => reboot
		c2 maintenance => waiting
		maintenance-start c2 => reboot
		maintenance-start c2, c2 in drain, c2 in failed => waiting
		maintenance-start c2, c2 in drain, quarantined => reboot
		reboot c2, c2 in return => waiting
		reboot c2, c2 in reboot, aborted => reboot
		reboot c2, c2 in reboot, c2 boots, quarantined => reboot
		power-off c2, c2 in shutdown, quarantined => waiting
		bios c2, c2 boots, c2 in bios, quarantined => waiting
		rollout c2:
			=> waiting
			paused => reboot
			c2 failed => reboot
			c2 boots => reboot
			c2 set image=debian:1 => reboot
		rollout s1 c2 => reboot
		refresh c2 => reboot
		staged, rollout c2 => reboot
	`)
}

func TestThePaceCountsMachinesUntilTheEndOfTheirInit(t *testing.T) {
	play(t, admitsC1("cluster max_starting=1"), `
		c2 dies, rollout c2 => reboot
		c2 maintenance, c2 reports rebooting => waiting
		reboot c2, c2 in drain => reboot
		reboot c2, c2 in reboot, c2 boots, c2 at booted => reboot
		reboot c2, c2 in reboot, c2 boots, c2 dies => waiting
		power-on c2, c2 in start => reboot
		power-on c2, c2 in start, c2 stopping => waiting
	`)
}

func TestAProfileIsReadyWithinItsBudgetUnlessItIsBooting(t *testing.T) {
	play(t, admitsC1("compute after=storage, storage max_down=1"), `
		s1 dies => reboot
		s[1-2] dies => waiting
		s1 maintenance => reboot
		s[1-2] maintenance => waiting
		power-on s1 => reboot
		power-off s1, s1 in shutdown => reboot
		s1 dies, reboot s1 => reboot
		s1 dies, power-on s1:
			=> waiting
			paused => reboot
			s1 in failed => reboot
			reboot s1, s1 in drain => reboot
		reboot s1, s1 in reboot => waiting
		reboot s1, s1 in reboot, s1 boots => reboot
		power-off s[1-2], s[1-2] in drain => reboot
	`)
}
