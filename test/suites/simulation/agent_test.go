package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/pending"
)

// An agent is a model of package bootagent in one boot: when it reports what, and what it does with the answers.
type agent struct {
	server     int // how often it has turned to another controller
	phases     []reachedPhase
	enrolledAs string
	settings   fleet.SettingsDigest
	scheduler  fleet.Scheduler
	wakeKey    []byte   // nil until it has enrolled
	wakeUps    []uint64 // the times in those that it has taken

	hadUsers      bool // at its last scan
	reportedUsers bool // in the last report that has arrived, or that does not tell

	draining  bool
	rebooting bool
	leaves    bool   // a command on the machine reboots it
	orderedBy *order // that wants the reboot

	withdrawn  bool // it must not run its undrain command
	withdrawal fleet.WithdrawalState
	burnIn     fleet.BurnInReport
	burnInDue  *fleet.BurnInOrder // nil if none is

	hardwareWatch

	wipe      *fleet.WipeReport
	flash     fleet.FlashReport
	flashes   time.Duration // since when its firmware is being written; 0 if it is not
	powersOff bool          // its init is shutting it down for good

	changed bool // since the last report
	changes signal
}

type reachedPhase struct {
	phase fleet.Phase
	at    time.Duration
}

// runAgent goes through the phases of a boot from the start of its kernel.
func (m *machine) runAgent(b *boot) {
	w := m.world
	reach := func(longest time.Duration, phases ...fleet.Phase) {
		w.sleep(w.between(0, longest))
		for _, phase := range phases {
			b.phases = append(b.phases, reachedPhase{phase, w.now})
		}
		b.notify()
	}
	reach(8*time.Second, fleet.PhaseAgent)
	reach(2*time.Second, fleet.PhaseNetwork)
	var wipe *fleet.WipeOrder
	state := m.request(b, func(p *process) { wipe = p.wipes.Order(p.state, m.name) })
	cluster, _ := state.Cluster()
	own, _ := state.NodeByMAC(m.mac)
	n, err := state.Resolve(own.Name)
	must(err)
	b.enrolledAs, b.wakeKey = n.Name, cluster.WakeKey(n.Name, b.id)
	b.settings = pending.Target{State: state, Config: state.For(n.Name), Image: b.image}.Digest(n, nil, "")
	b.scheduler = n.Scheduler
	m.join(seat{n.Scheduler, n.Name})
	b.withdrawn = !m.oldAgent && state.WithdrawalOf(n, fleet.Boot{}) != nil
	b.burnInDue = state.BurnInOf(n)
	m.openWatch(b, state, n)
	reach(0, fleet.PhaseManifest)
	w.start(&m.tasks, func() { m.runReporter(b) })
	m.erase(b, wipe)
	reach(0, fleet.PhaseFirstByte)
	reach(10*time.Second, fleet.PhaseImage, fleet.PhaseVerified, fleet.PhaseMounted, fleet.PhaseSwitched)
	reach(15*time.Second, fleet.PhaseBooted)
	b.booted = true
	m.watchHardware(b)
	m.getReady(b)
}

// getReady runs the checks of a boot. It runs again when a quarantine for hardware ends before they have passed.
func (m *machine) getReady(b *boot) {
	w := m.world
	if due := b.burnInDue; due != nil && !m.isSick(b) {
		b.burnInDue = nil
		m.runBurnIn(b, *due)
	}
	if b.passed = !m.isSick(b); b.passed {
		m.checkMayPass(b)
		b.phases = append(b.phases, reachedPhase{fleet.PhaseReady, w.now})
		m.undrain(b)
	}
	b.ready = w.now
	b.notify()
	w.logf("%s is up with %s", b.id, b.image)
}

func (m *machine) runBurnIn(b *boot, due fleet.BurnInOrder) {
	b.burnIn = fleet.BurnInReport{Ordered: due.Ordered, Running: "stress"}
	m.world.sleep(m.burnIn)
	if b.burnIn.Running = ""; m.defective {
		b.burnIn.Failure = sickness
	} else {
		b.burnIn.Passed = "stress"
	}
}

// notify makes the agent report soon.
func (a *agent) notify() {
	a.changed = true
	a.changes.raise()
}

