package main

// This file has the checks for flags whose empty value would be ignored, or would stand for everything. Such a value
// comes from a shell variable that is not set. A command that changes something refuses it, unless it clears a setting.

import (
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// The annotations of such flags.
const (
	emptyRefused = "empty-refused"
	emptyWarned  = "empty-warned"
	emptyClears  = "empty-clears"
)

// refuseEmpty makes an empty value of these flags an error, also in a command that only reads.
func refuseEmpty(cmd *cobra.Command, names ...string) { annotateFlags(cmd, emptyRefused, names...) }

// warnOfEmpty makes an empty value of these flags a warning, in a command that only reads.
func warnOfEmpty(cmd *cobra.Command, names ...string) { annotateFlags(cmd, emptyWarned, names...) }

// clearByEmpty declares that an empty value of these flags clears a setting.
func clearByEmpty(cmd *cobra.Command, names ...string) { annotateFlags(cmd, emptyClears, names...) }

func annotateFlags(cmd *cobra.Command, annotation string, names ...string) {
	for _, name := range names {
		if err := cmd.Flags().SetAnnotation(name, annotation, []string{}); err != nil {
			panic(err) // there is no such flag
		}
	}
}

// checkEmptyFlags refuses the empty flags of cmd, or warns of them.
func checkEmptyFlags(cmd *cobra.Command) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		_, isField := f.Value.(*namedValue)
		checksItself := isField || f.Value.Type() == "func" || cmd.Root().PersistentFlags().Lookup(f.Name) == f
		switch {
		case err != nil || checksItself || !isEmptyFlag(f) || f.Annotations[emptyClears] != nil:
		case f.Annotations[emptyRefused] != nil || changesSomething(cmd):
			err = emptyFlagError(f)
		case f.Annotations[emptyWarned] != nil:
			err = printWarnings(cmd, "--"+f.Name+" is empty, and is ignored")
		}
	})
	return err
}

// isEmptyFlag reports whether f is given with a blank value, or is a list that has one.
func isEmptyFlag(f *pflag.Flag) bool {
	if list, ok := f.Value.(pflag.SliceValue); ok {
		return f.Changed && (len(list.GetSlice()) == 0 || slices.ContainsFunc(list.GetSlice(), isBlank))
	}
	return f.Changed && isBlank(f.Value.String())
}

func emptyFlagError(f *pflag.Flag) error {
	return usagef("--%s is empty; give it a value, or leave it out", f.Name)
}
