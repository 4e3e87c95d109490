// Package seeder distributes blobs over BitTorrent: a Server on controllers uploads them, a Client on nodes downloads and seeds
// them. Its API hides the BitTorrent library.
//
// # Importing from another module
//
// The BitTorrent library imports a module for uTP that the module proxy does not serve, and one for WebRTC that adds
// megabytes. Samara uses neither and replaces both with stubs. Go ignores the replace directives of dependencies, so
// clone Samara, here to ../samara, and add these lines to your go.mod:
//
//	replace github.com/anacrolix/go-utp => ../samara/seeder/noutp
//	replace github.com/pion/webrtc/v4 => ../samara/seeder/nowebrtc
//
// Build with -tags=noboltdb,nosqlite to leave out the library's databases, which this package does not use.
package seeder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anacrolix/torrent"
	"github.com/anacrolix/torrent/bencode"
	"github.com/anacrolix/torrent/metainfo"
	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/fleet"
)

var (
	ErrClosed  = errors.New("swarm client is closed")
	ErrKnown   = errors.New("torrent is already added")
	ErrDropped = errors.New("torrent was dropped")
)

// A Config configures a Client.
type Config struct {
	// Listen is the address and TCP port for peers of its address family. Outgoing connections use this address too,
	// unless it is 0.0.0.0 or ::. Port 0 takes any free port, which Client.Addr returns.
	Listen netip.AddrPort
	// OtherFamily returns the address from which to connect to a peer that is not of the family of Listen. Such a peer
	// is skipped if the result is not of its family either, or if OtherFamily is nil. It must not block.
	OtherFamily func(peer netip.Addr) netip.Addr
	// Origins are the controllers' addresses. Progress counts their bytes apart. SetOrigins replaces them.
	Origins []netip.Addr
	// UploadLimit is in bytes per second, 0 for no limit. SetUploadLimit replaces it.
	UploadLimit int64
	// MaxPeers limits the connections of each torrent; 0 means 24.
	MaxPeers int
	// Allow reports whether an address belongs to the cluster. The client neither dials nor accepts others. Allow is
	// called for every connection, from several goroutines; nil allows all.
	Allow func(netip.Addr) bool
	// DialOnly opens no port. The client uploads only over connections that it dialed, or that a Server forwards.
	DialOnly bool
	// Files are served over HTTP on the same port, by their path, to machines that have no BitTorrent client yet. Allow, the upload limit and pauses
	// apply to them.
	Files map[string]*io.SectionReader
	// OpenFile, if set, returns a file that is not among Files and its size, or nil if there is none. It is served
	// like those, and closed once the peer has it or is gone. OpenFile must not block, but reading the file may.
	OpenFile func(path string) (io.ReadCloser, int64)
	// Logger may be nil.
	Logger *slog.Logger
}

// A Client downloads blobs from peers and seeds them. Its methods are safe for concurrent use.
type Client struct {
	logger        *slog.Logger
	machine       *machine
	listener      *listener                   // nil if DialOnly
	own           netip.Addr                  // of Config.Listen
	otherFamily   func(netip.Addr) netip.Addr // may be nil
	allow         func(netip.Addr) bool
	openFile      func(path string) (io.ReadCloser, int64)
	client        *torrent.Client
	library       *torrent.ClientConfig // of client; changed only in callbacks, under the library's lock
	scheduler     *uploadScheduler
	buffers       *sync.Pool     // for blockWriters
	uploading     sync.WaitGroup // of scheduler, and the uploaders of conns
	paused        atomic.Bool    // changed under mu
	closed        chan struct{}
	close         func()
	origins       atomic.Pointer[[]netip.Addr]
	maxPeers      int
	disconnecting sync.Mutex // held by disconnectAll

	mu        sync.Mutex // not held during calls into the library, which calls back under its own lock
	downloads map[Hash]*Download
	conns     map[uint64]*peerConn     // that have an uploader, by id
	lastConn  uint64                   // the highest id
	banned    map[netip.Addr]time.Time // by the time of the ban
}

// Open opens the port and returns a client without torrents. The caller must call Run or Close.
func Open(c Config) (*Client, error) { return realMachine(runtime.NumCPU()).open(c) }

