package hwfault

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
	"github.com/samara-hpc/samara/internal/node/parts"
)

// This file reads the machine whose /sys is below root.

const pciDevices = "sys/bus/pci/devices"

// ReadBus returns the addresses of the devices on the PCI bus, or nil if it cannot read them. It asks no device.
func ReadBus(root string) map[string]bool {
	entries, err := os.ReadDir(filepath.Join(root, pciDevices))
	if err != nil {
		return nil
	}
	addresses := make(map[string]bool, len(entries))
	for _, e := range entries {
		addresses[e.Name()] = true
	}
	return addresses
}

// An Inventory is the parts of a machine, with the other names that the kernel has for them.
type Inventory struct {
	Parts  []fleet.Part
	Behind map[string][]string // the addresses of the parts behind each PCI bridge, by its address
	Drives map[string]string   // the addresses of NVMe controllers, by their names
}

// ReadInventory completes the parts that were just read.
func ReadInventory(root string, found []fleet.Part) Inventory {
	inventory := Inventory{found, map[string][]string{}, map[string]string{}}
	for _, p := range found {
		address := addressOf(p.Slot)
		path, _ := os.Readlink(filepath.Join(root, pciDevices, address)) // not every part is a PCI device
		for bridge := range strings.SplitSeq(filepath.Dir(path), "/") {
			inventory.Behind[bridge] = append(inventory.Behind[bridge], address)
		}
	}
	for _, dir := range sysfs.Glob(root, "sys/class/nvme/*") {
		if sysfs.Text(dir, "transport") == "pcie" {
			inventory.Drives[filepath.Base(dir)] = sysfs.Text(dir, "address")
		}
	}
	return inventory
}

// A Port is a reading of a port of an InfiniBand or RoCE adapter.
type Port struct {
	Device     string // such as mlx5_4
	Slot       string // the PCI address of the device, or else its name
	Number     int
	Interfaces []string // the network devices on it

	State  string // such as "4: ACTIVE"
	Rate   string // such as "400 Gb/sec (4X NDR)"; it means nothing unless the port is active
	Gbit   int
	Downs  int            // how often it has lost its physical link; negative if that is unknown
	Errors map[string]int // by the name of the counter; only of an active port
}

func (p Port) isActive() bool { return strings.Contains(p.State, "ACTIVE") }

// ReadPorts returns the ports, apart from virtual functions and RoCE ports whose interface is switched off. An adapter
// that does not answer can block it (Documentation/ABI/stable/sysfs-class-infiniband).
func ReadPorts(root string) []Port { return readPorts(root, readLinkLosses) }

func readPorts(root string, linkLosses func(device string) (int, error)) (ports []Port) {
	for _, dir := range sysfs.Glob(root, "sys/class/infiniband/*/ports/*") {
		adapter := filepath.Dir(filepath.Dir(dir))
		device := filepath.Join(adapter, "device")
		if parts.IsVirtualFunction(device) {
			continue
		}
		p := Port{Device: filepath.Base(adapter), Slot: filepath.Base(adapter), State: sysfs.Text(dir, "state")}
		if target, _ := os.Readlink(device); addressOf(filepath.Base(target)) != "" { // a driver in software has none
			p.Slot = filepath.Base(target)
		}
		p.Number, _ = strconv.Atoi(filepath.Base(dir)) // the kernel numbers them
		p.Interfaces = portInterfaces(dir, device, p.Number)
		counters := filepath.Join(dir, "counters")
		if sysfs.Text(dir, "link_layer") == "Ethernet" && len(p.Interfaces) > 0 {
			ethernet := filepath.Join(root, "sys/class/net", p.Interfaces[0])
			if sysfs.Number(ethernet, "flags")&unix.IFF_UP == 0 { // also if a container has taken it
				continue
			}
			counters = filepath.Join(ethernet, "statistics")
			// The last interface is the port's own, and never a bond. Without its count, only readings show losses.
			p.Downs, _ = linkLosses(p.Interfaces[len(p.Interfaces)-1])
		} else {
			p.Downs = sysfs.Number(counters, "link_downed")
		}
		if p.isActive() {
			p.readActive(dir, counters)
		}
		ports = append(ports, p)
	}
	return ports
}

// readActive reads what only an active port has.
func (p *Port) readActive(dir, counters string) {
	p.Rate, p.Errors = sysfs.Text(dir, "rate"), map[string]int{}
	number, _, _ := strings.Cut(p.Rate, " ")
	gbit, _ := strconv.ParseFloat(number, 64) // 0 is unknown
	p.Gbit = int(gbit)
	for _, name := range errorCounters {
		if n, err := strconv.Atoi(sysfs.Text(counters, name)); err == nil {
			p.Errors[name] = n
		}
	}
}

// portInterfaces returns the network devices of a port. For RoCE, the first one carries its traffic, and may be a bond.
func portInterfaces(port, device string, number int) (names []string) {
	if name := sysfs.Text(port, "gid_attrs/ndevs/0"); name != "" {
		names = append(names, name)
	}
	all := sysfs.Glob(device, "net/*")
	for _, dir := range all {
		if len(all) == 1 || sysfs.Number(dir, "dev_port") == number-1 {
			names = append(names, filepath.Base(dir))
		}
	}
	return names
}
