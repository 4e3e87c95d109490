package fleet

import (
	"bytes"
	"errors"
	"reflect"
	"strings"
	"testing"
)

func TestSelectorsChooseDisksByWhatTheyAre(t *testing.T) {
	disks := []FoundDisk{
		{Name: "nvme0n1", Kind: DiskNVMe, Serial: "S61", Model: "Dell Ent NVMe v2 U.2/E3", Size: 3_840_755_982_336},
		{Name: "nvme1n1", Kind: DiskNVMe, Serial: "S62", BusPath: "pci-0000:3b:00.0-nvme-1", Size: 960_197_124_096},
		{Name: "nvme2n1", Kind: DiskNVMe, Serial: "S63", Size: 960_197_124_096, Remote: "NVMe-oF"},
		{Name: "sda", Kind: DiskSSD, Serial: "B1", IDs: []string{"ata-B1"}, Size: 480_103_981_056},
		{Name: "sdb", Kind: DiskHDD, Serial: "Z1", Size: 8_001_563_222_016},
		{Name: "sdc", Kind: DiskHDD, Serial: "Z2", Size: 1 << 30, Removable: true},
	}
	for text, want := range map[string]string{
		"all":                    "nvme0n1 nvme1n1 sda sdb",
		"nvme":                   "nvme0n1 nvme1n1",
		"ssd":                    "nvme0n1 nvme1n1 sda",
		"hdd, count=1":           "sdb",
		"nvme,serial!=S61":       "nvme1n1",
		"serial=s6*":             "nvme0n1 nvme1n1",
		"serial=B1|Z?":           "sda sdb",
		"serial=S63":             "",
		"model=Dell Ent*":        "nvme0n1",
		"path=pci-0000:3b:*":     "nvme1n1",
		"size=3.84TB":            "nvme0n1",
		"size=3.5T":              "nvme0n1",
		"size=1TB-":              "nvme0n1 sdb",
		"size=-1TB":              "nvme1n1 sda",
		"size!=480GB-4TB":        "sdb",
		"/dev/sdc":               "sdc",
		"/dev/nvme2n1":           "",
		"/dev/disk/by-id/ata-B1": "sda",

		"/dev/disk/by-path/pci-0000:3b:00.0-nvme-1": "nvme1n1",
	} {
		s, err := ParseDiskSelector(text)
		var got []string
		for _, d := range disks {
			if s.Matches(d) {
				got = append(got, d.Name)
			}
		}
		if err != nil || strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestMalformedSelectorsAreRefused(t *testing.T) {
	for _, text := range []string{
		"", "sda", "nvme,", "serial=", "serial=[", "serial=A||B", "size=", "size=-", "size=100", "size=4T-1T", "count=0",
		"count!=2", "vendor=Dell", "/dev/../sda", "nvme=1",
	} {
		if _, err := ParseDiskSelector(text); !errors.Is(err, ErrInvalid) {
			t.Errorf("%q: got %v, want ErrInvalid", text, err)
		}
	}
}

func TestSizesNeedAUnit(t *testing.T) {
	for text, want := range map[string]int64{ // 0 is a refusal
		"16G": 16 << 30, "16GiB": 16 << 30, "16 gb": 16e9, "1.5T": 3 << 39, "1M": 1 << 20,
		"16": 0, "0G": 0, "-1G": 0, "1e3G": 0, "512K": 0, "99999999P": 0,
	} {
		if got, err := ParseSize(text); got != want || (err == nil) != (want > 0) {
			t.Errorf("%q: got %d, %v, want %d", text, got, err, want)
		}
	}
}

func TestShortcutsBecomeALayout(t *testing.T) {
	array := []RAID{{Name: "scratch", Disks: "nvme"}}
	scratch := Filesystem{Device: "/dev/md/scratch", Format: "xfs", Path: "/scratch"}
	declared := []Disk{{Device: "ssd", Partitions: []Partition{{Label: CacheLabel}}}}
	for name, c := range map[string]struct {
		given Settings
		want  DiskLayout
	}{
		"nothing": {Settings{Root: RootOverlay, Scratch: "none", Swap: "none", Cache: "nvme"}, DiskLayout{}},
		"scratch": {Settings{Scratch: "nvme"}, DiskLayout{RAID: array, Filesystems: []Filesystem{scratch}}},
		"scratch with other details": {
			Settings{
				Scratch:     "nvme",
				RAID:        []RAID{{Name: "scratch", Level: RAID1}},
				Filesystems: []Filesystem{{Device: "/dev/md/scratch", Format: "ext4"}},
			},
			DiskLayout{
				RAID:        []RAID{{Name: "scratch", Level: RAID1, Disks: "nvme"}},
				Filesystems: []Filesystem{{Device: "/dev/md/scratch", Format: "ext4", Path: "/scratch"}},
			},
		},
		"a cache on the disks of scratch": {
			Settings{Root: RootDisk, Scratch: "nvme"},
			DiskLayout{Root: RootDisk, RAID: array, Filesystems: []Filesystem{scratch}, Cache: DiskShare{Disks: "nvme"}},
		},
		"swap beside the cache": {
			Settings{Root: RootDisk, Cache: "ssd", CacheSize: "2G", Swap: "1G"},
			DiskLayout{
				Root:        RootDisk,
				Filesystems: []Filesystem{{Device: "/dev/disk/by-partlabel/samara-swap", Format: "swap"}},
				Swap:        DiskShare{"ssd", 1 << 30},
				Cache:       DiskShare{"ssd", 2 << 30},
			},
		},
		"a declared cache": {Settings{Root: RootDisk, Disks: declared}, DiskLayout{Root: RootDisk, Disks: declared}},
	} {
		if got := c.given.DiskLayout(); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestStoredDiskSettingsWaitForTheSwitch(t *testing.T) {
	n := Node{Name: "n1", Settings: Settings{Root: RootTmpfs, Disks: []Disk{{Device: "/dev/sda", WipeTable: new(true)}}}}
	s := start(t)
	for _, on := range []bool{false, true, false} {
		var err error
		if s, err = s.Apply(Entry{Command: EnableDisks{Enabled: on}, At: noon}, s.Revision()+1); err != nil {
			t.Fatal(err)
		}
		if got := s.DiskLayoutOf(n); got.IsZero() == on {
			t.Errorf("enabled %t: got the layout %+v", on, got)
		}
		for _, path := range []string{"root", "disks./dev/sda.wipe_table"} {
			if got := s.UnappliedPart(n.Settings, path); (got == "") != on {
				t.Errorf("enabled %t: the part of %s that is not applied is %q", on, path, got)
			}
		}
	}
}

// A release before format 6 has refused these entries, which stay in its log.
func TestOldEntriesWithNewDiskValuesStayRefused(t *testing.T) {
	for _, settings := range []Settings{{Root: RootDisk}, {Disks: []Disk{{Device: "nvme"}}}} {
		e := Entry{Command: Put(Profile{Name: "p", Settings: settings}), At: noon}
		if _, err := EncodeEntry(e, 5); !errors.Is(err, ErrFormat) {
			t.Errorf("%+v in format 5: got %v, want ErrFormat", settings, err)
		}
		encoded, err := EncodeEntry(e, 6)
		if err != nil {
			t.Fatal(err)
		}
		for head, want := range map[string]error{`"format":5`: ErrInvalid, `"format":6`: nil} {
			decoded, err := DecodeEntry(bytes.Replace(encoded, []byte(`"format":6`), []byte(head), 1), Format)
			if s := start(t); err == nil {
				_, err = s.Apply(decoded, s.Revision()+1)
			}
			if !errors.Is(err, want) {
				t.Errorf("%+v with %s: got %v, want %v", settings, head, err, want)
			}
		}
	}
}
