package imagecache

import (
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/loop"
)

// A Slot is the room for one image: a seeder.File. Its methods are safe for concurrent use.
//
// It uses read and write calls only, since a mapping of a failing disk raises SIGBUS, and it keeps only a small part of
// the image in the page cache.
type Slot struct {
	device       *os.File
	offset, size int64
	replaces     bool

	moved   atomic.Int64 // bytes that were read or written
	failure atomic.Pointer[error]
}

// Replaces reports whether the slot held another image until Place returned it. Then there is nothing to resume.
func (s *Slot) Replaces() bool { return s.replaces }

// Err returns the first error of a write or a flush, or nil.
func (s *Slot) Err() error {
	if err := s.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// ReadAt implements io.ReaderAt. An error of the disk is ErrUnreadable.
func (s *Slot) ReadAt(b []byte, off int64) (int, error) {
	if off < 0 || off >= s.size {
		return 0, io.EOF
	}
	n, err := s.device.ReadAt(b[:min(int64(len(b)), s.size-off)], s.offset+off)
	if s.record(n, nil); err != nil {
		err = fmt.Errorf("%w: %w", ErrUnreadable, err)
	} else if n < len(b) {
		err = io.EOF
	}
	return n, err
}

// WriteAt implements io.WriterAt. The disk may report an error only to Flush.
func (s *Slot) WriteAt(b []byte, off int64) (int, error) {
	if off < 0 || off > s.size-int64(len(b)) {
		return 0, fmt.Errorf("write beyond an image of %d bytes in %s", s.size, s.device.Name())
	}
	n, err := s.device.WriteAt(b, s.offset+off)
	s.record(n, err)
	return n, err
}

// Flush returns when all that was written would outlast a power cut. The error is that of Err.
func (s *Slot) Flush() error {
	s.record(0, s.device.Sync())
	s.dropPages()
	return s.Err()
}

// record keeps the first error, and drops the slot's pages each time that a 64th of it has been read or written.
func (s *Slot) record(n int, err error) {
	if err != nil {
		s.failure.CompareAndSwap(nil, &err)
	}
	step := min(max(s.size/64, 1<<20), 256<<20)
	if moved := s.moved.Add(int64(n)); moved/step != (moved-int64(n))/step {
		s.dropPages()
	}
}

// dropPages frees the clean pages of the cache, and starts to write the others: a reset then loses few pieces. It
// covers the whole partition, since readahead does not end with the slot.
func (s *Slot) dropPages() { _ = unix.Fadvise(int(s.device.Fd()), 0, 0, unix.FADV_DONTNEED) } // only advice

// Attach returns a read-only loop device with the image, as loop.Attach does.
func (s *Slot) Attach() (*os.File, error) {
	f, err := os.Open(s.device.Name()) // not s.device, whose exclusive claim would last as long as the loop device
	if err != nil {
		return nil, fmt.Errorf("open the image cache: %w", err)
	}
	defer f.Close() //nolint:errcheck // only read
	return loop.AttachRange(f, s.offset, align(s.size))
}

// startsSquashfs reports whether the slot starts with the superblock of a squashfs of its size, padding aside.
func (s *Slot) startsSquashfs() bool {
	var super [48]byte // struct squashfs_super_block of Linux, up to bytes_used
	if _, err := s.ReadAt(super[:], 0); err != nil || string(super[:4]) != "hsqs" {
		return false
	}
	return uint64(s.size)-binary.LittleEndian.Uint64(super[40:]) < 4096
}
