package main

// This file has the commands that "samara rollout" and "samara operation" share.

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// An operationKind is what one of those two commands is about.
type operationKind struct {
	noun    string
	one     string // the noun with its article
	example string // a name for the examples in the help

	// list returns them, the latest first. With a name, it may leave out the others.
	list func(c *api.Client, ctx context.Context, name string) ([]api.RolloutView, error)
}

func rollouts() operationKind {
	list := func(c *api.Client, ctx context.Context, _ string) ([]api.RolloutView, error) {
		return api.ListRollouts.Get(ctx, c)
	}
	return operationKind{fleet.ObjectRollout, "a rollout", "debian-5", list}
}

func operations() operationKind {
	return operationKind{fleet.ObjectOperation, "an operation", "cluster-stop-412", (*api.Client).Operations}
}

// commands returns the subcommands that both have.
func (k operationKind) commands(a *app) []*cobra.Command {
	return []*cobra.Command{
		newRolloutStatus(a, k), newRolloutWatch(a, k), newRolloutReport(a, k),
		a.newRolloutChange(k, "pause", "Let no further node of "+k.one+" begin", fleet.RolloutPaused),
		a.newRolloutChange(k, "resume", "Continue "+k.one+", and count failures from zero", fleet.RolloutRunning),
		a.newRolloutChange(k, "abort", "End "+k.one+", and return nodes that never ran its target", fleet.RolloutAborted),
	}
}

func (k operationKind) use(verb string) string { return verb + " [" + strings.ToUpper(k.noun) + "]" }

// examples returns the examples of a command from its arguments, in which NAME stands for a name.
func (k operationKind) examples(lines ...string) string {
	return strings.Join(mapSlice(lines, func(line string) string {
		return "  samara " + k.noun + " " + strings.ReplaceAll(line, "NAME", k.example)
	}), "\n")
}

func (k operationKind) names(ctx context.Context, c *api.Client) ([]string, error) {
	all, err := k.list(c, ctx, "")
	return namesOfRollouts(all), err
}

func namesOfRollouts(all []api.RolloutView) []string {
	return mapSlice(all, func(v api.RolloutView) string { return v.Name })
}

func newRolloutStatus(a *app, k operationKind) *cobra.Command {
	cmd := &cobra.Command{
		Use:               k.use("status"),
		Short:             "Show how far " + k.one + " is; default: the latest",
		Example:           k.examples("status", "status NAME"),
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, k.names),
	}
	return a.showCommand(cmd, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		v, err := k.find(ctx, cmd, c, args)
		return result{data: v, text: formatRollout(v)}, err
	})
}

func newRolloutWatch(a *app, k operationKind) *cobra.Command {
	return &cobra.Command{
		Use:   k.use("watch"),
		Short: "Follow " + k.one + " until it ends or pauses; default: the latest",
		Long: `Print a line for each change of ` + k.one + ` until it ends or pauses. The exit
status is 0 only if it is done and no node has failed.`,
		Example:           k.examples("watch", "watch NAME"),
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, k.names),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
				if a.output != "json" {
					a.ignoreFormat(cmd, k.noun+" watch prints a stream, as text or as json")
				}
				v, err := k.follow(ctx, cmd, c, args, func(v api.RolloutView, line string) error {
					return a.printLine(cmd, v, line)
				})
				if err != nil {
					return err
				}
				return errorOfEnd(v)
			})
		},
	}
}

func (a *app) newRolloutChange(k operationKind, verb, short string, state fleet.RolloutState) *cobra.Command {
	var o api.ChangeOptions
	change := api.RolloutChange{State: state}
	cmd := a.showCommand(&cobra.Command{
		Use:               k.use(verb),
		Short:             short,
		Long:              short + ".\nThe name is needed only if several " + k.noun + "s fit.",
		Example:           k.examples(verb, verb+" NAME --dry-run"),
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, k.names),
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		name, err := k.toChange(ctx, c, args, state)
		if err != nil {
			return result{}, err
		}
		v, err := api.SetRollout.Send(ctx, c, change, o, name)
		text := formatRollout(v) + paragraph(v.AbortLines(hostlist.Fold))
		if o.DryRun {
			text += "\ndry run: nothing was changed\n"
		}
		return result{data: v, text: text}, err
	})
	if state == fleet.RolloutAborted {
		cmd.Flags().BoolVar(&change.Force, "force", false, "abort although nodes are not back from a firmware update")
	}
	if state == fleet.RolloutRunning {
		cmd.Flags().Bool(string(fleet.HarmEndJobs), false, "end the jobs of nodes that nothing can drain")
	}
	ignoredYesFlag(cmd)
	changeFlags(cmd, &o)
	return cmd
}

