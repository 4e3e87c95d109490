package fleet

import (
	"fmt"
	"maps"
	"slices"
)

// This file takes single nodes out of an operation, which goes on with the others.

// skipsFormat brought SkipNodes, the reasons of skips, and the revisions that order operations and maintenances.
const skipsFormat = 18

// CanSkip reports whether the cluster's format has SkipNodes, and the fields LeftOut and Give of StepRollout.
func (s State) CanSkip() bool { return s.Format() >= skipsFormat }

// An Omission is why an operation has left a node out.
type Omission struct {
	Reason string `json:"reason"` // such as "switched off by mia"

	// Keeps means that a person has skipped the node, which gets nothing of the operation's target.
	Keeps bool `json:"keeps,omitempty"`
	// Interrupted is the revision of the skip if the node was stopping or booting then, which it may go on with.
	Interrupted Revision `json:"interrupted,omitempty"`
}

// SkipNodes ends the part of nodes in operations. It ignores the operations and the nodes that have ended meanwhile.
type SkipNodes struct {
	Nodes  map[string][]string `json:"nodes"` // by the name of the operation
	Reason string              `json:"reason"`

	// Keep is Omission.Keeps. It also ends the maintenances that have not been drained, as an abort does. With it, a
	// node whose firmware is being updated is refused; without it, that node stays in its operation.
	Keep bool `json:"keep,omitempty"`
}

// Kind implements Command.
func (SkipNodes) Kind() string { return "rollout.skip" }

func (c SkipNodes) apply(s State, a entryContext) (State, error) {
	if err := checkText("reason", c.Reason, MaxWhy); err != nil {
		return s, err
	}
	for _, name := range slices.Sorted(maps.Keys(c.Nodes)) {
		if r, exists := s.Outage(name); exists && !r.State.Ended() && c.Keep {
			s = s.skipInOutage(r, c.Nodes[name], c.Reason, a)
			continue
		}
		r, exists := s.Rollout(name)
		if !exists || r.State.Ended() {
			continue
		}
		own, reasons := slices.Sorted(slices.Values(slices.Concat(r.Waves...))), map[string]string{}
		for _, node := range c.Nodes[name] {
			_, isOwn := slices.BinarySearch(own, node)
			switch flashes := r.Progress[node].Stage == StageFlash; {
			case flashes && c.Keep:
				return s, fmt.Errorf("%s: %w", node, errFlashedBy(r.Name))
			case isOwn && !flashes && r.Concerns(node):
				reasons[node] = c.Reason
			}
		}
		if len(reasons) == 0 {
			continue
		}
		action := ""
		if c.Keep {
			action = "skip"
		}
		s = s.omit(&r, reasons, c.Keep, a)
		s = s.storeRollout(r, a.rev, action)
	}
	return s, nil
}

// Concerns reports whether one of the nodes of an unfinished operation still has a part in it. A node that it has
// failed to switch off does: it gets no jobs, and keeps on the nodes that it needs.
func (r Rollout) Concerns(node string) bool {
	stage := r.Progress[node].Stage
	if stage == StageFailed {
		return slices.ContainsFunc(r.Stages, Stage.Stops)
	}
	return !stage.Ended() && r.Failed[node] == ""
}

// omit gives StageSkipped to nodes of r, also before their wave, and records why. The caller stores r.
func (s State) omit(r *Rollout, reasons map[string]string, keep bool, a entryContext) State {
	if len(reasons) == 0 {
		return s
	}
	leftOut, stages := map[string]Omission{}, map[string]Stage{}
	maps.Copy(leftOut, r.LeftOut)
	r.LeftOut, r.Failed = leftOut, maps.Clone(r.Failed)
	for node, reason := range reasons {
		o := Omission{Reason: reason, Keeps: keep}
		if stage := r.Progress[node].Stage; stage.Stops() || stage.Boots() {
			o.Interrupted = a.rev
		}
		leftOut[node], stages[node] = o, StageSkipped
		delete(r.Failed, node)
		if m, _ := s.Maintenance(node); keep && m.Operation == r.Name && m.Stage != "" {
			s = s.dropMaintenance(node)
		}
	}
	return s.setStages(r, stages, nil, a)
}

// checkOmissions refuses StepRollout.LeftOut if it does not fit r.
func (r Rollout) checkOmissions(reasons map[string]string) error {
	if len(reasons) == 0 {
		return nil
	}
	reached := slices.Sorted(slices.Values(r.Reached()))
	for _, node := range slices.Sorted(maps.Keys(reasons)) {
		if _, found := slices.BinarySearch(reached, node); !found || r.Progress[node].Stage.Ended() {
			return fmt.Errorf("%w skip of node %.80q in %s %s", ErrInvalid, node, r.Noun(), r.Name)
		}
		if err := checkText("reason", reasons[node], MaxWhy); err != nil {
			return err
		}
	}
	return nil
}

// keeps reports whether a person has skipped a node in r.
func (r *Rollout) keeps(node string) bool { return r.LeftOut[node].Keeps }

// orderingRevision returns the revision of an entry, or 0 if the cluster's format has no place for it.
func (s State) orderingRevision(a entryContext) Revision {
	if !s.CanSkip() {
		return 0
	}
	return a.rev
}
