package fleet

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// A BootPlan is everything needed to boot one node from one of its interfaces at one revision. Controllers at the
// same revision compute the same plan.
type BootPlan struct {
	Revision  Revision     `json:"revision"`
	Node      Node         `json:"node"`           // with the settings of its profiles
	Held      Revision     `json:"held,omitempty"` // see State.HeldAt
	Interface Interface    `json:"interface"`
	Network   Network      `json:"network"`
	Image     string       `json:"image"`
	Version   ImageVersion `json:"version"` // with the node's kernel
}

// ErrExternal means that controllers do not boot a node: see Node.Netboots.
var ErrExternal = errors.New("left to another boot server")

// ErrLocalBoot means that a node boots no image: see Settings.BootsLocally.
var ErrLocalBoot = errors.New("boots its own disk")

// BootsLocally reports whether a machine with these resolved settings boots the system on its own disk.
func (s Settings) BootsLocally() bool { return isOn(s.LocalBoot) }

// Plan returns the boot plan of the machine with that MAC. The error is ErrUnknownMachine if no node has the MAC,
// ErrLocalBoot or ErrExternal if controllers do not boot the node, and otherwise says what is missing and which command
// sets it.
func (s State) Plan(m MAC) (BootPlan, error) { return s.PlanFor(m, "") }

// PlanFor is Plan for a machine of an architecture; "" if that is not known.
func (s State) PlanFor(m MAC, arch string) (BootPlan, error) {
	n, i, network, err := s.Reservation(m)
	if n.BootsLocally() {
		return BootPlan{}, fmt.Errorf("node %s %w", n.Name, ErrLocalBoot)
	}
	if err != nil {
		return BootPlan{}, err
	}
	n.Arch = cmp.Or(arch, n.Arch)
	if !n.Netboots(network) {
		server := ""
		if network.MigrateFrom.IsValid() {
			server = ", " + network.MigrateFrom.String()
		}
		return BootPlan{}, fmt.Errorf("node %s is %w%s; to boot it from here: samara node set %s --netboot", n.Name, ErrExternal, server, n.Name)
	}
	image, v, err := s.BootVersion(n)
	if err != nil {
		return BootPlan{}, err
	}
	return BootPlan{Revision: s.rev, Node: n, Held: s.HeldAt(n.Name), Interface: i, Network: network, Image: image, Version: v}, nil
}

// BootVersion returns the name of the image that a resolved node boots, and the version with the node's kernel. The error says
// what is missing and which command sets it.
func (s State) BootVersion(n Node) (string, ImageVersion, error) {
	if n.Image.IsZero() {
		return "", ImageVersion{}, fmt.Errorf("node %s cannot boot: image %w: it has none; samara node set %s --image NAME", n.Name, ErrNotFound, n.Name)
	}
	img, v, err := s.VersionFor(n.Image, n.Arch)
	if err != nil {
		return "", ImageVersion{}, fmt.Errorf("node %s cannot boot: %w; samara node set %s --image NAME", n.Name, err, n.Name)
	}
	with, err := v.WithKernel(n.KernelVersion)
	if err != nil {
		return "", ImageVersion{}, fmt.Errorf(
			"node %s cannot boot: image %s:%d: %w; samara node set %s --kernel-version RELEASE",
			n.Name, img.Name, v.Number, err, n.Name)
	}
	return img.Name, with, nil
}

// Reservation returns the resolved node, the interface and the network of the machine with that MAC; the node may lack an
// image. The error is ErrUnknownMachine if no node has the MAC; with any other, the node and the interface are returned, too.
func (s State) Reservation(m MAC) (Node, Interface, Network, error) {
	n, ok := s.NodeByMAC(m)
	if !ok {
		return Node{}, Interface{}, Network{}, fmt.Errorf("%w %s; samara node unknown lists such machines", ErrUnknownMachine, m)
	}
	n = s.withHold(s.resolve(n))
	i, _ := n.Interface(m)
	address := cmp.Or(s.AddressOf(i), i.IP6)
	if !address.IsValid() {
		return n, i, Network{}, fmt.Errorf("node %s: address of interface %s: %w; %s",
			n.Name, i.Name, ErrNotFound, n.SetCommand(i, s.usualAddressFlag()+" ADDRESS"))
	}
	network, ok := s.NetworkOf(address)
	if !ok {
		return n, i, Network{}, fmt.Errorf("node %s: network of address %s: %w; samara network add NAME --subnet SUBNET",
			n.Name, address, ErrNotFound)
	}
	return n, i, network, nil
}

