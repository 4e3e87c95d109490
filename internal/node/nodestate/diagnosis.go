package nodestate

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// How long observations of a node are valid.
const (
	// switchedOffAfter is how long a stuck machine that sends nothing is reported as a problem. After that it counts as switched off.
	switchedOffAfter = 24 * time.Hour
	// warningFor is how long a warning about the address of a node that boots or runs all the same is shown after the last time.
	warningFor = 30 * time.Minute
)

// A stall is the usual reason why a boot makes no progress after a phase.
type stall struct {
	after  time.Duration // without progress; slow and emulated machines take less
	reason string        // see placeholders.fill for the words in capitals
}

// stalls has the usual reasons by the last phase that was reached. A machine whose kernel starts has four minutes: an
// emulated one was measured to need 100 s, and one with terabytes of RAM takes as long to count it.
var stalls = map[fleet.Phase]stall{
	fleet.PhasePower:     {15 * time.Minute, "switched on, but nothing heard of it for 15 min: its firmware hangs, does not boot from the network, or has no link; see the screen of NODE"},
	fleet.PhaseDHCP:      {time.Minute, "loader not fetched for 60 s: is UDP 69 (TFTP), or TCP BOOT for UEFI HTTP boot, open between NODE and CONTROLLERS?"},
	fleet.PhaseLoader:    {time.Minute, "script not fetched for 60 s: is TCP BOOT open between NODE and CONTROLLERS?"},
	fleet.PhaseScript:    {time.Minute, "kernel not fetched for 60 s: is TCP BOOT open between NODE and CONTROLLERS? See the screen of NODE"},
	fleet.PhaseKernel:    {time.Minute, "initramfs not fetched for 60 s: too little RAM for it, or TCP BOOT is not open between NODE and CONTROLLERS; see the screen of NODE"},
	fleet.PhaseInitramfs: {4 * time.Minute, "kernel started, but no report from the agent for 4 min: most likely the image has no driver for the network card, else there is no link, too little RAM or a kernel panic; see the console of NODE"},
	fleet.PhaseAgent:     {2 * time.Minute, "no address for 2 min: see the console of NODE"},
	fleet.PhaseNetwork:   {2 * time.Minute, "not enrolled for 2 min: is TCP CONTROL open between NODE and CONTROLLERS?"},
	fleet.PhaseManifest:  {time.Minute, "nothing of its image for 60 s: is TCP SWARM open between NODE and CONTROLLERS?"},
	fleet.PhaseFirstByte: {2 * time.Minute, "no more of its image for 2 min: is its link up? See the console of NODE"},
	fleet.PhaseImage:     {5 * time.Minute, "image not verified for 5 min: see the console of NODE"},
	fleet.PhaseVerified:  {2 * time.Minute, "image not mounted for 2 min: see the console of NODE"},
	fleet.PhaseMounted:   {2 * time.Minute, "init of the image not started for 2 min: see the console of NODE"},
	fleet.PhaseSwitched:  {15 * time.Minute, "not up for 15 min after its init started; on NODE: systemctl list-jobs"},
	fleet.PhaseBooted:    {fleet.MaxChecks * fleet.MaxCheckTimeout, "no result of its health checks for more than a day: see the console of NODE"},
}

// loaderSilent is the stall of a machine whose loader was sent, and has not asked for an address since. The loader may
// have reset the link, which a switch with spanning tree then blocks for 50 s.
var loaderSilent = stall{2 * time.Minute, "loader sent, but script not fetched for 2 min: " + loaderQuestions}

const loaderQuestions = "is TCP BOOT open between NODE and CONTROLLERS, and does its switch port forward at once? " +
	"An old iPXE waits only 15 s for it; see the screen of NODE"

// wipeStalled is the stall of a node that erases its disks.
var wipeStalled = stall{5 * time.Minute, "no progress in erasing its disks for 5 min: see the console of NODE"}

