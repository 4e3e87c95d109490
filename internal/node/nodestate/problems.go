package nodestate

import (
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/switchport"
	"github.com/samara-hpc/samara/internal/disk/wipestatus"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/node/inventory"
)

// A Cause is a kind of Condition.
type Cause int

// The causes, each with the code of the problem that it raises. Package problem has the severities and the fixes.
const (
	Failing       Cause = iota + 1 // node-failing: the state StateFailing
	Refused                        // node-failing: controllers refuse the reports of its running machine
	Stuck                          // node-stuck: the state StateStuck
	Quarantined                    // node-quarantined: the state StateQuarantined
	Lost                           // node-silent: DownDead
	LostTogether                   // nodes-down: DownDead or DownPanic, at the same time as many other nodes
	Panicked                       // node-panicked: DownPanic
	Flapping                       // node-flapping: it reboots again and again without an order
	Degraded                       // node-degraded: a fleet.Fault
	Drifted                        // node-drifted: files of overlays have changed; the reason is their paths
	NoImage                        // image-missing: what it is to boot does not exist
	WrongMAC                       // wrong-mac: it was never seen, and an unknown machine asks in its place
	WrongAnswer                    // dhcp-conflict: another DHCP server answers it, or fails to
	UserPorts                      // user-ports: users may use the ports that identify its agent
	StaleFiles                     // files-stale: new files of overlays cannot be applied
	SwarmBlocked                   // swarm-blocked: it received nothing from the swarm
	OldAgent                       // agent-outdated: its agent does not know some of its settings
	DiskFallback                   // disk-fallback: it runs in RAM, although its root mode is disk
	WipeFailed                     // wipe-failed: a disk could not be erased
	WipeSkipped                    // wipe-failed: it has booted without erasing its disks
	BMCFailed                      // bmc-failed: it cannot configure its BMC
	NewMachine                     // new-machine: an unknown machine asks to boot from its switch port
	WrongPort                      // wrong-port: it has booted at the switch port of another node
	NotAdmitted                    // attestation-failed: a machine fails the attestation that the node requires
	NotAttested                    // attestation-failed: it runs, and has not passed an attestation
	NewFirmware                    // firmware-changed: its TPM has measured other firmware than was accepted
	SecureBootOff                  // secure-boot-off: it runs without Secure Boot, although it has the setting

	FirmwareMismatch  // baseline-mismatch: its machine lacks firmware of its baseline
	BIOSMismatch      // baseline-mismatch: its machine lacks BIOS settings of its baseline
	BaselineUnchecked // baseline-unchecked: it is ready, and a part of its baseline cannot be compared
	BIOSPending       // bios-pending: its next boot applies BIOS settings that no rollout is writing

	NeedsReboot // hardware-fault: a reboot may cure it
	NeedsPerson // hardware-fault
	LinkFailing // hardware-fault, or nothing yet: the leader has not stored it as a fault of its node
	FabricDown  // fabric-failing: many nodes have LinkFailing
)

// A Condition is one thing that is wrong with one node.
type Condition struct {
	Node  string
	Cause Cause
	Since time.Time // zero if the observations do not show it
	Reason
}

// Names stands for the names of nodes in a Reason's pattern.
const Names = "{nodes}"

// A Reason describes a condition. The zero value is none.
type Reason struct {
	Text    string // about its node
	Pattern string // the same for all nodes with that reason, with Names in place of the name
}

// OwnReason returns the reason of a node that follows from a pattern.
func OwnReason(node, pattern string) Reason {
	return Reason{strings.ReplaceAll(pattern, Names, node), pattern}
}

// QuotedReason returns a text that was written elsewhere, such as by an agent, as a reason of a node. Such texts have
// the name and the addresses of their node in them, which the pattern leaves out.
func QuotedReason(n fleet.Node, text string) Reason {
	if text == "" {
		return Reason{}
	}
	pattern := replaceWord(text, n.Name, Names)
	for _, i := range n.Interfaces {
		pattern = replaceWord(replaceWord(pattern, i.MAC.String(), "MAC"), i.IP.String(), "ADDRESS")
		pattern = replaceWord(pattern, i.IP6.String(), "ADDRESS")
	}
	return Reason{text, pattern}
}