// runReporter sends reports until the boot ends.
func (m *machine) runReporter(b *boot) {
	for w, failures := m.world, 0; ; {
		if b.changed {
			w.sleep(300 * time.Millisecond)
		}
		b.changed = false
		report := m.report(b)
		answer, ok := m.post(b, report)
		switch {
		case !ok:
			w.sleep(w.backoff(time.Second, 30*time.Second, failures))
			failures++
			continue
		case report.Rebooting && answer.Method != fleet.MethodPower:
			m.shutDown(b, answer.Method)
			return
		default:
			m.takeFaultOrder(b, answer)
			m.drain(b, answer)
			m.withdraw(b, answer)
			m.flash(b, answer)
		}
		if failures = 0; !b.changed {
			w.wait(&b.changes, m.reportInterval())
		}
	}
}

func (m *machine) reportInterval() time.Duration {
	interval := m.world.between(16*time.Second, 28*time.Second)
	if m.oldAgent {
		return interval
	}
	return min(interval, fleet.MaxReportGap)
}

func (m *machine) report(b *boot) fleet.Report {
	r := fleet.Report{BootID: b.id, Image: b.image, Draining: b.draining, Rebooting: b.rebooting}
	r.EnrolledAs, r.Settings, r.Config, r.Wipe = b.enrolledAs, b.settings, b.config, b.wipe
	if !m.oldAgent {
		r.Uptime, r.AnswersProbes = m.world.now-b.phases[0].at, true
		r.RebootsItself = b.leaves
	}
	r.Phases = make([]fleet.PhaseReport, len(b.phases))
	for i, p := range b.phases {
		r.Phases[i] = fleet.PhaseReport{Phase: p.phase, Age: m.world.now - p.at}
	}
	if b.ready > 0 {
		r.Health = fleet.HealthReport{Checks: "checks", Compared: true}
		if m.isSick(b) {
			r.Health.Failure = cmp.Or(b.verdict, sickness)
		}
	}
	if !m.oldAgent {
		r.Health.Withdrawal, r.Health.BurnIn = cmp.Or(b.withdrawal, fleet.WithdrawalPossible), b.burnIn
		r.Health.Parts, r.Health.Flash, r.Health.PoweringOff = "parts", b.flash, b.powersOff
		r.Faults, r.Notices, r.EndedFaults = b.findings.Faults, b.findings.Notices, b.findings.Ended
		r.Health.RDMAPorts, r.UserProcesses = b.findings.Ports, new(m.hasJob())
	}
	return r
}

const sickness = "7 GPUs instead of 8"

// An answer is the response to a report, with the state that it came from.
type answer struct {
	fleet.ReportResponse
	state fleet.State
}

// post sends a report to one controller after the other. It takes the answer of one that lags only if half of them do.
func (m *machine) post(b *boot, r fleet.Report) (answer, bool) {
	w, stale := m.world, 0
	for range w.controllers {
		c := m.server(b)
		a, ok := call(w, &m.host, &c.host, requestTimeout, func() answer {
			if !m.isKnownTo(c.process.state) {
				return answer{}
			}
			b.reported, b.hasReportedChecks = true, b.hasReportedChecks || r.Health.Checks != ""
			b.reportedUsers = r.Health.Checks != "" && (r.UserProcesses == nil || *r.UserProcesses)
			return answer{c.process.answerReport(m, r), c.process.state}
		})
		ok = ok && m.isKnownTo(a.state)
		if ok && (!a.Stale || stale >= len(w.controllers)/2) {
			if a.CutOff && !m.oldAgent {
				b.server++
			}
			return a, true
		}
		if b.server++; ok {
			stale++
		}
	}
	return answer{}, false
}

// drain begins or ends the wait for jobs, after which the node reboots.
func (m *machine) drain(b *boot, a answer) {
	w, wanted := m.world, a.Drain != ""
	if b.rebooting || !b.booted || wanted == b.draining {
		return
	}
	if b.draining = wanted; !wanted {
		m.undrain(b)
		return
	}
	b.orderedBy = m.orderIn(a.state)
	w.start(&m.tasks, func() {
		if m.awaitJobs(func() bool { return b.draining }) {
			b.draining = false
			m.takeReboot(b, b.orderedBy)
		}
	})
}

// withdraw begins or ends a withdrawal. A controller that knows that it lags cannot end one.
func (m *machine) withdraw(b *boot, a answer) {
	if m.oldAgent || a.Withdrawal == nil && a.Stale {
		return
	}
	was := b.withdrawn
	switch b.withdrawn = a.Withdrawal != nil; {
	case was && !b.withdrawn:
		b.withdrawal = ""
		b.notify()
		m.undrain(b)
	case b.withdrawn && a.Withdrawal.Drain != "" && b.booted && b.withdrawal == "":
		b.withdrawal = fleet.WithdrawalDraining
		b.notify()
		m.world.start(&m.tasks, func() {
			if m.awaitJobs(func() bool { return b.withdrawal == fleet.WithdrawalDraining }) {
				b.withdrawal = fleet.WithdrawalDrained
				b.notify()
			}
		})
	}
}

