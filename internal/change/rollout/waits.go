package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// This file explains stages and limits: which nodes an operation waits for, and why.

// A Wait is the nodes that an operation waits for with the same reason.
type Wait struct {
	Nodes  []string `json:"nodes"`
	Reason string   `json:"reason"`
}

// addStages adds to a view how far its nodes are with their stages.
func (c Cluster) addStages(view *RolloutView) {
	r := view.Rollout
	l := sync.OnceValue(c.limits)
	if !r.State.Ended() && r.Method != fleet.MethodRefresh && (r.Purpose != "" || hasLimits(c.State, r)) {
		view.Limits = l().describeFor(r)
	}
	explained := map[string]bool{}
	for _, node := range slices.Concat(view.Busy, view.Awaited, view.Off) {
		explained[node] = true
	}
	reasons := explainer{Cluster: c, one: r, limits: l, texts: map[obstacle]string{}}
	waits := map[string][]string{}
	for i, wave := range r.Waves[:r.Wave()] {
		for _, node := range wave {
			switch stage := r.Progress[node].Stage; {
			case stage == fleet.StageDone && r.Purpose != "":
				view.Ready[i]++
			case stage == fleet.StageSkipped && !explained[node]:
				view.Skipped = append(view.Skipped, node)
			case stage.Ended() || r.Failed[node] != "" || !IsActive(r):
			case stage.UnderWay() || r.State == fleet.RolloutRunning && !explained[node]:
				if reason := reasons.of(node, i); reason != "" {
					waits[reason] = append(waits[reason], node)
				}
			}
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(waits)) {
		view.Waits = append(view.Waits, Wait{waits[reason], reason})
	}
	if r.State == fleet.RolloutRunning {
		view.Stalled = cmp.Or(r.Obstacle, reasons.lasting)
	}
}

// An explainer finds the reasons of the Waits of one operation.
type explainer struct {
	Cluster
	one    fleet.Rollout
	limits func() *limits

	texts   map[obstacle]string
	lasting string // the first of them that only a person can remove
}

// of returns why the operation waits for a node of a wave, from 0, or "" if it does not.
func (e *explainer) of(node string, wave int) string {
	b, stage := e.Latest[node], e.one.Progress[node].Stage
	isNew := stage == fleet.StageStart || e.State.Updated(e.one, wave, b)
	switch {
	case stage == "" && (wave < e.one.Wave()-1 || isNew && b.Reached(fleet.PhaseReady) || e.State.InMaintenance(node)):
		return ""
	case stage == fleet.StageWaiting:
		return cmp.Or(e.obstacleAfter(node), "next in line")
	case stage == fleet.StageDrain:
		return e.whyDraining(node)
	case stage.Stops():
		return "shutting down"
	case stage == fleet.StageReturn:
		return "the scheduler has not taken them back yet"
	case e.one.Method == fleet.MethodRefresh:
		return "refreshing files"
	case isNew && b.Health.BurnIn.Running != "":
		return "running the burn-in check " + b.Health.BurnIn.Running
	case isNew && isAlive(b, e.Now) && b.LastFailure() != "":
		return "a step of the boot fails; samara status shows which"
	case isNew && isAlive(b, e.Now) || b.Restarting || isAlive(b, e.Now) && !b.Reached(fleet.PhaseAgent):
		return "booting"
	case isAlive(b, e.Now):
		return "about to reboot"
	}
	return "nothing heard of the new boot yet"
}

func (e *explainer) whyDraining(node string) string {
	text := "draining until no job runs there"
	if e.one.Purpose == fleet.PurposeRepair && !isUp(e.Latest[node], e.Now) {
		text = "draining until the scheduler has lost the node too"
	}
	if next := e.obstacleAfter(node); next != "" {
		return text + "; after that, " + next
	}
	return text
}

// obstacleAfter returns what keeps a node from the stage after its present one, or "".
func (e *explainer) obstacleAfter(node string) string {
	o := e.limits().obstacleAfter(e.one, node)
	if _, known := e.texts[o]; !known && o.rule != ruleNone {
		text, lasts := e.limits().describe(o)
		if e.texts[o] = text; lasts {
			e.lasting = cmp.Or(e.lasting, text)
		}
	}
	return e.texts[o]
}

// Forecast returns a warning if a planned operation could not begin now, and only a person could change that.
func (c Cluster) Forecast(plan fleet.Rollout) []string {
	if plan.Purpose == "" && (plan.Method == fleet.MethodRefresh || !hasLimits(c.State, plan)) {
		return nil
	}
	plan.Name = cmp.Or(plan.Name, string(plan.Purpose))
	begin := fleet.StepRollout{Name: plan.Name, Begin: 1, Staged: true}
	for _, command := range []fleet.Command{fleet.StartRollout{Rollout: plan}, begin} {
		var err error
		if c.State, err = c.State.Apply(fleet.Entry{Command: command, At: c.Now}, c.State.Revision()+1); err != nil {
			return nil // its start is refused with that error
		}
	}
	view := RolloutView{Ready: make([]int, len(plan.Waves))}
	view.Rollout, _ = c.State.Rollout(plan.Name)
	if c.addStages(&view); view.Stalled == "" {
		return nil
	}
	return []string{"it will wait, since " + view.Stalled}
}

// profilesOf returns the profiles that some nodes have, by name.
func (l *limits) profilesOf(nodes []string) []*group {
	found := map[*group]bool{}
	for _, node := range nodes {
		if m := l.nodes[node]; m != nil {
			for _, p := range m.profiles {
				found[p] = true
			}
		}
	}
	return slices.SortedFunc(maps.Keys(found), func(a, b *group) int { return cmp.Compare(a.name, b.name) })
}

// among returns the names of those members of g that are among some nodes.
func (g *group) among(nodes []string) (names []string) {
	sorted := slices.Sorted(slices.Values(nodes))
	for _, m := range g.members {
		if _, found := slices.BinarySearch(sorted, m.name); found {
			names = append(names, m.name)
		}
	}
	return names
}

// describeFor returns the limits that apply to an operation, in words.
func (l *limits) describeFor(one fleet.Rollout) (lines []string) {
	nodes, program := slices.Concat(one.Waves...), one.Program()
	boots := slices.ContainsFunc(program, fleet.Stage.Boots)
	for _, p := range l.profilesOf(nodes) {
		if p.limit > 0 && one.Purpose != fleet.PurposeClusterStop && program[0] != fleet.StageStart {
			lines = append(lines, fmt.Sprintf("at most %s of profile %s down at once", phrase.Count(p.limit, "node"), p.name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(l.profiles)) {
		p := l.profiles[name]
		if p.dependents == nil {
			continue
		}
		switch later := p.dependents.among(nodes); {
		case len(later) > 0 && boots:
			lines = append(lines, fmt.Sprintf("%s start when profile %s is ready", fleet.FoldNames(later), name))
		case len(later) > 0 && slices.ContainsFunc(program, fleet.Stage.Stops) && len(p.among(nodes)) > 0:
			lines = append(lines, fmt.Sprintf("profile %s stops when %s are off", name, fleet.FoldNames(later)))
		}
	}
	if boots {
		lines = append(lines, l.describePace(one, nodes)...)
	}
	return lines
}

func (l *limits) describePace(one fleet.Rollout, nodes []string) (lines []string) {
	program, paced, racks := one.Program(), false, map[int][]string{}
	stage := program[slices.IndexFunc(program, fleet.Stage.Boots)]
	for _, node := range nodes {
		if m := l.nodes[node]; m != nil && m.usesFirmware(one, stage) {
			if paced = true; m.rack != nil && m.rack.limit > 0 {
				racks[m.rack.limit] = append(racks[m.rack.limit], m.rack.name)
			}
		}
	}
	if paced && l.all.limit > 0 {
		lines = append(lines, fmt.Sprintf("the cluster starts %s at a time", phrase.Count(l.all.limit, "machine")))
	}
	for _, limit := range slices.Sorted(maps.Keys(racks)) {
		names := fleet.FoldNames(slices.Compact(slices.Sorted(slices.Values(racks[limit]))))
		lines = append(lines, fmt.Sprintf("each rack of %s starts %s at a time", names, phrase.Count(limit, "machine")))
	}
	return lines
}

// Oversteps returns warnings about the budgets and the pace that a plain power action would exceed. Such an action must
// work without a quorum, so nothing holds it up.
func (c Cluster) Oversteps(action power.Action, nodes []string) (warnings []string) {
	if !hasLimits(c.State, fleet.Rollout{}) {
		return nil
	}
	l := c.limits()
	for _, p := range l.profilesOf(nodes) {
		added := slices.DeleteFunc(p.among(nodes), func(node string) bool { return l.nodes[node].standing&isDown != 0 })
		down := p.count(isDown) + len(added)
		if powerplan.Interrupts(action) && p.limit > 0 && len(added) > 0 && down > p.limit {
			warnings = append(warnings, fmt.Sprintf("profile %s may have %s down at once, and would have %d; "+
				"with --drain, the command respects that", p.name, phrase.Count(p.limit, "node"), down))
		}
	}
	starting := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool {
		return !powerplan.Boots(action) || action == power.On && isAlive(c.Latest[node], c.Now)
	})
	isOver := func(g *group) bool { return g.limit > 0 && len(starting) > g.limit && len(g.among(starting)) > g.limit }
	if isOver(l.all) || slices.ContainsFunc(slices.Collect(maps.Values(l.racks)), isOver) {
		flag := "--drain"
		if action == power.On {
			flag = "--wait"
		}
		warnings = append(warnings, "more machines would start at a time than max_starting or rack_max_starting "+
			"allows; with "+flag+", the command respects that")
	}
	return warnings
}

// question returns what a person confirms before an operation that is no rollout starts.
func (v RolloutView) question() string {
	verb := map[fleet.Purpose]string{
		fleet.PurposeReboot:           "drain and restart",
		fleet.PurposePowerOn:          "switch on",
		fleet.PurposePowerOff:         "drain and switch off",
		fleet.PurposeMaintenanceStart: "start the maintenance of",
		fleet.PurposeMaintenanceEnd:   "reboot, check and return",
		fleet.PurposeClusterStop:      "stop the cluster:",
		fleet.PurposeClusterStart:     "start the cluster:",
		fleet.PurposeBurnIn:           "drain, reboot and burn in",
	}[v.Purpose]
	if v.Purpose == fleet.PurposeMaintenanceStart && slices.ContainsFunc(v.Stages, fleet.Stage.Stops) {
		verb = "drain and switch off for maintenance"
	}
	return fmt.Sprintf("%s %s (%s)", verb, fleet.FoldNames(v.Nodes()), phrase.Count(v.CountNodes(), "node"))
}

// operationSummary returns "running, 3 of 40 nodes done, 1 failed".
func (v RolloutView) operationSummary() string {
	if v.State == "" {
		return "planned for " + phrase.Count(v.CountNodes(), "node")
	}
	text := string(v.State)
	if len(v.Waves) > 1 {
		text += fmt.Sprintf(", wave %d of %d", v.Wave(), len(v.Waves))
	}
	text += fmt.Sprintf(", %d of %s done", v.CountReady(), phrase.Count(v.CountNodes(), "node"))
	if len(v.Failed) > 0 {
		text += fmt.Sprintf(", %d failed", len(v.Failed))
	}
	if len(v.Skipped) > 0 {
		text += fmt.Sprintf(", %d skipped", len(v.Skipped))
	}
	return text
}

func (v RolloutView) operationFacts() (facts []RolloutFact) {
	if v.Why != "" {
		facts = append(facts, RolloutFact{"reason", v.Why})
	}
	if !v.Until.IsZero() {
		facts = append(facts, RolloutFact{"until", v.Until.UTC().Format(time.DateTime) + " UTC"})
	}
	var stages []string
	for i, stage := range v.Stages {
		text := string(stage)
		switch {
		case stage == fleet.StageShutdown:
			text += fmt.Sprintf(" (power off after %s)", v.Timeout)
		case stage.Restarts() && i > 0 && v.Stages[i-1].Restarts():
			text += " (if that fails)"
		case stage.Boots():
			text += fmt.Sprintf(" (ready within %s)", v.Timeout)
		}
		stages = append(stages, text)
	}
	if v.BurnIn { // it is part of the boot, but has a timeout of its own
		stages = slices.Insert(stages, len(stages)-1, "burn-in (if the node has that setting)")
	}
	return append(facts, RolloutFact{"stages", strings.Join(stages, ", ")})
}

func (v RolloutView) limitFacts() (facts []RolloutFact) {
	for _, text := range v.Limits {
		facts = append(facts, RolloutFact{"limit", text})
	}
	return facts
}

func (v RolloutView) whySkipped() string {
	switch v.Purpose {
	case fleet.PurposeMaintenanceStart, fleet.PurposeMaintenanceEnd:
		return "a later command has changed their maintenance"
	case fleet.PurposeRepair:
		return "a person has taken over, or the node is no longer dead, stuck or quarantined"
	}
	return "they were off, deleted or in maintenance when their turn came"
}