// warningsOf returns what is wrong with a node that boots or runs all the same: with its address, with the swarm, or
// with the other server that boots it.
func (f nodeObservation) warningsOf(now time.Time) (all []Condition) {
	add := func(cause Cause, since time.Time, r Reason) {
		all = append(all, Condition{f.node.Name, cause, since, r})
	}
	own := func(cause Cause, pattern string) { add(cause, time.Time{}, OwnReason(f.node.Name, pattern)) }
	obstacle, _ := f.blockingWarning(now)
	for _, w := range f.warnings {
		matters := w.Phase == fleet.PhaseNetwork && w != obstacle
		if f.external && !f.reportedLately(now) {
			matters = w.Phase == fleet.PhaseDHCP
		}
		if matters && now.Sub(w.At) <= warningFor {
			add(WrongAnswer, w.First, QuotedReason(f.node, w.Reason))
		}
	}
	switchPort := switchport.OfBoot(f.boot)
	if owners := switchport.Owners(f.placeholders.state, f.node, switchPort); len(owners) > 0 {
		own(WrongPort, fmt.Sprintf("%s has booted at %s, the switch port of %s", Names, switchPort, fleet.NodeRange(owners)))
	}
	if port := f.boot.UserPorts; port > 0 {
		own(UserPorts, fmt.Sprintf("any user of the node may use ports from %d on, and so get the node's certificate; "+
			"set net.ipv4.ip_unprivileged_port_start = %d in the image (sysctl.d)", port, fleet.FirstUserPort))
	}
	if reason := f.boot.Files.Failure; reason != "" && f.reportedLately(now) {
		text := fmt.Sprintf("it keeps the files that it has, since new ones fail: %s; see samara overlay check", reason)
		add(StaleFiles, time.Time{}, QuotedReason(f.node, text))
	}
	if reason := f.boot.Disks.Fallback; reason != "" && f.reportedLately(now) {
		add(DiskFallback, time.Time{}, QuotedReason(f.node, "it runs in RAM, and not from its disk: "+reason))
	}
	if s := f.boot.Swarm; s.FromHTTPS > 0 && s.FromOrigin+s.FromPeers == 0 {
		own(SwarmBlocked, f.placeholders.fill(swarmClosed, f.node, f.boot.MAC))
	}
	if f.reportedLately(now) && f.ignoresHealthPolicy() {
		own(OldAgent, "its agent is of an earlier release, and does not apply on_fault and check_interval")
	}
	if f.reportedLately(now) && f.ignoresBaseline() {
		own(OldAgent, "its agent is of an earlier release, and does not apply on_mismatch")
	}
	switch r := f.boot.BMC; {
	case !f.reportedLately(now):
	case r.State == fleet.BMCFailed && f.writesBMC():
		add(BMCFailed, time.Time{}, QuotedReason(f.node, "it cannot configure its BMC: "+r.Failure))
	case r.State == "" && f.boot.Reached(fleet.PhaseReady) && f.writesBMC():
		own(OldAgent, "its agent is of an earlier release, and does not apply bmc.write")
	case r.State == fleet.BMCVerified && !r.KnowsIPv6 && f.hasBMCInIPv6Network() && f.writesBMC():
		own(OldAgent, "its agent is of an earlier release, and writes no IPv6 address into the BMC")
	}
	return append(all, f.trustConditions(now)...)
}

// writesBMC reports whether the node is to configure its BMC.
func (f nodeObservation) writesBMC() bool {
	state := f.placeholders.state
	n, _ := state.Node(f.node.Name)
	return state.NodeWritesBMC(n)
}

func (f nodeObservation) hasBMCInIPv6Network() bool {
	network, _ := f.placeholders.state.NetworkOf(f.node.BMC.Address)
	return network.IsIPv6()
}

// ignoresHealthPolicy reports whether a node has settings for its health that its agent does not know.
func (f nodeObservation) ignoresHealthPolicy() bool {
	return !f.boot.Health.Compared && f.boot.Reached(fleet.PhaseReady) && f.healthPolicy() != fleet.HealthPolicy{}
}

// ignoresBaseline reports whether a node is to be quarantined by its baseline, and its agent cannot do that.
func (f nodeObservation) ignoresBaseline() bool {
	return f.boot.Health.Parts == "" && f.boot.Reached(fleet.PhaseReady) && f.healthPolicy().Baseline
}

func (f nodeObservation) healthPolicy() fleet.HealthPolicy {
	state := f.placeholders.state
	n, _ := state.Node(f.node.Name)
	return state.HealthPolicyOf(n)
}

// drainFailure returns why the drain command of a quarantined node does not keep jobs away, or "".
func (f nodeObservation) drainFailure() string {
	if strings.HasPrefix(f.boot.Failure, "drain: ") { // as all agents report it
		return f.boot.Failure
	}
	state := f.placeholders.state
	n, _ := state.Node(f.node.Name)
	if state.DrainingOf(n).Drain != "" && f.healthPolicy().Drain == "" && !f.boot.Health.ByDefault {
		return "a quarantine runs the drain command only with the setting on_fault or check_interval: " +
			"samara node set " + n.Name + " --on-fault quarantine"
	}
	return ""
}

