// Package gpt reads and writes GUID partition tables (UEFI 2.10, chapter 5). A write that a reset interrupts leaves a
// table that Read accepts.
package gpt

import (
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"unicode/utf16"

	"github.com/samara-hpc/samara/fleet"
)

// A Table is the partition table of a disk.
type Table struct {
	GUID       string                 // in lower case, as are those of partitions
	Partitions []fleet.FoundPartition // by number, without Content

	// Damaged is set by Read if the protective MBR or one of the two copies is missing, or if the copies differ.
	// Writing the table repairs that.
	Damaged bool
}

// ErrNoTable means that a disk has no valid GPT.
var ErrNoTable = errors.New("no valid GPT")

// MaxPartitions is the number of entries in a table that Write makes.
const MaxPartitions = 128

const (
	signature  = "EFI PART"
	revision   = 0x10000
	headerSize = 92
	entrySize  = 128
	maxArray   = 1 << 20 // bytes of entries that Read accepts

	mbrEntries = 446 // offsets in the MBR
	mbrMagic   = 510
	mbrSize    = 512
	protective = 0xee // the type of the MBR's partition that covers a GPT disk
)

type guid [16]byte

type header struct {
	Signature                              [8]byte
	Revision, Size, CRC, _                 uint32
	LBA, OtherLBA, FirstUsable, LastUsable uint64
	GUID                                   guid
	ArrayLBA                               uint64
	Entries, EntrySize, ArrayCRC           uint32
}

type entry struct {
	Type, GUID              guid
	First, Last, Attributes uint64
	Name                    [36]uint16
}

// Usable returns the bytes from start up to end that partitions may take in a table that Write makes.
func Usable(size int64, sectorSize int) (start, end int64) {
	sector := int64(sectorSize)
	array := (MaxPartitions*entrySize + sector - 1) / sector * sector
	return 2*sector + array, size/sector*sector - sector - array
}

func hasRoom(size int64, sectorSize int) bool {
	if sectorSize < mbrSize {
		return false
	}
	start, end := Usable(size, sectorSize)
	return start < end
}

// Read returns the table of a disk of size bytes, or ErrNoTable. If the primary copy is damaged it returns the backup,
// but only behind a protective MBR: a backup often outlasts the formatting of the whole disk.
func Read(disk io.ReaderAt, size int64, sectorSize int) (Table, error) {
	if !hasRoom(size, sectorSize) {
		return Table{}, ErrNoTable
	}
	sector := int64(sectorSize)
	hasMBR, isProtective, err := readMBR(disk)
	if err != nil {
		return Table{}, err
	}
	if hasMBR && !isProtective {
		return Table{}, ErrNoTable
	}
	primary, err := readCopy(disk, size, sector, 1)
	if err != nil && (!isProtective || !errors.Is(err, ErrNoTable)) {
		return Table{}, err
	}
	backup, backupErr := readCopy(disk, size, sector, size/sector-1)
	if err != nil {
		backup.Damaged = backupErr == nil
		return backup, backupErr
	}
	primary.Damaged = !isProtective || primary.GUID != backup.GUID ||
		!slices.Equal(primary.Partitions, backup.Partitions)
	return primary, nil
}

func readMBR(disk io.ReaderAt) (exists, isProtective bool, err error) {
	mbr, err := readAt(disk, 0, mbrSize)
	if err != nil || string(mbr[mbrMagic:]) != "\x55\xaa" {
		return false, false, err
	}
	for e := range slices.Chunk(mbr[mbrEntries:mbrMagic], 16) {
		isProtective = isProtective || e[4] == protective
	}
	return true, isProtective, nil
}

func readAt(disk io.ReaderAt, offset, length int64) ([]byte, error) {
	b := make([]byte, length)
	if n, err := disk.ReadAt(b, offset); n < len(b) {
		return nil, fmt.Errorf("read the partition table at byte %d: %w", offset, err)
	}
	return b, nil
}

