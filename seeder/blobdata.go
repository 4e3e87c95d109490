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

// A blobData gives access to the bytes of a blob, without a copy where the kernel allows it. Its methods are safe for
// concurrent use.
type blobData struct {
	io.ReaderAt
	file    *os.File  // with the same bytes, or nil
	buffers sync.Pool // *[]byte, for pieces that are not mapped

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

// allocateStep is how many bytes allocate asks the kernel for at once. unmap waits for one step.
const allocateStep = 8 << 20

// allocate makes the kernel provide and clear the pages of the mapping, which the first write to each would otherwise
// wait for. It ends early after unmap, on a full tmpfs, and on kernels before 5.14.
func (d *blobData) allocate() {
	step := func(off int) bool {
		d.mu.RLock()
		defer d.mu.RUnlock()
		end := min(off+allocateStep, len(d.mem))
		return off < end && unix.Madvise(d.mem[off:end], unix.MADV_POPULATE_WRITE) == nil
	}
	for off := 0; step(off); {
		off += allocateStep
	}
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
	return d.withMapped(off, int64(len(b)), func(mem []byte) { copy(mem, b) })
}

// inspect calls use with length bytes from off, and returns its error or that of reading. use must not keep the bytes
// or pass them to another goroutine.
func (d *blobData) inspect(off, length int64, use func([]byte) error) (err error) {
	if d.withMapped(off, length, func(b []byte) { err = use(b) }) {
		return err
	}
	buf := d.buffer(length)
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

// buffer returns at least length bytes, which the caller puts back into d.buffers.
func (d *blobData) buffer(length int64) *[]byte {
	buf, _ := d.buffers.Get().(*[]byte)
	if buf == nil || int64(len(*buf)) < length {
		buf = new(make([]byte, length))
	}
	return buf
}

// withMapped calls use with bytes of the mapping. It returns false if there is none, or after a memory fault.
func (d *blobData) withMapped(off, length int64, use func([]byte)) bool {
	d.mu.RLock()
	defer d.mu.RUnlock()
	return d.mem != nil && withoutFault(func() { use(d.mem[off : off+length]) })
}

// withoutFault calls f, and returns false if f ended by a memory fault. Access to a mapped file faults where a read or
// write would fail: beyond its end, or on a full file system.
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