func (m *machine) open(c Config) (*Client, error) {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if err := checkListen(c.Listen); err != nil {
		return nil, err
	}
	if c.MaxPeers <= 0 {
		c.MaxPeers = defaultMaxPeers
	}
	if c.Allow == nil {
		c.Allow = func(netip.Addr) bool { return true }
	}
	cl := &Client{
		logger:      c.Logger,
		machine:     m,
		own:         c.Listen.Addr(),
		otherFamily: c.OtherFamily,
		maxPeers:    c.MaxPeers,
		allow:       c.Allow,
		openFile:    c.openFile,
		scheduler:   newUploadScheduler(c.UploadLimit),
		buffers:     newBlockBuffers(),
		conns:       make(map[uint64]*peerConn),
		closed:      make(chan struct{}),
		downloads:   make(map[Hash]*Download),
		banned:      make(map[netip.Addr]time.Time),
	}
	cl.SetOrigins(c.Origins)
	var err error
	if !c.DialOnly {
		if cl.listener, err = listen(c.Listen, cl); err != nil {
			return nil, err
		}
	}
	cl.library = cl.torrentConfig()
	if cl.client, err = torrent.NewClient(cl.library); err != nil {
		return nil, errors.Join(fmt.Errorf("starting the swarm client: %w", err), cl.stopListening())
	}
	cl.client.AddDialer(dialer{cl})
	if cl.listener != nil {
		cl.client.AddListener(cl.listener)
	}
	scheduling, stopScheduler := context.WithCancel(context.Background())
	cl.uploading.Go(func() { cl.scheduler.run(scheduling) })
	cl.close = sync.OnceFunc(func() {
		close(cl.closed)
		for _, conn := range cl.allConns() {
			_ = conn.Close() // fails only if it is closed
		}
		stopScheduler()
		cl.uploading.Wait()
		for _, h := range cl.hashes() {
			_ = cl.Drop(h) // fails only if a concurrent Drop was faster
		}
		cl.client.Close() // its errors are those of the library's own storage, which is unused
		_ = cl.stopListening()
	})
	return cl, nil
}

func (c *Client) isClosed() bool {
	select {
	case <-c.closed:
		return true
	default:
		return false
	}
}

func (c *Client) stopListening() error {
	if c.listener == nil {
		return nil
	}
	return c.listener.Close()
}

// Run serves peers until ctx ends, then closes the client and returns nil.
func (c *Client) Run(ctx context.Context) error {
	select {
	case <-ctx.Done():
		c.Close()
		return nil
	case <-c.closed:
		return ErrClosed
	}
}

// Close drops all torrents, closes all connections and frees the port. It may be called again.
func (c *Client) Close() { c.close() }

// Addr returns the listen address, or the zero value of a DialOnly client.
func (c *Client) Addr() netip.AddrPort {
	if c.listener == nil {
		return netip.AddrPort{}
	}
	a, _ := netip.ParseAddrPort(c.listener.Addr().String()) // a TCP listener's address always parses
	return a
}

// SetUploadLimit changes the upload limit of all torrents together, in bytes per second; 0 means none.
func (c *Client) SetUploadLimit(bytesPerSecond int64) { c.scheduler.setLimit(bytesPerSecond) }

// SetPaused stops or resumes uploads. Downloads continue, and peers are choked so that they ask others.
func (c *Client) SetPaused(paused bool) {
	c.mu.Lock()
	c.paused.Store(paused)
	var added []*Download
	for _, d := range c.downloads {
		if d.torrent != nil {
			added = append(added, d)
		}
	}
	c.mu.Unlock()
	for _, d := range added {
		d.pause(paused)
	}
	if !paused {
		return
	}
	// A choked peer keeps waiting for its pending requests, so those peers are disconnected.
	// Later requests are rejected.
	for _, conn := range c.allConns() {
		if last := conn.lastRequest.Load(); last != nil && time.Since(*last) < requestTimeout {
			_ = conn.Close() // fails only if it is closed
		}
	}
}

// requestTimeout is how long a peer may wait for a block that it requested.
const requestTimeout = time.Minute

// pause chokes or unchokes the peers.
func (d *Download) pause(paused bool) {
	if paused {
		d.torrent.DisallowDataUpload()
	} else {
		d.torrent.AllowDataUpload()
	}
}

// SetOrigins replaces the origins' addresses. Bytes that were already counted stay as they are.
func (c *Client) SetOrigins(addrs []netip.Addr) {
	own := slices.Clone(addrs)
	c.origins.Store(&own)
}

func (c *Client) isOrigin(a netip.Addr) bool { return slices.Contains(*c.origins.Load(), a) }

// disconnectAll closes all connections of a torrent.
func (c *Client) disconnectAll(t *torrent.Torrent) {
	c.disconnecting.Lock()
	defer c.disconnecting.Unlock()
	t.SetMaxEstablishedConns(0)
	t.SetMaxEstablishedConns(c.maxPeers)
}

// Fetch downloads the blob that info describes to the start of file, and seeds verified pieces. The file must stay open
// until Drop or Close returns; verified bytes are never written again. Download.AddPeers supplies the peers. The error
// is ErrInfo, also if info describes another blob, ErrKnown or ErrClosed.
//
// Pieces are verified by their SHA-1 only, so the caller must verify the blob's SHA-256.
func (c *Client) Fetch(info []byte, blob fleet.Blob, file File) (*Download, error) {
	return c.FetchWith(info, blob, file, FetchOptions{})
}

