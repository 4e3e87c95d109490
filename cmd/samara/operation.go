package main

// This file starts the operations that are no rollouts. operationstatus.go has the commands that both share.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

func newOperation(a *app) *cobra.Command {
	cmd := group("operation", "Follow, pause or abort maintenance, ordered power, repairs and rollouts",
		append(operations().commands(a), newOperationList(a), newOperationSkip(a))...)
	cmd.Long = `Whatever takes nodes out of service or brings them back is an operation: a
rollout, the start or end of a maintenance, "power" and "reboot" with --drain or
--wait, the stop or start of the cluster, a repair, or a burn-in. The controllers
carry it out, also if the command that started it has ended or the leader fails.

All operations together respect the settings after, max_down, rack_max_starting
and max_starting. In a pause, nodes that wait for their jobs take new ones again,
and those that are already rebooting or shutting down finish that.

On a node that nothing can drain, an operation waits while users have processes.
"operation resume --end-jobs" lets it end them, also if it is not paused. It
ends no jobs that a scheduler or a drain command waits for.

Your later order about a node wins. "power off", "power soft", "maintenance start"
and "node delete" take the node out of each earlier operation that would start or
reboot it, and "operation skip" takes it out of any.`
	return cmd
}

func newOperationList(a *app) *cobra.Command {
	var reports bool
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List operations, the latest first",
		Example: "  samara operation list\n  samara operation list --reports",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().BoolVar(&reports, "reports", false, "list all that have a frozen report, and not the last 20 of each kind")
	return a.showCommand(cmd, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		if reports {
			rows, err := api.ListReports.Get(ctx, c)
			t, names := operationTable(rows)
			return result{data: rows, table: t, names: names}, err
		}
		all, err := c.Operations(ctx, "")
		t, names := operationTable(mapSlice(all, api.RolloutView.Row))
		return result{data: all, table: t, names: names}, err
	})
}

func operationTable(rows []rollout.ListedOperation) (t table, names []string) {
	t = table{head: []string{"NAME", "STATE", "DONE", "FAILED", "STARTED", "NODES"}, fit: true}
	for _, r := range rows {
		start := ago(r.Started, time.Now())
		if !r.At.IsZero() {
			start = "at " + minuteOrDash(r.At)
		}
		t.add(r.Name, string(r.State), fmt.Sprintf("%d/%d", r.Done, r.Count), fmt.Sprint(r.Failed), start, r.Nodes)
	}
	return t, mapSlice(rows, func(r rollout.ListedOperation) string { return r.Name })
}

func newOperationSkip(a *app) *cobra.Command {
	var q rollout.SkipRequest
	var o api.ChangeOptions
	cmd := a.showCommand(&cobra.Command{
		Use:   "skip NODES",
		Short: "Take nodes out of operations, which go on without them",
		Long: `Take nodes out of the rollouts and other operations that still have something to
do to them. Each goes on with its other nodes, as far as its budgets and its
order allow. A node keeps the image and the configuration that it has, and takes
jobs again. A boot or a shutdown that has already begun goes on.

A node whose firmware is being updated is refused. The start of a maintenance is
included only if you name it with --operation.`,
		Example:           "  samara operation skip stor3\n  samara operation skip @rack3 --operation debian-5 --dry-run",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		q.Select = joinArgs(args)
		skips, err := api.SkipNodes.Send(ctx, c, q, o)
		var lines []string
		for _, skip := range skips {
			lines = append(lines, fmt.Sprintf("%s: skipped in %s", fleet.FoldNames(skip.Nodes), skip.Operation))
			lines = append(lines, mapSlice(skip.Notes, func(note string) string { return "  " + printable(note) })...)
		}
		if o.DryRun {
			lines = append(lines, "", "dry run: nothing was changed")
		}
		return result{data: skips, text: strings.Join(lines, "\n") + "\n"}, err
	})
	cmd.Flags().StringVar(&q.Operation, "operation", "", "skip them only in the operation with this `name`")
	ignoredYesFlag(cmd)
	changeFlags(cmd, &o)
	return cmd
}

// operationFlags are those of every command that starts an operation.
type operationFlags struct {
	api.ChangeOptions
	yes, detach bool
	timeout     time.Duration
}

// add adds the flags to a command that always starts an operation.
func (o *operationFlags) add(cmd *cobra.Command) {
	o.addWaiting(cmd)
	yesFlag(cmd, &o.yes)
	changeFlags(cmd, &o.ChangeOptions)
}

func (o *operationFlags) addWaiting(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&o.detach, "detach", false, "return once the operation has started")
	cmd.Flags().DurationVar(&o.timeout, "stage-timeout", 0, fmt.Sprintf(
		"`duration` that a node has to get ready (default %.0fm), or to shut down (default %.0fm)",
		rollout.DefaultTimeout.Minutes(), rollout.DefaultStopTimeout.Minutes()))
}

