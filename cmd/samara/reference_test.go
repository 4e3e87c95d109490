package main

import (
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
	"github.com/samara-hpc/samara/test/lab/record"
)

// allCommands returns the root and all commands below it, as they are on a machine without environment variables.
func allCommands(t *testing.T) []*cobra.Command {
	for _, name := range []string{
		"SAMARA_SOCKET", "SAMARA_CONTEXT", "SAMARA_JOIN_TOKEN", "SAMARA_FAIL_EMPTY", "VISUAL", "EDITOR",
	} {
		t.Setenv(name, "")
	}
	all := []*cobra.Command{newRoot(hostEnvironment())}
	for i := 0; i < len(all); i++ {
		all = slices.Insert(all, i+1, all[i].Commands()...)
	}
	return all
}

func TestRecordHasCommands(t *testing.T) {
	earlier := map[string]string{}
	for old, name := range oldSpellings() {
		earlier[name] = old
	}
	names := record.Names{}
	for _, c := range allCommands(t) {
		names[c.CommandPath()] = "command"
		for _, alias := range c.Aliases {
			names[c.Parent().CommandPath()+" "+alias] = "alias of " + c.Name()
		}
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			kind := f.Value.Type()
			if c.PersistentFlags().Lookup(f.Name) != nil {
				kind += ", also of subcommands"
			}
			names[c.CommandPath()+" --"+f.Name] = kind
			first := f.Name // the name under which the flag was released first
			if old := earlier[f.Name]; old != "" && c.Flags().Lookup(old) == f {
				names[c.CommandPath()+" --"+old] = kind
				first = old
			}
			if f.Shorthand != "" {
				names[c.CommandPath()+" -"+f.Shorthand] = "short for --" + first
			}
		})
	}
	record.Check(t, "commands.txt", names)
}

func TestReferenceOfCommands(t *testing.T) {
	commands := slices.DeleteFunc(allCommands(t), func(c *cobra.Command) bool {
		return c.Hidden || documentedAs(c) != c.CommandPath()
	})
	root := commands[0]
	var b strings.Builder
	fmt.Fprintf(&b, "# Commands\n\n```text\n%s\n```\n", root.Long)
	b.WriteString(commandTables(root))
	b.WriteString("\n## Flags of all commands\n" + flagTable(root, nil))
	for _, c := range commands[1:] {
		writeCommand(&b, c)
	}
	record.CheckPage(t, "commands.md", b.String())
}

func commandLink(c *cobra.Command) string {
	return "[" + c.CommandPath() + "](#" + strings.ReplaceAll(documentedAs(c), " ", "-") + ")"
}

// commandTables returns the subcommands of a command under their headings, or "" if it has none.
func commandTables(c *cobra.Command) (text string) {
	for _, s := range commandSections(c) {
		if commandHeadings(c) != nil {
			text += "\n**" + s.title + "**\n"
		}
		text += record.Head("command", "description")
		for _, sub := range s.items {
			text += record.Row(commandLink(sub), record.Plain(sub.Short))
		}
	}
	return text
}

func writeCommand(b *strings.Builder, c *cobra.Command) {
	level := strings.Repeat("#", len(strings.Fields(c.CommandPath())))
	fmt.Fprintf(b, "\n%s %s\n\n%s.", level, c.CommandPath(), record.Plain(c.Short))
	if len(c.Aliases) > 0 {
		fmt.Fprintf(b, " Also `%s`.", strings.Join(c.Aliases, "`, `"))
	}
	var help []string
	if !c.HasSubCommands() {
		help = append(help, "Usage: "+c.Parent().CommandPath()+" "+c.Use)
	}
	if c.Long != "" {
		help = append(help, c.Long)
	}
	if c.Example != "" {
		help = append(help, "Examples:\n"+c.Example)
	}
	if len(help) > 0 {
		fmt.Fprintf(b, "\n\n```text\n%s\n```", strings.Join(help, "\n\n"))
	}
	b.WriteString("\n")
	b.WriteString(commandTables(c))
	// The flags of fields are the same in six commands, so settings.md has them once.
	ofFields := map[string]bool{}
	if c.Flags().Lookup("kernel-arg") != nil {
		for _, f := range fieldsOf(c.Parent().Name()) {
			ofFields[f.name] = true
		}
		b.WriteString("\nIt has a flag for [each field](settings.md#nodes-and-profiles), and these:\n")
	}
	b.WriteString(flagTable(c, ofFields))
}

// flagTable returns the flags that a command itself defines under their headings, or "" if it has none.
func flagTable(c *cobra.Command, omit map[string]bool) (text string) {
	for _, s := range flagSections(c) {
		flags := slices.DeleteFunc(s.items, func(f *pflag.Flag) bool { return omit[f.Name] })
		if len(flags) == 0 {
			continue
		}
		if flagHeadings(c) != nil {
			text += "\n**" + s.title + "**\n"
		}
		text += record.Head("flag", "value", "default", "description")
		for _, f := range flags {
			value, usage := pflag.UnquoteUsage(f)
			standard := ""
			if !slices.Contains([]string{"", "false", "0", "0s", "[]"}, f.DefValue) {
				standard = "`" + f.DefValue + "`"
			}
			text += record.Row(flagText(f.Name, f.Shorthand), value, standard, record.Plain(usage))
		}
	}
	return text
}

