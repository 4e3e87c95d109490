package nodestate

import (
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestWordsForHowANodeIs(t *testing.T) {
	now := time.Now()
	at := func(phase fleet.Phase, ago time.Duration, changes ...func(*fleet.Boot)) fleet.Boot {
		b := fleet.Boot{Node: "n1", LastSeen: now.Add(-ago), Phases: []fleet.PhaseEvent{{Phase: phase, At: now.Add(-ago)}}}
		for _, change := range changes {
			change(&b)
		}
		return b
	}
	var (
		reports    = func(b *fleet.Boot) { b.LastSeen = now }
		off        = func(b *fleet.Boot) { b.PoweredOff = now }
		fails      = func(b *fleet.Boot) { b.Failure = "no peers" }
		checked    = func(b *fleet.Boot) { b.Health.Checks = "gpus" }
		sick       = func(b *fleet.Boot) { b.Health.Failure = "7 GPUs" }
		degraded   = func(b *fleet.Boot) { b.Faults = []fleet.Fault{{}} }
		stops      = func(b *fleet.Boot) { b.ShuttingDown = true }
		reboots    = func(b *fleet.Boot) { b.Rebooting = true }
		inFirmware = func(b *fleet.Boot) { b.Restarting = true }
	)
	const power, image, booted, ready = fleet.PhasePower, fleet.PhaseImage, fleet.PhaseBooted, fleet.PhaseReady
	for name, c := range map[string]struct {
		boot fleet.Boot
		want string
	}{
		"never seen":           {fleet.Boot{}, ""},
		"just switched on":     {at(power, 0), "alive on-its-way"},
		"in slow firmware":     {at(power, 10*time.Minute), "on-its-way"},
		"hung in its firmware": {at(power, startPatience), ""},
		"switched off there":   {at(power, 0, off), ""},
		"before its manifest":  {at(fleet.PhaseNetwork, 0), "alive on-its-way"},
		"with its image":       {at(image, 0), "alive agent on-its-way coming-up"},
		"silent with it":       {at(image, time.Hour), "coming-up"},
		"failing a step":       {at(image, 0, fails), "alive agent"},
		"without progress":     {at(image, startPatience, reports), "alive agent"},
		"booted":               {at(booted, 0), "alive agent up coming-up"},
		"past its checks":      {at(booted, 0, checked), "alive agent up jobs"},
		"quarantined at once":  {at(booted, 0, checked, sick), "alive agent up"},
		"ready":                {at(ready, 0), "alive agent up ready stays-ready healthy jobs"},
		"degraded":             {at(ready, 0, degraded), "alive agent up ready stays-ready jobs"},
		"quarantined later":    {at(ready, 0, sick), "alive agent up jobs"},
		"asked to shut down":   {at(ready, 0, stops), "alive agent up ready healthy jobs"},
		"rebooting":            {at(ready, time.Hour, reports, reboots), "alive agent healthy on-its-way"},
		"rebooted":             {at(ready, 10*time.Minute, reboots, inFirmware), "on-its-way"},
		"silent":               {at(ready, time.Hour), "jobs"},
	} {
		var got []string
		add := func(word string, is bool) {
			if is {
				got = append(got, word)
			}
		}
		add("alive", IsAlive(c.boot, now))
		add("agent", HasAgent(c.boot, now))
		add("up", IsUp(c.boot, now))
		add("ready", c.boot.IsReady(now))
		add("stays-ready", StaysReady(c.boot, now))
		add("healthy", IsHealthy(c.boot, now))
		add("on-its-way", IsOnItsWay(c.boot, now))
		add("coming-up", IsComingUp(c.boot))
		add("jobs", MayHaveJobs(c.boot))
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