// scheduleFlags are those of the commands that can begin at a set time.
type scheduleFlags struct {
	at, deadline string
	endJobs      bool
}

// add adds the flags. usage says what --end-jobs does.
func (f *scheduleFlags) add(cmd *cobra.Command, usage string) {
	cmd.Flags().StringVar(&f.at, "at", "", "begin at this `time`, such as '2027-03-02 08:00', or after 2d")
	cmd.Flags().StringVar(&f.deadline, "deadline", "", "pause if jobs still run this `time` after the begin, such as 30m")
	cmd.Flags().BoolVar(&f.endJobs, "end-jobs", false, usage)
	refuseEmpty(cmd, "at", "deadline")
}

// parse returns the schedule, and when the operation begins by this machine's clock.
func (f scheduleFlags) parse(now time.Time) (s fleet.Schedule, begin time.Time, err error) {
	if s.At, err = parseFuture("--at", f.at, now); err != nil {
		return s, now, err
	}
	begin, s.EndJobs = cmp.Or(s.At, now.Truncate(time.Second)), f.endJobs && f.deadline != ""
	deadline, err := parseFuture("--deadline", f.deadline, begin.Local())
	switch {
	case err != nil:
	case f.deadline != "" && !deadline.After(begin):
		err = usagef("--deadline %q: want a time after the begin, such as 30m", f.deadline)
	case f.deadline != "":
		s.Deadline = deadline.Sub(begin)
	}
	return s, begin, err
}

// runOperation starts an operation and follows it to its end. If asks is set, a person confirms its plan first.
func (a *app) runOperation(cmd *cobra.Command, q api.OperationRequest, o operationFlags, asks bool) error {
	if o.timeout != 0 && (o.timeout < time.Minute || o.timeout > fleet.MaxRolloutTimeout) {
		return usagef("--stage-timeout %s: want 1m to %.0fh", o.timeout, fleet.MaxRolloutTimeout.Hours())
	}
	q.Timeout = o.timeout
	start := func(options api.ChangeOptions) (api.RolloutView, error) {
		v, err := fetch(cmd.Context(), a, func(ctx context.Context, c *api.Client) (api.RolloutView, error) {
			v, err := api.StartOperation.Send(ctx, c, q, options)
			if errors.Is(err, fleet.ErrNoRoute) {
				err = fmt.Errorf("%w: that controller's release has no operations; upgrade all controllers", err)
			}
			if errors.Is(err, fleet.ErrNotLeader) && cmd.Flags().Lookup(orderedFlag(q.Power)) != nil {
				err = fmt.Errorf("%w; without --%s the command needs no majority, but ignores order, pace and jobs",
					err, orderedFlag(q.Power))
			}
			return v, err
		})
		if q.Purpose == fleet.PurposeClusterStop && q.At.IsZero() {
			err = withStopByPower(err)
		}
		return v, err
	}
	confirms := asks && !o.yes && !o.DryRun
	var warnings []string
	if confirms {
		plan, err := start(api.ChangeOptions{DryRun: true})
		if err != nil {
			return err
		}
		show := a.rolloutPlan
		if a.accepts.Check(plan.Harms...) == nil { // no question will show them
			show = a.dryRunPlan
		}
		if err := printAside(cmd, show(cmd, plan)+"\n"); err != nil {
			return err
		}
		if err := a.confirmOperation(cmd, false, plan); err != nil {
			return err
		}
		q, warnings = q.Confirmed(plan.Rollout), plan.Warnings
	}
	v, err := start(o.ChangeOptions)
	switch {
	case err != nil:
		return err
	case o.DryRun:
		return a.print(cmd, result{data: v, text: a.dryRunPlan(cmd, v) + "\ndry run: nothing was changed\n"})
	case o.detach || !q.At.IsZero():
		return a.print(cmd, result{data: v, text: formatRollout(v)})
	case !confirms:
		warnings = v.Warnings
		if err := printWarnings(cmd, warnings...); err != nil {
			return err
		}
	}
	return a.followOperation(cmd, v.Name, warnings)
}

// withStopByPower gives the error of a stop that has found no majority the command that needs none.
func withStopByPower(err error) error {
	const advice = "a stop of the cluster needs a majority of the controllers; to shut all nodes down without one, " +
		"in no order and with their jobs: samara power soft @all --yes"
	switch {
	case errors.Is(err, fleet.ErrNotLeader): // its own advice is about lost controllers
		return fmt.Errorf("%w: %s", fleet.ErrNotLeader, advice)
	case errors.Is(err, fleet.ErrUnavailable), errors.Is(err, fleet.ErrUncertain):
		return fmt.Errorf("%w; %s", err, advice)
	}
	return err
}

