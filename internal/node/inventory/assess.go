package inventory

import (
	"fmt"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/node/agentreport"
)

// This file compares all machines with their baselines, and decides which of them are quarantined.

// An Assessment is how all machines compare with their baselines. It must not be changed.
type Assessment struct {
	// Differences has an entry for each node with a baseline.
	Differences map[string]Differences
	// Pending has the nodes with BIOS settings that their next boot applies, and those settings.
	Pending map[string]map[string]string
	// Updating has the nodes that an unfinished rollout of BIOS settings or firmware has not finished with.
	Updating map[string]bool

	// mayQuarantine has the nodes that may lose their place in service because they differ. If more than one and more
	// than a tenth of the nodes with a baseline differ from it, then the baseline has changed and not the machines.
	// Those nodes keep running until a rollout or a reboot reaches them. A node whose BMC is about to be read for the
	// first time counts as one that differs, or else the nodes that are read first would seem to be the few.
	mayQuarantine map[string]bool

	revision fleet.Revision
	version  uint64
}

// Assess returns the assessment of the present state and readings. It is computed again only if either has changed.
func (s *Store) Assess() *Assessment {
	if s == nil {
		return &Assessment{}
	}
	s.assessing.Lock()
	defer s.assessing.Unlock()
	state := s.state()
	_, version := s.Changes()
	if a := s.assessed.Load(); a.revision != state.Revision() || a.version != version {
		a = assess(state, s.Machine)
		a.revision, a.version = state.Revision(), version
		s.assessed.Store(a)
	}
	return s.assessed.Load()
}

func assess(state fleet.State, machines Machines) *Assessment {
	a := &Assessment{
		Differences:   map[string]Differences{},
		Pending:       map[string]map[string]string{},
		Updating:      updating(state),
		mayQuarantine: map[string]bool{},
	}
	type comparison struct {
		baseline, failure string
		isReadable        bool
		agent, bmc        *shared[partList]
		settings          *shared[map[string]string]
		registry          *shared[bios.Registry]
	}
	results, resolve := map[comparison]Differences{}, state.Resolver()
	nodes, unread, differing := map[string]int{}, map[string]int{}, map[string][]string{} // by the list of profiles
	for own := range state.Nodes() {
		m := machines(own.Name)
		if len(m.BMC.Pending) > 0 {
			a.Pending[own.Name] = m.BMC.Pending
		}
		if !state.HasBaseline(own) {
			continue
		}
		n, _ := resolve(own.Name)
		profiles := strings.Join(own.Profiles, ",")
		c := comparison{profiles, "", IsReadable(n.BMC), m.Agent.parts, m.BMC.parts, m.BMC.settings, m.BMC.registry}
		if len(own.Firmware)+len(own.BIOS) > 0 {
			c.baseline = "node " + own.Name
		}
		if m.BMC.settings == nil {
			c.failure = m.BMC.Attempt.Failure
		}
		if _, known := results[c]; !known {
			results[c] = m.Check(n)
		}
		a.Differences[n.Name] = results[c]
		nodes[profiles]++
		switch status, last := results[c].Status(), m.BMC.Attempt; {
		case status == Differs:
			differing[profiles] = append(differing[profiles], n.Name)
		case status == Unchecked && c.isReadable && last.Surveyed.IsZero() && !last.Failed:
			unread[profiles]++
		}
	}
	for profiles, names := range differing {
		areFew := len(names)+unread[profiles] <= max(1, nodes[profiles]/10)
		for _, name := range names {
			a.mayQuarantine[name] = areFew && !a.Updating[name]
		}
	}
	return a
}

func updating(state fleet.State) map[string]bool {
	nodes := map[string]bool{}
	for r := range state.Rollouts() {
		if r.Update == nil || r.State.Ended() {
			continue
		}
		for _, node := range slices.Concat(r.Waves...) {
			nodes[node] = !r.Progress[node].Stage.Ended()
		}
	}
	return nodes
}

// AnswerReport asks an agent for parts that the store lacks, and gives it the verdict on its baseline. It follows
// agentreport.Health.
func (s *Store) AnswerReport(x *agentreport.Exchange) {
	node, health := x.Node.Name, x.Report.Health
	x.Answer.WantParts = s.wantsParts(node, health.Parts)
	if !x.Answer.Health.Baseline {
		return
	}
	a := s.assessed.Load()
	// A rollout judges the boots of its nodes itself. It may correct only a part of their differences.
	spared := a.Updating[node] || x.Boot.Reached(fleet.PhaseReady) && !a.mayQuarantine[node]
	if spared && !health.Mismatch {
		return
	}
	n, _ := x.State.Resolve(node)
	m := s.Machine(node)
	awaitsBMC := len(n.BIOS) > 0 && IsReadable(n.BMC) && m.BMC.Attempt.Boot != x.Boot.ID && !m.BMC.Attempt.Rejected
	x.Answer.Baseline.Provisional = awaitsBMC || m.Agent.PartsID != health.Parts
	if known := m.Check(n).Known(); len(known) > 0 {
		x.Answer.Baseline.Failure = fmt.Sprintf("the machine differs from its baseline: %s; correct it, "+
			"or let the node take jobs: samara node set %s --on-mismatch report", known, node)
	}
}

// IsEmpty reports whether no node has a baseline or pending BIOS settings.
func (a *Assessment) IsEmpty() bool { return len(a.Differences)+len(a.Pending) == 0 }

// StatusOf returns how a node compares with its baseline, or "" if it has none.
func (a *Assessment) StatusOf(node string) Status {
	if all, has := a.Differences[node]; has {
		return all.Status()
	}
	return ""
}
