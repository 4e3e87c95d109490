package observe

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A ProbeResult is what one controller has found by probing a node. Only changes of it are facts.
type ProbeResult string

// The results of probes.
const (
	ProbeAnswered ProbeResult = "answered" // it answers, although a controller had another result
	ProbeMissed   ProbeResult = "missed"   // it has neither answered nor reported for a while
	ProbeBlocked  ProbeResult = "blocked"  // it reports and never answers, as behind a firewall
)

// A view is what this controller sees of the others.
type view struct {
	self        string
	controllers int
	cutOff      bool
	joined      bool // it has seen a majority since its start; else it may have been cut off long before that

	// The last time in which it was cut off. cutOffUntil is meaningless while that lasts.
	cutOffFrom, cutOffUntil time.Time
}

// SetView tells the journal the id of this controller, how many controllers the cluster has, and whether this one is
// cut off from their majority.
func (j *Journal) SetView(self string, controllers int, cutOff bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	v, now := &j.view, j.now()
	if cutOff && !v.lacksReports(now) {
		v.cutOffFrom = now
	}
	if v.cutOff && !cutOff {
		v.cutOffUntil = now
	}
	v.self, v.controllers, v.cutOff = self, controllers, cutOff
	v.joined = v.joined || !cutOff
}

// IsCutOff reports whether this controller is cut off, as SetView was last told.
func (j *Journal) IsCutOff() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.view.cutOff
}

// lacksReports reports whether this controller is cut off, or may not have caught up with the others since.
func (v view) lacksReports(now time.Time) bool {
	return v.cutOff || !v.cutOffUntil.IsZero() && now.Sub(v.cutOffUntil) < fleet.ReportsWithin
}

// mayHaveMissed reports whether this controller may lack reports that were sent before a time.
func (v view) mayHaveMissed(before, now time.Time) bool {
	return v.lacksReports(now) && (v.cutOffFrom.Before(before) || !v.joined)
}

// A Target is a running node whose agent answers probes.
type Target struct {
	Node       string
	MAC        fleet.MAC
	BootID     string
	EnrolledAs string // the name from which its key is derived

	Reported time.Time // its last report to any controller
	Heard    time.Time // that, or a later answer to a probe that a controller has recorded
	Doubted  bool      // since then, a controller has missed it or seen a panic on its console
	Missed   bool      // this controller has
	Blocked  bool      // the last result of this controller is ProbeBlocked
}

// Targets yields the nodes that are to be probed, in no order. Those that still boot are not among them, since their
// network may be down for a while when the image takes it over. The loop must not call the journal.
func (j *Journal) Targets() iter.Seq[Target] {
	return func(yield func(Target) bool) {
		j.mu.Lock()
		defer j.mu.Unlock()
		now := j.now()
		for _, r := range j.records {
			if t, ok := j.target(r, now); ok && !yield(t) {
				return
			}
		}
	}
}

// target returns the Target of a node, if it is one. The caller holds j.mu.
func (j *Journal) target(r *record, now time.Time) (Target, bool) {
	c := r.conclusion()
	b := &c.boot
	ended := b.Rebooting || !b.PoweredOff.IsZero() || now.Sub(b.LastSeen) > fleet.SilentAfter
	if ended || !b.AnswersProbes || !b.Reached(fleet.PhaseBooted) {
		return Target{}, false
	}
	return Target{
		Node:       r.node,
		MAC:        b.MAC,
		BootID:     b.ID,
		EnrolledAs: cmp.Or(b.EnrolledAs, r.node),
		Reported:   b.LastSeen,
		Heard:      c.heard,
		Doubted:    len(c.misses) > 0 || !b.Panicked.IsZero(),
		Missed:     slices.ContainsFunc(c.misses, func(s Sighting) bool { return s.Subject == j.view.self }),
		Blocked:    slices.Contains(c.blocked, j.view.self),
	}, true
}

// RecordProbe records what the probes of this controller have found of a boot, if that is news. A controller that is
// cut off records no miss: the fault is likely its own.
func (j *Journal) RecordProbe(node, bootID string, result ProbeResult) {
	j.mu.Lock()
	defer j.mu.Unlock()
	now := j.now()
	t, ok := j.target(j.recordOf(node), now)
	switch {
	case !ok || t.BootID != bootID:
	case result == ProbeAnswered && (t.Doubted || t.Blocked),
		result == ProbeMissed && !t.Missed && !t.Blocked && !j.view.cutOff,
		result == ProbeBlocked && !t.Blocked:
		stamp := j.clock.next(now)
		j.addSighting(node, "", Sighting{
			MAC: t.MAC, Kind: kindProbe, Stamp: stamp, At: now, Detail: string(result),
			Subject: j.view.self, Version: int64(stamp),
		})
	}
}
