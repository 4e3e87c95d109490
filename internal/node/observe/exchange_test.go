package observe

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A pair is two controllers' journals with one clock.
type pair struct {
	a, b *Journal
	seen map[*Journal]uint64 // up to which the other has been told
}

func newPair() *pair {
	nodeOf := func(m fleet.MAC) (string, bool) { return "n1", m == mac1 }
	return &pair{a: New(nodeOf, time.Now), b: New(nodeOf, time.Now), seen: map[*Journal]uint64{}}
}

// talk tells each what the other observed.
func (p *pair) talk() {
	for from, to := range map[*Journal]*Journal{p.a: p.b, p.b: p.a} {
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		updates := from.Since(ended, p.seen[from], direct)
		p.seen[from], updates.From = updates.Next, "other"
		to.Merge(updates)
	}
}

// direct is the argument hears of a reader that receives the updates of the controller "other".
var direct = []string{"reader", "other"}

var mac1 = fleet.MAC{2, 0, 0, 0, 0, 1}

func TestControllersTellOneStory(t *testing.T) {
	report := func(j *Journal, id string, have int64, phases ...fleet.Phase) {
		r := fleet.Report{BootID: id, Image: fleet.ImageRef{Name: "debian", Version: int(have)}, Swarm: fleet.SwarmReport{Have: have}}
		for _, p := range phases {
			r.Phases = append(r.Phases, fleet.PhaseReport{Phase: p, Age: time.Second})
		}
		j.RecordReport("n1", mac1, r)
	}
	for name, c := range map[string]struct {
		story func(p *pair)
		want  []fleet.Phase // of the newest boot
		id    string
		boots int
	}{
		"each sees a part": {func(p *pair) {
			p.a.RecordPhase(mac1, fleet.PhaseDHCP, "")
			time.Sleep(time.Second)
			p.b.RecordPhase(mac1, fleet.PhaseScript, "")
			time.Sleep(time.Second)
			p.a.RecordPhase(mac1, fleet.PhaseKernel, "")
			time.Sleep(time.Second)
			report(p.b, "x", 7, fleet.PhaseAgent)
		}, []fleet.Phase{fleet.PhaseDHCP, fleet.PhaseScript, fleet.PhaseKernel, fleet.PhaseAgent}, "x", 1},
		"the agent goes to the other": {func(p *pair) {
			p.a.RecordPhase(mac1, fleet.PhaseDHCP, "")
			p.a.RecordPhase(mac1, fleet.PhaseScript, "")
			time.Sleep(time.Second)
			report(p.a, "x", 1, fleet.PhaseAgent)
			time.Sleep(time.Second)
			report(p.b, "x", 9, fleet.PhaseAgent, fleet.PhaseManifest)
		}, []fleet.Phase{fleet.PhaseDHCP, fleet.PhaseScript, fleet.PhaseAgent, fleet.PhaseManifest}, "x", 1},
		"the one with the script dies": {func(p *pair) {
			p.b.RecordPhase(mac1, fleet.PhaseKernel, "")
			time.Sleep(time.Second)
			p.b.RecordPhase(mac1, fleet.PhaseInitramfs, "")
			time.Sleep(9 * time.Second)
			report(p.b, "x", 1, fleet.PhaseAgent)
			time.Sleep(time.Second)
			report(p.a, "x", 2, fleet.PhaseAgent, fleet.PhaseManifest)
		}, []fleet.Phase{fleet.PhaseKernel, fleet.PhaseInitramfs, fleet.PhaseAgent, fleet.PhaseManifest}, "x", 1},
		"a slow kernel from another": {func(p *pair) {
			p.a.RecordPhase(mac1, fleet.PhaseDHCP, "")
			p.a.RecordPhase(mac1, fleet.PhaseScript, "")
			time.Sleep(time.Minute)
			p.b.RecordPhase(mac1, fleet.PhaseKernel, "")
			time.Sleep(time.Second)
		}, []fleet.Phase{fleet.PhaseDHCP, fleet.PhaseScript, fleet.PhaseKernel}, "", 1},
		"two boots, one at each": {func(p *pair) {
			p.a.RecordPhase(mac1, fleet.PhaseDHCP, "")
			p.a.RecordPhase(mac1, fleet.PhaseScript, "")
			report(p.a, "x", 1, fleet.PhaseAgent)
			time.Sleep(time.Hour)
			p.b.RecordPhase(mac1, fleet.PhaseDHCP, "")
			p.b.RecordPhase(mac1, fleet.PhaseScript, "")
		}, []fleet.Phase{fleet.PhaseDHCP, fleet.PhaseScript}, "", 2},
	} {
		for when, often := range map[string]bool{"told at the end": false, "told at once": true} {
			t.Run(name+", "+when, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					p := newPair()
					if often {
						ctx, cancel := context.WithCancel(t.Context())
						defer cancel()
						follow(ctx, p.a, p.b)
						follow(ctx, p.b, p.a)
					}
					c.story(p)
					synctest.Wait()
					p.talk()
					p.talk()
					a, b := p.a.Boots("n1"), p.b.Boots("n1")
					if !reflect.DeepEqual(a, b) {
						t.Errorf("they differ:\n%+v\n%+v", a, b)
					}
					if len(a) != c.boots {
						t.Fatalf("got %d boots, want %d: %+v", len(a), c.boots, a)
					}
					var phases []fleet.Phase
					for _, e := range a[0].Phases {
						phases = append(phases, e.Phase)
					}
					if !reflect.DeepEqual(phases, c.want) || a[0].ID != c.id {
						t.Errorf("newest boot: got %s %v, want %s %v", a[0].ID, phases, c.id, c.want)
					}
				})
			})
		}
	}
}

