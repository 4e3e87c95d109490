package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/node/nodestate"
)

func newMaintenance(a *app) *cobra.Command {
	return group("maintenance", "Take nodes out of service, and bring them back",
		newMaintenanceStart(a), newMaintenanceEnd(a), newMaintenanceList(a))
}

func newMaintenanceStart(a *app) *cobra.Command {
	q := api.OperationRequest{Purpose: fleet.PurposeMaintenanceStart}
	var o operationFlags
	var schedule scheduleFlags
	var until string
	cmd := &cobra.Command{
		Use:   "start NODES -m REASON",
		Short: "Drain nodes, and keep them out of alarms, rollouts and repairs",
		Long: `Put nodes into maintenance. They are drained, and the command ends when their
jobs have. They stay drained, also if they reboot, until "samara maintenance end".
They raise no problems, and rollouts and repairs leave them out.

A maintenance does not end by itself: after --until it is a problem. Repeat the
command to change the reason or the end, or to switch the nodes off.

With --at the command returns at once, and the maintenance begins at that time.
Until then, Slurm starts only the jobs that will have ended by then. A duration
in --until or --deadline counts from the begin.`,
		Example: `  samara maintenance start n17 -m 'replace a fan'
  samara maintenance start @r12 -m 'new power strips' --power off --until 4h
  samara maintenance start @r12 -m 'new cables' --at 2d --deadline 30m`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			q.Select, q.Reason = joinArgs(args), o.Message
			if strings.TrimSpace(q.Reason) == "" {
				return usagef("a maintenance needs a reason, such as -m 'replace a fan'")
			}
			if q.Power != "" && q.Power != power.Off {
				return usagef("--power %q: want off", q.Power)
			}
			var begin time.Time
			if q.Schedule, begin, err = schedule.parse(time.Now()); err != nil {
				return err
			}
			if q.Until, err = parseFuture("--until", until, begin.Local()); err != nil {
				return err
			}
			return a.runOperation(cmd, q, o, q.Power != "" || q.EndJobs)
		},
	}
	cmd.Flags().StringVar((*string)(&q.Power), "power", "", "`off` shuts the nodes down once they have no jobs")
	completeFlag(cmd, "power", fixedWords("off"))
	cmd.Flags().StringVar(&until, "until", "", "`time` at which it is meant to end, such as 4h, 2d or '2026-01-31 14:30'")
	refuseEmpty(cmd, "power", "until")
	schedule.add(cmd, "go on with nodes that nothing can drain; with --deadline, end all jobs at that time")
	o.add(cmd)
	cmd.Flags().Lookup("message").Usage = "`reason` of the maintenance, which the scheduler shows too"
	return cmd
}

// parseFuture reads how long after now, or a time in the zone of now. "" is the zero time.
func parseFuture(flag, text string, now time.Time) (time.Time, error) {
	if d, err := parseSpan(text); err == nil {
		return now.Add(d).Truncate(time.Second), nil
	}
	moment, isUTC := strings.CutSuffix(text, " UTC") // as plans print it
	if isUTC {
		now = now.UTC()
	}
	t, err := parseMoment(flag, moment, now)
	switch {
	case err != nil:
		return t, usagef("%s %q: want a duration such as 4h or 2d, or a time such as '2026-01-31 14:30'", flag, text)
	case strings.Contains(text, ":") && !strings.Contains(text, fmt.Sprintf("%d:%02d", t.Hour(), t.Minute())):
		return t, usagef("%s %q: your clocks skip that time when summer time begins; give another one", flag, text)
	}
	return t, nil
}

func newMaintenanceEnd(a *app) *cobra.Command {
	q := api.OperationRequest{Purpose: fleet.PurposeMaintenanceEnd}
	var o operationFlags
	cmd := &cobra.Command{
		Use:   "end NODES",
		Short: "Boot and check nodes, and return those that pass",
		Long: `Reboot nodes that are in maintenance, or switch them on. Those that pass their
health checks and are not degraded leave the maintenance, and return to their
scheduler unless somebody else has drained them there. The others stay in it.

A node that still waits for its jobs leaves the maintenance without a reboot.
A node that a repair has restarted in vain still has its burn-in ahead of it.

--no-reboot ends the maintenance of nodes as they are, even if they are degraded
or off. Their scheduler gets them back after a minute, once they are ready.`,
		Example:           "  samara maintenance end n17\n  samara maintenance end @r12 --burn-in",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Select = joinArgs(args)
			return a.runOperation(cmd, q, o, false)
		},
	}
	cmd.Flags().BoolVar(&q.BurnIn, "burn-in", false, "run the checks of the setting burn_in too")
	cmd.Flags().BoolVar(&q.NoReboot, "no-reboot", false, "end it at once, and neither boot nor check the nodes")
	harmFlags(cmd, fleet.HarmEndJobs)
	o.add(cmd)
	return cmd
}

