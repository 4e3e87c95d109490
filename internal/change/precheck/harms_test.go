package precheck

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestPromotingAStagedVersionOverALaterOneDropsChanges(t *testing.T) {
	_, version, _ := statetest.Cluster(t).ImageVersion(fleet.ImageRef{Name: "debian"})
	version.Number = 0
	add := func(stage bool) fleet.Command {
		version.Root.Digest[0]++
		return &fleet.AddImageVersion{Image: "debian", Holders: []string{"head1"}, Version: version, Stage: stage}
	}
	second := fleet.PromoteImage{Image: "debian", Version: 2}
	for name, c := range map[string]struct {
		before []fleet.Command
		harms  int
	}{
		"the newest version":     {[]fleet.Command{add(true)}, 0},
		"before a staged one":    {[]fleet.Command{add(true), add(true)}, 0},
		"over a later one":       {[]fleet.Command{add(true), add(false)}, 1},
		"over a promoted one":    {[]fleet.Command{add(true), add(true), fleet.PromoteImage{Image: "debian", Version: 3}}, 1},
		"back to a current one":  {[]fleet.Command{add(false), add(false)}, 0},
		"back to a promoted one": {[]fleet.Command{add(true), second, add(false)}, 0},
	} {
		got, err := checkerOfN1().Check(t.Context(), statetest.Cluster(t, c.before...), fleet.Entry{Command: second})
		if err != nil || len(got.Harms) != c.harms {
			t.Errorf("%s: got the harms %v, %v; want %d", name, got.Harms, err, c.harms)
		}
	}
}
