package machines

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A leadingStore is a Store whose controller always leads.
type leadingStore struct {
	Store
	log statetest.Store
}

func (s *leadingStore) State() fleet.State { return s.log.State() }

func (s *leadingStore) Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error) {
	return s.log.Propose(ctx, e)
}

func (s *leadingStore) Wait(ctx context.Context, after fleet.Revision) (fleet.State, error) {
	return s.log.Wait(ctx, after)
}

func (s *leadingStore) Leading(ctx context.Context) (context.Context, error) { return ctx, nil }

// rebootOfOneNode returns a state in which a rollout is to reboot n1, and an empty journal.
func rebootOfOneNode(t *testing.T, mac fleet.MAC) (fleet.State, *observe.Journal) {
	n := fleet.Node{Name: "n1"}
	n.Image = fleet.ImageRef{Name: "debian"}
	n.Interfaces = []fleet.Interface{{Name: "eth0", MAC: mac, IP: netip.MustParseAddr("10.0.0.11")}}
	r := fleet.Rollout{Name: "r", Waves: [][]string{{"n1"}}, Timeout: time.Hour}
	journal := observe.New(func(fleet.MAC) (string, bool) { return "n1", true }, time.Now)
	return statetest.Cluster(t, fleet.Put(n), fleet.StartRollout{Rollout: r}), journal
}

func oldBoot() fleet.Report {
	return fleet.Report{
		BootID: "old", Phases: []fleet.PhaseReport{{Phase: fleet.PhaseReady, Age: time.Hour}}, UserProcesses: new(false),
	}
}

func TestANodeThatMayHaveConfirmedItsRebootElsewhereIsNotPowerCycled(t *testing.T) {
	for name, c := range map[string]struct {
		missed     bool
		reportsFor time.Duration
		want       [2]int // power cycles after one minute, and after five
	}{
		"it is quiet, and all controllers are heard": {false, 0, [2]int{1, 1}},
		"it is quiet, and a controller is down":      {true, 0, [2]int{0, 0}},
		"it goes on, and a controller is down":       {true, time.Hour, [2]int{0, 1}},
	} {
		synctest.Test(t, func(t *testing.T) {
			mac, store, cycles := fleet.MAC{2, 1}, &leadingStore{}, make(chan bmc.Machine, 9)
			state, journal := rebootOfOneNode(t, mac)
			store.log.Reset(state)
			var woken time.Time
			m := NewPower(store.State, journal, openTestEvents(t), nil)
			m.SetEnvironment(Environment{
				Now:   time.Now,
				Sleep: retry.Sleep,
				Wake: func(fleet.State, []fleet.Boot, fleet.WakeUp) error {
					woken = time.Now()
					return nil
				},
				Switch: func(
					_ context.Context, all []bmc.Machine, _ power.Action, _ func(power.Result),
				) (done []power.Result) {
					for _, one := range all {
						if time.Since(woken) < confirmTimeout {
							t.Errorf("%s: it is power cycled %s after it was asked", name, time.Since(woken))
						}
						cycles <- one
						done = append(done, power.Result{Node: one.Node, State: power.StateOn})
					}
					return done
				},
			})
			r := newTestRollouts(store, m)
			r.MayHaveMissed = func(time.Time) bool { return c.missed }
			go func() { _ = r.Run(t.Context()) }()
			var got [2]int
			for passed := time.Duration(0); passed < 5*time.Minute; passed += 10 * time.Second {
				if passed <= c.reportsFor {
					journal.RecordReport("n1", mac, oldBoot())
				}
				if time.Sleep(10 * time.Second); passed < time.Minute {
					got[0] = len(cycles)
				}
			}
			if got[1] = len(cycles); got != c.want {
				t.Errorf("%s: got %v power cycles after one and five minutes, want %v", name, got, c.want)
			}
		})
	}
}

func TestAControllerRecordsTheWavesThatItSeesBegin(t *testing.T) {
	mac := fleet.MAC{2, 1}
	state, journal := rebootOfOneNode(t, mac)
	journal.RecordReport("n1", mac, oldBoot())
	logged := time.Now().Add(-48 * time.Hour).UTC()
	begun, err := state.Apply(fleet.Entry{Command: fleet.StepRollout{Name: "r", Begin: 1}, At: logged}, state.Revision()+1)
	must(t, err)
	w := &WaveRecorder{Journal: journal}
	w.Record(state)
	w.Record(begun)
	if b := journal.Present("n1"); b.After(logged) || time.Since(b.OwnTime(logged)) > time.Hour {
		t.Errorf("a leader whose clock is two days behind begins a wave: the old boot has %+v", b.Waves)
	}
}

