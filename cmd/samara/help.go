package main

// This file sorts commands and flags under headings by task, for the help and the manual pages.

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/form"
	"github.com/samara-hpc/samara/internal/config/fieldtag"
)

// A heading is a title, and the names below it: patterns of path.Match, separated by spaces.
type heading struct{ title, names string }

// commandHeadings returns the headings for the subcommands of cmd; nil if it has only a few.
func commandHeadings(cmd *cobra.Command) []heading {
	return map[string][]heading{
		"samara": {
			{"Set up a cluster", "init doctor serve controller network cluster disks import"},
			{"Define what nodes boot", "node profile image overlay secret"},
			{"Operate nodes", "power reboot rollout maintenance replacement burn-in operation console ssh"},
			{"Monitor and troubleshoot", "status top dashboard explain problem events webhook support-bundle"},
			{"Manage the configuration", "export plan apply history diff watch revert rollback backup restore"},
			{"Connect users and other tools", "user sso login logout context hosts inventory kubernetes"},
			{"About this program", "help version completion"},
		},
		"samara node": {
			{"Add and remove nodes", "add copy discover unknown rename delete"},
			{"Change settings", "set unset edit hold unhold"},
			{"Inspect nodes", "list show packages hardware disks sensors"},
			{"Operate nodes", "power reboot console ssh refresh identify wipe"},
			{"Troubleshoot", "explain timeline logs diff attest faults offenders"},
		},
		"samara image": {
			{"Create and change images", "import shell exec copy"},
			{"Inspect images", "list show diff export"},
			{"Distribute images", "promote prefetch swarm"},
			{"Free disk space", "delete prune"},
		},
		"samara overlay": {
			{"Create and change overlays", "create import edit chmod chown set delete upgrade"},
			{"Inspect overlays", "list show"},
			{"Check the files of nodes", "render check diff"},
		},
	}[cmd.CommandPath()]
}

// flagHeadings returns the headings for the flags of cmd; nil if it has only a few.
func flagHeadings(cmd *cobra.Command) []heading {
	var headings []heading
	switch cmd.CommandPath() {
	case "samara init":
		headings = []heading{
			{"Cluster", "name ssh-key"},
			{"This controller", "address id dir port-*"},
			{"Boot network", "network subnet gateway no-router dns domain dhcp discovery bmc-pool migrate-from"},
		}
	case "samara serve":
		headings = []heading{
			{"Storage", "dir keep-blobs"},
			{"Booting", "interface max-booting loader-dir secure-boot-dir"},
			{"Dashboard", "dashboard*"},
			{"Metrics and logging", "metrics log-*"},
		}
	case "samara network add", "samara network set":
		headings = []heading{
			{"Addresses and names", "subnet gateway no-router domain dns *-dns"},
			{"Booting and discovery", "dhcp discovery bmc-pool migrate-from"},
		}
	case "samara cluster set":
		headings = []heading{
			{"Root's SSH keys", "ssh-key remove-ssh-key"},
			{"Images", "*-upload pause-* image-hash outdated-after"},
			{"DNS and time", "dns* *-dns-forward remove-dns-record controller-time"},
			{"New machines and BMCs", "switch-ports bmc-check bmc-write bios-write"},
			{"Power and repairs", "max-starting repair-*"},
			{"Dashboard", "dashboard-lock"},
		}
	case "samara sso set":
		headings = []heading{
			{"The provider", "client-* device-client-* no-device-client ca-file scopes"},
			{"Logins", "*-claim life"},
		}
	case "samara node hardware":
		headings = []heading{
			{"What to show", "parts bios baseline outliers refresh fail-empty"},
			{"What to save", "save-baseline fill save"},
		}
	case "samara maintenance start":
		headings = []heading{
			{"When", "at until"},
			{"Jobs and power", "deadline end-jobs power stage-timeout detach"},
		}
	case "samara rollout start":
		headings = []heading{
			{"What to roll out", "revision reboot bios firmware success-status only method no-prefetch promote name"},
			{"Waves", "canaries wave group-by"},
			{"Failures", "timeout max-failures rollback"},
		}
	case "samara apply":
		headings = []heading{{"Files", "file prune overwrite"}}
	default:
		if cmd.Flags().Lookup("no-images") != nil { // the import of a whole site
			headings = []heading{{"What to import", "release no-images remove-secrets overwrite compare"}}
			break
		}
		if cmd.Flags().Lookup("kernel-arg") == nil {
			return nil
		}
		headings = fieldHeadings()
	}
	return append(headings,
		heading{"Harms to accept", "erase-data end-jobs expose-secrets restore-access drop-changes"},
		heading{"General", "all dry-run yes message if request-timeout help help-all"})
}

