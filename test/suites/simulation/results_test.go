package simulation

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// frozenReport returns the report that a process shows of an operation, without the parts that may change.
func (p *process) frozenReport(r fleet.Rollout) string {
	report := p.seen.Operations(p.state).Report(r, p.seen.Boots)
	report.Boots, report.Pinned, report.Superseded = nil, nil, false
	text, _ := json.Marshal(report)
	return string(text)
}

// noteResult remembers the report that the leader shows once it has applied a result, and compares the nodes that are
// done with the truth.
func (w *world) noteResult(c fleet.RecordResult) {
	p := w.log.leader
	r, _ := p.state.Rollout(c.Name)
	result, isFrozen := p.state.ResultOf(r)
	if key := fmt.Sprint(r.Name, r.Revision); isFrozen && w.reports[key] == "" {
		w.reports[key] = p.frozenReport(r)
	}
	for _, wave := range result.Waves {
		for _, group := range wave.Nodes {
			for _, node := range nodesOrNone(events.Nodes(group.Nodes)) {
				wasReady := func(b *boot) bool { return b.ready > 0 && b.image == r.Image }
				if group.Outcome == "done" && !r.Image.IsZero() && !slices.ContainsFunc(w.machine(node).boots, wasReady) {
					w.fail(claimUntrue, "the result of %s has %s as done", r.Name, node)
				}
			}
		}
	}
}

// compareReports checks that each operation that has ended has the same report on all controllers as at first.
func (w *world) compareReports(found *violations) {
	for _, p := range w.processes() {
		for r := range p.state.Operations() {
			if rollout.AwaitsResult(p.state, r) {
				found.add(reportChanges, "%s has no result of %s", p.name, r.Name)
			} else if first := w.reports[fmt.Sprint(r.Name, r.Revision)]; first != "" && p.frozenReport(r) != first {
				found.add(reportChanges, "%s has %s, want %s", p.name, p.frozenReport(r), first)
			}
		}
	}
}