// find returns the one that the arguments name, or else the latest, with a notice if others have not ended.
func (k operationKind) find(
	ctx context.Context, cmd *cobra.Command, c *api.Client, args []string,
) (api.RolloutView, error) {
	all, err := k.list(c, ctx, strings.Join(args, ""))
	if err != nil {
		return api.RolloutView{}, err
	}
	for i, v := range all {
		if len(args) > 0 && v.Name == args[0] {
			return v, nil
		}
		if len(args) == 0 && !v.OnlyReturns() {
			if others := unfinishedRollouts(all[i+1:]); len(others) > 0 {
				cmd.PrintErrf("%s is the latest %s; these have not ended: %s\n", v.Name, k.noun, joinRollouts(others))
			}
			return v, nil
		}
	}
	wanted := strings.Join(append([]string{k.noun}, args...), " ")
	return api.RolloutView{}, fmt.Errorf("%s: %w; samara %s list shows all", printable(wanted), fleet.ErrNotFound, k.noun)
}

// toChange returns the name in the arguments, or else that of the only one that can get into a state.
func (k operationKind) toChange(
	ctx context.Context, c *api.Client, args []string, state fleet.RolloutState,
) (string, error) {
	if len(args) > 0 {
		return args[0], nil
	}
	all, err := k.list(c, ctx, "")
	if err != nil {
		return "", err
	}
	fit := unfinishedRollouts(all)
	others := slices.DeleteFunc(slices.Clone(fit), func(v api.RolloutView) bool {
		return v.State == state || v.State == fleet.RolloutScheduled && state == fleet.RolloutRunning
	})
	if len(others) > 0 {
		fit = others
	}
	switch len(fit) {
	case 0:
		return "", fmt.Errorf("running or paused %s: %w; samara %[1]s list shows all", k.noun, fleet.ErrNotFound)
	case 1:
		return fit[0].Name, nil
	}
	return "", usagef("name one of these %ss: %s", k.noun, joinRollouts(fit))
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

// freezingPolls is how often a command asks again until the leader has frozen an operation that has ended.
const freezingPolls = 4

// pollPause returns the time between two requests for the status of an operation, given how long the last one took.
// The status of a large cluster costs a controller more, and so is asked for less often.
func pollPause(took time.Duration) time.Duration {
	return min(max(30*took, rolloutPoll/4), rolloutPoll)
}

// follow calls show with a line for each change, and returns the view once no further step follows by itself.
func (k operationKind) follow(
	ctx context.Context, cmd *cobra.Command, c *api.Client, args []string, show func(api.RolloutView, string) error,
) (api.RolloutView, error) {
	for last, patience := "", freezingPolls; ; {
		asked := time.Now()
		v, err := k.find(ctx, cmd, c, args)
		if err != nil && (last == "" || !isTemporary(err)) {
			return v, err
		}
		switch {
		case err != nil:
		case v.Freezing && patience > 0:
			args, patience = []string{v.Name}, patience-1
		default:
			args = []string{v.Name}
			if line := watchLine(v); line != last {
				last = line
				if err := show(v, line); err != nil {
					return v, err
				}
			}
			if v.State != fleet.RolloutRunning && v.State != fleet.RolloutScheduled {
				return v, nil
			}
		}
		if err := retry.Sleep(ctx, pollPause(time.Since(asked))); err != nil {
			return v, err
		}
	}
}

// watchLine returns the summary of a view, with what holds it up.
func watchLine(v api.RolloutView) string {
	parts := []string{rolloutSummary(v), v.Blocked, v.Stalled}
	if !rollout.KindOf(v.Rollout).IsRollout && v.Stalled == "" && len(v.Waits) == 1 {
		parts = append(parts, v.WaitLines()[0])
	}
	if jobs := v.JobLines(); len(jobs) > 0 {
		parts = append(parts, jobs[0])
	}
	if v.State == fleet.RolloutDone {
		parts = slices.Concat(parts, []string{v.Reason}, v.SkipLines(), v.OffLines(fleet.FoldNames))
	}
	return strings.Join(slices.DeleteFunc(parts, func(part string) bool { return part == "" }), "; ")
}

// errorOfEnd returns an error unless a rollout or an operation is done, and no node has failed.
func errorOfEnd(v api.RolloutView) error {
	name, status := v.Noun()+" "+v.Name, "samara "+v.Noun()+" status "+v.Name
	switch {
	case v.State == fleet.RolloutDone && v.Promote && v.Reason != "":
		return fmt.Errorf("%s is done, but %s", name, printable(v.Reason))
	case v.State == fleet.RolloutDone && len(v.Failed) == 0:
		return nil
	case v.State == fleet.RolloutPaused && len(v.Failed) == 0:
		return fmt.Errorf("%s is paused: %s; %s", name, printable(v.Reason), status)
	}
	err := fmt.Errorf("%s is %s, and %s failed; %s", name, v.State, count(len(v.Failed), "node"), status)
	if advice := rollout.KindOf(v.Rollout).Advice; advice != "" && len(v.Failed) > 0 {
		return fmt.Errorf("%w; %s", err, advice)
	}
	return err
}