// baselineConditions returns what is wrong with the firmware and the BIOS settings of a node, unless a rollout is about
// to change them.
func (f nodeObservation) baselineConditions(a *inventory.Assessment, now time.Time) (all []Condition) {
	name := f.node.Name
	add := func(cause Cause, text string) {
		all = append(all, Condition{name, cause, time.Time{}, QuotedReason(f.node, text)})
	}
	if a.Updating[name] {
		return nil
	}
	switch differences := a.Differences[name]; differences.Status() {
	case inventory.Differs:
		byCause := map[Cause]inventory.Differences{}
		for _, d := range differences.Known() {
			cause := FirmwareMismatch
			if d.Setting == inventory.SettingBIOS {
				cause = BIOSMismatch
			}
			byCause[cause] = append(byCause[cause], d)
		}
		for cause, some := range byCause {
			add(cause, some.String())
		}
	case inventory.Unchecked:
		if f.boot.IsReady(now) {
			add(BaselineUnchecked, differences.String())
		}
	}
	if pending := a.Pending[name]; len(pending) > 0 {
		add(BIOSPending, "the next boot by the firmware applies BIOS settings: "+inventory.DescribePending(pending))
	}
	return all
}

// faults returns what a running node lacks, with the faults of hardware that are only reported.
func (f nodeObservation) faults(now time.Time) []fleet.Fault {
	if !f.reportedLately(now) {
		return nil
	}
	isRecorded := func(notice fleet.Fault) bool { return !notice.Hardware.Class.IsFault() }
	return append(slices.Clip(f.boot.Faults), slices.DeleteFunc(slices.Clone(f.boot.Notices), isRecorded)...)
}

// conditions returns all that is wrong with a node that has the diagnosis d.
func (o Observations) conditions(f nodeObservation, d diagnosis, l Liveness) (all []Condition) {
	name := f.node.Name
	add := func(cause Cause, since time.Time, r Reason) { all = append(all, Condition{name, cause, since, r}) }
	missing := o.missing[name]
	if missing != "" {
		add(NoImage, time.Time{}, QuotedReason(f.node, missing))
	}
	if w, ok := f.placeholders.state.Wipe(name); ok {
		switch s := wipestatus.StatusOf(w, f.boot); s.State {
		case wipestatus.Failed:
			add(WipeFailed, s.Result.At, QuotedReason(f.node, "wipe failed: "+s.Reason))
		case wipestatus.Postponed:
			add(WipeSkipped, time.Time{}, QuotedReason(f.node, "wipe postponed: "+s.Reason))
		}
	}
	if m, ok := o.newMachines[name]; ok {
		add(NewMachine, m.First, Reason{m.Note, m.Note})
	}
	all = append(all, f.livenessConditions(d, l)...)
	obstacle, _ := f.blockingWarning(o.now)
	switch m, mistaken := o.wrongMACs[name]; {
	case d.state == StateSilent:
		return all
	case d.state == StateFailing && obstacle.Phase == fleet.PhasePower:
		add(Refused, d.since, d.reason)
	case d.state == StateFailing && obstacle.Attestation.Result != "":
		add(NotAdmitted, d.since, d.reason)
	case d.state == StateUnseen && mistaken:
		add(WrongMAC, m.machine.First, QuotedReason(f.node, m.reason(name)))
	case d.state == StateFailing && d.reason.Text != missing:
		add(Failing, d.since, d.reason)
	case d.state == StateStuck:
		add(Stuck, d.since, d.reason)
	case d.state == StateQuarantined:
		add(Quarantined, d.since, d.reason)
	}
	for _, fault := range f.faults(o.now) {
		all = append(all, f.conditionOf(fault))
	}
	if files := o.drift(name); files != "" {
		add(Drifted, time.Time{}, Reason{files, files})
	}
	return append(all, f.warningsOf(o.now)...)
}