// stallAt returns the stall after a phase, and false if a boot may stay there.
func (f nodeObservation) stallAt(phase fleet.Phase) (stall, bool) {
	last := f.boot.Phases[len(f.boot.Phases)-1]
	if s, ok := f.secureBootStall(phase, last); ok {
		return s, true
	}
	if phase == fleet.PhaseLoader && last.Phase == phase && last.Detail != "" { // the name of the file that was sent
		return loaderSilent, true
	}
	if w := f.boot.Wipe; phase == fleet.PhaseManifest && w != nil && w.Result == nil && w.Postponed == "" {
		return wipeStalled, true
	}
	s, waits := stalls[phase]
	return s, waits && f.boot.Health.BurnIn.Running == "" // its agent has the timeout of a burn-in
}

// swarmClosed is what is wrong with a node that received its image from controllers over TLS alone.
const swarmClosed = "NODE received its image from controllers over TLS, and nothing from the swarm: is TCP SWARM open between NODE, the other nodes and CONTROLLERS?"

// A nodeObservation is what was observed of one node.
type nodeObservation struct {
	node         fleet.Node
	boot         fleet.Boot // the newest; the zero value if none was seen
	warnings     []fleet.Warning
	external     bool // another server boots the node, or its own disk
	local        localBoot
	placeholders placeholders
	service      string // see Liveness
}

// outdated reports whether the configuration that is the reason for a warning was changed since.
func outdated(state fleet.State, w fleet.Warning) bool {
	n, _ := state.Node(w.Node)
	i, _ := n.Interface(w.MAC)
	network, _ := state.NetworkOfInterface(i)
	return w.Revision > 0 && max(n.Revision, network.Revision) > w.Revision || isLifted(state, w)
}

// reportedLately reports whether the agent did so. Then warnings do not change the state of the node: anybody can cause one.
func (f nodeObservation) reportedLately(now time.Time) bool {
	return f.boot.Reached(fleet.PhaseAgent) && !f.boot.IsSilent(now)
}

// isLongSilent reports whether controllers have watched the node send nothing for switchedOffAfter.
func (f nodeObservation) isLongSilent(now time.Time) bool {
	return !f.boot.Unconfirmed && now.Sub(f.boot.LastSeen.Add(f.boot.Unwatched)) > switchedOffAfter
}

// A diagnosis is the state of a node with its reason.
type diagnosis struct {
	state  string // as NodeView.State
	since  time.Time
	reason Reason // why it is failing or stuck
}

// diagnose returns the state of the node and what is wrong with it.
func (f nodeObservation) diagnose(now time.Time) diagnosis {
	b := f.boot
	if f.external && !f.reportedLately(now) {
		return diagnosis{state: StateExternal}
	}
	if w, ok := f.blockingWarning(now); ok {
		return diagnosis{StateFailing, w.First, QuotedReason(f.node, w.Reason)}
	}
	if len(b.Phases) == 0 {
		return diagnosis{state: StateUnseen}
	}
	stalled := func(at fleet.PhaseEvent) bool {
		s, waits := f.stallAt(at.Phase)
		return waits && now.Sub(at.At) >= s.after
	}
	if own := (fleet.Boot{Phases: b.Phases, LastProgress: b.LastProgress}); b.PreviousFailure != "" && stalled(own.Progress()) {
		b.Previous, b.PreviousFailure = fleet.PhaseEvent{}, "" // this boot has a problem of its own
	}
	at := b.Progress()
	switch last := b.Phases[len(b.Phases)-1]; {
	case b.Reached(fleet.PhaseAgent) && b.IsSilent(now), !b.PoweredOff.IsZero(), f.isLongSilent(now):
		return diagnosis{StateSilent, cmp.Or(b.PoweredOff, b.Panicked, b.LastSeen), QuotedReason(f.node, b.Failure)}
	case b.Health.Failure != "" && b.Reached(fleet.PhaseReady): // at some time since, which no phase shows
		return diagnosis{state: StateQuarantined, reason: f.quarantineReason()}
	case b.Health.Failure != "":
		return diagnosis{StateQuarantined, last.At, f.quarantineReason()}
	case b.Failure != "" && b.Reached(fleet.PhaseReady): // likewise
		return diagnosis{state: StateFailing, reason: QuotedReason(f.node, b.Failure)}
	case b.Failure != "":
		return diagnosis{StateFailing, last.At, QuotedReason(f.node, b.Failure)}
	case b.LastFailure() != "":
		return diagnosis{StateFailing, at.At, QuotedReason(f.node, "boots again after: "+b.LastFailure())}
	case stalled(at) && !b.Unconfirmed: // the boot may have gone on through another controller
		s, _ := f.stallAt(at.Phase)
		reason := f.placeholders.fill(s.reason, f.node, b.MAC)
		if at.Phase == fleet.PhasePower && at.Detail != "" {
			reason += "; its BMC reports " + at.Detail
		}
		return diagnosis{StateStuck, at.At, OwnReason(f.node.Name, reason)}
	default:
		return diagnosis{state: string(last.Phase), since: last.At}
	}
}

