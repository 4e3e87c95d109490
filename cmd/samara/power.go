package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/powerplan"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

func newPower(a *app) *cobra.Command {
	cmd := group("power", "Switch machines on and off by their BMCs",
		a.newPowerAction(power.Status, "Show which machines are on"),
		a.newPowerAction(power.On, "Switch machines on; they boot from the network"),
		a.newPowerAction(power.Soft, "Ask machines to shut down"),
		a.newPowerAction(power.Off, "Switch machines off at once"),
		a.newPowerAction(power.Cycle, "Switch machines off and on"),
		a.newPowerAction(power.Reset, "Reset machines without a loss of power"),
		newPowerTrust(a),
		newPowerCheck(a))
	cmd.Long = `Switch machines on and off by their BMCs.

  to switch nodes on   samara power on NODES --wait
  to reboot them       samara reboot NODES --drain
  to follow either     samara operation watch

Without --wait or --drain, a command acts at once and needs no quorum, but
ignores jobs, order and pace. "cycle" and "reset" are for a machine that hangs.`
	return cmd
}

func newReboot(a *app) *cobra.Command {
	cmd := a.newPowerAction(api.PowerReboot, "Reboot nodes")
	cmd.Long = `Reboot nodes. Those that run shut down in order; the BMCs of those that do not
answer switch them off and on.

Use --drain, which waits for jobs and keeps to budgets, order and pace. Without
it, the nodes reboot at once, also without a quorum.`
	cmd.Example = "  samara reboot 'n[001-100]' --drain\n  samara reboot '&reboot_pending=true' --drain"
	return cmd
}

// newPowerAction returns the command for an action. One that ends what runs on a machine asks for confirmation.
func (a *app) newPowerAction(action power.Action, short string) *cobra.Command {
	var o operationFlags
	var ordered, force bool
	cmd := &cobra.Command{
		Use: string(action) + " NODES", Short: short, Args: cobra.MinimumNArgs(1), ValidArgsFunction: a.completeNodes,
		Example: fmt.Sprintf("  samara power %s 'n[001-100]'\n  samara power %s @rack3", action, action),
	}
	if action == power.On {
		cmd.Example = "  samara power on 'n[001-100]' --wait\n  samara power on @rack3 --wait"
	}
	var none any
	if action == power.Status {
		none = []power.Result{}
		a.failEmptyFlag(cmd)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if ordered && force {
			return usagef("--force: with --%s, the command waits until a firmware update is over", orderedFlag(action))
		}
		if ordered {
			return a.runOperation(cmd, powerOperation(action, joinArgs(args)), o, action != power.On)
		}
		if o.detach || o.timeout != 0 {
			return usagef("--detach and --stage-timeout need --%s", orderedFlag(action))
		}
		act := func(ctx context.Context, c *api.Client, nodes []api.NodeView, bar *progressBar) error {
			checked, err := a.checkPower(ctx, c, api.PowerPlanRequest{Select: joinArgs(args), Action: action}, nodes)
			if err != nil {
				return err
			}
			nodes = withoutNodes(nodes, checked.LeftOut)
			losses := checked.Oversteps
			if powerplan.Boots(action) {
				losses = append(a.bootLosses(ctx, c, nodes), losses...)
			}
			plan := powerplan.New(action, joinArgs(args), nodes, losses)
			if o.DryRun {
				return a.print(cmd, a.planPower(cmd, plan))
			}
			if err := printWarnings(cmd, append(powerplan.Consequences(action, nodes), losses...)...); err != nil {
				return err
			}
			if action != api.PowerReboot {
				plan.Question = "power " + plan.Question
			}
			if err := a.confirm(cmd, o.yes || !plan.Confirm, plan.Question); err != nil {
				return err
			}
			names := namesOfNodes(nodes)
			request := api.PowerRequest{Nodes: names, Action: action, Force: force, Boots: checked.Boots}
			results, err := c.Power(ctx, request, bar.update)
			if errors.Is(err, fleet.ErrUncertain) && action != power.Status {
				return uncertainPowerError(err, names)
			} else if err != nil {
				return err
			}
			bar.close()
			return a.printPower(cmd, results, checked.LeftOut...)
		}
		return a.readViews(cmd, args, none, act)
	}
	if powerplan.Interrupts(action) {
		yesFlag(cmd, &o.yes)
		harmFlags(cmd, fleet.HarmEndJobs)
	}
	if action != power.Status {
		cmd.Flags().BoolVar(&o.DryRun, "dry-run", false, "show the nodes, their states and their BMCs, and send nothing")
		cmd.Flags().BoolVar(&ordered, orderedFlag(action), false, map[string]string{
			"wait":  "start the nodes in order and at the allowed pace, and wait until they are ready; needs a quorum",
			"drain": "wait for the jobs of the nodes first, and respect budgets, order and pace; needs a quorum",
		}[orderedFlag(action)])
		cmd.Flags().BoolVar(&force, "force", false, "also act on machines whose firmware is being updated")
		o.addWaiting(cmd)
	}
	return cmd
}

// orderedFlag returns the name of the flag that makes an operation of a power action.
func orderedFlag(action power.Action) string {
	if action == power.On {
		return "wait"
	}
	return "drain"
}

// powerOperation returns the request for that operation.
func powerOperation(action power.Action, selection string) api.OperationRequest {
	switch action {
	case power.On:
		return api.OperationRequest{Purpose: fleet.PurposePowerOn, Select: selection, Power: action}
	case power.Soft, power.Off:
		return api.OperationRequest{Purpose: fleet.PurposePowerOff, Select: selection, Power: action}
	}
	return api.OperationRequest{Purpose: fleet.PurposeReboot, Select: selection, Power: action}
}

