package bootagent

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/mounttable"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
	"github.com/samara-hpc/samara/internal/node/faults"
)

// A machine is the system that the agent runs on. Its methods touch no mounted filesystem but the root, /dev, /proc,
// /run and /sys, so a file server that is down does not block them. Any goroutine may call them.
type machine struct {
	root      string // "/", or a test's
	systemctl func(ctx context.Context, args ...string) (string, error)
	owned     bool // is false for a peer, which must not mount, set the clock or reboot

	runCommand func(ctx context.Context, command string, timeout time.Duration) error // see host.RunCommand
}

// declaredMounts returns the mounts of the node's own files, whether they are from an overlay or from the image.
func (m *machine) declaredMounts() []mounttable.Mount {
	all := mounttable.ParseFstab(sysfs.Text(m.root, "etc/fstab"))
	if !m.hasSystemd() {
		return all
	}
	for _, pattern := range []string{
		"local-fs.target.wants/*.mount", "remote-fs.target.wants/*.mount", "swap.target.wants/*.swap",
	} {
		for _, file := range sysfs.Glob(m.root, "etc/systemd/system", pattern) {
			if mount, ok := mounttable.ParseUnit(sysfs.Text(file)); ok {
				all = append(all, mount)
			}
		}
	}
	return all
}

// resolveUnmounted follows the symbolic links in a path, up to the first mount point that is not in RAM.
func resolveUnmounted(root, name string, mounted map[string]string) string {
	resolved, _ := rootpath.Follow(name, func(at string) (string, error) {
		if kind := mounted[at]; kind != "" && kind != "tmpfs" && kind != "devtmpfs" {
			return "", rootpath.MountedError(at)
		}
		target, _ := os.Readlink(path.Join(root, at))
		return target, nil
	})
	return resolved
}

func (m *machine) hasSystemd() bool {
	_, err := os.Stat(path.Join(m.root, systemdSocketDir))
	return err == nil
}

// isStopping reports whether systemd shuts the machine down.
func (m *machine) isStopping(ctx context.Context) bool {
	if strings.HasPrefix(sysfs.Text(m.root, "proc/1/comm"), "systemd-shut") {
		return true
	}
	if !m.hasSystemd() {
		return false
	}
	state, _ := m.systemctl(ctx, "is-system-running") // fails in every state but "running"
	return state == "stopping"
}

// readDevices returns the kernel's network devices.
func readDevices() ([]faults.Device, error) {
	// netlink.LinkList also asks for virtual functions, for which drivers call the firmware of the card.
	request := nl.NewNetlinkRequest(unix.RTM_GETLINK, unix.NLM_F_DUMP)
	request.AddData(nl.NewIfInfomsg(unix.AF_UNSPEC))
	messages, err := request.Execute(unix.NETLINK_ROUTE, unix.RTM_NEWLINK)
	if err != nil {
		return nil, fmt.Errorf("list network devices: %w", err)
	}
	all, err := netlink.AddrList(nil, netlink.FAMILY_ALL)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	addresses := map[int][]netip.Addr{}
	for _, a := range all {
		if ip, ok := netip.AddrFromSlice(a.IP); ok && a.Flags&unix.IFA_F_DADFAILED == 0 {
			addresses[a.LinkIndex] = append(addresses[a.LinkIndex], ip.Unmap())
		}
	}
	var devices []faults.Device
	for _, message := range messages {
		l, err := netlink.LinkDeserialize(nil, message)
		if err != nil {
			return nil, fmt.Errorf("list network devices: %w", err)
		}
		a := l.Attrs()
		devices = append(devices, faults.Device{
			Names:     append(a.AltNames, a.Name),
			MAC:       hardwareAddress(l),
			Up:        a.RawFlags&unix.IFF_UP != 0,
			Carrier:   a.RawFlags&unix.IFF_LOWER_UP != 0,
			Enslaved:  a.MasterIndex != 0,
			Addresses: addresses[a.Index],
		})
	}
	return devices, nil
}

// hardwareAddress returns faults.Device.MAC.
func hardwareAddress(l netlink.Link) string {
	switch l.Type() {
	case "bond", "bridge", "vlan": // they borrow the address of a port
		return ""
	}
	if port, ok := l.Attrs().Slave.(*netlink.BondSlave); ok {
		return port.PermHardwareAddr.String()
	}
	return l.Attrs().HardwareAddr.String()
}
