package main

// This file has the flags that set fields of nodes and profiles.

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

// A flagName is the name of a field's flag.
type flagName struct {
	name, short string
	alias       string // of a list, it takes one item as it is
}

// flagNames returns the flags that are not named like their fields, by the fields' paths. Warewulf's wwctl has these names.
func flagNames() map[string]flagName {
	return map[string]flagName{
		"profiles":                       {"profile", "P", ""},
		"cluster":                        {"cluster", "c", ""},
		"kernel_version":                 {"kernelversion", "", ""},
		"kernel_args":                    {"kernelargs", "A", "kernel-arg"},
		"init":                           {"init", "i", ""},
		"system_overlays":                {"system-overlays", "O", ""},
		"runtime_overlays":               {"runtime-overlays", "R", ""},
		"primary_network":                {"primarynet", "p", ""},
		"asset_key":                      {"asset", "", ""},
		"tags.*":                         {"tagadd", "", "tag"},
		"resources.*":                    {"resource", "", ""},
		"checks.*":                       {"check", "", ""},
		"interfaces.*.type":              {"type", "T", ""},
		"interfaces.*.device":            {"netdev", "N", ""},
		"interfaces.*.mac":               {"hwaddr", "H", "mac"},
		"interfaces.*.ip":                {"ipaddr", "I", "ip"},
		"interfaces.*.netmask":           {"netmask", "M", ""},
		"interfaces.*.gateway":           {"gateway", "G", ""},
		"interfaces.*.ip6":               {"ipaddr6", "", ""},
		"interfaces.*.prefix6":           {"prefixlen6", "", ""},
		"interfaces.*.gateway6":          {"gateway6", "", ""},
		"interfaces.*.mtu":               {"mtu", "", ""},
		"interfaces.*.onboot":            {"onboot", "", ""},
		"interfaces.*.aliases":           {"aliases", "", ""},
		"interfaces.*.tags.*":            {"nettagadd", "", "nettag"},
		"bmc.address":                    {"ipmiaddr", "", ""},
		"bmc.netmask":                    {"ipminetmask", "", ""},
		"bmc.gateway":                    {"ipmigateway", "", ""},
		"bmc.user":                       {"ipmiuser", "", ""},
		"bmc.password":                   {"ipmipass", "", ""},
		"bmc.port":                       {"ipmiport", "", ""},
		"bmc.driver":                     {"ipmiinterface", "", ""},
		"bmc.certificate":                {"ipmicert", "", ""},
		"bmc.system":                     {"ipmisystem", "", ""},
		"bmc.vlan":                       {"ipmivlan", "", ""},
		"bmc.escape_char":                {"ipmiescapechar", "", ""},
		"bmc.console":                    {"ipmiconsole", "", ""},
		"bmc.write":                      {"ipmiwrite", "", ""},
		"bmc.template":                   {"ipmitemplate", "", ""},
		"bmc.tags.*":                     {"ipmitagadd", "", "ipmitag"},
		"disks.*.wipe_table":             {"diskwipe", "", ""},
		"disks.*.partitions.*.number":    {"partnumber", "", ""},
		"disks.*.partitions.*.size_mib":  {"partsize", "", ""},
		"disks.*.partitions.*.start_mib": {"partstart", "", ""},
		"disks.*.partitions.*.type_guid": {"parttype", "", ""},
		"disks.*.partitions.*.guid":      {"partguid", "", ""},
		"disks.*.partitions.*.wipe_partition_entry": {"partwipe", "", ""},
		"disks.*.partitions.*.should_exist":         {"partcreate", "", ""},
		"disks.*.partitions.*.resize":               {"partresize", "", ""},
		"filesystems.*.format":                      {"fsformat", "", ""},
		"filesystems.*.path":                        {"fspath", "", ""},
		"filesystems.*.wipe":                        {"fswipe", "", ""},
		"filesystems.*.label":                       {"fslabel", "", ""},
		"filesystems.*.uuid":                        {"fsuuid", "", ""},
		"filesystems.*.options":                     {"fsoptions", "", ""},
		"filesystems.*.mount_options":               {"fsmountoptions", "", ""},
		"raid.*.level":                              {"raidlevel", "", ""},
		"raid.*.disks":                              {"raiddisks", "", ""},
		"raid.*.devices":                            {"raiddevices", "", ""},
		"raid.*.wipe":                               {"raidwipe", "", ""},
	}
}

// A fieldFlag is a field and the name of its flag.
type fieldFlag struct {
	fleet.Field
	flagName
}

// fieldsOf returns the fields that users set on nodes or profiles.
func fieldsOf(kind string) []fieldFlag {
	names := flagNames()
	var out []fieldFlag
	for _, f := range fleet.Fields() {
		if f.Kind == fleet.KindTime || f.NodeOnly && kind != fleet.ObjectNode {
			continue
		}
		name, ok := names[f.Path]
		if !ok {
			name.name = strings.NewReplacer("_", "-", ".", "-").Replace(f.Path)
		}
		out = append(out, fieldFlag{f, name})
	}
	return out
}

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
	f.StringVar(&p.net, "netname", "default", "`name` of the network interface to change, or of its kernel device")
	f.StringVar(&p.net, "interface", "default", "alias for --netname: a `name`")
	f.StringVar(&p.disk, "diskname", "", "`path` of the disk to change, or a selector such as nvme")
	f.StringVar(&p.raid, "raidname", "", "`name` of the RAID array to change")
	f.StringVar(&p.part, "partname", "", "`label` of the partition to change, on the disk of --diskname")
	f.StringVar(&p.fs, "fsname", "", "block device `path` of the filesystem to change, or the label of its partition")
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
			"interfaces": {"netname", p.net}, "disks": {"diskname", p.disk}, "partitions": {"partname", p.part},
			"filesystems": {"fsname", filesystemDevice(p.fs)}, "raid": {"raidname", p.raid},
		}[parts[i-1]]
		if of.name == "" {
			return fieldChange{}, usagef("--%s: --%s is missing", flag, of.flag)
		}
		if err := checkSelectorList(of.flag, of.name); of.flag == "diskname" && value != "" && err != nil {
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
		flag := f.VarPF(&namedValue{v, field.name, true}, field.name, field.short, v.usage())
		if field.Kind == fleet.KindBool {
			flag.NoOptDefVal = "true"
		}
		switch {
		case field.alias == "":
		case v.hasKeys():
			usage := "one tag of --" + field.name + ", which may contain commas, quotes and line breaks (repeatable)"
			f.Var(&namedValue{v, field.alias, false}, field.alias, usage)
		case field.Kind == fleet.KindList:
			f.Var(&namedValue{v, field.alias, false}, field.alias, "one word of --"+field.name+", which may contain commas (repeatable)")
		default:
			f.Var(&namedValue{v, field.alias, false}, field.alias, "alias for --"+field.name)
		}
	}
	o.items.add(cmd, itemFlagsOfSettings(kind)...)
	o.partFlags.add(cmd)
	cmd.PreRunE = func(cmd *cobra.Command, _ []string) error {
		for _, v := range o.values {
			if err := printWarnings(cmd, v.warnings...); err != nil {
				return err
			}
		}
		return o.readPasswords(cmd)
	}
	a.completeFields(cmd, kind)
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
