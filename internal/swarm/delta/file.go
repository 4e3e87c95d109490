package delta

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
)

// unit is the granularity of writes to a File, in bytes. It is the shortest block of BitTorrent.
const unit = 16 << 10

// A File is a new blob that takes only the room of its difference from an old one. What was written to it is in a
// sparse file, at its own offset. All other bytes are read from the old blob. It is a seeder.File, and its methods are
// safe for concurrent use.
type File struct {
	m       Map
	old     io.ReaderAt
	sparse  *os.File
	written []atomic.Uint64 // a bit for each unit
}

// NewFile returns the blob m.New, with nothing written yet. The caller closes old and sparse after the last use.
func NewFile(m Map, old io.ReaderAt, sparse *os.File) *File {
	return &File{m: m, old: old, sparse: sparse, written: make([]atomic.Uint64, m.New.Size/unit/64+1)}
}

func (f *File) isWritten(off int64) bool {
	i := off / unit
	return f.written[i/64].Load()&(1<<(i%64)) != 0
}

// WriteAt implements io.WriterAt, for whole units of 16 KiB and for the end of the blob.
func (f *File) WriteAt(b []byte, off int64) (int, error) {
	end := off + int64(len(b))
	if off < 0 || off%unit != 0 || end > f.m.New.Size || end%unit != 0 && end != f.m.New.Size {
		return 0, fmt.Errorf("%d bytes at %d are no whole blocks of the image", len(b), off)
	}
	n, err := f.sparse.WriteAt(b, off)
	for i := off / unit; err == nil && i*unit < end; i++ {
		f.written[i/64].Or(1 << (i % 64))
	}
	return n, err
}

// ReadAt implements io.ReaderAt. The error is io.EOF where the bytes are neither written nor in the old blob, as it is
// for an ordinary file that has not got so far.
func (f *File) ReadAt(b []byte, off int64) (n int, err error) {
	limit := min(off+int64(len(b)), f.m.New.Size)
	for at := off; 0 <= at && at < limit; at = off + int64(n) {
		written, end := f.isWritten(at), at
		for end < limit && f.isWritten(end) == written {
			end = min(end-end%unit+unit, limit)
		}
		part := b[n : end-off]
		if written {
			_, err = f.sparse.ReadAt(part, at)
		} else if err = f.m.Read(f.old, part, at); errors.Is(err, ErrNotMapped) {
			break
		}
		if err != nil {
			return n, err
		}
		n += len(part)
	}
	if n < len(b) {
		return n, io.EOF
	}
	return n, nil
}
