package bootagent

import (
	"context"
	"time"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/bootagent/internal/containers"
	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/bootagent/internal/logs"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/disk/disksetup"
	"github.com/samara-hpc/samara/internal/disk/erase"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/node/hwfault"
	"github.com/samara-hpc/samara/internal/swarm/download"
)

// A feature is one row of listFeatures. Each of its functions is optional. Only the reporter calls addTo and apply, and
// only after the enrollment. They must not wait, since the node sends no reports meanwhile.
type feature struct {
	addTo     func(*fleet.Report)
	apply     func(context.Context, response)
	run       func(context.Context) // has a goroutine of its own, and must return when the context ends
	begin     func()                // is called before run, and the boot waits for it
	when      stage                 // is when run starts
	notOnPeer bool                  // leaves the row out of RunPeer, which does not own its machine
}

// A response is a controller's answer, together with the report that it answers.
type response struct {
	fleet.ReportResponse
	report *fleet.Report
}

// A stage is a point of the boot at which features start.
type stage int

const (
	atStart         stage = iota - 1 // The manifest must not be read yet.
	afterEnrollment                  // The node has its manifest and its certificate. This is the default.
	afterSwitch                      // The image's init has started. A peer skips this stage.
	afterReady                       // The node has passed its health checks.
	whileResident                    // The boot is over, and the process has its resource limits.
)

// listFeatures lists the features in the order in which they add to a report and apply its response. A feature has
// several rows if another one must act between its parts.
func (a *agent) listFeatures() []feature {
	forwarder := logs.New(a.log, a.session.client, a.newRoot == host.NextRoot)
	forwarder.OnKernelRecord = a.hwFaults.addRecord
	priority := &priority{log: a.log, peerConnected: a.admission.peerConnected}
	firmware := &bootModeWatch{}
	users := &userWatch{timeline: a.timeline, machine: &a.machine}
	return []feature{
		{run: a.resets.watch, when: atStart, notOnPeer: true},
		{begin: forwarder.Begin, run: forwarder.FollowKernel, when: atStart, notOnPeer: true},
		{run: forwarder.Send, when: afterEnrollment, notOnPeer: true},
		{run: forwarder.FollowJournal, when: afterSwitch},
		{run: a.root.runTidy, when: afterSwitch},
		{run: a.containers.RemoveOldStores, when: afterSwitch},
		{run: a.kubernetes.join, when: afterReady, notOnPeer: true},
		{run: priority.adjust, when: whileResident, notOnPeer: true},
		{apply: a.inventory.apply},
		{apply: a.health.applyBaseline},

		// The image sets all of Report.Swarm, and the next three rows add to it.
		{addTo: a.image.addTo},
		{addTo: a.admission.addTo, apply: a.admission.apply},
		{addTo: a.seeding.addTo, apply: a.seeding.apply, run: a.seeding.run, when: whileResident},
		{addTo: a.kexec.addTo, run: a.kexec.run, when: afterEnrollment},
		{addTo: a.timeline.addTo},
		{addTo: addKernelState},
		{addTo: a.wakeUps.addTo, run: a.wakeUps.listen, when: afterEnrollment},

		// A new policy may end a quarantine, so its undrain command is stored first.
		{apply: a.checker.apply, run: a.checker.keepHealth, when: afterReady},
		{apply: a.drain.applyUndrain},
		{apply: a.health.applyPolicy},
		{apply: a.hwFaults.apply, run: a.hwFaults.run, when: afterSwitch},
		{apply: a.session.apply, run: a.session.keepCertificate, when: afterEnrollment},

		// A withdrawal begins before a rollout's drain changes, and ends after it, so undrain cannot run in between.
		{apply: a.drain.beginWithdrawal},
		{addTo: a.files.addTo, apply: a.files.apply, run: a.files.keepFiles, when: afterSwitch},
		{addTo: a.drain.addTo, apply: a.drain.applyRollout},
		{apply: a.flash.apply, notOnPeer: true},
		{apply: a.drain.endWithdrawal},

		// A drain requests its reboot before it ends, so in this order a report shows at least one of them.
		{addTo: a.reboots.addTo, run: a.reboots.watch, when: afterSwitch},
		{addTo: a.prefetch.addTo, apply: a.prefetch.apply, run: a.prefetch.run, when: whileResident},
		{apply: a.image.apply},

		// The health must not be older than the phases, the files and the reboot. It sets all of Report.Health.
		{addTo: a.health.addTo},
		{addTo: a.reboots.addPowerOff},
		{addTo: a.wiping.addTo},
		{addTo: a.bmc.addTo, begin: a.bmc.begin, run: a.bmc.run, when: afterSwitch},
		{addTo: a.crash.addTo},
		{addTo: a.disks.addTo},
		{addTo: firmware.addTo, notOnPeer: true},
		{addTo: users.addTo, run: users.run, when: afterSwitch},

		// This row stays last, since the inventory is attached only if the complete report has room for it.
		{addTo: a.inventory.addTo},
	}
}