func TestARolloutNamesTheBootOverrideOfANodeThatDoesNotComeBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const warning = "the boot override failed"
		mac, store := fleet.MAC{2, 1}, &leadingStore{}
		state, journal := rebootOfOneNode(t, mac)
		store.log.Reset(state)
		m := NewPower(store.State, journal, openTestEvents(t), nil)
		m.SetEnvironment(Environment{
			Now:   time.Now,
			Sleep: retry.Sleep,
			Wake:  func(fleet.State, []fleet.Boot, fleet.WakeUp) error { return nil },
			Switch: func(_ context.Context, all []bmc.Machine, _ power.Action, _ func(power.Result)) []power.Result {
				m.Started(all[0], time.Now(), warning)
				return []power.Result{{Node: "n1", State: power.StateOn, Warning: warning}}
			},
		})
		r := newTestRollouts(store, m)
		r.MayHaveMissed = func(time.Time) bool { return false }
		go func() { _ = m.Run(t.Context()) }()
		go func() { _ = r.Run(t.Context()) }()
		journal.RecordReport("n1", mac, oldBoot())
		time.Sleep(61 * time.Minute)
		if one, _ := store.State().Rollout("r"); one.Failed["n1"] != "not ready within 1h0m0s: "+warning {
			t.Errorf("the rollout has the failures %q, want one with %q", one.Failed, warning)
		}
		if got := journal.Present("n1").Phases; len(got) != 1 || got[0].Detail != warning {
			t.Errorf("the timeline has %+v, want the phase power with %q", got, warning)
		}
	})
}

// leaderWith returns a leader whose node n1 is ready, and whose BMC takes some time for each request. The function
// starts the operation "op" with one stage.
func leaderWith(t *testing.T, takes time.Duration) (*Rollouts, func(fleet.Stage)) {
	mac, store := fleet.MAC{2, 1}, &leadingStore{}
	state, journal := rebootOfOneNode(t, mac)
	store.log.Reset(statetest.Apply(t, state, fleet.SetRollout{Name: "r", State: fleet.RolloutAborted}))
	m := NewPower(store.State, journal, openTestEvents(t), nil)
	m.SetEnvironment(Environment{
		Now:  time.Now,
		Wake: func(fleet.State, []fleet.Boot, fleet.WakeUp) error { return nil },
		Switch: func(ctx context.Context, _ []bmc.Machine, _ power.Action, _ func(power.Result)) []power.Result {
			if err := retry.Sleep(ctx, takes); err != nil {
				return []power.Result{{Node: "n1", Error: err.Error()}}
			}
			return []power.Result{{Node: "n1"}}
		},
	})
	journal.RecordReport("n1", mac, oldBoot())
	r := newTestRollouts(store, m)
	return r, func(stage fleet.Stage) {
		_, err := store.Propose(t.Context(), fleet.Entry{At: time.Now(), Command: fleet.StartRollout{Rollout: fleet.Rollout{
			Name: "op", Purpose: fleet.PurposeReboot, Stages: []fleet.Stage{stage},
			Waves: [][]string{{"n1"}}, Timeout: time.Hour,
		}}})
		must(t, err)
	}
}

func TestTheLeaderLosesNoIntervalAfterAStartOrAnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, start := leaderWith(t, rolloutInterval/4)
		go func() { _ = r.Run(t.Context()) }()
		time.Sleep(rolloutInterval / 4)
		start(fleet.StageOff)
		time.Sleep(rolloutInterval / 2)
		if one, _ := r.log.State().Rollout("op"); one.State != fleet.RolloutDone {
			t.Errorf("the operation is %s, with %v; want that it is done", one.State, one.Progress)
		}
	})
}

func TestARequestThatEndsWithItsTermFailsNoNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, start := leaderWith(t, time.Minute)
		start(fleet.StageCycle)
		term, end := context.WithTimeout(t.Context(), time.Second)
		defer end()
		r.BeginTerm()
		for range 2 {
			r.Step(term, func(requests func()) { requests() })
		}
		if one, _ := r.log.State().Rollout("op"); one.Progress["n1"].Stage != fleet.StageCycle {
			t.Errorf("n1 has %v and the failures %q, want that it is left to the next leader", one.Progress, one.Failed)
		}
	})
}

// newTestRollouts returns the Rollouts of head1, whose view has the journal and the clock of m.
func newTestRollouts(store Store, m *Power) *Rollouts {
	epoch := NewEpoch("e", time.Now)
	view := monitor.NewView(monitor.Sources{State: store.State, Now: m.env.Now, Journal: m.journal, Epoch: epoch.Name})
	return NewRollouts(store, view, m, "head1", slog.New(slog.DiscardHandler))
}
