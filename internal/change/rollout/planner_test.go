package rollout

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

func TestAPlanBeginsWithAHealthyNodeAndEndsWithThoseThatAreOff(t *testing.T) {
	l := newRolloutLab(t, 5)
	l.pass(time.Second)
	l.switchOff("n0000")
	delete(l.latest, "n0001")
	l.report("n0002", func(b *fleet.Boot) { b.Faults = []fleet.Fault{{Kind: fleet.FaultUnit}} })
	l.report("n0003", func(b *fleet.Boot) { b.Health.Failure = "no GPU" })
	for _, c := range []struct{ nodes, canaries, waves, blocked string }{
		{"n[0000-0004]", "", "[[n0004] [n0002 n0003] [n0000 n0001]]", ""},
		{"n[0000-0002]", "", "[[n0002] [n0000] [n0001]]", ""},
		{"n[0000-0002]", "n0001", "[[n0001] [n0002] [n0000]]", "no canary runs (n0001 unseen)"},
		{"n[0000-0001]", "", "[[n0000] [n0001]]", "no canary runs (n0000 silent)"},
	} {
		q := RolloutRequest{Image: l.image, Select: c.nodes, Canaries: c.canaries}
		plan, err := l.cluster().Plan(q, hostlist.Expand)
		if err != nil {
			t.Fatal(err)
		}
		v := l.cluster().View(plan)
		blocked := strings.Contains(v.Blocked, c.blocked) && (v.Blocked == "") == (c.blocked == "")
		if fmt.Sprint(v.Waves) != c.waves || !blocked {
			t.Errorf("%+v: got %v, blocked by %q", c, v.Waves, v.Blocked)
		}
		if got := fmt.Sprint(v.Silent, v.Unseen, len(v.Off)); got != "[n0000] [n0001] 2" {
			t.Errorf("%+v: silent, unseen and off are %s", c, got)
		}
	}
}

// planOfAsked returns some lines about the plan of the request, which is by default for c[1-2], or its refusal.
func planOfAsked(lines func(RolloutRequest, fleet.Rollout) []string) func(*scenario) []string {
	return func(s *scenario) []string {
		q := RolloutRequest{Select: "c[1-2]"}
		s.decode(&q, s.request)
		plan, err := s.Plan(q, hostlist.Expand)
		if err != nil {
			return printed(err)
		}
		return lines(q, plan)
	}
}

func wavesAndMethod(_ RolloutRequest, plan fleet.Rollout) []string {
	return printed(plan.Waves, plan.Method, plan.State)
}

func TestAPlanHasTheNodesThatLackTheTargetAndTheFastestMethod(t *testing.T) {
	play(t, planOfAsked(wavesAndMethod), `
		ask select=c2,c1 => [[c1] [c2]] | reboot
		compute image=, dies => [[c2] [c1]] | reboot
		compute kexec => * | kexec
		compute kexec, set kexec=false => [[c1] [c2]]
		compute kexec, ask method=power => * | power
		ask image=debian => [] | done
		ask image=debian:2:
			set image=debian:2, boots => [[c2]] | reboot
			set image=debian:2 => [[c1] [c2]] | reboot
			reports image=debian:2 => [[c1] [c2]] | reboot
			maintenance => [[c2]] | reboot
			c[1-2] dies => * | reboot
			c[1-2] health soft_reboot => * | soft-reboot
		ask revision=latest:
			=> [] | done
			hold, edit => [[c1]] | refresh
			dies, hold, set scheduler=kubernetes => [[c1]] | reboot
		hold, set scheduler=kubernetes => [[c1] [c2]] | reboot
	`)
}

