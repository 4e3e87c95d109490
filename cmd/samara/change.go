package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// changeFlags adds the flags of commands that change the configuration.
func changeFlags(cmd *cobra.Command, o *api.ChangeOptions) {
	dryRunFlag(cmd, &o.DryRun)
	messageFlag(cmd, &o.Message)
	cmd.Flags().Func("if", "only if nothing has changed since: `REVISION` of the configuration, or KIND/NAME@REVISION of an object, @0 if it must not exist (repeatable)", func(s string) error {
		c, err := fleet.ParseCondition(s)
		o.If = append(o.If, c)
		return err
	})
}

func dryRunFlag(cmd *cobra.Command, dryRun *bool) {
	cmd.Flags().BoolVar(dryRun, "dry-run", false, "show what would change, without changing it")
}

func messageFlag(cmd *cobra.Command, message *string) {
	cmd.Flags().StringVarP(message, "message", "m", "", "`text` for the history")
}

// ignoredYesFlag adds --yes to a command that never asks, since scripts pass it, as they do to wwctl.
func ignoredYesFlag(cmd *cobra.Command) {
	var yes bool
	yesFlag(cmd, &yes)
	cmd.Flags().Lookup("yes").Usage = "has no effect: this command does not ask"
}

// change prints what a change did.
func (a *app) change(cmd *cobra.Command, o api.ChangeOptions, do changeFunc) error {
	return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
		ch, err := do(ctx, c, o)
		return result{data: ch, text: a.changeText(cmd, ch)}, err
	})
}

// changeText returns what a change did, or its plan, which may be folded.
func (a *app) changeText(cmd *cobra.Command, ch api.Change) string {
	if !ch.DryRun {
		return formatChange(ch)
	}
	return a.foldPlan(cmd, formatChange(ch), func() string { return foldChange(ch) })
}

// printNoChange prints an empty change for programs, and nothing for people.
func (a *app) printNoChange(cmd *cobra.Command) error {
	return a.print(cmd, result{data: api.Change{Changed: []api.Difference{}}})
}

// A changeFunc sends a change with some options.
type changeFunc func(context.Context, *api.Client, api.ChangeOptions) (api.Change, error)

// sender returns the changeFunc that sends body to an endpoint.
func sender[Req any](e api.Endpoint[Req, api.Change], body Req, path ...string) changeFunc {
	return func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
		return e.Send(ctx, c, body, o, path...)
	}
}

// asDryRun returns the options for a dry run of the same change.
func asDryRun(o api.ChangeOptions) api.ChangeOptions {
	o.DryRun = true
	return o
}

// preview returns the dry run of a change.
func (a *app) preview(cmd *cobra.Command, o api.ChangeOptions, do changeFunc) (api.Change, error) {
	return fetch(cmd.Context(), a, func(ctx context.Context, c *api.Client) (api.Change, error) {
		return do(ctx, c, asDryRun(o))
	})
}

// confirmPlan shows what follows from a change, and asks whether to make it. The answer accepts its harms.
func (a *app) confirmPlan(cmd *cobra.Command, plan api.Change, what string) error {
	if a.isTerminal(cmd.InOrStdin()) {
		if err := printAside(cmd, formatBoots(plan.Boots)); err != nil {
			return err
		}
		if err := printWarnings(cmd, plan.Warnings...); err != nil {
			return err
		}
	}
	return a.confirmHarms(plan.Harms, what)
}

// confirmedChange makes a change that a dry run accepts, after confirmation.
func (a *app) confirmedChange(cmd *cobra.Command, yes bool, what string, o api.ChangeOptions, do changeFunc) error {
	if !yes && !o.DryRun {
		plan, err := a.preview(cmd, o, do)
		if err != nil {
			return err
		}
		if err := a.confirmPlan(cmd, plan, what); err != nil {
			return err
		}
	}
	return a.change(cmd, o, do)
}

// A removeFunc removes the object with a name.
type removeFunc = func(*api.Client, context.Context, string, api.ChangeOptions) (api.Change, error)

// removeBy returns the removeFunc of an endpoint that has the name in its path.
func removeBy(e api.Endpoint[api.None, api.Change]) removeFunc {
	return func(c *api.Client, ctx context.Context, name string, o api.ChangeOptions) (api.Change, error) {
		return e.Send(ctx, c, api.None{}, o, name)
	}
}

// removalCommand completes a command that removes what its one argument names. The question is what, followed by the
// argument.
func (a *app) removalCommand(cmd *cobra.Command, what string, remove removeFunc) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		do := func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
			return remove(c, ctx, args[0], o)
		}
		return a.confirmedChange(cmd, yes, what+args[0], o, do)
	}
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

// changeThatMayDelete makes a change, after confirmation if it deletes objects. The question is what, followed by the
// objects. The change fails if the configuration is no longer the one that the question was about.
func (a *app) changeThatMayDelete(cmd *cobra.Command, yes bool, what string, o api.ChangeOptions, do changeFunc) error {
	if !yes && !o.DryRun {
		plan, err := a.preview(cmd, o, do)
		if err != nil {
			return err
		}
		o.If = append(o.If, fleet.Condition{Revision: plan.Revision})
		var deleted []fleet.Ref
		for _, d := range plan.Changed {
			if d.Action == "delete" {
				deleted = append(deleted, fleet.Ref{Kind: d.Kind, Name: d.Name})
			}
		}
		if len(deleted) > 0 {
			if err := a.confirmPlan(cmd, plan, what+foldRefs(deleted)); err != nil {
				return err
			}
		}
	}
	return a.change(cmd, o, do)
}

