package main

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// checkOutput rejects an output format that cmd does not have, before cmd does anything.
func (a *app) checkOutput(cmd *cobra.Command) error {
	isList := slices.Contains([]string{"list", "history", "events", "unknown"}, cmd.Name())
	switch a.output {
	case "table", "json", "yaml":
		return nil
	case "name", "csv":
		if isList {
			return nil
		}
		return usagef("--output %s: only lists have this format; want table, json or yaml", a.output)
	}
	return usagef("--output %q: want table, json or yaml, or for lists name or csv", a.output)
}

// onlyFormats rejects, for a reason, all output formats but the default and the given ones.
func (a *app) onlyFormats(reason string, formats ...string) error {
	if a.output == "table" || slices.Contains(formats, a.output) {
		return nil
	}
	if len(formats) == 0 {
		return usagef("--output %s: %s; leave the flag out", a.output, reason)
	}
	return usagef("--output %s: %s; want table or %s", a.output, reason, strings.Join(formats, " or "))
}

// withoutFormats makes a command reject --output, for a reason.
func (a *app) withoutFormats(cmd *cobra.Command, reason string) *cobra.Command {
	cmd.PreRunE = func(*cobra.Command, []string) error { return a.onlyFormats(reason) }
	return cmd
}
