package problem

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/prober"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A watch is the monitor of one controller, with the log that all controllers share.
type watch struct {
	t       *testing.T
	monitor *Monitor
	facts   Facts
	nodes   map[string]nodestate.Presence
	log     []events.Event
}

func newWatch(t *testing.T) *watch {
	return &watch{t: t, monitor: new(Monitor), facts: healthy(t, 0), nodes: map[string]nodestate.Presence{}}
}

// expect lets rounds of two seconds pass, in which just these events must be recorded.
func (w *watch) expect(rounds int, want ...string) {
	w.t.Helper()
	var got []string
	for range rounds {
		w.facts.Now = w.facts.Now.Add(2 * time.Second)
		for _, e := range w.monitor.Events(w.facts, maps.All(w.nodes)) {
			e.Controller = w.facts.Self.ID
			w.log = append(w.log, e)
			w.monitor.Learn(e, w.facts.Self.ID)
			got = append(got, strings.Join(strings.Fields(fmt.Sprintln(e.Code, e.Outcome, e.Nodes)), " "))
		}
	}
	if fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
		w.t.Errorf("got the events %q, want %q", got, want)
	}
}

// start replaces the controller by a new process, which leads.
func (w *watch) start(id string) {
	w.monitor, w.facts.Self = new(Monitor), Self{ID: id, Leader: id}
	for _, e := range w.log {
		w.monitor.Learn(e, id)
	}
}

func TestAProblemBeginsAndEndsOnceAcrossControllers(t *testing.T) {
	w := newWatch(t)
	w.facts.fail(nodestate.Drifted, "/etc/hosts", "n1", "n2")
	w.expect(3, "node-drifted began n[1-2]")
	w.start("head2")
	w.expect(3)
	if got := w.monitor.Check(w.facts).Problems(Query{}); len(got) != 1 || !got[0].Since.Equal(now.Add(2*time.Second)) {
		t.Errorf("on the next leader: got %v, want it since the first round", got)
	}
	clear(w.facts.Nodes.Conditions)
	w.facts.fail(nodestate.Drifted, "/etc/motd", "n2", "n3")
	w.expect(3, "node-drifted ended n1", "node-drifted began n3")
	clear(w.facts.Nodes.Conditions)
	w.start("head1")
	w.expect(3, "node-drifted ended n[2-3]")
}

func TestAProblemOfOneRoundIsNoEvent(t *testing.T) {
	w := newWatch(t)
	w.facts.Controllers[1].Alive = false
	w.expect(1)
	w.facts.Controllers[1].Alive = true
	w.expect(3)
}

func TestAFollowerRecordsOnlyWhatNoOtherControllerFinds(t *testing.T) {
	w := newWatch(t)
	w.facts.Self.Leader, w.facts.Self.Authority = "head2", errors.New("no key")
	w.facts.fail(nodestate.Failing, "no RAM", "n1")
	w.nodes["n2"] = nodestate.Presence{State: nodestate.StateReady}
	w.expect(3, "no-certificates began")
	w.start("head2")
	w.expect(3, "ready n2", "node-failing began n1")
}

func TestAllShowAnUnusableKeyAndOnlyItsControllerRecordsIt(t *testing.T) {
	w := newWatch(t)
	w.facts.Controllers[1].KeyFailure = "no key"
	found := Check(w.facts).Problems(Query{})
	if len(found) != 1 || found[0].Code != codeNoCertificates || found[0].Subject != "head2" {
		t.Errorf("head1 finds %+v, want no-certificates of head2", found)
	}
	if fault := w.facts.Controllers[1].Fault("head1"); !strings.Contains(fault, "no key") {
		t.Errorf("the list of controllers has %q for head2, want its failure", fault)
	}
	w.expect(3)
	w.facts.Self = Self{ID: "head2", Leader: "head1", Authority: errors.New("no key")}
	w.expect(3, "no-certificates began")
}

