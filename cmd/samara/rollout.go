package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/retry"
)

func newRollout(a *app) *cobra.Command {
	return group("rollout", "Move nodes to an image version or a configuration in waves",
		newRolloutStart(a), newRolloutStatus(a), newRolloutWatch(a), newRolloutList(a), newRolloutReport(a),
		a.newRolloutChange("pause", "Begin no further wave of a rollout", fleet.RolloutPaused),
		a.newRolloutChange("resume", "Go on with a paused rollout; as many nodes may fail again", fleet.RolloutRunning),
		a.newRolloutChange("abort", "End a rollout, and return nodes that never ran its target", fleet.RolloutAborted))
}

func newRolloutStart(a *app) *cobra.Command {
	var q api.RolloutRequest
	var o api.ChangeOptions
	var yes, reboot bool
	cmd := &cobra.Command{
		Use:   "start [IMAGE[:VERSION]] NODES",
		Short: "Move nodes to an image version or a configuration in waves",
		Long: `Move nodes to an image version in waves. First a canary reboots. Once it is
ready and has passed its health checks, the next wave begins, up to four times
as large as all before it together. If more nodes fail than --max-failures
allows, or all of a wave, the rollout is paused. With --rollback, all its nodes
return to what they had.

Nodes with the setting drain reboot when they have no jobs; on others, jobs end.
Nodes that are off stay off, and prove nothing: without a canary that runs, the
rollout stops at its first wave.

The nodes of a wave get the version when the wave begins, and boot it from then
on. The others keep what they have, even if they reboot. Nodes that run the
version are left out, so that the same command can be repeated.

With --revision in place of an image, nodes get the changes of the configuration
since "samara node hold". With --reboot they only reboot.`,
		Example: `  samara rollout start debian:5 @all --dry-run
  samara rollout start debian:5 'n[001-100]' --canaries 'n[7,8]' --wave 20 --max-failures 3 --rollback
  samara rollout start --revision latest @all --group-by rack
  samara rollout start --reboot @all --method power`,
		Args: cobra.MinimumNArgs(1),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 0 {
				return a.completeArgs(1, imageNames)(cmd, args, word)
			}
			return a.completeNodes(cmd, args, word)
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if !reboot && q.Revision == "" {
				if len(args) < 2 {
					return usagef("want an image version and nodes, or nodes and --revision or --reboot")
				}
				if q.Image, err = parseImage(args[0]); err != nil {
					return err
				}
				args = args[1:]
			}
			q.Select = joinArgs(args)
			if !yes && !o.DryRun {
				var plan api.RolloutView
				if err := a.call(cmd.Context(), func(ctx context.Context, c *api.Client) error {
					plan, err = c.StartRollout(ctx, q, api.ChangeOptions{DryRun: true})
					return err
				}); err != nil {
					return err
				}
				if len(plan.Waves) == 0 {
					return a.show(cmd, func(context.Context, *api.Client) (result, error) {
						return result{data: plan, text: formatRollout(plan)}, nil
					})
				}
				verb := "reboot"
				if plan.Method == fleet.MethodRefresh {
					verb = "refresh"
				}
				cmd.PrintErrln(formatRollout(plan))
				nodes, waves := count(countNodes(plan)-len(plan.Off), "node"), count(len(plan.Waves), "wave")
				what := fmt.Sprintf("%s %s%s in %s", verb, nodes, intoTarget(plan), waves)
				if err := a.confirm(cmd, false, what); err != nil {
					return err
				}
			}
			return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				v, err := c.StartRollout(ctx, q, o)
				return result{data: v, text: formatRollout(v)}, err
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&q.Name, "name", "", "`name` of the rollout; default: that of the image version")
	f.StringVar(&q.Canaries, "canaries", "", "`nodes` of the first wave; default: the first healthy one")
	f.BoolVar(&reboot, "reboot", false, "reboot nodes without a new image")
	f.StringVar(&q.Revision, "revision", "", "move nodes to this `revision` of the configuration, or to the latest")
	f.StringVar((*string)(&q.Method), "method", "", "`method`: refresh, soft-reboot, kexec, reboot or power; default: the fastest that applies the change")
	completeFlag(cmd, "method", cobra.FixedCompletions(mapSlice(fleet.Methods(), func(m fleet.Method) string { return string(m) }), cobra.ShellCompDirectiveNoFileComp))
	cmd.MarkFlagsMutuallyExclusive("reboot", "revision")
	f.StringVar(&q.GroupBy, "group-by", "", "keep nodes with the same `rack|TAG` in one wave, but for canaries")
	f.BoolVar(&q.Rollback, "rollback", false, "if more nodes fail, return all to what they have now, instead of pausing")
	f.IntVar(&q.WaveSize, "wave", 0, "largest `number` of nodes in a wave; default: a quarter of all")
	f.StringVar(&q.MaxFailures, "max-failures", "1%", "`number` or percentage of nodes that may fail, in all waves together, before the rollout is paused")
	f.DurationVar(&q.Timeout, "timeout", 30*time.Minute, "`duration` in which the nodes of a wave must be ready")
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

func newRolloutStatus(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:               "status [ROLLOUT]",
		Short:             "Show how far a rollout is; default: the latest",
		Example:           "  samara rollout status\n  samara rollout status debian-5",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, rolloutNames),
	}
	return a.showCommand(cmd, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		v, err := findRollout(ctx, cmd, c, args)
		return result{data: v, text: formatRollout(v)}, err
	})
}