// readCopy reads the header in a sector, and its entries.
func readCopy(disk io.ReaderAt, size, sector, lba int64) (Table, error) {
	b, err := readAt(disk, lba*sector, sector)
	if err != nil {
		return Table{}, err
	}
	var h header
	_, _ = binary.Decode(b, binary.LittleEndian, &h) // a sector is longer
	clear(b[16:20])                                  // the checksum leaves itself out
	sectors, arraySize := uint64(size/sector), uint64(h.Entries)*uint64(h.EntrySize)
	if string(h.Signature[:]) != signature || h.Size < headerSize || int64(h.Size) > sector ||
		crc32.ChecksumIEEE(b[:h.Size]) != h.CRC || h.LBA != uint64(lba) || h.EntrySize < entrySize ||
		arraySize > maxArray || h.ArrayLBA >= sectors || int64(h.ArrayLBA)*sector+int64(arraySize) > size {
		return Table{}, ErrNoTable
	}
	array, err := readAt(disk, int64(h.ArrayLBA)*sector, int64(arraySize))
	if err != nil {
		return Table{}, err
	}
	if crc32.ChecksumIEEE(array) != h.ArrayCRC {
		return Table{}, ErrNoTable
	}
	t := Table{GUID: h.GUID.String()}
	for at := range h.Entries {
		var e entry
		_, _ = binary.Decode(array[at*h.EntrySize:], binary.LittleEndian, &e) // the sizes were checked
		if e.Type == (guid{}) {
			continue
		}
		if e.First > e.Last || e.Last >= sectors {
			return Table{}, ErrNoTable
		}
		label, _, _ := strings.Cut(string(utf16.Decode(e.Name[:])), "\x00")
		t.Partitions = append(t.Partitions, fleet.FoundPartition{
			Number:     int(at) + 1,
			Label:      label,
			Start:      int64(e.First) * sector,
			Size:       int64(e.Last-e.First+1) * sector,
			TypeGUID:   e.Type.String(),
			GUID:       e.GUID.String(),
			Attributes: e.Attributes,
		})
	}
	return t, nil
}

// A Disk is what Write writes to, such as an *os.File.
type Disk interface {
	io.ReaderAt
	io.WriterAt
	Sync() error
}

// Write gives a disk of size bytes the table t. After a reset at any moment, Read returns t or the table before it.
// A blank disk may also still be blank, or have an empty table with the GUID of t.
func Write(disk Disk, size int64, sectorSize int, t Table) error {
	if !hasRoom(size, sectorSize) {
		return fmt.Errorf("a disk of %d bytes in sectors of %d has no room for a partition table", size, sectorSize)
	}
	sector := int64(sectorSize)
	h, array, err := encode(t, size, sector)
	if err != nil {
		return err
	}
	last, backupArray := size/sector-1, int64(h.LastUsable)+1
	primary := []write{{2 * sector, array}, h.at(1, last, 2, sector)}
	backup := []write{{backupArray * sector, array}, h.at(last, 1, backupArray, sector)}
	_, isProtective, err := readMBR(disk)
	if err != nil {
		return err
	}
	_, primaryErr := readCopy(disk, size, sector, 1)
	if primaryErr != nil && !errors.Is(primaryErr, ErrNoTable) {
		return primaryErr
	}
	// The copy that Read depends on is written last.
	writes := slices.Concat(backup, primary)
	switch {
	case isProtective && primaryErr != nil:
		writes = slices.Concat(primary, backup)
	case !isProtective && primaryErr == nil:
		writes = slices.Concat([]write{protectiveMBR(size, sector)}, writes)
	case !isProtective:
		// One sector, a header without entries, turns a blank disk into one with a table.
		empty := h
		empty.Entries, empty.ArrayCRC = 0, 0
		writes = slices.Concat([]write{empty.at(1, last, 2, sector), protectiveMBR(size, sector)}, writes)
	}
	for _, w := range writes {
		_, err := disk.WriteAt(w.data, w.offset)
		if err == nil {
			err = disk.Sync()
		}
		if err != nil {
			return fmt.Errorf("write the partition table at byte %d: %w", w.offset, err)
		}
	}
	return nil
}

type write struct {
	offset int64
	data   []byte
}

