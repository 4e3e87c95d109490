package observe

import (
	"cmp"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// Releases up to format 9 save and exchange whole boots, and know from events which machines were switched off. This
// file turns both into facts, whose stamps follow from their age.

// mergeBoot adds the facts in a boot of an earlier release. The caller holds j.mu.
func (j *Journal) mergeBoot(b fleet.Boot, from string) {
	now := j.now()
	add := func(kind Kind, at time.Time, detail string) {
		isKnown := func(have heldSighting) bool { // such a controller sends a boot again with each report
			return have.Kind == kind && have.At.Sub(at).Abs() < reorderWindow
		}
		if slices.ContainsFunc(j.recordOf(b.Node).sightings, isKnown) {
			return
		}
		s := Sighting{MAC: b.MAC, Kind: kind, Stamp: j.clock.stampOf(at, now), At: at, Detail: detail}
		if b.Previous.Phase != "" {
			s.Previous = new(b.Previous)
		}
		j.addSighting(b.Node, from, s)
	}
	reported := b
	reported.Phases, reported.Previous, reported.PreviousFailure = nil, fleet.PhaseEvent{}, ""
	for _, e := range b.Phases {
		if e.Phase.Order() < fleet.PhaseAgent.Order() {
			add(Kind(e.Phase), e.At, e.Detail)
		} else {
			addPhase(&reported, e)
		}
	}
	if b.ID != "" {
		j.mergeReported(reported, from)
	} else if !b.LastProgress.IsZero() {
		add(kindTransfer, b.LastProgress, "")
	}
}

// mergeReported adds what an agent has reported to a controller of an earlier release. The caller holds j.mu.
func (j *Journal) mergeReported(b fleet.Boot, from string) {
	have, known := j.recordOf(b.Node).run(b.ID)
	if known && !b.LastSeen.After(have.Boot.LastSeen) {
		return
	}
	now := j.now()
	stamp := max(j.clock.stampOf(b.LastSeen, now), have.Heard+1)
	run := Run{Stamp: stamp, Heard: stamp, MaxHave: max(have.MaxHave, b.Swarm.Have)}
	run.Start = min(j.clock.stampOf(enrolledAt(b.Phases, b.LastSeen), now), stamp)
	if have.Uptime > 0 {
		run.Uptime = have.Uptime + b.LastSeen.Sub(have.Boot.LastSeen)
	}
	keepDropped(&b, have.Boot)
	run.Boot = b
	j.observeRun(run, from, b.Rebooting)
}

// keepDropped gives b the fields of an earlier record of its boot that some releases do not know.
func keepDropped(b *fleet.Boot, have fleet.Boot) {
	b.Faults = boundFaults(b.Faults)
	backdate(b.Faults, have.Faults)
	if !b.Health.Compared && len(b.Faults) == 0 {
		b.Faults = have.Faults
	}
	b.Health.Compared = b.Health.Compared || have.Health.Compared
	b.Health.Hardware = cmp.Or(b.Health.Hardware, have.Health.Hardware)
	b.Disks, b.BMC, b.Crash = cmp.Or(b.Disks, have.Disks), cmp.Or(b.BMC, have.BMC), cmp.Or(b.Crash, have.Crash)
	b.BootMode, b.SecureBoot = cmp.Or(b.BootMode, have.BootMode), cmp.Or(b.SecureBoot, have.SecureBoot)
	b.Attestation, b.EnrolledAs = cmp.Or(b.Attestation, have.Attestation), cmp.Or(b.EnrolledAs, have.EnrolledAs)
	b.Settings, b.AnswersProbes = cmp.Or(b.Settings, have.Settings), b.AnswersProbes || have.AnswersProbes
	b.Wipe = laterWipe(have.Wipe, b.Wipe)
}

// RecordPowerOff records that a controller of an earlier release switched the machines of nodes off for a user. at is
// the time of that event.
func (j *Journal) RecordPowerOff(nodes []string, at time.Time, user string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	now := j.now()
	s := Sighting{Kind: kindOff, Stamp: j.clock.next(now), Detail: user, Subject: subjectOf(at)}
	age := max(now.Sub(at), 0)
	s.Stamp, s.At = s.Stamp.Add(-age), now.Add(-age) // with a monotonic reading
	for _, node := range nodes {
		r := j.recordOf(node)
		if !slices.ContainsFunc(r.sightings, func(have heldSighting) bool { return have.Subject == s.Subject }) {
			s.MAC = r.conclusion().boot.MAC
			j.addSighting(node, "", s)
		}
	}
}

// bootsSince returns the boots of a node that have changed, for a controller of an earlier release. isNew selects the
// facts that it is to get.
func (r *record) bootsSince(isNew func(origin) bool) (changed []fleet.Boot) {
	sighted := slices.ContainsFunc(r.sightings, func(s heldSighting) bool { return isNew(s.origin) })
	boots := lastBoots(r.boots(r.node))
	for i, b := range boots {
		if run, _ := r.run(b.ID); isNew(run.origin) || sighted && i == len(boots)-1 {
			changed = append(changed, b)
		}
	}
	return changed
}
