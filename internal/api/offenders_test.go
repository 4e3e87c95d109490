package api

import (
	"errors"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

func TestAViewerListsOffenders(t *testing.T) {
	r := newRig(t)
	propose(t, r.memory, fleet.Put(fleet.Node{Name: "n2"}))
	at := time.Now().Add(time.Second)
	r.server.Events.Record(events.Event{Time: at, Kind: events.KindRepair, User: "root@local", Nodes: "n1"})
	c := r.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	for selection, want := range map[string]int{"": 1, "n1": 1, "n2": 0} {
		got, err := ListOffenders.Select(t.Context(), c, selection)
		if err != nil || len(got.Offenders) != want || got.Complete {
			t.Errorf("%q: got %+v, %v, want %d offenders in less than 30 days", selection, got, err, want)
		}
	}
	if _, err := ListOffenders.Select(t.Context(), c, "x9"); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("of an unknown node: got %v, want %v", err, fleet.ErrNotFound)
	}
}
