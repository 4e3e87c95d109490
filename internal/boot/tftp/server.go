// Package tftp serves boot files by TFTP (RFC 1350, 2347, 2348, 2349). There is no directory behind it and nothing can
// be written, so a name from the network can at worst be unknown.
//
// TFTP sends one block per round trip, which is slow but enough for a loader. Kernels are served by HTTP, unless the
// loader lacks that.
package tftp

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

// Bounds of a Server.
const (
	maxTransfers    = 1000            // at a time to nodes, and as many to other machines
	maxPerClient    = 8               // at a time; a ROM has one or two
	transferTimeout = 3 * time.Minute // and the time that a file takes at minRate
	minRate         = 32 << 10        // bytes per second
	maxReadErrors   = 100             // in a row
)

// A Transfer is the outcome of one request.
type Transfer struct {
	Client netip.AddrPort
	File   string // its known name, or the requested one if there is no such file
	Bytes  int64  // sent and acknowledged
	Err    error  // nil if the client acknowledged the last block
}

// ErrBusy is the outcome of a request that got no slot, or had to leave it to another one. Its client is not told, and asks again.
var ErrBusy = errors.New("too many transfers at a time")

// A Server answers read requests. Its zero value is not usable; New makes one.
//
// Anybody can send requests from made-up addresses, which never acknowledge a block. So when all slots are taken, the transfer that
// has waited longest for its first acknowledgement is dropped for the next request.
type Server struct {
	resolve Resolver
	isNode  func(netip.Addr) bool
	done    func(Transfer)

	mu            sync.Mutex
	nodes, others pool
	clients       map[netip.Addr][]*slot // the oldest first
}

// A pool holds the slots of one kind of clients.
type pool struct {
	taken   int
	waiting list.List // of *slot: those whose client has acknowledged nothing yet, the oldest first
}

// A slot is held by a transfer until it is released, or another request needs it.
type slot struct {
	client  netip.Addr
	pool    *pool
	waiting *list.Element // in pool.waiting; nil after the first acknowledgement
	drop    context.CancelCauseFunc
}

// A Resolver opens the file that a client requests. The error wraps fs.ErrNotExist if there is none.
type Resolver func(ctx context.Context, client netip.Addr, name string) (File, error)

// A File is what is sent for one request.
type File struct {
	Name    string // its known name
	Content io.ReadSeeker
	Done    func(Transfer) // is called when the transfer has ended; may be nil
}

// New returns a server of the files that resolve returns. isNode reports whether a node has an address. It calls done
// after each request, from many goroutines.
func New(resolve Resolver, isNode func(netip.Addr) bool, done func(Transfer)) *Server {
	return &Server{resolve: resolve, isNode: isNode, done: done, clients: map[netip.Addr][]*slot{}}
}

// Run serves conn, which has an address of this machine, until ctx ends, and closes it. It may be called for several addresses at
// once; the bounds hold for all of them together.
func (s *Server) Run(ctx context.Context, conn *net.UDPConn) error {
	var transfers sync.WaitGroup
	defer transfers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	b := make([]byte, maxRequest)
	for failed := 0; ; {
		n, client, err := conn.ReadFromUDPAddrPort(b)
		if err != nil {
			failed++
			if ctx.Err() != nil {
				return nil
			}
			if errors.Is(err, net.ErrClosed) || failed > maxReadErrors {
				_ = conn.Close()
				return fmt.Errorf("tftp: receive: %w", err)
			}
			continue
		}
		failed = 0
		r, err := parseRequest(b[:n])
		if errors.Is(err, errWrite) {
			_, _ = conn.WriteToUDPAddrPort(errorPacket(err), client)
		}
		if err != nil {
			continue
		}
		t := Transfer{Client: netip.AddrPortFrom(client.Addr().Unmap(), client.Port()), File: r.file}
		ctx, drop := context.WithCancelCause(ctx)
		p := s.admit(t.Client.Addr(), drop)
		if p == nil {
			drop(nil)
			t.Err = ErrBusy
			s.done(t)
			continue
		}
		transfers.Go(func() {
			defer drop(nil)
			defer s.release(p)
			t.Err = s.serve(ctx, &t, r, conn.LocalAddr().(*net.UDPAddr).IP, p)
			s.done(t)
		})
	}
}

