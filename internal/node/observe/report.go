package observe

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// RecordReport records an agent's report about its boot, and returns all that is known of that.
func (j *Journal) RecordReport(node string, mac fleet.MAC, r fleet.Report) fleet.Boot {
	j.mu.Lock()
	defer j.mu.Unlock()
	now := j.now()
	stamp := j.clock.next(now)
	known := &j.recordOf(node).facts
	phases := reportedPhases(r, now)
	run := known.runOf(r, phases, now)
	run.Boot.Node, run.Boot.MAC = node, mac
	run.Stamp, run.Heard = stamp, stamp
	run.Start = stamp.Add(enrolledAt(phases, now).Sub(now))
	if have, ok := known.run(r.BootID); ok {
		if have.Start < run.Start || !j.clock.synced {
			run.Start = have.Start
		}
		run.backdateIfLate(have.Run)
	}
	j.recordInventory(run.Boot, r.Inventory, now)
	j.observeRun(run, "", r.Rebooting)
	for _, b := range slices.Backward(j.recordOf(node).boots(node)) {
		if b.reported && b.ID == r.BootID {
			return cloneBoot(b.Boot)
		}
	}
	return cleanBoot(run.Boot) // the node has made many boots since
}

// lateAfter is how much longer than the report before it a report may have been on its way, and still be a sign of life
// at its arrival.
const lateAfter = 10 * time.Second

// backdateIfLate dates the sign of life in a report by when it was sent, if it has arrived much later. It may have
// waited in a controller that was frozen while its node died. The uptimes of two reports show how far apart they were
// sent. A node whose own clock was stopped looks the same, but only for one report.
func (r *Run) backdateIfLate(before Run) {
	sent := before.Stamp.Add(r.Uptime - before.Uptime)
	seen := before.Boot.LastSeen.Add(time.Duration(sent - before.Heard))
	if r.Uptime > 0 && before.Uptime > 0 && sent.Add(lateAfter) < r.Stamp && seen.Before(r.Boot.LastSeen) {
		r.Heard, r.Boot.LastSeen = sent, seen
	}
}

// observeRun adds a run that was made here, with the sightings that outlast it. ordered is whether the node reboots as
// a controller has asked. The caller holds j.mu.
func (j *Journal) observeRun(run Run, from string, ordered bool) {
	b := &run.Boot
	_, known := j.recordOf(b.Node).run(b.ID)
	j.addRun(run, from)
	if !known {
		at := enrolledAt(b.Phases, b.LastSeen)
		j.addSighting(b.Node, from, Sighting{MAC: b.MAC, Kind: kindStarted, Stamp: run.Start, At: at, Subject: b.ID})
	}
	if ordered {
		s := Sighting{MAC: b.MAC, Kind: kindReboot, Stamp: run.Stamp + 1, At: b.LastSeen, Subject: b.ID}
		j.addSighting(b.Node, from, s)
	}
}

// enrolledAt returns when the agent with these phases enrolled, or else now. All requests of its boot came before that.
// The first stage fetches the agent after its own start, and may wait long for it.
func enrolledAt(phases []fleet.PhaseEvent, now time.Time) time.Time {
	at := slices.IndexFunc(phases, func(e fleet.PhaseEvent) bool { return e.Phase.Order() >= fleet.PhaseManifest.Order() })
	if at < 0 {
		return now
	}
	return phases[at].At
}

// reportedPhases returns those phases of a report that an agent may report, in order.
func reportedPhases(r fleet.Report, now time.Time) []fleet.PhaseEvent {
	const maxAge = 20 * 365 * 24 * time.Hour // so that no stamp overflows
	var b fleet.Boot
	for _, p := range r.Phases {
		if p.Phase.Order() >= fleet.PhaseAgent.Order() && p.Age >= 0 {
			addPhase(&b, fleet.PhaseEvent{Phase: p.Phase, At: now.Add(-min(p.Age, maxAge)), Detail: p.Detail})
		}
	}
	return b.Phases
}

