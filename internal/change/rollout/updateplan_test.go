package rollout

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/bmc/hwinventory"
)

func TestAnUpdateIsPlannedForWhatDiffersAndCanBeChanged(t *testing.T) {
	nothing := func(*scenario, *updateLab) {}
	steps := func(text string) func(*scenario, *updateLab) { return func(s *scenario, _ *updateLab) { s.do(text) } }
	read := func(edit func(*hwinventory.Hardware)) func(*scenario, *updateLab) {
		return func(_ *scenario, l *updateLab) { l.read("c1", edit) }
	}
	preset := func(forces string) func(*scenario, *updateLab) { // NUMA=Off locks SMT, and gives it a value
		return func(s *scenario, l *updateLab) {
			s.do("set bios.NUMA=Off")
			when := []bios.LockCondition{{{Setting: "NUMA", Operator: "EQU", Value: "Off"}}}
			lock := bios.Lock{When: when, Forces: map[string][]bios.LockCondition{forces: when}}
			l.read("c1", func(h *hwinventory.Hardware) {
				h.Settings["NUMA"], h.Registry = "On", bios.Registry{"NUMA": {}, "SMT": {Lock: lock}}
			})
		}
	}
	const onlyOne = "want only one of"
	for name, c := range map[string]struct {
		given   func(*scenario, *updateLab)
		request string
		want    string // among the name, the waves, the state, the changes, the warnings and the error
	}{
		"BIOS settings":    {nothing, "bios", "bios-"},
		"firmware":         {steps("cluster bios_write=false"), "firmware=x", "firmware-"},
		"both":             {nothing, "bios firmware=x", onlyOne},
		"an image too":     {nothing, "bios image=debian", onlyOne},
		"a revision too":   {nothing, "bios revision=latest", onlyOne},
		"a promotion":      {nothing, "bios promote", onlyOne},
		"no such node":     {nothing, "bios select=c9", "node c9: not found"},
		"a bad budget":     {nothing, "bios max_failures=x", "invalid max_failures"},
		"equal changes":    {nothing, "bios select=c[1-2]", "[{[c1 c2] map[SMT:On] map[SMT:Off]}] []"},
		"one entry":        {steps("set bios.NUMA=Off"), "bios only=SMT", "map[SMT:Off]}] []"},
		"no baseline":      {steps("compute bios=null"), "bios", "none of these nodes has the setting bios"},
		"no difference":    {steps("set bios.SMT=On"), "bios", "[] done"},
		"a maintenance":    {steps("maintenance"), "bios", "no nodes: c1: left out; in maintenance"},
		"a running update": {steps("health flash.running"), "firmware=x", "still running"},
		"an old agent":     {steps("health parts="), "bios", "[[c1]]"},
		"a degraded node":  {steps("degraded, c[1-2] reports image=debian:1"), "bios select=c[1-2]", "[[c2] [c1]]"},

		"a lock at the wanted value": {preset("Off"), "bios", "map[NUMA:Off SMT:Off]}] []"},
		"a lock at another value":    {preset("On"), "bios", "of its BMC: SMT is locked at On while NUMA is Off"},
		"a lock at an unknown value": {preset(""), "bios", "c1: the new settings lock SMT at values"},
		"a side effect of a lock":    {preset("Auto"), "bios only=NUMA", "map[NUMA:On SMT:On] map[NUMA:Off SMT:Auto]"},
		"a BMC that withholds settings": {
			read(func(h *hwinventory.Hardware) { h.UnreadSettings, h.Withheld = true, true }),
			"firmware=x", "[c1: the BMC does not show the BIOS settings",
		},
		"a pending setting with the name of a part": {
			read(func(h *hwinventory.Hardware) { h.Pending = map[string]string{"bios": "2"} }), "firmware=x", "are pending",
		},
	} {
		s, l, q := newScenario(t), newUpdateLab(t, fleet.Settings{}), RolloutRequest{Select: "c1"}
		s.Cluster = l.Cluster
		c.given(s, l)
		s.decode(&q, strings.Fields(c.request))
		plan, warnings, err := s.PlanUpdate(q, hostlist.Expand)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintln(plan.Name, plan.Waves, plan.State, plan.Update.Changes, warnings)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestAnUpdateThatWasNotShownIsInvalidAndOneThatHasChangedAConflict(t *testing.T) {
	for shown, want := range map[string]error{"": fleet.ErrInvalid, "other": fleet.ErrConflict} {
		if err := (RolloutRequest{Shown: shown}).CheckShown(fleet.Rollout{Update: &fleet.Update{}}); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", shown, err, want)
		}
	}
}

func TestOnlyAPlanListsMoreThanTenChanges(t *testing.T) {
	for want, c := range map[string]struct {
		state fleet.RolloutState
		names string
	}{
		`k from "" to On on c1`:           {"", "abcdefghijkl"},
		"and 2 more, which -o json shows": {fleet.RolloutRunning, "abcdefghijkl"},
		"reboot":                          {fleet.RolloutRunning, "abcdefghij"},
	} {
		change := fleet.UpdateChange{Nodes: []string{"c1"}, To: map[string]string{}}
		for _, name := range c.names {
			change.To[string(name)] = "On"
		}
		r := fleet.Rollout{State: c.state, Method: fleet.MethodReboot, Waves: [][]string{change.Nodes}}
		r.Update = &fleet.Update{Changes: []fleet.UpdateChange{change}}
		if got := Describe(RolloutView{Rollout: r, Ready: []int{0}}).Facts[10].Text; got != want {
			t.Errorf("%+v: the eleventh fact is %q, want %q", c, got, want)
		}
	}
}
