package netboot

import (
	"cmp"
	"io"
	"os"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A memoryFile is a file in RAM. The kernel sends its pages without copying them (sendfile(2)), whereas copying boot
// files from the heap into a socket was measured to be a fifth of the CPU time of a boot.
//
// The garbage collector frees it. A slice of data does not count as a reference, so whoever reads one must keep the
// memoryFile alive.
type memoryFile struct {
	file *os.File
	data []byte // the file, mapped read-only
}

// newMemoryFile returns a file with a copy of data, which must not be empty.
func newMemoryFile(data []byte) (*memoryFile, error) {
	fd, err := unix.MemfdCreate("boot file", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	m := &memoryFile{file: os.NewFile(uintptr(fd), "boot file in memory")}
	if _, err = m.file.Write(data); err == nil {
		m.data, err = unix.Mmap(fd, 0, len(data), unix.PROT_READ, unix.MAP_SHARED)
	}
	if err != nil {
		_ = m.file.Close()
		return nil, err
	}
	runtime.AddCleanup(m, func(data []byte) { _ = unix.Munmap(data) }, m.data)
	return m, nil
}

// section returns a reader of p, which is a slice of m.data.
func (m *memoryFile) section(p []byte) *io.SectionReader {
	offset := uintptr(unsafe.Pointer(&p[0])) - uintptr(unsafe.Pointer(&m.data[0]))
	return io.NewSectionReader(m.file, int64(offset), int64(len(p)))
}

// ReadFrom implements io.ReaderFrom, by which net/http copies a body. It sends a section of a file by sendfile. Package
// net does so only from the file's own offset, which transfers cannot share.
func (c *limitedConn) ReadFrom(src io.Reader) (written int64, err error) {
	section, isSection := src.(*io.SectionReader)
	socket, isSocket := c.Conn.(syscall.Conn)
	if isSection && isSocket {
		outer, start, size := section.Outer()
		if file, ok := outer.(*os.File); ok {
			read, _ := section.Seek(0, io.SeekCurrent) // net/http has sent the first bytes with the header
			return sendfile(socket, file, start+read, size-read)
		}
	}
	return io.Copy(c.Conn, src)
}

// sendfile sends size bytes of a file. It keeps to the socket's deadline for writes.
func sendfile(socket syscall.Conn, file *os.File, offset, size int64) (written int64, err error) {
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0, err
	}
	defer runtime.KeepAlive(file)
	from := int(file.Fd())
	ended := raw.Write(func(to uintptr) (done bool) {
		for written < size && err == nil {
			switch n, failure := unix.Sendfile(int(to), from, &offset, int(size-written)); {
			case failure == unix.EAGAIN:
				return false
			case failure == unix.EINTR:
			case n <= 0:
				err = os.NewSyscallError("sendfile", cmp.Or(failure, io.ErrUnexpectedEOF))
			default:
				written += int64(n)
			}
		}
		return true
	})
	return written, cmp.Or(ended, err)
}
