package blockdev

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/gpt"
)

const (
	mib       = 1 << 20
	diskSize  = 8 * mib
	tableGUID = "5a3a7a00-d15c-4000-8000-000000000001"
	someID    = "\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10"
	someUUID  = "01020304-0506-0708-090a-0b0c0d0e0f10"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A memoryDisk is a gpt.Disk.
type memoryDisk []byte

func (d memoryDisk) ReadAt(p []byte, at int64) (int, error)  { return bytes.NewReader(d).ReadAt(p, at) }
func (d memoryDisk) WriteAt(p []byte, at int64) (int, error) { return copy(d[at:], p), nil }
func (d memoryDisk) Sync() error                             { return nil }

// with writes texts at offsets; a negative one counts from the end.
func (d memoryDisk) with(texts map[int]string) memoryDisk {
	for at, text := range texts {
		copy(d[(at+len(d))%len(d):], text)
	}
	return d
}

func blank() memoryDisk { return make(memoryDisk, diskSize) }

// partitioned returns a disk with one partition from 1 MiB up to end.
func partitioned(t testing.TB, sectorSize int, end int64) memoryDisk {
	d := blank()
	p := fleet.FoundPartition{Number: 1, Label: "data", Start: mib, Size: end - mib, TypeGUID: someUUID, GUID: someUUID}
	must(t, gpt.Write(d, diskSize, sectorSize, gpt.Table{GUID: tableGUID, Partitions: []fleet.FoundPartition{p}}))
	return d
}

func number(n int) string { return string(binary.LittleEndian.AppendUint32(nil, uint32(n))) }

// md1At returns the superblock of a mirror of two that states an offset as its place.
func md1At(at int) string {
	return string(make(memoryDisk, 256).with(map[int]string{
		0: mdMagic, 4: number(1), 16: someID, 32: "n1:scratch", 72: number(1), 92: number(2), 144: number(at / 512),
	}))
}

// md090 is the superblock of a RAID 5 of three.
func md090() string {
	return string(make(memoryDisk, 64).with(map[int]string{
		0: mdMagic, 8: number(90), 20: number(0x01020304), 28: number(5), 40: number(3),
		52: number(0x05060708) + number(0x090a0b0c) + number(0x0d0e0f10),
	}))
}

func zfsLabel() string {
	const sizes = "\x00\x00\x00\x20\x00\x00\x00\x20"
	const isNumber, isText = "\x00\x00\x00\x08\x00\x00\x00\x01", "\x00\x00\x00\x09\x00\x00\x00\x01"
	return "\x01\x01\x00\x00" + sizes +
		sizes + "\x00\x00\x00\x04name" + isText + "\x00\x00\x00\x04tank" + "\x00" +
		sizes + "\x00\x00\x00\x09pool_guid\x00\x00\x00" + isNumber + "\x00\x00\x00\x00\x00\x00\x01\x00" +
		sizes + "\x00\x00\x00\x04guid" + isNumber + "\x00\x00\x00\x00\x00\x00\x00\x07"
}

type probeCase struct {
	disk memoryDisk
	want fleet.DiskContent
}

func probeCases(t testing.TB) map[string]probeCase {
	type at = map[int]string
	type content = fleet.DiskContent
	var (
		unknown = content{Type: fleet.ContentUnknown}
		table   = content{Type: fleet.ContentGPT, UUID: tableGUID}
		mirror  = content{Type: fleet.ContentRAID, UUID: someUUID, Label: "scratch", Level: "raid1", Members: 2}
		old     = content{Type: fleet.ContentRAID, UUID: someUUID, Level: "raid5", Members: 3}
		zeros   = string(make([]byte, 512))
		lvm     = "LABELONE" + zeros[:16] + "LVM2 001" + "aaaaaabbbbccccddddeeeeffffgggggg"
	)
	small := func() memoryDisk { return partitioned(t, 512, 2*mib) }
	return map[string]probeCase{
		"zeros":                  {blank(), content{}},
		"erased flash":           {bytes.Repeat([]byte{0xff}, diskSize), content{}},
		"no bytes":               {nil, content{}},
		"a byte in the first":    {blank().with(at{mib - 1: "x"}), unknown},
		"a byte in the last":     {blank().with(at{-mib: "x"}), unknown},
		"zeros and ones":         {blank().with(at{0: "\xff"}), unknown},
		"a few bytes":            {memoryDisk("data"), unknown},
		"an unfinished mkfs.xfs": {blank().with(at{0: "XFSB", 126: "\x01"}), unknown},
		"another boot sector":    {blank().with(at{446: "code", 510: "\x55\xaa"}), unknown},

		"GPT":                      {small(), table},
		"GPT with large sectors":   {partitioned(t, 4096, 2*mib), table},
		"the backup of a GPT":      {small().with(at{512: zeros}), table},
		"a backup without its MBR": {small().with(at{0: zeros + zeros}), unknown},
		"a protective MBR alone":   {small().with(at{512: zeros, -512: zeros}), content{Type: "PMBR"}},
		"GPT over btrfs":           {small().with(at{64<<10 + 64: "_BHRfS_M"}), table},
		"swap over GPT":            {small().with(at{1024: zeros, 4086: "SWAPSPACE2"}), content{Type: "swap"}},
		"md 1.2 over GPT":          {small().with(at{4096: md1At(4096)}), mirror},
		"md 0.90 over GPT":         {small().with(at{-64 << 10: md090()}), old},
		"md 0.90 of a partition":   {partitioned(t, 512, diskSize-32<<10).with(at{-64 << 10: md090()}), table},
		"md 1.1":                   {blank().with(at{0: md1At(0)}), mirror},
		"md 1.0 with xfs":          {blank().with(at{0: "XFSB", -8192: md1At(diskSize - 8192)}), mirror},
		"md 1.0 of another device": {blank().with(at{-8192: md1At(mib)}), unknown},

		"IMSM with the GPT of its array": {
			small().with(at{-1024: "Intel Raid ISM Cfg Sig. "}), content{Type: "isw_raid_member"},
		},
		"DDF": {blank().with(at{-512: "\xde\x11\xde\x11"}), content{Type: "ddf_raid_member"}},
		"ZFS": {blank().with(at{272 << 10: zfsLabel()}), content{Type: "zfs_member", Label: "tank", UUID: "256"}},
		"LVM": {
			blank().with(at{512: lvm}), content{Type: "LVM2_member", UUID: "aaaaaa-bbbb-cccc-dddd-eeee-ffff-gggggg"},
		},
		"Ceph": {
			blank().with(at{0: "bluestore block device\n" + someUUID}), content{Type: "ceph_bluestore", UUID: someUUID},
		},
		"a label with an escape": {blank().with(at{0: "XFSB", 108: "a\x1b[2J"}), content{Type: "xfs", Label: "a[2J"}},
	}
}

func TestContentsAreRecognized(t *testing.T) {
	for name, c := range probeCases(t) {
		if got, err := Probe(c.disk, int64(len(c.disk))); err != nil || got != c.want {
			t.Errorf("%s: got %+v, %v, want %+v", name, got, err, c.want)
		}
	}
}

func TestUnreadableEndIsNotBlank(t *testing.T) {
	if got, err := Probe(blank(), diskSize+512); err == nil {
		t.Errorf("got %+v, want an error", got)
	}
}

func TestDirectReadsNeedNoAlignment(t *testing.T) {
	path := filepath.Join(t.TempDir(), "disk")
	must(t, os.WriteFile(path, make(memoryDisk, 8192).with(map[int]string{4094: "data", -1: "x"}), 0o600))
	disk, err := openDirect(path, 4096)
	must(t, err)
	defer disk.Close()
	got := make([]byte, 4)
	if _, err := disk.ReadAt(got, 4094); err != nil || string(got) != "data" {
		t.Errorf("across two sectors: got %q, %v", got, err)
	}
	if n, err := disk.ReadAt(got, 8191); n != 1 || got[0] != 'x' || err == nil {
		t.Errorf("at the end: got %q, %v", got[:n], err)
	}
}

func FuzzProbe(f *testing.F) {
	const most = 128 << 10 // bytes; every signature has a place in that
	for at, seed := range map[uint32]string{
		0: "XFSB", 3: "NTFS    ", 54: "FAT16   ", 510: "\x55\xaa",
		512: "LABELONE................LVM2 001", 1080: "\x53\xef", 4086: "SWAPSPACE2", 4096: md1At(4096),
		16 << 10: zfsLabel(), 64 << 10: md090(), 64<<10 + 64: "_BHRfS_M", most - 8192: md1At(most - 8192),
	} {
		f.Add([]byte(seed), at, uint32(most))
	}
	f.Add([]byte("LUKS\xba\xbe\x00\x02"), uint32(0), uint32(100))
	f.Add([]byte("\x80...\x83..."+number(1)+number(1)+string(make([]byte, 48))+"\x55\xaa"), uint32(446), uint32(most))
	f.Fuzz(func(t *testing.T, data []byte, at, size uint32) {
		disk := make(memoryDisk, size%(most+1))
		copy(disk[min(int(at), len(disk)):], data)
		got, err := Probe(disk, int64(len(disk)))
		must(t, err)
		if got.Type == "" && !isBlank(disk) {
			t.Error("a disk with data is blank")
		}
		if strings.ContainsFunc(got.Label+got.UUID, unicode.IsControl) {
			t.Errorf("%+v has a control character", got)
		}
	})
}

func TestDatastoreOfESXiIsNotBlank(t *testing.T) {
	for name, c := range map[string]struct {
		size  int
		texts map[int]string
		want  string
	}{
		"a volume":                 {diskSize, map[int]string{mib: "\x0d\xd0\x01\xc0"}, "VMFS_volume_member"},
		"a filesystem":             {diskSize, map[int]string{2 * mib: "\x5e\xf1\xab\x2f"}, "VMFS"},
		"other bytes at its place": {diskSize, map[int]string{mib: "rest"}, ""},
		"too small for it":         {mib, nil, ""},
	} {
		got, err := Probe(make(memoryDisk, c.size).with(c.texts), int64(c.size))
		if got.Type != c.want || err != nil {
			t.Errorf("%s: got %+v, %v; want the type %q", name, got, err, c.want)
		}
	}
}
