package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/bios"
	"github.com/samara-hpc/samara/internal/lib/jsonhash"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// This file plans the rollouts that give machines the BIOS settings or the firmware of their baselines.

// IsUpdate reports whether q asks for such a rollout.
func (q RolloutRequest) IsUpdate() bool { return q.BIOS || q.Firmware != "" }

// digestOf identifies all that an update changes, for RolloutRequest.Shown.
func digestOf(u *fleet.Update) string { return jsonhash.Of(u, 8) }

// CheckShown returns an error unless the request that starts an update repeats what its dry run has shown.
func (q RolloutRequest) CheckShown(plan fleet.Rollout) error {
	switch {
	case plan.Update == nil || q.Shown == digestOf(plan.Update):
		return nil
	case q.Shown == "":
		return fmt.Errorf("%w rollout: nothing is written that was not shown; send a dry run first, "+
			"and then the request in its description", fleet.ErrInvalid)
	}
	return fmt.Errorf("rollout: %w: the differences have changed since they were shown; run the command again",
		fleet.ErrConflict)
}

// An updatePlanner collects the changes of one request.
type updatePlanner struct {
	planner
	q       RolloutRequest
	setting string          // inventory.SettingBIOS or inventory.SettingFirmware
	only    map[string]bool // q.Only

	changes  []fleet.UpdateChange
	changeAt map[string]int      // changeAt finds the index of a change by its values.
	notes    map[string][]string // notes has the nodes of each warning.
	leftOut  bool                // leftOut is set if the plan lacks a node that differs, or that may differ.
	names    map[string]bool     // names has the entries of the baselines that the request is about.
}

// PlanUpdate returns the rollout for a request that IsUpdate, and warnings about it. The rollout has the nodes that
// differ from their baselines. If none does, it is done and has no waves.
func (c Cluster) PlanUpdate(
	q RolloutRequest, selectNodes func(string) ([]string, error),
) (plan fleet.Rollout, warnings []string, err error) {
	p := &updatePlanner{
		planner: planner{Cluster: c, selectNodes: selectNodes}, q: q, setting: inventory.SettingFirmware,
		changeAt: map[string]int{}, notes: map[string][]string{}, names: map[string]bool{},
	}
	if q.BIOS {
		p.setting = inventory.SettingBIOS
	}
	nodes, err := p.collect()
	if err != nil {
		return plan, nil, err
	}
	for _, note := range slices.Sorted(maps.Keys(p.notes)) {
		warnings = append(warnings, fleet.FoldNames(p.notes[note])+": "+note)
	}
	plan = fleet.Rollout{
		Name:    cmp.Or(q.Name, fmt.Sprintf("%s-%d", p.setting, c.State.Revision())),
		Update:  &fleet.Update{Flash: q.flashCommand(), Changes: p.changes, Rollback: q.Rollback},
		Method:  cmp.Or(q.Method, fleet.MethodReboot),
		Timeout: cmp.Or(q.Timeout, DefaultTimeout),
	}
	if len(nodes) == 0 && p.leftOut {
		return plan, nil, fmt.Errorf("%w rollout: it would have no nodes: %s",
			fleet.ErrInvalid, phrase.List(warnings, maxGroups))
	}
	if len(nodes) == 0 {
		plan.State = fleet.RolloutDone
		return plan, warnings, nil
	}
	if plan.MaxFailures, err = failureBudget(cmp.Or(q.MaxFailures, "0"), len(nodes)); err != nil {
		return plan, nil, err
	}
	plan.Waves, err = p.waves(q, nodes)
	drains := fleet.Rollout{Stages: []fleet.Stage{fleet.StageDrain}}
	return plan, append(warnings, c.operationWarnings(drains, nodes)...), err
}

// collect compares the selected nodes with their baselines, and returns those that the rollout changes.
func (p *updatePlanner) collect() (nodes []string, err error) {
	switch q := p.q; {
	case q.BIOS && q.Firmware != "" || !q.Image.IsZero() || q.Revision != "" || q.Promote:
		return nil, fmt.Errorf("%w rollout: want only one of an image, a revision, BIOS settings and firmware",
			fleet.ErrInvalid)
	case q.BIOS && !p.State.WritesBIOS():
		return nil, fmt.Errorf("%w rollout: this cluster does not write BIOS settings; "+
			"to switch that on: samara cluster set --bios-write on", fleet.ErrInvalid)
	}
	if err := p.q.checkStatuses(); err != nil {
		return nil, err
	}
	selected, err := p.existing(p.selectNodes(p.q.Select))
	if err != nil {
		return nil, err
	}
	p.only = setOf(p.q.Only)
	for n := range nodestate.Resolve(p.State, selected) {
		changes, err := p.add(n)
		if err != nil {
			return nil, err
		}
		if changes {
			nodes = append(nodes, n.Name)
		}
	}
	return nodes, p.checkNames()
}

// wanted returns the part of a resolved node's baseline that the request is about.
func (p *updatePlanner) wanted(n fleet.Node) map[string]string {
	want := n.Firmware
	if p.q.BIOS {
		want = n.BIOS
	}
	if len(p.q.Only) > 0 {
		want = maps.Clone(want)
		maps.DeleteFunc(want, func(name, _ string) bool { return !p.only[name] })
	}
	return want
}

