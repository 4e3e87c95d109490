package main

import (
	"cmp"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// acceptFlagAliases lets cmd and all commands below it accept the names that flags had before the first release. Help
// and completion do not show them.
func acceptFlagAliases(cmd *cobra.Command) {
	names := map[string]string{"why": "message", "if-revision": "if", "reseed": "seed-after-boot"} // by alias
	switch cmd.CommandPath() {
	case "samara node show":
		names["why"] = "sources"
	case "samara history":
		names["number"] = "limit"
	}
	cmd.Flags().SetNormalizeFunc(func(_ *pflag.FlagSet, given string) pflag.NormalizedName {
		return pflag.NormalizedName(cmp.Or(names[given], given))
	})
	for _, sub := range cmd.Commands() {
		acceptFlagAliases(sub)
	}
}