func newNodeIdentify(a *app) *cobra.Command {
	var off bool
	cmd := &cobra.Command{
		Use:   "identify NODES",
		Short: "Switch the identification lamp of machines on or off",
		Long: `Switch the identification lamp of machines on by their BMCs, so that you can find
them in the rack. It stays on until you switch it off with --off.`,
		Example:           "  samara node identify n1\n  samara node identify @rack3 --off",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
	}
	cmd.Flags().BoolVar(&off, "off", false, "switch the lamp off")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		action := power.Identify
		if off {
			action = power.IdentifyOff
		}
		return a.onNodes(cmd, args, func(ctx context.Context, c *api.Client, names []string, bar *progressBar) error {
			results, err := c.Power(ctx, api.PowerRequest{Nodes: names, Action: action}, bar.update)
			if errors.Is(err, fleet.ErrUncertain) { // without the hint for changes of the configuration
				return fmt.Errorf("%s; run the command again", err.Error())
			} else if err != nil {
				return err
			}
			bar.close()
			return a.printPower(cmd, results)
		})
	}
	return cmd
}

// uncertainPowerError returns the error of an action whose answer was lost. It does not wrap err, which would get the
// hint for changes of the configuration.
func uncertainPowerError(err error, nodes []string) error {
	selection := phrase.ShellWord(hostlist.Fold(nodes))
	return fmt.Errorf("%s; it may have taken effect; check with samara power status %s, or samara events %s",
		err.Error(), selection, selection)
}

// newPowerTrust returns the command that stores the fingerprints of certificates which are not trusted yet.
func newPowerTrust(a *app) *cobra.Command {
	var yes bool
	var o api.ChangeOptions
	cmd := &cobra.Command{
		Use: "trust NODES", Short: "Trust the present certificates of BMCs", Args: cobra.MinimumNArgs(1), ValidArgsFunction: a.completeNodes,
		Long: `Read the certificates of BMCs that use Redfish, show their SHA-256 fingerprints,
and store those of BMCs that had none. From then on, controllers send a BMC's
password only to who has its certificate. A certificate that has changed is shown
and not stored.`,
		Example: "  samara power trust 'n[001-100]'",
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var results []power.Result
		err := a.onNodes(cmd, args, func(ctx context.Context, c *api.Client, names []string, bar *progressBar) error {
			var err error
			results, err = c.Power(ctx, api.PowerRequest{Nodes: names, Action: power.Certificate}, bar.update)
			return err
		})
		if err != nil {
			return err
		}
		found, failed := groupResults(results, func(r power.Result) string { return cmp.Or(r.Certificate, "its certificate is trusted") })
		text := a.foldPlan(cmd, found.String(), func() string { return foldCertificates(results) })
		if _, err := fmt.Fprint(cmd.ErrOrStderr(), text); err != nil {
			return err
		}
		fresh := slices.DeleteFunc(results, func(r power.Result) bool { return r.Certificate == "" })
		if len(fresh) == 0 {
			return cmp.Or(a.printNoChange(cmd), failed)
		}
		names := mapSlice(fresh, func(r power.Result) string { return r.Node })
		if err := a.confirm(cmd, yes || o.DryRun, fmt.Sprintf("trust the BMCs of %s (%s)", fleet.FoldNames(names), count(len(names), "node"))); err != nil {
			return err
		}
		o.Manager = fleet.ByPowerTrust
		fingerprints := mapSlice(fresh, func(r power.Result) string { return r.Certificate })
		certificates := api.FieldValue{Field: "bmc.certificate", Value: strings.Join(fingerprints, ",")}
		p := api.Patch{Kind: fleet.ObjectNode, Select: strings.Join(names, ","), Set: []api.FieldValue{certificates}}
		err = a.change(cmd, o, sender(api.PatchConfig, p))
		return cmp.Or(err, failed)
	}
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

// foldCertificates returns what samara power trust has found, without the fingerprints.
func foldCertificates(results []power.Result) string {
	t, _ := groupResults(results, func(r power.Result) string { // the caller has the error
		if r.Certificate == "" {
			return "its certificate is trusted"
		}
		return "its certificate is not trusted yet"
	})
	return t.String()
}

// printPower prints the states of machines, and their warnings. The nodes that were left out have had theirs.
func (a *app) printPower(cmd *cobra.Command, results []power.Result, leftOut ...power.Result) error {
	t, failed := groupResults(results, func(r power.Result) string { return cmp.Or(string(r.State), "no BMC says whether it is on") })
	var warnings textGroups
	for _, r := range results {
		if r.Warning != "" {
			warnings.add(r.Node, r.Warning, r.Warning)
		}
	}
	lines := mapSlice(warnings.sorted(), func(g *textGroup) string { return fleet.FoldNames(g.nodes) + ": " + g.text })
	if len(leftOut) > 0 {
		results = append(results, leftOut...)
		slices.SortStableFunc(results, func(a, b power.Result) int { return hostlist.Compare(a.Node, b.Node) })
	}
	return cmp.Or(a.print(cmd, result{data: results, table: t}), printWarnings(cmd, lines...), failed)
}

// groupResults returns a line for each group of alike results, with their error or what describe returns. The error has the number of machines that
// failed.
func groupResults(results []power.Result, describe func(power.Result) string) (t table, err error) {
	var groups textGroups
	failed := 0
	for _, r := range results {
		if r.Error != "" {
			groups.addFailure(r.Node, r.Error, r.Cause)
			failed++
			continue
		}
		what := describe(r)
		groups.add(r.Node, what, what)
	}
	if failed > 0 {
		err = fmt.Errorf("%d of %s failed", failed, count(len(results), "machine"))
	}
	return groups.table(), err
}