// runOf returns the run of a boot after a report, without its node and its stamps. It keeps from earlier reports when
// things began, and what an agent that was restarted does not know any more.
func (f *facts) runOf(r fleet.Report, phases []fleet.PhaseEvent, now time.Time) Run {
	have, _ := f.run(r.BootID)
	run := Run{Boot: cloneBoot(have.Boot), Uptime: r.Uptime, MaxHave: max(have.MaxHave, r.Swarm.Have)}
	b := &run.Boot
	b.ID, b.LastSeen = r.BootID, now
	if r.Swarm.Have > have.MaxHave || r.Swarm.Processed > b.Swarm.Processed {
		b.LastProgress = now
	}
	for _, e := range phases {
		addPhase(b, e)
	}
	b.Image, b.Failure, b.Swarm, b.UserPorts, b.CA, b.Files = r.Image, r.Failure, r.Swarm, r.UserPorts, r.CA, r.Files
	b.Rebooting, b.Draining = r.Rebooting || r.RebootsItself, r.Draining
	b.BMC, b.AnswersProbes, b.UserProcesses = r.BMC, r.AnswersProbes, r.UserProcesses
	f.recordFaults(b, r, now)
	recordWipe(b, r.Wipe, now)
	b.Disks, b.Prefetch = r.Disks, r.Prefetch
	r.Health.Compared = r.Health.Compared || b.Health.Compared
	// With the hardware of an earlier boot, that outlasts any number of boots that fail.
	r.Health.Hardware = cmp.Or(r.Health.Hardware, b.Health.Hardware, f.lastHardware())
	b.Health, b.Config, b.EnrolledAs = r.Health, r.Config, r.EnrolledAs
	if r.BootMode == fleet.BootUEFI || r.BootMode == fleet.BootLegacy {
		b.BootMode = r.BootMode
	}
	if r.SecureBoot == fleet.SecureBootOn || r.SecureBoot == fleet.SecureBootOff {
		b.SecureBoot = r.SecureBoot
	}
	b.Attestation, b.Crash, b.Settings = r.Attestation, cmp.Or(r.Crash, b.Crash), cmp.Or(r.Settings, b.Settings)
	return run
}

// cleanBoot returns a copy of a boot whose texts are bounded and cannot control a terminal. A report may be far larger
// than a boot may be.
func cleanBoot(b fleet.Boot) fleet.Boot {
	b.Phases, b.Faults = slices.Clone(b.Phases), boundFaults(b.Faults)
	b.Notices, b.EndedFaults = boundFaults(b.Notices), boundIDs(b.EndedFaults)
	for i := range b.Phases {
		b.Phases[i].Detail = cleanText(b.Phases[i].Detail)
	}
	if b.Wipe != nil {
		b.Wipe = new(*b.Wipe)
		b.Wipe.Postponed = cleanText(b.Wipe.Postponed)
	}
	for _, text := range []*string{
		&b.Image.Name, &b.Failure, &b.Swarm.Paused, &b.Swarm.Allowlist, &b.Prefetch.Image.Name,
		&b.Files.System.ID, &b.Files.Runtime.ID, &b.Files.Failure, &b.Files.Drift,
		&b.Health.Failure, &b.Health.Checks, &b.Health.Hardware.GPUFiles,
		(*string)(&b.Health.Withdrawal), &b.Health.BurnIn.Running, &b.Health.BurnIn.Passed, &b.Health.BurnIn.Failure,
		(*string)(&b.BMC.State), &b.BMC.Changed, &b.BMC.Failure, (*string)(&b.Settings),
		&b.Health.Parts, &b.Health.Flash.ID, &b.Health.Flash.Failure,
	} {
		*text = cleanText(*text)
	}
	var banned []netip.Addr
	for _, a := range b.Swarm.BannedPeers[:min(len(b.Swarm.BannedPeers), fleet.MaxBannedPeers)] {
		banned = append(banned, a.WithZone("")) // a zone is text of any length
	}
	b.Swarm.BannedPeers = banned
	b.Crash = phrase.Cut(phrase.Blank(b.Crash, "\n\t"), fleet.MaxCrashText)
	b.Disks, b.Prefetch = cleanDiskStatus(b.Disks), cleanPrefetch(b.Prefetch)
	return b
}

// cleanPrefetch bounds what a node reports of its prefetch.
func cleanPrefetch(p fleet.PrefetchReport) fleet.PrefetchReport {
	if p.Store != fleet.PrefetchToCache && p.Store != fleet.PrefetchToRAM {
		return fleet.PrefetchReport{}
	}
	p.Failure, p.Swarm.Paused = cleanText(p.Failure), cleanText(p.Swarm.Paused)
	p.Swarm.Allowlist, p.Swarm.BannedPeers = "", nil // Report.Swarm has those of the node
	return p
}

// cleanText returns text from a node as one line of at most fleet.MaxReportText bytes, without control characters.
func cleanText(s string) string {
	if s = phrase.Blank(s, ""); len(s) > fleet.MaxReportText {
		s = strings.Clone(phrase.Cut(s, fleet.MaxReportText)) // so that the rest is freed
	}
	return s
}
