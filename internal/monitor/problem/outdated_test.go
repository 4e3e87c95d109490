package problem

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestNodesThatKeepASupersededVersionAreAProblem(t *testing.T) {
	const day, reboot = 24 * time.Hour, "samara reboot n1 --drain"
	at := func(daysAgo time.Duration, c fleet.Command) fleet.Entry {
		return fleet.Entry{Command: c, At: now.Add(-daysAgo * day)}
	}
	add := func(daysAgo time.Duration, arch string, stage bool) fleet.Entry {
		b := fleet.Blob{Digest: fleet.Digest{1}, Size: 1}
		v := fleet.ImageVersion{Root: b, Torrent: b, Kernel: b, Initramfs: b, Arch: arch, Imported: now.Add(-daysAgo * day)}
		return at(daysAgo, fleet.AddImageVersion{Image: "os", Version: v, Stage: stage, Holders: []string{"head1"}})
	}
	imported := func(daysAgo time.Duration) fleet.Entry { return add(daysAgo, "amd64", false) }
	staged := func(daysAgo time.Duration) fleet.Entry { return add(daysAgo, "amd64", true) }
	promoted := func(daysAgo time.Duration, version int) fleet.Entry {
		return at(daysAgo, fleet.PromoteImage{Image: "os", Version: version})
	}
	deleted := at(0, fleet.DeleteImage{Image: "os", Version: 1})
	limit := func(text string) fleet.Command {
		return fleet.Put(fleet.ClusterSettings{Limits: fleet.Limits{OutdatedAfter: text}})
	}
	maintenance := fleet.StartRollout{Rollout: fleet.Rollout{Purpose: fleet.PurposeMaintenanceStart, Why: "fan",
		Stages: []fleet.Stage{fleet.StageDrain}, Waves: [][]string{{"n1"}}, Timeout: time.Hour}}
	type log = []fleet.Entry
	for name, c := range map[string]struct {
		log         log // after the import of os:1
		runs, pin   int // versions; it runs 1 by default
		change      func(*fleet.Node, *fleet.Boot)
		limit, then fleet.Command
		fix         string // "" for no problem
	}{
		"within the limit":        {log: log{imported(13)}},
		"beyond it":               {log: log{imported(15)}, fix: reboot},
		"no limit":                {log: log{imported(15)}, limit: limit("")},
		"current":                 {log: log{imported(15)}, runs: 2},
		"an import since":         {log: log{imported(15), imported(1)}, fix: reboot},
		"a staged version":        {log: log{staged(30)}},
		"it runs the staged one":  {log: log{staged(30)}, runs: 2, pin: 2},
		"promoted lately":         {log: log{staged(30), promoted(1, 2)}},
		"taken back":              {log: log{imported(30), promoted(20, 1)}},
		"it runs what was undone": {log: log{imported(30), promoted(20, 1)}, runs: 2},
		"the other architecture":  {log: log{add(30, "arm64", false), add(20, "arm64", false)}},
		"an old one for arm64":    {log: log{add(30, "arm64", false), add(20, "arm64", false)}, runs: 2, fix: reboot},
		"deleted":                 {log: log{imported(15), imported(1), deleted}, fix: reboot},
		"deleted lately":          {log: log{imported(13), deleted}},
		"promoted in the future":  {log: log{staged(30), promoted(-3, 2)}, fix: reboot},
		"promoted in the past":    {log: log{staged(1), promoted(9000, 2)}},
		"imported in the future":  {log: log{imported(-400)}, fix: reboot},
		"a clock is a day ahead":  {log: log{imported(-1)}},
		"in maintenance":          {log: log{imported(15)}, then: maintenance},
		"off": {log: log{imported(15)},
			change: func(_ *fleet.Node, b *fleet.Boot) { b.PoweredOff = now }},
		"pinned": {log: log{imported(15)}, pin: 1,
			fix: "end the pin to os:1: samara node set n1 --image os; then: " + reboot},
		"pinned to the current one": {log: log{imported(15)}, pin: 2, fix: reboot},
		"its kernel is gone": {log: log{imported(15)}, change: func(n *fleet.Node, _ *fleet.Boot) { n.KernelVersion = "5" },
			fix: "correct what samara explain n1 reports about the next boot; then: " + reboot},
	} {
		state := statetest.Cluster(t, statetest.Nodes(2))
		for _, e := range append(log{imported(100)}, c.log...) {
			var err error
			if state, err = state.Apply(e, state.Revision()+1); err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
		state = statetest.Apply(t, state, cmp.Or(c.limit, limit("14d")))
		if c.then != nil {
			state = statetest.Apply(t, state, c.then)
		}
		n := fleet.Node{Name: "n1", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "os", Version: c.pin}}}
		b := fleet.Boot{ID: "b", Node: "n1", Image: fleet.ImageRef{Name: "os", Version: cmp.Or(c.runs, 1)}, LastSeen: now}
		if c.change != nil {
			c.change(&n, &b)
		}
		nodes := slices.Values([]fleet.Node{n})
		seen := nodestate.Source{Now: now, Latest: map[string]fleet.Boot{"n1": b}}
		seen.Ran = func(string) fleet.ImageRef { return b.Image }
		f := Facts{Now: now, State: state, Nodes: nodestate.New(nodestate.NewRoster(state, nodes), seen).Sum(nodes)}
		var fixes []string
		for _, p := range describe(imageOutdated(f)) {
			fixes = append(fixes, p.Fix)
		}
		if got := strings.Join(fixes, " | "); got != c.fix {
			t.Errorf("%s: got the fix %q, want %q", name, got, c.fix)
		}
	}
}
