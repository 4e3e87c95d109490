package wipestatus

import (
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestOnlyAResultLooksWiped(t *testing.T) {
	ordered := time.Unix(1e9, 0)
	w := fleet.Wipe{ID: "w1", Ordered: ordered, Disks: []fleet.WipeDisk{{Serial: "A"}}}
	erased := &fleet.WipeResult{Disks: []fleet.ErasedDisk{{Serial: "A", Method: "discard"}}}
	for what, c := range map[string]struct {
		enrolled time.Duration // after the order
		report   *fleet.WipeReport
		want     State
	}{
		"a boot from before":        {-time.Hour, nil, Pending},
		"an agent that ignores it":  {time.Hour, nil, Postponed},
		"a result of another order": {-time.Hour, &fleet.WipeReport{Order: "w0", Result: erased}, Pending},
		"at work":                   {time.Hour, &fleet.WipeReport{Order: "w1"}, Erasing},
		"left alone":                {time.Hour, &fleet.WipeReport{Order: "w1", Postponed: "why"}, Postponed},
		"a result without the disk": {time.Hour, &fleet.WipeReport{Order: "w1", Result: &fleet.WipeResult{}}, Failed},
		"a result":                  {time.Hour, &fleet.WipeReport{Order: "w1", Result: erased}, Unrecorded},
	} {
		b := fleet.Boot{Wipe: Accept(w, c.report), Phases: []fleet.PhaseEvent{
			{Phase: fleet.PhaseManifest, At: ordered.Add(c.enrolled)}, {Phase: fleet.PhaseReady},
		}}
		if got := StatusOf(w, b); got.State != c.want {
			t.Errorf("%s: got %+v, want %s", what, got, c.want)
		}
	}
}

func TestACommittedResultIsWipedWithAReasonIfMoreDisksKeepData(t *testing.T) {
	w := fleet.Wipe{ID: "w1", Disks: []fleet.WipeDisk{{Serial: "A"}}, Skipped: []string{"sdb B: removable"}}
	result := fleet.WipeResult{Disks: []fleet.ErasedDisk{{Serial: "A", Method: "discard"}}}
	for i, disk := range []string{"sdc B: not confirmed", "sdb C: not confirmed"} {
		result.Skipped = append(result.Skipped, disk)
		if got := StatusOf(w.WithResult(result), fleet.Boot{}); got.State != Wiped || (got.Reason != "") != (i > 0) {
			t.Errorf("with %q left out: got %+v", result.Skipped, got)
		}
	}
}