// usualAddressFlag returns the AddressFlag of the cluster's IPv4 networks, or of its IPv6 networks if it has no others.
func (s State) usualAddressFlag() string {
	var usual Network
	for usual = range s.Networks() {
		if !usual.IsIPv6() {
			break
		}
	}
	return AddressFlag(usual.Subnet.Addr())
}

// BootInterfaces returns the interfaces that machines with these settings may boot from: those with a MAC address, or the primary
// one if no MAC address is known yet. Machines do not boot from InfiniBand, nor from a network where DHCP is off while another
// interface is on one where it is not.
func (s State) BootInterfaces(of Settings) []Interface {
	off := func(i Interface) bool {
		network, _ := s.NetworkOfInterface(i)
		return network.DHCP == DHCPOff
	}
	known := slices.DeleteFunc(slices.Clone(of.Interfaces), func(i Interface) bool { return i.MAC == (MAC{}) || i.isInfiniBand() })
	if slices.ContainsFunc(known, func(i Interface) bool { return s.AddressOf(i).IsValid() && !off(i) }) {
		return slices.DeleteFunc(known, off)
	}
	i, ok := of.Primary() // Apply calls this function, so version 1 must keep the choice of its release
	awaitsMAC := len(known) == 0
	if s.OverlayVersion() > 1 {
		i, ok = s.Primary(of)
		awaitsMAC = awaitsMAC || s.hasDHCP(&i)
	}
	if ok && awaitsMAC && !i.isInfiniBand() {
		return []Interface{i}
	}
	return known
}

func (i Interface) isInfiniBand() bool { return strings.EqualFold(i.Type, "infiniband") }

// Netboots reports whether controllers boot a resolved node from the network of any of its interfaces.
func (s State) Netboots(n Node) bool {
	if n.BootsLocally() {
		return false
	}
	if n.Netboot == nil && !s.migrates() { // the usual case, which lists ask for thousands of nodes
		return true
	}
	elsewhere := false
	for _, i := range s.BootInterfaces(n.Settings) {
		network, _ := s.NetworkOfInterface(i)
		if n.Netboots(network) {
			return true
		}
		elsewhere = true
	}
	return !elsewhere
}

// migrates reports whether another server boots nodes on any network.
func (s State) migrates() bool {
	for n := range s.Networks() {
		if n.MigrateFrom.IsValid() {
			return true
		}
	}
	return false
}

// MachineID returns the machine-id(5) of a node: 32 hexadecimal digits that are the same at each boot and do not reveal
// anything about the cluster.
func (c Cluster) MachineID(node string) string {
	mac := hmac.New(sha256.New, c.IDKey)
	mac.Write([]byte("machine-id\x00" + node))
	id := mac.Sum(nil)[:16]
	// The form of a random UUID (RFC 9562, 5.4), so that it can be used as one, as machine-id(5) recommends.
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return hex.EncodeToString(id)
}

// A Phase is a step of a boot. Phases are observations: they travel in reports, never through Raft.
type Phase string

// The phases of a boot, in order. Controllers see those up to initramfs; agents report the others.
const (
	PhasePower     Phase = "power"      // switched on by a controller; the detail is the progress of its firmware, if the BMC reports it
	PhaseDHCP      Phase = "dhcp"       // first DHCP answer of this boot
	PhaseLoader    Phase = "loader"     // network boot program sent over TFTP or HTTP, or seen to run
	PhaseScript    Phase = "script"     // boot script sent; the boot ID is generated here
	PhaseKernel    Phase = "kernel"     // kernel sent
	PhaseInitramfs Phase = "initramfs"  // initramfs sent
	PhaseAgent     Phase = "agent"      // first stage of the agent started
	PhaseNetwork   Phase = "network"    // modules loaded, boot interface up with an address
	PhaseManifest  Phase = "manifest"   // manifest received
	PhaseFirstByte Phase = "first-byte" // first verified piece of the image
	PhaseImage     Phase = "image"      // all pieces of the image in RAM
	PhaseVerified  Phase = "verified"   // every piece checked against its sum, or the SHA-256 of the whole image
	PhaseMounted   Phase = "mounted"    // root filesystem mounted and filled in
	PhaseSwitched  Phase = "switched"   // the image's init runs
	PhaseBooted    Phase = "booted"     // the image's init reports that the system is up
	PhaseReady     Phase = "ready"      // the node has passed its health checks
)

