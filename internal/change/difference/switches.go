package difference

import (
	"fmt"

	"github.com/samara-hpc/samara/fleet"
)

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
	add(s.BMCCheck, "bmc_check", "samara cluster set --bmc-check on",
		"Controllers log in to each BMC about once a day, and report those that do not answer or refuse the login.")
	add(s.BIOSWrite, "bios_write", "samara cluster set --bios-write on",
		"Rollouts that somebody starts with --bios write BIOS settings. A new cluster has this switch off too.")
	add(s.DNS.Serve, "dns.serve", "samara cluster set --dns on",
		"Controllers answer DNS queries on port 53, and nodes use them as their name servers.")
	add(s.ControllerTime, "controller_time", "samara cluster set --controller-time on",
		"Nodes take their time from the controllers, each of which must run a time server.")
	add(new(s.SwitchPorts != "" && s.SwitchPorts != fleet.SwitchPortsOff), "switch_ports", switchOnSwitchPorts,
		"A new machine at the switch_port of a node becomes that node when you confirm it.")
	return off
}
