package observe

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

const (
	// orderWindow is how long a node may go on reporting after its BMC was asked to switch it off or to reset it.
	// After that time samara power reports the action as failed. A shutdown that its agent confirms may take longer.
	orderWindow = 2 * time.Minute

	// offWindow is how long after a power-off a message of the node is taken to have been under way. It is short,
	// because a node that reports must not be shown as off. After a later report, the node is off once it falls silent.
	offWindow = 500 * time.Millisecond

	// flapWindow is the time in which fleet.Boot.UnorderedReboots are counted.
	flapWindow = time.Hour
)

// A conclusion is what follows from the facts of a node, apart from what depends on the time.
type conclusion struct {
	boot      fleet.Boot  // the present one; zero if the node was never seen
	first     Stamp       // when that began
	order     Sighting    // the last request to its BMC that may have ended that boot; zero if there is none
	panic     Sighting    // the last one in that boot, if only reports that may have been under way came after it
	unordered []time.Time // when it booted without an order
	crashed   time.Time   // when its last run began, if the one before it ended in a crash

	heard  time.Time  // of its last report, or of a later answer to a probe
	misses []Sighting // of the controllers whose probes have failed since then, the first one first

	blocked []string // the controllers whose probes do not reach it

	before *record // see facts.beforePowerOn
}

// conclude is a pure function of the facts.
func (f *facts) conclude(node string) (c conclusion) {
	boots := f.boots(node)
	if len(boots) == 0 {
		return c
	}
	present := boots[len(boots)-1]
	b := &c.boot
	*b, c.first = present.Boot, present.first
	b.LastSeenStamp = time.Duration(present.last)
	if !b.Health.Compared && len(b.Faults) == 0 && b.Reached(fleet.PhaseReady) { // its agent is of an earlier release
		b.Faults = lastFaults(f.runs)
	}
	b.Health.Hardware = cmp.Or(b.Health.Hardware, f.lastHardware())
	b.Wipe = lastWipe(b.Wipe, f.runs)
	c.heard, c.unordered = b.LastSeen, f.unorderedReboots()
	c.crashed = f.bootAfterCrash(c.unordered)
	c.before = f.beforePowerOn(&present)
	for i := range f.sightings {
		s := &f.sightings[i].Sighting
		isObeyed := s.Stamp > present.last.Add(-orderWindow) || s.Kind == kindShutdown && b.Health.PoweringOff
		if s.isOrder() && isObeyed && s.Stamp > present.first && present.reported {
			c.order = *s
		}
		if s.Kind == kindPanic && s.Stamp > max(present.first, present.last.Add(-maxReportDelay)) && present.reported {
			c.panic = *s
		}
		if s.Kind == kindProbe && ProbeResult(s.Detail) == ProbeBlocked {
			c.blocked = append(c.blocked, s.Subject)
		}
		if s.Kind == kindPower {
			b.PoweredOff, b.PoweredOffBy = time.Time{}, ""
		}
		if s.Stamp > present.last || present.wasSwitchedOffBy(s) {
			c.addAfterLastSeen(s)
		}
	}
	return c
}

// wasSwitchedOffBy reports whether s shows that a user switched the machine off, and all that arrived later may have
// been under way by then. A request that only continues the boot may be very late, since a machine that is switched on
// again would begin another boot.
func (b *boot) wasSwitchedOffBy(s *Sighting) bool {
	underWay := offWindow
	if !b.reported && s.Stamp > b.first {
		underWay = maxReportDelay
	}
	return s.Kind == kindOff && s.isOrder() && s.Stamp > b.last.Add(-underWay)
}

// addAfterLastSeen adds a sighting that is later than all that the machine has sent.
func (c *conclusion) addAfterLastSeen(s *Sighting) {
	b := &c.boot
	switch {
	case s.Kind == kindOff && b.PoweredOffBy == "":
		b.PoweredOff, b.PoweredOffBy = s.At, s.Detail
	case s.Kind == kindPanic && b.Panicked.IsZero():
		b.Panicked, b.Panic = s.At, s.Detail
	case s.Kind == kindProbe && ProbeResult(s.Detail) == ProbeAnswered:
		c.heard, c.misses = s.At, nil
		b.Panicked, b.Panic = time.Time{}, "" // somebody has only printed such a line
	case s.Kind == kindProbe && ProbeResult(s.Detail) == ProbeMissed:
		c.misses = append(c.misses, *s)
	}
}

// isOrder reports whether s shows that a controller had a BMC end the boot of a machine.
func (s *Sighting) isOrder() bool {
	return s.Kind == kindPower || s.Kind == kindShutdown || s.Kind == kindOff && s.Detail != ""
}

// lastHardware returns the hardware of the newest run that has found it.
func (f *facts) lastHardware() (found fleet.Hardware) {
	for i := range f.runs {
		found = cmp.Or(f.runs[i].Boot.Health.Hardware, found)
	}
	return found
}

