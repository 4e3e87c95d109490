// Package nodestate joins nodes with what controllers observed of them: the state that each is in, why its boot makes
// no progress, and which image it runs and boots next. It does no I/O.
package nodestate

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/pending"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// States of a node, beside the last fleet.Phase that its boot reached.
const (
	StateUnseen  = "unseen"  // no controller has ever seen it
	StateFailing = "failing" // a step of its boot fails and is being retried, or a controller does not serve it
	StateStuck   = "stuck"   // its boot has made no progress for longer than a slow machine needs
	StateSilent  = "silent"  // it does not run, as far as controllers know; NodeView.Down has the cause
	StateReady   = string(fleet.PhaseReady)

	StateQuarantined = "quarantined" // it is up and fails a health check: jobs must not run there

	StateExternal = "external" // it is not booted from here (fleet.State.Netboots), and runs no image of this cluster
)

// States returns the states that a NodeView can have.
func States() []string {
	states := []string{StateUnseen, StateFailing, StateQuarantined, StateStuck, StateSilent, StateExternal}
	for _, p := range fleet.Phases() {
		states = append(states, string(p))
	}
	return states
}

// A NodeView is a node without secrets, with or without the fields of its profiles, and its state.
type NodeView struct {
	fleet.Node
	Secrets       []string  `json:"secrets,omitempty"` // the paths of the fields that have a value and are not shown
	State         string    `json:"state"`             // unseen, failing, quarantined, stuck, silent, external, or a fleet.Phase
	Since         time.Time `json:"since,omitzero"`    // when it got into that state, by this controller's clock
	Failure       string    `json:"failure,omitempty"` // why it is failing, quarantined or stuck, or was never seen, and what to do
	SeedingPaused string    `json:"paused,omitempty"`  // why it does not seed its image now; "" while it does
	SeedingEnded  bool      `json:"ended,omitempty"`   // it has stopped seeding, as seed_after_boot says

	Liveness
	Maintenance *fleet.Maintenance `json:"maintenance,omitempty"`

	scheduler.JobList // while it is draining, or has missed the deadline of its maintenance

	Running fleet.ImageRef `json:"running,omitzero"` // the image version that it runs or is booting; none if its agent does not report
	Next    fleet.ImageRef `json:"next,omitzero"`    // the image version that it boots next; none if it cannot boot

	HeldAt fleet.Revision      `json:"held_at,omitempty"` // the revision of the configuration that it gets; none: the latest
	Files  fleet.OverlayStatus `json:"files,omitzero"`    // which files of overlays it has; none if its agent does not report
	Found  fleet.Hardware      `json:"found,omitzero"`    // the hardware of its machine when it last booted

	RebootPending []string `json:"reboot_pending,omitempty"` // what has changed since it booted, such as kernel_args

	RunningRoot fleet.RootMode `json:"running_root,omitempty"` // its root mode now, if its agent reports that
	Stored      []string       `json:"stored,omitempty"`       // settings that are not applied; lists do not have them

	OwnAddress netip.Addr `json:"own_address,omitzero"` // what its name stands for, unless that is its only ip

	Degraded []fleet.Fault `json:"degraded,omitempty"` // what a running node should have and lacks; it may be ready

	RunningSecureBoot fleet.SecureBootState `json:"running_secure_boot,omitempty"` // as its agent reports it
	Attested          string                `json:"attested,omitempty"`            // Trust.State, unless that is off

	Warnings []string `json:"warnings,omitempty"` // problems of a node that runs, and what to do

	// The last lines of its serial console, if the node is failing, stuck or silent, and of its kernel before the present boot, if that
	// crashed. Lists do not have them.
	Console []string `json:"console,omitempty"`
	Crash   []string `json:"crash,omitempty"`
}

// A Source is what was observed at one time.
type Source struct {
	Now       time.Time
	Latest    map[string]fleet.Boot      // the present boot of each node that was seen, by name
	Warnings  map[string][]fleet.Warning // by the node's name
	Unknown   []fleet.UnknownMachine
	Ran       fleet.LastImages
	Addresses map[string]fleet.Addresses // where nodes reach each controller, by its id
	Pending   *pending.Cache             // nil leaves pending reboots out, for callers that do not show them
	Inventory *inventory.Store           // nil leaves baselines out
	Jobs      scheduler.NodeJobs
}