// follow tells to all that from observes, as it does, until ctx ends.
func follow(ctx context.Context, from, to *Journal) {
	go func() {
		for after := uint64(0); ctx.Err() == nil; {
			updates := from.Since(ctx, after, direct)
			after, updates.From = updates.Next, "other"
			to.Merge(updates)
		}
	}()
}

func TestNewsDoNotGoRound(t *testing.T) {
	p := newPair()
	p.a.RecordPhase(mac1, fleet.PhaseDHCP, "")
	p.a.RecordUnknown(fleet.UnknownMachine{MAC: fleet.MAC{2, 9}})
	p.talk()
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	if updates := p.b.Since(ended, 0, direct); len(updates.Facts.Sightings)+len(updates.Unknown) > 0 {
		t.Errorf("it repeats what it was told: %+v", updates)
	}
	if got := p.b.UnknownMachines(); len(got) != 1 {
		t.Errorf("unknown machines: got %+v, want 1", got)
	}
}

func TestWarningsReachTheOtherControllers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newPair()
		warn := func(j *Journal, phase fleet.Phase, reason string) {
			time.Sleep(time.Second)
			j.RecordWarning(fleet.Warning{MAC: mac1, Phase: phase, Reason: reason})
		}
		warn(p.a, fleet.PhaseDHCP, "no loader here")
		warn(p.b, fleet.PhaseScript, "no image")
		p.talk()
		warn(p.b, fleet.PhaseDHCP, "no loader there either")
		p.talk()
		p.talk()
		for _, j := range []*Journal{p.a, p.b} {
			got := map[fleet.Phase]string{}
			for _, w := range j.Warnings()["n1"] {
				got[w.Phase] = w.Reason
			}
			if want := map[fleet.Phase]string{fleet.PhaseScript: "no image", fleet.PhaseDHCP: "no loader there either"}; !reflect.DeepEqual(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		}
	})
}