// add compares a resolved node with its baseline, and reports whether the rollout changes it.
func (p *updatePlanner) add(n fleet.Node) (changes bool, err error) {
	note := func(text string) { p.notes[text] = append(p.notes[text], n.Name) }
	m, want := p.Machines.Of(n.Name), p.wanted(n)
	differences := m.CheckFirmware(want)
	if p.q.BIOS {
		differences = m.CheckBIOS(want, inventory.IsReadable(n.BMC))
	}
	change := fleet.UpdateChange{From: map[string]string{}, To: map[string]string{}}
	var unknown inventory.Differences
	for _, d := range differences {
		if d.Unknown != "" {
			unknown = append(unknown, d)
			continue
		}
		if err := m.Registry().Check(d.Name, d.Want); p.q.BIOS && err != nil {
			return false, errByRegistry(n.Name, err)
		}
		change.From[d.Name], change.To[d.Name] = d.Have, d.Want
	}
	for name := range want {
		p.names[name] = true
	}
	if len(unknown) > 0 {
		note(unknown.String())
		p.leftOut = true
	}
	if len(change.To) == 0 {
		return false, nil
	}
	var effects bios.Effects
	if p.q.BIOS {
		if effects, err = m.Registry().EffectsOf(m.Settings(), want); err != nil {
			return false, errByRegistry(n.Name, err)
		}
	}
	for name, value := range effects.Forced { // A person must see these too, and a rollback must restore them.
		change.From[name], change.To[name] = m.Settings()[name], value
	}
	if why := p.obstacleTo(n, m, change); why != "" {
		note("left out; " + why)
		p.leftOut = true
		return false, nil
	}
	if len(effects.Doubtful) > 0 {
		note("the new settings lock " + phrase.List(effects.Doubtful, maxGroups) + " at values that the BMC does not " +
			"name; a locked setting is not written, and the node fails if that setting still differs after the reboot")
	}
	if !p.q.BIOS && m.BMC.Attempt.Withheld {
		note("the BMC does not show the BIOS settings, so the reboot applies any that are pending there, unchecked; " +
			"to see why: samara node hardware NODE")
	}
	key := fmt.Sprintf("%q %q", change.From, change.To)
	if _, known := p.changeAt[key]; !known {
		p.changeAt[key], p.changes = len(p.changes), append(p.changes, change)
	}
	alike := &p.changes[p.changeAt[key]]
	alike.Nodes = append(alike.Nodes, n.Name)
	return true, nil
}

func errByRegistry(node string, err error) error {
	return fmt.Errorf("%w baseline of %s, by the registry of its BMC: %w", fleet.ErrInvalid, node, err)
}

// obstacleTo returns why a resolved node cannot get a change now, or "".
func (p *updatePlanner) obstacleTo(n fleet.Node, m inventory.Machine, change fleet.UpdateChange) string {
	foreign := maps.Clone(m.BMC.Pending)
	maps.DeleteFunc(foreign, func(name, value string) bool { return p.q.BIOS && change.To[name] == value })
	switch b := p.Latest[n.Name]; {
	case n.BootsLocally():
		return bootsOwnDisk
	case p.State.InMaintenance(n.Name):
		return "in maintenance, which must end first"
	case !nodestate.IsUp(b, p.Now):
		return "not running"
	case len(foreign) > 0:
		return "a reboot would also apply other BIOS settings that are pending: " + inventory.DescribePending(foreign)
	case p.q.BIOS:
	case b.Health.Parts == "":
		return "the agent is of an earlier release, and needs a reboot first"
	case b.Health.Flash.Running:
		return "an earlier firmware update is still running"
	}
	return ""
}

// checkNames refuses a request that is about no entry of any baseline.
func (p *updatePlanner) checkNames() error {
	for _, name := range p.q.Only {
		if !p.names[name] {
			return fmt.Errorf("%w name %.80q: the setting %s of these nodes has no such entry; "+
				"samara node hardware NODES --baseline shows what differs", fleet.ErrInvalid, name, p.setting)
		}
	}
	if len(p.names) == 0 {
		return fmt.Errorf("%w rollout: none of these nodes has the setting %s; give their profile a baseline, "+
			"for example with: samara node hardware NODE --save-baseline PROFILE", fleet.ErrInvalid, p.setting)
	}
	return nil
}

// withEachModel returns canaries with one more for each model among some nodes that they lack, in the order of nodes.
func (c Cluster) withEachModel(canaries, nodes []string) []string {
	chosen, models := map[string]bool{}, map[string]bool{}
	healthy := filter(nodes, c.isHealthy)
	for i, node := range slices.Concat(canaries, healthy, nodes) {
		if model := c.Machines.Of(node).Model(); i < len(canaries) || !models[model] {
			chosen[node], models[model] = true, true
		}
	}
	return filter(nodes, func(node string) bool { return chosen[node] })
}

// updateFacts returns a fact for each value that an update changes, and one for its command. Only a plan has all of
// many values.
func (v RolloutView) updateFacts() (facts []RolloutFact) {
	u, nodes := v.Update, map[string][]string{}
	for _, c := range u.Changes {
		for name, to := range c.To {
			text := fmt.Sprintf("%s from %s to %s", name, cmp.Or(c.From[name], `""`), cmp.Or(to, `""`))
			nodes[text] = append(nodes[text], c.Nodes...)
		}
	}
	for _, text := range slices.Sorted(maps.Keys(nodes)) {
		facts = append(facts, RolloutFact{"change", text + " on " + fleet.FoldNames(nodes[text])})
	}
	if more := len(facts) - maxGroups; v.State != "" && more > 0 {
		facts = append(facts[:maxGroups], RolloutFact{"change", fmt.Sprintf("and %d more, which -o json shows", more)})
	}
	if u.IsFirmware() {
		facts = append(facts, RolloutFact{"command", u.Flash})
	}
	return facts
}
