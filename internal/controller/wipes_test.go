package controller

import (
	"context"
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A wipeRig is a controller whose node n2 has the order w1 for its disk A.
type wipeRig struct {
	statetest.Store
	agents   *testAgents
	wipes    *wipes
	t        *testing.T
	noQuorum bool
	ahead    fleet.Revision // of the leader
	events   []events.Event
}

func newWipeRig(t *testing.T) *wipeRig {
	a, state, _ := newAgents(t)
	r := &wipeRig{agents: a, t: t}
	nodes := []fleet.NodeWipe{{Node: "n2", Disks: []fleet.WipeDisk{{Serial: "A"}}}}
	r.Reset(statetest.Apply(t, state, fleet.OrderWipe{ID: "w1", Nodes: nodes}))
	record := func(e events.Event) { r.events = append(r.events, e) }
	r.wipes = &wipes{store: r, present: a.Journal.Present, record: record, now: a.Now}
	a.State, a.WipeOrder = r.State, r.wipes.order
	return r
}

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

// wantManifest enrolls n2, and compares the order that it gets.
func (r *wipeRig) wantManifest(when, want string) {
	r.t.Helper()
	n, _ := r.State().Node("n2")
	got := "none"
	if o := enrolled(r.t, r.agents, n.Interfaces[0]).Manifest.Wipe; o != nil {
		got = fmt.Sprintf("%d disks, current %t, %q", len(o.Disks), o.Current, o.Failure)
	}
	if got != want {
		r.t.Errorf("%s: got the order %s, want %s", when, got, want)
	}
}

// reports sends the report of a boot of n2, with the results of some disks.
func (r *wipeRig) reports(boot string, disks ...fleet.ErasedDisk) {
	r.t.Helper()
	report := fleet.Report{Phases: []fleet.PhaseReport{{Phase: fleet.PhaseAgent}}}
	if len(disks) > 0 {
		report.Wipe = &fleet.WipeReport{Order: "w1", Result: &fleet.WipeResult{Disks: disks}}
	}
	from := requestOf("n2", netip.MustParseAddrPort("10.0.0.10:700"))
	from.Boot.ID = boot
	_, err := r.agents.Report(r.t.Context(), from, report)
	must(r.t, err)
}

func TestOrderIsCurrentOnlyAfterTheLeaderConfirmedTheState(t *testing.T) {
	t.Parallel()
	const sure, unsure = `1 disks, current true, ""`, `1 disks, current false, ""`
	r := newWipeRig(t)
	r.wantManifest("after a start", unsure)
	r.wipes.confirm(t.Context(), r.State())
	r.wantManifest("with a leader", sure)
	r.wipes.now = func() time.Time { return r.agents.Now().Add(wipeCurrentFor) }
	r.wantManifest("while a read hangs", unsure)
	r.ahead = 1
	r.wipes.confirm(t.Context(), r.State())
	r.wantManifest("on a stale controller", unsure)
	r.ahead, r.noQuorum = 0, true
	r.wipes.confirm(t.Context(), r.State())
	r.wantManifest("without a quorum", unsure)
	cluster, _ := r.State().Cluster()
	r.Reset(statetest.Apply(t, r.State(), fleet.ReplaceControllers{Controllers: cluster.Controllers}))
	r.noQuorum = false
	r.wipes.confirm(t.Context(), r.State())
	r.wantManifest("after a restore", unsure)
}

func TestResultCountsWithoutAQuorumAndIsCommittedOnce(t *testing.T) {
	t.Parallel()
	r := newWipeRig(t)
	r.noQuorum = true
	r.reports("b1", fleet.ErasedDisk{Serial: "A", Method: "discard"})
	if err := r.wipes.finish(t.Context()); err == nil || len(r.events) > 0 {
		t.Errorf("without a quorum: got %v and the events %v", err, r.events)
	}
	r.reports("b2")
	r.wantManifest("two boots later", "none")
	r.reports("b3", fleet.ErasedDisk{Serial: "A", Method: "earlier-boot"}) // from a controller that missed the result
	r.noQuorum = false
	for range 2 {
		must(t, r.wipes.finish(t.Context()))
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
	must(t, r.wipes.finish(t.Context()))
	r.wipes.present = func(string) fleet.Boot { return fleet.Boot{} }
	r.wantManifest("once it is committed", failed)
	r.Reset(statetest.Apply(t, r.State(), fleet.CancelWipe{Nodes: []string{"n2"}}))
	r.wantManifest("once it is canceled", "none")
}
