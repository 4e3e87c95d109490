package prober

import (
	"net/netip"
	"reflect"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A bench is one controller and its node n1, in virtual time.
type bench struct {
	*Prober
	state   fleet.State
	now     time.Time
	key     []byte
	probes  int
	answers [][]byte
}

var mac = fleet.MAC{2, 0, 0, 0, 0, 1}

func newBench(t *testing.T) *bench {
	n := fleet.Node{Name: "n1"}
	n.Interfaces = []fleet.Interface{{Name: "default", MAC: mac, IP: netip.MustParseAddr("10.0.0.11")}}
	b := &bench{state: statetest.Cluster(t, fleet.Put(n)), now: time.Unix(1e9, 0)}
	cluster, _ := b.state.Cluster()
	now := func() time.Time { return b.now }
	b.key = cluster.WakeKey("n1", "b1")
	b.Prober = New(observe.New(func(fleet.MAC) (string, bool) { return "n1", true }, now), now, 1)
	return b
}

// A behaviour is what a node does for a time.
type behaviour struct {
	lasts            time.Duration
	reports, answers bool
	old              bool // its agent does not know probes
	replays          bool // somebody sends its earlier answers again
	unsent           bool // the controller cannot send probes to it
}

// run returns when the node was first taken for dead, or 0.
func (b *bench) run(does behaviour) (dead time.Duration) {
	for passed := time.Duration(0); passed < does.lasts; passed += StepInterval {
		if does.reports && passed%fleet.MaxReportGap == 0 {
			ready := []fleet.PhaseReport{{Phase: fleet.PhaseReady}}
			b.journal.RecordReport("n1", mac, fleet.Report{BootID: "b1", AnswersProbes: !does.old, Phases: ready})
		}
		b.now = b.now.Add(StepInterval)
		for _, probe := range b.Step(b.state, "head1", false) {
			b.probes++
			if does.unsent {
				b.recordSend(probe, syscall.ENOBUFS)
				continue
			}
			b.recordSend(probe, nil)
			if does.answers {
				b.answers = append(b.answers, fleet.AnswerProbe(b.key, probe.Datagram))
				b.Receive(b.answers[len(b.answers)-1])
			}
			if does.replays {
				b.Receive(b.answers[len(b.answers)-1])
				b.Receive(probe.Datagram)
			}
		}
		if dead == 0 && b.journal.Present("n1").IsSilent(b.now) {
			dead = passed + StepInterval
		}
	}
	return dead
}

func TestWhenANodeIsTakenForDead(t *testing.T) {
	const cycles = 5 * fleet.MaxReportGap
	healthy := behaviour{lasts: cycles + StepInterval, reports: true, answers: true}
	firewall := behaviour{lasts: healthy.lasts, reports: true}
	dead := behaviour{lasts: 10 * time.Minute}
	for name, c := range map[string]struct {
		before, then     behaviour
		earliest, latest time.Duration // 0 for never
	}{
		"it dies": {healthy, dead, 25 * time.Second, 28 * time.Second},
		"it dies, and its answers are replayed": {
			healthy, behaviour{lasts: time.Minute, replays: true}, 25 * time.Second, 28 * time.Second},
		"its reports are lost":      {healthy, behaviour{lasts: 4 * time.Minute, answers: true}, 0, 0},
		"a firewall closes":         {healthy, firewall, 0, 0},
		"it dies behind a firewall": {firewall, dead, fleet.SilentAfter, fleet.SilentAfter + time.Second},
		"neither probes nor reports pass": {
			healthy, behaviour{lasts: dead.lasts, unsent: true},
			fleet.SilentAfter - time.Second, fleet.SilentAfter + time.Second},
		"it has died while no probe could be sent": {
			behaviour{lasts: 40 * time.Second, reports: true, unsent: true}, dead, 10 * time.Second, 15 * time.Second},
		"an old agent dies": {
			behaviour{lasts: healthy.lasts, reports: true, old: true}, dead, fleet.SilentAfter, fleet.SilentAfter + time.Second},
	} {
		b := newBench(t)
		if at := b.run(c.before); at != 0 {
			t.Errorf("%s: taken for dead after %s, while it reported", name, at)
		}
		if at := b.run(c.then); at < c.earliest || at > c.latest {
			t.Errorf("%s: taken for dead after %s, want %s to %s", name, at, c.earliest, c.latest)
		}
	}
}

func TestProbesThatAreNotSentAreReportedUntilOneIs(t *testing.T) {
	b := newBench(t)
	for i, step := range []struct {
		does            behaviour
		unsent, blocked bool
	}{
		{behaviour{lasts: 17 * time.Second, reports: true, unsent: true}, false, false}, // two probes
		{behaviour{lasts: 2 * time.Second, unsent: true}, true, false},
		{behaviour{lasts: 3 * time.Second, reports: true, answers: true}, false, false},
		// The other controllers learn that they cannot count on this one.
		{behaviour{lasts: 3 * fleet.MaxReportGap, reports: true, unsent: true}, true, true},
		{behaviour{lasts: slowInterval + time.Second, reports: true, answers: true}, false, false},
	} {
		if at := b.run(step.does); at != 0 {
			t.Errorf("step %d: taken for dead after %s", i, at)
		}
		var want Unsent
		if step.unsent {
			want = Unsent{[]string{"n1"}, netip.MustParseAddr("10.0.0.11"), syscall.ENOBUFS}
		}
		got, blocked := b.Unsent(), b.journal.Present("n1").ProbesBlocked
		if !reflect.DeepEqual(got, want) || blocked != step.blocked {
			t.Errorf("step %d: got %v and blocked: %v, want %v and %v", i, got, blocked, want, step.blocked)
		}
	}
}

func TestAHealthyNodeGetsOneProbeBetweenTwoReports(t *testing.T) {
	b := newBench(t)
	if b.run(behaviour{lasts: 10 * fleet.MaxReportGap, reports: true, answers: true}); b.probes != 10 {
		t.Errorf("got %d probes for 10 reports", b.probes)
	}
}

func TestAControllerThatStallsMissesNoNode(t *testing.T) {
	b := newBench(t)
	b.run(behaviour{lasts: 15 * time.Second, reports: true})
	b.now = b.now.Add(2 * time.Minute)
	if at := b.run(behaviour{lasts: 5 * time.Second}) + b.run(behaviour{lasts: time.Minute, answers: true}); at != 0 {
		t.Errorf("taken for dead %s after the stall", at)
	}
}

func TestAProbeThatIsRepeatedHasThePresentKey(t *testing.T) {
	b := newBench(t)
	b.run(behaviour{lasts: 15 * time.Second, reports: true})
	b.probe(b.watches["n1"], []byte("the key before a rotation"), b.now)
	if at := b.run(behaviour{lasts: time.Minute, answers: true}); at != 0 {
		t.Errorf("taken for dead after %s", at)
	}
}

func BenchmarkIdleProber(b *testing.B) {
	state := statetest.Cluster(b, statetest.Nodes(5000))
	now := func() time.Time { return time.Unix(1e9, 0) }
	p := New(observe.New(func(fleet.MAC) (string, bool) { return "", false }, now), now, 1)
	ready := fleet.Report{BootID: "b1", AnswersProbes: true, Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady}}}
	for i, n := range slices.Collect(state.Nodes()) {
		p.journal.RecordReport(n.Name, fleet.MAC{2, byte(i >> 8), byte(i)}, ready)
	}
	p.Step(state, "head1", false)
	if got := len(p.watches); got != state.CountNodes() {
		b.Fatalf("%d nodes are watched, want all", got)
	}
	for b.Loop() {
		p.Step(state, "head1", false)
	}
}
