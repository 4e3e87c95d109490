package delta

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
)

// unit is the granularity at which a File tells written bytes from others. Every piece consists of whole units.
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

// WriteAt implements io.WriterAt. From then on, the old blob supplies nothing of the units that b touches. The caller
// writes the rest of them too, as a download does for a piece.
func (f *File) WriteAt(b []byte, off int64) (int, error) {
	if off < 0 || off+int64(len(b)) > f.m.New.Size {
		return 0, fmt.Errorf("write beyond an image of %d bytes", f.m.New.Size)
	}
	n, err := f.sparse.WriteAt(b, off)
	for i := off / unit; n > 0 && i*unit < off+int64(n); i++ {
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