// serve sends the requested file from a port of its own at an address of this machine.
func (s *Server) serve(ctx context.Context, t *Transfer, r request, from net.IP, p *slot) (err error) {
	defer func() {
		if p := recover(); p != nil { // one request must not end the others
			err = fmt.Errorf("internal error: %v", p)
		}
	}()
	conn, err := net.DialUDP("udp", &net.UDPAddr{IP: from}, net.UDPAddrFromAddrPort(t.Client))
	if err != nil {
		return err
	}
	defer conn.Close()
	f, err := s.resolve(ctx, t.Client.Addr(), t.File)
	if err == nil {
		t.File = f.Name
		t.Bytes, err = send(ctx, conn, r, f.Content, func() { s.acknowledged(p) })
		if t.Err = err; f.Done != nil {
			f.Done(*t)
		}
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		_, _ = conn.Write(errorPacket(err))
	}
	return err
}

// admit returns a slot for a request of a client, or nil if there is none. drop is called with ErrBusy if another request needs it.
func (s *Server) admit(client netip.Addr, drop context.CancelCauseFunc) *slot {
	p := &slot{pool: &s.others, drop: drop}
	if s.isNode(client) {
		p.pool = &s.nodes
	} else if client.Is6() { // one machine can have any number of such addresses, so they count as one client
		client = netip.IPv6Unspecified()
	}
	p.client = client
	s.mu.Lock()
	defer s.mu.Unlock()
	own := s.clients[client]
	var oldest *slot
	if len(own) >= maxPerClient {
		i := slices.IndexFunc(own, func(p *slot) bool { return p.waiting != nil })
		if i < 0 {
			return nil
		}
		oldest = own[i]
	} else if p.pool.taken >= maxTransfers {
		first := p.pool.waiting.Front()
		if first == nil {
			return nil
		}
		oldest = first.Value.(*slot)
	}
	if oldest != nil {
		oldest.drop(ErrBusy)
		s.remove(oldest)
	}
	p.pool.taken++
	p.waiting = p.pool.waiting.PushBack(p)
	s.clients[client] = append(s.clients[client], p)
	return p
}

// acknowledged records that a client has answered: its address is not made up.
func (s *Server) acknowledged(p *slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p.waiting != nil {
		p.pool.waiting.Remove(p.waiting)
		p.waiting = nil
	}
}

func (s *Server) release(p *slot) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.remove(p)
}

// remove frees a slot, unless that was done before. The caller holds s.mu.
func (s *Server) remove(p *slot) {
	own := s.clients[p.client]
	i := slices.Index(own, p)
	if i < 0 {
		return
	}
	if own = slices.Delete(own, i, i+1); len(own) == 0 {
		delete(s.clients, p.client)
	} else {
		s.clients[p.client] = own
	}
	if p.waiting != nil {
		p.pool.waiting.Remove(p.waiting)
		p.waiting = nil
	}
	p.pool.taken--
}

// Files are the files that can be fetched, by name. They must not change while a Server uses them.
type Files map[string][]byte

// maxName bounds how much of a requested name is repeated in an error, in bytes.
const maxName = 128

// Resolve returns the file that a client requests, and its known name. The error wraps fs.ErrNotExist and is safe to print.
//
// Old firmware changes the names that it gets from DHCP. It adds slashes or a directory, writes backslashes or upper case, and
// reads past the end of option 67 (RFC 2132, 9.5): it adds the byte 0xff of the end option, or the options that follow, up to the
// next NUL. All of that is ignored.
func (f Files) Resolve(name string) (string, []byte, error) {
	for rest := name; ; {
		for known, data := range f {
			if len(rest) >= len(known) && strings.EqualFold(rest[:len(known)], known) && isGarbage(rest[len(known):]) {
				return known, data, nil
			}
		}
		i := strings.IndexAny(rest, `/\`)
		if i < 0 {
			return "", nil, fmt.Errorf("file %q: %w", name[:min(len(name), maxName)], fs.ErrNotExist)
		}
		rest = rest[i+1:]
	}
}

// isGarbage reports whether s, which follows a known name, is not part of a longer name: it is empty, or has bytes that no name has.
func isGarbage(s string) bool {
	return s == "" || strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
}