var phases = [...]Phase{
	PhasePower, PhaseDHCP, PhaseLoader, PhaseScript, PhaseKernel, PhaseInitramfs, PhaseAgent, PhaseNetwork,
	PhaseManifest, PhaseFirstByte, PhaseImage, PhaseVerified, PhaseMounted, PhaseSwitched, PhaseBooted, PhaseReady,
}

// Phases returns all phases in order.
func Phases() []Phase { return slices.Clone(phases[:]) }

// Order returns the index of p in Phases, or -1.
func (p Phase) Order() int { return slices.Index(phases[:], p) }

// A Boot is what controllers observed of one boot of one node. It is not in the replicated state: each controller saves
// the last ones of each node.
type Boot struct {
	ID           string        `json:"id"` // "" until the agent reports
	Node         string        `json:"node"`
	MAC          MAC           `json:"mac"`
	Phases       []PhaseEvent  `json:"phases"`            // in the order of Phases
	Image        ImageRef      `json:"image,omitzero"`    // the version that it boots, as the agent reports it
	Config       Revision      `json:"config,omitempty"`  // see Report
	Failure      string        `json:"failure,omitempty"` // why the present step fails and is retried
	Swarm        SwarmReport   `json:"swarm"`
	UserPorts    int           `json:"user_ports,omitempty"` // see Report
	Files        OverlayStatus `json:"files,omitzero"`
	Health       HealthReport  `json:"health,omitzero"`
	Draining     bool          `json:"draining,omitempty"`     // see Report
	Rebooting    bool          `json:"rebooting,omitempty"`    // the node ends this boot in order, to start another
	Crash        string        `json:"crash,omitempty"`        // see Report
	CA           string        `json:"ca,omitempty"`           // see Report
	EnrolledAs   string        `json:"enrolled_as,omitempty"`  // see Report
	LastSeen     time.Time     `json:"last_seen"`              // the last report, or before the first one the last request
	LastProgress time.Time     `json:"last_progress,omitzero"` // when the node last received data of a kernel, an initramfs or its image

	BootMode BootMode `json:"boot_mode,omitempty"` // see Report
	Faults   []Fault  `json:"faults,omitempty"`    // see Report

	Notices     []Fault  `json:"notices,omitempty"`      // see Report
	EndedFaults []string `json:"ended_faults,omitempty"` // see Report

	Prefetch PrefetchReport `json:"prefetch,omitzero"` // see Report

	Disks DiskStatus  `json:"disks,omitzero"` // see Report
	Wipe  *WipeReport `json:"wipe,omitempty"` // see Report

	BMC BMCReport `json:"bmc,omitzero"` // see Report

	SecureBoot  SecureBootState `json:"secure_boot,omitempty"` // see Report
	Attestation Attestation     `json:"attestation,omitzero"`  // see Report

	Settings      SettingsDigest `json:"settings,omitempty"`       // see Report
	AnswersProbes bool           `json:"answers_probes,omitempty"` // see Report

	UserProcesses *bool `json:"user_processes,omitempty"` // see Report; it is from the report at LastSeen

	// Previous is the furthest phase of the boots before this one, if none of them succeeded: a machine in a boot loop makes no
	// progress.
	Previous PhaseEvent `json:"previous,omitzero"`
	// PreviousFailure is why those boots did not get past it, if an agent reported that.
	PreviousFailure string `json:"previous_failure,omitempty"`

	// Controllers compute the remaining fields for a node's present boot. They neither save nor send them.
	PoweredOff   time.Time     `json:"-"` // when the machine was switched off, if that is after LastSeen
	PoweredOffBy string        `json:"-"` // the user who asked for that; "" if only its BMC reported it
	Unwatched    time.Duration `json:"-"` // how much of the time since LastSeen no controller ran

	Lost        time.Time `json:"-"` // when its probes had failed or its kernel panicked, if that is after LastSeen
	Panicked    time.Time `json:"-"` // when its console showed a kernel panic, if that is after LastSeen
	Panic       string    `json:"-"` // the kernel's reason for that
	Restarting  bool      `json:"-"` // it was rebooted in order, and the firmware may still be running
	Unconfirmed bool      `json:"-"` // this controller is cut off, and cannot know whether the boot goes on

	ProbesBlocked bool `json:"-"` // the probes of too few controllers reach it to notice its death
	ShuttingDown  bool `json:"-"` // it is not silent yet, but is powering off, or its BMC has lately accepted that

	// LastSeenStamp is LastSeen by the logical clock of the controllers, and so exactly the same on all of them. Only
	// differences between such values mean anything.
	LastSeenStamp time.Duration `json:"-"`

	UnorderedReboots int `json:"-"` // the node's reboots in the last hour that no controller has ordered

	// Before is the boot that a power-on has ended, as it was at that time. It is nil once the machine asks to boot.
	Before *Boot `json:"-"`

	Waves []WaveStart `json:"-"` // the last ones of rollouts that the node was in

	// Local means that the machine boots its own disk. No agent has reported this boot: it follows from the node's
	// ready_port, and from what its BMC has done.
	Local bool `json:"-"`
}

