package rollout

// This file freezes the report of an operation at its end, as a fleet.Result, and makes views and reports of that.

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

// The values of fleet.NodesResult.Outcome. Results store them, so they never change.
const (
	resultDone           = "done"
	resultDoneLate       = "done-late" // see RolloutReport.WereOff
	resultFailed         = "failed"
	resultSkipped        = "skipped"
	resultBusy           = "busy"
	resultUnseen         = "unseen"
	resultSilent         = "silent"
	resultMaintenance    = "maintenance"
	resultMaintenanceOff = "maintenance-off"
	resultLacking        = "lacking"
	resultDeleted        = "deleted"
	resultUnfinished     = "unfinished"
	resultNotBegun       = "not-begun"
)

// maxTimedBySecond is the most nodes of a result whose times have seconds. Minutes keep a larger one small.
const maxTimedBySecond = 1000

// AwaitsResult reports whether an operation has ended, and its result is still to be committed. One that began in an
// earlier format gets none: it may have ended long ago, and what controllers had observed then is forgotten.
func AwaitsResult(state fleet.State, r fleet.Rollout) bool {
	if !r.State.Ended() || r.StartRevision == 0 || !isKept(state, r) {
		return false
	}
	_, isRecorded := state.ResultOf(r)
	return !isRecorded
}

// isKept reports whether the state still has an operation itself, and not only its result.
func isKept(state fleet.State, r fleet.Rollout) bool {
	present, _ := state.Rollout(r.Name)
	return present.Revision == r.Revision
}

// AtEnd returns c and boots without what nodes have done after the end of an operation, if that has ended. This
// compares clocks, so a leader that has just seen the end does without it.
func (c Cluster) AtEnd(r fleet.Rollout, boots Boots) (Cluster, Boots) {
	nodes, present := slices.Concat(r.Waves...), c.Latest
	if !r.State.Ended() || r.Ended.Before(r.Begun) || len(nodes) == 0 {
		return c, boots
	}
	c.Now, c.Latest = ownTime(r, present[nodes[0]], r.Ended), map[string]fleet.Boot{}
	isLater := func(p fleet.PhaseEvent) bool { return p.At.Sub(c.Now) > fleet.MaxClockSkew }
	earlier := map[string][]fleet.Boot{}
	for _, node := range nodes {
		for i, b := range boots(node) {
			if i == 0 {
				b = present[node] // it also knows whether the machine is off
			}
			b.Phases = slices.DeleteFunc(slices.Clone(b.Phases), isLater)
			if len(b.Phases) > 0 {
				earlier[node] = append(earlier[node], b)
				c.Latest[node] = earlier[node][0]
			}
		}
	}
	return c, func(node string) []fleet.Boot { return earlier[node] }
}

// Freeze returns the command that commits the result of an operation. c and boots are those at its end.
func (c Cluster) Freeze(r fleet.Rollout, boots Boots) fleet.RecordResult {
	report := c.observe(r, boots)
	s := report.Statistics
	result := fleet.Result{FromControllers: s.FromControllers, FromNodes: s.FromNodes}
	for _, p := range report.Pauses {
		result.Pauses = append(result.Pauses, fleet.PauseResult(p))
	}
	for _, b := range s.Slowest {
		result.Slowest = append(result.Slowest, fleet.BootResult{Node: b.Node, Wave: b.Wave, Parts: b.Parts})
	}
	precision, resultOf := time.Second, c.nodeResults(report, boots)
	if report.CountNodes() > maxTimedBySecond {
		precision = time.Minute
	}
	for i, nodes := range r.Waves {
		alike := map[fleet.NodesResult][]string{}
		for _, node := range nodes {
			one := resultOf(node, i)
			one.At = one.At.UTC().Truncate(precision)
			alike[one] = append(alike[one], node)
		}
		var wave fleet.WaveResult
		for one, names := range alike {
			one.Nodes = hostlist.Fold(names)
			wave.Nodes = append(wave.Nodes, one)
		}
		slices.SortFunc(wave.Nodes, func(a, b fleet.NodesResult) int {
			return cmp.Or(a.At.Compare(b.At), cmp.Compare(a.Nodes, b.Nodes))
		})
		if i < len(s.Waves) {
			wave.Took, wave.Parts = s.Waves[i].Took, s.Waves[i].Parts
		}
		result.Waves = append(result.Waves, wave)
	}
	return fleet.RecordResult{Name: r.Name, Ended: r.Revision, Result: result}
}

// lists returns the lists of v that exclude each other, by the outcome of their nodes.
func (v *RolloutView) lists() map[string]*[]string {
	return map[string]*[]string{
		resultBusy: &v.Busy, resultUnseen: &v.Unseen, resultSilent: &v.Silent,
		resultMaintenance: &v.InMaintenance, resultLacking: &v.Lacking,
	}
}

