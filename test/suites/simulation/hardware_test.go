package simulation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/node/faultrecord"
	"github.com/samara-hpc/samara/internal/node/hwfault"
)

// This file has GPUs, DIMMs and links that fail, the agent's watch over them, and what the operator does about them.

// Each machine has one part of each kind, in these slots.
const (
	gpuSlot     = "0000:9b:00.0"
	dimmSlot    = "DIMM_A2"
	adapterSlot = "0000:3b:00.0"
)

// These are made-up records of the kernel.
const (
	gpuLostLine     = "NVRM: Xid (PCI:0000:9b:00): 79, pid=4242, name=train, GPU has fallen off the bus."
	applicationLine = "NVRM: Xid (PCI:0000:9b:00): %d, pid=4242, name=train, Ch 00000008"
	dimmLine        = "EDAC MC0: 1 UE memory read error on DIMM_A2 (channel:0 slot:1 page:0x12345 offset:0x0 grain:32)"
)

// parts is the truth about the hardware of a machine.
type parts struct {
	replaced   map[string]int // how often the part in each slot was; the next boot has the new one
	failures   map[string]int // in how many boots each GPU and DIMM has failed, by serial number
	newFailure signal

	cableCut, switchDown bool
	wasCableCut          bool
	linkLosses           int
	linkLost             time.Duration // when it last was

	faultHistory
}

// A hardwareWatch is what an agent has of its hardware in one boot.
type hardwareWatch struct {
	watch       *hwfault.Watch    // nil if the agent is old, or the seed has no faults of hardware
	serials     map[string]string // by slot
	records     uint64            // that the kernel has written
	quarantines bool              // its policy
	findings    hwfault.Findings
	verdict     string // why it is quarantined for its hardware, or ""

	failed       []string       // the slots whose parts have truly failed in this boot
	hadLink      time.Duration  // when it first read its port as active; 0 if it has not
	lossesBefore int            // of its link until then
	oldestOrder  fleet.Revision // of the states from which it has had orders
}

// chooseHardware gives some sites faults of hardware. It decides that with random numbers of its own, so that the other
// seeds do not depend on this file.
func (w *world) chooseHardware(seed uint64) {
	if rand.New(rand.NewPCG(seed, 1)).Float64() >= 0.4 {
		return
	}
	w.site.hardware, w.site.quarantines = true, w.chance(0.85)
	w.scenario.quiet = w.chance(0.5)
	if w.scenario.quiet {
		w.scenario.spite = 0
	}
	if w.chance(0.7) { // repairs come soon, and only the records of faults can end a loop of them
		w.site.repairs, w.site.repair.PerDay, w.site.repair.After = true, 100, "30s"
	}
}

// beginHardwareFaults chooses the faults of hardware of a seed.
func (w *world) beginHardwareFaults() {
	onOne := func(kind fault, cause func(*machine)) injector {
		return injector{kind, func(w *world) { w.onWatched(cause) }}
	}
	for range *harshness {
		w.cause(onOne(gpuKeepsFailing, (*machine).wearOutGPU)) // three boots need all the time that a seed has
		for _, kind := range someOf(w, []injector{
			onOne(gpuFails, func(m *machine) { m.breakPart(gpuSlot, gpuLostLine) }),
			onOne(dimmFails, (*machine).breakDIMM),
			onOne(applicationFails, (*machine).runFaultyProgram),
			onOne(linkFails, (*machine).cutCable),
			{switchFails, (*world).breakSwitch},
			{switchFlaps, func(w *world) { w.flapSwitch(w.someSwitch(), 3+w.rand.IntN(4)) }},
		}) {
			w.after(w.between(w.scenario.faultsFor/5, w.scenario.faultsFor*3/4), func() { w.cause(kind) })
		}
	}
}

