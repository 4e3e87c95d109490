package main

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

func newRollout(a *app) *cobra.Command {
	cmd := group("rollout", "Move nodes to an image version or a configuration in waves",
		append(rollouts().commands(a), newRolloutStart(a), newRolloutList(a), newRolloutPromote(a))...)
	cmd.Long = `Move nodes to an image version or a configuration in waves. A rollout is an
operation: follow, pause or abort it with "samara operation". The commands of the
same names here leave the other operations out.`
	return cmd
}

func newRolloutStart(a *app) *cobra.Command {
	var q rollout.RolloutRequest
	var o api.ChangeOptions
	var yes, reboot bool
	cmd := &cobra.Command{
		Use:   "start [IMAGE[:VERSION]] NODES",
		Short: "Move nodes to an image version or a configuration in waves",
		Long: `Move nodes to an image version in waves. First the canaries reboot: one of each
profile and kind of hardware. Once they are ready and have passed their health
checks, the next wave begins, up to four times as large as all before it
together. If more nodes fail than --max-failures allows, or all of a wave, or the
last canary of a kind, the rollout is paused. With --rollback, all its nodes
return to what they had; unlike "samara rollback", that undoes no edit of the
configuration. Within a wave, nodes wait for the settings after, max_down,
rack_max_starting and max_starting.

Nodes reboot when they have no jobs. One that nothing can drain must be free of
users' processes, unless you add --end-jobs. Nodes in maintenance are left out.
Nodes that are off stay off, and prove nothing: without a canary that runs, the
rollout stops at its first wave.

The nodes of a wave get the version when the wave begins, and boot it from then
on. The others keep what they have, even if they reboot. Nodes that run the
version are left out, so that the same command can be repeated. With --promote,
the version becomes the image's current one when the rollout is done, and the
nodes follow the image again.

Nodes that have a place for a second image (see "samara image prefetch")
download it from the start, and are drained once they have it.

With --revision in place of an image, nodes get the changes of the configuration
since "samara node hold". With --reboot they only reboot.

With --bios, the running nodes that differ from their setting bios get those
values by their BMCs, and reboot. With --firmware, those that differ from their
setting firmware run the command, and reboot if it succeeds; nothing resets them
until they are back. Both show the differences first, have a canary for each
model, read the result back, and by default pause at the first failure.`,
		Example: `  samara rollout start debian:5 @all --dry-run
  samara rollout start debian:5 'n[001-100]' --canaries 'n[7,8]' --wave 20 --max-failures 3 --rollback
  samara rollout start --revision latest @all --group-by rack
  samara rollout start --reboot @all --method power
  samara rollout start --bios @all --rollback
  samara rollout start --firmware /opt/site/update-bios @all --only bios`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeImageAndNodes,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if !reboot && q.Revision == "" && !q.IsUpdate() {
				if len(args) < 2 {
					return usagef("want an image version and nodes, or nodes and --revision, --reboot, --bios or --firmware")
				}
				if q.Image, err = parseImage(args[0]); err != nil {
					return err
				}
				args = args[1:]
			}
			q.Select, a.timeoutFlag = joinArgs(args), "request-timeout"
			if q.IsUpdate() && !cmd.Flags().Changed("max-failures") {
				q.MaxFailures = ""
			}
			if (!yes || q.IsUpdate()) && !o.DryRun { // the differences are shown even with --yes
				plan, err := send(cmd.Context(), a, api.StartRollout, q, api.ChangeOptions{DryRun: true})
				if err != nil {
					return err
				}
				if len(plan.Waves) == 0 {
					return a.show(cmd, func(context.Context, *api.Client) (result, error) {
						return result{data: plan, text: formatRollout(plan)}, nil
					})
				}
				if err := printAside(cmd, a.rolloutPlan(cmd, plan)+"\n"); err != nil {
					return err
				}
				if err := a.confirmOperation(cmd, yes, plan); err != nil {
					return err
				}
				q = q.Confirmed(plan.Rollout)
			}
			return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				v, err := api.StartRollout.Send(ctx, c, q, o)
				if o.DryRun {
					return result{data: v, text: a.dryRunPlan(cmd, v)}, err
				}
				return result{data: v, text: formatRollout(v)}, err
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&q.Name, "name", "", "`name` of the rollout; default: that of the image version")
	f.StringVar(&q.Canaries, "canaries", "", "`nodes` of the first wave; default: a healthy one of each kind")
	f.BoolVar(&reboot, "reboot", false, "reboot nodes without a new image")
	f.StringVar(&q.Revision, "revision", "", "move nodes to this `revision` of the configuration, or to the latest")
	f.StringVar((*string)(&q.Method), "method", "", "`method`: refresh, soft-reboot, kexec, reboot or power; default: the fastest that applies the change")
	completeFlag(cmd, "method", fixedWords(fleet.Methods()...))
	f.BoolVar(&q.BIOS, "bios", false, "write the BIOS settings of the nodes' baselines")
	f.StringVar(&q.Firmware, "firmware", "", "run this `command` on nodes whose firmware differs from their baselines")
	f.IntSliceVar(&q.SuccessStatuses, "success-status", nil,
		"with --firmware, the exit `statuses` beside 0 that mean success, such as 2,6 for Dell's update packages")
	f.StringArrayVar(&q.Only, "only", nil,
		"with --bios or --firmware, look only at the entry with this `name` (repeatable)")
	refuseEmpty(cmd, "firmware", "only")
	cmd.MarkFlagsMutuallyExclusive("reboot", "revision", "bios", "firmware")
	f.StringVar(&q.GroupBy, "group-by", "", "keep nodes with the same `rack|TAG` in one wave, but for canaries")
	f.BoolVar(&q.Rollback, "rollback", false, "if more nodes fail, return all to what they have now, instead of pausing")
	f.BoolVar(&q.Promote, "promote", false, "when it is done, promote the image and remove the pins of the nodes")
	f.BoolVar(&q.NoPrefetch, "no-prefetch", false, "let nodes download the image only when they boot it")
	f.IntVar(&q.WaveSize, "wave", 0, "largest `number` of nodes in a wave; default: a quarter of all")
	f.StringVar(&q.MaxFailures, "max-failures", rollout.DefaultMaxFailures,
		"`number` or percentage of nodes that may fail, in all waves together, before the rollout is paused")
	f.DurationVar(&q.Timeout, "timeout", rollout.DefaultTimeout, "`duration` in which the nodes of a wave must be ready")
	f.DurationVar(&a.timeout, "request-timeout", defaultTimeout, "`duration` to wait for the controller to answer")
	harmFlags(cmd, fleet.HarmEndJobs, fleet.HarmEraseData)
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

func newRolloutPromote(a *app) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd := &cobra.Command{
		Use:   "promote [ROLLOUT]",
		Short: "Promote the image of a finished rollout, and unpin its nodes",
		Long: `Make the image version of a rollout that is done the current one, and remove the
pins that hold its nodes at that version, in one change. The nodes keep booting
the version, and follow later promotions. The default is the latest rollout.
The command asks first if a later version is the current one.`,
		Example:           "  samara rollout promote\n  samara rollout promote debian-5 --dry-run",
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, rollouts().names),
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := fetch(cmd.Context(), a, func(ctx context.Context, c *api.Client) (api.RolloutView, error) {
				return rollouts().find(ctx, cmd, c, args)
			})
			if err == nil && v.Superseded {
				err = a.confirm(cmd, yes || o.DryRun, "take the current version of the image back to "+v.Image.String())
			}
			if err != nil {
				return err
			}
			return a.change(cmd, o, sender(api.PromoteRollout, api.None{}, v.Name))
		},
	}
	harmFlags(cmd, fleet.HarmEraseData)
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

