package seeder

import (
	"bytes"
	"errors"
	"io"
	"os"
	"testing"
)

func TestInspectShowsTheSameBytesHoweverTheyAreStored(t *testing.T) {
	blob := testBlob(1<<20 + 77)
	mapped := newBlobData(ramFile(t))
	mapped.mapForWriting(int64(len(blob)))
	defer mapped.unmap()
	if !mapped.writeMapped(blob, 0) {
		t.Fatal("a file on a tmpfs is not mapped")
	}
	for name, d := range map[string]*blobData{
		"in memory":  newBlobData(bytes.NewReader(blob)),
		"in a file":  newBlobData(onDisk(t, blob)),
		"on a tmpfs": mapped,
	} {
		const off = 4097
		err := d.inspect(off, int64(len(blob))-off, func(b []byte) error {
			if !bytes.Equal(b, blob[off:]) {
				return errors.New("other bytes")
			}
			return nil
		})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAFileThatShrinksIsAnErrorAndNoCrash(t *testing.T) {
	blob := testBlob(1 << 20)
	info, _ := testInfo(t, blob)
	i, err := ParseInfo(info)
	if err != nil {
		t.Fatal(err)
	}
	disk, ram := onDisk(t, blob), ramFile(t)
	mapped := newBlobData(ram)
	mapped.mapForWriting(i.Size)
	defer mapped.unmap()
	if err := errors.Join(os.Truncate(disk.file.Name(), 0), ram.Truncate(0)); err != nil {
		t.Fatal(err)
	}
	for name, d := range map[string]*blobData{"in a file": newBlobData(disk), "on a tmpfs": mapped} {
		err := d.inspect(0, i.PieceLength, func(b []byte) error { return i.verifySHA1(0, b) })
		if !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%s: got %v, want %v", name, err, io.ErrUnexpectedEOF)
		}
	}
	if mapped.writeMapped(blob, 0) {
		t.Error("a write beyond the end of a mapped file succeeded")
	}
}
