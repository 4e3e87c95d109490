package seeder

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/anacrolix/torrent"
)

const handshakeTimeout = 3 * time.Second

// defaultServerPeers is enough for all nodes of a cluster that boots at once, since complete peers are disconnected.
const defaultServerPeers = 512

// A ServerConfig configures a Server. Its functions are called for every connection and must not block.
type ServerConfig struct {
	// Listen is the address and TCP port for peers. Port 0 takes any free port, which Server.Addr returns.
	Listen netip.AddrPort
	// Allow reports whether an address may download; nil allows all.
	Allow func(netip.Addr) bool
	// Rack returns the rack of an address; nil means that all are in one.
	Rack func(netip.Addr) string
	// Domain returns the part of the network of an address; nil means that all are in one. Peers of two domains cannot
	// reach each other, so each domain gets every piece.
	Domain func(netip.Addr) string
	// Copies reports whether an address is another controller, whose bytes count as copied; nil means none is.
	IsController func(netip.Addr) bool
	// IsThrottled reports whether an address uploads very little once it is complete; nil means none does. The server
	// then sends pieces again that only such peers have.
	IsThrottled func(netip.Addr) bool
	// UploadLimit is in bytes per second, 0 for no limit. SetUploadLimit replaces it.
	UploadLimit int64
	// MaxPeers limits the connections for each blob; 0 means 512.
	MaxPeers int
	// Logger may be nil.
	Logger *slog.Logger
}

// A Server uploads blobs to BitTorrent peers, and downloads nothing. Package origin decides which peer gets which
// piece, so that every piece is uploaded about once. Its methods are safe for concurrent use.
type Server struct {
	logger           *slog.Logger
	machine          *machine
	listener         net.Listener
	rackOf           func(netip.Addr) string
	domain           func(netip.Addr) string
	copies           func(netip.Addr) bool
	isThrottled      func(netip.Addr) bool // may be nil
	maxPeers         int
	id               torrent.PeerID
	began            time.Time
	limiter          *connLimiter
	scheduler        *uploadScheduler
	buffers          *sync.Pool    // for blockWriters
	hashers          chan struct{} // for verifiedBlobs
	handshakeTimeout time.Duration
	starving         time.Duration // see origin.Config.Starvation

	forward *forwardListener // nil without ForwardTo

	closed chan struct{}
	once   sync.Once

	mu          sync.Mutex
	torrents    map[Hash]*originTorrent
	handshaking map[net.Conn]struct{} // connections without a complete handshake
	added       uint64                // number of torrents ever made
}

// OpenServer opens the port. The server answers once Run is called; the caller must call Run or Close.
func OpenServer(c ServerConfig) (*Server, error) {
	return realMachine(runtime.GOMAXPROCS(0)).openServer(c)
}

func (m *machine) openServer(c ServerConfig) (*Server, error) {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if err := checkListen(c.Listen); err != nil {
		return nil, err
	}
	if c.MaxPeers <= 0 {
		c.MaxPeers = defaultServerPeers
	}
	if c.Rack == nil {
		c.Rack = func(netip.Addr) string { return "" }
	}
	if c.Domain == nil {
		c.Domain = func(netip.Addr) string { return "" }
	}
	if c.IsController == nil {
		c.IsController = func(netip.Addr) bool { return false }
	}
	l, err := m.listen(c.Listen)
	if err != nil {
		return nil, err
	}
	s := &Server{logger: c.Logger, listener: l, rackOf: c.Rack, domain: c.Domain, copies: c.IsController, maxPeers: c.MaxPeers, began: time.Now(),
		scheduler: newUploadScheduler(c.UploadLimit), buffers: newBlockBuffers(), handshakeTimeout: handshakeTimeout, closed: make(chan struct{}), torrents: map[Hash]*originTorrent{}, handshaking: map[net.Conn]struct{}{}}
	s.machine, s.isThrottled = m, c.IsThrottled
	s.limiter = newConnLimiter(c.Allow, s.logger)
	_, _ = rand.Read(s.id[copy(s.id[:], serverID):]) // it never fails
	s.hashers = make(chan struct{}, m.hashers)
	return s, nil
}

// Run serves peers until ctx ends, then closes the server and returns nil. It returns ErrClosed after Close.
func (s *Server) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var running sync.WaitGroup
	running.Go(func() { s.scheduler.run(ctx) })
	running.Go(func() { s.accept(s.listener, &running) })
	var err error
	select {
	case <-ctx.Done():
	case <-s.closed:
		err = ErrClosed
	}
	s.Close()
	cancel()
	running.Wait()
	return err
}

