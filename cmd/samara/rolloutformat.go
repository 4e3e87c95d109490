package main

// This file turns rollouts into text.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
)

func countNodes(v api.RolloutView) int { return len(slices.Concat(v.Waves...)) }

func readyNodes(v api.RolloutView) (n int) {
	for _, ready := range v.Ready {
		n += ready
	}
	return n
}

// intoTarget returns " into debian:5", or "" for a rollout that only reboots nodes.
func intoTarget(v api.RolloutView) string {
	if v.Target == (fleet.Target{}) {
		return ""
	}
	return " into " + v.Describe()
}

// formatRolloutPlan returns the method, the gate and the peak load of a rollout, a line each.
func formatRolloutPlan(v api.RolloutView) string {
	then := "pause"
	if v.Rollback != (fleet.Target{}) {
		then = "return to " + v.Rollback.Describe()
	}
	text := fmt.Sprintf("method  %s\ngate    ready within %s; %s if more than %d fail\n", cmp.Or(v.Method, "kexec where it is set, else reboot"), v.Timeout, then, v.MaxFailures)
	if p := v.Peak; p.Egress > 0 {
		text += fmt.Sprintf("egress  up to %s from controllers in one wave\n", size(p.Egress))
	}
	if p := v.Peak; p.Rack != "" {
		text += fmt.Sprintf("power   up to %s of one rack (%s) at once", count(p.RackNodes, "node"), p.Rack)
		if p.RackWatts > 0 {
			text += fmt.Sprintf(", %.1f kW", float64(p.RackWatts)/1000)
		}
		text += "\n"
	}
	return text
}

// rolloutSummary returns "debian-5: running, wave 2 of 4, 3 of 40 nodes ready, 1 failed, about 12 min left".
func rolloutSummary(v api.RolloutView) string {
	text := fmt.Sprintf("%s: %s, wave %d of %d, %d of %s ready", v.Name, cmp.Or(string(v.State), "planned"), v.Wave(), len(v.Waves), readyNodes(v), count(countNodes(v), "node"))
	if len(v.Failed) > 0 {
		text += fmt.Sprintf(", %d failed", len(v.Failed))
	}
	if len(v.Awaited) > 0 {
		text += fmt.Sprintf(", %d waiting for the image", len(v.Awaited))
	}
	if len(v.Unseen) > 0 {
		text += fmt.Sprintf(", %d unseen", len(v.Unseen))
	}
	if len(v.Silent) > 0 {
		text += fmt.Sprintf(", %d silent", len(v.Silent))
	}
	if v.State == fleet.RolloutDone && !v.Image.IsZero() && len(v.Off) == countNodes(v) {
		text += "; all are off, and boot " + v.Describe() + " when they are switched on"
	}
	if v.Remaining > 0 {
		text += fmt.Sprintf(", about %d min", int(v.Remaining.Minutes())+1)
		if v.State != "" {
			text += " left"
		}
	}
	return text
}

func formatRollout(v api.RolloutView) string {
	if len(v.Waves) == 0 {
		return "nothing to do: all these nodes run " + v.Describe() + " already\n"
	}
	t := table{head: []string{"WAVE", "NODES", "READY", "FAILED", "STATE"}}
	off := map[string]bool{}
	for _, node := range v.Off {
		off[node] = true
	}
	for i, wave := range v.Waves {
		failed, on := 0, slices.ContainsFunc(wave, func(node string) bool { return !off[node] })
		for _, node := range wave {
			if v.Failed[node] != "" {
				failed++
			}
		}
		state := "waits"
		switch {
		case !on && (i+1 < v.Wave() || v.State == fleet.RolloutDone):
			state = "skipped"
		case i+1 < v.Wave() || v.State == fleet.RolloutDone:
			state = "done"
		case i+1 == v.Wave() && v.State == fleet.RolloutRunning:
			state = "running"
		case i+1 == v.Wave():
			state = string(v.State)
		case v.State.Ended():
			state = "left out"
		}
		t.add(fmt.Sprint(i+1), fleet.FoldNames(wave), fmt.Sprintf("%d/%d", v.Ready[i], len(wave)), fmt.Sprint(failed), state)
	}
	text := rolloutSummary(v) + "\n\n" + formatRolloutPlan(v) + "\n" + t.String()
	if len(v.Prefetching) > 0 {
		text += "\n" + prefetchTable(v.Prefetching)
	}
	if len(v.Awaited) > 0 {
		text += fmt.Sprintf("\n%s: they keep taking jobs until they have the image\n", fleet.FoldNames(v.Awaited))
	}
	if len(v.Busy) > 0 {
		text += fmt.Sprintf("\n%s: jobs run there; they reboot when the jobs have ended\n", fleet.FoldNames(v.Busy))
	}
	return text + paragraph(offLines(v)) + formatReasons(v)
}

