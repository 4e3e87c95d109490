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