// nodeResults returns a function that has the result of one node of a wave, from 0, without its name.
func (c Cluster) nodeResults(report RolloutReport, boots Boots) func(node string, wave int) fleet.NodesResult {
	r, off, wereOff, listed := report.Rollout, setOf(report.Off), setOf(report.WereOff), map[string]string{}
	for outcome, nodes := range report.lists() {
		for _, node := range *nodes {
			listed[node] = outcome
		}
	}
	return func(node string, wave int) fleet.NodesResult {
		p := r.Progress[node]
		one := fleet.NodesResult{At: p.Since, Reason: r.LeftOut[node].Reason}
		_, exists := c.State.Node(node)
		switch at, isDone := c.doneAt(r, node, wave, boots); {
		case r.Failed[node] != "":
			one.Outcome, one.Reason = resultFailed, r.Failed[node]
		case isDone && listed[node] != resultLacking:
			one.Outcome, one.At = cmp.Or(reasonIf(wereOff[node], resultDoneLate), resultDone), at
		case listed[node] == resultMaintenance && off[node]:
			one.Outcome = resultMaintenanceOff
		case listed[node] != "":
			one.Outcome = listed[node]
		case p.Stage == fleet.StageSkipped:
			one.Outcome = resultSkipped
		case !exists:
			one.Outcome = resultDeleted
		case wave < r.Wave():
			one.Outcome, one.Reason = resultUnfinished, reasonIf(p.Stage != stageImplicit, "in the stage "+string(p.Stage))
		default:
			one.Outcome = resultNotBegun
		}
		return one
	}
}

// doneAt returns when an operation had finished a node of a wave, from 0. A node that has been ready with the target
// of a rollout counts, even if it is off again at the end.
func (c Cluster) doneAt(r fleet.Rollout, node string, wave int, boots Boots) (at time.Time, isDone bool) {
	isOn := nodestate.IsAlive(c.Latest[node], c.Now)
	hasTarget := func(b fleet.Boot) bool { return b.Reached(fleet.PhaseReady) && c.State.Updated(r, wave, b) }
	switch {
	case r.Method == fleet.MethodRefresh && wave+1 < r.Wave(): // agents do not report when they have refreshed
		return r.WavesBegun[wave+1], isOn && hasTarget(c.Latest[node])
	case r.Method == fleet.MethodRefresh:
		return r.Ended, isOn && hasTarget(c.Latest[node])
	case KindOf(r).takesAnyBoot:
		r.State = fleet.RolloutRunning // Updated is exact only then
		for i, b := range slices.Backward(boots(node)) {
			if hasTarget(b) && (i == 0 && isOn || wave < r.Wave() && b.After(r.WavesBegun[wave])) {
				return b.Phases[len(b.Phases)-1].At, true
			}
		}
	}
	return r.Progress[node].Since, r.Progress[node].Stage == fleet.StageDone
}

// resultOf returns the result of an operation, with only what c.Visible allows.
func (c Cluster) resultOf(r fleet.Rollout) (_ fleet.Result, isFrozen bool) {
	result, isFrozen := c.State.ResultOf(r)
	isHidden := func(node string) bool { return !c.Visible[node] }
	if !isFrozen || c.Visible == nil || !slices.ContainsFunc(slices.Concat(r.Waves...), isHidden) {
		return result, isFrozen
	}
	own := fleet.Result{Operation: result.Operation}
	own.Operation.Reason = "" // like that of a pause, it may name any node
	for _, p := range result.Pauses {
		p.Reason = "its reason may name other nodes"
		own.Pauses = append(own.Pauses, p)
	}
	for _, b := range result.Slowest {
		if !isHidden(b.Node) {
			own.Slowest = append(own.Slowest, b)
		}
	}
	for _, wave := range result.Waves {
		all := wave.Nodes
		wave.Nodes = nil
		for _, group := range all {
			if group.Nodes = hostlist.Fold(slices.DeleteFunc(namesIn(group), isHidden)); group.Nodes != "" {
				wave.Nodes = append(wave.Nodes, group)
			}
		}
		own.Waves = append(own.Waves, wave)
	}
	if u := result.Operation.Update; u != nil {
		own.Operation.Update = &fleet.Update{Flash: u.Flash, Rollback: u.Rollback}
		for _, change := range u.Changes {
			if change.Nodes = slices.DeleteFunc(slices.Clone(change.Nodes), isHidden); len(change.Nodes) > 0 {
				own.Operation.Update.Changes = append(own.Operation.Update.Changes, change)
			}
		}
	}
	return own, true
}

func namesIn(group fleet.NodesResult) []string {
	names, _ := hostlist.Expand(group.Nodes) // hostlist.Fold has written it
	return names
}

// frozenView returns the view of an operation at its end. It lacks Ran and Progress.
func frozenView(result fleet.Result) RolloutView {
	v := RolloutView{Rollout: result.Operation, Frozen: true, Busy: []string{}, Off: []string{}}
	v.Waves, v.Ready = make([][]string, len(result.Waves)), make([]int, len(result.Waves))
	v.Failed, v.LeftOut = map[string]string{}, map[string]fleet.Omission{}
	for i, wave := range result.Waves {
		v.Waves[i] = []string{}
		for _, group := range wave.Nodes {
			v.addGroup(group, i)
		}
		slices.SortFunc(v.Waves[i], hostlist.Compare)
	}
	return v
}

