package problem

import (
	"strings"
	"testing"
)

func TestNoLeaderNamesTheControllersToRepair(t *testing.T) {
	well, down := Controller{Alive: true}, Controller{}
	failed := Controller{Alive: true, Suspended: "input/output error"}
	for phrase, c := range map[string]struct {
		controllers [3]Controller // a checks
		want        string
	}{
		"two others cannot write": {[3]Controller{well, failed, failed}, "fix the problem disk-unwritable of b, c"},
		"one cannot write, one down": {[3]Controller{well, failed, down},
			"fix the problem disk-unwritable of b, and start samara on c;"},
		"it cannot write, one is down": {[3]Controller{failed, well, down},
			"fix the problem disk-unwritable of a, and start samara on c;"},
		"one failed and then died": {[3]Controller{failed, well, {Suspended: failed.Suspended}},
			"fix the problem disk-unwritable of a, and start samara on c;"},
		"a majority can still write":  {[3]Controller{well, well, failed}, "wait a few seconds for an election"},
		"its own problem explains it": {[3]Controller{failed, failed, well}, "no finding"},
	} {
		f := Facts{Self: Self{ID: "a"}, Controllers: c.controllers[:]}
		for i, id := range []string{"a", "b", "c"} {
			f.Controllers[i].ID, f.Controllers[i].Voter = id, true
		}
		got := "no finding"
		for _, found := range noLeader(f) {
			got = found.fix
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%s: got %q, want %q", phrase, got, c.want)
		}
	}
}
