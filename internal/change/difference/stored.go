package difference

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// DisksOff is how messages describe the settings that wait for a fleet.EnableDisks.
const DisksOff = "stored, not applied while disks are off"

// HowToEnableDisks follows DisksOff.
const HowToEnableDisks = "to see what they would do and switch them on: " + switchOnDisks

// OtherDHCP is how messages describe the settings of an interface that another DHCP server sends.
const OtherDHCP = "stored, not applied since another DHCP server decides"

// IsOfDisks reports whether a field, or a result of fleet.State.UnappliedPart, is about local disks or the root mode.
func IsOfDisks(part string) bool {
	switch first, _, _ := strings.Cut(part, "."); first {
	case "root", "disks", "raid", "filesystems", "scratch", "scratch_wipe", "swap", "cache", "cache_size",
		"encrypt_disks":
		return true
	}
	return false
}

// StoredParts returns the parts of a node or profile that are not applied, sorted. values yields its fields.
func StoredParts(s fleet.State, all fleet.Settings, values iter.Seq2[string, string]) []string {
	parts := map[string]bool{}
	for path := range values {
		if part := s.UnappliedPart(all, path); part != "" {
			parts[part] = true
		}
	}
	return slices.Sorted(maps.Keys(parts))
}

// The parts that wait for a switch other than that of the disks.
const (
	partBMCWrite   = "bmc.write"
	partBMCVLAN    = "bmc.vlan"
	partBMCChannel = "bmc.channel"
	partSwitchPort = "switch_port"
)

func needsBMCWrite(part string) bool { return part == partBMCVLAN || part == partBMCChannel }

// WhyStored returns why a result of fleet.State.UnappliedPart is not applied, and what to do about it.
func WhyStored(part string) (reason, remedy string) {
	switch {
	case IsOfDisks(part):
		return DisksOff, HowToEnableDisks
	case part == partBMCWrite:
		return "stored, not applied while the cluster's bmc_write is off",
			"to switch it on: " + switchOnBMCWrite
	case needsBMCWrite(part):
		return "stored, not applied while the node does not write its BMC",
			"to switch it on: samara node set NODES --bmc-write, and " + switchOnBMCWrite
	case part == partSwitchPort:
		return "stored, not applied while the cluster's switch_ports is off",
			"to switch it on: " + switchOnSwitchPorts
	case strings.HasPrefix(part, "interfaces."):
		return OtherDHCP, "set the values in that server"
	}
	return fleet.NotApplied, "the controllers run another release than this program"
}

// DescribeStored returns a line for each reason why some of parts are not applied.
func DescribeStored(parts []string) (lines []string) {
	type cause struct{ reason, remedy string }
	var causes []cause
	partsBy := map[cause][]string{}
	for _, part := range parts {
		var c cause
		c.reason, c.remedy = WhyStored(part)
		if needsBMCWrite(part) && slices.Contains(parts, partBMCWrite) {
			c.reason, c.remedy = WhyStored(partBMCWrite) // only the cluster's switch is missing
		}
		if partsBy[c] == nil {
			causes = append(causes, c)
		}
		partsBy[c] = append(partsBy[c], part)
	}
	for _, c := range causes {
		lines = append(lines, c.reason+": "+strings.Join(partsBy[c], ", ")+"; "+c.remedy)
	}
	return lines
}

// mayBeStored reports whether fleet.State.UnappliedPart can return something for a field.
func mayBeStored(path string) bool {
	reason, _ := WhyStored(path)
	return reason != fleet.NotApplied
}
