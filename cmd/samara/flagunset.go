package main

// This file has the flags that unset fields, and remove parts and keys.

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"
)

// removeFlags are the flags of set that remove parts and keys.
type removeFlags struct {
	names         map[string]*[]string // by path
	dropInterface bool
}

func (o *removeFlags) add(cmd *cobra.Command) {
	o.names = map[string]*[]string{}
	for _, f := range o.table() {
		o.names[f.path] = cmd.Flags().StringSlice(f.flag, nil, f.usage)
	}
	disks := cmd.Flags().Lookup("remove-disk")
	disks.Value, disks.DefValue = selectorsValue{disks.Value.(sliceValue)}, ""
	cmd.Flags().BoolVar(&o.dropInterface, "drop-interface", false, "remove the interface that --interface selects")
	cmd.Flags().Lookup("drop-interface").Hidden = true // --remove-interface does the same
}

// A selectorsValue splits paths at commas. It takes any other text for one disk selector, whose terms have commas
// between them.
type selectorsValue struct{ sliceValue }

func (v selectorsValue) Set(s string) error {
	if s == "" || s[0] == '/' || s[0] == '"' || strings.Contains(s, ",/") {
		return v.sliceValue.Set(s)
	}
	return v.sliceValue.Set(`"` + strings.ReplaceAll(s, `"`, `""`) + `"`)
}

func (*removeFlags) table() []struct{ flag, path, usage string } {
	return []struct{ flag, path, usage string }{
		{"remove-tag", "tags.*", "remove tags with these `keys`"},
		{"remove-interface-tag", "interfaces.*.tags.*", "remove the interface's tags with these `keys`"},
		{"remove-bmc-tag", "bmc.tags.*", "remove the BMC's tags with these `keys`"},
		{"remove-interface", "interfaces.*", "remove interfaces with these `names`"},
		{"remove-disk", "disks.*", "remove disks with these `paths`, or with one selector (repeatable)"},
		{"remove-partition", "disks.*.partitions.*", "remove partitions with these `labels`, on the disk of --disk"},
		{"remove-filesystem", "filesystems.*", "remove filesystems with these block device `paths`"},
		{"remove-raid", "raid.*", "remove RAID arrays with these `names`"},
	}
}

// changes returns what the flags remove.
func (o *removeFlags) changes(parts *partFlags) ([]fieldChange, error) {
	var out []fieldChange
	for _, f := range o.table() {
		for _, name := range *o.names[f.path] {
			if f.flag == "remove-filesystem" {
				name = filesystemDevice(name)
			}
			c, err := parts.change(f.flag, f.path, "", name)
			if err != nil {
				return nil, err
			}
			out = append(out, c)
		}
	}
	if o.dropInterface {
		c, err := parts.change("drop-interface", "interfaces.*", "")
		if err != nil {
			return nil, err
		}
		out = append(out, c)
	}
	return out, nil
}

// unsetFlags has a flag for each field of a node or profile, which unsets it.
type unsetFlags struct {
	partFlags
	fields []fieldFlag
}

func (o *unsetFlags) add(cmd *cobra.Command, kind string) {
	o.fields = fieldsOf(kind)
	f := cmd.Flags()
	f.SortFlags = false
	for _, field := range o.fields {
		switch {
		case field.hasKeys():
			f.StringSlice(field.name, nil, field.Doc+": `keys`")
		case field.splitting != "":
			f.Bool(field.name, false, field.Doc)
			f.BoolP(field.splitting, field.short, false, field.Doc)
			f.Lookup(field.splitting).Hidden = true
		default:
			f.BoolP(field.name, field.short, false, field.Doc)
		}
	}
	o.partFlags.add(cmd)
}

// changes returns what the flags of cmd unset: fields, or whole parts if no flag names a field.
func (o *unsetFlags) changes(cmd *cobra.Command) ([]fieldChange, error) {
	var out []fieldChange
	add := func(flag, path string, keys ...string) error {
		c, err := o.change(flag, path, "", keys...)
		out = append(out, c)
		return err
	}
	for _, field := range o.fields {
		if name := field.name; field.hasKeys() {
			keys, err := cmd.Flags().GetStringSlice(name)
			for _, key := range keys {
				err = errors.Join(err, add(name, field.Path, key))
			}
			if err != nil {
				return nil, err
			}
			continue
		}
		given := func(name string) bool { return name != "" && cmd.Flags().Lookup(name).Value.String() == "true" }
		if given(field.name) || given(field.splitting) {
			if err := add(field.name, field.Path); err != nil {
				return nil, err
			}
		}
	}
	if len(out) > 0 {
		return out, nil
	}
	var err error
	if cmd.Flags().Changed("interface") {
		err = add("interface", "interfaces.*")
	}
	switch {
	case o.part != "":
		err = errors.Join(err, add("partition", "disks.*.partitions.*"))
	case o.disk != "":
		err = errors.Join(err, add("disk", "disks.*"))
	}
	if o.fs != "" {
		err = errors.Join(err, add("filesystem", "filesystems.*"))
	}
	if o.raid != "" {
		err = errors.Join(err, add("raid", "raid.*"))
	}
	return out, err
}