// quarantineReason returns why the node is quarantined, and what else fails meanwhile, such as its drain command.
func (f nodeObservation) quarantineReason() Reason {
	text := f.boot.Health.Failure
	if f.boot.Failure != "" {
		text = f.boot.Failure + "; quarantined because " + text
	}
	return QuotedReason(f.node, text)
}

// blockingWarning returns the latest warning of a node that does not run, unless the machine got past the phase of the warning since.
func (f nodeObservation) blockingWarning(now time.Time) (latest fleet.Warning, found bool) {
	if f.reportedLately(now) {
		return latest, false
	}
	if w, ok := f.refusal(now); ok && now.Sub(w.At) <= warningFor { // before what its agent reports of that
		return w, true
	}
	for _, w := range f.warnings {
		// A phase that is reached again keeps its first time, but every phase follows an answer to DHCP.
		overcome := f.boot.LastSeen.After(w.At) && (w.Phase == fleet.PhaseDHCP || f.boot.Reached(fleet.PhaseAgent))
		phase := w.Phase
		if phase == fleet.PhaseNetwork {
			phase = fleet.PhaseLoader // a machine that fetches something has an address
		}
		for _, e := range f.boot.Phases {
			overcome = overcome || e.Phase.Order() >= phase.Order() && e.At.After(w.At)
		}
		if !overcome && now.Sub(w.At) <= switchedOffAfter && w.At.After(latest.At) {
			latest, found = w, true
		}
	}
	return latest, found
}

// placeholders have the values of the words in capitals in reasons.
type placeholders struct {
	state       fleet.State
	controllers []fleet.Controller
	addresses   map[string]fleet.Addresses // by the controller's id
}

// fill returns the pattern of a reason about a node that boots by the interface with that MAC.
func (p placeholders) fill(reason string, node fleet.Node, mac fleet.MAC) string {
	var network fleet.Network
	if i, ok := node.Interface(mac); ok {
		network, _ = p.state.NetworkOfInterface(i)
	}
	if n, err := p.state.Resolve(node.Name); err == nil && n.BMC.Console != nil && *n.BMC.Console {
		reason = strings.Replace(reason, "see the console of NODE", "see samara console NODE --log", 1)
	}
	if network.IsIPv6() {
		reason = strings.Replace(reason, "or has no link;", "has no link, or does not use UEFI with IPv6;", 1)
	}
	ports := fleet.DefaultPorts
	var addresses []string
	for _, c := range p.controllers {
		ports = c.Ports
		if at, ok := p.addresses[c.ID].Reach(c, network); ok || network.Name == "" {
			addresses = append(addresses, at.Address.String())
		}
	}
	return strings.NewReplacer("NODE", Names, "CONTROLLERS", strings.Join(addresses, ", "),
		"BOOT", fmt.Sprint(ports.Boot), "CONTROL", fmt.Sprint(ports.Control),
		"SWARM", fmt.Sprint(ports.Swarm)).Replace(reason)
}
