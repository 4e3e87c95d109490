package difference

import (
	"fmt"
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
	case "root", "disks", "raid", "filesystems", "scratch", "scratch_wipe", "swap", "cache", "cache_size":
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
	partSwitchPort = "switch_port"
)

// WhyStored returns why a result of fleet.State.UnappliedPart is not applied, and what to do about it.
func WhyStored(part string) (reason, remedy string) {
	switch {
	case IsOfDisks(part):
		return DisksOff, HowToEnableDisks
	case part == partBMCWrite:
		return "stored, not applied while the cluster's bmc_write is off",
			"to switch it on: " + switchOnBMCWrite
	case part == partBMCVLAN:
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
		if c.reason, c.remedy = WhyStored(part); part == partBMCVLAN && slices.Contains(parts, partBMCWrite) {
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

// isWrittenToBMC reports whether a field is applied at boot on a node that writes its BMC.
func isWrittenToBMC(path string) bool {
	switch path {
	case "bmc.address", "bmc.netmask", "bmc.gateway", "bmc.user", "bmc.password", partBMCVLAN, partBMCWrite:
		return true
	}
	return false
}

// The commands that turn switches on.
const (
	switchOnDisks       = "samara disks enable"
	switchOnBMCWrite    = "samara cluster set --bmc-write on"
	switchOnSwitchPorts = "samara cluster set --switch-ports confirm"
)

// A Switch is a feature that an upgrade leaves off, because it would change nodes.
type Switch struct {
	Name    string `json:"name"`    // the field of the cluster or of its status
	Effect  string `json:"effect"`  // of turning it on
	Command string `json:"command"` // that turns it on
}

// SwitchesOff returns the switches that a cluster has off, given its overlay version, whether its disks are on, and
// its services. The result is never nil.
func SwitchesOff(overlayVersion int, disks bool, s fleet.Services) []Switch {
	off := []Switch{}
	add := func(isOn *bool, name, command, effect string) {
		if isOn == nil || !*isOn {
			off = append(off, Switch{name, effect, command})
		}
	}
	add(new(overlayVersion >= fleet.OverlayVersion), "overlay_version", "samara overlay upgrade",
		fmt.Sprintf("Nodes get the files of overlay version %d instead of version %d. "+
			"Runtime overlays change within half a minute, and system overlays at the next boot.",
			fleet.OverlayVersion, max(overlayVersion, 1)))
	add(&disks, "disks_enabled", switchOnDisks,
		"From their next boot on, nodes apply their disk settings and root modes. "+
			"They partition and format disks, and erase what a wipe setting covers.")
	add(s.BMCWrite, "bmc_write", switchOnBMCWrite,
		"At each boot, nodes that have bmc.write set the address, VLAN, user and password of their BMCs.")
	add(s.DNS.Serve, "dns.serve", "samara cluster set --dns on",
		"Controllers answer DNS queries on port 53, and nodes use them as their name servers.")
	add(s.ControllerTime, "controller_time", "samara cluster set --controller-time on",
		"Nodes take their time from the controllers, each of which must run a time server.")
	add(new(s.SwitchPorts != "" && s.SwitchPorts != fleet.SwitchPortsOff), "switch_ports", switchOnSwitchPorts,
		"A new machine at the switch_port of a node becomes that node when you confirm it.")
	return off
}