// A Summary is what a status has about nodes.
type Summary struct {
	States     map[string]int // how many are in each state
	Labels     map[string]int // how many have each Brief.Label
	Silent     []string
	Degraded   []string // those that run and have a fault
	Outdated   []string // those that must boot to get their new image version or new files
	Conditions map[Cause][]Condition
	Unclear    int // machines that may be nodes with a wrong MAC address

	// Unobserved are the nodes that have died, that have sent nothing since a reboot or a power-on, or that this
	// controller cannot see. Nothing shows that a problem of theirs has ended.
	Unobserved map[string]bool
	Overdue    int // nodes that count as running although their report is overdue: they may be found dead soon

	// Restarted are the nodes that were dead or stuck when somebody switched them on or reset them, and that have sent
	// nothing since. Conditions has nothing of that, so they do not count for repairs.
	Restarted map[string]bool
	lasting   map[Cause][]Condition // Conditions with those of the restarted nodes; nil if there are none

	ProbesBlocked []string // see Liveness

	Services map[string]map[string]int // by label, how many have each Liveness.Service

	SecureBoot map[fleet.ImageRef][]string // those with that setting, by the image version that they boot next

	RebootPending PendingReboots

	ByImages map[Images][]string // those that run; empty unless the cluster has the setting outdated_after

	OffBaseline map[string]bool // the nodes that are quarantined because they differ from their baselines
	Defective   map[string]bool // the nodes that a fault of hardware keeps in quarantine until a person acts
	ByDefault   map[string]bool // the nodes that controllers have chosen to quarantine for their faults

	// ToDrain are the nodes that were quarantined after they got ready, each with why its drain command fails, if it does.
	ToDrain map[string]Reason

	Offers map[string]Offer // of the nodes with a failed attestation, a new machine or a wrong MAC address
}

// An Offer is what a machine has shown for a node, and what a person may accept.
type Offer struct {
	Unaccepted Unaccepted

	MAC       fleet.MAC // of an unknown machine that may be the node
	Interface string    // that would get it; "" without such a machine
}

// An Unaccepted is what differs from the enrolled TPM of a node. The zero value is nothing.
type Unaccepted int

// The values of Unaccepted.
const (
	OtherTPM Unaccepted = iota + 1
	OtherFirmware
)

func (o Observations) offerFor(f nodeObservation) (offer Offer) {
	t := f.trust(o.now)
	if _, found, _ := t.NewTPM(); found { // after an error, none may be accepted
		offer.Unaccepted = OtherTPM
	} else if _, found := t.NewFirmware(); found {
		offer.Unaccepted = OtherFirmware
	}
	if m, found := o.newMachines[f.node.Name]; found {
		offer.MAC, offer.Interface = m.MAC, switchport.Find(o.state, m).Interface.Name
	} else if m, found := o.wrongMACs[f.node.Name]; found {
		offer.MAC, offer.Interface = m.machine.MAC, m.iface.Name
	}
	return offer
}

// Images are the image versions that a node runs, and boots next.
type Images struct{ Running, Next fleet.ImageRef }

