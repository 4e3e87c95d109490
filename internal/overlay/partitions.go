package overlay

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"

	"github.com/samara-hpc/samara/internal/config/netif"
)

// firstSystemdWithIPoIB is the first release of systemd-networkd that creates InfiniBand partitions.
const firstSystemdWithIPoIB = 250

const enabledUnits = "/etc/systemd/system/multi-user.target.wants/"

// networkdSigns has the overlays whose files systemd-networkd applies, each with a file of the images where it does.
var networkdSigns = map[string]string{
	"systemd.networkd": enabledUnits + "systemd-networkd.service",
	"netplan":          "/usr/sbin/netplan",
}

// systemdVersion matches the version in systemd.pc. Distributions with an old systemd have that file in every image.
var systemdVersion = regexp.MustCompile(`(?m)^Version: *(\d+)`)

// checkPartitions refuses InfiniBand partitions if the node's image is known to leave them to a systemd-networkd that
// is too old. The error is that of imageFile.
func (d *root) checkPartitions(links []*netif.Link) error {
	sign := networkdSigns[d.overlay]
	at := slices.IndexFunc(links, func(l *netif.Link) bool { return l.PKey != 0 })
	if sign == "" || at < 0 {
		return nil
	}
	description, err := d.imageFile("/usr/share/pkgconfig/systemd.pc")
	match := systemdVersion.FindSubmatch(description)
	if err != nil || match == nil {
		return err
	}
	if version, _ := strconv.Atoi(string(match[1])); version >= firstSystemdWithIPoIB {
		return nil
	}
	if used, err := d.imageFile(sign); err != nil || len(used) == 0 {
		return err
	}
	if other, err := d.imageFile(enabledUnits + "NetworkManager.service"); err != nil || len(other) > 0 {
		return err
	}
	d.refuse(fmt.Sprintf("interfaces.%s: systemd-networkd %s of the image %s cannot create the InfiniBand partition %s; "+
		"use an image with systemd %d or later, or install and enable NetworkManager in it",
		links[at].Name, match[1], d.image.Name, links[at].Device, firstSystemdWithIPoIB))
	return nil
}
