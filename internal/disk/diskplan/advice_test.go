package diskplan

import (
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/shell"
)

var oddSerials = []string{shell.Hostile, "S1;touch${IFS}ran", "A,B", `A"B`, "--yes", "A  B", "A|B/C", "[Ä]"}

func TestAdvisedWipeNamesExactlyTheDisks(t *testing.T) {
	for _, serial := range oddSerials {
		advice := orderWipe(fleet.FoundDisk{Serial: serial}, fleet.FoundDisk{Serial: "z"})
		flags := pflag.NewFlagSet("wipe", pflag.ContinueOnError)
		got := flags.StringSlice("serial", nil, "")
		err := flags.Parse(shell.Words(t, "sh", strings.TrimPrefix(advice, "run samara node wipe ")))
		if err != nil || !slices.Equal(*got, []string{serial, "z"}) || !slices.Equal(flags.Args(), []string{AnyNode}) {
			t.Errorf("%s: got the serial numbers %q of %q, %v; want %q and z", advice, *got, flags.Args(), err, serial)
		}
	}
}

func TestAdvisedSelectorKeepsTheDisk(t *testing.T) {
	for _, serial := range oddSerials {
		d := disk{FoundDisk: fleet.FoundDisk{Serial: serial}, oneOfSeveral: true}
		term := strings.TrimSuffix(strings.TrimPrefix(d.howToKeep(), "to keep it, add "), " to the selector; ")
		for _, quote := range []string{"", "'", `"`} {
			words := shell.Words(t, "sh", quote+term+quote)
			s, err := fleet.ParseDiskSelector(words[0])
			if len(words) != 1 || err != nil || s.Matches(d.FoundDisk) || !s.Matches(fleet.FoundDisk{Serial: "S2"}) {
				t.Errorf("serial number %q: %q does not exclude just that disk: %v", serial, words, err)
			}
		}
	}
}
