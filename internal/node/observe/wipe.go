package observe

import (
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// recordWipe records what a report has about a wipe. Erasing disks is progress of the boot.
func recordWipe(b *boot, r *fleet.WipeReport, now time.Time) {
	if r != nil && (b.Wipe == nil || r.Progress != b.Wipe.Progress) {
		b.LastProgress = now
	}
	mergeWipe(b, r, true)
}

// mergeWipe merges another report about the wipe of a boot. The first result stays, since an agent that was restarted
// does not know the methods any more.
func mergeWipe(b *boot, r *fleet.WipeReport, newer bool) {
	if r != nil && (b.Wipe == nil || b.Wipe.Result == nil && (newer || r.Result != nil)) {
		b.Wipe = r
	}
}

// lastWipe returns the report about a node's latest wipe. That is the one of the present boot, unless an earlier boot
// has a result for the same order, or the present boot had no order.
func lastWipe(present *fleet.WipeReport, boots []*boot) *fleet.WipeReport {
	for _, b := range slices.Backward(boots) {
		if r := b.Wipe; r != nil && r.Result != nil && (present == nil || present.Order == r.Order) {
			present = r
		}
	}
	return present
}
