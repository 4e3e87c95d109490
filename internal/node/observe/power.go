package observe

import (
	"slices"
	"strconv"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// RecordPower records that a controller asked at a time to switch on or reset the machine with that MAC, and the
// progress of its firmware, "" if that is unknown. Later calls with the same time update the progress. It reports
// whether the machine is one of a node, and has neither asked for anything nor been switched on again since.
func (j *Journal) RecordPower(mac fleet.MAC, at time.Time, progress string) (waiting bool) {
	node, ok := j.nodeOf(mac)
	if !ok {
		return false
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	s := Sighting{MAC: mac, Kind: kindPower, At: at, Detail: progress, Subject: subjectOf(at)}
	switch newest := j.recordOf(node).newest(kindPower); {
	case newest.Subject == s.Subject:
		s.Stamp, s.Version = newest.Stamp, newest.Version+1
		if progress != "" && s.Detail != newest.Detail {
			j.addSighting(node, "", s)
		}
	case newest.At.After(at):
		return false
	default:
		now := j.now()
		s.Stamp = j.clock.next(now).Add(at.Sub(now))
		j.addSighting(node, "", s)
	}
	b := j.recordOf(node).conclusion().boot
	return !b.Reached(fleet.PhaseDHCP) && b.PoweredOff.IsZero()
}

// Name returns s as text, for requests of users.
func (s Stamp) Name() string { return strconv.FormatInt(int64(s), 10) }

// RestartedSince reports whether, after a reading of the clock, a BMC has started the machine of a node or its agent
// has begun a boot, and whether the node has confirmed an order to reboot.
func (j *Journal) RestartedSince(node string, s Stamp) (restarted, rebooting bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	r := j.recordOf(node)
	return max(r.newest(kindPower).Stamp, r.newest(kindStarted).Stamp) > s, r.newest(kindReboot).Stamp > s
}

// beforePowerOn returns the facts from before the last boot if that has only been switched on, and else nil.
func (f *facts) beforePowerOn(last *boot) *record {
	end := slices.IndexFunc(f.sightings, func(s heldSighting) bool { return s.Stamp >= last.first })
	if last.reported || last.Reached(fleet.PhaseDHCP) || end < 0 {
		return nil
	}
	return &record{node: last.Node, facts: facts{runs: f.runs, sightings: f.sightings[:end]}}
}

// subjectOf returns the Sighting.Subject of something that is identified by its time.
func subjectOf(at time.Time) string { return strconv.FormatInt(at.UnixNano(), 36) }

// RecordShutdown records that the BMC of the machine with that MAC, or its agent, has accepted to switch it off for a
// user. If the node falls silent soon after, it is off on purpose.
func (j *Journal) RecordShutdown(mac fleet.MAC, user string) { j.recordNow(mac, kindShutdown, user) }

// RecordOff records that the machine with that MAC is off, as a user has asked. That ends its boot, unless it sends
// something later.
func (j *Journal) RecordOff(mac fleet.MAC, user string) { j.recordNow(mac, kindOff, user) }

// RecordFoundOff records that the BMC of a node reports it as off, if it was taken to be running.
func (j *Journal) RecordFoundOff(node string) {
	b := j.Present(node)
	if b.Reached(fleet.PhaseAgent) && !b.IsSilent(j.now()) && !b.Restarting {
		j.recordNow(b.MAC, kindOff, "")
	}
}

// RecordPanic records that the console of a node shows a kernel panic. That ends its boot, unless it sends something
// later. Only the first panic of a boot counts, but a controller that is cut off may not know of the present boot.
func (j *Journal) RecordPanic(node, reason string) {
	if b := j.Present(node); b.Node != "" && (b.Panicked.IsZero() || j.IsCutOff()) {
		j.recordNow(b.MAC, kindPanic, printable(reason))
	}
}
