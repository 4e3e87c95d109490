package main

// This file folds long plans for a terminal, so that the warnings and the question at their end are seen.

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/hostlist"
	"github.com/samara-hpc/samara/internal/api"
)

const (
	maxPlanLines = 50 // a longer plan is folded
	keptLines    = 30 // a part of a folded plan that is still too long is cut to this
	fewValues    = 4  // up to this many different values are each shown with their nodes
)

// foldPlan returns a plan, or its folded form if it is long and standard output is a terminal.
func (a *app) foldPlan(cmd *cobra.Command, plan string, fold func() string) string {
	lines := strings.Count(plan, "\n")
	if lines <= maxPlanLines || !a.isTerminal(cmd.OutOrStdout()) {
		return plan
	}
	folded := fold()
	if strings.Count(folded, "\n") >= lines {
		return plan
	}
	how := "pipe the command into less"
	if f := cmd.Flags().Lookup("dry-run"); f != nil && !f.Changed {
		how = "add --dry-run and " + how
	}
	return fmt.Sprintf("This plan is folded. To see all %d lines, %s.\n\n%s", lines, how, folded)
}

// firstLines returns the first lines of a text, and the number of the others.
func firstLines(text string) string {
	lines := slices.Collect(strings.Lines(text))
	if len(lines) <= keptLines+1 {
		return text
	}
	kept := keptLines
	for kept > keptLines/2 && strings.HasPrefix(lines[kept], " ") { // an object keeps its indented fields
		kept--
	}
	return fmt.Sprintf("%s… and %d more lines\n", strings.Join(lines[:kept], ""), len(lines)-kept)
}

// groupBy returns the items that have the same key together, in the order of their first items.
func groupBy[T any, K comparable](items []T, key func(T) K) (groups [][]T) {
	index := map[K]int{}
	for _, item := range items {
		k := key(item)
		if _, known := index[k]; !known {
			index[k], groups = len(groups), append(groups, nil)
		}
		groups[index[k]] = append(groups[index[k]], item)
	}
	return groups
}

// foldValues returns one text for the values that some nodes have: "SN1 … SN9 (600 values)". If there are few values,
// the rare ones may be mistakes, so their nodes are named: "false; true on n150".
func foldValues[T any](items []T, node, value func(T) string) string {
	groups := groupBy(items, value)
	if len(groups) > fewValues {
		return fmt.Sprintf("%s … %s (%d values)", value(groups[0][0]), value(groups[len(groups)-1][0]), len(groups))
	}
	slices.SortStableFunc(groups, func(a, b []T) int { return len(b) - len(a) })
	text := value(groups[0][0])
	for _, rare := range groups[1:] {
		text += fmt.Sprintf("; %s on %s", value(rare[0]), fleet.FoldNames(mapSlice(rare, node)))
	}
	return text
}

// foldNodes merges the rows that differ only in the node, which is the first column, and in the value of one more.
func (t table) foldNodes(column int) table {
	folded := table{head: t.head}
	for _, rows := range groupBy(t.rows, func(row []string) string {
		return fmt.Sprintf("%q %t %q", row[1:column], row[column] == "-", row[column+1:])
	}) {
		row := slices.Clone(rows[0])
		node := func(r []string) string { return r[0] }
		row[0] = hostlist.Fold(mapSlice(rows, node))
		row[column] = foldValues(rows, node, func(r []string) string { return r[column] })
		folded.add(row...)
	}
	return folded
}

// foldChange returns the folded plan of a change.
func foldChange(ch api.Change) string { return foldDifferences(ch) + formatOutcome(ch) }

// foldDifferences shows nodes together if the same fields of them change. It ends with what must not be cut off:
// the settings that erase disks, and every object that is deleted.
func foldDifferences(ch api.Change) string {
	var alike []api.Difference
	var deleted []fleet.Ref
	name := func(d api.Difference) string { return d.Name }
	for _, group := range groupBy(ch.Changed, differenceShape) {
		fields := slices.Clone(group[0].Fields)
		for i := range fields {
			fields[i].Was = foldValues(group, name, func(d api.Difference) string { return d.Fields[i].Was })
			fields[i].Is = foldValues(group, name, func(d api.Difference) string { return d.Fields[i].Is })
		}
		for _, d := range group {
			d.Fields = fields
			if d.Action == "delete" {
				deleted = append(deleted, fleet.Ref{Kind: d.Kind, Name: d.Name})
			} else {
				alike = append(alike, d)
			}
		}
	}
	whole := formatObjects(alike, false) + formatEffects(ch.Changed, ch.Effects)
	text := firstLines(whole)
	if text != whole {
		text += formatWipeSettings(ch)
	}
	if len(deleted) > 0 {
		text += printable("delete "+foldRefs(deleted)) + "\n"
	}
	return text
}

// formatWipeSettings returns where a change sets a field such as scratch_wipe, and which nodes inherit one.
// Switching encrypt_disks on or off counts too.
func formatWipeSettings(ch api.Change) string {
	onlyWipes := func(fields []api.Field) []api.Field {
		return slices.DeleteFunc(slices.Clone(fields), func(f api.Field) bool {
			switchesEncryption := f.Name == "encrypt_disks" && (f.Is == "true" || f.Was == "true")
			return !switchesEncryption && (!strings.Contains(f.Name, "wipe") || f.Is != "true")
		})
	}
	var own []api.Difference
	for _, d := range ch.Changed {
		d.Fields = onlyWipes(d.Fields)
		if len(d.Fields) > 0 {
			own = append(own, d)
		}
	}
	inherited := mapSlice(ch.Effects, func(e api.Effect) api.Effect {
		return api.Effect{Nodes: e.Nodes, Fields: onlyWipes(e.Fields)}
	})
	return formatObjects(own, false) + formatEffects(own, inherited)
}

// differenceShape is the same for nodes of which the same fields are set, changed or unset.
func differenceShape(d api.Difference) string {
	if d.Kind != fleet.ObjectNode {
		return d.Kind + "/" + d.Name
	}
	return fmt.Sprint(d.Action, mapSlice(d.Fields, func(f api.Field) string {
		return fmt.Sprintf("%q %t %t", f.Name, f.Was == "", f.Is == "")
	}))
}
