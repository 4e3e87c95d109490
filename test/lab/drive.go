package lab

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

// A Drive is a local disk of a machine. What the machine writes stays in its file.
type Drive struct {
	File       string
	Serial     string // at most 20 characters
	Bus        Bus    // "" is NVMe
	SectorSize int    // 0 is 512
	WriteRate  int    // write requests per second; 0 for no limit
	BootIndex  int    // its place in the boot order, from 2, after the network; 0 for none
	Slot       int    // the PCIe root port that an NVMe drive has for itself, from 1; 0 for none
}

// A Bus is how a drive is attached.
type Bus string

// The buses.
const (
	NVMe Bus = "nvme"
	SATA Bus = "sata"
)

// NewDrive makes a blank NVMe drive of size bytes, whose file is in dir.
func NewDrive(dir, serial string, size int64) (Drive, error) {
	d := Drive{File: filepath.Join(dir, serial+".img"), Serial: serial}
	return d, errors.Join(os.WriteFile(d.File, nil, 0o600), os.Truncate(d.File, size))
}

// args returns QEMU's arguments for d. Linux numbers the drives in the order of these arguments.
func (d Drive) args() []string {
	id, sector := "drive-"+d.Serial, strconv.Itoa(cmp.Or(d.SectorSize, 512))
	drive := fmt.Sprintf("if=none,id=%s,format=raw,discard=unmap,throttling.iops-write=%d,file=%s",
		id, d.WriteRate, d.File)
	common := ",drive=" + id + ",serial=" + d.Serial + ",logical_block_size=" + sector + ",physical_block_size=" + sector
	if d.BootIndex != 0 {
		common += ",bootindex=" + strconv.Itoa(d.BootIndex)
	}
	if d.Bus == SATA {
		return []string{"-drive", drive, "-device", "ahci,id=ahci-" + id, "-device", "ide-hd,bus=ahci-" + id + ".0" + common}
	}
	if d.Slot != 0 {
		port := fmt.Sprintf("pcie-root-port,id=%s,chassis=%d", slotID(d.Slot), d.Slot)
		return []string{"-drive", drive, "-device", port, "-device", "nvme,bus=" + slotID(d.Slot) + common}
	}
	return []string{"-drive", drive, "-device", "nvme" + common}
}

func slotID(slot int) string { return "slot" + strconv.Itoa(slot) }

// A PCIeError is QEMU's name for an error of PCI Express Advanced Error Reporting (AER).
type PCIeError string

// The errors that tests inject. QEMU passes no corrected error on to the kernel (pcie_aer_msg_alldev in its source).
const (
	PCIeNonFatal PCIeError = "POISON_TLP" // the data of one packet is bad
	PCIeFatal    PCIeError = "DLP"        // the protocol of the data link layer was violated
)

// InjectPCIeError makes the root port of a Drive's Slot report an error. QEMU's NVMe controller itself has no AER.
func (v *VM) InjectPCIeError(ctx context.Context, slot int, e PCIeError) error {
	m, err := v.Monitor(ctx)
	if err != nil {
		return err
	}
	defer m.Close()
	// Only the human monitor has this command, and it reports a failure as text.
	command, answer := fmt.Sprintf("pcie_aer_inject_error %s %s", slotID(slot), e), ""
	if err := m.Execute(ctx, "human-monitor-command", map[string]string{"command-line": command}, &answer); err != nil {
		return err
	}
	if !strings.HasPrefix(answer, "OK ") {
		return fmt.Errorf("monitor: %s: %s", command, answer)
	}
	return nil
}

// trimModules keeps the kernel modules that an emulated machine with drives needs.
const trimModules = `--customize-hook=cd "$1"/usr/lib/modules/*/kernel
only() { (cd "$1"; shift; for f in *; do case " $* " in *" ${f%%.*} "*) ;; *) rm -r "$f" ;; esac; done); }
only drivers acpi ata block char md net nvme scsi virtio
only drivers/net virtio_net net_failover
only drivers/scsi scsi_mod scsi_common sd_mod
only net core
only fs autofs ext4 jbd2 mbcache overlayfs squashfs xfs
rm -rf arch/x86/kvm sound
chroot "$1" depmod $(ls "$1"/usr/lib/modules)`

// StorageRootfs is Rootfs for Debian 13 with the programs that set up disks, and with few drivers.
func StorageRootfs(ctx context.Context, dir string, log Logf) (string, error) {
	args := []string{"--include=mdadm,xfsprogs,e2fsprogs,fdisk", trimModules,
		`--customize-hook=cd "$1"; rm -rf usr/lib/python3* usr/bin/python3* usr/lib/*/libicudata*`}
	return Release{Suite: "trixie", Name: "storage", Args: args}.Rootfs(ctx, dir, log)
}

// WithoutSystemd unpacks a Debian root filesystem into the new directory dir. Its init there starts sshd, and shows a
// login prompt: that takes an emulated machine seconds instead of a minute.
func WithoutSystemd(ctx context.Context, tar, dir string) error {
	const script = `mkdir "$2" && cd "$2" && tar -xf "$1" &&
		rm usr/bin/systemctl usr/sbin/init usr/lib/systemd/system/soft-reboot.target &&
		printf %s "$3" >usr/sbin/init && chmod +x usr/sbin/init &&
		printf 'KexAlgorithms curve25519-sha256\nUsePAM no\n' >etc/ssh/sshd_config.d/quick.conf`
	const init = "#!/bin/sh\nmkdir /run/sshd\n/usr/sbin/sshd\necho \"$(hostname) login: \"\nexec sleep infinity\n"
	_, err := output(exec.CommandContext(ctx, "sh", "-c", script, "sh", tar, dir, init))
	return err
}

// EncryptionRootfs is StorageRootfs with cryptsetup and dmsetup, by which tests look at encrypted devices.
func EncryptionRootfs(ctx context.Context, dir string, log Logf) (string, error) {
	args := []string{"--include=mdadm,xfsprogs,e2fsprogs,cryptsetup-bin,dmsetup", trimModules,
		`--customize-hook=cd "$1"; rm -rf usr/lib/python3* usr/bin/python3* usr/lib/*/libicudata*`}
	return Release{Suite: "trixie", Name: "encryption", Args: args}.Rootfs(ctx, dir, log)
}
