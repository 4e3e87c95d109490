package driftpoll

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay/drift"
)

func TestNodesThatAreAlikeAreFolded(t *testing.T) {
	var f Fold
	both := []drift.Difference{{Path: "/etc/0"}, {Path: "/etc/1"}}
	f.Add("n2", both)
	f.Add("n1", both[:1])
	want := []drift.Shared{
		{Nodes: []string{"n1", "n2"}, Difference: both[0]},
		{Nodes: []string{"n2"}, Difference: both[1]},
	}
	if got := f.All(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	var large []drift.Difference
	for i := range 20 {
		large = append(large, drift.Difference{Path: fmt.Sprint("/etc/", i), Diff: strings.Repeat("x", 1<<20)})
	}
	if f.Add("n3", large) {
		t.Error("20 MiB of differences fit a fold")
	}
}

func TestABrokerHoldsAnInspectionWhileItIsPolled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Broker
		poll := Poll{fleet.Inspection{ID: "i", Repair: true}, []string{"n1", "n2"}}
		b.Poll(poll)
		if got := b.Pending("n1"); len(got) != 1 || got[0] != poll.Inspection || b.Pending("n3") != nil {
			t.Errorf("pending for n1: %+v, for n3: %+v", got, b.Pending("n3"))
		}
		if err := b.Deliver("n3", drift.Result{ID: "i"}); !errors.Is(err, fleet.ErrNotFound) {
			t.Errorf("a result of a node that was not asked: %v", err)
		}
		if err := b.Deliver("n1", drift.Result{ID: "i", Serial: 3}); err != nil || b.Pending("n1") != nil {
			t.Errorf("after its result: %v, and pending %+v", err, b.Pending("n1"))
		}
		for range 2 { // the first answer may be lost
			if got := b.Poll(poll); len(got) != 1 || got["n1"].Serial != 3 {
				t.Errorf("got the results %+v", got)
			}
		}
		time.Sleep(pollTimeout + time.Second)
		if got := b.Pending("n2"); got != nil {
			t.Errorf("nobody polls any more, and n2 is asked for %+v", got)
		}
	})
}