// fieldHeadings returns the headings for the flags of nodes and profiles. A field stands under the key in its tag
// "heading", in the order of the fields. Before them come the flags that first names: those that are no field's, and
// those that read better in another order.
func fieldHeadings() (all []heading) {
	keys, flags := fieldtag.ByPath("heading"), map[string]string{}
	for _, f := range fieldsOf(fleet.ObjectNode) {
		flags[keys[f.Path]] += " " + f.name
	}
	first := map[string]string{
		"labels": "profile add-profile remove-profile rack group groups add-group remove-group " +
			"cluster",
		"image":    "image arch kernel-version *kernel-arg init root",
		"overlays": "*-overlays *-overlay tag remove-tag resource *-resource-item hosts-file full-hostname",
		"network": "interface mac ip netmask gateway ip6 prefix6 gateway6 device type mtu onboot " +
			"aliases *-alias interface-tag remove-interface*",
		"bmc":         "bmc-* remove-bmc-tag",
		"disks":       "disk disk-* remove-disk partition partition-* remove-partition",
		"raid":        "raid raid-* *-raid-device remove-raid",
		"filesystems": "filesystem filesystem-* *-filesystem-option remove-filesystem",
		"health":      "check check-timeout check-interval on-fault scheduler",
		"operations":  "after add-after remove-after",
	}
	for _, g := range form.Groups() {
		all = append(all, heading{g.Title, first[g.Key] + flags[g.Key]})
	}
	return all
}

// A helpSection is the commands or flags below a title.
type helpSection[T any] struct {
	title string
	items []T
}

// sortUnder returns items in the order of the headings. Those that no heading names come last, below the title rest.
// No section is empty.
func sortUnder[T any](headings []heading, rest string, items []T, name func(T) string) (sections []helpSection[T]) {
	for _, h := range append(headings, heading{rest, "*"}) {
		s := helpSection[T]{title: h.title}
		for pattern := range strings.FieldsSeq(h.names) {
			items = slices.DeleteFunc(items, func(item T) bool {
				matches, _ := path.Match(pattern, name(item)) // the patterns are valid
				if matches {
					s.items = append(s.items, item)
				}
				return matches
			})
		}
		if len(s.items) > 0 {
			sections = append(sections, s)
		}
	}
	return sections
}

func commandSections(cmd *cobra.Command) []helpSection[*cobra.Command] {
	shown := slices.DeleteFunc(slices.Clone(cmd.Commands()), func(c *cobra.Command) bool { return c.Hidden })
	return sortUnder(commandHeadings(cmd), "Available Commands", shown, (*cobra.Command).Name)
}

func flagSections(cmd *cobra.Command) []helpSection[*pflag.Flag] {
	shown := shownFlags(cmd.LocalFlags())
	return sortUnder(flagHeadings(cmd), "Flags", shown, func(f *pflag.Flag) string { return f.Name })
}

// shownFlags returns the flags of a set that are not hidden.
func shownFlags(set *pflag.FlagSet) []*pflag.Flag {
	var shown []*pflag.Flag
	set.VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			shown = append(shown, f)
		}
	})
	return shown
}

// helpAllFlag makes the help of cmd show only its common flags, and adds the flag that shows all.
func helpAllFlag(cmd *cobra.Command) {
	cmd.Flags().BoolFunc("help-all", "help with all flags", func(on string) error { return cmd.Flags().Set("help", on) })
}

// commonFlags returns the end of a help that fits two screens. Each flag has only the first clause of its description.
func commonFlags(cmd *cobra.Command) string {
	const names = "profile rack image kernel-arg tag interface mac ip bmc-address dry-run message"
	var flags []*pflag.Flag
	for name := range strings.FieldsSeq(names) {
		if f := cmd.Flags().Lookup(name); f != nil {
			short := *f
			short.Usage, _, _ = strings.Cut(strings.Replace(f.Usage, " (", ";", 1), ";")
			flags = append(flags, &short)
		}
	}
	return "\nCommon flags:\n" + describedFlags(flags...).FlagUsagesWrapped(80) +
		"\nUse --help-all for all flags, such as those for overlays, disks and checks.\n"
}

