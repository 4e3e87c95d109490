package rules

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestRulesForMachinesThatBootTheirOwnDisks(t *testing.T) {
	node := func(name, profile string, s fleet.Settings) fleet.Edit {
		return fleet.Put(fleet.Node{Name: name, Profiles: []string{profile}, Settings: s})
	}
	profile := func(name string, s fleet.Settings) fleet.Edit {
		return fleet.Put(fleet.Profile{Name: name, Settings: s})
	}
	var (
		unchecked = fleet.Settings{LocalBoot: new(true)}
		checked   = fleet.Settings{LocalBoot: new(true), ReadyPort: 2049}
		waits     = fleet.Settings{After: []string{"storage"}}
		plain     = fleet.Settings{}
		imported  = node("s1", "storage", unchecked)
	)
	imported.Import = true
	const refused, fromDisk = "refused: after", "the next boot is from the local disk"
	for name, c := range map[string]struct {
		before []fleet.Edit
		edit   fleet.Edit
		want   string
	}{
		"a profile begins to wait": {[]fleet.Edit{node("s1", "storage", unchecked)}, profile("compute", waits), refused},
		"a node begins to wait":    {[]fleet.Edit{node("s1", "storage", unchecked)}, node("c1", "compute", waits), refused},
		"a server joins":           {[]fleet.Edit{profile("compute", waits)}, node("s1", "storage", unchecked), refused},
		"its profile gets the setting": {
			[]fleet.Edit{profile("compute", waits), node("s1", "storage", plain)}, profile("storage", unchecked), refused,
		},
		"its port is taken away": {
			[]fleet.Edit{profile("compute", waits), node("s1", "storage", checked)}, node("s1", "storage", unchecked), refused,
		},
		"it has a port":      {[]fleet.Edit{profile("compute", waits)}, node("s1", "storage", checked), fromDisk},
		"it waits itself":    {[]fleet.Edit{profile("compute", waits)}, node("c1", "compute", unchecked), fromDisk},
		"an import has that": {[]fleet.Edit{profile("compute", waits)}, imported, "--ready-port"},
		"that was stored": {
			[]fleet.Edit{profile("compute", waits), imported},
			node("s1", "storage", fleet.Settings{LocalBoot: new(true), Rack: "a"}), "[]",
		},
		"it has no MAC address": {nil, node("s1", "storage", checked), "discovery may take the machine"},
		"a controller is cut off": {
			[]fleet.Edit{node("s1", "storage", plain)}, node("s1", "storage", checked), "back or off: head3",
		},
		"it has a scheduler": {
			[]fleet.Edit{profile("compute", fleet.Settings{Scheduler: fleet.SchedulerSlurm})}, node("c1", "compute", unchecked),
			"refused: local_boot",
		},
		"it has a budget": {
			[]fleet.Edit{profile("storage", fleet.Settings{MaxDown: "1"})}, node("s1", "storage", unchecked), "does not count",
		},
		"a port alone":     {nil, node("s1", "storage", fleet.Settings{ReadyPort: 22}), "no effect without local_boot"},
		"the setting ends": {[]fleet.Edit{imported}, node("s1", "storage", plain), "disk settings apply then"},
	} {
		commands := []fleet.Command{
			fleet.SetFormat{Format: fleet.Format}, profile("storage", plain), profile("compute", plain),
		}
		for _, e := range c.before {
			commands = append(commands, e)
		}
		change, err := NewChange(stateWith(t, fleet.OverlayVersion, commands...), fleet.Entry{Command: c.edit})
		if err != nil {
			t.Fatal(err)
		}
		warnings, err := Check(change)
		got := fmt.Sprint(append(warnings, LocalBootWarnings(change, func() []string { return []string{"head3"} })...))
		if refusal, ok := errors.AsType[*fleet.Refusal](err); ok {
			got = "refused: " + refusal.Field
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, %v, want %q", name, got, err, c.want)
		}
	}
}