// addGroup adds nodes of a wave, from 0, to a frozen view.
func (v *RolloutView) addGroup(group fleet.NodesResult, wave int) {
	nodes, isOff := namesIn(group), false
	v.Waves[wave] = append(v.Waves[wave], nodes...)
	switch group.Outcome {
	case resultDone, resultDoneLate:
		v.Ready[wave] += len(nodes)
	case resultFailed:
		for _, node := range nodes {
			v.Failed[node] = group.Reason
		}
		return
	case resultUnfinished:
		return
	case resultMaintenanceOff:
		group.Outcome, isOff = resultMaintenance, true
	case resultUnseen, resultSilent:
		isOff = true
	}
	if list := v.lists()[group.Outcome]; list != nil {
		*list = append(*list, nodes...)
	}
	if group.Reason != "" {
		for _, node := range nodes {
			v.LeftOut[node] = fleet.Omission{Reason: group.Reason}
		}
	}
	switch hasBegun := wave < v.Wave(); {
	case isOff && (hasBegun || v.Wave() == 0):
		v.Off = append(v.Off, nodes...)
	case hasBegun && (group.Outcome == resultSkipped || group.Reason != "" && group.Outcome != resultBusy):
		v.Skipped = append(v.Skipped, nodes...)
	}
}

// restore replaces what r has observed with a result. Only its Boots stay.
func (r *RolloutReport) restore(result fleet.Result) {
	s := RolloutReport{RolloutView: r.RolloutView}.Summarize()
	s.FromControllers, s.FromNodes = result.FromControllers, result.FromNodes
	r.Statistics, r.Reason, r.Pauses, r.WereOff = s, result.Operation.Reason, nil, nil
	for _, p := range result.Pauses {
		r.Pauses = append(r.Pauses, Pause(p))
	}
	for _, b := range result.Slowest {
		slow := BootSummary{Node: b.Node, Wave: b.Wave, Parts: b.Parts}
		for _, part := range b.Parts {
			slow.Took += part
		}
		s.Slowest = append(s.Slowest, slow)
	}
	for i, wave := range result.Waves {
		r.Results = append(r.Results, wave.Nodes...)
		if i >= r.Wave() {
			continue
		}
		s.Waves[i].Took, s.Waves[i].Parts = wave.Took, wave.Parts
		for _, group := range wave.Nodes {
			if group.Outcome == resultDoneLate {
				r.WereOff = append(r.WereOff, namesIn(group)...)
			}
			if group.Outcome == resultDone || group.Outcome == resultDoneLate {
				s.ReadyAt = append(s.ReadyAt, slices.Repeat([]time.Time{group.At}, len(namesIn(group)))...)
			}
		}
	}
	slices.SortFunc(s.ReadyAt, time.Time.Compare)
}

// A ListedOperation is the row of an operation in a list.
type ListedOperation struct {
	Name    string             `json:"name"` // NAME@REVISION if a later operation has reused the name
	Target  string             `json:"target,omitempty"`
	State   fleet.RolloutState `json:"state"`
	Started time.Time          `json:"started"`
	At      time.Time          `json:"at,omitzero"` // see outage.PlannedFor
	Nodes   string             `json:"nodes"`       // cut as by fleet.FoldNames
	Count   int                `json:"node_count"`
	Done    int                `json:"done_count"`
	Failed  int                `json:"failed_count"`
}

// Row returns the row of v in a list.
func (v RolloutView) Row() ListedOperation {
	return ListedOperation{
		Name: v.Name, Target: v.Describe(), State: v.State, Started: v.Started, At: outage.PlannedFor(v.Rollout),
		Nodes: fleet.FoldNames(v.Nodes()), Count: v.CountNodes(), Done: v.CountReady(), Failed: len(v.Failed),
	}
}

// Reports lists the operations that have a frozen report, the one that ended last first.
func (c Cluster) Reports() []ListedOperation {
	byEnd := func(a, b fleet.Result) int { return cmp.Compare(b.Operation.Revision, a.Operation.Revision) }
	rows, seen := []ListedOperation{}, map[string]bool{}
	for _, result := range slices.SortedFunc(c.State.Results(), byEnd) {
		r := frozenView(result).Rollout
		own, _ := c.resultOf(r)
		row := frozenView(own).Row()
		if present, exists := c.State.Rollout(r.Name); seen[r.Name] || exists && present.Revision != r.Revision {
			row.Name = exactName(r)
		}
		if seen[r.Name] = true; row.Count > 0 {
			rows = append(rows, row)
		}
	}
	return rows
}

func exactName(r fleet.Rollout) string { return fmt.Sprintf("%s@%d", r.Name, r.Revision) }

// FindForgotten returns the last operation of a name that has a result, or the one of a ListedOperation.Name.
func FindForgotten(state fleet.State, name string) (_ fleet.Rollout, found bool) {
	for _, result := range slices.Backward(slices.Collect(state.Results())) {
		if result.Operation.Name == name || exactName(result.Operation) == name {
			return frozenView(result).Rollout, true
		}
	}
	return fleet.Rollout{}, false
}