// Listen opens a port at another address, of either family. run serves it until ctx ends and all its connections are
// closed.
func (s *Server) Listen(at netip.AddrPort) (run func(ctx context.Context) error, err error) {
	l, err := s.machine.listen(at)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		defer context.AfterFunc(ctx, func() { _ = l.Close() })()
		var running sync.WaitGroup
		s.accept(l, &running)
		running.Wait()
		return nil
	}, nil
}

// Close closes all connections and frees the port. Blobs are not read afterwards. It may be called again.
func (s *Server) Close() {
	s.once.Do(func() {
		close(s.closed)
		_ = s.listener.Close()
		s.mu.Lock()
		for c := range s.handshaking {
			_ = c.Close()
		}
		s.mu.Unlock()
	})
	for _, h := range s.hashes() {
		s.Withdraw(h)
	}
}

// Addr returns the listen address.
func (s *Server) Addr() netip.AddrPort {
	a, _ := netip.ParseAddrPort(s.listener.Addr().String()) // a TCP listener's address always parses
	return a
}

// SetUploadLimit changes the upload limit of all blobs together, in bytes per second; 0 means none. Blobs share it
// evenly, and so do the peers of each.
func (s *Server) SetUploadLimit(bytesPerSecond int64) { s.scheduler.setLimit(bytesPerSecond) }

// UploadLimit returns the upload limit in bytes per second; 0 means none.
func (s *Server) UploadLimit() int64 { return s.scheduler.limit() }

// Seed uploads the blob that info describes to peers until Withdraw or Close returns. Every piece is verified before
// its first byte is sent. A corrupt or unreadable piece is not seeded, which is logged once. If blob has a method
// File, it is sent from that file without a copy; if it has a method ReportCorrupt, that is called with the offset of a
// corrupt piece. The error is ErrInfo, ErrKnown or ErrClosed.
func (s *Server) Seed(info []byte, blob io.ReaderAt) error {
	i, err := ParseInfo(info)
	if err != nil {
		return fmt.Errorf("seeding: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	h := InfoHash(info)
	select {
	case <-s.closed:
		err = ErrClosed
	default:
		if s.torrents[h] != nil {
			err = ErrKnown
		}
	}
	if err != nil {
		return fmt.Errorf("seeding blob %s: %w", i.Digest.Short(), err)
	}
	s.added++
	o, err := newOriginTorrent(s, h, i, newVerifiedBlob(i, blob, s.hashers))
	if err != nil {
		return fmt.Errorf("seeding blob %s: %w", i.Digest.Short(), err)
	}
	s.torrents[h] = o
	return nil
}

// SetSums makes the server verify the pieces of a seeded blob against a list of piece sums (see FetchOptions.Sums) in
// place of their SHA-1. The error is ErrInfo if the sums are those of another blob, or ErrDropped.
func (s *Server) SetSums(h Hash, sums []byte) error {
	o := s.torrent(h)
	if o == nil {
		return fmt.Errorf("setting the sums of torrent %s: %w", h, ErrDropped)
	}
	verify, err := s.machine.newVerifier(o.info, sums)
	if err != nil {
		return fmt.Errorf("setting the sums of blob %s: %w", o.info.Digest.Short(), err)
	}
	o.blob.verifier.Store(&verify)
	return nil
}

// Withdraw disconnects all peers of a blob, which is not read afterwards. It returns the final statistics, and false if
// the blob was not seeded.
func (s *Server) Withdraw(h Hash) (OriginStats, bool) {
	parts := s.parts(h, func() { delete(s.torrents, h) })
	for _, o := range parts {
		o.close()
	}
	return sumStats(parts), parts != nil
}

// Reverify verifies every piece again before it is sent, because the blob was found damaged.
func (s *Server) Reverify(h Hash) {
	if o := s.torrent(h); o != nil {
		o.blob.reset()
	}
}

// Share makes this server number index, from 0, of several that seed a blob. Each uploads its own share of the pieces.
func (s *Server) Share(h Hash, index, of int) {
	s.ShareByDomain(h, func(string) (int, int) { return index, of })
}

// ShareByDomain is Share for servers that do not all serve the same domains. share is called for each domain in which
// the blob has had peers, and later for each new one. It must not block.
func (s *Server) ShareByDomain(h Hash, share func(domain string) (index, of int)) {
	for _, o := range s.parts(h, func() { s.torrents[h].shareIn = share }) {
		o.share(share(o.domain))
	}
}

// Stats returns the statistics of a blob, and false if it is not seeded.
func (s *Server) Stats(h Hash) (OriginStats, bool) {
	parts := s.parts(h, func() {})
	return sumStats(parts), parts != nil
}

func (s *Server) hashes() []Hash {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.torrents))
}

