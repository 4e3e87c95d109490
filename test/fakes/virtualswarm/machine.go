package virtualswarm

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/seeder"
	"github.com/samara-hpc/samara/test/fakes/virtualnet"
)

// A Seeder opens clients and servers on virtual machines. Only the tests of package seeder can provide one.
type Seeder struct {
	Open       func(seeder.Config, *Machine) (*seeder.Client, error)
	OpenServer func(seeder.ServerConfig, *Machine) (*seeder.Server, error)
}

// The first byte of a block stands for all of its data. Bytes that the network has not carried are 0.
const (
	intact  = 1
	corrupt = 2
)

// A Machine is a node or a controller as package seeder uses it.
type Machine struct {
	*virtualnet.Host
	running    context.Context // ends when the machine's programs do
	stop       context.CancelFunc
	cores      int
	verifyCost float64 // CPU-seconds per GB
	sends      byte    // the first byte of its blocks
}

// Cores returns the number of the machine's cores.
func (m *Machine) Cores() int { return max(1, m.cores) }

// WriteBlock sends a block of a length over one of the machine's connections.
func (m *Machine) WriteBlock(conn net.Conn, head []byte, length, unsentLimit int) error {
	return conn.(*virtualnet.Conn).WriteBlock(append(head, m.sends), length-1, unsentLimit)
}

// Hash takes as long as the hash of so many bytes. It ends early when the machine stops: virtual time stands still
// while a client that closes waits for the mutex that its hasher holds.
func (m *Machine) Hash(length int64) {
	_ = retry.Sleep(m.running, time.Duration(float64(length)*m.verifyCost))
}

// Verify returns an error if a piece, as a file has read it, has a corrupt block.
func (m *Machine) Verify(piece int, data []byte) error {
	for at := 0; at < len(data); at += shortestBlock {
		if data[at] == corrupt {
			return fmt.Errorf("piece %d: %w", piece, piecesum.ErrMismatch)
		}
	}
	return nil
}

// shortestBlock is the shortest request of a node in bytes. Every block begins at a multiple of it.
const shortestBlock = 64 << 10

// A file is an image without its bytes. It remembers which blocks are corrupt. The zero value is intact.
type file struct {
	mu      sync.Mutex
	corrupt map[int64]bool // by the offset of a block
}

// WriteAt stores a block, or the rest of one, which begins with a 0.
func (f *file) WriteAt(b []byte, off int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case len(b) == 0:
	case b[0] == corrupt && f.corrupt == nil:
		f.corrupt = map[int64]bool{off: true}
	case b[0] == corrupt:
		f.corrupt[off] = true
	case b[0] == intact:
		for at := off; at < off+int64(len(b)); at += shortestBlock { // the fallback writes whole pieces
			delete(f.corrupt, at)
		}
	}
	return len(b), nil
}

// ReadAt reads a piece. It writes only the bytes at which corrupt blocks begin, or began in an earlier use of b.
func (f *file) ReadAt(b []byte, off int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for at := 0; at < len(b); at += shortestBlock {
		if f.corrupt[off+int64(at)] {
			b[at] = corrupt
		} else if b[at] != 0 {
			b[at] = 0
		}
	}
	return len(b), nil
}
