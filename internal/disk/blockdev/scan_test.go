package blockdev

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/gpt"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A machine is a directory with sys, dev and proc.
type machine struct {
	t   *testing.T
	dir string
}

func newMachine(t *testing.T) machine {
	m := machine{t, t.TempDir()}
	m.write("proc", "self/mountinfo=")
	m.write("dev", "null=")
	must(t, os.MkdirAll(m.dir+"/sys/block", 0o755))
	return m
}

func (m machine) scanner() Scanner {
	return Scanner{Sys: m.dir + "/sys", Dev: m.dir + "/dev", Proc: m.dir + "/proc"}
}

func (m machine) scan() fleet.DiskInventory {
	inventory, err := m.scanner().Scan(m.t.Context())
	must(m.t, err)
	return inventory
}

// write makes files from NAME=TEXT, and links from NAME->TARGET.
func (m machine) write(dir string, files ...string) {
	for _, file := range files {
		name, text, isFile := strings.Cut(file, "=")
		if !isFile {
			name, text, _ = strings.Cut(file, "->")
		}
		path := filepath.Join(m.dir, dir, name)
		must(m.t, os.MkdirAll(filepath.Dir(path), 0o755))
		if isFile {
			must(m.t, os.WriteFile(path, []byte(text), 0o644))
		} else {
			must(m.t, os.Symlink(filepath.Join(m.dir, text), path))
		}
	}
}

// device adds a device on a bus below another one, and returns its directory.
func (m machine) device(parent, name, bus string, files ...string) string {
	m.write(parent+"/"+name, append(files, "subsystem->sys/bus/"+bus)...)
	return parent + "/" + name
}

// pci adds a device behind a bridge.
func (m machine) pci(bus, driver string) string {
	bridge := m.device("sys/devices/pci0000:00", "0000:00:"+bus+".0", "pci")
	return m.device(bridge, "0000:"+bus+":00.0", "pci", "driver->drivers/"+driver)
}

// disk adds a blank disk of a device, or a virtual one.
func (m machine) disk(name, device string, files ...string) {
	dir := "sys/devices/virtual/block/" + name
	if device != "" {
		dir = device + "/block/" + name
		m.write(dir, "device->"+device)
	}
	m.write(dir, append([]string{fmt.Sprint("size=", diskSize/512)}, files...)...)
	m.write("sys/block", name+"->"+dir)
	m.write("dev", name+"=")
	must(m.t, os.Truncate(m.dir+"/dev/"+name, diskSize))
}

// nvme adds a controller.
func (m machine) nvme(parent, name, transport string) string {
	return m.device(parent+"/nvme", name, "nvme", "transport="+transport+"\n", "serial=S1  \n", "model=Fast  Drive \n")
}

// subsystem adds a namespace with native multipath, and its paths through controllers.
func (m machine) subsystem(controllers ...string) {
	subsystem := m.device("sys/devices/virtual", "nvme-subsys0", "nvme-subsystem", "serial=S1", "model=Fast  Drive")
	m.disk("nvme0n1", subsystem, "nsid=1", "wwid=eui.01")
	for at, controller := range controllers {
		m.disk(fmt.Sprintf("nvme0c%dn1", at), controller, "hidden=1", "wwid=eui.01")
	}
}

// scsi adds a disk below a directory that begins with its host.
func (m machine) scsi(name, parent string, files ...string) {
	files = append([]string{"vendor=ACME    ", "model=Disk 1", "vpd_pg80=\x00\x80\x00\x04  S2"}, files...)
	m.disk(name, m.device(parent+"/target7:0:2", "7:0:2:0", "scsi", files...), "queue/rotational=1")
}

const naa = "\x01\x03\x00\x08\x50\x00\xc5\x00\x00\x00\x00\x01"

