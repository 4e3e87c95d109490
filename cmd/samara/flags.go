package main

// This file has the flags that set fields of nodes and profiles.

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/form"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A fieldFlag is a field and the name of its flag.
type fieldFlag struct {
	fleet.Field
	name, short string
	splitting   string // a hidden flag that takes several items at once; the other flag then takes one item as it is
}

// fieldsOf returns the fields that users set on nodes or profiles.
func fieldsOf(kind string) []fieldFlag {
	if kind == fleet.ObjectNode {
		return slices.Clone(nodeFlags())
	}
	return slices.Clone(profileFlags())
}

// Each run of samara defines these flags for several commands.
var (
	nodeFlags    = sync.OnceValue(func() []fieldFlag { return newFieldFlags(fleet.ObjectNode) })
	profileFlags = sync.OnceValue(func() []fieldFlag { return newFieldFlags(fleet.ObjectProfile) })
)

// newFieldFlags returns the flags for a kind of object. A flag is named like its field.
func newFieldFlags(kind string) []fieldFlag {
	special := map[string]fieldFlag{
		"profiles":             {short: "P"},
		"cluster":              {short: "c"},
		"kernel_args":          {short: "A", splitting: "kernelargs"},
		"init":                 {short: "i"},
		"system_overlays":      {short: "O"},
		"runtime_overlays":     {short: "R"},
		"primary_network":      {short: "p"},
		"tags.*":               {splitting: "tagadd"},
		"interfaces.*.type":    {short: "T"},
		"interfaces.*.device":  {short: "N"},
		"interfaces.*.mac":     {short: "H"},
		"interfaces.*.ip":      {short: "I"},
		"interfaces.*.netmask": {short: "M"},
		"interfaces.*.gateway": {short: "G"},
		"interfaces.*.tags.*":  {splitting: "nettagadd"},
		"bmc.tags.*":           {splitting: "ipmitagadd"},
	}
	return mapSlice(form.Fields(kind), func(f fleet.Field) fieldFlag {
		flag := special[f.Path]
		flag.Field, flag.name = f, form.Flag(f.Path)
		return flag
	})
}

// hasKeys reports whether users choose the last part of the field's path.
func (f fieldFlag) hasKeys() bool { return strings.HasSuffix(f.Path, ".*") }

// A fieldChange is the value that a flag gives to a field.
type fieldChange struct {
	flag  string
	field string // its path
	value string // "" unsets the field and all below it
}

// partFlags select the interface, disk, partition, filesystem and RAID array that other flags are about.
type partFlags struct{ net, disk, part, fs, raid string }

func (p *partFlags) add(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&p.net, "interface", "default", "`name` of the network interface to change, or of its kernel device")
	f.StringVar(&p.disk, "disk", "", "`path` of the disk to change, or a selector such as nvme")
	f.StringVar(&p.raid, "raid", "", "`name` of the RAID array to change")
	f.StringVar(&p.part, "partition", "", "`label` of the partition to change, on the disk of --disk")
	f.StringVar(&p.fs, "filesystem", "", "device `path` of the filesystem to change, or the label of its partition")
}

// change returns the change of a field in the selected parts. keys fill in what is left of its path.
func (p *partFlags) change(flag, path, value string, keys ...string) (fieldChange, error) {
	parts := strings.Split(path, ".")
	var names []string
	for i, part := range parts {
		if part != "*" || strings.Count(path, "*") == len(names)+len(keys) {
			continue
		}
		of := map[string]struct{ flag, name string }{
			"interfaces": {"interface", p.net}, "disks": {"disk", p.disk}, "partitions": {"partition", p.part},
			"filesystems": {"filesystem", filesystemDevice(p.fs)}, "raid": {"raid", p.raid},
		}[parts[i-1]]
		if of.name == "" {
			return fieldChange{}, usagef("--%s: --%s is missing", flag, of.flag)
		}
		if err := checkSelectorList(of.flag, of.name); of.flag == "disk" && value != "" && err != nil {
			return fieldChange{}, err
		}
		names = append(names, of.name)
	}
	if path == "scratch" || path == "cache" || path == "raid.*.disks" {
		if err := checkSelectorList(flag, value); err != nil {
			return fieldChange{}, err
		}
	}
	return fieldChange{flag, fleet.FieldPath(fleet.Field{Path: path}, append(names, keys...)...), value}, nil
}

