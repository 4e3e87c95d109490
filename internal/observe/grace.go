package observe

import (
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A grace is the time after the start of a controller in which running nodes may not have reported to it yet. The time
// in which no controller ran does not count against them until it ends.
type grace struct {
	started time.Time
	watched time.Time     // until when a controller would have received any report; zero if that is not known
	used    time.Duration // of graces since then, by processes that ended in theirs
}

// end returns when the grace ends. All graces in a row last fleet.SilentAfter at most, so a controller that restarts
// again and again does not hide a dead node for ever.
func (g grace) end() time.Time {
	return g.started.Add(min(fleet.ReportsWithin, fleet.SilentAfter-g.used))
}

// at returns the values of watched and used for a controller that takes over now.
func (g grace) at(now time.Time) (watched time.Time, used time.Duration) {
	if now.Before(g.end()) {
		return g.watched, g.used + now.Sub(g.started)
	}
	return now, 0
}

// apply changes the times of a boot that went on when the controllers stopped, so that it is not silent before the
// grace ends, nor stuck because they were down. Its LastSeen stays before the start: it proves nothing.
func (g grace) apply(b *fleet.Boot, now time.Time) {
	if !now.Before(g.end()) || g.watched.IsZero() {
		return
	}
	if g.watched.Sub(b.LastSeen) > fleet.SilentAfter || !b.LastSeen.Before(g.started) {
		return
	}
	if earliest := g.end().Add(-fleet.SilentAfter); b.LastSeen.Before(earliest) {
		b.LastSeen = earliest
	}
	// Controllers that ended in their grace have served boots all the same.
	served := g.watched.Add(g.used)
	if g.started.Sub(served) > fleet.ReportsWithin && !b.Reached(fleet.PhaseReady) {
		b.LastProgress = now.Add(-max(served.Sub(b.Progress().At), 0))
	}
}