// onWatched tries machines until one is watched, and calls do for that. It gives up when the faults end.
func (w *world) onWatched(do func(*machine)) {
	switch m := pick(w, w.machines); {
	case w.calm:
	case m.isWatched():
		do(m)
	default:
		w.after(2*time.Second, func() { w.onWatched(do) })
	}
}

// isWatched reports whether the machine is up, and its agent looks at its hardware.
func (m *machine) isWatched() bool {
	b := m.present()
	return m.runs() && m.isUp() && b.watch != nil && !b.flash.Running
}

func (m *machine) serial(slot string) string {
	return fmt.Sprintf("%s-%s-%d", m.firstName, slot, m.replaced[slot])
}

// logKernel writes a record of the kernel.
func (m *machine) logKernel(line string) {
	b := m.present()
	m.world.logf("%s logs: %s", b.id, line)
	b.records++
	b.watch.Log(b.records, line)
	m.publishFindings(b)
}

func (m *machine) breakPart(slot, line string) {
	if b := m.present(); !slices.Contains(b.failed, slot) {
		b.failed = append(b.failed, slot)
		m.failures[b.serials[slot]]++
		m.newFailure.raise()
	}
	m.logKernel(line)
}

// wearOutGPU makes the GPU fail in each boot, once the machine has had a load for some time. That goes on after the
// other faults have ended, until the GPU is replaced. It stops in time for a seed with a loop of repairs to end.
func (m *machine) wearOutGPU() {
	w, serial := m.world, m.serial(gpuSlot)
	var look func()
	look = func() {
		if m.serial(gpuSlot) != serial || m.failures[serial] > 2*maxRepairs || w.partsRepaired {
			return
		}
		b := m.present()
		hasLoad := m.hasJob() || !m.scheduled && !m.drains && b.passed // Slurm does not have all machines
		if m.isWatched() && hasLoad && b.ready < w.now-10*time.Second && !slices.Contains(b.failed, gpuSlot) {
			m.breakPart(gpuSlot, gpuLostLine)
		}
		w.after(w.between(5*time.Second, 15*time.Second), look)
	}
	look()
	w.start(&w.operator, func() { // the seed goes on while repairs may
		for seen := -1; w.site.repairs && w.site.quarantinesForParts() && m.failures[serial] > seen; {
			seen = m.failures[serial]
			w.wait(&m.newFailure, 4*time.Minute)
		}
	})
}

// breakDIMM causes an uncorrected error. The machine may crash later, and the operator may act before the faults end.
func (m *machine) breakDIMM() {
	w := m.world
	m.breakPart(dimmSlot, dimmLine)
	w.after(w.between(0, 3*time.Minute), func() {
		switch what := w.rand.IntN(5); {
		case w.calm:
		case what == 0:
			m.crash()
		case what == 1:
			m.rebootItself()
		case what == 2:
			w.start(&w.operator, func() { w.clearFaults([]*machine{m}, "") })
		case what == 3:
			m.replace(dimmSlot)
			w.start(&w.operator, func() { w.switchNodes(power.Cycle, []*machine{m}) })
		}
	})
}

// provokeDIMM sometimes breaks a DIMM soon after a repair of its machine has begun. Chance alone rarely does that.
func (w *world) provokeDIMM(m *machine) {
	if w.site.hardware && w.chance(0.15) {
		w.after(w.between(0, 5*time.Second), func() {
			if !w.calm && m.isWatched() {
				w.cause(injector{dimmFailsInRepair, func(*world) { m.breakDIMM() }})
			}
		})
	}
}

func (m *machine) runFaultyProgram() {
	for range 1 + m.world.rand.IntN(20) {
		m.logKernel(fmt.Sprintf(applicationLine, pick(m.world, []int{13, 31, 43})))
	}
}

func (m *machine) hasLink() bool { return !m.cableCut && !m.switchDown }

// setLink sets one of the two causes for which the machine has no link.
func (m *machine) setLink(cause *bool, isBroken bool) {
	had := m.hasLink()
	*cause = isBroken
	if had && isBroken {
		m.linkLosses++
		m.linkLost = m.world.now
	}
}