// paragraph returns lines after an empty one, or "" if there are none.
func paragraph(lines []string) string {
	if len(lines) == 0 {
		return ""
	}
	return "\n" + strings.Join(lines, "\n") + "\n"
}

// offLines returns a line for each state of the nodes of a rollout that are off.
func offLines(v api.RolloutView) (lines []string) {
	var then string
	switch {
	case v.State == fleet.RolloutAborted:
	case v.Target == fleet.Target{}:
		then = "; they are not rebooted"
	case v.State == fleet.RolloutDone:
		then = "; they boot" + intoTarget(v) + " when they are switched on"
	default:
		then = "; they stay off, and get " + v.Describe() + " with their wave"
	}
	if len(v.Unseen) > 0 {
		lines = append(lines, "unseen  "+hostlist.Fold(v.Unseen)+": off or never booted"+then)
	}
	if len(v.Silent) > 0 {
		lines = append(lines, "silent  "+hostlist.Fold(v.Silent)+": off or crashed"+then)
	}
	if len(lines) == 0 && len(v.Off) > 0 { // an earlier release does not distinguish them
		lines = append(lines, "unseen or silent  "+hostlist.Fold(v.Off)+then)
	}
	return lines
}

// abortLines returns what an abort did to nodes.
func abortLines(v api.RolloutView) (lines []string) {
	a := v.Abort
	if a == nil {
		return nil
	}
	target := a.Target.Describe()
	for _, r := range a.Returned {
		to := cmp.Or(r.To.Describe(), "no image")
		lines = append(lines, fmt.Sprintf("%s: never ran %s; returned to %s", hostlist.Fold(r.Nodes), target, to))
	}
	if len(a.Kept) > 0 {
		lines = append(lines, fmt.Sprintf("%s: stay on %s, which they have run", hostlist.Fold(a.Kept), target))
	}
	if len(a.Untried) > 0 {
		why := "it is their version without the rollout too, or their earlier one is gone; give them another image"
		if a.Target.Config != 0 {
			why = "they were not held at another revision that the history has; correct the configuration"
		}
		nodes := hostlist.Fold(a.Untried)
		lines = append(lines, fmt.Sprintf("warning: %s never ran %s and still get it: %s", nodes, target, why))
	}
	return lines
}

// formatReasons returns why a rollout is blocked, paused or aborted, and why nodes failed.
func formatReasons(v api.RolloutView) (text string) {
	if v.Blocked != "" {
		text = "\nwarning: " + printable(v.Blocked) + "\n"
	}
	for _, warning := range v.Warnings {
		text += "\nwarning: " + printable(warning) + "\n"
	}
	if v.Reason != "" {
		text += fmt.Sprintf("\n%s: %s\n", v.State, printable(v.Reason))
	}
	for _, f := range failures(v) {
		text += fmt.Sprintf("\n%s failed: %s\n", f.Nodes, f.Reason)
	}
	return text
}

// A failureGroup is nodes that failed for the same reason.
type failureGroup struct{ Nodes, Reason string }

func failures(v api.RolloutView) (groups []failureGroup) {
	nodes := map[string][]string{}
	for node, reason := range v.Failed {
		nodes[reason] = append(nodes[reason], node)
	}
	for _, reason := range slices.Sorted(maps.Keys(nodes)) {
		groups = append(groups, failureGroup{fleet.FoldNames(nodes[reason]), printable(reason)})
	}
	return groups
}
