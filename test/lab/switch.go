package lab

import (
	"context"
	_ "embed" // for switchinit.sh
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

//go:embed switchinit.sh
var switchInit string

// linkFiles are the members of the Debian root filesystem that VLANs, bonds and bridges need.
var linkFiles = []string{
	"*/8021q.ko", "*/garp.ko", "*/mrp.ko", "*/stp.ko", "*/llc.ko", "*/bridge.ko", "*/bonding.ko", "*/tls.ko",
}

// WithLinks copies a small root filesystem to dir, and adds the modules for VLANs, bonds and bridges from the Debian
// one in tar.
func (r SmallRoot) WithLinks(ctx context.Context, tar, dir string) (SmallRoot, error) {
	for _, args := range [][]string{
		{"cp", "-a", r.Dir, dir},
		append([]string{"tar", "-x", "-f", tar, "-C", dir, "--wildcards"}, linkFiles...),
	} {
		if _, err := output(exec.CommandContext(ctx, args[0], args[1:]...)); err != nil {
			return SmallRoot{}, err
		}
	}
	return openSmall(dir)
}

// A SwitchPort is what a switch wants of the machine that is plugged into it.
type SwitchPort struct {
	VLAN int  // it passes only frames with this tag; 0 for untagged ones
	LACP bool // it is a group of two ports, which pass nothing until the machine speaks LACP
}

// A Cable joins network cards of two machines by a pair of UDP ports in the network's namespace. Unlike a bridge it
// passes LACP. It has a carrier at all times.
type Cable struct{ here, there int }

func (c Cable) netdev(id string) string {
	return fmt.Sprintf("socket,id=%s,localaddr=127.0.0.1:%d,udp=127.0.0.1:%d", id, c.here, c.there)
}

// firstCablePort is below the ports that the kernel hands out.
const firstCablePort = 20000

// StartSwitch boots the network's one switch, which is a machine because the host's kernel may lack VLANs and bonds.
// root is from WithLinks. The cables of each port are for Machine.Cables.
func (n *Network) StartSwitch(
	ctx context.Context, root SmallRoot, accel *Accelerator, dir string, ports ...SwitchPort,
) (*VM, [][]Cable, error) {
	m := Machine{Name: "switch", MAC: fleet.MAC{0x02, 0x77, 0, 0, 3, 1}, Firmware: NoFirmware, Memory: 256}
	cables, settings := make([][]Cable, len(ports)), make([]string, len(ports))
	for i, p := range ports {
		cards := 1
		if p.LACP {
			cards = 2
		}
		settings[i] = fmt.Sprint(p.VLAN)
		for range cards {
			c := Cable{firstCablePort + 2*len(m.downlinks), firstCablePort + 2*len(m.downlinks) + 1}
			m.downlinks, cables[i] = append(m.downlinks, c), append(cables[i], Cable{c.there, c.here})
			settings[i] += fmt.Sprintf(":eth%d", len(m.downlinks))
		}
	}
	m.Kernel = &Kernel{
		File:        root.Kernel,
		Initramfs:   filepath.Join(dir, "switch.cpio"),
		CommandLine: "console=ttyS0 quiet ipv6.disable=1 rdinit=/sbin/switch -- " + strings.Join(settings, " "),
	}
	if err := os.WriteFile(filepath.Join(root.Dir, "sbin/switch"), []byte(switchInit), 0o755); err != nil {
		return nil, nil, err
	}
	const pack = `cd "$0" && find . ! -name ballast ! -path './boot/*' | busybox cpio -o -H newc >"$1"`
	if _, err := output(exec.CommandContext(ctx, "sh", "-c", pack, root.Dir, m.Kernel.Initramfs)); err != nil {
		return nil, nil, err
	}
	vm, err := n.Boot(m, accel, dir)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := WithStallTimeout(ctx, StallTimeout, func(context.Context) []string {
		return progressLines(vm.Console.Path, 0)
	})
	defer cancel()
	if _, err := vm.Console.Expect(ctx, regexp.MustCompile("the switch is up")); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("switch: %w\n%s", err, vm.Console.Tail(20)), vm.Off())
	}
	return vm, cables, nil
}

// networkArgs returns the backend of the card that m boots by, and QEMU's arguments for its further cards.
func (m Machine) networkArgs() (netdev string, more []string) {
	netdev, further := "tap,id=net,ifname="+m.Name+",script=no,downscript=no", m.downlinks
	if len(m.Cables) > 0 {
		netdev, further = m.Cables[0].netdev("net"), m.Cables[1:]
	}
	if len(m.Cables)+len(m.downlinks) > 0 { // Linux speaks LACP only on a port that knows these
		more = []string{"-global", "virtio-net-device.speed=1000", "-global", "virtio-net-device.duplex=full"}
	}
	for i, c := range further {
		id, mac := fmt.Sprintf("cable%d", i), m.MAC
		mac[3] = 0xc0 + byte(i)
		more = append(more, "-netdev", c.netdev(id), "-device", defaultNIC+",romfile=,netdev="+id+",mac="+mac.String())
	}
	return netdev, more
}
