package main

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
)

func newPowerCheck(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check NODES",
		Short: "Show what BMCs offer, without switching anything",
		Long: `Log in to the BMCs of nodes, and show what the power commands and the console
would use: the system, the request for each action, the boot override and the
way to the console. Nothing is switched or set. Nodes with the same findings are
shown together. The exit status is 1 if a node has a problem.`,
		Example:           "  samara power check 'n[001-100]'",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		read := func(ctx context.Context, c *api.Client, names []string, bar *progressBar) error {
			checks, err := api.CheckPower.Call(ctx, c, api.PowerCheckRequest{Nodes: names}, bar.update)
			if err != nil {
				return err
			}
			bar.close()
			return a.printChecks(cmd, checks)
		}
		return a.readNodes(cmd, args, []power.Check{}, read)
	}
	a.failEmptyFlag(cmd)
	return cmd
}

// printChecks prints checks. The error has the number of nodes with problems.
func (a *app) printChecks(cmd *cobra.Command, checks []power.Check) error {
	failed := 0
	for _, c := range checks {
		if len(c.Problems) > 0 {
			failed++
		}
	}
	err := a.print(cmd, result{data: checks, text: describeChecks(checks)})
	if err == nil && failed > 0 {
		err = fmt.Errorf("%s of %d with problems", count(failed, "machine"), len(checks))
	}
	return err
}

// describeChecks returns a paragraph for each group of alike BMCs, and then the warnings and problems.
func describeChecks(checks []power.Check) string {
	var kinds, problems, warnings textGroups
	for _, c := range checks {
		if text := describeCheck(c); text != "" {
			kinds.add(c.Node, text, text)
		}
		if last := len(c.Problems) - 1; last >= 0 {
			problems.addMessages(c.Node, c.Problems[:last]...)
			problems.addFailure(c.Node, c.Problems[last], c.Cause)
		}
		warnings.addMessages(c.Node, c.Warnings...)
	}
	var paragraphs []string
	for _, g := range kinds.sorted() {
		head := fmt.Sprintf("%s (%s)\n", fleet.FoldNames(g.nodes), count(len(g.nodes), "node"))
		paragraphs = append(paragraphs, head+g.text)
	}
	return joinParagraphs(append(paragraphs, warnings.lines("warning: ")+problems.lines("problem: "))...)
}

// describeCheck returns the findings of a check, or "" if its BMC was not reached.
func describeCheck(c power.Check) string {
	if c.State == "" && len(c.Problems) > 0 {
		return ""
	}
	var t table
	add := func(name, value string) { t.addIfSet("  "+name, value) }
	add("protocol", c.Protocol)
	add("bmc", c.BMC)
	if c.System != "" {
		add("system", fmt.Sprintf("%s (%s)", c.System, c.Reason))
	}
	for _, a := range []power.Action{power.On, power.Off, power.Soft, power.Cycle, power.Reset} {
		add(string(a), c.Actions[a])
	}
	add("boot", c.Boot)
	add("console", c.Console)
	return t.String()
}

// joinParagraphs puts empty lines between the texts that are not empty.
func joinParagraphs(texts ...string) string {
	return strings.Join(slices.DeleteFunc(texts, func(text string) bool { return text == "" }), "\n")
}
