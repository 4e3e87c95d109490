package blockdev

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Checksums of superblocks are not verified: a damaged filesystem still holds somebody's data.

// signature returns the filesystem or volume that begins on the device.
func (e edges) signature() fleet.DiskContent {
	return cmp.Or(e.luks(), e.lvm(), e.ceph(), e.xfs(), e.ext(), e.btrfs(), e.swap(), e.zfs(), e.ntfs(), e.vfat())
}

// text returns a field that ends at its first NUL, without blanks around it and without what a terminal cannot show.
func text(field []byte) string {
	field, _, _ = bytes.Cut(field, []byte{0})
	return strings.TrimSpace(phrase.Printable(string(field), -1))
}

// uuid formats 16 bytes. Zeros mean that there is none.
func uuid(b []byte) string {
	if [16]byte(b) == [16]byte{} {
		return ""
	}
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:16])
}

// named returns a content whose UUID and label are at offsets.
func (e edges) named(kind string, uuidAt, labelAt, labelSize int64) fleet.DiskContent {
	return fleet.DiskContent{Type: kind, UUID: uuid(e.at(uuidAt, 16)), Label: text(e.at(labelAt, labelSize))}
}

func (e edges) xfs() fleet.DiskContent {
	const inProgress = 126 // mkfs.xfs clears this flag last, and the kernel mounts nothing that has it
	switch {
	case !e.has(0, "XFSB"):
		return fleet.DiskContent{}
	case !e.has(inProgress, "\x00"):
		return fleet.DiskContent{Type: fleet.ContentUnknown}
	}
	return e.named("xfs", 32, 108, 12)
}

// ext distinguishes the generations by their features (Documentation/filesystems/ext4/super.rst).
func (e edges) ext() fleet.DiskContent {
	const (
		super                    = 1024
		hasJournal, isJournal    = 0x4, 0x8
		ext3Incompat, ext3ROOnly = 0x16, 0x7
	)
	if !e.has(super+56, "\x53\xef") {
		return fleet.DiskContent{}
	}
	features, kind := e.at(super+92, 12), "ext2"
	switch compat, incompat, readOnly := le32(features), le32(features[4:]), le32(features[8:]); {
	case incompat&isJournal != 0:
		kind = "jbd"
	case incompat&^ext3Incompat != 0 || readOnly&^ext3ROOnly != 0:
		kind = "ext4"
	case compat&hasJournal != 0:
		kind = "ext3"
	}
	return e.named(kind, super+104, super+120, 16)
}

func (e edges) btrfs() fleet.DiskContent {
	const super = 64 << 10
	if !e.has(super+64, "_BHRfS_M") {
		return fleet.DiskContent{}
	}
	return e.named("btrfs", super+32, super+299, 256)
}

// swap has its magic at the end of the first page.
func (e edges) swap() fleet.DiskContent {
	for page := int64(4 << 10); page <= 256<<10; page *= 2 {
		if e.has(page-10, "SWAPSPACE2") {
			return e.named("swap", 1036, 1052, 16)
		}
	}
	return fleet.DiskContent{}
}

// vfat returns the label of the boot sector, which is a copy of that in the root directory.
func (e edges) vfat() fleet.DiskContent {
	serial := int64(39)
	if e.has(82, "FAT32   ") {
		serial = 67
	} else if !e.has(54, "FAT12   ") && !e.has(54, "FAT16   ") {
		return fleet.DiskContent{}
	}
	id, label := le32(e.at(serial, 4)), text(e.at(serial+4, 11))
	if label == "NO NAME" {
		label = ""
	}
	return fleet.DiskContent{Type: "vfat", UUID: fmt.Sprintf("%04X-%04X", id>>16, id&0xffff), Label: label}
}

// ntfs has no label here: that is in a file.
func (e edges) ntfs() fleet.DiskContent {
	if !e.has(3, "NTFS    ") {
		return fleet.DiskContent{}
	}
	return fleet.DiskContent{Type: "ntfs", UUID: fmt.Sprintf("%016X", binary.LittleEndian.Uint64(e.at(72, 8)))}
}

func (e edges) luks() fleet.DiskContent {
	if !e.has(0, "LUKS\xba\xbe") {
		return fleet.DiskContent{}
	}
	c := fleet.DiskContent{Type: "crypto_LUKS", UUID: text(e.at(168, 40))}
	if e.has(6, "\x00\x02") {
		c.Label = text(e.at(24, 48))
	}
	return c
}

