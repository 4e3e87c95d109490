package bios

// This file distinguishes the kinds of BIOS settings. No standard does that, so the patterns follow the names that
// Dell, HPE, Lenovo, Supermicro, AMI and NVIDIA use.

import (
	"net/netip"
	"regexp"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// nameNoise matches separators, and the number that Supermicro appends to each name, as _002E or as #002E.
var nameNoise = regexp.MustCompile(`_[0-9A-F]{4}$|#[[:xdigit:]]{4}$|[-_. ]`)

// plainName returns the name of a setting in lower case and without nameNoise.
func plainName(name string) string { return strings.ToLower(nameNoise.ReplaceAllString(name, "")) }

// These match a plainName.
var (
	privateName = bmc.AnyOf(
		`salt$|keyhash|epoch\d|(encryption|authentication|license|activation)key$|^insert(db|kek)`,
		`serial(number|num$|no$)|assettag$|servicetag|uuid|guid$|duid|wwp?n|isid$|chapid$`,
		`(host|server|iscsi|initiator|target|chap|user)name$`,
		`^(admin|service|server)(name|email|phone|otherinfo|primaryos)$`,
		`macaddr|routermac|ip(v?[46])?addr|(static|station|router|target|dev\d+|con\d)ip|routerprefixvalue`,
		`gateway$|dns\d*$|subnet\d*$|(subnet|ip|dev\d+|con\d)mask$`,
		`(system|rtc|current)(date|time)$|(boot|poweron|error)(count|counter|hours)$|linkstatus$|^mapids$`,
		`^bootorder$|^bootoption\d|^uefipriorities`, // they name disks and network cards
	)
	bootName = bmc.AnyOf(
		`boot|hdd(order|seq|failover|placeholder)|uefipriorities|instanceofpriority|newdeviceposition|redundantos`,
		`csmsupport|legacybios|int19|uefishell|optionrom|oprom|^orom`,
		`pxe|http|iscsi|chap|dhcp|vlan|virtuallan|ipv[46]|networkstack|mediadetect`,
		`resetkeys|securedcore|authorizedevicefirmware`,
		`tpm|tcg|^txt|txt$|trusted(computing|execution)|ltsx|smx|drtm|hierarchy$|pcrbank|^sha\d+$|phrandomization`,
		`^pendingoperation$|securitydevicesupport`,
	)
	notBootName = bmc.AnyOf(`numlock|afterboot|quietboot|bootfast|bootprogress|bootevent|dmaprotection|rebootsystem|` +
		`memorytest`)
)

// These match a part of a name or of a value that belongs to one machine or is secret.
var (
	macInName    = regexp.MustCompile(`(^|_)[0-9A-F]{12}([_#]|$)`)
	privateValue = bmc.AnyOf(
		`[[:xdigit:]]{2}([:-][[:xdigit:]]{2}){5}|MAC[(:]`,
		`[[:xdigit:]]{8}-[[:xdigit:]]{4}-`,                    // a UUID
		`[[:xdigit:]]{24}|^[[:alnum:]+/]{40,}==?$|-----BEGIN`, // a hash or a key
		`^iqn\.|^nqn\.|://[^/]*@`,
		`\d{4}-\d\d-\d\d|\d\d/\d\d/\d{4}|^\d\d:\d\d:\d\d$`,
	)
)

// IsBootSetting reports whether a BIOS setting decides how a machine boots: the boot order and the boot devices, boot
// from the network, Secure Boot and the TPM. A baseline that is copied from a machine leaves these out.
func IsBootSetting(name string) bool {
	name = plainName(name)
	return bootName().MatchString(name) && !notBootName().MatchString(name)
}

// isShown reports whether a setting may be stored, shown and compared with those of other machines.
func isShown(name, value string) bool {
	_, notAddress := netip.ParseAddr(value)
	return name != "" && isPlainText(name) && isPlainText(value) && notAddress != nil &&
		!fleet.IsSecretBIOSSetting(name) && !privateName().MatchString(plainName(name)) &&
		!macInName.MatchString(name) && !privateValue().MatchString(value)
}

// isPlainText reports whether a text fits into a baseline as it is. One that was cleaned could not be written back.
func isPlainText(s string) bool {
	return len(s) <= fleet.MaxBaselineText && phrase.Printable(s, -1) == s
}