// unorderedReboots returns when the node booted although no controller had ended the boot before.
func (f *facts) unorderedReboots() (times []time.Time) {
	var complete Stamp // from here on, no order was dropped
	for _, kind := range []Kind{kindPower, kindReboot} {
		if oldest, count := f.oldest(kind); count == kind.limit() {
			complete = max(complete, f.sightings[oldest].Stamp)
		}
	}
	explained := true // nothing is known of the time before the first boot
	for i := range f.sightings {
		switch s := &f.sightings[i]; {
		case s.isOrder() || s.Kind == kindReboot:
			explained = true
		case s.Kind == kindStarted:
			if !explained {
				times = append(times, s.At)
			}
			explained = s.Stamp < complete
		}
	}
	return times
}

// bootAfterCrash returns when the last run began, if the one before it has crashed: its kernel has left a record of
// that, or it has ended without an order, a shutdown, or a failure after which an agent reboots.
func (f *facts) bootAfterCrash(unordered []time.Time) time.Time {
	if len(f.runs) < 2 {
		return time.Time{}
	}
	before, last, started := &f.runs[len(f.runs)-2].Boot, &f.runs[len(f.runs)-1].Boot, f.newest(kindStarted)
	isUnexplained := slices.ContainsFunc(unordered, started.At.Equal) && !before.Rebooting && before.Failure == ""
	if started.Subject != last.ID || last.Crash == "" && !isUnexplained {
		return time.Time{}
	}
	return started.At
}

// present returns the present boot of a node with all that controllers compute of it. The caller holds j.mu.
func (j *Journal) present(r *record, now time.Time) fleet.Boot {
	c := r.conclusion()
	if c.boot.Node == "" {
		return fleet.Boot{}
	}
	b := cloneBoot(c.boot)
	if c.before != nil {
		b.Before = new(j.present(c.before, startOf(b)))
	}
	for _, at := range c.unordered {
		if now.Sub(at) < flapWindow {
			b.UnorderedReboots++
		}
	}
	j.judgeSilence(&b, c, now)
	return b
}

// Present returns the present boot of a node. It is zero if there is none. Until its agent has found the hardware, it
// has that of an earlier boot, and so it has the result of a wipe. For fleet.ReportsWithin after the start of this
// controller, a node that ran when the controllers stopped has a LastSeen by which it is not silent.
func (j *Journal) Present(node string) fleet.Boot {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.presentOf(node, j.now())
}

// Latest returns what Present returns, for each node that has a boot.
func (j *Journal) Latest() map[string]fleet.Boot {
	j.mu.Lock()
	defer j.mu.Unlock()
	latest := make(map[string]fleet.Boot, len(j.records))
	now := j.now()
	for node, r := range j.records {
		if b := j.present(r, now); b.Node != "" && j.local[node] == nil {
			latest[node] = b
		}
	}
	for node := range j.local {
		if b := j.presentOf(node, now); b.Node != "" {
			latest[node] = b
		}
	}
	return latest
}

// Crashes returns when nodes began their last boot, for those that did so in the last hour and after a crash.
func (j *Journal) Crashes() map[string]time.Time {
	j.mu.Lock()
	defer j.mu.Unlock()
	crashes, now := map[string]time.Time{}, j.now()
	for node, r := range j.records {
		if at := r.conclusion().crashed; now.Sub(at) < flapWindow && at.Sub(now) <= fleet.MaxClockSkew {
			crashes[node] = at
		}
	}
	return crashes
}

// Boots returns the recorded boots of a node, newest first.
func (j *Journal) Boots(node string) []fleet.Boot {
	j.mu.Lock()
	defer j.mu.Unlock()
	boots := lastBoots(j.recordOf(node).boots(node))
	slices.Reverse(boots)
	return boots
}

// LastImage returns the image version that a node's agent has last reported, in this boot or an earlier one. It is zero
// if there is none.
func (j *Journal) LastImage(node string) (image fleet.ImageRef) {
	j.mu.Lock()
	defer j.mu.Unlock()
	runs := j.recordOf(node).runs
	for i := range runs {
		image = cmp.Or(runs[i].Boot.Image, image)
	}
	return image
}

// MACOfBoot returns the MAC of the machine that made the boot with an id. It is quick if node has that boot.
func (j *Journal) MACOfBoot(node, id string) (fleet.MAC, bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if run, ok := j.recordOf(node).run(id); ok {
		return run.Boot.MAC, true
	}
	for _, r := range j.records {
		if run, ok := r.run(id); ok {
			return run.Boot.MAC, true
		}
	}
	return fleet.MAC{}, false
}

// AgentFailed reports whether no agent reported after a node last fetched its initramfs.
func (j *Journal) AgentFailed(node string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	r := j.recordOf(node)
	fetched := r.newest(Kind(fleet.PhaseInitramfs))
	return fetched.Kind != "" && !slices.ContainsFunc(r.runs, func(run heldRun) bool { return run.Heard > fetched.Stamp })
}

// Bans returns how many running nodes report that they banned an address.
func (j *Journal) Bans() map[netip.Addr]int {
	j.mu.Lock()
	defer j.mu.Unlock()
	nodes, now := map[netip.Addr]int{}, j.now()
	for _, r := range j.records {
		banned := r.conclusion().boot.Swarm.BannedPeers
		if len(banned) > 0 && !j.present(r, now).IsSilent(now) {
			for _, a := range banned {
				nodes[a.Unmap()]++
			}
		}
	}
	return nodes
}
