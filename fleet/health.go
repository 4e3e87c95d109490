package fleet

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/samara-hpc/samara/internal/lib/jsonhash"
)

// Hardware counts the parts of a machine. As a setting it is what a node must have at least to be ready; 0 is anything.
//
//nolint:lll // a struct tag cannot be split
type Hardware struct {
	CPUs      int `json:"cpus,omitempty" needs:"reboot" check:"count" applied:"TestMissingHardwareIsFound" doc:"logical processors that the node must have"`
	MemoryGiB int `json:"memory_gib,omitempty" needs:"reboot" check:"count" applied:"TestMissingHardwareIsFound" doc:"memory that the node must have, in GiB"`
	GPUs      int `json:"gpus,omitempty" needs:"reboot" check:"count" applied:"TestMissingHardwareIsFound" doc:"GPUs that the node must have"`
	Ports     int `json:"ports,omitempty" needs:"reboot" check:"count" applied:"TestMissingHardwareIsFound" doc:"network ports with a link, of port_gbit or faster, that the node must have"`
	PortGbit  int `json:"port_gbit,omitempty" needs:"reboot" check:"count" applied:"TestMissingHardwareIsFound" doc:"lowest speed of these ports, in Gbit/s; default: any"`
	Disks     int `json:"disks,omitempty" needs:"reboot" check:"count" applied:"TestMissingHardwareIsFound" doc:"disks that the node must have"`

	// These describe the machine to Slurm, and no health check looks at them.

	Sockets  int    `json:"sockets,omitempty" since:"3" needs:"refresh" check:"count" applied:"TestSlurmGetsTheHardware" doc:"processor sockets, for Slurm"`
	Cores    int    `json:"cores,omitempty" since:"3" needs:"refresh" check:"count" applied:"TestSlurmGetsTheHardware" doc:"cores of all sockets together, for Slurm"`
	GPUFiles string `json:"gpu_files,omitempty" since:"3" needs:"refresh" applied:"TestSlurmGetsTheHardware" doc:"device files of the GPUs for Slurm, such as /dev/dri/renderD[128-131], or none; default: NVIDIA's"`
}

const maxHardware = 1 << 20

// HealthChecks are what a node must pass at boot before it is ready.
type HealthChecks struct {
	Hardware Hardware          `json:"hardware,omitzero"`
	Commands map[string]string `json:"commands,omitempty"` // of the site, for /bin/sh in the image, by name
	Timeout  time.Duration     `json:"timeout_ns"`         // of each command
}

// Limits on health checks.
const (
	MaxChecks           = 32
	MaxCheckTimeout     = time.Hour
	defaultCheckTimeout = 5 * time.Minute
)

// HealthChecks returns the health checks of a resolved node.
func (s Settings) HealthChecks() HealthChecks {
	timeout, err := time.ParseDuration(s.CheckTimeout)
	if err != nil { // it is not set
		timeout = defaultCheckTimeout
	}
	// An older agent drops these fields, and would then report another ID than the controller expects.
	s.Hardware.Sockets, s.Hardware.Cores, s.Hardware.GPUFiles = 0, 0, ""
	return HealthChecks{s.Hardware, s.Checks, timeout}
}

// ID identifies equal health checks.
func (h HealthChecks) ID() string { return jsonhash.Of(h, 8) }

// A FaultMode is what a Fault or a difference from the baseline does to a node. Without the setting on_fault,
// controllers choose the nodes to quarantine. Without on_mismatch, a difference is only reported.
type FaultMode string

// The modes.
const (
	FaultsReport     FaultMode = "report"
	FaultsQuarantine FaultMode = "quarantine"
)

// MinCheckInterval is the shortest time between two runs of a node's health checks.
const MinCheckInterval = time.Second

// checkNever is the check_interval of a node that overrides the one of its profile.
const checkNever = "never"

// checkInterval returns the duration of the setting check_interval, or 0 if it is none.
func checkInterval(setting string) time.Duration {
	d, _ := time.ParseDuration(setting)
	return d
}

// A HealthPolicy is what a node does about its health while it runs. Its zero value is to report faults, and to run
// the health checks at boot only. It is no part of HealthChecks, whose ID agents of every release must agree on.
type HealthPolicy struct {
	Quarantine bool          `json:"quarantine,omitempty"`  // a Fault quarantines the node
	Interval   time.Duration `json:"interval_ns,omitempty"` // between two runs of the health checks
	Baseline   bool          `json:"baseline,omitempty"`    // a BaselineVerdict can quarantine the node

	// The commands for the start and the end of a quarantine; see Settings.
	Drain   string `json:"drain,omitempty"`
	Undrain string `json:"undrain,omitempty"`
}

// HealthPolicyOf returns the policy of a node of s.
func (s State) HealthPolicyOf(n Node) HealthPolicy {
	p := HealthPolicy{
		Quarantine: lastValue(s, n, func(s Settings) FaultMode { return s.OnFault }) == FaultsQuarantine,
		Interval:   checkInterval(lastValue(s, n, func(s Settings) string { return s.CheckInterval })),
	}
	if lastValue(s, n, func(s Settings) FaultMode { return s.OnMismatch }) == FaultsQuarantine {
		p.Baseline = s.HasBaseline(n)
	}
	if p != (HealthPolicy{}) {
		d := s.DrainingOf(n)
		p.Drain, p.Undrain = d.Drain, d.Undrain
	}
	return p
}

