package diskplan

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestLayoutsThatAreWrongOnAnyHardware(t *testing.T) {
	const valid = "<nil>"
	partitions := func(a, b string) string { return onS0(`{"label":"a",`+a+`},{"label":"b",`+b+`}`, "") }
	filesystems := func(a, b string) string {
		return `"filesystems":[{"device":"/dev/sda",` + a + `},{"device":"/dev/sdb",` + b + `}]`
	}
	const first, second = `"start_mib":1,"size_mib":9`, `"start_mib":10,"size_mib":9`
	const data, manual = `"path":"/data"`, `"path":"/data","mount_options":"noauto"`
	for settings, want := range map[string]string{
		partitions(first, second):                                        valid,
		partitions(second, first):                                        valid,
		partitions(`"size_mib":99`, second):                              valid,
		partitions(second, `"size_mib":99`):                              valid,
		partitions(first, first+`,"should_exist":false`):                 valid,
		partitions(first+`,"should_exist":false`, first):                 valid,
		partitions(first, first+`,"should_exist":true`):                  "overlap at 1 MiB",
		partitions(`"number":1`, `"number":2`):                           valid,
		partitions(`"number":1`, `"number":1`):                           "both have the number 1",
		partitions(`"guid":"a"`, `"guid":"b"`):                           valid,
		partitions(`"guid":"a"`, `"guid":"A"`):                           "the same guid",
		partitions(`"type_guid":"1"`, `"type_guid":"0000-0000"`):         "partition b has the type of an unused entry",
		onS0(`{"label":"samara-cache"}`, "") + root:                      "needs a partition samara-rw",
		onS0(`{"label":"samara-cache","should_exist":false}`, "") + root: "no disk for its cache",

		`"raid":[{"name":"r"}]`:                             "has no members",
		`"raid":[{"name":"r","disks":"/r"}]`:                "RAID array r: /r is no disk",
		`"raid":[{"name":"samara-swap","disks":"all"}]`:     "reserved",
		`"raid":[{"name":"r","devices":["/dev/md/other"]}]`: "cannot be a member of another",

		`"raid":[{"name":"a","devices":["/dev/sda"]},{"name":"b","devices":["/dev/sda"]}]`: "also a member of a",

		filesystem("/dev/sda", `,"format":"xfs","label":"123456789012"`):    valid,
		filesystem("/dev/sda", `,"format":"xfs","label":"1234567890123"`):   "shorten it to 12",
		filesystem("/dev/sda", `,"format":"btrfs","label":"1234567890123"`): valid,
		filesystems(data, `"path":"/other"`):                                valid,
		filesystems(data, manual):                                           valid,
		filesystems(manual, data):                                           valid,
		filesystems(data+`,"format":"none"`, data):                          valid,
		filesystems(data, data+`,"format":"swap"`):                          valid,
	} {
		if err := Check(layout(t, settings)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %s", settings, err, want)
		}
	}
}

func TestProgramsAndModulesOfEachFormat(t *testing.T) {
	const mount, manual = "mount (package util-linux, on Debian mount)", `,"mount_options":"noauto"`
	for _, c := range []struct{ device, more, want string }{
		{"/dev/nvme0n1", `,"format":"ext3"`, "[mkfs.ext3 (package e2fsprogs) " + mount + "] [ext4]"},
		{"/dev/disk/by-id/nvme-S0", `,"format":"ext2"`, "[mkfs.ext2 (package e2fsprogs) " + mount + "] [ext4]"},
		{"/dev/nvme0n1", `,"format":"vfat"` + manual, "[mkfs.vfat (package dosfstools)] []"},
		{"/dev/nvme0n1", `,"format":"btrfs"` + manual, "[mkfs.btrfs (package btrfs-progs, on SUSE btrfsprogs)] []"},
		{"/dev/nvme0n1", `,"format":"f2fs"` + manual, "[mkfs.f2fs] []"},
		{"/dev/nvme0n1", `,"format":"swap"`, "[mkswap (package util-linux)] []"},
		{"/dev/nvme0n1", `,"format":"none"`, "[] []"},
		{"/dev/md0", `,"format":"xfs"`, "[] []"},
		{"/dev/dm-0", `,"format":"xfs"`, "[] []"},
	} {
		l := layout(t, filesystem(c.device, c.more))
		plan, err := New(l, after("").machine(t).inventory(), image)
		if got := fmt.Sprint(Programs(l), Modules(l)); got != c.want || !slices.Equal(plan.Programs(), Programs(l)) {
			t.Errorf("%s%s: got %s, and for a blank disk %v, %v; want %s", c.device, c.more, got, plan.Programs(),
				err, c.want)
		}
	}
}

func TestPlanNeedsMkfsOnlyIfItMayFormat(t *testing.T) {
	for settings, want := range map[string]int{scratch: 3, fullS0 + dataFS: 1} {
		plan, err := New(layout(t, settings), after(settings).machine(t).inventory(), image)
		if got := plan.Programs(); err != nil || len(got) != want {
			t.Errorf("%s: got %v, %v, want %d programs", settings, got, err, want)
		}
	}
}

func TestLocalFilesystemsAreThoseOnLocalDisksAndArrays(t *testing.T) {
	found := fleet.DiskInventory{Disks: disks{foreign(nvme(0), xfs), remote(nvme(1))}}
	for device, want := range map[string]bool{
		"/dev/nvme0n1": true, "/dev/disk/by-partuuid/part-1": true, "/dev/md/r": true,
		fleet.ByPartLabel + fleet.SwapLabel: true,
		"/dev/nvme1n1":                      false, "/dev/md/other": false, "/dev/disk/by-uuid/theirs": false,
	} {
		l := fleet.DiskLayout{RAID: []fleet.RAID{{Name: "r"}}, Filesystems: []fleet.Filesystem{{Device: device}}}
		if got := LocalFilesystems(l, found); (len(got) == 1) != want {
			t.Errorf("%s: got %v, want it local: %t", device, got, want)
		}
	}
}
