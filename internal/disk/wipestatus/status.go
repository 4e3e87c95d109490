// Package wipestatus has a controller's side of package wipeorder: what a manifest has of an order, and how far the
// order has come. It does no I/O, and the agent does not need it.
package wipestatus

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/wipeorder"
)

// Accept returns what a controller keeps of a node's report about a wipe, within bounds. It is nil unless the report
// is about w. Reports are repeated, so a controller that lacks the order loses nothing.
func Accept(w fleet.Wipe, r *fleet.WipeReport) *fleet.WipeReport {
	if r == nil || w.ID == "" || r.Order != w.ID {
		return nil
	}
	kept := &fleet.WipeReport{Order: r.Order, Progress: r.Progress, Postponed: fmt.Sprintf("%.400s", r.Postponed)}
	if r.Result != nil {
		kept.Result = w.WithResult(*r.Result).Result
	}
	return kept
}

// Observed returns w with the result that the present boot of its node has, if w has none yet.
func Observed(w fleet.Wipe, b fleet.Boot) fleet.Wipe {
	if w.Result == nil && b.Wipe != nil && b.Wipe.Order == w.ID {
		w.Result = b.Wipe.Result
	}
	return w
}

// Order returns what the next manifest of a node has of its last wipe, or nil. b is the present boot of the node.
// current means that the state with w is known to be the cluster's newest.
func Order(w fleet.Wipe, b fleet.Boot, current bool) *fleet.WipeOrder {
	switch w = Observed(w, b); {
	case w.ID == "" || !w.IsOpen():
		return nil
	case w.Result != nil:
		return &fleet.WipeOrder{ID: w.ID, Failure: w.Result.Failure()}
	}
	o := &fleet.WipeOrder{ID: w.ID, Disks: slices.Clone(w.Disks), Current: current && !w.Restored}
	for at := range o.Disks {
		if !o.Current { // an agent of 0.4.0 would erase a disk that still has this fingerprint
			o.Disks[at].Fingerprint = ""
		}
	}
	return o
}

// CurrentFor is how long a Confirmation holds.
const CurrentFor = 5 * time.Second

// A Confirmation is the revision that the leader had at a time.
type Confirmation struct {
	Revision fleet.Revision
	At       time.Time
}

// Covers reports whether the orders of a state are current. A nil Confirmation covers none.
func (c *Confirmation) Covers(state fleet.State, now time.Time) bool {
	return c != nil && state.Revision() >= c.Revision && now.Sub(c.At) < CurrentFor
}

// A State is how far the wipe of a node has come.
type State string

// The states of a wipe.
const (
	Pending    State = "pending"    // until the next boot
	Erasing    State = "erasing"    // a boot has begun with it
	Postponed  State = "postponed"  // a boot has left the disks alone; it is still pending
	Unrecorded State = "unrecorded" // the node has reported success, and a quorum may still have the order pending
	Wiped      State = "wiped"      // every confirmed disk was erased, and the cluster has committed that
	Failed     State = "failed"
	Canceled   State = "canceled"
)

// A WipeStatus is the last wipe of a node, with what controllers have observed of it.
type WipeStatus struct {
	fleet.Wipe
	State  State  `json:"state"`
	Reason string `json:"reason,omitempty"` // why it has failed or is postponed, or why data is left after it
}

// StatusOf returns the status of a wipe. b is the present boot of its node.
func StatusOf(w fleet.Wipe, b fleet.Boot) WipeStatus {
	committed := w.Result != nil
	w = Observed(w, b)
	reported := b.Wipe != nil && b.Wipe.Order == w.ID
	erased := w.Result != nil && w.Result.Failure() == ""
	switch {
	case erased && !committed:
		return WipeStatus{Wipe: w, State: Unrecorded}
	case erased && len(w.Result.Skipped) > len(w.Skipped):
		return WipeStatus{w, Wiped, "the node has local disks that were not listed with the order, and keep their data"}
	case erased:
		return WipeStatus{Wipe: w, State: Wiped}
	case !w.Canceled.IsZero():
		return WipeStatus{Wipe: w, State: Canceled}
	case w.Result != nil:
		return WipeStatus{w, Failed, w.Result.Failure()}
	case reported && b.Wipe.Postponed != "":
		return WipeStatus{w, Postponed, b.Wipe.Postponed}
	case reported:
		return WipeStatus{Wipe: w, State: Erasing}
	case b.Reached(fleet.PhaseVerified) && enrolledAfter(b, w):
		return WipeStatus{w, Postponed, "the node has booted without it: " +
			"its agent is of an earlier release, or its controller lacked the order"}
	}
	return WipeStatus{Wipe: w, State: Pending}
}

// Dropped returns the serial numbers of the disks that an open wipe has yet to erase, and that another order lacks.
func (s WipeStatus) Dropped(order []fleet.WipeDisk, found fleet.DiskInventory) (serials []string) {
	if s.ID == "" || !s.IsOpen() {
		return nil
	}
	drives := wipeorder.Drives(found)
	for i, d := range s.Disks {
		at := slices.IndexFunc(drives, func(o wipeorder.Drive) bool { return wipeorder.HasName(o[0], d.Serial) })
		erased := s.Result != nil && s.Result.Disks[i].Failure == "" || at >= 0 && drives[at].IsErased(s.ID)
		if !erased && !slices.ContainsFunc(order, func(o fleet.WipeDisk) bool { return o.Serial == d.Serial }) {
			serials = append(serials, d.Serial)
		}
	}
	return serials
}

// enrolledAfter reports whether b got its manifest after w was ordered, whichever controller's clock is ahead.
func enrolledAfter(b fleet.Boot, w fleet.Wipe) bool {
	return slices.ContainsFunc(b.Phases, func(e fleet.PhaseEvent) bool {
		return e.Phase == fleet.PhaseManifest && e.At.Sub(w.Ordered) > fleet.MaxClockSkew
	})
}