func TestDisksHaveTheNamesThatUdevGivesThem(t *testing.T) {
	nvme := func(path string) fleet.FoundDisk {
		ids := []string{"nvme-Fast_Drive_S1_1", "nvme-Fast_Drive_S1", "nvme-eui.01"}
		return fleet.FoundDisk{Kind: fleet.DiskNVMe, Serial: "S1", Model: "Fast  Drive", BusPath: path, IDs: ids}
	}
	scsi := func(path string, ids ...string) fleet.FoundDisk {
		return fleet.FoundDisk{Kind: fleet.DiskHDD, Serial: "S2", Model: "Disk 1", BusPath: path, IDs: ids}
	}
	const longModel = "Samsung SSD 870 EVO 1TB"
	sata := scsi("pci-0000:01:00.0-ata-3.2", "ata-Samsung_SSD_870_EVO_1TB_S2", "wwn-0x5000c50000000001")
	sata.Model = longModel
	stick := scsi("pci-0000:01:00.0-usb-0:1.2:1.0-scsi-0:0:2:0", "scsi-SACME_Disk_1_S2")
	stick.Removable = true
	for name, c := range map[string]struct {
		add  func(m machine)
		want fleet.FoundDisk
	}{
		"NVMe": {func(m machine) {
			m.disk("nvme3n1", m.nvme(m.pci("01", "nvme"), "nvme3", "pcie"), "nsid=1", "wwid=eui.01")
		}, nvme("pci-0000:01:00.0-nvme-1")},
		"NVMe with native multipath": {func(m machine) {
			m.subsystem(m.nvme(m.pci("01", "nvme"), "nvme0", "pcie"))
		}, nvme("pci-0000:01:00.0-nvme-1")},
		"NVMe behind VMD": {func(m machine) {
			port := m.device(m.pci("01", "vmd")+"/pci10000:e0", "10000:e0:1d.0", "pci")
			m.subsystem(m.nvme(m.device(port, "10000:e1:00.0", "pci"), "nvme0", "pcie"))
		}, nvme("pci-0000:01:00.0-pci-10000:e1:00.0-nvme-1")},
		"virtio": {func(m machine) {
			m.disk("vda", m.device(m.pci("01", "virtio-pci"), "virtio1", "virtio", "driver->virtio_blk"), "serial=a/b")
		}, fleet.FoundDisk{Kind: "ssd", Serial: "a/b", BusPath: "pci-0000:01:00.0", IDs: []string{"virtio-a_b"}}},
		"SATA": {func(m machine) {
			port := m.pci("01", "ahci") + "/ata8"
			m.write(port, "ata_port/ata8/port_no=3")
			t10 := fmt.Sprintf("\x02\x01\x00\x44ATA     %-40s%-20s", longModel, "S2")
			m.scsi("sda", port+"/host7", "vendor=ATA     ", "vpd_pg83=\x00\x83\x00\x00"+t10+naa)
		}, sata},
		"SAS behind an expander": {func(m machine) {
			expander := m.pci("01", "mpt3sas") + "/host7/port-7:0/expander-7:0"
			m.write(expander, "sas_device/expander-7:0/sas_address=0x5001", "port-7:0:4/sas_port/port-7:0:4/num_phys=1",
				"port-7:0:4/end_device-7:0:4/sas_device/end_device-7:0:4/phy_identifier=4")
			const ofPort = "\x61\x93\x00\x08\x50\x00\xc5\x00\x00\x00\x00\x02"
			m.scsi("sda", expander+"/port-7:0:4/end_device-7:0:4", "vpd_pg83=\x00\x83\x00\x00"+ofPort+naa)
		}, scsi("pci-0000:01:00.0-sas-exp0x5001-phy4-lun-0", "scsi-35000c50000000001", "wwn-0x5000c50000000001")},
		"a volume of a RAID controller, with a page that is cut off": {func(m machine) {
			m.scsi("sda", m.pci("01", "megaraid_sas")+"/host7", "vpd_pg83=\x00\x83\x00\x00\x02\x00\x00\x02d0"+naa[:6])
		}, scsi("pci-0000:01:00.0-scsi-0:0:2:0", "scsi-0ACME_Disk_1_d0")},
		"USB": {func(m machine) {
			hub := m.device(m.device(m.pci("01", "xhci_hcd"), "usb1", "usb"), "1-1.2", "usb")
			m.scsi("sda", m.device(hub, "1-1.2:1.0", "usb", "driver->usb-storage")+"/host7")
		}, stick},
	} {
		m := newMachine(t)
		c.add(m)
		c.want.Size, c.want.SectorSize = diskSize, 512
		ignore := cmpopts.IgnoreFields(fleet.FoundDisk{}, "Name", "Fingerprint")
		if diff := cmp.Diff([]fleet.FoundDisk{c.want}, m.scan().Disks, ignore); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestDisksThatMayBeSharedAreRemoteAndNotOpened(t *testing.T) {
	overFabric := func(transport string) func(machine) {
		return func(m machine) { m.subsystem(m.nvme("sys/devices/virtual/nvme-fabrics", "nvme0", transport)) }
	}
	withClass := func(class string) func(machine) {
		return func(m machine) {
			host := m.pci("01", "hv_storvsc") + "/host7"
			m.write(host, class+"/host7/uevent=")
			m.scsi("sda", host)
		}
	}
	for want, machines := range map[string][]func(machine){
		remoteNVMe: {overFabric("tcp"), overFabric("rdma"), overFabric("fc"), overFabric("loop"), func(m machine) {
			m.disk("nvme0n1", m.nvme("sys/devices/virtual/nvme-fabrics", "nvme0", "tcp"))
		}},
		remoteFC: {withClass("fc_host"), func(m machine) { m.scsi("sda", m.pci("01", "lpfc")+"/host7/rport-7:0-1") }},
		remoteISCSI: {withClass("iscsi_host"), func(m machine) {
			m.scsi("sda", "sys/devices/platform/host7/session1")
		}},
		remoteSRP: {withClass("srp_host")},
		remoteMultipath: {
			func(m machine) {
				m.scsi("sda", m.pci("01", "mpt3sas")+"/host7", "wwid=naa.5")
				m.scsi("sdb", m.pci("02", "mpt3sas")+"/host7", "wwid=naa.5")
			},
			func(m machine) {
				m.scsi("sda", m.pci("01", "mpt3sas")+"/host7", "block/sda/holders/dm-0=")
				m.disk("dm-0", "", "dm/uuid=mpath-35")
			},
			func(m machine) { m.scsi("sda", m.pci("01", "mpt3sas")+"/host7", "inquiry=\x00\x00\x06\x12\x45\x10") },
			func(m machine) {
				m.subsystem(m.nvme(m.pci("01", "nvme"), "nvme0", "pcie"), m.nvme(m.pci("02", "nvme"), "nvme1", "pcie"))
			},
		},
		"nbd": {func(m machine) { m.disk("nbd0", "") }},
		"rbd": {func(m machine) { m.disk("rbd0", m.device("sys/devices/rbd", "0", "rbd")) }},
		fleet.UnknownBus: {
			func(m machine) { m.subsystem() },
			func(m machine) { m.disk("ublkb0", "") },
			func(m machine) { m.disk("new0", m.pci("01", "new")) },
			func(m machine) { m.scsi("sda", m.pci("01", "new")+"/host7") },
		},
	} {
		for at, add := range machines {
			m := newMachine(t)
			add(m)
			must(t, os.RemoveAll(m.dir+"/dev")) // to open one would be a failure
			disks := m.scan().Disks
			for _, d := range disks {
				if d.Remote != want || d.Failure != "" || d.Content.Type != fleet.ContentUnknown {
					t.Errorf("%s %d: got %+v", want, at, d)
				}
			}
			if len(disks) == 0 {
				t.Errorf("%s %d: no disk was found", want, at)
			}
		}
	}
}

func (m machine) virtio(name string, files ...string) {
	m.disk(name, m.device(m.pci("0"+name[2:], "virtio-pci"), "virtio1", "virtio", "driver->virtio_blk"), files...)
}

func TestOtherBlockDevicesAreNoDisks(t *testing.T) {
	m := newMachine(t)
	for _, name := range []string{"loop0", "ram0", "zram0", "dm-0", "md127", "md_d0", "sr0", "mmcblk0boot0"} {
		m.disk(name, "")
	}
	m.disk("nbd0", "", "size=0")
	m.virtio("vda", "size=0", "removable=1")
	if got := m.scan(); len(got.Disks)+len(got.Arrays)+m.scanner().Count() > 0 {
		t.Errorf("got %+v and a count of %d", got, m.scanner().Count())
	}
}

func TestDiskThatCannotBeUsedHasAFailure(t *testing.T) {
	m := newMachine(t)
	m.virtio("vda", "ro=1")
	m.virtio("vdb", "size=0")
	m.virtio("vdc", "device/state=offline")
	m.virtio("vdd", "size=99999")
	m.virtio("vde")
	disks := m.scan().Disks
	for at, want := range []string{"read-only", "size of 0", "offline", "cannot be read"} {
		if !strings.Contains(disks[at].Failure, want) {
			t.Errorf("got %+v, want a failure with %q", disks[at], want)
		}
	}
	if disks[3].Content.Type == "" || disks[4].Failure+disks[4].Content.Type != "" {
		t.Errorf("got %+v, want only the second to be blank", disks[3:])
	}
}

// A badSector is a disk that cannot be read at one place.
type badSector struct {
	memoryDisk
	at int64
}

func (b badSector) ReadAt(p []byte, offset int64) (int, error) {
	if offset <= b.at && b.at < offset+int64(len(p)) {
		return 0, syscall.EIO
	}
	return b.memoryDisk.ReadAt(p, offset)
}

func TestBadSectorInAPartitionWithoutDataSparesTheDisk(t *testing.T) {
	for label, spared := range map[string]bool{fleet.CacheLabel: true, fleet.WritableLabel: true, "data": false} {
		disk := blank()
		p := fleet.FoundPartition{Number: 1, Label: label, Start: mib, Size: mib, TypeGUID: someUUID, GUID: someUUID}
		guid := fleet.OwnGUIDPrefix + tableGUID[len(fleet.OwnGUIDPrefix):]
		must(t, gpt.Write(disk, diskSize, 512, gpt.Table{GUID: guid, Partitions: []fleet.FoundPartition{p}}))
		_, err := readContents(badSector{disk, mib + 4096}, fleet.FoundDisk{Size: diskSize, SectorSize: 512})
		if (err == nil) != spared {
			t.Errorf("%s: got %v", label, err)
		}
	}
}

func TestReadThatHangsIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := within(t.Context(), func() (int, error) {
			time.Sleep(2 * readTimeout)
			return 1, nil
		})
		if err == nil {
			t.Error("got no error")
		}
		time.Sleep(2 * readTimeout)
	})
}