// patch changes fields of the objects that p selects, and prints what it did. Errors name the flag of a rejected field.
func (a *app) patch(cmd *cobra.Command, p api.Patch, fields []fieldChange, o api.ChangeOptions) error {
	p.Set = fieldValues(fields)
	return a.change(cmd, o, func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
		ch, err := api.PatchConfig.Send(ctx, c, p, o)
		if r, ok := errors.AsType[*fleet.Refusal](err); ok {
			if at := slices.IndexFunc(fields, func(f fieldChange) bool { return f.field == r.Field }); at >= 0 {
				err = &fleet.Refusal{Object: r.Object, Field: flagOrField(fields[at]), Err: r.Err}
			}
		}
		return ch, err
	})
}

// flagOrField returns how an error names a field that a flag has set. One flag sets all tags or resources, so the flag
// alone does not identify these.
func flagOrField(f fieldChange) string {
	switch {
	case strings.Contains(f.field, ".tags."):
		return f.field
	case strings.Contains(f.field, "tags."), strings.HasPrefix(f.field, "resources."):
		return "--" + f.flag + ": " + f.field
	}
	return "--" + f.flag
}

func fieldValues(fields []fieldChange) []api.FieldValue {
	return mapSlice(fields, func(f fieldChange) api.FieldValue { return api.FieldValue{Field: f.field, Value: f.value} })
}

// formatChange returns what a change did. For a dry run it is the plan: what the change would do, to how many objects.
func formatChange(ch api.Change) string {
	return formatDifferences(ch.Changed, ch.Effects, !ch.DryRun) + formatOutcome(ch)
}

// formatOutcome returns the lines that follow the differences of a change: their number, reboots and warnings.
func formatOutcome(ch api.Change) string {
	var b strings.Builder
	if len(ch.Changed)+len(ch.Effects) == 0 {
		b.WriteString("nothing to change\n")
	} else if ch.DryRun {
		fmt.Fprintf(&b, "\nplan at revision %d: %s\n", ch.Revision, countChanges(ch.Changed))
	}
	b.WriteString(formatPreserved(ch.Preserved))
	b.WriteString(formatLines(ch.Consequences()))
	for _, path := range ch.Kept {
		if ch.DryRun {
			fmt.Fprintf(&b, "the present content of %s would be kept\n", printable(path))
		} else {
			fmt.Fprintf(&b, "the previous content is kept; to get it back: samara secret restore %s\n",
				phrase.ShellWord(path))
		}
	}
	return b.String() + warningLines(mapSlice(ch.Warnings, printable)) + harmLines(ch.Harms)
}

// formatLines returns each text as one line.
func formatLines(lines []string) string {
	return strings.Join(mapSlice(lines, func(line string) string { return printable(line) + "\n" }), "")
}

// formatBoots returns a line for each image version that nodes boot next.
func formatBoots(boots []api.NextBoot) string { return formatLines(api.DescribeBoots(boots)) }

// countChanges returns "add 3 nodes, set 1 profile".
func countChanges(changed []api.Difference) string {
	groups := groupBy(changed, func(d api.Difference) string { return d.Action + " " + d.Kind })
	return strings.Join(mapSlice(groups, func(alike []api.Difference) string {
		return alike[0].Action + " " + count(len(alike), alike[0].Kind)
	}), ", ")
}

// formatDifferences returns the objects that differ, with their fields. Objects that changed alike are shown together. done
// selects the past tense, and leaves out the fields of new objects and the contents of new and deleted overlays.
func formatDifferences(changed []api.Difference, effects []api.Effect, done bool) string {
	return formatObjects(changed, done) + formatEffects(changed, effects)
}

func formatObjects(changed []api.Difference, done bool) string {
	visible := slices.Clone(changed)
	for i, d := range visible {
		visible[i].Fields = fieldsBesideContents(d)
		if d.Action == "delete" || d.Action == "add" && (done || d.Kind == fleet.ObjectImage) {
			visible[i].Fields = nil
		}
		if d.Action != "set" && done {
			visible[i].Files = nil
		}
	}
	var b strings.Builder
	for _, g := range difference.Group(visible) {
		action := g.Action
		if done {
			action = map[string]string{"add": "added", "set": "set", "delete": "deleted"}[action]
		}
		if g.Nodes != "" {
			g.Name += " of " + g.Nodes
		}
		writeFields(&b, strings.TrimSpace(action+" "+g.Kind+" "+g.Name), g.Fields, g.Action == "set")
		writeContents(&b, g.Files)
	}
	return b.String()
}

// formatEffects returns the changes that nodes inherit from their profiles.
func formatEffects(changed []api.Difference, effects []api.Effect) string {
	var b strings.Builder
	for _, d := range difference.Inherited(changed, effects) {
		writeFields(&b, "via profiles, node "+d.Name, d.Fields, true)
	}
	return b.String()
}

// writeFields writes a single field behind head, and several in a table below it. needs selects what the fields need to take
// effect on a running node.
func writeFields(b *strings.Builder, head string, fields []api.Field, needs bool) {
	var t table
	for _, f := range fields {
		value := f.Was + " -> " + f.Is
		switch {
		case f.Was == "":
			value = f.Is
		case f.Is == "":
			value = f.Was + " -> (unset)"
		}
		if needs && f.Needs != "" {
			value += "  (" + f.Needs + ")"
		}
		t.add("    "+f.Name, strings.ReplaceAll(value, "\n", ", ")) // SSH keys are lines
	}
	switch len(fields) {
	case 0:
		b.WriteString(printable(head) + "\n")
	case 1:
		b.WriteString(printable(head+": "+strings.TrimSpace(t.rows[0][0])+" "+t.rows[0][1]) + "\n")
	default:
		b.WriteString(printable(head) + "\n" + t.String())
	}
}

// foldNames returns the names of nodes as ranges, and those of other objects separated by commas.
func foldNames(kind string, names []string) string { return difference.FoldNames(kind, names) }
