package main

import (
	"cmp"
	"maps"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// oldSpellings returns the names of flags of nodes and profiles by their earlier names, most of which are Warewulf's.
func oldSpellings() map[string]string {
	return map[string]string{
		"hwaddr": "mac", "ipaddr": "ip", "netdev": "device", "ipaddr6": "ip6", "prefixlen6": "prefix6",
		"primarynet": "primary-network", "kernelversion": "kernel-version", "asset": "asset-key",
		"netname": "interface", "nettag": "interface-tag",
		"ipmi": "bmc", "ipmiaddr": "bmc-address", "ipminetmask": "bmc-netmask", "ipmigateway": "bmc-gateway",
		"ipmiuser": "bmc-user", "ipmipass": "bmc-password", "ipmiport": "bmc-port", "ipmiinterface": "bmc-driver",
		"ipmicert": "bmc-certificate", "ipmisystem": "bmc-system", "ipmivlan": "bmc-vlan",
		"ipmiescapechar": "bmc-escape-char", "ipmiconsole": "bmc-console", "ipmiwrite": "bmc-write",
		"ipmitemplate": "bmc-template", "ipmitag": "bmc-tag",
		"diskname": "disk", "diskwipe": "disk-wipe-table", "partname": "partition", "partnumber": "partition-number",
		"partsize": "partition-size-mib", "partstart": "partition-start-mib", "parttype": "partition-type-guid",
		"partguid": "partition-guid", "partwipe": "partition-wipe", "partcreate": "partition-should-exist",
		"partresize": "partition-resize",
		"fsname":     "filesystem", "fsformat": "filesystem-format", "fspath": "filesystem-path",
		"fswipe": "filesystem-wipe", "fslabel": "filesystem-label", "fsuuid": "filesystem-uuid",
		"fsoptions": "filesystem-options", "fsmountoptions": "filesystem-mount-options",
		"add-fsoption": "add-filesystem-option", "remove-fsoption": "remove-filesystem-option",
		"raidname": "raid", "raidlevel": "raid-level", "raiddisks": "raid-disks", "raiddevices": "raid-devices",
		"raidwipe": "raid-wipe",
		"tagdel":   "remove-tag", "nettagdel": "remove-interface-tag", "ipmitagdel": "remove-bmc-tag",
		"netdel": "remove-interface", "diskdel": "remove-disk", "partdel": "remove-partition",
		"fsdel": "remove-filesystem", "raiddel": "remove-raid",
	}
}

// acceptFlagAliases lets cmd and all commands below it accept the earlier names of flags. Help, completion and
// messages do not show them.
func acceptFlagAliases(cmd *cobra.Command) {
	names := map[string]string{"why": "message", "if-revision": "if", "reseed": "seed-after-boot"} // by alias
	switch cmd.CommandPath() {
	case "samara node show":
		names["why"] = "sources"
	case "samara history":
		names["number"] = "limit"
	}
	if cmd.Flags().Lookup("partition") != nil || cmd.Flags().Lookup("bmc") != nil {
		maps.Copy(names, oldSpellings())
	}
	cmd.Flags().SetNormalizeFunc(func(_ *pflag.FlagSet, given string) pflag.NormalizedName {
		return pflag.NormalizedName(cmp.Or(names[given], given))
	})
	for _, sub := range cmd.Commands() {
		acceptFlagAliases(sub)
	}
}