func TestAPlanRefusesWhatItCannotDo(t *testing.T) {
	play(t, planOfAsked(wavesAndMethod), `
		ask image=debian:2 revision=latest => *want an image or a revision, not both
		ask image=rocky => *not found*
		ask revision=last => invalid revision "last"*
		ask revision=999 => *999*
		ask only=SMT => *--only needs --bios or --firmware
		ask select=c9 => node c9: not found
		ask select=c[ => *c[*
		ask canaries=c9 => node c9: not found
		ask canaries=c3 => invalid canaries c3: they must be among *
		ask group_by=rack => invalid group_by *
		ask rollback => invalid rollback: no node runs a version to return to*
		c[1-2] maintenance => *all its nodes are in maintenance (c[1-2])*
		import arch=arm64, ask image=debian:3:
			=> *debian:3 is for arm64, unlike nodes c[1-2]; name a version for their architecture*
			reports image=debian:3 => *unlike node c2; select 'c[1-2],&arch=arm64'*
			promote 3, c[1-2] unseen => *unlike nodes c[1-2]*
		import root.size=2147483648, ask image=debian:3, health hardware.memory_gib=2:
			=> *debian:3 needs 2.2 GiB of RAM, more than there is in node c1*
		ask image=debian promote => [] | done
		ask revision=latest promote => *it has no image to promote
		compute image=debian:2, c[1-2] boots, ask image=debian:2:
			=> [] | done
			ask promote, rollout, finish => *to promote it: samara rollout promote rollout
			ask promote, rollout, aborted, restart, finish => *to promote it: samara image promote debian:2
		import root.size=2147483648, ask image=debian:3, health hardware.memory_gib=2, disks, set root=disk => * | reboot
		import arch=arm64, ask image=debian:3, c[1-2] unseen, compute image= => * | reboot
	`)
}

func TestAPlanHasTheOptionsOfItsRequest(t *testing.T) {
	play(t, planOfAsked(func(_ RolloutRequest, plan fleet.Rollout) []string {
		return printed(plan.MaxFailures, plan.Rollback.Describe(), reasonIf(plan.Promote, "promote"),
			reasonIf(plan.Prefetch, "prefetch"))
	}), `
		ask image=debian:2 rollback promote => 0 | debian:1 | promote | prefetch
		ask max_failures=0 => 0
		ask max_failures=3 => 3
		ask max_failures=0% => 0
		ask max_failures=99% => 1
		ask max_failures=100% => 2
		ask max_failures=101% => invalid max_failures *
		ask max_failures=-1% => invalid max_failures *
		ask max_failures=-1 => invalid max_failures *
		ask max_failures=x% => invalid max_failures *
		ask max_failures=x => invalid max_failures *
	`)
}

func TestAConfirmedRequestNamesWhatItsPlanHasShown(t *testing.T) {
	play(t, planOfAsked(func(q RolloutRequest, plan fleet.Rollout) []string {
		q = q.Confirmed(plan)
		must(t, q.CheckShown(plan))
		return printed(q.Select, q.Image, q.Revision, q.Method, q.Canaries, q.Shown)
	}), `
		promote 2, ask image=debian canaries=c2,c1 => c[1-2] | debian:2 | reboot | c[1-2]
		# The scenario begins at revision 6.
		hold, edit, ask revision=latest => c1 | 8 | refresh
		hold, edit, edit, ask revision=8 => c[1-2] | 8 | refresh
	`)
}

func TestAPlanNamesTheSelectedNodesInMaintenance(t *testing.T) {
	play(t, func(s *scenario) []string {
		return s.LeftOut([]string{"c1", "c2"})
	}, `
		c3 maintenance => -
		maintenance => c1: left out; in maintenance
	`)
}

func TestARevisionRebootsNodesOnlyForWhatARefreshCannotApply(t *testing.T) {
	play(t, planOfAsked(wavesAndMethod), `
		ask revision=latest select=c1:
			set kernel_args=nosmt => [[c1]] | reboot
			set kernel_args=nosmt, dies => [] | done
			promote 2 => [] | done
			reports files.needs=reboot => [[c1]] | reboot
			reports files.needs=reboot, hold, edit => [[c1]] | refresh
		ask revision=latest select=c1, overlay site /a, set system_overlays=site, boots, hold:
			overlay site /b => [[c1]] | reboot
			overlay site /a warewulf=4.6 => [[c1]] | reboot
			overlay site /a comment=new => [[c1]] | refresh
			overlay other /b => [[c1]] | refresh
	`)
}