// has reports whether a feature is in use on this node.
func (a *agent) has(f feature) bool { return a.machine.owned || !f.notOnPeer }

// startFeatures starts the goroutines of a stage.
func (a *agent) startFeatures(ctx context.Context, now stage) {
	for _, f := range a.features {
		if f.run == nil || f.when != now || !a.has(f) {
			continue
		}
		if f.begin != nil {
			f.begin()
		}
		a.goroutines.Go(func() { f.run(ctx) })
	}
}

// report returns what a controller is to know of this node now.
func (a *agent) report() fleet.Report {
	image := fleet.ImageRef{Name: a.manifest.Image, Version: a.manifest.Version}
	r := fleet.Report{BootID: a.manifest.BootID, Image: image, Config: a.cmdline.Config}
	for _, f := range a.features {
		if f.addTo != nil && a.has(f) {
			f.addTo(&r)
		}
	}
	return r
}

// apply does what a controller has answered to a report.
func (a *agent) apply(ctx context.Context, report fleet.Report, answer fleet.ReportResponse) {
	for _, f := range a.features {
		if f.apply != nil && a.has(f) {
			f.apply(ctx, response{answer, &report})
		}
	}
}

// connectFeatures gives the features in the agent's fields their dependencies. They get pointers to what the steps fill
// in later, such as the manifest, and only read that.
func (a *agent) connectFeatures() {
	a.session = session{
		log:       a.log,
		onRenewal: a.image.setControllers,
		dialer:    bootnet.DialPrivileged,
		renewNow:  make(chan struct{}, 1),
	}
	a.session.client = client.New(a.session.clientConfig(nil))
	a.resets = linkResets{log: a.log}
	a.health = health{timeline: a.timeline, wake: make(chan struct{}, 1)}
	a.reboots = reboots{log: a.log, timeline: a.timeline, machine: &a.machine, isFlashing: a.health.isFlashing}
	a.wakeUps = wakeUpListener{
		log:           a.log,
		timeline:      a.timeline,
		manifest:      &a.manifest,
		machine:       &a.machine,
		requestReboot: a.reboots.request,
		powerOff:      a.reboots.powerOff,
	}
	a.kubernetes = kubernetesWorker{
		manifest:    &a.manifest,
		controllers: a.session.client,
		machine:     &a.machine,
		runner:      a.runner,
	}
	a.connectHardware()
	a.connectImage()
	a.connectHealth()
}

// connectHardware connects the features that read and change the machine's devices.
func (a *agent) connectHardware() {
	a.inventory = inventory{
		log:        a.log,
		timeline:   a.timeline,
		manifest:   &a.manifest,
		machine:    &a.machine,
		goroutines: &a.goroutines,
	}
	a.wiping = wiping{
		log:      a.log,
		timeline: a.timeline,
		manifest: &a.manifest,
		clock:    &a.session.clock,
		erase:    erase.Drive,
	}
	a.disks = disks{
		log:        a.log,
		timeline:   a.timeline,
		manifest:   &a.manifest,
		machine:    &a.machine,
		newRoot:    a.newRoot,
		inventory:  &a.inventory,
		wiping:     &a.wiping,
		wakeHealth: a.health.wake,
		isStopping: a.reboots.isStopping,
		verify:     disksetup.Verify,
	}
	a.hwFaults = hardwareFaults{
		log:     a.log,
		machine: &a.machine,
		health:  &a.health,
		watch:   hwfault.NewWatch(identity.NewID(), time.Now),
		changed: make(chan struct{}, 1),
	}
	a.parts = machineParts{
		onRead:      a.hwFaults.setParts,
		log:         a.log,
		timeline:    a.timeline,
		controllers: a.session.client,
		goroutines:  &a.goroutines,
		machine:     &a.machine,
		health:      &a.health,
	}
	a.hardware = hardwareWatch{
		machine:   &a.machine,
		health:    &a.health,
		inventory: &a.inventory,
		parts:     &a.parts,
		faults:    &a.hwFaults,
	}
	a.bmc = bmcWriter{
		log:      a.log,
		timeline: a.timeline,
		manifest: &a.manifest,
		machine:  &a.machine,
		apply:    writeLocalBMC,
	}
	a.flash = flasher{
		log:      a.log,
		timeline: a.timeline,
		dir:      a.dir,
		health:   &a.health,
		reboots:  &a.reboots,
	}
}

