package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/orderedset"
	"github.com/samara-hpc/samara/internal/monitor/problem"
)

func newProblem(a *app) *cobra.Command {
	return group("problem", "List and silence the problems of the status",
		newProblemList(a), newProblemSilence(a), newProblemUnsilence(a), newProblemSilences(a))
}

func newProblemList(a *app) *cobra.Command {
	var all bool
	cmd := a.showCommand(&cobra.Command{
		Use:     "list [CODE]",
		Aliases: []string{"ls"},
		Short:   "List problems",
		Long: `List the problems that samara status shows. With a code, list every problem of
that kind with its fix, also those that the status only counts.`,
		Example: `  samara problem list
  samara problem list node-degraded
  samara problem list --all -o json`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeProblem,
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		problems, err := c.Problems(ctx, strings.Join(args, ""), all)
		now := time.Now()
		r := result{data: problems, names: []string{}, table: a.problemTable(problems, now)}
		for _, p := range problems {
			r.names = orderedset.Add(r.names, string(p.Code))
		}
		if len(args) > 0 {
			r.text = strings.Join(mapSlice(problems, func(p api.Problem) string { return formatProblem(p, now) }), "")
		}
		return r, err
	})
	cmd.Flags().BoolVarP(&all, "all", "a", false, "also list silenced problems")
	return cmd
}

func (a *app) problemTable(problems []api.Problem, now time.Time) table {
	t := table{head: []string{"CODE", "SEVERITY", "SINCE", "SUBJECT", "NODES", "REASON"}}
	if a.output == "csv" {
		t.head = append(t.head, "NODE_NAMES")
	}
	for _, p := range problems {
		severity, since := string(p.Severity), ago(p.Since, now)
		if p.Silence != nil {
			severity = "silenced"
		}
		if a.output == "csv" {
			since = p.Since.Format(time.RFC3339)
		}
		row := []string{string(p.Code), severity, since, orDash(p.Subject), fmt.Sprint(len(p.Nodes)), p.What}
		if a.output == "csv" {
			row = append(row, hostlist.Fold(p.Nodes))
		}
		t.add(row...)
	}
	return t
}

// formatProblem returns a problem with its fix and its code. Earlier releases send no code.
func formatProblem(p api.Problem, now time.Time) string {
	text := fmt.Sprintf("problem: %s\n", printable(p.What))
	if p.Fix != "" {
		text += fmt.Sprintf("    fix: %s\n", printable(p.Fix))
	}
	if p.Code != "" {
		text += fmt.Sprintf("   code: %s\n", printable(problemCode(p, now)))
	}
	return text
}

// problemCode returns "node-silent, warning, began 5m00s ago".
func problemCode(p api.Problem, now time.Time) string {
	text := fmt.Sprintf("%s, %s, began %s", p.Code, p.Severity, ago(p.Since, now))
	if p.Subject != "" {
		text += ", subject " + p.Subject
	}
	if s := p.Silence; s != nil {
		text += fmt.Sprintf(", silenced for %s by %s: %s", span(s.Until.Sub(now)), s.Author, s.Reason)
	}
	return text
}

func newProblemSilence(a *app) *cobra.Command {
	var o api.ChangeOptions
	var duration, reason, subject string
	cmd := a.showCommand(&cobra.Command{
		Use:   "silence CODE [NODES] --for DURATION --reason TEXT",
		Short: "Hide a known problem for a time",
		Long: `Hide one kind of problem from the status, its exit status and the metrics. With
NODES or --subject, others that get the problem are still shown. Without, every
problem with that code is hidden, also new ones. Rollouts and events ignore
silences.`,
		Example: `  samara problem silence node-silent n7 --for 3d --reason 'waits for a new board'
  samara problem silence controller-down --subject head2 --for 2h --reason moves`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeProblem,
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		r := api.SilenceRequest{Code: args[0], Subject: subject, Select: joinArgs(args[1:]),
			Reason: cmp.Or(reason, o.Message)}
		if duration == "" || r.Reason == "" {
			return result{}, usagef("problem silence needs --for and --reason, such as: --for 8h --reason 'new board'")
		}
		var err error
		if r.For, err = parseSpan(duration); err != nil {
			return result{}, usagef("--for %q: want a duration such as 90m, 8h or 3d", duration)
		}
		o.Message = cmp.Or(o.Message, reason)
		done, err := api.AddSilence.Send(ctx, c, r, o)
		return silenceResult(done, "silenced until "+done.Silence.Until.Local().Format(time.DateTime)), err
	})
	cmd.Flags().StringVar(&duration, "for", "", "`duration` of the silence, such as 90m, 8h or 3d")
	cmd.Flags().StringVar(&reason, "reason", "", "`text` that explains it to others")
	subjectFlag(cmd, &subject)
	changeFlags(cmd, &o)
	return cmd
}

func subjectFlag(cmd *cobra.Command, subject *string) {
	cmd.Flags().StringVar(subject, "subject", "", "only problems with this `subject`, such as a controller or a rollout")
	refuseEmpty(cmd, "subject")
}

func newProblemUnsilence(a *app) *cobra.Command {
	var subject string
	var o api.ChangeOptions
	cmd := a.showCommand(&cobra.Command{
		Use:               "unsilence CODE [NODES]",
		Short:             "Show a silenced problem again",
		Example:           `  samara problem unsilence node-silent n7`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeProblem,
	}, func(ctx context.Context, c *api.Client, args []string) (result, error) {
		r := api.SilenceRequest{Code: args[0], Subject: subject, Select: joinArgs(args[1:])}
		done, err := c.Unsilence(ctx, r, o)
		return silenceResult(done, "no longer silenced"), err
	})
	subjectFlag(cmd, &subject)
	changeFlags(cmd, &o)
	return cmd
}

func silenceResult(done api.SilenceChange, action string) result {
	text := printable(done.Silence.String()) + ": " + action
	if done.DryRun {
		text += " (dry run)"
	}
	return result{data: done, text: text + "\n" + warningLines(mapSlice(done.Warnings, printable))}
}

func newProblemSilences(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "silences",
		Short:   "List the silences that have not expired",
		Example: `  samara problem silences`,
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		silences, err := api.ListSilences.Get(ctx, c)
		t := table{head: []string{"PROBLEM", "UNTIL", "WHO", "REASON"}}
		if a.output == "csv" {
			t.head = append(t.head, "NODE_NAMES")
		}
		for _, s := range silences {
			row := []string{s.String(), s.Until.Local().Format(time.DateTime), s.Author, s.Reason}
			if a.output == "csv" {
				row = append(row, hostlist.Fold(s.Nodes))
			}
			t.add(row...)
		}
		return result{data: silences, names: mapSlice(silences, fleet.Silence.String), table: t}, err
	})
}

// completeProblem completes a code, and then nodes.
func (a *app) completeProblem(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return a.completeNodes(cmd, args[1:], word)
	}
	describe := func(k problem.Kind) string { return cobra.CompletionWithDesc(string(k.Code), k.Meaning) }
	return mapSlice(problem.Kinds(), describe), cobra.ShellCompDirectiveNoFileComp
}