func TestUsersOfDisksAndArraysAreFound(t *testing.T) {
	m := newMachine(t)
	m.virtio("vda", "vda1/partition=1", "vda1/holders/md127=")
	m.write("dev", "vda="+string(partitioned(t, 512, 4*mib).with(map[int]string{mib + 4096: md1At(4096)})))
	m.disk("md127", "", "dev=9:127", "slaves/vda1=")
	m.write("dev", "md127="+string(blank().with(map[int]string{0: "XFSB"})))
	m.virtio("vdb")
	m.virtio("vdc", "vdc5/partition=5")
	m.virtio("vdd")
	m.disk("loop0", "", "loop/backing_file=/dev/vdd\n")
	m.write("proc", "swaps=Filename Type\n/dev/vdb partition 1 0 -2\n", "self/mountinfo="+
		"30 1 9:127 / /my\\040scratch rw - xfs /dev/md/scratch rw\n31 1 0:40 / /b rw shared:1 - btrfs /dev/vdc5 rw\n")
	got := m.scan()
	users := []string{got.Disks[0].Partitions[0].Content.InUse}
	for _, d := range got.Disks {
		users = append(users, d.Content.InUse)
	}
	if diff := cmp.Diff([]string{"md127", "", "swap", "/b", "loop0"}, users); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	content := fleet.DiskContent{Type: "xfs", InUse: "/my scratch"}
	want := []fleet.FoundArray{{Name: "md127", UUID: someUUID, Size: diskSize, Content: content}}
	if diff := cmp.Diff(want, got.Arrays); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestArrayOrVolumeUsesItsDisksOnlyIfItIsUsedItself(t *testing.T) {
	const mount = "self/mountinfo=30 1 9:9 / /home rw - xfs /dev/root rw\n"
	for name, c := range map[string]struct {
		holder string
		above  map[string][]string // block devices with their files
		want   string
	}{
		"an idle array":       {"md127", map[string][]string{"md127": nil}, ""},
		"an incomplete array": {"md127", map[string][]string{"md127": {"size=0"}}, ""},
		"an idle volume":      {"dm-0", map[string][]string{"dm-0": nil}, ""},
		"a mounted volume":    {"dm-0", map[string][]string{"dm-0": {"dev=9:9"}}, "dm-0"},
		"idle LVM on RAID":    {"md127", map[string][]string{"md127": {"holders/dm-0="}, "dm-0": nil}, ""},
		"mounted LVM on RAID": {"md127", map[string][]string{"md127": {"holders/dm-0="}, "dm-0": {"dev=9:9"}}, "md127"},
		"a mounted partition of an array": {
			"md126", map[string][]string{"md126": {"md126p1/partition=1", "md126p1/dev=9:9"}}, "md126"},
		"a replica of DRBD": {"drbd0", map[string][]string{"drbd0": {"size=0"}}, "drbd0"},
	} {
		m := newMachine(t)
		m.virtio("vda", "holders/"+c.holder+"=")
		m.write("proc", mount)
		for device, files := range c.above {
			m.disk(device, "", files...)
		}
		if got := m.scan().Disks[0].Content.InUse; got != c.want {
			t.Errorf("%s: the disk is used by %q, want %q", name, got, c.want)
		}
	}
}

func TestDiskInAHotSwapBayIsNotRemovable(t *testing.T) {
	m := newMachine(t)
	m.scsi("sda", m.pci("01", "ahci")+"/ata8/host7", "block/sda/removable=1")
	m.virtio("vdb", "removable=1")
	if got := m.scan().Disks; got[0].Removable || !got[1].Removable || m.scanner().Count() != 1 {
		t.Errorf("got %+v and a count of %d, want that only vdb is removable", got, m.scanner().Count())
	}
}

func TestOnlyAUniqueWWIDIsReported(t *testing.T) {
	for wwid, want := range map[string]string{
		"naa.600508b1001c4d41\n": "naa.600508b1001c4d41", "naa.0000000000000000": "", "t10.ATA     Disk S2": "",
	} {
		m := newMachine(t)
		m.scsi("sda", m.pci("01", "smartpqi")+"/host7", "wwid="+wwid)
		if got := m.scan().Disks[0].WWID; got != want {
			t.Errorf("%q: got %q, want %q", wwid, got, want)
		}
	}
}

func TestStampChangesOnlyIfAScanMayFindSomethingElse(t *testing.T) {
	const written = "stat=1 0 8 0 1 0 8"
	for name, c := range map[string]struct {
		change func(machine)
		want   bool
	}{
		"a loop device":            {func(m machine) { m.disk("loop0", "", "loop/backing_file=/a.sif") }, false},
		"a write to a filesystem":  {func(m machine) { m.write("sys/block/vda", written, "vda1/"+written) }, false},
		"a write to a free device": {func(m machine) { m.write("sys/block/vda", "vda2/"+written) }, true},
		"an unmount":               {func(m machine) { m.write("proc", "self/mountinfo=") }, true},
		"a new disk":               {func(m machine) { m.virtio("vdb") }, true},
	} {
		m := newMachine(t)
		m.virtio("vda", "vda1/partition=1", "vda2/partition=2")
		m.write("proc", "self/mountinfo=30 1 8:1 / /scratch rw - xfs /dev/vda1 rw\n")
		before := m.scanner().Stamp()
		if c.change(m); (m.scanner().Stamp() != before) != c.want {
			t.Errorf("%s: got a change: %t", name, !c.want)
		}
	}
}

func TestLocalDrivesArePartsWithSlotsThatEqualMachinesShare(t *testing.T) {
	m := newMachine(t)
	controller := m.nvme(m.pci("01", "nvme"), "nvme3", "pcie")
	m.write(controller, "firmware_rev=GDC5602Q\n")
	m.disk("nvme3n1", controller, "nsid=1", "size=2000000")
	m.disk("nvme3n2", controller, "nsid=2", "size=2000000")
	port := m.pci("02", "ahci") + "/ata8"
	m.write(port, "ata_port/ata8/port_no=3")
	identify := strings.Repeat("\x00", 4+56+2*23) + "VS0TB2Q6" + fmt.Sprintf("%-40s", "VE O")
	m.scsi("sda", port+"/host7", "vendor=ATA", "rev=2B6Q", "vpd_pg89="+identify)
	expander := m.pci("03", "mpt3sas") + "/host7/port-7:0/expander-7:0"
	m.write(expander, "sas_device/expander-7:0/sas_address=0x500056b3f0a1b2ff",
		"port-7:0:4/sas_port/port-7:0:4/num_phys=1",
		"port-7:0:4/end_device-7:0:4/sas_device/end_device-7:0:4/phy_identifier=4")
	m.scsi("sdb", expander+"/port-7:0:4/end_device-7:0:4", "rev=E004")
	m.scsi("sdc", m.pci("04", "lpfc")+"/host7/rport-7:0-1")
	m.scsi("sdd", m.device(m.device(m.pci("05", "xhci_hcd"), "usb1", "usb"), "1-1:1.0", "usb", "driver->uas")+"/host7")
	must(t, os.RemoveAll(m.dir+"/dev"))
	size := phrase.Size(diskSize)
	want := []fleet.Part{
		{Kind: "disk", Slot: "pci-0000:01:00.0", Model: "Fast  Drive", Serial: "S1", Firmware: "GDC5602Q", Size: "2.0 GB"},
		{Kind: "disk", Slot: "pci-0000:02:00.0-ata-3.2", Model: "EVO", Serial: "S2", Firmware: "SVT02B6Q", Size: size},
		{
			Kind: "disk", Slot: "pci-0000:03:00.0-sas-exp-phy4-lun-0", Model: "Disk 1", Serial: "S2", Firmware: "E004",
			Size: size,
		},
	}
	if diff := cmp.Diff(want, m.scanner().Parts()); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestOnlyADeviceThatSamaraEncryptsHasThatAsItsContent(t *testing.T) {
	for uuid, want := range map[string]fleet.DiskContent{
		"CRYPT-PLAIN-samara-swap": {Type: fleet.ContentEncrypted, InUse: "swap"},
		"CRYPT-PLAIN-theirs":      {InUse: "dm-0"},
	} {
		m := newMachine(t)
		m.virtio("vda", "holders/dm-0=")
		m.disk("dm-0", "", "dm/uuid="+uuid+"\n")
		m.write("proc", "swaps=Filename Type\n/dev/dm-0 partition 1 0 -2\n")
		if got := m.scan().Disks[0].Content; got != want {
			t.Errorf("below %s: got %+v, want %+v", uuid, got, want)
		}
	}
}