// connectImage connects the features that download, seed and mount the image, and write the node's files.
func (a *agent) connectImage() {
	a.admission = admission{timeline: a.timeline, peerConnected: make(chan struct{}, 1)}
	a.admission.allowlist.Store(&fleet.Allowlist{})
	a.image = image{
		log:          a.log,
		timeline:     a.timeline,
		manifest:     &a.manifest,
		controllers:  a.session.client,
		machine:      &a.machine,
		iface:        &a.iface,
		program:      &a.program,
		dir:          a.dir,
		newRoot:      a.newRoot,
		disks:        &a.disks,
		allowPeer:    a.admission.allowPeer,
		openFile:     a.kexec.open,
		takePrefetch: a.prefetch.takeFile,
	}
	a.seeding = seeding{
		log:         a.log,
		timeline:    a.timeline,
		program:     &a.program,
		swarm:       a.image.current,
		isRebooting: a.reboots.requested.Load,
		changed:     make(chan struct{}, 1),
	}
	a.kexec = kexecFiles{
		log:        a.log,
		session:    &a.session,
		seeding:    &a.seeding,
		memory:     download.Memory,
		load:       kexecLoad,
		peerLimits: fetchLimits{header: peerHeaderTimeout, firstByte: peerWaitTimeout, rest: peerBodyTimeout},
	}
	a.prefetch = prefetch{
		log:         a.log,
		timeline:    a.timeline,
		manifest:    &a.manifest,
		controllers: a.session.client,
		iface:       &a.iface,
		image:       &a.image,
		paused:      a.seeding.pausedBySettings,
		memory:      download.Memory,
		changed:     make(chan struct{}, 1),
	}
	a.root = rootMount{
		log:        a.log,
		manifest:   &a.manifest,
		newRoot:    a.newRoot,
		image:      &a.image,
		disks:      &a.disks,
		files:      &a.files,
		containers: &a.containers,
		endSeeding: a.seeding.end,
	}
	a.containers = containers.Storage{Log: a.log, Manifest: &a.manifest, Root: a.newRoot}
	a.files = nodeFiles{
		log:         a.log,
		timeline:    a.timeline,
		manifest:    &a.manifest,
		controllers: a.session.client,
		containers:  &a.containers,
		faults:      &a.faults,
		rescanDisks: a.inventory.rescan,
		orders:      make(chan fleet.ReportResponse, 1),
	}
}

// connectHealth connects the features that decide whether the node takes jobs.
func (a *agent) connectHealth() {
	a.faults = faultWatch{
		log:             a.log,
		machine:         &a.machine,
		manifest:        &a.manifest,
		health:          &a.health,
		reboots:         &a.reboots,
		watchDisks:      a.disks.watch,
		recountHardware: a.hardware.recount,
		links:           func() map[string]int { return a.hwFaults.watch.Links() },
		retries: mountRetries{
			log:        a.log,
			machine:    &a.machine,
			goroutines: &a.goroutines,
			isStopping: a.reboots.isStopping,
		},
	}
	a.drain = drain{
		log:        a.log,
		timeline:   a.timeline,
		manifest:   &a.manifest,
		goroutines: &a.goroutines,
		runner:     a.runner,
		health:     &a.health,
		reboots:    &a.reboots,
		resets:     &a.resets,
		busy:       make(chan struct{}, 1),
	}
	a.checker = healthChecker{
		log:         a.log,
		manifest:    &a.manifest,
		goroutines:  &a.goroutines,
		health:      &a.health,
		disks:       &a.disks,
		hardware:    &a.hardware,
		faults:      &a.faults,
		drain:       &a.drain,
		resets:      &a.resets,
		isStopping:  a.reboots.isStopping,
		healthyFile: "/run/samara/healthy",
		changed:     make(chan fleet.HealthChecks, 1),
	}
}
