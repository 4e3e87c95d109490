package main

import (
	"fmt"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

// This file has the commands that nodes and profiles have in common. kind is fleet.ObjectNode or fleet.ObjectProfile, and
// cmd holds the texts of the command.

func (a *app) newAdd(kind string, cmd *cobra.Command) *cobra.Command {
	cmd.Use = "add " + placeholder(kind)
	cmd.Aliases = []string{"create", "new"}
	cmd.Args = cobra.MinimumNArgs(1)
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	return a.creationCommand(kind, cmd, func(args []string) api.Patch {
		return api.Patch{Kind: kind, Select: joinArgs(args), Create: true}
	})
}

// creationCommand completes a command that adds the objects of the patch for its arguments. Its flags set their fields.
func (a *app) creationCommand(kind string, cmd *cobra.Command, patch func(args []string) api.Patch) *cobra.Command {
	var flags fieldFlags
	var o api.ChangeOptions
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		p := patch(args)
		fields, err := flags.changes(&p)
		if err != nil {
			return err
		}
		return a.patch(cmd, p, fields, o)
	}
	flags.add(a, cmd, kind)
	helpAllFlag(cmd)
	changeFlags(cmd, &o)
	harmFlags(cmd, settingHarms()...)
	return cmd
}

func (a *app) newSet(kind string, cmd *cobra.Command) *cobra.Command {
	var flags fieldFlags
	var remove removeFlags
	var o api.ChangeOptions
	cmd.Use = "set " + placeholder(kind)
	cmd.Aliases = []string{"modify"}
	selected := selectArgs(cmd, kind)
	cmd.ValidArgsFunction = a.completeKind(kind)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		removed, err := remove.changes(&flags.partFlags)
		if err != nil {
			return err
		}
		p := api.Patch{Kind: kind, Select: selected(args), Remove: fieldValues(removed)}
		fields, err := flags.changes(&p)
		if err != nil {
			return err
		}
		for _, f := range fields {
			if remove.dropInterface && strings.HasPrefix(f.field, "interfaces.") {
				return usagef("--drop-interface cannot be combined with --%s", f.flag)
			}
		}
		if len(fields)+len(p.Add)+len(p.Remove) == 0 {
			return errNoChange(cmd)
		}
		return a.patch(cmd, p, fields, o)
	}
	flags.add(a, cmd, kind)
	helpAllFlag(cmd)
	remove.add(cmd)
	a.completeRemovals(cmd)
	changeFlags(cmd, &o)
	harmFlags(cmd, settingHarms()...)
	ignoredYesFlag(cmd)
	return cmd
}

func (a *app) newUnset(kind string, cmd *cobra.Command) *cobra.Command {
	var flags unsetFlags
	var o api.ChangeOptions
	cmd.Use = "unset " + placeholder(kind)
	selected := selectArgs(cmd, kind)
	cmd.ValidArgsFunction = a.completeKind(kind)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		fields, err := flags.changes(cmd)
		if err != nil {
			return err
		}
		if len(fields) == 0 {
			return errNoChange(cmd)
		}
		return a.patch(cmd, api.Patch{Kind: kind, Select: selected(args), Remove: fieldValues(fields)}, nil, o)
	}
	flags.add(cmd, kind)
	helpAllFlag(cmd)
	a.completeUnset(cmd, flags.fields)
	changeFlags(cmd, &o)
	harmFlags(cmd, settingHarms()...)
	ignoredYesFlag(cmd)
	return cmd
}

func (a *app) newCopy(kind string, cmd *cobra.Command) *cobra.Command {
	cmd.Use = "copy " + strings.ToUpper(kind) + " " + placeholder(kind)
	cmd.Aliases = []string{"cp"}
	cmd.Args = cobra.MinimumNArgs(2)
	cmd.ValidArgsFunction = a.completeKind(kind)
	return a.creationCommand(kind, cmd, func(args []string) api.Patch {
		return api.Patch{Kind: kind, From: args[0], Select: joinArgs(args[1:])}
	})
}

func (a *app) newRename(kind string, cmd *cobra.Command) *cobra.Command {
	var o api.ChangeOptions
	cmd.Use = "rename " + strings.ToUpper(kind) + " NAME"
	cmd.Aliases = []string{"mv"}
	cmd.Args = cobra.ExactArgs(2)
	cmd.ValidArgsFunction = a.completeKind(kind)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.patch(cmd, api.Patch{Kind: kind, Select: args[0], Rename: args[1]}, nil, o)
	}
	changeFlags(cmd, &o)
	return cmd
}

// newDelete also deletes networks.
func (a *app) newDelete(kind string, cmd *cobra.Command) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd.Use = "delete " + placeholder(kind)
	cmd.Aliases = []string{"rm", "remove", "del"}
	selected := selectArgs(cmd, kind)
	cmd.ValidArgsFunction = a.completeKind(kind)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		p := api.Patch{Kind: kind, Select: selected(args), Delete: true}
		if yes || o.DryRun {
			a.accepts = append(a.accepts, string(fleet.HarmDropChanges)) // a maintenance goes with its node
			return a.patch(cmd, p, nil, o)
		}
		plan, err := a.preview(cmd, o, sender(api.PatchConfig, p))
		if err != nil {
			return err
		}
		names := mapSlice(plan.Changed, func(d api.Difference) string { return d.Name })
		p.Select = foldNames(kind, names) // exactly what the user confirms
		what := "delete " + kind + " " + p.Select
		if len(names) > 1 {
			what = fmt.Sprintf("delete %s, %s", count(len(names), kind), p.Select)
		}
		if err := a.confirmPlan(cmd, plan, what); err != nil {
			return err
		}
		return a.patch(cmd, p, nil, o)
	}
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

// errNoChange is the error of a command that changes fields and has no flag for any.
func errNoChange(cmd *cobra.Command) error {
	return usagef("%s: no flag names a field to change; see %s --help", strings.TrimPrefix(cmd.CommandPath(), "samara "), cmd.CommandPath())
}

// placeholder returns "NODES" for nodes.
func placeholder(kind string) string { return strings.ToUpper(kind) + "S" }

// selectArgs makes cmd take objects of a kind, in one argument or several, or --all for all nodes. The result returns the
// selection that the arguments are.
func selectArgs(cmd *cobra.Command, kind string) func(args []string) string {
	all := false
	if kind == fleet.ObjectNode {
		cmd.Flags().BoolVarP(&all, "all", "a", false, "all nodes, as '@all' selects them")
	}
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		switch {
		case !all:
			return cobra.MinimumNArgs(1)(cmd, args)
		case len(args) > 0:
			return fmt.Errorf("--all cannot be combined with names (%s); give one of them", joinArgs(args))
		}
		return nil
	}
	return func(args []string) string {
		if all {
			return "@all"
		}
		return joinArgs(args)
	}
}

// joinArgs returns the selection that several arguments are together.
func joinArgs(args []string) string { return strings.Join(linesOf(args), ",") }

// completeKind completes arguments with objects of a kind.
func (a *app) completeKind(kind string) completion {
	switch kind {
	case fleet.ObjectNode:
		return a.completeNodes
	case fleet.ObjectProfile:
		return a.completeArgs(math.MaxInt, profileNames)
	}
	return a.completeArgs(math.MaxInt, networkNames)
}
