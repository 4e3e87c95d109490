package simulation

import (
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// This file checks what agents and controllers make of the faults of hardware. Its limits are those of the manual.

const (
	maxRepairs    = 2 // for one part; it needs a person when it fails in one more boot
	maxLinkLosses = 3 // from which on a link flaps
	manyLinks     = 8 // machines that lose their links together show a fault of the fabric
)

// A faultHistory is what the checks remember of the hardware of one machine.
type faultHistory struct {
	reportedFaults []string       // that its agents have acted on
	needsPerson    time.Duration  // since when the log has an open fault that needs one; 0 if it has none
	personRevision fleet.Revision // the same
	linkStored     bool           // the log has had a fault of its link
	wasCleared     bool           // a person has cleared a fault of it
	gpuRepairs     []*boot        // in which repairs began for its GPU, since a clearing or a restore
}

// quarantinesForParts reports whether faults of hardware take the machines of a site out of service.
func (s site) quarantinesForParts() bool { return s.quarantines }

// hasFault reports whether the part in a slot may count as faulty in a boot, unless a person has cleared that.
func (m *machine) hasFault(b *boot, slot string) bool {
	switch failures := m.failures[b.serials[slot]]; slot {
	case gpuSlot:
		return slices.Contains(b.failed, slot) || failures > maxRepairs
	case dimmSlot:
		return failures > 0
	}
	return !m.hasLink() || m.linkLosses >= maxLinkLosses
}

// hasAnyFault reports whether a problem about the hardware of the machine is true.
func (m *machine) hasAnyFault() bool {
	isFaulty := func(slot string) bool { return m.hasFault(m.present(), slot) }
	return !m.world.partsRepaired && slices.ContainsFunc([]string{gpuSlot, dimmSlot, adapterSlot}, isFaulty)
}

// checkFindings is called when the faults of an agent have changed. A link may be back since its last reading.
func (m *machine) checkFindings(b *boot) {
	w := m.world
	for _, f := range b.findings.AllFaults() {
		if h := f.Hardware; !m.hasFault(b, h.Slot) && (h.Port == 0 || m.linkLosses == 0) {
			w.fail(faultUntrue, "%s reports that %s", b.id, f)
		}
	}
	for _, f := range b.findings.Faults {
		m.reportedFaults = append(m.reportedFaults, f.String())
		if f.Hardware.Port > 0 && !m.linkStored {
			w.fail(fabricIgnored, "%s acts on this before the leader has judged it: %s", b.id, f)
		}
	}
}

// storedFaults returns the open faults that a state has for the machine, also while that has no node.
func (m *machine) storedFaults(state fleet.State) []fleet.StoredFault {
	record := state.FaultsOf(fleet.Node{Settings: fleet.Settings{Interfaces: []fleet.Interface{{MAC: m.mac}}}})
	return slices.DeleteFunc(slices.Clone(record.Faults), func(f fleet.StoredFault) bool { return !f.IsOpen() })
}

func needsPerson(f fleet.StoredFault) bool { return f.Hardware.Class == fleet.ClassPerson }

// noteFaults is called for each committed entry, and with a zero proposal for a restore.
func (m *machine) noteFaults(p proposal, before, after fleet.State) {
	w, was, is := m.world, m.storedFaults(before), m.storedFaults(after)
	lacks := func(list []fleet.StoredFault, f fleet.StoredFault) bool {
		return !slices.ContainsFunc(list, func(have fleet.StoredFault) bool { return have.Hardware.ID == f.Hardware.ID })
	}
	clearing, _ := p.Command.(fleet.ClearFaults)
	if slices.ContainsFunc(clearing.Machines, func(c fleet.ClearedFaults) bool { return c.MAC == m.mac }) {
		w.inject(faultCleared)
		m.wasCleared, m.gpuRepairs = true, nil
	} else if p.Command == nil {
		m.gpuRepairs, m.needsPerson = nil, 0
	}
	for _, f := range is {
		switch {
		case !lacks(was, f):
		case f.Hardware.Repeated:
			w.inject(gpuEscalated)
		case f.Hardware.Port > 0:
			w.inject(linkBlamed)
			m.linkStored = true
			w.checkLinkBlamed(m, p.decision, before)
		}
	}
	for _, f := range was {
		switch h := f.Hardware; {
		case !lacks(is, f) || h.Port > 0 || m.wasCleared:
		case !needsPerson(f):
			w.inject(gpuCured)
		case h.Serial == m.serial(h.Slot):
			w.fail(faultForgotten, "the log ends this fault of %s: %s", m.name, f.Fault)
		}
	}
	if !slices.ContainsFunc(is, needsPerson) {
		m.needsPerson = 0
	} else if m.needsPerson == 0 {
		m.needsPerson, m.personRevision = w.now, after.Revision()
	}
}

// checkLinkBlamed is called when the log gets the fault of a machine's link, which can quarantine it. It fails if the
// leader had to know that many machines had the same fault.
func (w *world) checkLinkBlamed(m *machine, d decision, before fleet.State) {
	since := d.decided - 2*knownWithin // two readings, a report, and the time for which the leader waits
	witnesses := w.machinesWith(func(other *machine) bool {
		b := other.present()
		isStored := func(f fleet.StoredFault) bool { return f.Hardware.Port > 0 }
		flaps := other.linkLosses-b.lossesBefore >= maxLinkLosses && other.linkLost > d.decided-5*time.Minute
		hasLost := b.hadLink > 0 && (flaps || !other.hasLink() && other.linkLost < d.decided-knownWithin)
		return hasLost && other.isWatched() && b.ready < since && !b.rebooting && !other.wasCleared &&
			other.maintainedUntil(w.now) <= max(since, 0) && !other.wasOutOfTouch(since) &&
			!slices.ContainsFunc(other.storedFaults(before), isStored)
	})
	if !m.wasCableCut && d.calmSince < since && len(witnesses) >= manyLinks {
		w.fail(fabricIgnored, "the link of %s counts as its own fault, although %s have lost theirs", m.name, witnesses)
	}
}

// checkGPURepair is called when the repair of a machine is committed. A repair that a person has aborted or skipped may
// begin again, so those of one boot count as one.
func (w *world) checkGPURepair(m *machine, r fleet.Rollout) {
	var last *boot
	for _, b := range m.boots {
		if slices.Contains(b.failed, gpuSlot) {
			last = b
		}
	}
	if last == nil || !strings.Contains(r.Why, last.serials[gpuSlot]) || slices.Contains(m.gpuRepairs, last) {
		return
	}
	w.inject(gpuRepaired)
	m.gpuRepairs = append(m.gpuRepairs, last)
	if len(m.gpuRepairs) > maxRepairs {
		w.fail(repairLoops, "%s is repair %d of %s: %s", r.Name, len(m.gpuRepairs), m.name, r.Why)
	}
}

// checkLeftToPerson is called when a repair begins or restarts a machine, by a decision that may be as old as a time.
func (w *world) checkLeftToPerson(m *machine, r fleet.Rollout, decided time.Duration) {
	if r.Purpose == fleet.PurposeRepair && w.site.quarantinesForParts() && m.needsPerson > 0 && m.needsPerson < decided {
		w.fail(defectRepaired, "%s takes %s, which needs a person since %s", r.Name, m.name, m.needsPerson)
	}
}

// checkMayPass is called when a boot passes its checks. A controller that is cut off may not have told it of a fault,
// and the agent ends that of a replaced part or of a link that is back before the log does.
func (m *machine) checkMayPass(b *boot) {
	w := m.world
	if b.watch == nil || !w.site.quarantinesForParts() || m.needsPerson == 0 || b.oldestOrder < m.personRevision {
		return
	}
	for _, f := range m.storedFaults(w.log.committed.State()) {
		h := f.Hardware
		isBack := h.Code == "link-down" && b.hadLink > 0
		if needsPerson(f) && h.Serial == b.serials[h.Slot] && !isBack && (!m.wasCleared || w.restored == 0) {
			w.fail(defectReady, "%s gets ready, although %s", b.id, f.Fault)
		}
	}
}

// compareFaults checks that a process shows each part that has failed in the present boot, and that such a machine is
// quarantined where the site wants that. In the end, the log must have no open fault.
func (m *machine) compareFaults(found *violations, p *process, problems []string) {
	w, b := m.world, m.present()
	if len(b.failed) > 0 && m.isUp() && !m.wasCleared && m.maintained == 0 && p.state.FlashedBy(m.name) == "" {
		if !slices.Contains(problems, "hardware-fault "+m.name) {
			found.add(problemsWrong, "%s shows no fault of %s in %s", p.name, b.failed, b.id)
		}
		if w.site.quarantinesForParts() && m.isReady() {
			found.add(defectReady, "%s is ready, although %s has failed", b.id, b.failed)
		}
	}
	if open := m.storedFaults(p.state); w.partsRepaired && (len(open) > 0 || b.verdict != "") {
		found.add(faultNeverEnds, "%s has %v for %s, whose agent says %q", p.name, open, b.id, b.verdict)
	}
}
