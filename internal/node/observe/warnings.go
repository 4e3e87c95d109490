package observe

import (
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// A warning has the number of the change by which this controller observed it; 0 if another one did.
type warning struct {
	fleet.Warning
	change uint64
}

// RecordWarning records a warning about the node that has w.MAC, if there is one. It sets the node and the times. Without a reason it withdraws
// the warning about that phase.
func (j *Journal) RecordWarning(w fleet.Warning) {
	node, ok := j.nodeOf(w.MAC)
	if !ok {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.unknown, w.MAC)
	if w.Reason == "" && !slices.ContainsFunc(j.warnings[node], func(have warning) bool { return have.Phase == w.Phase && have.Reason != "" }) {
		return
	}
	w.Node, w.First, w.At = node, j.now(), j.now()
	j.setWarning(warning{w, j.nextChange()})
}

// setWarning replaces the warning about the same phase. The caller holds j.mu.
func (j *Journal) setWarning(w warning) {
	w.Reason = cleanText(w.Reason)
	list := slices.DeleteFunc(j.warnings[w.Node], func(old warning) bool {
		if old.Phase == w.Phase && old.Reason == w.Reason && old.First.Before(w.First) {
			w.First = old.First
		}
		return old.Phase == w.Phase
	})
	list = append(list, w)
	if len(list) > maxWarningsPerNode {
		list = list[1:]
	}
	j.warnings[w.Node] = list
	j.markChanged(w.Node)
}

// Warnings returns the latest warning about each phase of each node that has one, the newest last.
func (j *Journal) Warnings() map[string][]fleet.Warning {
	j.mu.Lock()
	defer j.mu.Unlock()
	all := make(map[string][]fleet.Warning, len(j.warnings))
	for node := range j.warnings {
		if inForce := j.warningsInForce(node); len(inForce) > 0 {
			all[node] = inForce
		}
	}
	return all
}

// WarningsOf returns what Warnings has for one node.
func (j *Journal) WarningsOf(node string) []fleet.Warning {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.warningsInForce(node)
}

// warningsInForce returns the warnings of a node that were not withdrawn, nor ended by switching it off. The caller
// holds j.mu.
func (j *Journal) warningsInForce(node string) (inForce []fleet.Warning) {
	off := j.recordOf(node).newest(kindOff).At
	for _, w := range j.warnings[node] {
		if w.Reason != "" && w.At.After(off) {
			inForce = append(inForce, w.Warning)
		}
	}
	return inForce
}