// describedFlags returns copies of flags for the help, in the same order. Their values lack the method IsBoolFlag,
// because pflag would append "[=true|false]" to every switch, even to --help and to the flags of "node unset".
func describedFlags(flags ...*pflag.Flag) *pflag.FlagSet {
	var set pflag.FlagSet
	for _, f := range flags {
		described := *f
		if f.Value.Type() == "bool" {
			described.Value = struct{ pflag.Value }{f.Value}
		}
		set.AddFlag(&described)
	}
	return &set
}

// printUsage prints the part of the help that follows the description.
func printUsage(cmd *cobra.Command) error {
	text := "Usage:\n  " + cmd.UseLine() + "\n"
	if all := cmd.Flags().Lookup("help-all"); all != nil && !all.Changed {
		_, err := fmt.Fprint(cmd.OutOrStderr(), text+"\nExamples:\n"+cmd.Example+"\n"+commonFlags(cmd))
		return err
	}
	if cmd.HasAvailableSubCommands() {
		text += "  " + cmd.CommandPath() + " [command]\n"
	}
	if len(cmd.Aliases) > 0 {
		text += "\nAliases:\n  " + cmd.NameAndAliases() + "\n"
	}
	if cmd.HasExample() {
		text += "\nExamples:\n" + cmd.Example + "\n"
	}
	for _, s := range commandSections(cmd) {
		text += "\n" + s.title + ":\n"
		for _, sub := range s.items {
			text += fmt.Sprintf("  %-*s %s\n", sub.NamePadding(), sub.Name(), sub.Short)
		}
	}
	for _, s := range flagSections(cmd) {
		text += "\n" + s.title + ":\n" + describedFlags(s.items...).FlagUsages()
	}
	if cmd.HasAvailableInheritedFlags() {
		text += "\nGlobal Flags:\n" + describedFlags(shownFlags(cmd.InheritedFlags())...).FlagUsages()
	}
	if cmd.HasAvailableSubCommands() {
		text += "\nUse \"" + cmd.CommandPath() + " [command] --help\" for more information about a command.\n"
	}
	_, err := fmt.Fprint(cmd.OutOrStderr(), text)
	return err
}

// documentedAs returns the path under which the manual describes cmd. That of "samara node reboot" is "samara reboot".
func documentedAs(cmd *cobra.Command) string {
	words := strings.Fields(cmd.CommandPath())
	if len(words) > 2 && words[1] == "node" &&
		slices.Contains([]string{"power", "reboot", "console", "ssh", "explain"}, words[2]) {
		words = slices.Delete(words, 1, 2)
	}
	return strings.Join(words, " ")
}

// prepareManual moves the sections of cmd and of all commands below it into their descriptions, as Markdown, because
// cobra's manual pages have no headings. It hides what cobra would print a second time.
func prepareManual(cmd *cobra.Command) {
	cmd.Long = cmp.Or(cmd.Long, cmd.Short)
	if commandHeadings(cmd) != nil {
		cmd.Long += "\n\n# COMMANDS"
		for _, s := range commandSections(cmd) {
			cmd.Long += "\n\n### " + s.title
			for _, sub := range s.items {
				if sub.IsAvailableCommand() { // help has no page
					cmd.Long += fmt.Sprintf("\n\n**%s**\n\t%s", sub.CommandPath(), sub.Short)
				}
			}
		}
	}
	if flagHeadings(cmd) != nil {
		cmd.InitDefaultHelpFlag()
		cmd.Long += "\n\n# OPTIONS"
		for _, s := range flagSections(cmd) {
			cmd.Long += "\n\n### " + s.title
			for _, f := range s.items {
				name, usage, _ := strings.Cut(strings.TrimSpace(describedFlags(f).FlagUsages()), "  ")
				cmd.Long += fmt.Sprintf("\n\n**%s**\n\t%s", name, strings.TrimSpace(usage))
				f.Hidden = true
			}
		}
	}
	cmd.Hidden = cmd.Hidden || documentedAs(cmd) != cmd.CommandPath()
	for _, sub := range cmd.Commands() {
		prepareManual(sub)
	}
}