// parts returns the torrents of a blob in all domains, and calls change if there are any. The first one is that of Seed.
func (s *Server) parts(h Hash, change func()) []*originTorrent {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.torrents[h]
	if o == nil {
		return nil
	}
	change()
	return slices.AppendSeq([]*originTorrent{o}, maps.Values(o.byDomain))
}

// torrentFor returns the torrent of a blob in the domain of an address, or nil if the blob is not seeded.
func (s *Server) torrentFor(a netip.Addr, h Hash) *originTorrent {
	domain := s.domain(a)
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.torrents[h]
	if o == nil || domain == "" {
		return o
	}
	if o.byDomain[domain] == nil {
		part, err := newOriginTorrent(s, h, o.info, o.blob)
		if err != nil { // cannot fail, as the same arguments made o
			return o
		}
		part.domain = domain
		if o.shareIn != nil {
			part.share(o.shareIn(domain))
		}
		o.byDomain[domain] = part
	}
	return o.byDomain[domain]
}

func (s *Server) torrent(h Hash) *originTorrent {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.torrents[h]
}

// accept serves the connections of l until it is closed, each in a goroutine of running.
func (s *Server) accept(l net.Listener, running *sync.WaitGroup) {
	for {
		conn, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // for example too many open files
			s.logger.Warn("cannot accept swarm connections, retrying in 1 s", "err", err)
			select {
			case <-s.closed:
			case <-time.After(time.Second):
			}
			continue
		}
		tcp := conn.(socket)
		addr := tcp.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
		p := s.limiter.admit(addr, time.Now())
		if p == nil {
			_ = tcp.SetLinger(0) // no TIME_WAIT for refused connections
			_ = tcp.Close()
			continue
		}
		running.Go(func() { s.handleConn(tcp, addr, p) })
	}
}

// handleConn serves a connection until it is closed.
func (s *Server) handleConn(conn socket, addr netip.Addr, slot *connSlot) {
	hello, raw, ok := s.readHandshake(conn)
	hash := Hash(hello.Hash)
	o := s.torrentFor(addr, hash)
	established := ok && hello.PeerID != s.id && hello.SupportsFast() && hello.SupportsExtended() && slot.establish()
	if established && o == nil && s.forwardConn(hash, conn, raw, slot) {
		return // the client closes the connection, which releases the slot
	}
	defer slot.release()
	defer conn.Close()
	if !established || o == nil {
		return
	}
	l, err := newUploadConn(o, conn, addr, hello.PeerID)
	if err != nil || !o.addConn(l) {
		return
	}
	if err := o.serve(l); err != nil {
		s.logger.Debug("disconnected peer", "peer", addr, "err", err)
	}
}

// readHandshake reads the handshake of a connection, and returns its bytes too.
func (s *Server) readHandshake(conn socket) (hello handshake, raw []byte, ok bool) {
	s.mu.Lock()
	select {
	case <-s.closed:
		s.mu.Unlock()
		return hello, nil, false
	default:
	}
	s.handshaking[conn] = struct{}{}
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.handshaking, conn)
	}()
	if err := conn.SetDeadline(time.Now().Add(s.handshakeTimeout)); err != nil {
		return hello, nil, false
	}
	hello, raw, err := readHandshake(conn)
	if err != nil {
		return hello, nil, false
	}
	return hello, raw, conn.SetDeadline(time.Time{}) == nil
}

// A forwardListener passes connections from a Server to a Client, for torrents that the server does not seed and the
// client is downloading. So controllers that download the same blob exchange pieces over one port.
type forwardListener struct {
	client *Client
	addr   net.Addr
	conns  chan net.Conn
}

// ForwardTo forwards connections for torrents that this server does not seed to a client with DialOnly that downloads
// them. It may be called once, before Run.
func (s *Server) ForwardTo(to *Client) {
	s.forward = &forwardListener{client: to, addr: s.listener.Addr(), conns: make(chan net.Conn)}
	to.client.AddListener(s.forward)
}

// forwardConn passes on a connection whose handshake, hello, was read. It returns false if the client does not want it.
func (s *Server) forwardConn(hash Hash, conn socket, hello []byte, slot *connSlot) bool {
	p := s.forward
	if p == nil || p.client.torrent(hash) == nil || p.client.ignores(slot.addr) {
		return false
	}
	select {
	case p.conns <- newPeerConn(p.client, conn, hello, slot):
		return true
	case <-p.client.client.Closed():
	case <-s.closed:
	}
	return false
}

// Accept returns the next forwarded connection. It fails only once the client is closed, since the library calls it
// again at once.
func (p *forwardListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.client.client.Closed():
		return nil, net.ErrClosed
	}
}

// Addr returns the server's address.
func (p *forwardListener) Addr() net.Addr { return p.addr }
