package rollout

import (
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
)

func TestNoSoftRebootIsPlannedWhereDisksNeedARealOne(t *testing.T) {
	l := newRolloutLab(t, 1)
	const node = "n0000"
	boot := func() {
		l.report(node, func(b *fleet.Boot) {
			b.LastSeen, b.Health.SoftReboot, b.Files.System.Revision = l.now, true, l.state.Revision()
		})
	}
	scratch := func(disks string) func() { return func() { l.set(func(n *fleet.Node) { n.Scratch = disks }) } }
	wipe := fleet.OrderWipe{ID: "w1", Nodes: []fleet.NodeWipe{{Node: node, Disks: []fleet.WipeDisk{{Serial: "A"}}}}}
	for _, step := range []struct {
		what string
		do   func()
		soft bool
	}{
		{"a boot", boot, true},
		{"a layout while disks are off", scratch("nvme"), true},
		{"another boot", boot, true},
		{"disks are switched on", func() { l.apply(fleet.EnableDisks{Enabled: true}) }, false},
		{"a boot with disks", boot, true},
		{"another layout", scratch("all"), false},
		{"the first layout", scratch("nvme"), true},
		{"a wipe", func() { l.apply(wipe) }, false},
		{"its cancellation", func() { l.apply(fleet.CancelWipe{Nodes: []string{node}}) }, true},
	} {
		step.do()
		plan, err := l.cluster().Plan(RolloutRequest{Image: l.image, Select: node}, hostlist.Expand)
		if err != nil || (plan.Method == fleet.MethodSoftReboot) != step.soft {
			t.Errorf("after %s: got the method %q, %v", step.what, plan.Method, err)
		}
	}
}

func TestNoSoftRebootIsPlannedIntoAnotherInit(t *testing.T) {
	for name, c := range map[string]struct {
		setting, obstacle string
		soft              bool
	}{
		"systemd":              {"", "", true},
		"the init of a node":   {"/bin/sh", "", false},
		"the init of an image": {"", "not systemd", false},
	} {
		l := newRolloutLab(t, 1)
		if c.setting != "" {
			l.set(func(n *fleet.Node) { n.Init = c.setting })
		}
		l.report("n0000", func(b *fleet.Boot) { b.LastSeen, b.Health.SoftReboot = l.now, true })
		cluster := l.cluster()
		cluster.SoftRebootObstacle = func(fleet.Digest, bool) string { return c.obstacle }
		plan, err := cluster.Plan(RolloutRequest{Image: l.image, Select: "n0000"}, hostlist.Expand)
		if err != nil || (plan.Method == fleet.MethodSoftReboot) != c.soft {
			t.Errorf("%s: got the method %q, %v", name, plan.Method, err)
		}
	}
}

func TestAPlanSaysWhichNodesRuleOutASoftReboot(t *testing.T) {
	l := newRolloutLab(t, 4) // the last one is off
	l.report("n0000", func(b *fleet.Boot) { b.LastSeen, b.Health.SoftReboot = l.now, true })
	l.report("n0001", func(b *fleet.Boot) { b.LastSeen, b.Health.LegacySystemd = l.now, true })
	l.report("n0002", func(b *fleet.Boot) { b.LastSeen, b.Health.SoftReboot, b.Image.Version = l.now, true, 99 })
	l.report("n0003", func(b *fleet.Boot) { b.LastSeen = l.now.Add(-time.Hour) })
	obstacles := l.cluster().Obstacles(l.image, []string{"n0000", "n0001", "n0002", "n0003"})
	got := Describe(RolloutView{Obstacles: obstacles, Downloads: []Download{{Nodes: []string{"n0000"}}}}).Forecast
	want := []RolloutFact{
		{"fetch", "nothing for n0000: the image is there already"},
		{"note", "no soft reboot for n0001: systemd is older than 254, and the setting legacy_soft_reboot is off"},
		{"note", "no soft reboot for n0002: " + l.image.Name + ":99 is deleted, so its kernel is not known"},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestALegacySoftRebootIsPlannedOnlyWithItsSetting(t *testing.T) {
	older, newer := fleet.HealthReport{LegacySystemd: true}, fleet.HealthReport{SoftReboot: true}
	for name, c := range map[string]struct {
		setting     *bool
		health      [2]fleet.HealthReport
		olderTarget bool
		soft        bool
	}{
		"no setting":                      {nil, [2]fleet.HealthReport{older, older}, true, false},
		"the setting is false":            {new(false), [2]fleet.HealthReport{older, older}, true, false},
		"the setting":                     {new(true), [2]fleet.HealthReport{older, older}, true, true},
		"an agent of an earlier release":  {new(true), [2]fleet.HealthReport{older, {}}, true, false},
		"both kinds, to a newer systemd":  {new(true), [2]fleet.HealthReport{older, newer}, false, true},
		"both kinds, to an older systemd": {new(true), [2]fleet.HealthReport{newer, older}, true, false},
	} {
		l := newRolloutLab(t, 2)
		l.set(func(n *fleet.Node) { n.LegacySoftReboot = c.setting })
		for i, node := range []string{"n0000", "n0001"} {
			l.report(node, func(b *fleet.Boot) { b.LastSeen, b.Health = l.now, c.health[i] })
		}
		cluster := l.cluster()
		cluster.SoftRebootObstacle = func(_ fleet.Digest, legacy bool) string {
			return map[bool]string{true: "systemd 252"}[c.olderTarget && !legacy]
		}
		plan, err := cluster.Plan(RolloutRequest{Image: l.image, Select: "n[0000-0001]"}, hostlist.Expand)
		if err != nil || (plan.Method == fleet.MethodSoftReboot) != c.soft {
			t.Errorf("%s: got the method %q, %v", name, plan.Method, err)
		}
	}
}

func TestOnlyARunningNodeWithAKnownLayoutNeedsADiskSetup(t *testing.T) {
	play(t, func(s *scenario) []string {
		return s.NeedDiskSetup([]string{"c1"})
	}, `
		disks, set scratch=all:
			=> c1
			dies => -
			boots => -
			reports files.system.revision=0 => -
			reports files.system.revision=999 => -
	`)
}
