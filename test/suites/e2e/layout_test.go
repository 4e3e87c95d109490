//go:build system && long

package e2e

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// everyDiskSetting has each field of disks, arrays and filesystems.
const everyDiskSetting = `
nodes:
  n1:
    scratch: serial=S?
    scratch_wipe: true
    swap: 32MiB
    disks:
      serial=OLD:
        wipe_table: true
        partitions:
          mirror: {size_mib: 40}
      serial=PARTS:
        partitions:
          grown: {number: 1, size_mib: 40, resize: true}
          mirror: {number: 2, size_mib: 40, start_mib: 50, wipe_partition_entry: true}
          gone: {number: 3, should_exist: false, wipe_partition_entry: true}
          data:
            number: 7
            size_mib: 20
            start_mib: 100
            type_guid: 933ac7e1-2eb4-4f13-b844-0e14e2aef915
            guid: 11111111-2222-4333-8444-555555555555
    raid:
      mirror: {level: raid1, devices: [/dev/disk/by-partlabel/mirror]}
      spare: {disks: serial=STALE, wipe: true}
    filesystems:
      /dev/md/mirror: {format: ext4, path: /mirror}
      /dev/disk/by-partlabel/data:
        format: ext4
        path: /data
        wipe: true
        label: results
        uuid: 99999999-2222-4333-8444-555555555555
        options: [-b, "2048"]
`

// TestEveryDiskSetting boots a node whose disks hold what its settings permit to replace.
func TestEveryDiskSetting(t *testing.T) {
	t.Parallel()
	s := newScene(t, "layout", 1)
	s.importStorage(t, quickStorage)
	g := newGuest("n1", 11, lab.NoFirmware, quickStorage)
	g.Drives = append(s.newDrives(t, 128, "OLD", "PARTS", "STALE"), s.newDrives(t, 256, "S1", "S2")...)
	g.Drives[0].Bus = lab.SATA
	onDrive(t, g.Drives[0], `echo ,,L | sfdisk --label dos "$1"`)
	onDrive(t, g.Drives[1], `printf 'size=20M,name=grown\nsize=5M,name=other\nsize=5M,name=gone\n' | sfdisk -X gpt "$1"`)
	onDrive(t, g.Drives[2], `mkfs.ext4 -q "$1"`)
	onDrive(t, g.Drives[3], `mkswap "$1"`)
	file := filepath.Join(s.dir, "n1.yaml")
	if err := os.WriteFile(file, []byte(everyDiskSetting), 0o600); err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, "apply", "-f", file, "--yes")
	s.mustRun(t, "node", "set", g.Name, "--mac", g.MAC.String(), "--ip", g.ip.String(), "--image", g.image)
	s.wantRefusal(t, g, "samara disks release n1")
	s.waitDisks(t, g, "nobody has released")
	s.mustRun(t, "disks", "release", g.Name, "--yes")
	s.mustReboot(t, g)
	s.in(t, g, "touch /mirror/file /data/file /scratch/file; sync")
	s.mustReboot(t, g)
	s.disksAreSetUp(t, g)

	// A mirror keeps its data without one disk, and takes a blank one in its place.
	s.cutPower(t, g)
	onDrive(t, g.Drives[0], `truncate -s 0 "$1"; truncate -s 128M "$1"`)
	s.reboot(t, g)
	s.wantOutput(t, g, "mdadm --wait /dev/md/mirror; ls /mirror; grep -o '.UU.' /proc/mdstat", "file lost+found [UU]")
}

// disksAreSetUp compares everyDiskSetting with a node in its second boot.
func (s *scene) disksAreSetUp(t *testing.T, g guest) {
	const functions = `cd /dev/disk/by-partlabel
		entry() { blkid -p -o value -s PART_ENTRY_$1 $2; }
		mib() { echo $(($(entry $1 $2) / 2048)); }
		members() { for m in /sys/block/$(basename $(realpath /dev/md/$1))/slaves/*; do echo ${m##*/}; done; }
		serials() { for m in $(members $1); do cat /sys/class/block/$m/../device/serial; done | sort | xargs; }
		is() { if "$@"; then echo true; else echo false; fi; }
	`
	n := s.node(t, g)
	get := func(command string) string { return s.in(t, g, functions+command) }
	const data = "/dev/disk/by-partlabel/data"
	settings.Observe(t, n, "disks.serial=OLD.wipe_table", get(`is [ "$(blkid -p -o value -s PTTYPE /dev/sda)" = gpt ]`))
	settings.Observe(t, n, "disks.serial=PARTS.partitions.data.number", get("entry NUMBER data"))
	settings.Observe(t, n, "disks.serial=PARTS.partitions.data.size_mib", get("mib SIZE data"))
	settings.Observe(t, n, "disks.serial=PARTS.partitions.data.start_mib", get("mib OFFSET data"))
	settings.Observe(t, n, "disks.serial=PARTS.partitions.data.type_guid", get("entry TYPE data"))
	settings.Observe(t, n, "disks.serial=PARTS.partitions.data.guid", get("entry UUID data"))
	settings.Observe(t, n, "disks.serial=PARTS.partitions.grown.resize", get("is [ $(mib SIZE grown) = 40 ]"))
	const labels = "is grep -q ^PARTNAME=%s$ /sys/class/block/*/uevent"
	has := func(label string) string { return get(strings.Replace(labels, "%s", label, 1)) }
	settings.Observe(t, n, "disks.serial=PARTS.partitions.gone.should_exist", has("gone"))
	settings.Observe(t, n, "disks.serial=PARTS.partitions.mirror.wipe_partition_entry",
		strconv.FormatBool(has("other") == "false"))

	settings.Observe(t, n, "filesystems./dev/disk/by-partlabel/data.wipe", get("is [ ! -e /data/file ]"))
	settings.Observe(t, n, "filesystems./dev/disk/by-partlabel/data.label", get("blkid -p -o value -s LABEL "+data))
	settings.Observe(t, n, "filesystems./dev/disk/by-partlabel/data.uuid", get("blkid -p -o value -s UUID "+data))
	settings.Observe(t, n, "filesystems./dev/disk/by-partlabel/data.options", get("stat -f -c '-b %S' /data"))

	settings.Observe(t, n, "raid.mirror.level", get("mdadm --detail --export /dev/md/mirror | sed -n s/MD_LEVEL=//p"))
	settings.Observe(t, n, "raid.mirror.devices",
		fleet.ByPartLabel+get("for m in $(members mirror); do entry NAME /dev/$m; done | uniq -d"))
	settings.Observe(t, n, "raid.spare.disks", "serial="+get("serials spare"))
	settings.Observe(t, n, "raid.spare.wipe", get("is [ $(serials spare) = STALE ]"))

	settings.Observe(t, n, "scratch", "serial="+strings.Replace(get("serials scratch"), "S1 S2", "S?", 1))
	settings.Observe(t, n, "scratch_wipe", get("is [ ! -e /scratch/file ]"))
	// Its header takes a page, and its encryption 2 MiB.
	settings.Observe(t, n, "swap", get("echo $((($(swapon --noheadings --bytes --show=SIZE) + 4096) / 1048576 + 2))MiB"))
	s.wantOutput(t, g, "ls /mirror", "file lost+found")
}
