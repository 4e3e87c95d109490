package main

// This file keeps the flags of all commands from dropping a value silently, as pflag does.

import (
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// readAllLines lets the comma-separated lists of cmd and all commands below it have several lines. pflag reads the
// first one only.
func readAllLines(cmd *cobra.Command) {
	wrap := func(f *pflag.Flag) {
		if list, ok := f.Value.(sliceValue); ok && list.Type() == "stringSlice" {
			if f.Value = (linesValue{list}); f.DefValue == "[]" {
				f.DefValue = "" // help hides an empty default only for pflag's own types
			}
		}
	}
	cmd.Flags().VisitAll(wrap)
	cmd.PersistentFlags().VisitAll(wrap)
	for _, sub := range cmd.Commands() {
		readAllLines(sub)
	}
}

// attachBooleans returns args with "--kexec off" as "--kexec=false". pflag would take "off" for the name of a node, and
// switch the flag on. The arguments of a command that runs another one stay as they are, since "true" is a program.
func attachBooleans(root *cobra.Command, args []string) []string {
	cmd, rest, err := root.Find(args)
	if err != nil || !cmd.HasParent() || strings.Contains(cmd.Use, "COMMAND") {
		return args
	}
	values := map[string]string{
		"true": "true", "on": "true", "yes": "true", "false": "false", "off": "false", "no": "false",
	}
	attached := strings.Fields(cmd.CommandPath())[1:]
	changed := false
	for i := 0; i < len(rest); i++ {
		if rest[i] == "--" {
			attached = append(attached, rest[i:]...)
			break
		}
		name, value, hasValue := strings.Cut(rest[i], "=")
		if !hasValue && i+1 < len(rest) {
			value = rest[i+1]
		}
		f := flagNamed(cmd, name)
		switch truth := values[strings.ToLower(value)]; {
		case f != nil && f.NoOptDefVal == "true" && truth != "":
			attached, changed = append(attached, name+"="+truth), true
		case f != nil && f.NoOptDefVal == "" && !hasValue: // the next word is its value, even if it looks like a flag
			attached = append(attached, rest[i:min(i+2, len(rest))]...)
		default:
			attached = append(attached, rest[i])
			continue
		}
		if !hasValue {
			i++
		}
	}
	if !changed {
		return args
	}
	return attached
}

// flagNamed returns the flag of cmd that a word such as --yes or -y names, or nil.
func flagNamed(cmd *cobra.Command, word string) *pflag.Flag {
	if name, ok := strings.CutPrefix(word, "--"); ok {
		return cmd.Flags().Lookup(name)
	}
	if len(word) == 2 && word[0] == '-' {
		return cmd.Flags().ShorthandLookup(word[1:])
	}
	return nil
}

type sliceValue interface {
	pflag.Value
	pflag.SliceValue
}

// A linesValue takes each line as one use of its flag.
type linesValue struct{ sliceValue }

func (v linesValue) Set(s string) error {
	lines := splitLines(s)
	if len(lines) == 0 {
		lines = []string{s}
	}
	for _, line := range lines {
		if err := v.sliceValue.Set(line); err != nil {
			return err
		}
	}
	return nil
}

// changesSomething reports whether cmd can change the cluster or its machines.
func changesSomething(cmd *cobra.Command) bool {
	has := func(flag string) bool { return cmd.Flags().Lookup(flag) != nil }
	others := []string{"init", "controller join", "controller transfer", "node identify", "node refresh", "ssh"}
	return has("dry-run") || has("yes") || has("message") ||
		slices.Contains(others, strings.TrimPrefix(cmd.CommandPath(), "samara "))
}

// checkFlagValues makes all commands check what pflag has made of args. If a flag that takes one value is given
// several, those that change something refuse to run, and the others warn. They also refuse if a flag has taken
// --dry-run for its value, as in "-m $UNSET --dry-run".
func checkFlagValues(root *cobra.Command, args []string) {
	next := root.PersistentPreRunE
	root.PersistentPreRunE = func(cmd *cobra.Command, positional []string) error {
		for _, name := range repeatedFlags(cmd, args) {
			text := "--" + name + " takes one value and is given several"
			if changesSomething(cmd) {
				return usagef("%s; give it once", text)
			}
			if err := printWarnings(cmd, text+"; only the last one counts"); err != nil {
				return err
			}
		}
		at, f := slices.Index(args, "--dry-run"), cmd.Flags().Lookup("dry-run")
		if at > 0 && f != nil && !f.Changed && !slices.Contains(positional, "--dry-run") {
			return usagef("--dry-run is the value of %s here; give that flag a value, or leave it out", args[at-1])
		}
		if err := checkEmptyFlags(cmd); err != nil {
			return err
		}
		return next(cmd, positional)
	}
}

// repeatedFlags returns the names of the flags that take one value and are given different ones.
func repeatedFlags(cmd *cobra.Command, args []string) (names []string) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.SetNormalizeFunc(cmd.Flags().GetNormalizeFunc())
	flags.AddFlagSet(cmd.Flags())
	values := map[any]string{} // by what a flag and its aliases set
	// The arguments were parsed once without an error, and this pass sets nothing.
	_ = flags.ParseAll(args, func(f *pflag.Flag, value string) error {
		var target any = f.Value
		switch v := f.Value.(type) {
		case pflag.SliceValue:
			return nil
		case *namedValue:
			if v.isList() {
				return nil
			}
		default:
			if v.Type() == "func" && strings.HasSuffix(f.Usage, "(repeatable)") {
				return nil
			} else if v.Type() != "string" {
				target = f
			}
		}
		if earlier, given := values[target]; given && earlier != value && !slices.Contains(names, f.Name) {
			names = append(names, f.Name)
		}
		values[target] = value
		return nil
	})
	return names
}
