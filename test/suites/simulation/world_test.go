package simulation

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/prober"
)

// A world is the cluster of one seed.
type world struct {
	scheduler
	rand     *rand.Rand // the only source of randomness
	scenario scenario
	site     site
	trace    io.Writer // nil if nobody reads it

	configured  fleet.State // before anything has happened
	log         *replicatedLog
	controllers []*controller
	machines    []*machine
	slurm       *slurm
	receiver    receiver
	operator    group
	plainTasks  map[*task]bool // those that carry out plain power commands
	operations  int            // that the operator has started
	weather     weather
	newTopology signal
	expired     context.Context // for calls that must not wait

	faults
	history
}

// A scenario is what a seed chooses before the cluster starts.
type scenario struct {
	operated         bool    // the site has limits, and the operator runs all kinds of operations
	quiet            bool    // little fails but hardware, so that repairs do not stop and a fabric outage stands alone
	spite            float64 // the chance that a fault or an order follows a stage of a compute node
	longestJob       time.Duration
	firmware         time.Duration // of the slowest machine
	faultsFor        time.Duration
	probeInterval    time.Duration // between two steps of a prober
	observationPause time.Duration // between two requests for the observations of a peer
}

const (
	clusterID   = "simulated"
	webhookName = "chat"
)

// The image version that all nodes have at first, and the target of rollouts.
func oldImage() fleet.ImageRef { return fleet.ImageRef{Name: "debian", Version: 1} }
func newImage() fleet.ImageRef { return fleet.ImageRef{Name: "debian", Version: 2} }

// newWorld returns a configured cluster in which everything is off.
func newWorld(seed uint64, trace io.Writer) *world {
	w := &world{rand: rand.New(rand.NewPCG(seed, 0)), trace: trace, history: newHistory(), plainTasks: map[*task]bool{}}
	var expire func()
	w.expired, expire = context.WithCancel(context.Background())
	expire()
	w.log = &replicatedLog{world: w}
	w.receiver = receiver{newHost("receiver"), map[string]bool{}, map[notified]string{}, map[notified]bool{}}
	w.receiver.up = true
	w.scenario = scenario{
		firmware:         pick(w, []time.Duration{0, 0, 5 * time.Second, 12 * time.Second, 30 * time.Second, time.Minute}),
		probeInterval:    pick(w, []time.Duration{prober.StepInterval, 2 * time.Second, 5 * time.Second, 5 * time.Second}),
		observationPause: w.between(20*time.Millisecond, 500*time.Millisecond),
	}
	w.scenario.spite = pick(w, []float64{0.02, 0.05, 0.2})
	w.scenario.operated, w.scenario.longestJob = w.chance(0.7), time.Minute
	if w.scenario.operated {
		w.site = w.chooseSite()
		w.chooseHardware(seed)
		w.scenario.longestJob = pick(w, []time.Duration{20 * time.Second, time.Minute, time.Minute, 5 * time.Minute})
	}
	isPaced := w.site.rackPace+w.site.clusterPace > 0
	if w.chance(0.08) && (!isPaced || w.chance(0.2)) { // slow firmware at a pace takes hours
		w.scenario.firmware = min(w.between(2*time.Minute, 18*time.Minute), 15*time.Minute)
	}
	w.scenario.faultsFor = w.between(3*time.Minute, 8*time.Minute) + 2*w.scenario.firmware
	if w.scenario.operated {
		w.scenario.faultsFor += 5 * time.Minute
	}
	w.slurm = &slurm{host: newHost("slurm"), world: w, patience: w.between(20*time.Second, 100*time.Second)}
	w.slurm.up = true
	for i := range pick(w, []int{3, 3, 5}) {
		name := fmt.Sprint("head", i+1)
		clock := newClock(&w.scheduler, w.between(time.Hour, 1000*time.Hour))
		w.controllers = append(w.controllers, &controller{host: newHost(name), world: w, clock: clock})
	}
	oldAgents, drains := pick(w, []float64{0, 0, 0.2}), pick(w, []float64{0, 0.3})
	unfit := pick(w, []float64{0, 0, 0, 0.2})
	scheduled, burnsIn := 0.0, 0.0
	if w.scenario.operated {
		scheduled, burnsIn = pick(w, []float64{0, 0.7, 1, 1}), pick(w, []float64{0, 0.5})
	}
	for i := range 20 + w.rand.IntN(3) {
		m := &machine{host: newHost(fmt.Sprintf("n%02d", i+1)), world: w, profile: compute}
		m.mac, m.address = fleet.MAC{2, 0, 0, 0, 0, byte(i + 1)}, netip.AddrFrom4([4]byte{10, 0, 0, byte(101 + i)})
		m.rack = fmt.Sprint("r", i%4+1)
		m.firmware = pick(w, []time.Duration{w.scenario.firmware, w.between(0, w.scenario.firmware)})
		m.oldAgent, m.unfit = w.injects(agentOld, oldAgents), w.injects(healthFails, unfit)
		m.drains, m.scheduled = w.chance(drains), w.chance(scheduled)
		m.firstName, m.seats = m.name, map[seat]*slurmNode{}
		m.replaced, m.failures = map[string]int{}, map[string]int{}
		m.join(seat{fleet.SchedulerSlurm, m.name})
		if i < storageMachines {
			m.profile = storage
		}
		if !m.oldAgent && w.chance(burnsIn) {
			longest := pick(w, []time.Duration{30 * time.Second, 30 * time.Second, 5 * time.Minute})
			m.burnIn = w.between(time.Second, longest)
		}
		if m.firmware < time.Second {
			w.inject(firmwareInstant)
		} else if m.firmware > fleet.SilentAfter {
			w.inject(firmwareSlow)
		}
		w.machines = append(w.machines, m)
	}
	w.configure()
	w.logf("%d controllers, %d machines, %+v, %+v", len(w.controllers), len(w.machines), w.scenario, w.site)
	return w
}

