package seeder

import (
	"errors"
	"fmt"
	"io"
	"math/bits"
	"os"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// writeTimeout limits the write of one block. A slower peer would block the pieces that it was assigned.
const writeTimeout = 10 * time.Second

// A blockWriter writes blocks of a blob to a connection.
type blockWriter struct {
	conn    socket
	raw     syscall.RawConn
	buffers *sync.Pool // *[]byte with room for a header and longBlock bytes
	timeout time.Duration
	pace    pace // of bytes
	unsent  int  // the socket's TCP_NOTSENT_LOWAT
}

func newBlockWriter(conn socket, buffers *sync.Pool) (*blockWriter, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	return &blockWriter{conn: conn, raw: raw, buffers: buffers, timeout: writeTimeout, unsent: maxUnsent}, nil
}

// newBlockBuffers returns the buffers of blockWriters.
func newBlockBuffers() *sync.Pool {
	return &sync.Pool{New: func() any {
		b := make([]byte, pieceHeader+longBlock)
		return &b
	}}
}

func (o *blockWriter) write(b []byte) error {
	if err := o.conn.SetWriteDeadline(time.Now().Add(o.timeout)); err != nil {
		return err
	}
	_, err := o.conn.Write(b)
	return err
}

// errUnreadable marks errors of the blob, as opposed to those of the connection.
var errUnreadable = errors.New("reading the blob")

// writeBlock writes head, at most pieceHeader bytes, and then length bytes of the blob from off. It uses sendfile if
// the blob is a file, and copies the rest if that fails. The error is errUnreadable if the blob cannot be read.
func (o *blockWriter) writeBlock(head []byte, blob *blobData, off int64, length int) error {
	o.adaptUnsent(time.Now(), length)
	if blob.file == nil {
		return o.copyBlock(head, blob, off, length)
	}
	written, err := o.sendfile(head, blob.file, off, length)
	if err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	sent := max(0, written-len(head))
	return o.copyBlock(head[min(written, len(head)):], blob, off+int64(sent), length-sent)
}

// adaptUnsent counts a block, and lets the socket hold what it sends in about 5 ms. On a fast link maxUnsent would wake
// the writer several times for each block, and leave the link idle meanwhile.
func (o *blockWriter) adaptUnsent(now time.Time, length int) {
	o.pace.add(now, length)
	unsent := max(maxUnsent, 1<<bits.Len(uint(o.pace.recent()/16))) // a power of two, which changes rarely
	if unsent == o.unsent {
		return
	}
	o.unsent = unsent
	_ = o.raw.Control(func(fd uintptr) { // after an error the write fails too
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, unsent)
	})
}

// copyBlock writes head and a part of a blob through a buffer.
func (o *blockWriter) copyBlock(head []byte, blob io.ReaderAt, off int64, length int) error {
	buf := o.buffers.Get().(*[]byte)
	defer o.buffers.Put(buf)
	for length > 0 {
		n := min(length, longBlock)
		part := (*buf)[:len(head)+n]
		if err := readFull(blob, part[copy(part, head):], off); err != nil {
			return fmt.Errorf("%w: %w", errUnreadable, err)
		}
		if err := o.write(part); err != nil {
			return err
		}
		head, off, length = nil, off+int64(n), length-n
	}
	return nil
}

// sendfile writes head and a part of a file, and returns how many bytes of both were written.
func (o *blockWriter) sendfile(head []byte, f *os.File, off int64, length int) (written int, err error) {
	if err := o.conn.SetWriteDeadline(time.Now().Add(o.timeout)); err != nil {
		return 0, err
	}
	file, err := f.SyscallConn()
	if err != nil {
		return 0, err
	}
	var sending, waiting error
	// f cannot be closed while Control runs.
	err = file.Control(func(from uintptr) {
		waiting = o.raw.Write(func(to uintptr) bool {
			for written < len(head)+length {
				var n int
				if rest := written - len(head); rest < 0 {
					n, sending = unix.SendmsgN(int(to), head[written:], nil, nil, unix.MSG_MORE|unix.MSG_NOSIGNAL)
				} else {
					at := off + int64(rest)
					n, sending = unix.Sendfile(int(to), int(from), &at, length-rest)
				}
				switch {
				case errors.Is(sending, unix.EAGAIN):
					return false
				case errors.Is(sending, unix.EINTR):
				case sending != nil:
					return true
				case n == 0:
					sending = io.ErrUnexpectedEOF // the file is shorter than expected
					return true
				default:
					written += n
				}
			}
			sending = nil
			return true
		})
	})
	if written == len(head)+length {
		return written, nil
	}
	return written, errors.Join(err, waiting, sending)
}