// cutCable takes the link of one machine down, for some minutes or until the operator repairs everything.
func (m *machine) cutCable() {
	w := m.world
	w.logf("%s loses its link", m.name)
	m.wasCableCut = true
	if m.setLink(&m.cableCut, true); w.chance(0.6) {
		w.after(w.between(0, 6*time.Minute), func() {
			w.logf("the cable of %s works again", m.name)
			m.cableCut = false
		})
	}
}

// someSwitch returns the machines of a switch, which has all of them or about two thirds.
func (w *world) someSwitch() []*machine { return w.machines[pick(w, []int{0, 7}):] }

func (w *world) setSwitch(machines []*machine, isDown bool) {
	w.logf("the switch of %d machines is down: %t", len(machines), isDown)
	for _, m := range machines {
		m.setLink(&m.switchDown, isDown)
	}
}

// breakSwitch takes the links of a switch down, for some minutes or until the operator repairs everything.
func (w *world) breakSwitch() {
	machines := w.someSwitch()
	if w.setSwitch(machines, true); w.chance(0.6) {
		w.after(w.between(time.Minute, 6*time.Minute), func() { w.setSwitch(machines, false) })
	}
}

func (w *world) flapSwitch(machines []*machine, times int) {
	if times == 0 || w.calm {
		return
	}
	w.setSwitch(machines, true)
	w.after(w.between(time.Second, 5*time.Second), func() {
		w.setSwitch(machines, false)
		w.after(w.between(time.Second, 10*time.Second), func() { w.flapSwitch(machines, times-1) })
	})
}

// openWatch is what the agent does with the order in its manifest.
func (m *machine) openWatch(b *boot, state fleet.State, n fleet.Node) {
	w := m.world
	if !w.site.hardware || m.oldAgent {
		return
	}
	b.watch = hwfault.NewWatch(b.id, func() time.Time { return epoch().Add(w.now) })
	b.watch.SetOrder(faultrecord.Order(state, n))
	b.quarantines, b.oldestOrder = state.HealthPolicyOf(n).Quarantine, state.Revision()
	b.serials = map[string]string{}
	for _, slot := range []string{gpuSlot, dimmSlot, adapterSlot} {
		b.serials[slot] = m.serial(slot)
	}
}

// takeFaultOrder is what the agent does with the answer to a report.
func (m *machine) takeFaultOrder(b *boot, a answer) {
	if b.watch != nil {
		b.watch.SetOrder(a.Faults)
		b.quarantines, b.oldestOrder = a.Health.Quarantine, min(b.oldestOrder, a.state.Revision())
		m.publishFindings(b)
	}
}

// watchHardware takes the first readings of a machine that has booted, and then two a minute.
func (m *machine) watchHardware(b *boot) {
	if b.watch == nil {
		return
	}
	b.watch.SetInventory(hwfault.Inventory{Parts: []fleet.Part{
		{Kind: fleet.PartGPU, Slot: gpuSlot, Serial: b.serials[gpuSlot]},
		{Kind: fleet.PartDIMM, Slot: dimmSlot, Serial: b.serials[dimmSlot]},
		{Kind: fleet.PartAdapter, Slot: adapterSlot, Serial: b.serials[adapterSlot]},
	}})
	b.watch.SetBus(map[string]bool{gpuSlot: true, adapterSlot: true}) // a GPU that has fallen off stays in sysfs
	m.readPort(b)
	m.world.start(&m.tasks, func() {
		for {
			if m.world.sleep(m.world.between(25*time.Second, 35*time.Second)); m.up && !b.flash.Running {
				m.readPort(b)
			}
		}
	})
}

