// Package bootagent is the agent of a node, which package stage1 starts: it enrolls, downloads and mounts the image, and then stays to seed it.
// DESIGN.md explains the stages and processes.
//
// This package imports package seeder, whose comment explains why another module needs a clone of Samara, here in
// ../samara, and these lines in its go.mod:
//
//	replace github.com/anacrolix/go-utp => ../samara/seeder/noutp
//	replace github.com/pion/webrtc/v4 => ../samara/seeder/nowebrtc
package bootagent

import (
	"context"
	"crypto"
	"errors"
	"io"
	"log/slog"
	"math"
	"net/netip"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/bootagent/internal/containers"
	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/bootagent/internal/logs"
	"github.com/samara-hpc/samara/bootagent/internal/pivot"
	"github.com/samara-hpc/samara/bootagent/stage1"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/disk/disksetup"
	"github.com/samara-hpc/samara/internal/disk/erase"
	"github.com/samara-hpc/samara/internal/swarm/download"
)

// An agent is the state that the steps of a boot share. The steps run one after another in one goroutine. The reporter
// runs beside them: until enrolled is closed it reads cmdline and timeline only.
type agent struct {
	log      *slog.Logger
	timeline *timeline
	cmdline  cmdline.Args

	ownsMachine bool   // dir is a tmpfs that the agent mounts, and the agent may set the clock
	ownsProcess bool   // a peer may limit the memory of its process, as the agent of a machine does
	dir         string // holds the image file, and the enrollment until the root is switched
	root        string // where the image is mounted before it becomes the root

	program program

	supervisor *stage1.SupervisorClient              // of PID 1
	network    func(context.Context) (string, error) // configureNetwork, or a test's
	iface      bootnet.Interface                     // see setInterface
	source     atomic.Pointer[netip.Addr]            // its Lease.Source, for other goroutines; never nil

	key        crypto.Signer
	clock      clock
	dialer     dialer                   // bootnet.DialPrivileged, or a test's
	client     *client.Client           // of the controllers
	pins       atomic.Pointer[[]string] // of the CAs that controllers may have: that of the command line, then those that came with the certificate
	manifest   fleet.Manifest
	renewAt    time.Time     // when to renew the certificate; keepCertificate has it after the enrollment
	renewNow   chan struct{} // has a value when a controller wants it renewed earlier
	rejections int           // of the enrollment, by controllers
	enrolled   chan struct{} // closed once client and manifest are final

	crash  crash // of the kernel before
	disks  disks
	image  image
	files  nodeFiles
	policy policy // that the kernel has
	health health
	faults faultWatch
	drain  drain
	wiping wiping
	resets linkResets
	bmc    bmcWriter

	inventory inventory
	parts     machineParts

	secureBoot secureBootWatch

	prefetch prefetch

	containers containers.Storage

	healthyFile string                          // exists once the node has passed its health checks
	allowlist   atomic.Pointer[fleet.Allowlist] // who may take part in the swarm, as a controller last sent it; never nil
	refusals    refusals
	seeding     *seeding
	rebooting   atomic.Bool // a controller has asked for it
	rebootLock  sync.Mutex  // held while a reboot or an update of firmware begins, since each excludes the other

	rebootsItself atomic.Bool   // a command on the node has begun a reboot
	powersOff     atomic.Bool   // its init has begun to shut it down for good
	answersProbes atomic.Bool   // listenForWakeUps has opened its port
	peerConnected chan struct{} // has a value after the swarm has admitted a peer

	previous  *client.Client // in a soft reboot until it has enrolled: with the certificate of the boot before
	successor *agent         // that takes over for a soft reboot; set before stop is called

	runningLayout fleet.DiskLayout // in a soft reboot: that of the boot before
	pivot         *pivot.Reboot    // is set if this boot is a soft reboot from a systemd older than 254

	stop       context.CancelFunc // ends this boot's agent
	goroutines sync.WaitGroup     // that close waits for
}

// A program is the agent's own file, which machines that boot fetch from it. RunPeer has none.
type program struct {
	digest fleet.Digest
	file   *io.SectionReader
}

func newAgent(log *slog.Logger, dir string) *agent {
	t := newTimeline()
	a := &agent{log: log, timeline: t, dir: dir, root: stage1.NewRoot, stop: func() {}, seeding: newSeeding(log, t), enrolled: make(chan struct{}), renewNow: make(chan struct{}, 1), health: health{changed: make(chan fleet.HealthChecks, 1)},
		healthyFile: "/run/samara/healthy"}
	a.health.wake, a.drain.busy = make(chan struct{}, 1), make(chan struct{}, 1)
	a.peerConnected = make(chan struct{}, 1)
	a.prefetch.changed, a.prefetch.memory = make(chan struct{}, 1), download.Memory
	a.faults.machine = machine{root: "/", systemctl: systemctl}
	a.disks.verify = disksetup.Verify
	a.allowlist.Store(&fleet.Allowlist{})
	a.files.orders = make(chan fleet.ReportResponse, 1)
	a.network = a.configureNetwork
	a.wiping.erase = erase.Drive
	a.bmc.apply = writeLocalBMC
	a.dialer = bootnet.DialPrivileged
	a.setInterface(bootnet.Interface{})
	return a
}

