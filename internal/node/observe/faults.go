package observe

import (
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/faults"
	"github.com/samara-hpc/samara/internal/node/hwfault"
)

// faultsReturnWithin is how long after the start of a boot a fault of the boot before it counts as the same one. A unit
// may fail some minutes after the system is up.
const faultsReturnWithin = 30 * time.Minute

// recordFaults sets the faults of b to those of a report. f has the runs before it.
func (f *facts) recordFaults(b *fleet.Boot, r fleet.Report, now time.Time) {
	if !r.Health.Compared && len(r.Faults) == 0 {
		return // an agent that was restarted has not compared yet
	}
	list, notices := boundFaults(r.Faults), boundFaults(r.Notices)
	known := slices.Concat(b.Faults, b.Notices)
	for _, some := range [][]fleet.Fault{list, notices} {
		for i := range some {
			some[i].Since = now
		}
		backdate(some, known)
	}
	if !b.Health.Compared || now.Sub(startOf(*b)) < faultsReturnWithin {
		before := f.runs
		if at := slices.IndexFunc(before, func(run heldRun) bool { return run.Boot.ID == b.ID }); at >= 0 {
			before = before[:at]
		}
		backdate(list, lastFaults(before))
	}
	b.Faults, b.Notices, b.EndedFaults = list, notices, r.EndedFaults
}

// HardwareFaults returns the present boots that have reported a fault of hardware, or the end of one, by their nodes.
func (j *Journal) HardwareFaults() map[string]fleet.Boot {
	j.mu.Lock()
	defer j.mu.Unlock()
	boots, now := map[string]fleet.Boot{}, j.now()
	for node, r := range j.records {
		b := &r.conclusion().boot
		if len(b.EndedFaults) > 0 || len(b.Faults)+len(b.Notices) > 0 && hwfault.FaultsOf(*b) != nil {
			boots[node] = j.presentOf(node, now)
		}
	}
	return boots
}

// KnownFaults returns the faults and the notices of a node, from its newest run back to the last one that has compared
// its machine. byDefault is fleet.HealthReport.ByDefault of that one.
func (j *Journal) KnownFaults(node string) (known []fleet.Fault, byDefault bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	runs := j.recordOf(node).sinceCompared()
	for i := range slices.Backward(runs) {
		known = slices.Concat(known, runs[i].Boot.Faults, runs[i].Boot.Notices)
	}
	return known, len(runs) > 0 && runs[0].Boot.Health.ByDefault
}

// Broken returns the present boots of the nodes whose last comparison has found a fault that breaks jobs. Each has the
// faults and the health of that comparison, which may be from an earlier boot.
func (j *Journal) Broken() map[string]fleet.Boot {
	j.mu.Lock()
	defer j.mu.Unlock()
	boots, now := map[string]fleet.Boot{}, j.now()
	for node, r := range j.records {
		runs := r.sinceCompared()
		if len(runs) > 0 && runs[0].Boot.Health.Compared && slices.ContainsFunc(runs[0].Boot.Faults, faults.BreaksJobs) {
			b := j.presentOf(node, now)
			b.Faults, b.Health = slices.Clone(runs[0].Boot.Faults), runs[0].Boot.Health
			boots[node] = b
		}
	}
	return boots
}

// sinceCompared returns the runs from the last one on that has compared its machine, or all if none has.
func (f *facts) sinceCompared() []heldRun {
	for i := len(f.runs) - 1; i > 0; i-- {
		if f.runs[i].Boot.Health.Compared {
			return f.runs[i:]
		}
	}
	return f.runs
}

// lastFaults returns the faults of the newest of the runs whose faults are known.
func lastFaults(runs []heldRun) []fleet.Fault {
	for i := range slices.Backward(runs) {
		b := &runs[i].Boot
		if b.Health.Compared {
			return b.Faults
		}
		if units := failedUnits(*b); len(units) > 0 {
			backdate(units, lastFaults(runs[:i]))
			return units
		}
		if b.Reached(fleet.PhaseReady) {
			break
		}
	}
	return nil
}

// failedUnits returns the units that an agent of an earlier release names in the detail of fleet.PhaseBooted:
// "degraded: a.service b.mount".
func failedUnits(b fleet.Boot) (all []fleet.Fault) {
	for _, e := range b.Phases {
		if units, ok := strings.CutPrefix(e.Detail, "degraded: "); ok && e.Phase == fleet.PhaseBooted {
			for unit := range strings.FieldsSeq(strings.TrimSuffix(units, " and more")) {
				f := fleet.Fault{Kind: fleet.FaultUnit, Name: unit, Reason: "failed at boot", Since: e.At}
				if !faults.IsHarmless(unit) {
					all = append(all, f)
				}
			}
		}
	}
	return boundFaults(all)
}

// backdate gives each fault of a list the time of the same fault among the known ones, if that is earlier.
func backdate(list, known []fleet.Fault) {
	for i := range list {
		for _, k := range known {
			if k.Since.Before(list[i].Since) && faults.Same(k, list[i]) {
				list[i].Since = k.Since
			}
		}
	}
}

func indexOfFault(list []fleet.Fault, f fleet.Fault) int {
	return slices.IndexFunc(list, func(have fleet.Fault) bool {
		return have.Kind == f.Kind && have.Name == f.Name && have.Hardware.ID == f.Hardware.ID
	})
}

// boundFaults returns a copy of faults from a node that has each one once, as clean text and within the limits.
func boundFaults(list []fleet.Fault) (bounded []fleet.Fault) {
	for _, f := range list {
		h := &f.Hardware
		for _, text := range []*string{
			(*string)(&f.Kind), &f.Name, &f.Reason, &h.ID, &h.Code, (*string)(&h.Class), (*string)(&h.Part), &h.Slot, &h.Serial,
		} {
			*text = faultText(*text, fleet.MaxFaultText, "")
		}
		h.Evidence = faultText(h.Evidence, fleet.MaxFaultEvidence, "\n")
		if len(bounded) < fleet.MaxFaults && indexOfFault(bounded, f) < 0 {
			bounded = append(bounded, f)
		}
	}
	return bounded
}

// boundIDs returns a copy of the IDs of faults from a node, as clean text and within the limits.
func boundIDs(ids []string) (bounded []string) {
	for _, id := range ids[:min(len(ids), fleet.MaxStoredFaults)] {
		bounded = append(bounded, faultText(id, fleet.MaxFaultText, ""))
	}
	return bounded
}

// faultText returns at most limit bytes of a text, without other control characters than those allowed.
func faultText(s string, limit int, allowed string) string {
	return phrase.Blank(strings.ToValidUTF8(phrase.Cut(s, limit), ""), allowed)
}