func newRolloutWatch(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "watch [ROLLOUT]",
		Short: "Follow a rollout until it ends or pauses; default: the latest",
		Long: `Print a line for each change of a rollout until it ends or pauses. The exit
status is 0 only if it is done and no node has failed.`,
		Example:           "  samara rollout watch\n  samara rollout watch debian-5",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, rolloutNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				return a.waitForRollout(ctx, cmd, c, args)
			})
		},
	}
}

// newNodeHold returns "node hold" or "node unhold".
func newNodeHold(a *app, hold bool) *cobra.Command {
	var o api.ChangeOptions
	cmd, done := &cobra.Command{Use: "unhold NODES", Short: "Let held nodes get all changes of the configuration at once", Example: "  samara node unhold @all"}, "not held"
	if hold {
		cmd, done = &cobra.Command{Use: "hold NODES", Short: "Keep changes of the configuration from nodes until a rollout",
			Long: `Keep nodes at the present configuration, even if they reboot: their files,
kernel arguments, init and health checks. A rollout gives them later changes in
waves. Images and secrets are not held back. The hold of a node ends if its MAC
or IP address changes.`,
			Example: `  samara node hold @all
  samara apply -f site.yaml
  samara rollout start --revision latest @all`}, "held"
	}
	cmd.Args, cmd.ValidArgsFunction = cobra.MinimumNArgs(1), a.completeNodes
	changeFlags(cmd, &o)
	return a.showCommand(cmd, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		held, err := c.HoldNodes(ctx, api.HoldRequest{Select: joinArgs(args), Hold: hold}, o)
		text := fleet.FoldNames(held.Names) + ": " + done
		if o.DryRun {
			text += " (dry run)"
		}
		return result{data: held, text: text + "\n"}, err
	})
}

// findRollout returns the rollout that the arguments name, or else the latest, with a notice if others have not ended.
func findRollout(ctx context.Context, cmd *cobra.Command, c *api.Client, args []string) (api.RolloutView, error) {
	all, err := c.Rollouts(ctx)
	if err != nil {
		return api.RolloutView{}, err
	}
	for i, v := range all {
		if len(args) > 0 && v.Name == args[0] {
			return v, nil
		}
		if len(args) == 0 && !v.OnlyReturns() {
			if others := unfinishedRollouts(all[i+1:]); len(others) > 0 {
				cmd.PrintErrf("%s is the latest rollout; these have not ended: %s\n", v.Name, joinRollouts(others))
			}
			return v, nil
		}
	}
	return api.RolloutView{}, fmt.Errorf("rollout: %w; samara rollout list shows all", fleet.ErrNotFound)
}

// rolloutToChange returns the name in the arguments, or else that of the only rollout that can get into a state.
func rolloutToChange(ctx context.Context, c *api.Client, args []string, state fleet.RolloutState) (string, error) {
	if len(args) > 0 {
		return args[0], nil
	}
	all, err := c.Rollouts(ctx)
	if err != nil {
		return "", err
	}
	fit := unfinishedRollouts(all)
	others := slices.DeleteFunc(slices.Clone(fit), func(v api.RolloutView) bool { return v.State == state })
	if len(others) > 0 {
		fit = others
	}
	switch len(fit) {
	case 0:
		return "", fmt.Errorf("running or paused rollout: %w; samara rollout list shows all", fleet.ErrNotFound)
	case 1:
		return fit[0].Name, nil
	}
	return "", usagef("name one of these rollouts: %s", joinRollouts(fit))
}

