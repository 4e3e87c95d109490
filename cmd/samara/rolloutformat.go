package main

// This file lays out the description of a rollout for a terminal. It does not print the one that a controller sends:
// earlier releases send none, and that one cuts long lists.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

// rolloutSummary returns "debian-5: running, wave 2 of 4, 3 of 40 nodes done, 1 failed, about 12 min left".
func rolloutSummary(v api.RolloutView) string { return v.Name + ": " + v.Summary() }

func formatRollout(v api.RolloutView) string { return formatRolloutWith(v, table.String) }

// rolloutPlan returns the plan of a rollout, in which a long table of waves may be cut.
func (a *app) rolloutPlan(cmd *cobra.Command, v api.RolloutView) string {
	return a.foldPlan(cmd, formatRollout(v), func() string {
		return formatRolloutWith(v, func(waves table) string { return firstLines(waves.String()) })
	})
}

func formatRolloutWith(v api.RolloutView, formatWaves func(table) string) string {
	if len(v.Waves) == 0 {
		return v.Summary() + "\n"
	}
	d := rollout.Describe(v)
	text := rolloutSummary(v) + "\n\n"
	for _, f := range slices.Concat(d.Facts, d.Forecast) {
		text += fmt.Sprintf("%-7s %s\n", f.Name, f.Text)
	}
	t := table{head: []string{"WAVE", "NODES", "DONE", "FAILED", "STATE"}}
	for _, w := range d.Waves {
		t.add(fmt.Sprint(w.Number), w.Nodes, fmt.Sprintf("%d/%d", w.Ready, w.Count), fmt.Sprint(w.Failed), w.State)
	}
	text += "\n" + formatWaves(t)
	if len(v.Prefetching) > 0 {
		text += "\n" + prefetchTable(v.Prefetching)
	}
	text += paragraphs("", v.WaitLines()) + paragraph(v.OffLines(hostlist.Fold)) + paragraph(v.PinLines())
	return text + formatReasons(v)
}

// formatReasons returns why a rollout is blocked, paused or aborted, and why nodes failed.
func formatReasons(v api.RolloutView) string {
	return paragraphs("warning: ", v.WarningLines()) + paragraphs("", slices.Concat(v.ReasonLines(), v.FailureLines()))
}

// paragraph returns lines after an empty one, or "" if there are none.
func paragraph(lines []string) string {
	if len(lines) == 0 {
		return ""
	}
	return "\n" + strings.Join(lines, "\n") + "\n"
}

// paragraphs returns each line as a paragraph that begins with prefix.
func paragraphs(prefix string, lines []string) string {
	return strings.Join(mapSlice(lines, func(line string) string { return "\n" + prefix + printable(line) + "\n" }), "")
}