// A BootMode is how firmware starts a machine. "" is unknown.
type BootMode string

// The boot modes.
const (
	BootUEFI   BootMode = "uefi"
	BootLegacy BootMode = "legacy" // by a BIOS, or by UEFI firmware that acts as one
)

// LastFailure returns why the node does not come up, or "". An agent reboots after some failures: those count until a boot gets further.
func (b Boot) LastFailure() string {
	if b.Failure == "" && b.Progress().Phase == b.Previous.Phase {
		return b.PreviousFailure
	}
	return b.Failure
}

// Progress returns the furthest phase since the node was last up, and when the node reached it or last received data.
func (b Boot) Progress() PhaseEvent {
	if len(b.Phases) == 0 {
		return b.Previous
	}
	last := b.Phases[len(b.Phases)-1]
	if ahead := b.Previous.Phase.Order() - last.Phase.Order(); ahead > 0 || ahead == 0 && !b.LastProgress.After(last.At) {
		return b.Previous
	}
	if b.LastProgress.After(last.At) {
		last.At = b.LastProgress
	}
	return last
}

// Reached reports whether the boot reached p or a later phase.
func (b Boot) Reached(p Phase) bool {
	return len(b.Phases) > 0 && b.Phases[len(b.Phases)-1].Phase.Order() >= p.Order()
}

// SilentAfter is the time without a report after which a node is silent.
const SilentAfter = 5 * time.Minute

// IsSilent reports whether, at a time, the machine was switched off, was lost, or had sent nothing for SilentAfter.
func (b Boot) IsSilent(at time.Time) bool {
	passed := func(t time.Time) bool { return !t.IsZero() && !at.Before(t) }
	return at.Sub(b.LastSeen) > SilentAfter && !b.Unconfirmed || passed(b.PoweredOff) || passed(b.Lost)
}

// IsReady reports whether, at a time, the node is up, passes its health checks, and is not about to reboot.
func (b Boot) IsReady(at time.Time) bool {
	return b.Reached(PhaseReady) && b.Health.Failure == "" && !b.Rebooting && !b.IsSilent(at)
}

// ReportsWithin is how long a controller that has just started may not know which nodes run: their agents retry after up to half a minute.
const ReportsWithin = 45 * time.Second

// MaxClockSkew is how far apart the clocks of two controllers may be.
const MaxClockSkew = 5 * time.Second

// A WaveStart is the beginning of a node's wave, as controllers observed it.
type WaveStart struct {
	Logged time.Time // as in Rollout.WavesBegun: by the clock of the leader of that time
	At     time.Time // by this controller's clock
	Booted bool      // the boot began after it
}

