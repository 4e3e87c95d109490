package rollout

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// This file has the words in which other operations differ from rollouts.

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
	if skipsReboot(v.Rollout) {
		verb = "end without a reboot the maintenance of"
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
		return "they were deleted, or a later command has changed their maintenance"
	case fleet.PurposeRepair:
		return "a person has taken over, or the node is no longer dead, stuck or quarantined"
	}
	return "they were off, deleted or in maintenance when their turn came"
}
