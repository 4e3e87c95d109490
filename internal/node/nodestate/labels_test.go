package nodestate

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// racked returns a state with the nodes n1 to n40, ten in each of the racks r1 to r4. Two racks share a switch.
func racked(t *testing.T) fleet.State {
	var nodes []fleet.Node
	for i := range 40 {
		n := fleet.Node{Name: fmt.Sprint("n", i+1)}
		n.Rack, n.SwitchPort = fmt.Sprint("r", i/10+1), fmt.Sprintf("Leaf%d:Gi0/%d", i/20+1, i)
		nodes = append(nodes, n)
	}
	return statetest.Cluster(t, fleet.Put(nodes...))
}

// observe returns the observations of a cluster in which all nodes are ready, except for what change does to them.
func observe(state fleet.State, change func(number int, b *fleet.Boot)) Observations {
	latest := map[string]fleet.Boot{}
	for i := 1; i <= state.CountNodes(); i++ {
		b := bootTo(fleet.PhaseReady, 20*time.Second)
		b.Node = fmt.Sprint("n", i)
		change(i, &b)
		b.LastSeenStamp = b.LastSeen.Sub(diagnosed)
		latest[b.Node] = b
	}
	ran := func(string) fleet.ImageRef { return fleet.ImageRef{} }
	return New(NewRoster(state, state.ResolveAll()), Source{Now: diagnosed, Latest: latest, Ran: ran})
}

func TestLabelsAndTheirProblems(t *testing.T) {
	state := racked(t)
	for name, c := range map[string]struct {
		change       func(*fleet.Boot)
		state, label string
		causes       []Cause
	}{
		"healthy": {func(*fleet.Boot) {}, "ready", "ready", nil},
		"switched off": {func(b *fleet.Boot) { b.PoweredOff, b.PoweredOffBy = diagnosed, "mia" },
			"silent", "off", nil},
		"off without an order": {func(b *fleet.Boot) { b.PoweredOff = diagnosed }, "silent", "dead", []Cause{Lost}},
		"its probes fail":      {func(b *fleet.Boot) { b.Lost = diagnosed }, "silent", "dead", []Cause{Lost}},
		"no report":            {func(b *fleet.Boot) { b.LastSeen = before(time.Hour) }, "silent", "dead", []Cause{Lost}},
		"dead for days":        {func(b *fleet.Boot) { b.LastSeen = before(48 * time.Hour) }, "silent", "silent", nil},
		"panicked": {func(b *fleet.Boot) { b.Lost, b.Panicked, b.Panic = diagnosed, diagnosed, "Fatal exception" },
			"silent", "panic", []Cause{Panicked}},
		"in slow firmware": {func(b *fleet.Boot) { b.LastSeen, b.Restarting = before(10*time.Minute), true },
			"silent", "rebooting", nil},
		"out of sight": {func(b *fleet.Boot) { b.LastSeen, b.Unconfirmed = before(48*time.Hour), true },
			"ready", "unknown", nil},
		"out of sight in its boot": {func(b *fleet.Boot) {
			b.LastSeen, b.Unconfirmed = before(time.Hour), true
			b.Phases = []fleet.PhaseEvent{{Phase: fleet.PhaseManifest, At: b.LastSeen}}
		}, "manifest", "unknown", nil},
		"two resets":   {func(b *fleet.Boot) { b.UnorderedReboots = 2 }, "ready", "ready", nil},
		"three resets": {func(b *fleet.Boot) { b.UnorderedReboots = 3 }, "ready", "flapping", []Cause{Flapping}},
	} {
		o := observe(state, func(number int, b *fleet.Boot) {
			if number == 1 {
				c.change(b)
			}
		})
		n, _ := state.Node("n1")
		var causes []Cause
		for cause := range o.Sum(state.Nodes()).Conditions {
			causes = append(causes, cause)
		}
		if v := o.View(n); v.State != c.state || v.Label() != c.label || !slices.Equal(causes, c.causes) {
			t.Errorf("%s: got %s, shown as %s, with the causes %v; want %s, %s and %v",
				name, v.State, v.Label(), causes, c.state, c.label, c.causes)
		}
		for _, word := range []string{c.state, c.label} {
			if has, err := o.Observed("state", word); err != nil || !has("n1") {
				t.Errorf("%s: state=%s does not select the node: %v", name, word, err)
			}
		}
	}
}