// Sum summarizes nodes.
func (o Observations) Sum(nodes iter.Seq[fleet.Node]) Summary {
	s := Summary{
		States:     map[string]int{},
		Labels:     map[string]int{},
		Services:   map[string]map[string]int{},
		Unobserved: map[string]bool{},
		Silent:     []string{},
		Degraded:   []string{},
		Outdated:   []string{},
		Conditions: map[Cause][]Condition{},
		Unclear:    o.unclear,
		SecureBoot: map[fleet.ImageRef][]string{},
		ByImages:   map[Images][]string{},
	}
	s.OffBaseline, s.ToDrain, s.Offers = map[string]bool{}, map[string]Reason{}, map[string]Offer{}
	baselines, limitsAge := o.inventory.Assess(), o.state.Limits().OutdatedAfter != ""
	var restarted []restart
	s.Defective, s.ByDefault = map[string]bool{}, map[string]bool{}
	withPorts := 0
	for n := range nodes {
		f := o.ofNode(n)
		d := f.diagnose(o.now)
		l := f.liveness(d, o.now)
		s.States[d.state]++
		label := l.label(d.state)
		s.Labels[label]++
		if l.Service != "" {
			memo.Get(s.Services, label, func() map[string]int { return map[string]int{} })[l.Service]++
		}
		// Nothing about such a node needs attention. A firmware update that takes too long pauses its rollout.
		if l.InMaintenance || l.UpdatingFirmware {
			continue
		}
		if l.ProbesBlocked {
			s.ProbesBlocked = append(s.ProbesBlocked, n.Name)
		}
		if l.Down != DownOff && (l.Down != "" || l.Unconfirmed || f.boot.Progress().Phase == fleet.PhasePower) {
			s.Unobserved[n.Name] = true
		} else if l.Down == "" && f.boot.AnswersProbes && f.reportedLately(o.now) &&
			o.now.Sub(f.boot.LastSeen) > fleet.MaxReportGap {
			s.Overdue++
		}
		if r, found := f.restartOf(d); found {
			restarted = append(restarted, r)
		}
		if d.state == StateSilent {
			s.Silent = append(s.Silent, n.Name)
		}
		if len(f.faults(o.now)) > 0 {
			s.Degraded = append(s.Degraded, n.Name)
		}
		if f.boot.Health.RDMAPorts > 0 && IsAlive(f.boot, o.now) {
			withPorts++
		}
		if f.isDefective() {
			s.Defective[n.Name] = true
		}
		if o.outdated(n.Name) {
			s.Outdated = append(s.Outdated, n.Name)
		}
		if images := (Images{Running(f.boot, o.now), o.next[n.Name]}); limitsAge && !images.Running.IsZero() {
			s.ByImages[images] = append(s.ByImages[images], n.Name)
		}
		s.RebootPending.add(n.Name, o.rebootPending(n.Name))
		if next, boots := o.next[n.Name]; boots && o.secureBoot[n.Name] {
			s.SecureBoot[next] = append(s.SecureBoot[next], n.Name)
		}
		if d.state == StateQuarantined && f.boot.Health.Mismatch {
			s.OffBaseline[n.Name] = true
		}
		if d.state == StateQuarantined && f.boot.Health.ByDefault {
			s.ByDefault[n.Name] = true
		}
		if d.state == StateQuarantined && f.boot.Reached(fleet.PhaseReady) {
			s.ToDrain[n.Name] = QuotedReason(f.node, f.drainFailure())
		}
		for _, c := range append(o.conditions(f, d, l), f.baselineConditions(baselines, o.now)...) {
			s.Conditions[c.Cause] = append(s.Conditions[c.Cause], c)
			if slices.Contains([]Cause{NotAdmitted, NotAttested, NewMachine, WrongMAC}, c.Cause) {
				s.Offers[n.Name] = o.offerFor(f)
			}
		}
	}
	o.groupLinks(s.Conditions, withPorts) // before addRestarts copies the conditions
	o.addRestarts(&s, restarted)
	o.groupDeaths(s.Conditions)
	return s
}

// groupDeaths adds the conditions LostTogether. Panics have other causes than silent deaths, and keep their own
// problem, which has the kernel's reason.
func (o Observations) groupDeaths(all map[Cause][]Condition) {
	alone, died := o.findMassDeaths(all[Lost])
	if _, panicked := o.findMassDeaths(all[Panicked]); len(died)+len(panicked) > 0 {
		all[Lost], all[LostTogether] = alone, slices.Concat(died, panicked)
	}
}

// replaceWord replaces word in text where it is no part of a longer name or address.
func replaceWord(text, word, by string) string {
	if word == "" {
		return text
	}
	inName := func(s string, at int) bool {
		return at >= 0 && at < len(s) &&
			(s[at] == '-' || s[at] == '_' || '0' <= s[at] && s[at] <= '9' || 'a' <= s[at]|0x20 && s[at]|0x20 <= 'z')
	}
	var b strings.Builder
	for from := 0; ; {
		at := strings.Index(text[from:], word)
		if at < 0 {
			b.WriteString(text[from:])
			return b.String()
		}
		at += from
		end := at + len(word)
		b.WriteString(text[from:at])
		if inName(text, at-1) || inName(text, end) {
			b.WriteString(word)
		} else {
			b.WriteString(by)
		}
		from = end
	}
}

// A Presence is whether a node is up, for the events of nodes that come and go.
type Presence struct {
	State string // StateReady, StateSilent or "booting"
	Since time.Time
	Image fleet.ImageRef // of a node that is ready
	Down  string         // of a node that is silent; see Liveness
}

// Presences yields the presence of nodes by name. It leaves out those in other states: they were never seen, or have
// a Condition that describes them better.
func (o Observations) Presences(nodes iter.Seq[fleet.Node]) iter.Seq2[string, Presence] {
	return func(yield func(string, Presence) bool) {
		for n := range nodes {
			f := o.ofNode(n)
			d := f.diagnose(o.now)
			p := Presence{State: d.state, Since: d.since}
			switch {
			case f.boot.Unconfirmed:
				continue
			case d.state == StateReady:
				p.Image = o.latest[n.Name].Image
			case fleet.Phase(d.state).Order() >= 0:
				p.State = "booting"
			case d.state == StateSilent:
				p.Down = f.liveness(d, o.now).Down
			default:
				continue
			}
			if !yield(n.Name, p) {
				return
			}
		}
	}
}
