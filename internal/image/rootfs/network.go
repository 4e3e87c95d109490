package rootfs

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// networkServices returns the units that configure interfaces. Of several in an image, the first is suggested.
func networkServices() []string {
	return []string{
		"NetworkManager.service", "systemd-networkd.service", "wicked.service", "networking.service", "network.service",
	}
}

// missingNetworkService returns a flaw if the init is systemd, and it starts no service that configures interfaces.
func (t *Tree) missingNetworkService() []Flaw {
	if name, _ := t.Resolve("sbin/init"); path.Base(name) != "systemd" || t.startsNetworkService() {
		return nil
	}
	const effect = "so nodes bring up only the interface that they boot from"
	for _, unit := range networkServices() {
		if t.hasUnitFile(unit) && !t.isMasked(unit) {
			return []Flaw{{"no network service is enabled, " + effect, "run in the image: systemctl enable " + unit}}
		}
	}
	if at := slices.IndexFunc(networkServices(), t.isMasked); at >= 0 {
		fix := fmt.Sprintf("run in the image: systemctl unmask %[1]s && systemctl enable %[1]s", networkServices()[at])
		return []Flaw{{"the network service is masked, " + effect, fix}}
	}
	fix := "install and enable NetworkManager or systemd-networkd"
	if os := t.distribution(t.readSetting); os.install != "" {
		fix = fmt.Sprintf("run in the image: %s %s && systemctl enable NetworkManager.service", os.install, os.networkManager)
	}
	return []Flaw{{"there is no network service, " + effect, fix}}
}

var networkStarters = []string{
	"usr/lib/systemd/system-generators/netplan", "lib/systemd/system-generators/netplan", // for the overlay netplan
	"etc/rc.d/rc3.d/S10network", // the network scripts of Enterprise Linux 8
}

// startsNetworkService reports whether a target wants a network service, or a generator of systemd starts one.
func (t *Tree) startsNetworkService() bool {
	return slices.ContainsFunc(networkStarters, t.Has) || slices.ContainsFunc(networkServices(), t.isEnabled)
}

var wantedUnits = regexp.MustCompile(`(?m)^\s*(?:Wants|Requires)\s*=(.*)`)

// isEnabled reports whether a target wants a unit that can start, by a link or in a drop-in.
func (t *Tree) isEnabled(unit string) bool {
	if !t.hasUnitFile(unit) || t.isMasked(unit) {
		return false
	}
	hasLink := func(links string) bool { return t.Lookup(path.Join(links, unit)) != nil }
	namesUnit := func(dropIn string) bool {
		return slices.ContainsFunc(wantedUnits.FindAllStringSubmatch(t.text(dropIn), -1),
			func(m []string) bool { return slices.Contains(strings.Fields(m[1]), unit) })
	}
	return slices.ContainsFunc(unitDirs(), func(dir string) bool {
		dir, _ = t.Resolve(dir)
		return slices.ContainsFunc(append(t.Glob(dir+"/*.target.wants"), t.Glob(dir+"/*.target.requires")...), hasLink) ||
			slices.ContainsFunc(t.Glob(dir+"/*.target.d/*.conf"), namesUnit)
	})
}
