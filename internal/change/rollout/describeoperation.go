package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// This file has the words in which other operations differ from rollouts.

// question returns what a person confirms before an operation starts.
func (v RolloutView) question() string {
	kind := KindOf(v.Rollout)
	verb := kind.verb(v.Rollout)
	if kind.IsRollout {
		nodes, waves := phrase.Count(v.CountNodes()-len(v.Off), "node"), phrase.Count(len(v.Waves), "wave")
		return fmt.Sprintf("%s %s%s in %s", verb, nodes, v.intoTarget(), waves)
	}
	return fmt.Sprintf("%s %s (%s)", verb, fleet.FoldNames(v.Nodes()), phrase.Count(v.CountNodes(), "node")) +
		reasonIf(!v.At.IsZero(), " at "+minute(v.At)) + reasonIf(v.EndJobs, ", and end the jobs there at the deadline")
}

// operationSummary returns "running, 3 of 40 nodes done, 1 failed".
func (v RolloutView) operationSummary() string {
	if v.State == "" {
		return "planned for " + phrase.Count(v.CountNodes(), "node")
	}
	if v.State == fleet.RolloutScheduled {
		return fmt.Sprintf("scheduled for %s, %s", minute(v.At), phrase.Count(v.CountNodes(), "node"))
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
	return text + v.estimate()
}

func (v RolloutView) operationFacts() (facts []RolloutFact) {
	if v.Why != "" {
		facts = append(facts, RolloutFact{"reason", v.Why})
	}
	facts = append(facts, v.scheduleFacts()...)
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
	return cmp.Or(KindOf(v.Rollout).whySkipped, "they were off, deleted or in maintenance when their turn came")
}