func TestWhatWasNotSurveyedDoesNotEnd(t *testing.T) {
	w := newWatch(t)
	w.facts.Survey.Files = overlay.Findings([]*overlay.Failure{{Node: "n1", Reason: "hunter2", Secret: true}})
	w.expect(2, "files-broken began n1")
	if strings.Contains(w.log[0].Text, "hunter2") {
		t.Errorf("the event %q has a secret", w.log[0].Text)
	}
	w.facts.Survey = Survey{}
	w.expect(3)
	w.facts.Survey.Current, w.facts.Self.Authority = true, fs.ErrNotExist
	w.expect(3, "no-certificates began")
	w.facts.Self.Authority = nil
	w.expect(2, "files-broken ended n1", "no-certificates ended")
}

func TestUnsentProbesEndOnlyWithOneThatIsSent(t *testing.T) {
	w := newWatch(t)
	w.facts.Self.Probes = prober.Unsent{Nodes: []string{"n1", "n2"}, Err: fs.ErrPermission}
	w.expect(3, "probes-unsent began n[1-2]")
	w.start("head1")
	w.facts.Self.Starting = true
	w.expect(3)
	w.facts.Self.Starting, w.facts.Nodes.Unobserved = false, map[string]bool{"n2": true}
	w.expect(3, "probes-unsent ended n1")
}

func TestWhatOnlyAnotherControllerSeesDoesNotEnd(t *testing.T) {
	w := newWatch(t)
	other := &w.facts.Controllers[1]
	other.BlobsMissing = 1
	w.expect(3, "blobs-missing began")
	other.Alive = false
	w.expect(3, "controller-down began")
	other.Alive = true
	w.start(other.ID)
	w.expect(3, "controller-down ended")
	other.BlobsMissing = 0
	w.expect(3, "blobs-missing ended")
}

func TestAControllerThatIsCutOffBlamesNoNode(t *testing.T) {
	w := newWatch(t)
	ready := nodestate.Presence{State: nodestate.StateReady}
	w.nodes["n1"] = ready
	w.facts.fail(nodestate.Drifted, "/etc/hosts", "n1")
	w.expect(3, "ready n1", "node-drifted began n1")

	w.facts.Self.Leader, w.facts.Controllers[1].Alive = "", false
	clear(w.facts.Nodes.Conditions)
	w.facts.fail(nodestate.Lost, "stopped reporting", "n1")
	w.nodes["n1"], w.nodes["n2"] = nodestate.Presence{State: nodestate.StateSilent}, ready
	w.expect(3, "ready n2", "no-leader began")

	w.facts.Self.Leader, w.facts.Controllers[1].Alive = w.facts.Self.ID, true
	w.expect(2, "node-drifted ended n1", "node-silent began n1", "silent n1", "no-leader ended")
}

func TestAControllerThatIsCutOffDoesNotUndoTheEventsOfALeader(t *testing.T) {
	w := newWatch(t)
	w.facts.Self.Leader, w.facts.Controllers[1].Alive = "", false
	w.expect(3, "no-leader began")
	for code, outcome := range map[string]events.Outcome{"no-leader": events.Ended, "keys-old": events.Began} {
		w.monitor.Learn(events.Event{Kind: events.KindProblem, Code: code, Outcome: outcome}, w.facts.Self.ID)
	}
	w.expect(3)
}

func TestTheFirstOfManyDeathsIsNoEventOfItsOwn(t *testing.T) {
	w := newWatch(t)
	w.facts.Nodes.Overdue = 7
	w.facts.fail(nodestate.Lost, "stopped reporting", "n1")
	w.expect(5)
	clear(w.facts.Nodes.Conditions)
	w.facts.fail(nodestate.LostTogether, "stopped at the same time", "n1", "n2")
	w.expect(3)
	w.facts.fail(nodestate.LostTogether, "stopped at the same time", "n3")
	w.expect(6, "nodes-down began n[1-3]")

	w.facts.fail(nodestate.Lost, "stopped reporting", "n4")
	w.expect(9, "node-silent began n4") // however long other reports stay overdue
}

