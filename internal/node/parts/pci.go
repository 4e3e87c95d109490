package parts

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

const pciDevices = "sys/bus/pci/devices"

// PCI classes without the programming interface.
const (
	classNVMe         = 0x0108
	classVGA          = 0x0300
	class3D           = 0x0302
	classDisplay      = 0x0380
	classFibreChannel = 0x0c04
	classInfiniBand   = 0x0c06
	classAccelerator  = 0x1200
)

// PCI vendors.
const (
	VendorNVIDIA   = 0x10de
	vendorAMD      = 0x1002
	vendorIntel    = 0x8086
	vendorMellanox = 0x15b3
)

// vendorName returns the name of a common vendor, or "". The image's pci.ids would give other names in each image.
func vendorName(id int) string {
	return map[int]string{
		VendorNVIDIA: "NVIDIA", vendorAMD: "AMD", vendorIntel: "Intel", vendorMellanox: "Mellanox",
		0x1000: "Broadcom", 0x14e4: "Broadcom", 0x1022: "AMD", 0x1077: "QLogic", 0x10df: "Emulex",
		0x1425: "Chelsio", 0x17db: "Cray", 0x1af4: "Red Hat", 0x1b4b: "Marvell", 0x9005: "Microchip",
	}[id]
}

// IsVirtualFunction reports whether a device of sysfs is a part of another one (SR-IOV).
func IsVirtualFunction(device string) bool {
	_, err := os.Stat(filepath.Join(device, "physfn"))
	return err == nil
}

// isGPU reports whether a PCI device is a GPU or an accelerator. The display chip of a BMC or a hypervisor is none, and
// neither is an NVSwitch, which has the class of a bridge.
func isGPU(device string) bool {
	const rageXL, es1000 = 0x4752, 0x515e // chips of AMD that older servers have for their consoles
	vendor, model := sysfs.Number(device, "vendor"), sysfs.Number(device, "device")
	switch sysfs.Number(device, "class") >> 8 {
	case class3D, classAccelerator:
		return true
	case classDisplay:
		return vendor == VendorNVIDIA || vendor == vendorAMD || vendor == vendorIntel
	case classVGA:
		return vendor == VendorNVIDIA || vendor == vendorAMD && model != rageXL && model != es1000
	}
	return false
}

// FindGPUs returns the directories of the GPUs that answer. One that has fallen off the bus is still listed, and reads
// as 0xff.
func FindGPUs(root string) []string {
	return slices.DeleteFunc(sysfs.Glob(root, pciDevices, "*"), func(d string) bool {
		if !isGPU(d) || IsVirtualFunction(d) {
			return true
		}
		config, _ := os.ReadFile(filepath.Join(d, "config"))
		return strings.HasPrefix(string(config), "\xff\xff\xff\xff")
	})
}

// isAdapter reports whether a PCI device connects a network or storage. An NVMe controller is a part of its drive.
func isAdapter(device string) bool {
	const storage, network = 0x01, 0x02
	class := sysfs.Number(device, "class") >> 8
	return class>>8 == network || class>>8 == storage && class != classNVMe ||
		class == classFibreChannel || class == classInfiniBand
}

// readCards returns the GPUs and the adapters. The first function of a card stands for all of its functions.
func readCards(root string) (cards []fleet.Part) {
	gpus, seen := FindGPUs(root), map[string]bool{}
	for _, device := range sysfs.Glob(root, pciDevices, "*") {
		isGPU := slices.Contains(gpus, device)
		if !isGPU && !isAdapter(device) || IsVirtualFunction(device) || seen[cardOf(device)] {
			continue
		}
		seen[cardOf(device)] = true
		vendor := sysfs.Number(device, "vendor")
		p := fleet.Part{
			Kind:   fleet.PartAdapter,
			Slot:   filepath.Base(device),
			Vendor: vendorName(vendor),
			Model:  fmt.Sprintf("%04x:%04x", vendor, sysfs.Number(device, "device")),
			Serial: cardSerial(device),
			Link:   linkWidth(device),
		}
		if isGPU {
			p = describeGPU(root, device, p)
		} else {
			p.Firmware = adapterFirmware(device)
		}
		cards = append(cards, p)
	}
	return cards
}

// cardOf returns a text that the functions of one card share. It has the base class, because a chipset may have its
// SATA and its Ethernet in one device. With ARI, a device has all the addresses of its bus.
func cardOf(device string) string {
	card, _, _ := strings.Cut(filepath.Base(device), ".")
	if sysfs.Text(device, "ari_enabled") == "1" {
		card = card[:strings.LastIndexByte(card, ':')+1]
	}
	return fmt.Sprintf("%s %x", card, sysfs.Number(device, "class")>>16)
}

// linkWidth returns fleet.Part.Link of a PCI Express device. The speed is left out, since power saving changes it. It
// also narrows the links of graphics cards, so they have no width either.
func linkWidth(device string) string {
	const widest = 32 // a device that does not answer reads as more
	now, most := sysfs.Number(device, "current_link_width"), sysfs.Number(device, "max_link_width")
	if now > widest || sysfs.Number(device, "class")>>8 == classVGA {
		return ""
	}
	if most > widest {
		most = now
	}
	return phrase.LinkWidth(now, most)
}

// describeGPU adds what the driver of a GPU knows.
func describeGPU(root, device string, p fleet.Part) fleet.Part {
	info := sysfs.Text(root, "proc/driver/nvidia/gpus", p.Slot, "information")
	nvidia := func(name string) string {
		if value := valueOf(info, name); !strings.Contains(value, "?") { // until a program has used the GPU
			return value
		}
		return ""
	}
	p.Kind = fleet.PartGPU
	p.Serial = cmp.Or(p.Serial, nvidia("GPU UUID"), sysfs.Text(device, "unique_id"))
	p.Firmware = cmp.Or(nvidia("Video BIOS"), sysfs.Text(device, "vbios_version"))
	return p
}

// adapterFirmware returns the version that the driver of an adapter states. That of ethtool comes first: the RDMA
// drivers of some cards state another one, and not every image loads them.
func adapterFirmware(device string) string {
	for _, port := range sysfs.Glob(device, "net/*") {
		if version := portFirmware(filepath.Base(port), filepath.Base(device)); version != "" {
			version, _, _ = strings.Cut(version, " (") // mlx5 adds the board's ID, which fw_ver lacks
			return version
		}
	}
	return readFirst(device, "infiniband/*/fw_ver",
		"host*/scsi_host/*/version_fw", "host*/scsi_host/*/firmware_version")
}

// portFirmware returns what "ethtool -i" shows for a network interface, if that still belongs to a PCI address.
func portFirmware(name, address string) string {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return ""
	}
	defer func() { _ = unix.Close(fd) }() // nothing was written
	info, err := unix.IoctlGetEthtoolDrvinfo(fd, name)
	if err != nil || unix.ByteSliceToString(info.Bus_info[:]) != address {
		return ""
	}
	return clean(unix.ByteSliceToString(info.Fw_version[:]))
}
