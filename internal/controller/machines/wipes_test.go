package machines

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/wipestatus"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

var wipeTime = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

// A wipeRig is a controller whose node n2 has the order w1 for its disk A.
type wipeRig struct {
	statetest.Store
	journal  *observe.Journal
	wipes    *Wipes
	t        *testing.T
	noQuorum bool
	ahead    fleet.Revision // of the leader
	events   []events.Event
}

func newWipeRig(t *testing.T) *wipeRig {
	r := &wipeRig{t: t, journal: observe.New(func(fleet.MAC) (string, bool) { return "n2", true }, time.Now)}
	nodes := []fleet.NodeWipe{{Node: "n2", Disks: []fleet.WipeDisk{{Serial: "A", Fingerprint: "f"}}}}
	r.Reset(statetest.Cluster(t, fleet.Put(fleet.Node{Name: "n2"}), fleet.OrderWipe{ID: "w1", Nodes: nodes}))
	record := func(e events.Event) { r.events = append(r.events, e) }
	r.wipes = &Wipes{store: r, present: r.journal.Present, record: record, now: func() time.Time { return wipeTime }}
	return r
}

func (r *wipeRig) Leading(ctx context.Context) (context.Context, error) { return ctx, nil }

func (r *wipeRig) Read(context.Context, fleet.Consistency) (fleet.State, error) {
	if r.noQuorum {
		return fleet.State{}, fleet.ErrNotLeader
	}
	return r.State().Advance(r.State().Revision() + r.ahead), nil
}

func (r *wipeRig) Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error) {
	if r.noQuorum {
		return 0, fleet.ErrNotLeader
	}
	return r.Store.Propose(ctx, e)
}

// wantManifest compares the order that n2 gets in its manifest.
func (r *wipeRig) wantManifest(when, want string) {
	r.t.Helper()
	got := "none"
	if o := r.wipes.Order(r.State(), "n2"); o != nil {
		got = fmt.Sprintf("%d disks, current %t, %q", len(o.Disks), o.Current, o.Failure)
		if len(o.Disks) > 0 && (o.Disks[0].Fingerprint != "") != o.Current {
			r.t.Errorf("%s: got %+v; an agent of 0.4.0 erases a disk that has the fingerprint", when, o)
		}
	}
	if got != want {
		r.t.Errorf("%s: got the order %s, want %s", when, got, want)
	}
}

// reports sends the report of a boot of n2, with the results of some disks.
func (r *wipeRig) reports(boot string, disks ...fleet.ErasedDisk) {
	r.t.Helper()
	report := fleet.Report{BootID: boot, Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent}}}
	if len(disks) > 0 {
		report.Wipe = &fleet.WipeReport{Order: "w1", Result: &fleet.WipeResult{Disks: disks}}
	}
	n, _ := r.State().Node("n2")
	pipeline := agentreport.Pipeline{Journal: r.journal, Before: []agentreport.Handler{AcceptWipe}}
	pipeline.Answer(&agentreport.Exchange{State: r.State(), Node: n, Report: report})
}

func TestOrderIsCurrentOnlyAfterTheLeaderConfirmedTheState(t *testing.T) {
	t.Parallel()
	const sure, unsure = `1 disks, current true, ""`, `1 disks, current false, ""`
	r := newWipeRig(t)
	r.wantManifest("after a start", unsure)
	r.wipes.Confirm(t.Context(), r.State())
	r.wantManifest("with a leader", sure)
	r.wipes.now = func() time.Time { return wipeTime.Add(wipestatus.CurrentFor) }
	r.wantManifest("while a read hangs", unsure)
	r.ahead = 1
	r.wipes.Confirm(t.Context(), r.State())
	r.wantManifest("on a stale controller", unsure)
	r.ahead, r.noQuorum = 0, true
	r.wipes.Confirm(t.Context(), r.State())
	r.wantManifest("without a quorum", unsure)
	cluster, _ := r.State().Cluster()
	r.Reset(statetest.Apply(t, r.State(), fleet.ReplaceControllers{Controllers: cluster.Controllers}))
	r.noQuorum = false
	r.wipes.Confirm(t.Context(), r.State())
	r.wantManifest("after a restore", unsure)
}

func TestResultCountsWithoutAQuorumAndIsCommittedOnce(t *testing.T) {
	t.Parallel()
	r := newWipeRig(t)
	r.noQuorum = true
	r.reports("b1", fleet.ErasedDisk{Serial: "A", Method: "discard"})
	if err := r.wipes.Finish(t.Context()); err == nil || len(r.events) > 0 {
		t.Errorf("without a quorum: got %v and the events %v", err, r.events)
	}
	r.reports("b2")
	r.wantManifest("two boots later", "none")
	r.reports("b3", fleet.ErasedDisk{Serial: "A", Method: "earlier-boot"}) // from a controller that missed the result
	r.noQuorum = false
	for range 2 {
		must(t, r.wipes.Finish(t.Context()))
	}
	w, _ := r.State().Wipe("n2")
	if w.IsOpen() || len(r.Entries()) != 1 || len(r.events) != 1 || r.events[0].Text != "wipe: A discard" {
		t.Errorf("got %+v by %d entries, and the events %+v; want one of each", w, len(r.Entries()), r.events)
	}
}

func TestFailedWipeIsInEachManifestUntilItIsCanceled(t *testing.T) {
	t.Parallel()
	const failed = `0 disks, current false, "disk A: broken"`
	r := newWipeRig(t)
	r.reports("b1", fleet.ErasedDisk{Serial: "A", Failure: "broken"})
	r.wantManifest("once it is observed", failed)
	must(t, r.wipes.Finish(t.Context()))
	r.wipes.present = func(string) fleet.Boot { return fleet.Boot{} }
	r.wantManifest("once it is committed", failed)
	r.Reset(statetest.Apply(t, r.State(), fleet.CancelWipe{Nodes: []string{"n2"}}))
	r.wantManifest("once it is canceled", "none")
}