func flagText(name, short string) string {
	if short == "" {
		return "`--" + name + "`"
	}
	return "`--" + name + "`, `-" + short + "`"
}

const warewulfIntroduction = `# Warewulf's flags

The flags of ` + "`samara node` and `samara profile`" + ` are named like the [settings](settings.md). Both commands
also accept the spellings of Warewulf's wwctl and of earlier releases of Samara, so your scripts keep working. The
help and the messages show only Samara's spelling.

## Flags that take other values

Warewulf's flags for tags and kernel arguments accept a comma-separated list, and an empty value removes all items.
Samara's flags accept one item, which may contain commas. Repeat the flag for each item.
`

const wwctlIntroduction = `
## Commands and flags that Samara does not have

Samara rejects these commands and flags of Warewulf 4.5 to 4.7, changes nothing, and prints the advice below. Some of
the commands exist in Samara with different arguments. The command in the first row succeeds, but prints a table and the
advice instead of a directory.
`

// asCode formats each item of a list as code.
func asCode(list, separator string) string {
	if list == "" {
		return ""
	}
	return "`" + strings.ReplaceAll(list, separator, "`, `") + "`"
}

func TestReferenceOfWarewulfFlags(t *testing.T) {
	var b strings.Builder
	b.WriteString(warewulfIntroduction + record.Head("also accepted", "Samara's spelling"))
	for _, f := range fieldsOf(fleet.ObjectNode) {
		a, z := "a=1", "b=2"
		if !f.hasKeys() {
			a, z = "quiet", "nosmt"
		}
		if f.splitting != "" {
			old := fmt.Sprintf("`--%s %s,%s`", f.splitting, a, z)
			if f.short != "" {
				old += fmt.Sprintf(", `-%s %s,%s`", f.short, a, z)
			}
			b.WriteString(record.Row(old, fmt.Sprintf("`--%s %s --%[1]s %[3]s`", f.name, a, z)))
		}
	}
	b.WriteString(record.Row("`--netname ib0 --drop-interface`", "`--remove-interface ib0`"))
	b.WriteString("\n## Flags that differ only in their names\n" + record.Head("also accepted", "Samara's spelling"))
	for _, old := range slices.Sorted(maps.Keys(oldSpellings())) {
		b.WriteString(record.Row(flagText(old, ""), flagText(oldSpellings()[old], "")))
	}
	b.WriteString(wwctlIntroduction + record.Head("wwctl", "flags", "what to do"))
	b.WriteString(record.Row("`CHROOT=$(wwctl image show IMAGE)`", "", record.Plain(chrootAdvice)))
	for _, h := range wwctlHints() {
		commands := cmp.Or(asCode(h.commands, ", "), "all commands")
		b.WriteString(record.Row(commands, asCode(h.flags, " "), record.Plain(h.advice)))
	}
	record.CheckPage(t, "warewulf-flags.md", b.String())
}

const settingsIntroduction = `# Settings

This page lists all settings of [nodes and profiles](#nodes-and-profiles), [networks](#networks) and
[the cluster](#cluster). For how to change them and how profiles are merged, see
[Configure nodes and profiles](../how-to/configuration.md).

| column | meaning |
|---|---|
| field | its path in JSON, plans and lists; \* is a name of your choice |
| flag | of the commands that add and set the object |
| key in YAML | Warewulf's key, where both mean the same; a colon separates nested keys |
| needs | what makes a change take effect on a running node: a *reboot*, a *refresh*, or nothing |

In a refresh, a running node fetches its overlay files again. It does so automatically within half a minute of a change.

## Nodes and profiles

To choose which interface, disk, partition or filesystem a flag changes, see
[samara node set](commands.md#samara-node-set).
`

const networksIntroduction = `
## Networks

After you change a network, a running node keeps its address and route until it reboots. A DHCP client in the image may
apply the change sooner.
`

const clusterIntroduction = `
## Cluster

To find out when a change takes effect, see [samara cluster set](commands.md#samara-cluster-set).
`