func (m *machine) readPort(b *boot) {
	port := hwfault.Port{Device: "mlx5_0", Slot: adapterSlot, Number: 1, State: "1: DOWN", Downs: m.linkLosses}
	if m.hasLink() {
		port.State, port.Rate, port.Gbit = "4: ACTIVE", "400 Gb/sec (4X NDR)", 400
		if b.hadLink == 0 {
			b.hadLink, b.lossesBefore = m.world.now, m.linkLosses
		}
	}
	b.watch.SetPorts([]hwfault.Port{port})
	m.publishFindings(b)
}

// publishFindings puts the findings into the reports, and begins or ends a quarantine, as package bootagent does.
func (m *machine) publishFindings(b *boot) {
	w, was, found := m.world, b.findings, b.watch.Findings()
	b.findings = found
	if !slices.Equal(found.AllFaults(), was.AllFaults()) || len(found.Faults) != len(was.Faults) ||
		!slices.Equal(found.Ended, was.Ended) {
		m.checkFindings(b)
		b.notify()
	}
	verdict := ""
	if len(found.Faults) > 0 && b.quarantines {
		verdict = found.Faults[0].String()
	}
	switch {
	case verdict == b.verdict || b.stopping:
	case verdict != "":
		w.logf("%s is quarantined: %s", b.id, verdict)
		m.noteLoss(false, loss{sudden: true})
		b.verdict, m.closed = verdict, m.closed || m.drains && b.passed
	default:
		m.trouble("leaves its quarantine") // controllers may act on that for a while yet
		b.verdict = ""
		if m.undrain(b); !b.passed && b.ready > 0 && !m.isSick(b) {
			b.ready = 0
			w.start(&m.tasks, func() { m.getReady(b) })
		}
	}
}

func (m *machine) replace(slot string) {
	m.world.logf("%s gets another part in %s", m.name, slot)
	m.world.inject(partReplaced)
	m.replaced[slot]++
}

// clearFaults is samara node faults --clear. slot may be "".
func (w *world) clearFaults(some []*machine, slot string) {
	w.change(func(p *process) (fleet.Command, error) {
		state, err := replica{process: p}.Read(context.Background(), fleet.Default)
		if err != nil {
			return nil, err
		}
		list := faultrecord.List(state, namesOf(some), p.journal.Present)
		c, _, err := faultrecord.Clear(state, list, faultrecord.Choice{Part: slot})
		return c, err
	})
}

// repairParts repairs all links, and replaces each part that has failed or clears its fault. It returns the machines
// that need a reboot for that. Nobody clears a fault that must end by itself.
func (w *world) repairParts() (rebooted []*machine) {
	w.partsRepaired = true
	var flapped []*machine
	for _, m := range w.machines {
		m.cableCut, m.switchDown = false, false
		if m.linkLosses >= maxLinkLosses {
			flapped = append(flapped, m)
		}
		b, needsReboot := m.present(), false
		for _, slot := range []string{gpuSlot, dimmSlot} {
			switch {
			case slot == gpuSlot && m.failures[m.serial(slot)] <= maxRepairs, m.failures[m.serial(slot)] == 0:
				needsReboot = needsReboot || m.hasFault(b, slot)
			case w.chance(0.5):
				w.clearFaults([]*machine{m}, slot)
			default:
				m.replace(slot)
				needsReboot = true
			}
		}
		if needsReboot {
			rebooted = append(rebooted, m)
		}
	}
	if len(flapped) > 0 {
		w.clearFaults(flapped, adapterSlot)
	}
	return rebooted
}

// lacksOnlyParts reports whether the machine runs, and nothing is wrong with it but perhaps its hardware.
func (m *machine) lacksOnlyParts() bool { return m.runs() && m.isUp() && !m.failsChecks(m.present()) }

// isBlamedBy reports whether the reason of an operation names a fault that the machine has rightly reported.
func (m *machine) isBlamedBy(reason string) bool {
	return slices.ContainsFunc(m.reportedFaults, func(fault string) bool { return strings.Contains(reason, fault) })
}