func newMaintenanceList(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List the nodes in maintenance",
		Long: `List the nodes in maintenance. Jobs may still run on those whose state is waiting
or draining. The others are drained, or off if they were switched off. Planned
outages follow the table.`,
		Example: "  samara maintenance list",
		Args:    cobra.NoArgs,
	}
	return a.showCommand(cmd, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		all, err := api.ListMaintenance.Get(ctx, c)
		var views []api.NodeView
		if err == nil && len(all) > 0 {
			views, err = c.ListNodes(ctx, api.NodeQuery{Select: "&state=maintenance", AllowEmpty: true, Brief: true})
		}
		var operations []api.RolloutView
		if err == nil && a.output == "table" {
			operations, err = c.Operations(ctx, "")
		}
		names := mapSlice(all, func(m fleet.Maintenance) string { return m.Node })
		t := maintenanceTable(all, views)
		text := t.String() + formatRequests(all) + formatOutages(operations)
		return result{data: all, table: t, text: text, names: names}, err
	})
}

// formatOutages returns a line for each outage that is still to begin, the next one first.
func formatOutages(operations []api.RolloutView) (text string) {
	isNotPlanned := func(v api.RolloutView) bool { return outage.PlannedFor(v.Rollout).IsZero() }
	planned := slices.DeleteFunc(operations, isNotPlanned)
	slices.SortStableFunc(planned, func(a, b api.RolloutView) int { return a.At.Compare(b.At) })
	for _, v := range planned {
		text += fmt.Sprintf("planned for %s: %s of %s", minuteOrDash(v.At), v.Name, fleet.FoldNames(v.Nodes()))
		if v.Why != "" {
			text += ": " + printable(v.Why)
		}
		text += "\n"
	}
	return text
}

// maintenanceTable has one row for the nodes that have the same maintenance and the same state.
func maintenanceTable(all []fleet.Maintenance, views []api.NodeView) table {
	byName := map[string]*api.NodeView{}
	for i, v := range views {
		byName[v.Name] = &views[i]
	}
	type row struct {
		fleet.Maintenance
		state string
	}
	rowOf := func(m fleet.Maintenance) row {
		r := row{m, maintenanceState(m.Stage, cmp.Or(byName[m.Node], &api.NodeView{}))}
		r.Node, r.Replacement = "", nil
		return r
	}
	t := table{head: []string{"NODES", "STATE", "SINCE", "UNTIL", "BY", "REASON"}}
	for _, alike := range groupBy(all, rowOf) {
		r := rowOf(alike[0])
		nodes := mapSlice(alike, func(m fleet.Maintenance) string { return m.Node })
		t.add(fleet.FoldNames(nodes), r.state, ago(r.Since, time.Now()), minuteOrDash(r.Until), r.Author,
			printable(r.Reason))
	}
	return t
}

// maintenanceState returns the state of a node in maintenance, with its jobs. Controllers of earlier releases send
// neither of the two.
func maintenanceState(stage fleet.Stage, v *api.NodeView) string {
	switch {
	case v.JobCount > 0:
		return v.Service + ": " + v.DescribeJobs()
	case v.Service != "":
		return v.Service
	case stage == fleet.StageWaiting:
		return "waiting"
	case stage == fleet.StageDrain:
		return "draining"
	case v.Down == nodestate.DownOff:
		return "off"
	}
	return "drained"
}

func minuteOrDash(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Local().Format("2006-01-02 15:04")
}

// describeMaintenance returns the line of samara node show.
func describeMaintenance(m fleet.Maintenance) string {
	text := fmt.Sprintf("%s (by %s, since %s", printable(m.Reason), m.Author, minuteOrDash(m.Since))
	if !m.Until.IsZero() {
		text += ", until " + minuteOrDash(m.Until)
	}
	if m.Stage != "" {
		text += "; jobs may still run"
	}
	if m.Replacement != nil {
		text += "; a request for new parts waits"
	}
	return text + ")"
}