// confirmOperation asks whether to accept the harms of a plan, and then whether to start it.
func (a *app) confirmOperation(cmd *cobra.Command, yes bool, plan api.RolloutView) error {
	if err := a.acceptHarms(plan.Harms); err != nil {
		return err
	}
	return a.confirm(cmd, yes, rollout.Describe(plan).Question)
}

// dryRunPlan returns the text of a plan, and then its harms.
func (a *app) dryRunPlan(cmd *cobra.Command, plan api.RolloutView) string {
	if len(plan.Harms) == 0 {
		return a.rolloutPlan(cmd, plan)
	}
	return a.rolloutPlan(cmd, plan) + "\n" + harmLines(plan.Harms)
}

// followOperation shows the progress of an operation on stderr, and prints its status when it has ended or paused.
// For programs, that also has the warnings of its plan, such as the nodes that were left out.
func (a *app) followOperation(cmd *cobra.Command, name string, warnings []string) error {
	cmd.PrintErrf("started %s, which goes on if you leave; to end it: samara operation abort %[1]s\n", name)
	return a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		v, err := operations().follow(ctx, cmd, c, []string{name}, func(v api.RolloutView, line string) error {
			if v.State != fleet.RolloutRunning { // the status follows
				return nil
			}
			return printAside(cmd, printable(line)+"\n")
		})
		if err != nil {
			return err
		}
		text := formatRollout(v)
		v.Warnings = append(warnings, v.Warnings...)
		if err := a.print(cmd, result{data: v, text: text}); err != nil {
			return err
		}
		return errorOfEnd(v)
	})
}

func newClusterStop(a *app) *cobra.Command {
	q := api.OperationRequest{Purpose: fleet.PurposeClusterStop}
	var o operationFlags
	var schedule scheduleFlags
	cmd := &cobra.Command{
		Use:   "stop",
		Short: "Drain all nodes and shut them down in order",
		Long: `Drain all nodes, wait for their jobs, and shut them down by their BMCs. A profile
stops after the nodes that name it in their setting after. A machine that is still
on after --stage-timeout loses its power, unless it boots its own disk. One with
kept filesystems loses it only with --end-jobs. Budgets do not apply.

Repairs and ordered power-ons are aborted, and other operations are paused. The
controllers stay on, and remember for "samara cluster start" which nodes ran. No
node takes jobs until then. If all controllers are off before the stop is done,
it pauses until you resume it.

With --end-jobs and without --deadline, all jobs end at once, and the stop needs
neither a scheduler nor a person to finish. It replaces a stop or a start that
runs. A UPS should run that with --yes, and "samara power soft @all --yes" if it
fails, since only that works without a majority of the controllers.

With --at the command returns at once, and the controllers begin at that time.
Until then, Slurm starts only the jobs that will have ended by then.`,
		Example: `  samara cluster stop --dry-run
  samara cluster stop -m 'work on the cooling' --at 7d --deadline 30m --end-jobs`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if q.Schedule, _, err = schedule.parse(time.Now()); err != nil {
				return err
			}
			if schedule.endJobs && q.Deadline == 0 {
				q.Deadline, q.EndJobs = rollout.AtOnce, true
			}
			if q.NoDrain {
				a.accepts = append(a.accepts, string(fleet.HarmEndJobs))
			}
			return a.runOperation(cmd, q, o, true)
		},
	}
	schedule.add(cmd, "end all jobs at once, or with --deadline at that time")
	cmd.Flags().BoolVar(&q.NoDrain, "no-drain", false, "do not wait for jobs, and do not ask the scheduler")
	o.add(cmd)
	return cmd
}

func newClusterStart(a *app) *cobra.Command {
	q := api.OperationRequest{Purpose: fleet.PurposeClusterStart}
	var o operationFlags
	cmd := &cobra.Command{
		Use:   "start",
		Short: "Switch on in order the nodes that ran before the last stop",
		Long: `Switch on the nodes that ran before the last "samara cluster stop", apart from
those in maintenance, and return them to their scheduler. A node starts when the
profiles in its setting after are ready, and when max_starting and
rack_max_starting leave room. If all controllers are off before the start is
done, it pauses until you resume it.`,
		Example: "  samara cluster start --dry-run\n  samara cluster start",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return a.runOperation(cmd, q, o, false) },
	}
	cmd.Flags().BoolVar(&q.NoPower, "no-power", false, "only end the stop, so that the nodes which run take jobs again")
	o.add(cmd)
	return cmd
}