func TestNewsAreBounded(t *testing.T) {
	nodes := map[fleet.MAC]string{}
	j := New(func(m fleet.MAC) (string, bool) { n, ok := nodes[m]; return n, ok }, time.Now)
	for i := range maxUpdates + 10 {
		m := fleet.MAC{2, 1, 0, 0, byte(i >> 8), byte(i)}
		nodes[m] = m.String()
		j.RecordReport(nodes[m], m, compared("b1"))
	}
	got := map[string]bool{}
	for after := uint64(0); len(got) < len(nodes); {
		updates := j.Since(t.Context(), after, direct)
		if n := len(updates.Facts.Runs); n > maxUpdates || n == 0 {
			t.Fatalf("%d runs at once after %d, want 1 to %d", n, after, maxUpdates)
		}
		for _, run := range updates.Facts.Runs {
			got[run.Boot.Node] = true
		}
		after = updates.Next
	}
}

func TestOthersLearnAllThatANodeReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := fleet.Report{BootID: "x", Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent}}, Image: fleet.ImageRef{Name: "debian", Version: 1}, Failure: "a step", Swarm: fleet.SwarmReport{Peers: 1},
			Files: fleet.OverlayStatus{Failure: "a template"}, Health: fleet.HealthReport{Failure: "a GPU"},
			Draining: true, Rebooting: true, Config: 7, UserPorts: 1, CA: "ca", Crash: "a panic",
			EnrolledAs: "n0"}
		r.BootMode, r.Faults = fleet.BootLegacy, []fleet.Fault{{Kind: fleet.FaultMount, Name: "/home"}}
		r.Notices = []fleet.Fault{{Kind: fleet.FaultHardware, Hardware: fleet.HardwareError{Evidence: "two\nlines"}}}
		r.EndedFaults, r.UserProcesses = []string{"a.1"}, new(false)
		r.Disks, r.Inventory = fleet.DiskStatus{Inventory: "a", Fallback: "no disk"}, someDisks(1)
		r.Prefetch = fleet.PrefetchReport{Store: fleet.PrefetchToRAM, Image: r.Image, Failure: "no room"}
		r.Wipe, r.Settings = &fleet.WipeReport{Order: "w1", Progress: 1}, "v=1"
		r.Uptime, r.AnswersProbes, r.RebootsItself = time.Minute, true, true
		r.SecureBoot, r.Attestation = fleet.SecureBootOn, fleet.Attestation{Result: fleet.AttestationVerified}
		r.BMC = fleet.BMCReport{State: fleet.BMCFailed, Changed: "address", Failure: "busy"}
		for v, i := reflect.ValueOf(r), 0; i < v.NumField(); i++ {
			if v.Field(i).IsZero() {
				t.Errorf("the report has no %s: give it one here", v.Type().Field(i).Name)
			}
		}
		p := newPair()
		p.a.RecordReport("n1", mac1, r)
		p.talk()
		if first, second := p.a.Latest()["n1"], p.b.Latest()["n1"]; !reflect.DeepEqual(first, second) {
			t.Errorf("one controller knows\n%+v, the other\n%+v", first, second)
		}
	})
}

// A rollout takes a node that was seen without its new image for one that has not rebooted yet.
func TestRequestsOfFirmwareDoNotCountAsReports(t *testing.T) {
	mac, reported := fleet.MAC{2}, time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	report := fleet.Report{BootID: "b1", Image: fleet.ImageRef{Name: "debian", Version: 2}, Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent}}}
	for name, c := range map[string]struct {
		controller int
		phase      fleet.Phase
	}{
		"a late DHCP reply of another controller":           {1, fleet.PhaseDHCP},
		"a kernel for the script of a controller that died": {0, fleet.PhaseKernel},
	} {
		now := reported
		var journals [2]*Journal
		for i := range journals {
			journals[i] = New(func(fleet.MAC) (string, bool) { return "n1", true }, func() time.Time { return now })
		}
		journals[0].RecordReport("n1", mac, report)
		now = now.Add(time.Second)
		journals[c.controller].RecordPhase(mac, c.phase, "")
		updates := [2]Updates{journals[1].updates(0, direct), journals[0].updates(0, direct)}
		for i, j := range journals {
			j.Merge(updates[i])
			if b := j.Latest()["n1"]; b.Image != report.Image || !b.LastSeen.Equal(reported) {
				t.Errorf("%s: controller %d saw %q at %s, want the report", name, i, b.Image, b.LastSeen)
			}
		}
	}
}

