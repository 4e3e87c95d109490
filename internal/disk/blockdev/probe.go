package blockdev

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/gpt"
)

const (
	edgeSize        = 1 << 20 // bytes at each end of a device in which signatures are looked for
	fingerprintSize = 8 << 10
)

// Probe returns what a disk, a partition or an array of size bytes holds. It is blank only if its first and its last
// MiB each consist of 0x00 or of 0xff alone, and it has no signature of VMFS. A partition table may be for sectors of
// 512 or 4096 bytes.
func Probe(device io.ReaderAt, size int64) (fleet.DiskContent, error) {
	content, _, err := probe(device, size, 512, 4096)
	return content, err
}

// Fingerprint returns fleet.FoundDisk.Fingerprint of a disk.
func Fingerprint(disk io.ReaderAt) (string, error) {
	sum := sha256.New()
	if _, err := io.Copy(sum, io.NewSectionReader(disk, 0, fingerprintSize)); err != nil {
		return "", err
	}
	return hex.EncodeToString(sum.Sum(nil)[:8]), nil
}

// probe also returns the entries of a partition table, without their contents.
func probe(device io.ReaderAt, size int64, sectorSizes ...int) (fleet.DiskContent, []fleet.FoundPartition, error) {
	e, err := readEdges(device, size)
	if err != nil {
		return fleet.DiskContent{}, nil, err
	}
	var table gpt.Table
	for _, sectorSize := range sectorSizes {
		if table, err = gpt.Read(device, size, sectorSize); !errors.Is(err, gpt.ErrNoTable) {
			break
		}
	}
	if err != nil && !errors.Is(err, gpt.ErrNoTable) {
		return fleet.DiskContent{}, nil, err
	}
	found, partitions := fleet.DiskContent{Type: fleet.ContentGPT, UUID: table.GUID}, table.Partitions
	isIntact := err == nil && !table.Damaged
	if err != nil {
		found, partitions = e.dos(int64(sectorSizes[0]))
	}
	// Members come first: a mirror with its superblock at the end also shows what its array holds.
	if member := cmp.Or(e.md1(), e.md090(partitions), e.firmwareRAID()); member.Type != "" {
		return member, nil, nil
	}
	// Programs that take a whole disk damage its GPT, but often leave the backup. A signature beside an intact GPT is
	// older than the table.
	if other := e.signature(); other.Type != "" && !isIntact {
		return other, nil, nil
	}
	if found.Type == "" && (!isBlank(e.head) || !isBlank(e.tail)) {
		found.Type = fleet.ContentUnknown
	}
	if found.Type == "" {
		found, err = probeVMFS(device, size)
		return found, nil, err
	}
	return found, partitions, nil
}

func isBlank(b []byte) bool {
	return bytes.Count(b, []byte{0}) == len(b) || bytes.Count(b, []byte{0xff}) == len(b)
}

// edges are the first and the last bytes of a device. They overlap on a small one.
type edges struct {
	head, tail []byte
	size       int64
}

func readEdges(device io.ReaderAt, size int64) (edges, error) {
	length := min(max(size, 0), edgeSize)
	e := edges{make([]byte, length), make([]byte, length), size}
	if err := readFull(device, e.head, 0); err != nil {
		return edges{}, err
	}
	return e, readFull(device, e.tail, size-length)
}

func readFull(device io.ReaderAt, b []byte, offset int64) error {
	if n, err := device.ReadAt(b, offset); n < len(b) {
		return fmt.Errorf("read at byte %d: %w", offset+int64(n), err)
	}
	return nil
}

// at returns length bytes from an offset, or zeros if they are not within one of the edges.
func (e edges) at(offset, length int64) []byte {
	switch inTail := offset - (e.size - int64(len(e.tail))); {
	case offset >= 0 && offset+length <= int64(len(e.head)):
		return e.head[offset : offset+length]
	case inTail >= 0 && offset+length <= e.size:
		return e.tail[inTail : inTail+length]
	}
	return make([]byte, length)
}

func (e edges) has(offset int64, magic string) bool {
	return string(e.at(offset, int64(len(magic)))) == magic
}

func le32(b []byte) uint32 { return binary.LittleEndian.Uint32(b) }

// dos returns a master boot record and its primary partitions.
func (e edges) dos(sector int64) (fleet.DiskContent, []fleet.FoundPartition) {
	if !e.has(510, "\x55\xaa") {
		return fleet.DiskContent{}, nil
	}
	var partitions []fleet.FoundPartition
	for at, entry := range slices.Collect(slices.Chunk(e.at(446, 64), 16)) {
		start, size := int64(le32(entry[8:]))*sector, int64(le32(entry[12:]))*sector
		switch {
		case entry[0]&0x7f != 0: // not a boot flag, so this is another kind of boot sector
			return fleet.DiskContent{}, nil
		case entry[4] == 0xee: // it protects a GPT that cannot be read
			return fleet.DiskContent{Type: "PMBR"}, nil
		case size > 0 && start+size <= e.size:
			partitions = append(partitions, fleet.FoundPartition{Number: at + 1, Start: start, Size: size})
		}
	}
	return fleet.DiskContent{Type: "dos", UUID: fmt.Sprintf("%08x", le32(e.at(440, 4)))}, partitions
}

// probeVMFS finds a datastore of VMware ESXi. Its signatures lie beyond the first MiB, which it does not use, so its
// edges may be blank (util-linux, libblkid/src/superblocks/vmfs.c).
func probeVMFS(device io.ReaderAt, size int64) (fleet.DiskContent, error) {
	for _, s := range [...]struct {
		at          int64
		magic, kind string
	}{
		{1 << 20, "\x0d\xd0\x01\xc0", "VMFS_volume_member"},
		{2 << 20, "\x5e\xf1\xab\x2f", "VMFS"},
	} {
		block := make([]byte, 4<<10)
		if s.at+int64(len(block)) > size {
			break
		}
		if err := readFull(device, block, s.at); err != nil {
			return fleet.DiskContent{}, err
		}
		if string(block[:len(s.magic)]) == s.magic {
			return fleet.DiskContent{Type: s.kind}, nil
		}
	}
	return fleet.DiskContent{}, nil
}
