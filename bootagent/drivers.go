package bootagent

import (
	"slices"
	"strings"

	"github.com/samara-hpc/samara/bootagent/cmdline"
	"github.com/samara-hpc/samara/fleet"
)

const (
	blacklistFile  = "/etc/modprobe.d/samara-cmdline.conf"
	coldplugDropIn = "/etc/systemd/system/systemd-udev-trigger.service.d/samara.conf"
)

// driverFiles returns the files that give the arguments of dracut their meaning in the image, whose udev loads most
// drivers. As with dracut, a module that fails to load does not stop the boot.
func driverFiles(d cmdline.Drivers) (own []fleet.NodeFile) {
	add := func(path, text string) {
		const heading = "# Written by Samara for the kernel arguments rd.driver.*.\n"
		own = append(own, fleet.NodeFile{Path: path, Content: []byte(heading + text), Mode: 0o644})
	}
	if names := slices.Concat(d.Blacklist, d.Post); len(names) > 0 {
		add(blacklistFile, "blacklist "+strings.Join(names, "\nblacklist ")+"\n")
	}
	var commands string
	if len(d.Pre) > 0 {
		commands += "ExecStartPre=-modprobe -a " + strings.Join(d.Pre, " ") + "\n"
	}
	if len(d.Post) > 0 {
		commands += "ExecStartPost=-udevadm settle\nExecStartPost=-modprobe -a " + strings.Join(d.Post, " ") + "\n"
	}
	if commands != "" {
		add(coldplugDropIn, "[Service]\n"+commands)
	}
	return own
}