// Observations join nodes with a snapshot of what was observed of them.
type Observations struct {
	Roster

	// FabricFails makes Sum count the new faults of links as those of the fabric, however few nodes it gets.
	FabricFails bool

	now          time.Time
	latest       map[string]fleet.Boot
	ran          fleet.LastImages
	warnings     map[string][]fleet.Warning
	wrongMACs    map[string]wrongMAC
	newMachines  map[string]fleet.UnknownMachine
	next         map[string]fleet.ImageRef // the image version that each node boots next, by name
	missing      map[string]string         // why nodes cannot boot that lack their image, by name
	unclear      int                       // machines that may be nodes with a wrong MAC address
	placeholders placeholders
	pending      *pending.Cache
	inventory    *inventory.Store
	jobs         scheduler.NodeJobs
}

// New returns the observations for the nodes of a roster.
func New(r Roster, from Source) Observations {
	cluster, _ := r.state.Cluster()
	o := Observations{
		Roster:       r,
		now:          from.Now,
		latest:       from.Latest,
		ran:          from.Ran,
		warnings:     from.Warnings,
		placeholders: placeholders{r.state, cluster.Controllers, from.Addresses},
		pending:      from.Pending,
		inventory:    from.Inventory,
		jobs:         from.Jobs,
	}
	o.next, o.missing = r.nextImages(from.Ran)
	o.wrongMACs, o.unclear = findWrongMACs(r.state, o.seen, from.Unknown, from.Now)
	o.newMachines = findNewMachines(from.Unknown, from.Now)
	return o
}

// Latest returns the boots that the observations were made from. Callers must not change them.
func (o Observations) Latest() map[string]fleet.Boot { return o.latest }

// seen reports whether the node is known to have its right MAC address, or is not expected to boot from here.
func (o Observations) seen(node string) bool {
	return o.latest[node].Node != "" || len(o.warnings[node]) > 0 || o.external[node]
}

// stateDiscovering is the state in selections of a node that waits for an unknown machine.
const stateDiscovering = "discovering"

// Words returns all words that tables show for the state of a node. Selections take each of them, as in &state=dead.
func Words() []string {
	// Labels has ServiceOff.
	services := []string{ServiceWaiting, ServiceDraining, ServiceDrained}
	return slices.Concat(slices.Insert(States(), 1, stateDiscovering), Labels(), services)
}

// Observed implements selection.Observer.
func (o Observations) Observed(field, value string) (func(node string) bool, error) {
	if has, err := o.inventory.Observed(field, value); has != nil || err != nil {
		return has, err
	}
	switch field {
	case "down":
		return o.downAs(value)
	case "outdated", "drifted", "degraded", "flapping":
		if value != "true" && value != "false" {
			return nil, fmt.Errorf("%w condition %s=%.40q: want true or false", fleet.ErrInvalid, field, value)
		}
		is := map[string]func(string) bool{
			"outdated": o.outdated,
			"flapping": func(node string) bool { return o.latest[node].UnorderedReboots >= flappingReboots },
			"drifted":  func(node string) bool { return o.drift(node) != "" },
			"degraded": func(node string) bool { return len(o.ofNode(fleet.Node{Name: node}).faults(o.now)) > 0 },
		}[field]
		return func(node string) bool { return is(node) == (value == "true") }, nil
	case "arch":
		resolve := o.state.Resolver()
		return func(node string) bool {
			n, _ := resolve(node)
			return ArchOf(o.state, n, o.ran) == value
		}, fleet.CheckArch(value)
	case "reboot_pending":
		return o.rebootPendingAs(value)
	case "attested":
		return o.attestedAs(value)
	case "state":
		states := Words()
		if !slices.Contains(states, value) {
			return nil, fmt.Errorf("%w state %.40q: want one of %s", fleet.ErrInvalid, value, strings.Join(states, ", "))
		}
		return func(node string) bool {
			n, _ := o.state.Node(node)
			if o.now.Before(n.Discover) {
				return value == stateDiscovering
			}
			f := o.ofNode(n)
			d := f.diagnose(o.now)
			l := f.liveness(d, o.now)
			return d.state == value || l.label(d.state) == value || l.Down == value || l.Service == value
		}, nil
	}
	ref, err := fleet.ParseImageRef(value)
	if err != nil {
		return nil, err
	}
	has := func(node string) bool { return Matches(ref, o.next[node]) }
	if field == "running" {
		has = func(node string) bool { return Matches(ref, Running(o.latest[node], o.now)) }
	}
	if _, _, err := o.state.ImageVersion(ref); err != nil && !slices.ContainsFunc(slices.Collect(maps.Keys(o.latest)), has) {
		return nil, err // else "!=" a mistyped image would be all nodes
	}
	return has, nil
}

// outdated reports whether a running node lacks the image version or files of system overlays that it boots next.
func (o Observations) outdated(node string) bool {
	b := o.latest[node]
	now, next := Running(b, o.now), o.next[node]
	return !now.IsZero() && !next.IsZero() && (now != next || b.Files.Needs == fleet.NeedsReboot)
}

