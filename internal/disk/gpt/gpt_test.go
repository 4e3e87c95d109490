package gpt

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"reflect"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

const (
	diskSize = 128 << 10
	linux    = "0fc63daf-8483-4772-8e79-3d69d8477de4"
)

// A memDisk records what it holds after each sector that is written.
type memDisk struct {
	data   []byte
	sector int
	states [][]byte
}

func (m *memDisk) ReadAt(b []byte, offset int64) (int, error) {
	return bytes.NewReader(m.data).ReadAt(b, offset)
}

func (m *memDisk) WriteAt(b []byte, offset int64) (int, error) {
	for sector := range slices.Chunk(b, m.sector) {
		if at := m.data[offset:][:len(sector)]; !bytes.Equal(at, sector) {
			copy(at, sector)
			m.states = append(m.states, bytes.Clone(m.data))
		}
		offset += int64(len(sector))
	}
	return len(b), nil
}

func (*memDisk) Sync() error { return nil }

func example(labels ...string) Table {
	t := Table{GUID: "5a3a7a00-d15c-4001-8002-030405060708"}
	for at, label := range labels {
		t.Partitions = append(t.Partitions, fleet.FoundPartition{
			Number:     1 + 40*at,
			Label:      label,
			Start:      int64(32+8*at) << 10,
			Size:       8 << 10,
			TypeGUID:   linux,
			GUID:       "00112233-4455-6677-8899-aabbccddeef" + string(rune('0'+at)),
			Attributes: 1 << 57,
		})
	}
	return t
}

// written returns each state that a disk passes through while it gets a table.
func written(t testing.TB, data []byte, sector int, table Table) [][]byte {
	t.Helper()
	m := &memDisk{data: bytes.Clone(data), sector: sector}
	if err := Write(m, diskSize, sector, table); err != nil {
		t.Fatal(err)
	}
	got, err := Read(m, diskSize, sector)
	if err != nil || !reflect.DeepEqual(got, table) {
		t.Fatalf("read %+v, %v after writing %+v", got, err, table)
	}
	return m.states
}

func last(states [][]byte) []byte { return states[len(states)-1] }

func TestTwoResetsInARowLeaveOneOfTheTables(t *testing.T) {
	check := func(state []byte, sector int, allowed ...Table) Table {
		t.Helper()
		got, err := Read(bytes.NewReader(state), diskSize, sector)
		got.Damaged = false
		if err != nil || !slices.ContainsFunc(allowed, func(a Table) bool { return reflect.DeepEqual(a, got) }) {
			t.Fatalf("sectors of %d: got %+v, %v, want one of %+v", sector, got, err, allowed)
		}
		return got
	}
	first, second := example("a", "größe"), example("b", "c", "d")
	for sector, blank := range map[int]byte{512: 0, 4096: 0xff} {
		for _, state := range written(t, bytes.Repeat([]byte{blank}, diskSize), sector, first) {
			before := check(state, sector, example(), first)
			for _, state := range written(t, state, sector, second) {
				check(state, sector, before, second)
			}
		}
	}
}

func TestReadTakesTheBackupOnlyBehindAProtectiveMBR(t *testing.T) {
	for name, c := range map[string]struct {
		damage func([]byte)
		want   error
	}{
		"a damaged header":  {func(b []byte) { b[512+60]++ }, nil},
		"damaged entries":   {func(b []byte) { b[1024+60]++ }, nil},
		"a damaged backup":  {func(b []byte) { b[diskSize-512]++ }, nil},
		"no protective MBR": {func(b []byte) { clear(b[:512]) }, nil},
		"an erased start":   {func(b []byte) { clear(b[:4096]) }, ErrNoTable},
		"a DOS table":       {func(b []byte) { b[mbrEntries+4] = 0x83 }, ErrNoTable},
	} {
		data := last(written(t, make([]byte, diskSize), 512, example("a")))
		c.damage(data)
		got, err := Read(bytes.NewReader(data), diskSize, 512)
		if !errors.Is(err, c.want) || got.Damaged != (c.want == nil) {
			t.Errorf("%s: got %+v, %v, want %v", name, got, err, c.want)
		}
	}
}

func TestWriteRefusesABadTableUnwritten(t *testing.T) {
	for name, spoil := range map[string]func(*fleet.FoundPartition){
		"an overlap":       func(p *fleet.FoundPartition) { p.Start -= 512 },
		"beyond the end":   func(p *fleet.FoundPartition) { p.Size = diskSize - p.Start },
		"a number twice":   func(p *fleet.FoundPartition) { p.Number = 1 },
		"a large number":   func(p *fleet.FoundPartition) { p.Number = 129 },
		"half a sector":    func(p *fleet.FoundPartition) { p.Size += 256 },
		"no GUID":          func(p *fleet.FoundPartition) { p.GUID = "" },
		"a label too long": func(p *fleet.FoundPartition) { p.Label = linux + "x" },
	} {
		m, table := &memDisk{data: make([]byte, diskSize), sector: 512}, example("a", "b")
		spoil(&table.Partitions[1])
		if err := Write(m, diskSize, 512, table); err == nil || len(m.states) > 0 {
			t.Errorf("%s: got %v after %d writes, want an error and none", name, err, len(m.states))
		}
	}
}

func FuzzRead(f *testing.F) {
	valid := last(written(f, make([]byte, diskSize), 512, example("a", "b")))
	f.Add(valid[512 : 1024+entrySize])
	f.Fuzz(func(t *testing.T, start []byte) {
		data := bytes.Clone(valid)
		copy(data[512:], start)
		// With right checksums, the input gets as far as the other checks.
		binary.LittleEndian.PutUint32(data[512+88:], crc32.ChecksumIEEE(data[1024:][:MaxPartitions*entrySize]))
		clear(data[512+16:][:4])
		binary.LittleEndian.PutUint32(data[512+16:], crc32.ChecksumIEEE(data[512:][:headerSize]))
		table, err := Read(bytes.NewReader(data), diskSize, 512)
		if err != nil && !errors.Is(err, ErrNoTable) {
			t.Fatal(err)
		}
		for _, p := range table.Partitions {
			if p.Start < 0 || p.Size <= 0 || p.Start+p.Size > diskSize {
				t.Fatalf("%+v is not on the disk", p)
			}
		}
	})
}