// fieldFlags has a flag for each field of a node or profile.
type fieldFlags struct {
	partFlags
	values []*fieldValue
	items  itemChanges
}

func (o *fieldFlags) add(a *app, cmd *cobra.Command, kind string) {
	f := cmd.Flags()
	f.SortFlags = false
	for _, field := range fieldsOf(kind) {
		v := &fieldValue{fieldFlag: field}
		o.values = append(o.values, v)
		if field.splitting != "" {
			f.Var(&namedValue{v, field.name, false}, field.name, v.usage())
			f.VarPF(&namedValue{v, field.splitting, true}, field.splitting, field.short, "").Hidden = true
			continue
		}
		flag := f.VarPF(&namedValue{v, field.name, true}, field.name, field.short, v.usage())
		if field.Kind == fleet.KindBool {
			flag.NoOptDefVal = "true"
		}
	}
	o.items.add(cmd, itemFlagsOfSettings(kind)...)
	o.items.addResourceFlags(cmd)
	o.partFlags.add(cmd)
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		for _, v := range o.values {
			if err := printWarnings(cmd, v.warnings...); err != nil {
				return err
			}
		}
		return o.readPasswords(cmd)
	}
	a.completeFields(cmd, o.values, itemFlagsOfSettings(kind))
}

// readPasswords replaces the value "-" of secret fields by a line of standard input.
func (o *fieldFlags) readPasswords(cmd *cobra.Command) error {
	for _, v := range o.values {
		if !v.Secret || len(v.words) != 1 || v.words[0] != "-" {
			continue
		}
		password, err := readPassword(cmd, v.Doc)
		switch {
		case err != nil:
			return fmt.Errorf("--%s: %w", v.flag, err)
		case password == "":
			return usagef("--%s: the line is empty; --%s '' unsets it", v.flag, v.flag)
		}
		v.words = []string{password}
	}
	return nil
}

// changes returns the fields that the given flags set, and adds the items of lists that they add or remove to p.
func (o *fieldFlags) changes(p *api.Patch) ([]fieldChange, error) {
	var out []fieldChange
	add := func(flag, path, value string, keys ...string) error {
		c, err := o.change(flag, path, value, keys...)
		out = append(out, c)
		return err
	}
	for _, v := range o.values {
		switch {
		case v.flag == "":
		case v.hasKeys() && len(v.words) > 0:
			for _, word := range v.words {
				key, value, _ := strings.Cut(word, "=")
				if err := add(v.flag, v.Path, value, key); err != nil {
					return nil, err
				}
			}
		default:
			if err := add(v.flag, strings.TrimSuffix(v.Path, ".*"), strings.Join(v.words, " ")); err != nil {
				return nil, err
			}
		}
	}
	return out, o.items.into(p, &o.partFlags)
}

// portFlags adds the flags of commands that create a controller.
func portFlags(cmd *cobra.Command, p *fleet.Ports) {
	f := cmd.Flags()
	f.Uint16Var(&p.Control, "port-control", p.Control, "TCP `port` of the API for agents, controllers and users")
	f.Uint16Var(&p.Boot, "port-boot", p.Boot, "TCP `port` for boot scripts, kernels and initramfs")
	f.Uint16Var(&p.Swarm, "port-swarm", p.Swarm, "TCP `port` of BitTorrent, on controllers and nodes")
	f.Uint16Var(&p.Gossip, "port-gossip", p.Gossip, "TCP and UDP `port` of gossip among controllers")
}

// filesystemDevice returns the device of a filesystem. As in wwctl, a plain name is the label of its partition.
func filesystemDevice(name string) string {
	if name == "" || strings.ContainsAny(name, "/=") {
		return name
	}
	return fleet.ByPartLabel + name
}

// valueList matches a term of a disk selector, and the words without a key that follow it.
var valueList = regexp.MustCompile(`(?:serial|model|path)!?=[^,]+(?:,[^,=]+)+(?:,|$)`)

// checkSelectorList refuses a disk selector that is invalid because it has commas between the values of a term.
func checkSelectorList(flag, selector string) error {
	list := strings.TrimSuffix(valueList.FindString(selector), ",")
	if _, err := fleet.ParseDiskSelector(selector); err == nil || list == "" {
		return nil
	}
	return usagef("--%s: invalid disk selector %q: commas separate terms; for either value, write %s",
		flag, selector, phrase.ShellWord(strings.ReplaceAll(list, ",", "|")))
}
