package rules

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestArgumentsOfDracutWithoutEffectAreWarnedOf(t *testing.T) {
	with := func(args string) fleet.Edit {
		return fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{KernelArgs: strings.Fields(args)}})
	}
	const idle = " has no effect, because nodes boot without dracut; "
	s := statetest.Cluster(t, with("rd.shell"))
	for args, want := range map[string]string{
		"rd.driver.blacklist=a rd.driver.pre=b rd.driver.post=c rdinit=/x": "",

		"rd.shell quiet":                "",
		"rd.luks.uuid=a rd.luks.uuid=b": "node n1: the kernel argument rd.luks.uuid" + idle + "remove it",
		"rd.drivers.pre=vfio-pci":       "node n1: the kernel argument rd.drivers.pre" + idle + "did you mean rd.driver.pre?",
	} {
		change, err := NewChange(s, fleet.Entry{Command: with(args)})
		if err != nil {
			t.Fatal(err)
		}
		if warnings, err := Check(change); err != nil || strings.Join(warnings, "\n") != want {
			t.Errorf("%s: got %q, %v, want %q", args, warnings, err, want)
		}
	}
}