// Run boots this node from where the first stage left it, and then seeds its image until ctx ends.
func Run(ctx context.Context, log *slog.Logger, h stage1.Handoff) error {
	a := newAgent(log, workDir)
	if err := a.takeOver(h); err != nil {
		return err
	}
	a.loadFlash()
	self, err := os.Open("/proc/self/exe")
	if err != nil {
		return err
	}
	defer self.Close()
	a.program = program{h.Agent.Digest, io.NewSectionReader(self, 0, h.Agent.Size)}
	err = a.run(ctx, func(ctx context.Context) error {
		return a.runner().OnMachine(a.cmdline.Rescue).Run(ctx, a.bootSteps()...)
	})
	for a.successor != nil && ctx.Err() == nil {
		a = a.successor
		err = a.run(ctx, a.softReboot)
	}
	return err
}

// takeOver continues the boot that the first stage began.
func (a *agent) takeOver(h stage1.Handoff) (err error) {
	if a.supervisor, err = stage1.NewSupervisorClient(); err != nil {
		return err
	}
	if a.cmdline, err = cmdline.Read(); err != nil {
		return err
	}
	a.ownsMachine = true
	a.setInterface(h.Interface)
	detail := ""
	if h.PreviousExit != "" {
		detail = "restarted: the previous agent " + h.PreviousExit
	} else if h.Source != "" {
		detail = "from " + h.Source
	}
	now := time.Now() // has a monotonic reading, unlike the times of h: the clock may be set later
	a.timeline.reachAt(fleet.PhaseAgent, now.Add(h.Started.Sub(now)), detail)
	detail = strings.Join(append([]string{h.Interface.String()}, h.ModuleNotes...), "; ")
	a.timeline.reachAt(fleet.PhaseNetwork, now.Add(h.Configured.Sub(now)), detail)
	return a.applyCmdline()
}

// applyCmdline takes the controllers and their time from the kernel command line.
func (a *agent) applyCmdline() error {
	a.client = a.newClient(a.cmdline.Controllers, a.cmdline.Pin)
	if !a.cmdline.Time.IsZero() {
		up, err := uptime()
		if err != nil {
			return err
		}
		a.clock.setTime(a.cmdline.Time.Add(up))
	}
	return nil
}

// run lasts for one boot: until ctx ends, or a successor takes over. boot takes the node to the start of the image's init.
func (a *agent) run(ctx context.Context, boot func(context.Context) error) error {
	ctx = a.start(ctx)
	defer a.close()
	forwarder := logs.New(a.log, a.client, a.root == host.NextRoot)
	forwarder.Begin()
	a.goroutines.Go(func() { forwarder.FollowKernel(ctx) })
	a.goroutines.Go(func() {
		select {
		case <-a.enrolled:
			forwarder.Send(ctx)
		case <-ctx.Done():
		}
	})
	if err := boot(ctx); err != nil {
		return err
	}
	a.goroutines.Go(func() { forwarder.FollowJournal(ctx) })
	a.goroutines.Go(func() { a.watchForReboot(ctx) })
	a.goroutines.Go(func() { a.keepFiles(ctx) })
	a.goroutines.Go(func() { a.tidyRoot(ctx) })
	a.goroutines.Go(func() { a.containers.RemoveOldStores(ctx) })
	a.startBMC(ctx)
	if err := a.runner().OnMachine(a.cmdline.Rescue).Run(ctx, a.readySteps()...); err != nil {
		return err
	}
	a.goroutines.Go(func() { a.keepHealth(ctx) })
	if a.manifest.Kubernetes {
		a.goroutines.Go(func() { a.joinKubernetes(ctx) })
	}
	a.runResident(ctx, true)
	return nil
}

// start starts what runs beside the steps, and returns the context that close ends.
func (a *agent) start(ctx context.Context) context.Context {
	ctx, a.stop = context.WithCancel(ctx)
	a.goroutines.Go(func() { a.runReporter(ctx) })
	a.goroutines.Go(func() { a.keepCertificate(ctx) })
	a.goroutines.Go(func() { a.listenForWakeUps(ctx) })
	if a.ownsMachine {
		a.goroutines.Go(func() { a.watchLinks(ctx) })
	}
	return ctx
}

func (a *agent) runner() step.Runner {
	return step.Runner{Log: a.log, OnDone: a.timeline.stepDone, OnFailure: func(reason string) { a.timeline.setFailure(reason) }}
}

// bootSteps returns the steps in the initramfs.
func (a *agent) bootSteps() []step.Step {
	return slices.Concat([]step.Step{
		{Name: "read crash records", Timeout: 10 * time.Second, Do: a.readCrash},
	}, a.fetchSteps(), a.mountSteps(), []step.Step{a.switchStep()})
}