func (b Boot) waveAt(logged time.Time) (WaveStart, bool) {
	if i := slices.IndexFunc(b.Waves, func(w WaveStart) bool { return w.Logged.Equal(logged) }); i >= 0 {
		return b.Waves[i], true
	}
	return WaveStart{At: logged}, false
}

// OwnTime converts the logged time of one of the node's waves to the clock of the other times in b. It returns any
// other time as it is.
func (b Boot) OwnTime(logged time.Time) time.Time {
	w, _ := b.waveAt(logged)
	return w.At
}

// After reports whether the boot began after t, which may be by the clock of another controller. For the time of one of
// the node's waves, the answer depends on no clock.
func (b Boot) After(t time.Time) bool {
	if w, ok := b.waveAt(t); ok {
		return w.Booted
	}
	return len(b.Phases) > 0 && b.Phases[0].At.Add(MaxClockSkew).After(t)
}

// A PhaseEvent is when a boot reached a phase.
type PhaseEvent struct {
	Phase  Phase     `json:"phase"`
	At     time.Time `json:"at"`
	Detail string    `json:"detail,omitempty"` // such as the firmware's type or the name of a file
}

// A Warning is a reason why a node does not boot, from an unauthenticated request: one that a controller refused, or a report of
// an agent without a certificate. Anybody on the boot network can send such requests, so that warnings do not change the
// state of a node whose agent reports. A warning about PhasePower is of a running machine whose reports are refused:
// any new boot ends it.
type Warning struct {
	Node   string    `json:"node"`
	MAC    MAC       `json:"mac"`
	Phase  Phase     `json:"phase"`  // the one that the machine did not reach
	Reason string    `json:"reason"` // one line, with what to do about it
	First  time.Time `json:"first"`  // the first such request
	At     time.Time `json:"at"`     // the last one

	// Revision is that of the state if its configuration is the reason, which a later change may have fixed; otherwise 0.
	Revision Revision `json:"revision,omitempty"`

	// Attestation is that of a machine which got no certificate because of it. Such a warning is about PhaseAgent.
	Attestation Attestation `json:"attestation,omitzero"`
}

// An UnknownMachine is a machine that requested to boot or an address, and whose MAC address no node has. It gets
// nothing, except an address of a BMC pool.
type UnknownMachine struct {
	MAC         MAC        `json:"mac"`
	First       time.Time  `json:"first"`
	Last        time.Time  `json:"last"`
	Requests    int        `json:"requests"`
	From        string     `json:"from"`               // the interface or DHCP relay that received the request
	Relay       netip.Addr `json:"relay,omitzero"`     // the relay agent's address, if any
	Networks    []string   `json:"networks,omitempty"` // names of the networks that it may be on
	VendorClass string     `json:"vendor_class"`       // DHCP option 60, as sent
	Firmware    string     `json:"firmware"`           // such as "UEFI x86-64", from DHCP option 93
	UUID        string     `json:"uuid,omitempty"`     // DHCP option 97, or a DUID that is a UUID, if sent

	SwitchPort string `json:"switch_port,omitempty"` // from DHCP option 82, as the setting switch_port takes it
	HostName   string `json:"host_name,omitempty"`   // DHCP option 12, where many BMCs send their serial number

	// InfiniBand is the GUID of an InfiniBand port, which cannot boot. MAC is then made of that GUID.
	InfiniBand string `json:"infiniband,omitempty"`
	// MACUnknown means that its DHCPv6 requests do not show its MAC address. MAC is then made up from its DUID.
	MACUnknown bool `json:"mac_unknown,omitempty"`

	// A controller derives the remaining fields from its state when it lists machines.
	Address netip.Addr `json:"address,omitzero"`  // that it has of a BMC pool
	Node    string     `json:"node,omitempty"`    // that has its switch port
	Command string     `json:"command,omitempty"` // that makes it that node, or that node's BMC
	Note    string     `json:"note,omitempty"`    // one line about its port or the pool, with what to do
}

// Boots reports whether the machine asked for something to boot, and not only for an address.
func (m UnknownMachine) Boots() bool { return m.Firmware != "" }
