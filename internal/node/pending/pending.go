// Package pending finds the reasons why a running node needs a reboot: the settings that only a boot applies, and that
// have changed since it booted. It does no I/O.
//
// When a node enrolls, the controller hashes these settings and puts the digest into the node's certificate. So every
// controller learns it from each report, whatever the release of the agent and however long the node runs. A reboot is
// pending while the present settings have another digest. For a boot that an earlier release has enrolled, the digest
// is computed from the history.
package pending

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/samara-hpc/samara/fleet"
)

// The reasons that have rules of their own. Any other is the name of a setting, such as "interfaces".
const (
	Image          = "image"           // the node boots another image version next
	systemOverlays = "system_overlays" // their list, or the files that they give the node
	kernelVersion  = "kernel_version"
	kernelArgs     = "kernel_args"
	checks         = "checks"
	attestation    = "attestation"
	bmcPassword    = "bmc.password"

	name           = "name"            // the node was renamed
	network        = "network"         // subnet, gateway, name servers or domain of the network with its own address
	dnsServe       = "dns.serve"       // of the cluster
	authorizedKeys = "authorized_keys" // of the cluster
)

// AllReasons returns the reasons that a node can have, sorted.
func AllReasons() []string {
	all := []string{name, network, dnsServe, authorizedKeys}
	for _, f := range fleet.Fields() {
		if reason := reasonOf(f); reason != "" {
			all = append(all, reason)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Reasons returns why the running boot b of a resolved node differs from t, sorted. Whether the files of its system
// overlays differ is taken from its last report, which knows only the configuration that the node gets now.
func (t Target) Reasons(n fleet.Node, b fleet.Boot) []string {
	return t.reasons(n, b, bootedWith(t.State, n.Name, b))
}

func (t Target) reasons(n fleet.Node, b fleet.Boot, booted fleet.SettingsDigest) []string {
	n = t.node(n)
	next := t.digests(n)
	var reasons []string
	if was, ok := parse(booted); ok {
		reasons = differences(was, next)
	}
	if b.Health.Checks != "" { // a node that fails its health checks gets new ones without a reboot
		isCheck := func(reason string) bool { return reason == checks || reason == "check_timeout" || reason == "hardware" }
		if b.Health.Checks == n.HealthChecks().ID() {
			reasons = slices.DeleteFunc(reasons, isCheck)
		} else if !slices.ContainsFunc(reasons, isCheck) {
			reasons = append(reasons, checks)
		}
	}
	if b.Image != t.Image { // which brings its own kernels
		reasons = append(slices.DeleteFunc(reasons, func(reason string) bool { return reason == kernelVersion }), Image)
	}
	if b.Files.Needs == fleet.NeedsReboot {
		reasons = append(reasons, systemOverlays)
	}
	if cmp.Or(b.EnrolledAs, n.Name) != n.Name {
		reasons = append(reasons, name)
	}
	slices.Sort(reasons)
	return slices.Compact(reasons)
}

// Revision returns the revision of the configuration that a node has booted with, as far as its files show that.
func Revision(state fleet.State, node string, b fleet.Boot) fleet.Revision {
	return cmp.Or(b.Files.System.Revision, state.HeldAt(node), state.LastChange())
}

// bootedWith returns the digest of a boot. If its certificate has none, it is that of the configuration at the boot's
// Revision, or of the oldest one in the history. It is "" if the node is not in that configuration.
func bootedWith(state fleet.State, node string, b fleet.Boot) fleet.SettingsDigest {
	if _, ok := parse(b.Settings); ok {
		return b.Settings
	}
	enrolledAs := cmp.Or(b.EnrolledAs, node)
	then := state.NodeAt(Revision(state, node, b), enrolledAs)
	n, err := then.Resolve(enrolledAs)
	if err != nil {
		return ""
	}
	return Target{then, then, b.Image}.Digest(n, nil, "")
}

// A Cache keeps the reasons of each node until something changes that they depend on, so that a list of thousands of
// nodes costs a lookup for each. It is for the states of one replica, not for those of dry runs. The zero value is
// ready, and it is safe for concurrent use.
type Cache struct {
	mu      sync.Mutex
	change  fleet.Revision // State.LastChange of the state that resolve is of
	shared  fleet.Revision // in that state, only nodes have changed after this revision
	resolve func(string) (fleet.Node, bool)
	nodes   map[string]entry
}

type entry struct {
	input
	booted  fleet.SettingsDigest // kept for as long as the boot, since the history may forget it
	reasons []string
}

// An input is all that the reasons of a node depend on.
type input struct {
	boot         bootKey
	shared, node fleet.Revision
	held         fleet.Revision
	next         fleet.ImageRef
	checks       string
	files        fleet.Needs
}

// A bootKey is all that bootedWith depends on.
type bootKey struct {
	id, enrolledAs string
	settings       fleet.SettingsDigest
	image          fleet.ImageRef
	revision       fleet.Revision
}

// Reasons is Target.Reasons for the next boot of a node, which is of the image version next. The caller must not modify
// the result.
func (c *Cache) Reasons(state fleet.State, node string, b fleet.Boot, next fleet.ImageRef) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.follow(state)
	own, _ := state.Node(node)
	revision := min(Revision(state, node, b), state.LastChange()) // this replica may lag
	in := input{
		boot:   bootKey{b.ID, b.EnrolledAs, b.Settings, b.Image, revision},
		shared: c.shared,
		node:   own.Revision,
		held:   state.HeldAt(node),
		next:   next,
		checks: b.Health.Checks,
		files:  b.Files.Needs,
	}
	e, known := c.nodes[node]
	if known && e.input == in {
		return e.reasons
	}
	if !known || e.boot != in.boot {
		e.booted = bootedWith(state, node, b)
	}
	n, _ := c.resolve(node)
	e.input, e.reasons = in, Target{state, state.For(node), next}.reasons(n, b, e.booted)
	c.nodes[node] = e
	return e.reasons
}

// Restores reports whether a change restores the settings of the running boot b, which differed before. The state
// after it may be that of a dry run.
func (c *Cache) Restores(before, after fleet.State, node string, b fleet.Boot) bool {
	isSetting := func(reason string) bool { return reason != systemOverlays || b.Files.Needs != fleet.NeedsReboot }
	next := func(state fleet.State) (fleet.Node, fleet.ImageRef) {
		n, _ := state.Resolve(node)
		image, version, _ := state.BootVersion(state.WithArchOf(n, b.Image)) // none differs from any that runs
		return n, fleet.ImageRef{Name: image, Version: version.Number}
	}
	if _, image := next(before); !slices.ContainsFunc(c.Reasons(before, node, b, image), isSetting) {
		return false
	}
	n, image := next(after)
	b.Files.Needs = fleet.NeedsNothing // it is about the state before
	return len(Target{after, after.For(node), image}.reasons(n, b, bootedWith(before, node, b))) == 0
}

// follow makes c.resolve and c.shared those of a state, and forgets deleted nodes once there are many.
func (c *Cache) follow(state fleet.State) {
	if c.nodes == nil {
		c.nodes = map[string]entry{}
	} else if c.change == state.LastChange() {
		return
	}
	if !onlyNodesChanged(state, c.change) {
		c.shared = state.LastChange()
	}
	c.change, c.resolve = state.LastChange(), state.Resolver()
	if len(c.nodes) > 2*state.CountNodes() {
		maps.DeleteFunc(c.nodes, func(node string, _ entry) bool {
			_, exists := state.Node(node)
			return !exists
		})
	}
}

// onlyNodesChanged reports whether the history shows that nothing but nodes has changed since the change at a revision.
func onlyNodesChanged(state fleet.State, since fleet.Revision) bool {
	isShared := func(c fleet.Change) bool { return c.Kind != fleet.ObjectNode }
	for r := range state.Records() {
		if r.Revision <= since {
			return r.Revision == since
		}
		if r.Operation != nil && r.Operation.Kind != fleet.ObjectNode || slices.ContainsFunc(r.Changed, isShared) {
			return false
		}
	}
	return false
}