// configure writes the first entries of the log, which every controller has.
func (w *world) configure() {
	key := make(fleet.Secret, 32)
	cluster := fleet.Cluster{Name: "hall", ID: clusterID, Format: fleet.Format}
	cluster.CA, cluster.CAKey, cluster.MeshKey, cluster.IDKey = key, key, key, key
	var holders []string
	for i, c := range w.controllers {
		one := fleet.Controller{ID: c.name, Address: netip.AddrFrom4([4]byte{10, 0, 0, byte(1 + i)})}
		one.Ports = fleet.DefaultPorts
		cluster.Controllers = append(cluster.Controllers, one)
		holders = append(holders, c.name)
	}
	var nodes []fleet.Node
	for _, m := range w.machines {
		n := fleet.Node{Name: m.name}
		n.Image, n.Rack, n.BMC.Template = oldImage(), m.rack, "bmc"
		n.Interfaces = []fleet.Interface{{Name: "eth0", MAC: m.mac, IP: m.address}}
		n.Profiles = []string{everything, m.profile}
		if m.drains {
			n.Drain = "wait-for-jobs"
		}
		if m.scheduled {
			n.Scheduler = fleet.SchedulerSlurm
		}
		if m.burnIn > 0 {
			n.BurnIn = map[string]string{"stress": "stress-ng"}
		}
		nodes = append(nodes, n)
	}
	image := func(content byte) fleet.Command {
		blob := fleet.Blob{Digest: fleet.Digest{content}, Size: 1}
		v := fleet.ImageVersion{Root: blob, Torrent: blob, Kernel: blob, Initramfs: blob, Arch: "amd64", KernelRelease: "6.1"}
		return fleet.AddImageVersion{Image: oldImage().Name, Version: v, Holders: holders}
	}
	var settings fleet.ClusterSettings
	settings.BIOSWrite = new(true)
	settings.HardwareFaults = new(true) // as 0.4.0 has stored it: no controller here marks faults as actionable
	settings.Limits = fleet.Limits{MaxStarting: w.site.clusterPace, Repair: w.site.repair}
	network := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.0.0.0/24"), DHCP: fleet.DHCPFull}
	for _, c := range []fleet.Command{
		fleet.InitCluster{Cluster: cluster, Networks: []fleet.Network{network}},
		image(1),
		image(2),
		fleet.Put(w.site.profiles()...),
		fleet.Put(nodes...),
		fleet.Put(settings),
		fleet.SetWebhook{Name: webhookName, Severity: fleet.SeverityWarning, Sealed: key},
	} {
		_, err := w.log.committed.Propose(context.Background(), fleet.Entry{Command: c, At: epoch().Add(-time.Hour)})
		must(err)
	}
	w.configured = w.log.committed.State()
	for _, c := range w.controllers {
		c.savedState = w.configured
	}
}

// stop ends all tasks.
func (w *world) stop() {
	w.operator.stop()
	for _, p := range w.processes() {
		p.tasks.stop()
	}
	for _, m := range w.machines {
		m.tasks.stop()
	}
}

// topologyChanged is called when a controller or a link has come or gone.
func (w *world) topologyChanged() {
	for _, p := range w.processes() {
		p.watchPeers()
	}
	if len(w.processes()) == 0 {
		w.allOff = w.now
	}
	for beat := range heartbeats {
		w.after(time.Duration(beat)*time.Second+w.between(0, time.Second), w.exchangeEpochs)
	}
	w.disturbed, w.reconnected = w.now, w.now
	w.log.reconsider()
	w.newTopology.raise()
}

// processes returns those that run.
func (w *world) processes() (all []*process) {
	for _, c := range w.controllers {
		if c.process != nil {
			all = append(all, c.process)
		}
	}
	return all
}

// machine returns the machine of a node, by its present or an earlier name.
func (w *world) machine(name string) *machine {
	return w.machines[slices.IndexFunc(w.machines, func(m *machine) bool { return strings.HasPrefix(name, m.firstName) })]
}

// logf adds a line to the trace.
func (w *world) logf(format string, args ...any) {
	if w.trace != nil {
		_, _ = fmt.Fprintf(w.trace, "%9.3f  %s\n", w.now.Seconds(), fmt.Sprintf(format, args...))
	}
}

func (w *world) chance(p float64) bool { return p > 0 && w.rand.Float64() < p }

func (w *world) between(least, most time.Duration) time.Duration {
	return least + time.Duration(w.rand.Int64N(int64(most-least)+1))
}

// backoff returns a delay as retry.Backoff does, whose jitter no seed controls.
func (w *world) backoff(base, most time.Duration, failures int) time.Duration {
	d := min(base<<min(failures, 10), most)
	return w.between(d/2, d)
}

func pick[T any](w *world, from []T) T { return from[w.rand.IntN(len(from))] }

// must ends a seed after an error that no fault explains.
func must(err error) {
	if err != nil {
		panic(err)
	}
}