// drift returns the first files of overlays that have changed on a running node, or "".
func (o Observations) drift(node string) string {
	if b := o.latest[node]; !Running(b, o.now).IsZero() {
		return b.Files.Drift
	}
	return ""
}

func (o Observations) ofNode(n fleet.Node) nodeObservation {
	superseded := func(w fleet.Warning) bool { return outdated(o.state, w) }
	warnings := slices.DeleteFunc(slices.Clone(o.warnings[n.Name]), superseded)
	f := nodeObservation{
		n, o.latest[n.Name], warnings, o.external[n.Name], o.local[n.Name], o.placeholders, o.service(n.Name),
	}
	if f.boot.Local { // nothing that is expected of an agent's boot applies to it
		f.local.boot, f.boot = f.boot, fleet.Boot{}
	}
	return f
}

// View returns the view of a node.
func (o Observations) View(n fleet.Node) NodeView {
	f := o.ofNode(n)
	d := f.diagnose(o.now)
	view := NodeView{
		Node:     n.WithoutSecrets(),
		Secrets:  SecretsOf(n.Settings),
		State:    d.state,
		Since:    d.since,
		Failure:  d.reason.Text,
		Liveness: f.liveness(d, o.now),
		Running:  Running(f.boot, o.now),
		Next:     o.next[n.Name],
		Found:    f.boot.Health.Hardware,
		HeldAt:   o.state.HeldAt(n.Name),
		Degraded: f.faults(o.now),
		JobList:  o.jobsOf(f),
	}
	if len(n.BIOS) > 0 { // so that only these nodes are copied to the heap
		shown := view.Node
		view.Secrets = append(view.Secrets, o.inventory.HidePasswords(fleet.Object{Node: &shown})...)
		view.Node = shown
	}
	for _, w := range f.warningsOf(o.now) {
		view.Warnings = append(view.Warnings, w.Text)
	}
	if name := o.state.FlashedBy(n.Name); name != "" {
		view.Warnings = append(view.Warnings, "do not reset it or cut its power: rollout "+name+" is updating its firmware")
	}
	if m, ok := o.newMachines[n.Name]; ok {
		view.Warnings = append(view.Warnings, m.Note)
	}
	if m, ok := o.state.Maintenance(n.Name); ok {
		view.Maintenance = &m
	}
	trust := f.trust(o.now)
	if view.RunningSecureBoot = trust.SecureBoot; trust.State != TrustOff {
		view.Attested = trust.State
	}
	view.OwnAddress, view.RebootPending = o.own[n.Name], o.rebootPending(n.Name)
	if m, ok := o.wrongMACs[n.Name]; ok && d.state == StateUnseen {
		view.Failure = m.reason(n.Name)
	}
	if reason, ok := o.missing[n.Name]; ok && reason != view.Failure {
		view.Warnings = append(view.Warnings, reason)
	}
	if !view.Running.IsZero() {
		view.Files, view.RunningRoot = f.boot.Files, f.boot.Disks.Root
	}
	if d.state != StateSilent {
		view.SeedingPaused, view.SeedingEnded = f.boot.Swarm.Paused, f.boot.Swarm.Ended
	}
	return view
}

// A Brief is the part of a NodeView that a picture of the whole cluster shows. It is comparable.
type Brief struct {
	Liveness
	State    string         `json:"state"`
	Running  fleet.ImageRef `json:"running,omitzero"`
	Degraded bool           `json:"degraded,omitempty"`
	Outdated bool           `json:"outdated,omitempty"` // it must boot to get its new image version or new files

	RebootPending string `json:"reboot_pending,omitempty"` // those of NodeView, separated by ", "
	Jobs          string `json:"jobs,omitempty"`           // those of NodeView, in words
}

// Brief returns the brief of a node.
func (o Observations) Brief(n fleet.Node) Brief {
	f := o.ofNode(n)
	d := f.diagnose(o.now)
	return Brief{
		Liveness: f.liveness(d, o.now),
		State:    d.state,
		Running:  Running(f.boot, o.now),
		Degraded: len(f.faults(o.now)) > 0,
		Outdated: o.outdated(n.Name),

		RebootPending: strings.Join(o.rebootPending(n.Name), ", "),
		Jobs:          o.jobsOf(f).DescribeJobs(),
	}
}

// PasswordPath is the path of the one field that can be written and not read.
const PasswordPath = "bmc.password"

// SecretsOf returns the paths of the secrets that settings hold.
func SecretsOf(s fleet.Settings) []string {
	if len(s.BMC.Password) == 0 {
		return nil
	}
	return []string{PasswordPath}
}