// lvm has its label in one of the first four sectors.
func (e edges) lvm() fleet.DiskContent {
	for at := int64(0); at < 4*512; at += 512 {
		if id := e.at(at+32, 32); e.has(at, "LABELONE") && e.has(at+24, "LVM2 001") {
			groups := slices.Concat([][]byte{id[:6]}, slices.Collect(slices.Chunk(id[6:26], 4)), [][]byte{id[26:]})
			return fleet.DiskContent{Type: "LVM2_member", UUID: text(bytes.Join(groups, []byte("-")))}
		}
	}
	return fleet.DiskContent{}
}

func (e edges) ceph() fleet.DiskContent {
	const magic = "bluestore block device\n"
	if !e.has(0, magic) {
		return fleet.DiskContent{}
	}
	return fleet.DiskContent{Type: "ceph_bluestore", UUID: text(e.at(int64(len(magic)), 36))}
}

// zfs reads the first two of a device's labels. Each has a list of named values in XDR.
func (e edges) zfs() fleet.DiskContent {
	const labelSize, listAt, listSize = 256 << 10, 16 << 10, 112 << 10
	for _, at := range [...]int64{listAt, labelSize + listAt} {
		// value returns the first bytes of a value, after its name with length and padding, its type and its count.
		value := func(name string, kind byte) (b []byte, found bool) {
			key := append([]byte{0, 0, 0, byte(len(name))}, name...)
			key = append(append(key, make([]byte, -len(name)&3)...), 0, 0, 0, kind, 0, 0, 0, 1)
			index := bytes.Index(e.at(at, listSize), key)
			return e.at(at+int64(index+len(key)), 256), index >= 0
		}
		const number, str = 8, 9
		if _, isMember := value("guid", number); !isMember || !e.has(at, "\x01") {
			continue
		}
		c := fleet.DiskContent{Type: "zfs_member"}
		if b, found := value("pool_guid", number); found { // a spare belongs to no pool
			c.UUID = strconv.FormatUint(binary.BigEndian.Uint64(b), 10)
		}
		if b, found := value("name", str); found {
			c.Label = text(b[4:])
		}
		return c
	}
	return fleet.DiskContent{}
}

// mdMagic begins the superblocks of Linux's software RAID (include/uapi/linux/raid/md_p.h).
const mdMagic = "\xfc\x4e\x2b\xa9"

// md1 reads a superblock of version 1.2, 1.1 or 1.0. It states its own place, so that of a partition is not taken for
// that of its disk.
func (e edges) md1() fleet.DiskContent {
	for _, at := range [...]int64{4096, 0, e.size&^4095 - 8192} {
		super := e.at(at, 256)
		if !e.has(at, mdMagic) || le32(super[4:]) != 1 || binary.LittleEndian.Uint64(super[144:]) != uint64(at/512) {
			continue
		}
		name := text(super[32:64])
		if _, afterHost, hasHost := strings.Cut(name, ":"); hasHost {
			name = afterHost
		}
		return mdMember(super[16:32], name, super[72:], super[92:])
	}
	return fleet.DiskContent{}
}

// md090 reads a superblock of version 0.90, unless it is within a partition and so belongs to that.
func (e edges) md090(partitions []fleet.FoundPartition) fleet.DiskContent {
	const reserved = 64 << 10
	at := e.size&^(reserved-1) - reserved
	super := e.at(at, 64)
	covers := func(p fleet.FoundPartition) bool { return p.Start <= at && at < p.Start+p.Size }
	if !e.has(at, mdMagic) || le32(super[4:]) != 0 || slices.ContainsFunc(partitions, covers) {
		return fleet.DiskContent{}
	}
	id := slices.Concat(super[20:24], super[52:64])
	for word := range slices.Chunk(id, 4) {
		slices.Reverse(word)
	}
	return mdMember(id, "", super[28:], super[40:])
}

func mdMember(id []byte, name string, level, members []byte) fleet.DiskContent {
	number := int32(le32(level))
	return fleet.DiskContent{
		Type:    fleet.ContentRAID,
		UUID:    uuid(id),
		Label:   name,
		Level:   cmp.Or(map[int32]string{-1: "linear", -4: "multipath"}[number], fmt.Sprintf("raid%d", number)),
		Members: int(le32(members)),
	}
}

// firmwareRAID finds the metadata of Intel's VROC, and the SNIA format of other controllers.
func (e edges) firmwareRAID() fleet.DiskContent {
	const intel, ddf = "Intel Raid ISM Cfg Sig. ", "\xde\x11\xde\x11"
	for _, sector := range [...]int64{512, 4096} {
		switch end := e.size / sector * sector; {
		case e.has(end-2*sector, intel):
			return fleet.DiskContent{Type: "isw_raid_member"}
		case e.has(end-sector, ddf), e.has(end-257*sector, ddf):
			return fleet.DiskContent{Type: "ddf_raid_member"}
		}
	}
	return fleet.DiskContent{}
}