func TestManyDeathsAreOneProblem(t *testing.T) {
	state := racked(t)
	const together = "{nodes} stopped at the same time"
	for name, c := range map[string]struct {
		dies  func(number int) bool
		apart time.Duration // between the deaths of two neighbours
		want  string        // "" if they died alone
	}{
		"a few":      {func(n int) bool { return n%13 == 0 }, 0, ""},
		"one by one": {func(n int) bool { return n <= 10 }, time.Minute, ""},
		"a rack": {func(n int) bool { return n <= 10 }, time.Second,
			together + "; all are in rack r1; all are on switch leaf1"},
		"a switch": {func(n int) bool { return n > 20 }, 0,
			together + "; all are in rack r3 or r4; all are on switch leaf2"},
		"a rack and one more": {func(n int) bool { return n <= 10 || n == 40 }, 0,
			together + "; most are in rack r1; most are on switch leaf1"},
		"scattered": {func(n int) bool { return n%4 == 0 }, 0, together},
		"all":       {func(int) bool { return true }, 0, together + "; no other node was left running"},
	} {
		dead := 0
		s := observe(state, func(number int, b *fleet.Boot) {
			if c.dies(number) {
				dead++
				b.Lost, b.LastSeen = diagnosed, before(time.Minute+time.Duration(number)*c.apart)
			}
		}).Sum(state.Nodes())
		got, found := "", s.Conditions[Lost]
		if mass := s.Conditions[LostTogether]; len(mass) > 0 {
			got, found = mass[0].Pattern, mass
		}
		if got != c.want || len(found) != dead {
			t.Errorf("%s: got %q for %d nodes, want %q for %d", name, got, len(found), c.want, dead)
		}
	}
}

func TestOnlyASignOfLifeShowsThatAProblemIsOver(t *testing.T) {
	state := racked(t)
	for phase, want := range map[fleet.Phase]bool{fleet.PhasePower: true, fleet.PhaseDHCP: false} {
		o := observe(state, func(_ int, b *fleet.Boot) { b.Phases = []fleet.PhaseEvent{{Phase: phase, At: diagnosed}} })
		if got := o.Sum(state.Nodes()).Unobserved["n1"]; got != want {
			t.Errorf("in the phase %s, the node is unobserved: %t, want %t", phase, got, want)
		}
	}
}

func TestWhatMakesDeathsCritical(t *testing.T) {
	state := racked(t)
	for name, c := range map[string]struct {
		change   func(number int, b *fleet.Boot)
		critical int
	}{
		"all nodes panic": {func(_ int, b *fleet.Boot) { b.Lost, b.Panicked = diagnosed, diagnosed }, 40},
		"two die, and later the others": {func(number int, b *fleet.Boot) {
			b.Lost = diagnosed
			if number%20 == 0 {
				b.LastSeen = before(time.Hour)
			}
		}, 38},
		"two die, and later the others are switched off": {func(number int, b *fleet.Boot) {
			if number%20 == 0 {
				b.LastSeen = before(time.Hour)
			} else {
				b.PoweredOff, b.PoweredOffBy = diagnosed, "mia"
			}
		}, 0},
	} {
		if got := observe(state, c.change).Sum(state.Nodes()).Conditions[LostTogether]; len(got) != c.critical {
			t.Errorf("%s: %d nodes are in the critical problem, want %d", name, len(got), c.critical)
		}
	}
}

func TestASilentNodeIsNotDeadWhileItsFirmwareIsUpdated(t *testing.T) {
	nodes := []string{"n1"}
	n1 := fleet.Node{Name: "n1", Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}}}
	state := statetest.Cluster(t, fleet.Put(n1, fleet.Node{Name: "n2"}),
		fleet.StartRollout{Rollout: fleet.Rollout{
			Name: "u", Waves: [][]string{nodes}, Method: fleet.MethodReboot, Timeout: time.Hour,
			Update: &fleet.Update{Flash: "flash", Changes: []fleet.UpdateChange{{Nodes: nodes}}},
		}},
		fleet.StepRollout{Name: "u", Begin: 1, Staged: true})
	state = statetest.Apply(t, state, fleet.StepRollout{
		Name: "u", After: state.LastStep(),
		Stages: map[string]fleet.Stage{"n1": fleet.StageFlash}, Boots: map[string]string{"n1": "1"},
	})
	o := observe(state, func(_ int, b *fleet.Boot) { b.Lost = diagnosed })
	if labels := o.Sum(state.Nodes()).Labels; labels[LabelUpdating] != 1 || labels[DownDead] != 1 {
		t.Errorf("the status counts %v", labels)
	}
	for field, value := range map[string]string{"state": DownDead, "down": "true"} {
		if has, err := o.Observed(field, value); err != nil || has("n1") || !has("n2") {
			t.Errorf("%s=%s must select n2 and not n1: %v", field, value, err)
		}
	}
}