// awaitJobs is the drain command. It reports whether it has ended while it was still wanted.
func (m *machine) awaitJobs(isWanted func() bool) bool {
	w := m.world
	for m.closed = m.closed || isWanted(); isWanted(); {
		if w.sleep(w.between(time.Second, 5*time.Second)); m.up && !m.hasJob() {
			break
		}
	}
	return isWanted()
}

// undrain is the undrain command, which runs only while nothing else keeps jobs away.
func (m *machine) undrain(b *boot) {
	if b.passed && !b.draining && !b.withdrawn && !b.rebooting && b.verdict == "" {
		m.closed = false
	}
}

// takeReboot makes the agent report that it reboots. It does so when it has the answer.
func (m *machine) takeReboot(b *boot, o *order) {
	if o != nil && !m.wasOutOfTouch(m.maintained-knownWithin) {
		m.world.checkMaintenanceKept(m, o, knownWithin)
	}
	if o != nil && !m.wasOutOfTouch(m.needsPerson-knownWithin) {
		m.world.checkLeftToPerson(m, o.Rollout, max(o.decided, m.world.now-knownWithin))
	}
	b.rebooting, b.orderedBy = true, o
	b.notify()
}

// shutDown reboots the machine, as an operation has asked.
func (m *machine) shutDown(b *boot, method fleet.Method) {
	w := m.world
	var kexec fleet.ImageRef
	if method == fleet.MethodKexec {
		kexec = m.nextImage(m.request(b, func(*process) {}))
	}
	if b.stopping {
		return
	}
	if b.orderedBy != nil {
		w.checkReboot(m, b.orderedBy, "a request to its agent")
	}
	m.stopFor(b.orderedBy)
	w.sleep(w.between(0, 10*time.Second))
	w.after(0, func() {
		if !b.dead {
			m.startFor(b.orderedBy, fmt.Sprint("rebooted by ", b.orderedBy), kexec)
		}
	})
}

// wake implements machines.Environment.Wake.
func (p *process) wake(state fleet.State, boots []fleet.Boot, kind fleet.WakeUp) error {
	w, isPlain := p.world, p.world.plainTasks[p.world.running]
	for _, one := range boots {
		to, datagram := agentreport.WakeUp(state, one, kind, p.clock.now())
		if i := slices.IndexFunc(w.machines, func(m *machine) bool { return m.address == to.Addr() }); i >= 0 {
			m := w.machines[i]
			w.send(&p.host, &m.host, func() { m.takeWakeUp(datagram, state, isPlain) })
		}
	}
	return nil
}

// answerProbe returns the agent's answer to a probe, or nil.
func (m *machine) answerProbe(datagram []byte) []byte {
	if b := m.present(); b.wakeKey != nil && !m.oldAgent {
		return fleet.AnswerProbe(b.wakeKey, datagram)
	}
	return nil
}

// takeWakeUp is what the agent does with a datagram from a controller that has a state.
func (m *machine) takeWakeUp(datagram []byte, state fleet.State, isPlain bool) {
	b := m.present()
	if b.wakeKey == nil {
		return
	}
	var sent uint64
	if m.oldAgent && len(b.wakeUps) > 0 { // it takes only times that are later than the last one
		sent = b.wakeUps[len(b.wakeUps)-1]
	}
	wants := fleet.ReadWakeUp(b.wakeKey, datagram, &sent)
	if wants == 0 || slices.Contains(b.wakeUps, sent) {
		return
	}
	b.wakeUps = append(b.wakeUps, sent)
	switch {
	case wants == fleet.WakeUpReport:
		b.notify()
	case b.flash.Running: // the agent refuses to reboot then
	case wants == fleet.WakeUpPowerOff:
		m.takePowerOff(b, state)
	case isPlain:
		m.takeReboot(b, nil)
	default:
		m.takeReboot(b, m.orderIn(state))
	}
}

// takePowerOff shuts the machine down for a controller that has a state, unless the agent is too old for that.
func (m *machine) takePowerOff(b *boot, state fleet.State) {
	if m.oldAgent || b.rebooting || !m.runs() {
		return
	}
	w, o := m.world, m.orderIn(state)
	w.logf("%s: its agent powers it off", m.name)
	w.checkResumed(m, o)
	m.noteOffOrder(o)
	m.pressButton(o)
}