func TestEachChangeIsSentOnceAndWithAllItsTimes(t *testing.T) {
	j, now := newJournal()
	for i, change := range []func(){
		func() { j.RecordWarning(fleet.Warning{MAC: testMAC, Phase: fleet.PhaseDHCP, Reason: "no loader"}) },
		func() { j.RecordUnknown(fleet.UnknownMachine{MAC: fleet.MAC{9}}) },
		func() { j.RecordReport("n1", testMAC, diskReport("b1", "a", someDisks(1))) },
		func() { j.RecordPhase(testMAC, fleet.PhaseDHCP, "") },
		func() { j.RecordPhase(testMAC, fleet.PhaseDHCP, "") },
		func() { j.RecordReport("n1", testMAC, compared("b2", "unit")) },
	} {
		*now = now.Add(time.Minute)
		before := j.changes
		change()
		u := j.updates(before, direct)
		got := fmt.Sprint(len(u.Warnings), len(u.Unknown), len(u.Inventories), len(u.Facts.Runs),
			len(u.Facts.Sightings))
		if want := []string{"1 0 0 0 0", "0 1 0 0 0", "0 0 1 1 1", "0 0 0 0 1", "0 0 0 0 1",
			"0 0 0 1 1"}[i]; got != want {
			t.Errorf("change %d: got the counts %s, want %s", i, got, want)
		}
	}
	for _, hears := range [][]string{direct, nil} {
		u := j.updates(0, hears)
		original, _ := json.Marshal(u)
		moved, err := json.Marshal(u.WithTimes(func(at *time.Time) { *at = at.AddDate(1, 0, 0) }))
		after, _ := json.Marshal(u)
		if want := bytes.ReplaceAll(original, []byte(`"2026-`), []byte(`"2027-`)); err != nil ||
			!bytes.Equal(moved, want) || !bytes.Equal(after, original) {
			t.Errorf("got\n%s, %v, want\n%s, and the original unchanged", moved, err, want)
		}
	}
}

func TestReaderWaitsUntilThereIsAnyNewsForIt(t *testing.T) {
	for name, news := range map[string]func(*Journal){
		"a warning":          func(j *Journal) { j.RecordWarning(fleet.Warning{MAC: mac1, Reason: "no loader"}) },
		"an unknown machine": func(j *Journal) { j.RecordUnknown(fleet.UnknownMachine{}) },
		"a request":          func(j *Journal) { j.RecordPhase(mac1, fleet.PhaseDHCP, "") },
		"a report":           func(j *Journal) { j.RecordReport("n1", mac1, running("b1", time.Second)) },
	} {
		for _, hears := range [][]string{direct, nil} {
			synctest.Test(t, func(t *testing.T) {
				j, start := newPair().a, time.Now()
				ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				time.AfterFunc(time.Minute, func() { news(j) })
				if j.Since(ctx, 0, hears); time.Since(start) != time.Minute {
					t.Errorf("%s after a minute: the reader has waited %s", name, time.Since(start))
				}
			})
		}
	}
}

func TestTimesOfAMessageAreConvertedOnlyIfTheClocksDiffer(t *testing.T) {
	now := time.Unix(1e9, 0)
	for sent, want := range map[time.Time]time.Duration{
		{}: 0, now.Add(-ClockTolerance): 0, now.Add(-time.Hour): time.Hour, now.Add(time.Hour): -time.Hour,
	} {
		got := now
		if ToLocalClock(sent, now, ClockTolerance)(&got); got.Sub(now) != want {
			t.Errorf("sent at %s: a time moves by %s, want %s", sent, got.Sub(now), want)
		}
	}
}