func unfinishedRollouts(all []api.RolloutView) []api.RolloutView {
	return slices.DeleteFunc(slices.Clone(all), func(v api.RolloutView) bool { return v.State.Ended() })
}

// joinRollouts returns "debian-5 (running), reboot-9 (paused)".
func joinRollouts(all []api.RolloutView) string {
	names := mapSlice(all, func(v api.RolloutView) string { return fmt.Sprintf("%s (%s)", v.Name, v.State) })
	return strings.Join(names, ", ")
}

const rolloutPoll = 2 * time.Second

// waitForRollout prints a line for each change of a rollout until no further step follows by itself.
func (a *app) waitForRollout(ctx context.Context, cmd *cobra.Command, c *api.Client, args []string) error {
	if err := a.onlyFormats("rollout watch prints a stream", "json"); err != nil {
		return err
	}
	for last := ""; ; {
		v, err := findRollout(ctx, cmd, c, args)
		if err != nil && (last == "" || !isTemporary(err)) {
			return err
		}
		if err == nil {
			args = []string{v.Name}
			if line := strings.TrimSuffix(rolloutSummary(v)+"; "+v.Blocked, "; "); line != last {
				last = line
				if err := a.printLine(cmd, v, line); err != nil {
					return err
				}
			}
			switch {
			case v.State == fleet.RolloutDone && len(v.Failed) == 0:
				return nil
			case v.State == fleet.RolloutPaused && len(v.Failed) == 0:
				return fmt.Errorf("rollout %s is paused: %s; samara rollout status %[1]s", v.Name, printable(v.Reason))
			case v.State != fleet.RolloutRunning:
				return fmt.Errorf("rollout %s is %s, and %s failed; samara rollout status %s", v.Name, v.State, count(len(v.Failed), "node"), v.Name)
			}
		}
		if err := retry.Sleep(ctx, rolloutPoll); err != nil {
			return err
		}
	}
}

func newRolloutList(a *app) *cobra.Command {
	return a.showCommand(&cobra.Command{Use: "list", Aliases: []string{"ls"}, Short: "List rollouts", Example: "  samara rollout list", Args: cobra.NoArgs},
		func(ctx context.Context, c *api.Client, _ []string) (result, error) {
			all, err := c.Rollouts(ctx)
			t := table{head: []string{"NAME", "TARGET", "STATE", "WAVE", "READY", "FAILED", "STARTED"}}
			for _, v := range all {
				t.add(v.Name, v.Describe(), string(v.State), fmt.Sprintf("%d/%d", v.Wave(), len(v.Waves)), fmt.Sprintf("%d/%d", readyNodes(v), countNodes(v)), fmt.Sprint(len(v.Failed)), ago(v.Started, time.Now()))
			}
			return result{data: all, table: t, names: mapSlice(all, func(v api.RolloutView) string { return v.Name })}, err
		})
}

func (a *app) newRolloutChange(verb, short string, state fleet.RolloutState) *cobra.Command {
	var o api.ChangeOptions
	cmd := a.showCommand(&cobra.Command{
		Use:               verb + " [ROLLOUT]",
		Short:             short,
		Long:              short + ".\nThe name is needed only if several rollouts fit.",
		Example:           fmt.Sprintf("  samara rollout %s\n  samara rollout %[1]s debian-5 --dry-run", verb),
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, rolloutNames),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		name, err := rolloutToChange(ctx, c, args, state)
		if err != nil {
			return result{}, err
		}
		v, err := c.SetRollout(ctx, name, state, o)
		text := formatRollout(v) + paragraph(abortLines(v))
		if o.DryRun {
			text += "\ndry run: nothing was changed\n"
		}
		return result{data: v, text: text}, err
	})
	yesFlag(cmd, new(bool))
	cmd.Flags().Lookup("yes").Usage = "has no effect: this command does not ask"
	changeFlags(cmd, &o)
	return cmd
}

func rolloutNames(ctx context.Context, c *api.Client) ([]string, error) {
	all, err := c.Rollouts(ctx)
	return mapSlice(all, func(v api.RolloutView) string { return v.Name }), err
}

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
		text = "\nwarning: " + v.Blocked + "\n"
	}
	for _, warning := range v.Warnings {
		text += "\nwarning: " + warning + "\n"
	}
	if v.Reason != "" {
		text = fmt.Sprintf("\n%s: %s\n", v.State, printable(v.Reason))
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