// FetchOptions make a download faster. The zero value is valid.
type FetchOptions struct {
	// Sums is the list of piece sums that a controller sent over TLS (fleet.AgentSumsPath). Every piece is verified
	// against it, at the strength of SHA-256, and the caller need not hash the blob again.
	Sums []byte
	// LinkSpeed is that of the network interface in bytes per second, or the upload limit of peers if that is lower;
	// 0 if unknown. It decides the length of requests.
	LinkSpeed int64
	// MaxRequest is the longest request that all controllers and nodes serve, in bytes. 0 means 128 KiB, which every
	// release does.
	MaxRequest int64
	// DoubtSums is for a client that lives long, since its bans last. A piece that differs from Sums although it has
	// the torrent's SHA-1 then ends the download with ErrSums. Otherwise its sender is banned as a forger.
	DoubtSums bool
}

// FetchWith is Fetch with options. The error is also ErrInfo if the sums are those of another blob.
func (c *Client) FetchWith(info []byte, blob fleet.Blob, file File, o FetchOptions) (*Download, error) {
	return c.fetch(info, blob, file, o, func(*Download) error { return nil })
}

// fetch is FetchWith. It calls prepare before the library knows the download.
func (c *Client) fetch(info []byte, blob fleet.Blob, file File, o FetchOptions,
	prepare func(*Download) error,
) (*Download, error) {
	i, err := parseInfoOf(info, blob)
	if err != nil {
		return nil, fmt.Errorf("downloading: %w", err)
	}
	verify, err := c.machine.newVerifier(i, o.Sums)
	if err != nil {
		return nil, fmt.Errorf("downloading blob %s: %w", i.Digest.Short(), err)
	}
	d := newDownload(c, i, InfoHash(info), file)
	d.verify, d.blockLength = verify, o.blockLength(i.PieceLength)
	d.doubtSums = o.DoubtSums
	d.data.mapForWriting(i.Size)
	if err = prepare(d); err == nil {
		err = c.add(info, d)
	}
	if err != nil {
		d.data.unmap()
		return nil, fmt.Errorf("downloading blob %s: %w", i.Digest.Short(), err)
	}
	return d, nil
}

// add registers a download before it adds the torrent to the library, which calls back at once.
func (c *Client) add(info []byte, d *Download) error {
	h := d.hash
	c.mu.Lock()
	if c.isClosed() {
		c.mu.Unlock()
		return ErrClosed
	}
	if c.downloads[h] != nil {
		c.mu.Unlock()
		return ErrKnown
	}
	c.downloads[h] = d
	c.mu.Unlock()

	t, _, err := c.client.AddTorrentSpec(&torrent.TorrentSpec{AddTorrentOpts: torrent.AddTorrentOpts{
		InfoHash:  metainfo.Hash(h),
		InfoBytes: bencode.Bytes(info),
		Storage:   d,
		ChunkSize: peerproto.Integer(d.blockLength),
	}})
	if err == nil {
		t.SetOnWriteChunkError(func(error) { // by default the download would also end for a block that broke off
			if d.failureReason() != nil {
				t.DisallowDataDownload()
			}
		})
	}
	c.mu.Lock()
	paused := c.paused.Load()
	if c.isClosed() { // a concurrent Close did not see the torrent
		err = errors.Join(err, ErrClosed)
	}
	if err != nil {
		delete(c.downloads, h)
	} else {
		d.start(t)
	}
	c.mu.Unlock()
	if err != nil {
		t.Drop() // a second Drop has no effect
		return err
	}
	if paused { // the library ignores AddTorrentOpts.DisallowDataUpload
		d.pause(true)
	}
	return nil
}

// Drop removes a torrent. Its file is no longer used afterwards. The error is ErrDropped if there is no such torrent.
func (c *Client) Drop(h Hash) error {
	c.mu.Lock()
	d := c.downloads[h]
	if d == nil || d.torrent == nil {
		c.mu.Unlock()
		return fmt.Errorf("dropping torrent %s: %w", h, ErrDropped)
	}
	delete(c.downloads, h)
	c.mu.Unlock()
	d.fail(ErrDropped)
	d.data.unmap()
	d.running.Wait()
	d.torrent.Drop()
	return nil
}

// torrent returns the library's torrent, or nil.
func (c *Client) torrent(h Hash) *torrent.Torrent {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d := c.downloads[h]; d != nil {
		return d.torrent
	}
	return nil
}

// download returns the download of a torrent, or nil.
func (c *Client) download(h Hash) *Download {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.downloads[h]
}

func (c *Client) allConns() []*peerConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.conns))
}

func (c *Client) allDownloads() []*Download {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.downloads))
}

// ignores reports whether an address is banned, or a download ignores it after it stalled.
func (c *Client) ignores(addr netip.Addr) bool {
	now := time.Now()
	return c.isBanned(addr) ||
		slices.ContainsFunc(c.allDownloads(), func(d *Download) bool { return d.ignores(addr, now) })
}

func (c *Client) hashes() []Hash {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.downloads))
}