// fetchSteps returns the steps from an address to a verified image.
func (a *agent) fetchSteps() []step.Step {
	return []step.Step{
		a.enrollStep(),
		a.partitionStep(),
		{Name: "download the image", Phase: fleet.PhaseVerified, Do: a.fetchImage},
	}
}

// mountSteps returns the steps from a verified image to a complete root.
func (a *agent) mountSteps() []step.Step {
	return []step.Step{
		{Name: "mount the image", Do: a.mountRoot},
		a.formatStep(),
		a.withDiskSummary(step.Step{
			Name:    "write node files",
			Phase:   fleet.PhaseMounted,
			Timeout: nodeFilesTimeout,
			Do:      a.writeNodeFiles,
		}),
	}
}

// readySteps returns the steps from the start of the image's init to a node that takes jobs.
func (a *agent) readySteps() []step.Step {
	steps := []step.Step{
		{Name: "wait for the image's init", Phase: fleet.PhaseBooted, Do: a.finishBoot},
		{Name: "check the node's health", Do: a.checkHealth},
	}
	if a.manifest.Undrain != "" {
		steps = append(steps, a.undrainStep())
	}
	last := &steps[len(steps)-1]
	do := last.Do
	last.Phase, last.Do = fleet.PhaseReady, func(ctx context.Context) (string, error) {
		detail, err := do(ctx)
		if err == nil {
			a.offerPrefetch() // a ready node without that is taken for one of an earlier release
		}
		return detail, err
	}
	return steps
}

// enrollStep has time for a TPM that makes its first keys. Each request has a shorter timeout of its own.
func (a *agent) enrollStep() step.Step {
	return step.Step{Name: "enroll", Phase: fleet.PhaseManifest, Timeout: 5 * time.Minute, Do: a.enroll}
}

// configureNetwork asks a DHCP server for the machine's address, and configures the boot interface if the agent owns the machine.
func (a *agent) configureNetwork(ctx context.Context) (_ string, err error) {
	var iface bootnet.Interface
	if port := bootnet.PortOf(a.cmdline); a.ownsMachine {
		iface, err = port.Renew(ctx, a.iface)
	} else {
		iface, err = port.RequestLease(ctx, a.iface.Name)
	}
	if err != nil {
		return "", err
	}
	a.setInterface(iface)
	return iface.String(), nil
}

// setInterface sets the boot interface, and with it the address from which the agent connects.
func (a *agent) setInterface(iface bootnet.Interface) {
	a.iface = iface
	a.source.Store(new(iface.Lease.Source()))
}

// close ends the agent's goroutines, and closes what the steps opened.
func (a *agent) close() {
	a.stop()
	a.goroutines.Wait()
	if c, _ := a.image.current(); c != nil {
		c.Close()
	}
	a.handOverPrefetch()
	a.closeImage()
	if cache := a.image.disk.cache; cache != nil && a.successor == nil {
		_ = cache.Close() // flushed, or useless
	}
	if a.files.root != nil {
		a.files.root.Close() // after a soft reboot, this is the last hold on the image
	}
	if a.client != nil {
		a.client.Close()
	}
}

// runResident seeds the image until ctx ends, if wanted with low priority. Reports continue.
func (a *agent) runResident(ctx context.Context, lowPriority bool) {
	var err error
	switch {
	case a.ownsMachine:
		err = limitResources(true)
		a.goroutines.Go(func() { a.adjustPriority(ctx) })
	case lowPriority: // a peer shares its machine, whose load says nothing about it
		err = errors.Join(limitResources(true), host.SetPriority(true))
	}
	if err != nil {
		a.log.Warn("cannot lower agent priority", "err", err)
	}
	a.goroutines.Go(func() { a.keepPrefetch(ctx) })
	client, _ := a.image.current()
	a.seeding.run(ctx, client, &nodeChecks{})
}

// Limits on a resident agent.
const (
	memoryLimit = 128 << 20 // of Go's heap and stacks; the image is not part of them
	threadLimit = 4         // goroutines that run at once

	// The kernel may count the image's pages as the agent's, and would kill it first. That frees nothing: the loop device
	// holds them.
	oomScore = "-900"
)

// limitResources limits the memory and the threads of this process, or undoes that. It also sets its OOM score.
func limitResources(limited bool) error {
	debug.SetMemoryLimit(math.MaxInt64)
	runtime.SetDefaultGOMAXPROCS()
	if limited {
		debug.SetMemoryLimit(memoryLimit)
		// Also on fewer processors: when memory is full, a thread can wait long in a page fault or for a child to
		// start, and the Go runtime counts it as running meanwhile.
		runtime.GOMAXPROCS(threadLimit)
	}
	debug.FreeOSMemory()
	return os.WriteFile("/proc/self/oom_score_adj", []byte(oomScore), 0)
}
