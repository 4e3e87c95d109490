package seeder

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"sync"

	"golang.org/x/sys/unix"
)

// A blobData gives access to the bytes of a blob, without a copy if they are in a file. Its methods are safe for
// concurrent use.
type blobData struct {
	io.ReaderAt
	file    *os.File  // with the same bytes, or nil
	buffers sync.Pool // *[]byte, for pieces that cannot be mapped

	mu  sync.RWMutex // held for reading while mem is used
	mem []byte       // all of file, between mapForWriting and unmap
}

// newBlobData returns the data of a blob, which may be an *os.File or have a method File.
func newBlobData(blob io.ReaderAt) *blobData {
	d := &blobData{ReaderAt: blob}
	switch f := blob.(type) {
	case *os.File:
		d.file = f
	case interface{ File() *os.File }:
		d.file = f.File()
	}
	return d
}

// mapForWriting extends a file on a tmpfs to size bytes and maps it. pwrite holds the inode's lock during its copy, so
// only writes to a mapping use more than one core. Other files, and files that cannot be mapped, stay as they are.
func (d *blobData) mapForWriting(size int64) {
	if d.file == nil {
		return
	}
	var fs unix.Statfs_t
	if unix.Fstatfs(int(d.file.Fd()), &fs) != nil || fs.Type != unix.TMPFS_MAGIC {
		return
	}
	if info, err := d.file.Stat(); err != nil || info.Size() < size && d.file.Truncate(size) != nil {
		return
	}
	d.mem, _ = unix.Mmap(int(d.file.Fd()), 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
}

// unmap undoes mapForWriting. It may be called again.
func (d *blobData) unmap() {
	d.mu.Lock()
	mem := d.mem
	d.mem = nil
	d.mu.Unlock()
	if mem != nil {
		_ = unix.Munmap(mem) // fails only for memory that is not mapped
	}
}

// writeMapped writes b at off through the mapping. It returns false if there is none, or if the tmpfs is full: then a
// write to the file reports the reason.
func (d *blobData) writeMapped(b []byte, off int64) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if d.mem == nil {
		return false
	}
	// Without huge pages, one call costs less than a fault for each page. Kernels before 5.14 lack it.
	_ = unix.Madvise(d.mem[pageStart(off):off+int64(len(b))], unix.MADV_POPULATE_WRITE)
	return withoutFault(func() { copy(d.mem[off:], b) })
}

// inspect calls use with length bytes from off, and returns its error or that of reading. use must not keep the bytes or
// pass them to another goroutine.
func (d *blobData) inspect(off, length int64, use func([]byte) error) (err error) {
	if d.inspectMapped(off, length, func(b []byte) { err = use(b) }) {
		return err
	}
	buf, _ := d.buffers.Get().(*[]byte)
	if buf == nil || int64(len(*buf)) < length {
		buf = new(make([]byte, length))
	}
	defer d.buffers.Put(buf)
	from := d.ReaderAt
	if d.file != nil { // which is what sendfile sends; the blob may have a cache
		from = d.file
	}
	if err := readFull(from, (*buf)[:length], off); err != nil {
		return fmt.Errorf("reading %d bytes at %d: %w", length, off, err)
	}
	return use((*buf)[:length])
}

// inspectMapped calls use with mapped bytes of the file. It returns false if they cannot be mapped or read.
func (d *blobData) inspectMapped(off, length int64, use func([]byte)) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if d.mem != nil {
		return withoutFault(func() { use(d.mem[off : off+length]) })
	}
	if d.file == nil {
		return false
	}
	start := pageStart(off)
	mem, err := unix.Mmap(int(d.file.Fd()), start, int(off+length-start), unix.PROT_READ,
		unix.MAP_SHARED|unix.MAP_POPULATE)
	if err != nil {
		return false
	}
	defer func() { _ = unix.Munmap(mem) }()
	return withoutFault(func() { use(mem[off-start:]) })
}

func pageStart(off int64) int64 { return off &^ int64(os.Getpagesize()-1) }

// withoutFault calls f, and returns false if f ended by a memory fault. Access to a mapped file faults where a read or
// write would fail: beyond its end, on a damaged disk, on a full one.
func withoutFault(f func()) (ok bool) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		r := recover()
		if _, isFault := r.(interface{ Addr() uintptr }); r != nil && !isFault {
			panic(r)
		}
	}()
	f()
	return true
}

// readFull fills b or fails. Its error is never io.EOF, which the library takes for the end of a piece.
func readFull(r io.ReaderAt, b []byte, off int64) error {
	n, err := r.ReadAt(b, off)
	switch {
	case n == len(b):
		return nil
	case err == nil || errors.Is(err, io.EOF):
		return fmt.Errorf("it ends %d bytes early: %w", len(b)-n, io.ErrUnexpectedEOF)
	default:
		return err
	}
}
