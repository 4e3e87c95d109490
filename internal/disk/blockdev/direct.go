package blockdev

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// A directFile reads a device past the page cache, which does not see what is written through a partition or an array.
type directFile struct {
	*os.File
	sector int64
}

func openDirect(path string, sectorSize int) (directFile, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECT, 0)
	if errors.Is(err, unix.EINVAL) { // a file that stands for a device, on a filesystem without direct I/O
		f, err = os.Open(path)
	}
	return directFile{f, int64(sectorSize)}, err
}

// ReadAt implements io.ReaderAt. Direct I/O takes whole sectors, and memory that is aligned as a mapping is.
func (f directFile) ReadAt(p []byte, offset int64) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	skip := offset % f.sector
	length := (skip + int64(len(p)) + f.sector - 1) / f.sector * f.sector
	buffer, err := unix.Mmap(-1, 0, int(length), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return 0, err
	}
	defer func() { _ = unix.Munmap(buffer) }() // it is mapped
	n, err := f.File.ReadAt(buffer, offset-skip)
	if n = copy(p, buffer[min(int(skip), n):n]); n == len(p) {
		return n, nil
	}
	if err == nil {
		err = io.EOF
	}
	return n, err
}
