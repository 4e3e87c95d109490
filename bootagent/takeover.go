package bootagent

import (
	"fmt"
	"os"
	"path"
	"slices"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/fleet"
)

const (
	ifupdownHooks = "/etc/network/if-pre-up.d"
	managerDropIn = "/etc/systemd/system/NetworkManager.service.d/samara.conf"

	// The overlays ifupdown and NetworkManager write these files if their service is to configure the boot interface.
	ifupdownConfig = "/etc/network/interfaces.d/samara"
	managerConfig  = "/etc/NetworkManager/conf.d/samara.conf"
)

// takeoverFiles returns the files that network services need to take over the VLANs, bonds and bridges that the first
// stage has made. systemd-networkd needs none. They are no part of an overlay, because only the node knows whether it
// has needed such devices.
func takeoverFiles(root string, boot bootnet.Interface, files fleet.NodeFiles) (own []fleet.NodeFile) {
	if len(boot.Below) == 0 {
		return nil
	}
	// The overlay ifupdown replaces an IPv6 address, and so does not fail on it.
	if _, err := os.Lstat(path.Join(root, ifupdownHooks)); err == nil && boot.Lease.Prefix.Addr().Is4() {
		own = append(own, ifupdownHook(boot))
	}
	has := func(file string) bool {
		return slices.ContainsFunc(files.Files, func(f fleet.NodeFile) bool { return f.Path == file })
	}
	// NetworkManager does not touch the devices that ifupdown configures.
	if has(managerConfig) && !has(ifupdownConfig) {
		own = append(own, managerHook(boot))
	}
	return own
}

// ifupdownHook removes the boot address just before ifupdown adds it, which would fail otherwise.
func ifupdownHook(boot bootnet.Interface) fleet.NodeFile {
	script := fmt.Sprintf(`#!/bin/sh
# Written by Samara: the node has booted with an address on this device.
[ "$IFACE $ADDRFAM $METHOD" != "%s inet static" ] || ip -4 address flush dev "$IFACE" to %s
`, boot.Name, boot.Lease.Prefix.Addr())
	return fleet.NodeFile{Path: ifupdownHooks + "/samara", Content: []byte(script), Mode: 0o755}
}

// managerHook removes the devices just before NetworkManager starts for the first time, so that it makes them again.
// NetworkManager 1.42 removes the address from a VLAN that it has not made and then leaves that VLAN unmanaged, and it
// cannot activate a bond that has a port already. If the hook fails, the service does not start and the node keeps its
// address.
func managerHook(boot bootnet.Interface) fleet.NodeFile {
	const remove = "ExecStartPre=/bin/sh -c " +
		"'test -d /run/NetworkManager/devices || test ! -e /sys/class/net/%[1]s || ip link delete dev %[1]s'\n"
	text := []byte("# Written by Samara: the node has booted on devices that NetworkManager must make itself.\n")
	text = fmt.Appendf(text, "[Service]\n"+remove, boot.Name)
	for _, device := range slices.Backward(boot.Below[1:]) {
		text = fmt.Appendf(text, remove, device)
	}
	return fleet.NodeFile{Path: managerDropIn, Content: text, Mode: 0o644}
}