// A DeclaredInterface is a network interface that must work on a running node.
type DeclaredInterface struct {
	Name      string       `json:"name"`          // of its device, or else of the Interface
	MAC       string       `json:"mac,omitempty"` // of a port; for InfiniBand the last 8 octets
	Addresses []netip.Addr `json:"addresses,omitempty"`
	Master    string       `json:"master,omitempty"`     // the Name of its bond or bridge
	Parent    string       `json:"parent,omitempty"`     // the Name of the interface below a VLAN
	NoCarrier bool         `json:"no_carrier,omitempty"` // it needs no carrier: a bridge without ports
}

// checkHealthInterval validates the setting check_interval.
func checkHealthInterval(text string) error {
	if text != checkNever && checkInterval(text) < MinCheckInterval {
		return fmt.Errorf("%w duration %.40q: want %s, or one of at least %s, such as 10m",
			ErrInvalid, text, checkNever, MinCheckInterval)
	}
	return nil
}

// checkCommand validates a command of the site, which may have several lines.
func checkCommand(command string) error {
	return checkText("command", strings.ReplaceAll(command, "\n", " "), MaxTag)
}

// checkNamedCommands validates a field with health checks.
func checkNamedCommands(commands map[string]string) error {
	if len(commands) > MaxChecks {
		return fmt.Errorf("%w health checks: %d, at most %d", ErrInvalid, len(commands), MaxChecks)
	}
	return checkEntries(commands, func(name, command string) error {
		return cmp.Or(CheckName("health check", name), checkCommand(command))
	})
}

// A HealthReport is what a node found out about its own machine.
type HealthReport struct {
	Hardware Hardware `json:"hardware,omitzero"` // what the machine has; Ports are the fastest ones
	Failure  string   `json:"failure,omitempty"` // the health check that fails, and how; "" if none does
	Checks   string   `json:"checks,omitempty"`  // HealthChecks.ID of those that it is about

	SoftReboot bool `json:"soft_reboot,omitempty"` // its systemd can restart user space alone
	// LegacySystemd means that its systemd cannot, but that its agent can with the setting legacy_soft_reboot.
	LegacySystemd bool `json:"legacy_systemd,omitempty"`

	// Compared means that the agent has compared the machine with its configuration in this boot, and reports each
	// Fault. Without it, nothing is known about faults.
	Compared bool `json:"compared,omitempty"`

	Withdrawal WithdrawalState `json:"withdrawal,omitempty"`
	BurnIn     BurnInReport    `json:"burn_in,omitzero"`

	// Parts identifies the Parts that the agent has found in this boot. It is "" until then, and from an agent that
	// knows neither parts, nor a BaselineVerdict, nor a FlashOrder.
	Parts    string      `json:"parts,omitempty"`
	Mismatch bool        `json:"mismatch,omitempty"` // Failure is that of a BaselineVerdict
	Flash    FlashReport `json:"flash,omitzero"`

	PoweringOff bool `json:"powering_off,omitempty"` // its init is shutting it down, and will not start it again

	RDMAPorts int `json:"rdma_ports,omitempty"` // the InfiniBand and RoCE ports that are in use
	// CountsLinkLosses means that the agent tells the loss of a link from a change of the port's settings.
	CountsLinkLosses bool `json:"counts_link_losses,omitempty"`

	// ByDefault means that controllers keep the node from jobs for its faults, and that Failure is their reason. The
	// controller sets it.
	ByDefault bool `json:"by_default,omitempty"`
}

// A Fault is something that a running node should have and lacks. A node with a fault is degraded. Kind and Name
// identify a fault across reports and boots.
type Fault struct {
	Kind   FaultKind `json:"kind"`
	Name   string    `json:"name"`   // the mount point, the device, the unit or the part
	Reason string    `json:"reason"` // what the machine has instead, such as "not mounted"

	// Since is when a controller first learned of the fault, in this boot or in an unbroken series of earlier ones.
	// Agents do not set it.
	Since time.Time `json:"since,omitzero"`

	Hardware HardwareError `json:"hardware,omitzero"` // for the kind FaultHardware

	// Actionable means that controllers may quarantine the node for this fault by default. They set it when they first
	// learn of a fault, so one from before their upgrade to format 19 lacks it.
	Actionable bool `json:"actionable,omitempty" since:"19"`
}

// A FaultKind is the part of a node that has a fault. Controllers accept kinds that they do not know.
type FaultKind string

// The kinds of faults.
const (
	FaultMount     FaultKind = "mount"
	FaultInterface FaultKind = "interface"
	FaultUnit      FaultKind = "unit" // of systemd
	FaultHardware  FaultKind = "hardware"
)

// Limits on the faults of a report.
const (
	MaxFaults    = 16
	MaxFaultText = 200 // bytes of a kind, a name or a reason
)

// String returns "mount /home: not mounted", or "DIMM A2 has an uncorrected error".
func (f Fault) String() string {
	if f.Kind == FaultHardware {
		return f.Name + " " + f.Reason
	}
	return fmt.Sprintf("%s %s: %s", f.Kind, f.Name, f.Reason)
}
