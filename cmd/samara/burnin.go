package main

import (
	"cmp"
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func newBurnIn(a *app) *cobra.Command {
	cmd := group("burn-in", "Run long checks on machines before they take jobs", newBurnInStart(a), newBurnInList(a))
	cmd.Long = `The setting burn_in names long checks, such as stress-ng. A node runs them after
its health checks and before it takes jobs, if its machine is new, has replaced
another one, or was repaired. If one fails, the node is quarantined.`
	return cmd
}

func newBurnInStart(a *app) *cobra.Command {
	q := api.OperationRequest{Purpose: fleet.PurposeBurnIn}
	var o operationFlags
	cmd := &cobra.Command{
		Use:   "start NODES",
		Short: "Drain nodes in waves, and reboot them into their burn-in",
		Long: `Drain running nodes in waves, reboot them, run the checks of their setting burn_in,
and return those that pass. If a whole wave fails, the operation pauses.`,
		Example:           "  samara burn-in start @gpu --wave 8 --detach",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Select = joinArgs(args)
			return a.runOperation(cmd, q, o, true)
		},
	}
	cmd.Flags().IntVar(&q.WaveSize, "wave", 0, "`number` of nodes in a wave; default: a quarter of all")
	harmFlags(cmd, fleet.HarmEndJobs)
	o.add(cmd)
	return cmd
}

func newBurnInList(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:               "list [NODES]",
		Aliases:           []string{"ls"},
		Short:             "List the burn-ins of machines: the last ten, and those that run or are due",
		Example:           "  samara burn-in list\n  samara burn-in list n17",
		Args:              cobra.ArbitraryArgs,
		ValidArgsFunction: a.completeNodes,
	}
	return a.showCommand(cmd, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		all, err := api.ListBurnIns.Select(ctx, c, joinArgs(args))
		t := table{head: []string{"NODE", "RESULT", "ENDED", "TOOK", "FOR", "CHECKS"}}
		var names []string
		for _, v := range all {
			names = append(names, v.Node)
			for _, b := range v.BurnIns {
				verdict := "passed"
				if b.Failure != "" {
					verdict = "failed"
				}
				t.add(orDashes(v.Node, verdict, ago(b.At, time.Now()), span(time.Duration(b.Seconds)*time.Second), b.Why,
					printable(cmp.Or(b.Failure, b.Passed)))...)
			}
			switch {
			case v.Running != "":
				t.add(orDashes(v.Node, "running", "", "", v.Due, printable(v.Running))...)
			case v.Due != "":
				t.add(v.Node, "due", "-", "-", v.Due, "-")
			}
		}
		return result{data: all, table: t, names: names}, err
	})
}