func protectiveMBR(size, sector int64) write {
	mbr := make([]byte, sector)
	copy(mbr[mbrEntries:], []byte{0, 0, 2, 0, protective, 0xff, 0xff, 0xff, 1, 0, 0, 0})
	binary.LittleEndian.PutUint32(mbr[mbrEntries+12:], uint32(min(size/sector-1, 1<<32-1)))
	copy(mbr[mbrMagic:], "\x55\xaa")
	return write{0, mbr}
}

// at returns the sector with h for one of the two copies.
func (h header) at(lba, otherLBA, arrayLBA, sector int64) write {
	h.LBA, h.OtherLBA, h.ArrayLBA = uint64(lba), uint64(otherLBA), uint64(arrayLBA)
	b := make([]byte, sector)
	_, _ = binary.Encode(b, binary.LittleEndian, h) // a sector is longer
	binary.LittleEndian.PutUint32(b[16:], crc32.ChecksumIEEE(b[:headerSize]))
	return write{lba * sector, b}
}

// encode returns what the two copies of t have in common: most of the header, and the entries.
func encode(t Table, size, sector int64) (h header, array []byte, err error) {
	start, end := Usable(size, int(sector))
	array = make([]byte, start-2*sector)
	for at, p := range t.Partitions {
		e, err := newEntry(p, sector)
		switch {
		case err != nil:
			return h, nil, fmt.Errorf("partition %d: %w", p.Number, err)
		case p.Start < start || p.Size > end-p.Start:
			return h, nil, fmt.Errorf("partition %d is not within the bytes %d to %d", p.Number, start, end)
		case slices.ContainsFunc(t.Partitions[:at], func(o fleet.FoundPartition) bool {
			return o.Number == p.Number || o.Start < p.Start+p.Size && p.Start < o.Start+o.Size
		}):
			return h, nil, fmt.Errorf("partition %d has the number of another, or overlaps it", p.Number)
		}
		_, _ = binary.Encode(array[(p.Number-1)*entrySize:], binary.LittleEndian, e) // the number was checked
	}
	h = header{
		Signature:   [8]byte([]byte(signature)),
		Revision:    revision,
		Size:        headerSize,
		FirstUsable: uint64(start / sector),
		LastUsable:  uint64(end/sector - 1),
		Entries:     MaxPartitions,
		EntrySize:   entrySize,
		ArrayCRC:    crc32.ChecksumIEEE(array[:MaxPartitions*entrySize]),
	}
	h.GUID, err = parseGUID(t.GUID)
	return h, array, err
}

func newEntry(p fleet.FoundPartition, sector int64) (e entry, err error) {
	name := utf16.Encode([]rune(p.Label))
	switch {
	case p.Number < 1 || p.Number > MaxPartitions:
		return e, fmt.Errorf("want a number from 1 to %d", MaxPartitions)
	case len(name) > len(e.Name):
		return e, fmt.Errorf("the label %q has more than %d characters", p.Label, len(e.Name))
	case p.Size <= 0 || p.Start%sector != 0 || p.Size%sector != 0:
		return e, fmt.Errorf("%d bytes at %d are not whole sectors of %d bytes", p.Size, p.Start, sector)
	}
	e = entry{First: uint64(p.Start / sector), Last: uint64((p.Start+p.Size)/sector - 1), Attributes: p.Attributes}
	copy(e.Name[:], name)
	if e.Type, err = parseGUID(p.TypeGUID); err != nil {
		return e, err
	}
	if e.Type == (guid{}) {
		return e, errors.New("a type of zeros marks an unused entry")
	}
	e.GUID, err = parseGUID(p.GUID)
	return e, err
}

func parseGUID(text string) (guid, error) {
	b, err := hex.DecodeString(strings.ReplaceAll(text, "-", ""))
	if err != nil || len(b) != len(guid{}) {
		return guid{}, fmt.Errorf("%.40q is not a GUID", text)
	}
	return guid(b).swapped(), nil
}

func (g guid) String() string {
	b := g.swapped()
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// swapped converts between the byte order of the text and that on disk, where three fields are little-endian.
func (g guid) swapped() guid {
	slices.Reverse(g[:4])
	slices.Reverse(g[4:6])
	slices.Reverse(g[6:8])
	return g
}
