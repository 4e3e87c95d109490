package rootfs

import (
	"fmt"
	"path"
	"slices"
)

// networkServices returns the units that configure interfaces. Of several in an image, the first is suggested.
func networkServices() []string {
	return []string{
		"NetworkManager.service", "systemd-networkd.service", "wicked.service", "networking.service", "network.service",
	}
}

// CheckNetworkService returns an error if the init is systemd, and it starts no service that configures interfaces.
func (t *Tree) CheckNetworkService(read func(name string) ([]byte, error)) error {
	if name, _ := t.Resolve("sbin/init"); path.Base(name) != "systemd" || t.startsNetworkService() {
		return nil
	}
	const effect = "so nodes bring up only the interface that they boot from"
	for _, unit := range networkServices() {
		if t.hasUnitFile(unit) && !t.isMasked(unit) {
			return fmt.Errorf("no network service is enabled, %s: run in the image: systemctl enable %s", effect, unit)
		}
	}
	if at := slices.IndexFunc(networkServices(), t.isMasked); at >= 0 {
		return fmt.Errorf("the network service is masked, %s: run in the image: "+
			"systemctl unmask %[2]s && systemctl enable %[2]s", effect, networkServices()[at])
	}
	fix := "install and enable NetworkManager or systemd-networkd"
	if os := t.distribution(read); os.install != "" {
		fix = fmt.Sprintf("run in the image: %s %s && systemctl enable NetworkManager.service", os.install, os.networkManager)
	}
	return fmt.Errorf("there is no network service, %s: %s", effect, fix)
}

// startsNetworkService reports whether a target wants a network service, or a generator of systemd starts one.
func (t *Tree) startsNetworkService() bool {
	starters := []string{
		"usr/lib/systemd/system-generators/netplan", "lib/systemd/system-generators/netplan", // for the overlay netplan
		"etc/rc.d/rc3.d/S10network", // the network scripts of Enterprise Linux 8
	}
	return slices.ContainsFunc(starters, t.Has) || slices.ContainsFunc(networkServices(), t.isEnabled)
}

// isEnabled reports whether a target wants a unit that can start.
func (t *Tree) isEnabled(unit string) bool {
	wanted := slices.ContainsFunc(unitDirs(), func(dir string) bool {
		dir, _ = t.Resolve(dir)
		return slices.ContainsFunc(append(t.Glob(dir+"/*.target.wants"), t.Glob(dir+"/*.target.requires")...),
			func(links string) bool { return t.Lookup(path.Join(links, unit)) != nil })
	})
	return wanted && t.hasUnitFile(unit) && !t.isMasked(unit)
}