func TestReferenceOfSettings(t *testing.T) {
	root := allCommands(t)[0]
	set, _, err := root.Find([]string{"node", "set"})
	if err != nil {
		t.Fatal(err)
	}
	flags, names := map[string]string{}, map[string]string{"discover": "mac"} // that field has no flag
	for _, f := range fieldsOf(fleet.ObjectNode) {
		flags[f.Path], names[f.Path] = flagText(f.name, set.Flag(f.name).Shorthand), f.name
	}
	var b strings.Builder
	b.WriteString(settingsIntroduction)
	rows := map[string]string{} // by the names of the flags
	nodes := settingsIn(reflect.TypeFor[fleet.Node](), "", "")
	if got, want := len(nodes), len(fleet.Fields()); got != want {
		t.Fatalf("found %d fields in the tags of fleet.Node, want the %d of fleet.Fields", got, want)
	}
	for i, f := range fleet.Fields() {
		checkKey(t, "nodes: *: "+nodes[i].key)
		flag, doc := flags[f.Path], f.Doc
		if f.NodeOnly {
			doc += "; nodes only"
		}
		needs := strings.TrimPrefix(f.Needs.String(), fleet.NeedsNothing.String())
		if names[f.Path] == "" {
			t.Errorf("the field %s has no flag, and so no heading", f.Path)
		}
		key := "`" + nodes[i].key + "`"
		rows[names[f.Path]] += record.Row("`"+f.Path+"`", string(f.Kind), flag, key, needs, record.Plain(doc))
	}
	for _, s := range flagSections(set) {
		if text := strings.Join(mapSlice(s.items, func(f *pflag.Flag) string { return rows[f.Name] }), ""); text != "" {
			b.WriteString("\n### " + s.title + "\n")
			b.WriteString(record.Head("field", "type", "flag", "key in YAML", "needs", "description") + text)
		}
	}
	b.WriteString(networksIntroduction)
	b.WriteString(settingsTable(t, root, "network", "networks: *: ", reflect.TypeFor[fleet.Network]()))
	b.WriteString(clusterIntroduction)
	b.WriteString(settingsTable(t, root, "cluster", "cluster: ", reflect.TypeFor[fleet.ClusterSettings]()))
	record.CheckPage(t, "settings.md", b.String())
}

// settingsTable returns the table of a network's or the cluster's fields, whose flags are named like them.
func settingsTable(t *testing.T, root *cobra.Command, kind, section string, object reflect.Type) string {
	set, _, err := root.Find([]string{kind, "set"})
	if err != nil {
		t.Fatal(err)
	}
	text := record.Head("field", "type", "flag", "key in YAML", "description")
	for _, s := range settingsIn(object, "", "") {
		if s.Tag.Get("field") == "-" { // It is only stored, and nobody can set it.
			continue
		}
		checkKey(t, section+s.key)
		name := strings.ReplaceAll(s.path[strings.LastIndex(s.path, ".")+1:], "_", "-")
		name = cmp.Or(map[string]string{
			"authorized_keys": "ssh-key", "dns.serve": "dns", "dns.forward": "dns-forward", "dns.records": "dns-record",
			"repair.at_once": "repair-at-once", "repair.per_day": "repair-per-day", "repair.after": "repair-after",
		}[s.path], name)
		if set.Flags().Lookup(name) == nil {
			t.Errorf("%s has no flag --%s for the field %s", set.CommandPath(), name, s.path)
		}
		kind := map[string]string{
			"netip.Addr": "address", "[]netip.Addr": "list", "[]string": "list", "netip.Prefix": "subnet",
			"fleet.Range": "range", "fleet.Rate": "rate", "*bool": "bool", "int": "number",
		}[s.Type.String()]
		text += record.Row("`"+s.path+"`", cmp.Or(kind, "text"), flagText(name, ""), "`"+s.key+"`",
			record.Plain(s.Tag.Get("doc")))
	}
	return text
}

// A documentedField is a struct field with a doc tag, its path in JSON, and its key in YAML.
type documentedField struct {
	reflect.StructField
	path, key string
}

// settingsIn returns the documented fields of a struct, in the order of fleet.Fields. path and key lead to the struct.
func settingsIn(object reflect.Type, path, key string) []documentedField {
	var all []documentedField
	for _, f := range reflect.VisibleFields(object) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		s := documentedField{f, path + name, key + strings.ReplaceAll(cmp.Or(f.Tag.Get("warewulf"), name), ".", ": ")}
		switch kind := f.Type.Kind(); {
		case f.Anonymous:
		case f.Tag.Get("doc") != "":
			all = append(all, s)
		case kind == reflect.Struct:
			all = append(all, settingsIn(f.Type, s.path+".", s.key+": ")...)
		case kind == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct:
			all = append(all, settingsIn(f.Type.Elem(), s.path+".*.", s.key+": *: ")...)
		}
	}
	return all
}

// checkKey requires that a document may have a key such as "nodes: *: kernel: args".
func checkKey(t *testing.T, key string) {
	t.Helper()
	text := strings.NewReplacer("*", "a", ": ", ": {").Replace(key)
	text += ": null" + strings.Repeat("}", strings.Count(key, ": "))
	_, err := config.Parse(config.File{Name: "settings.md", Data: []byte(text)})
	if err != nil && strings.Contains(err.Error(), "unknown key") {
		t.Errorf("%s: %v", text, err)
	}
}