// newNodeHold returns "node hold" or "node unhold".
func newNodeHold(a *app, hold bool) *cobra.Command {
	var o api.ChangeOptions
	cmd, done := &cobra.Command{
		Use:     "unhold NODES",
		Short:   "Let held nodes get all changes of the configuration at once",
		Example: "  samara node unhold @all",
	}, "hold ended"
	if hold {
		cmd, done = &cobra.Command{Use: "hold NODES", Short: "Keep changes of the configuration from nodes until a rollout",
			Long: `Keep nodes at the present configuration, even if they reboot: their files,
kernel arguments, init and health checks. A rollout gives them later changes in
waves. Images, secrets and the setting local_boot are not held back, and nodes
with that setting are left out. The hold of a node ends if its MAC or IP address
changes.`,
			Example: `  samara node hold @all
  samara apply -f site.yaml
  samara rollout start --revision latest @all`}, "held"
	}
	cmd.Args, cmd.ValidArgsFunction = cobra.MinimumNArgs(1), a.completeNodes
	changeFlags(cmd, &o)
	if !hold {
		harmFlags(cmd, fleet.HarmEndJobs)
	}
	return a.showCommand(cmd, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		held, err := api.HoldNodes.Send(ctx, c, api.HoldRequest{Select: joinArgs(args), Hold: hold}, o)
		text := fleet.FoldNames(held.Names) + ": " + done
		if o.DryRun {
			text += " (dry run)"
		}
		return result{data: held, text: text + "\n" + harmLines(held.Harms)}, err
	})
}

func newRolloutList(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List rollouts",
		Long: `List rollouts, the latest first. REACHED counts the nodes whose wave has begun,
and DONE those that have become ready with the target.`,
		Example: "  samara rollout list",
		Args:    cobra.NoArgs,
	}
	return a.showCommand(cmd,
		func(ctx context.Context, c *api.Client, _ []string) (result, error) {
			all, err := api.ListRollouts.Get(ctx, c)
			t := table{head: []string{"NAME", "TARGET", "STATE", "WAVE", "DONE", "FAILED", "STARTED", "REACHED"}}
			for _, v := range all {
				t.add(v.Name, v.Describe(), string(v.State), fmt.Sprintf("%d/%d", v.Wave(), len(v.Waves)),
					fmt.Sprintf("%d/%d", v.CountReady(), v.CountNodes()), fmt.Sprint(len(v.Failed)), ago(v.Started, time.Now()),
					fmt.Sprintf("%d/%d", v.CountReached(), v.CountNodes()))
			}
			return result{data: all, table: t, names: namesOfRollouts(all)}, err
		})
}
