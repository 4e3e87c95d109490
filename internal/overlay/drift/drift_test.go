package drift

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func differences(n int, text string) (all []Difference) {
	for i := range n {
		all = append(all, Difference{Path: fmt.Sprint("/etc/", i), Kind: Drifted, What: []string{"missing"}, Diff: text})
	}
	return all
}

func TestAResultIsTrimmedToItsLimit(t *testing.T) {
	for name, tc := range map[string]struct {
		files      int
		text       string
		incomplete bool
	}{
		"long texts that grow in JSON": {100, strings.Repeat("<", 60_000), false},
		"many files":                   {20_000, "", true},
	} {
		r := Result{ID: "i", Serial: 1 << 40, Differences: differences(tc.files, tc.text)}
		r.Trim()
		if size := len(encode(r)); size > MaxResult || r.Incomplete != tc.incomplete || r.Differences[0].Diff != tc.text {
			t.Errorf("%s: got %d bytes, %d files, incomplete %t", name, size, len(r.Differences), r.Incomplete)
		}
	}
}

func TestNodesThatAreAlikeAreFolded(t *testing.T) {
	var f Fold
	both := differences(2, "")
	f.Add("n2", both)
	f.Add("n1", both[:1])
	want := []Shared{{[]string{"n1", "n2"}, both[0]}, {[]string{"n2"}, both[1]}}
	if got := f.All(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if f.Add("n3", differences(20, strings.Repeat("x", 1<<20))) {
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
		if err := b.Deliver("n3", Result{ID: "i"}); !errors.Is(err, fleet.ErrNotFound) {
			t.Errorf("a result of a node that was not asked: %v", err)
		}
		if err := b.Deliver("n1", Result{ID: "i", Serial: 3}); err != nil || b.Pending("n1") != nil {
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