func TestWarningKeepsItsFirstTimeOnlyWhileItsReasonLasts(t *testing.T) {
	j, now := newJournal()
	for i, step := range []struct {
		phase  fleet.Phase
		reason string
		age    time.Duration
	}{{"dhcp", "a", 0}, {"dhcp", "a", time.Minute}, {"script", "a", 0}, {"dhcp", "b", 0}} {
		*now = now.Add(time.Minute)
		j.RecordWarning(fleet.Warning{MAC: testMAC, Phase: step.phase, Reason: step.reason})
		if all := j.WarningsOf("n1"); now.Sub(all[len(all)-1].First) != step.age {
			t.Errorf("warning %d: got %+v, want the last one since %s", i, all, step.age)
		}
	}
}

func TestRecordsOfAnotherControllerCountOnlyIfTheyAreNewerAndOfTheSameNode(t *testing.T) {
	for name, c := range map[string]struct {
		node  string
		mac   fleet.MAC
		later time.Duration
		want  string
	}{
		"later": {"n1", testMAC, 1, "theirs"}, "as old": {"n1", testMAC, 0, "ours"},
		"of a former name": {"n0", testMAC, 1, "ours"}, "of a former machine": {"n1", fleet.MAC{9}, 1, "ours"},
	} {
		j, now := newJournal()
		j.RecordWarning(fleet.Warning{MAC: testMAC, Reason: "ours"})
		j.RecordReport("n1", testMAC, diskReport("b1", "ours", someDisks(1)))
		j.Merge(Updates{
			Warnings:    []fleet.Warning{{Node: c.node, MAC: c.mac, Reason: "theirs", At: now.Add(c.later)}},
			Inventories: []Inventory{{Node: c.node, MAC: c.mac, ID: "theirs", Seen: now.Add(c.later)}},
		})
		if got := j.WarningsOf("n1"); got[0].Reason != c.want ||
			j.LacksInventory("n1", fleet.DiskStatus{Inventory: c.want}) || len(j.nodes()) != 1 {
			t.Errorf("%s: got %+v and the nodes %q, want %s", name, got, j.nodes(), c.want)
		}
	}
}

func TestWhatFollowsAFullUpdateComesWithTheNextOne(t *testing.T) {
	j, _ := newJournal()
	for i := range maxUpdates + 1 {
		j.RecordReport(fmt.Sprint("n", i), testMAC, running("b1", time.Second))
	}
	j.RecordWarning(fleet.Warning{MAC: testMAC, Reason: "no loader"})
	j.RecordUnknown(fleet.UnknownMachine{})
	j.RecordReport("last", testMAC, diskReport("b1", "a", someDisks(1)))
	var u Updates
	for _, want := range []string{fmt.Sprint(maxUpdates, 0, 0, 0), "2 1 1 1", "0 0 0 0"} {
		u = j.updates(u.Next, direct)
		if got := fmt.Sprint(len(u.Facts.Runs), len(u.Warnings), len(u.Unknown), len(u.Inventories)); got != want {
			t.Errorf("got the counts %s, want %s", got, want)
		}
	}
}

func TestStampsFollowAClockThatAControllerHasReceived(t *testing.T) {
	j, _ := newJournal()
	ahead := j.Page("", true).Facts.Clock.Add(time.Hour)
	j.Merge(Updates{Facts: Facts{Clock: ahead}})
	for name, got := range map[string]Stamp{
		"its updates": j.updates(0, direct).Facts.Clock, "its pages": j.Page("", true).Facts.Clock,
		"its next start": loaded(t, j, saved(t, j)).Page("", true).Facts.Clock,
	} {
		if got != ahead {
			t.Errorf("%s: got the clock %d, want %d", name, got, ahead)
		}
	}
}

func TestUpdateEndsAtTheLastSightingThatFits(t *testing.T) {
	for count, want := range map[int]uint64{maxSightings: math.MaxUint64, maxSightings + 1: maxSightings} {
		r := &record{facts: facts{sightings: make([]heldSighting, count+1)}}
		for i := range count {
			r.sightings[i].change = uint64(count - i)
		}
		if got := lastThatFits([]*record{r}, func(o origin) bool { return o.change > 0 }); got != want {
			t.Errorf("%d new sightings: got change %d, want %d", count, got, want)
		}
	}
}