func TestOneNodeThatStaysDeadKeepsNoMassDeathOpen(t *testing.T) {
	w := newWatch(t)
	w.facts.fail(nodestate.LostTogether, "stopped at the same time", "n1", "n2")
	w.expect(9, "nodes-down began n[1-2]")
	clear(w.facts.Nodes.Conditions)
	w.facts.fail(nodestate.Lost, "stopped reporting", "n2")
	w.facts.Nodes.Unobserved = map[string]bool{"n2": true}
	w.expect(3, "nodes-down ended n[1-2]", "node-silent began n2")
}

func TestAProblemOfADeadNodeEndsOnlyWhenItIsBack(t *testing.T) {
	w := newWatch(t)
	w.facts.fail(nodestate.Quarantined, "a GPU is missing", "n1")
	w.expect(3, "node-quarantined began n1")
	clear(w.facts.Nodes.Conditions)
	w.facts.fail(nodestate.Lost, "stopped reporting", "n1")
	w.facts.Nodes.Unobserved = map[string]bool{"n1": true}
	w.expect(3, "node-silent began n1")
	clear(w.facts.Nodes.Conditions)
	clear(w.facts.Nodes.Unobserved)
	w.expect(3, "node-quarantined ended n1", "node-silent ended n1")
}

func TestAControllerThatMissesOnlyTheLeaderRecordsNothing(t *testing.T) {
	w := newWatch(t)
	w.facts.Controllers = append(w.facts.Controllers, Controller{ID: "head3", Voter: true})
	w.facts.Self.Leader = ""
	w.expect(3)
}

func TestNodesComeAndGo(t *testing.T) {
	w := newWatch(t)
	ready := nodestate.Presence{State: nodestate.StateReady, Since: now, Image: fleet.ImageRef{Name: "os", Version: 1}}
	w.nodes["n1"], w.nodes["n2"] = ready, ready
	w.expect(10, "ready n[1-2]")
	w.start("head2")
	ready.Since = w.facts.Now // a soft reboot between two rounds
	w.nodes["n1"], w.nodes["n2"] = ready, nodestate.Presence{State: nodestate.StateSilent}
	w.expect(3, "ready n1", "silent n2")
}

func TestAProblemDoesNotBeginInTheFuture(t *testing.T) {
	w := newWatch(t)
	w.facts.fail(nodestate.Drifted, "/etc/hosts", "n1")
	w.facts.Now = now.AddDate(0, 0, 100)
	w.expect(3, "node-drifted began n1")
	w.facts.Now = now
	w.start("head1")
	if got := w.monitor.Check(w.facts).Problems(Query{}); len(got) != 1 || !got[0].Since.Equal(now) {
		t.Errorf("with the right clock: got %v, want it since %s", got, now)
	}
}

func TestABootAfterACrashIsRecordedOnceAndBeforeTheNodeIsReady(t *testing.T) {
	w := newWatch(t)
	w.facts.State = statetest.Cluster(t, fleet.Put(fleet.Node{Name: "n1"}, fleet.Node{Name: "n2"}))
	w.nodes["n1"] = nodestate.Presence{State: "booting"}
	w.expect(1, "booting n1")
	w.facts.Crashes = map[string]time.Time{"n1": now, "renamed": now}
	w.expect(3, "crash n1")
	w.start("head2")
	w.expect(5)
	booted := w.facts.Now
	w.facts.Crashes["n1"] = booted
	w.nodes["n1"] = nodestate.Presence{State: nodestate.StateReady, Since: booted}
	w.nodes["n2"] = w.nodes["n1"]
	w.expect(3, "crash n1", "ready n[1-2]")
	w.facts.Crashes["n2"] = booted // as after a leader of an earlier release
	w.expect(3)
}
