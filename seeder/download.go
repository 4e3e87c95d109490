package seeder

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anacrolix/torrent"
)

// A File receives a blob, for example an *os.File on a tmpfs. Its methods are called concurrently.
type File interface {
	io.ReaderAt
	io.WriterAt
}

// A Flusher is a File on a disk, which may report a failed write only later.
type Flusher interface {
	// Flush returns when all that was written is durable, or why it is not.
	Flush() error
}

// MaxPeersPerCall limits the peers that one call of AddPeers uses.
const MaxPeersPerCall = 64

// Progress counts bytes of payload. FromOrigin, FromPeers and FromHTTPS also count bytes that are not verified yet,
// or that were corrupt.
type Progress struct {
	Have       int64     // verified
	Total      int64     // the blob's size
	Complete   bool      // Have equals Total
	FirstPiece time.Time // when the first piece was verified; zero before that
	FromOrigin int64     // received from controllers over BitTorrent
	FromPeers  int64     // received from other nodes
	FromHTTPS  int64     // written by Put
	FromFile   int64     // found intact by Resume
	FromBase   int64     // taken from Local.Base
	Uploaded   int64
	Peers      int // connected now
}

// A Download is a blob that is being downloaded, and seeded as far as it is verified. Its methods are safe for
// concurrent use.
type Download struct {
	client  *Client
	info    Info
	hash    Hash
	file    File
	data    *blobData // of file
	verify  pieceVerifier
	torrent *torrent.Torrent // nil until the library has added it; guarded by Client.mu until then
	queue   blobQueue        // of uploads, in Client.scheduler

	blockLength int64 // of requests
	fromFile    int64 // see Progress
	offset      int   // the first piece that Missing returns
	doubtSums   bool  // see FetchOptions

	fromOrigin, fromPeers, fromControl atomic.Int64
	fromBase, uploaded                 atomic.Int64
	complete                           chan struct{}  // closed when all pieces are verified
	failed                             chan struct{}  // closed once failure is set
	running                            sync.WaitGroup // of the goroutines that start has started
	wantMore                           chan struct{}  // signalled when wanted has grown

	mu          sync.Mutex
	have        []bool              // verified pieces
	requested   []int               // by piece: pending requests
	lastRequest []time.Time         // by piece: when a block of it was last requested
	lastAsked   []*torrent.PeerConn // by piece, until it is verified: the peer of that request
	wanted      int                 // number of leading pieces that the library is to download: see extendWanted
	missing     int                 // number of pieces that are not verified
	bytes       int64               // verified
	first       time.Time
	failure     error
	changed     chan struct{} // closed and replaced whenever a piece is verified

	peers     map[*torrent.PeerConn]*peerState
	blocks    int           // received from peers
	lastBlock time.Time     // when the latest of them arrived
	latency   time.Duration // from a request to its block, on average
	ignored   map[netip.Addr]ignoredPeer
	disputed  map[int]struct{}             // verified pieces that the library considers corrupt
	senders   map[int]map[int64]netip.Addr // of the blocks in the file, by piece that is not verified and by offset
	suspects  map[int][]suspect            // by piece that was corrupt

	// pieceLocks keep verified bytes unchanged. That of a piece is held for reading while a block is written, and for
	// writing from the start of the piece's verification until the result is recorded.
	pieceLocks []sync.RWMutex

	fileLock sync.RWMutex // held for reading while file is used
	closed   bool
}

func newDownload(c *Client, i Info, h Hash, file File) *Download {
	return &Download{
		client:      c,
		info:        i,
		hash:        h,
		file:        file,
		data:        newBlobData(file),
		pieceLocks:  make([]sync.RWMutex, i.Pieces()),
		complete:    make(chan struct{}),
		failed:      make(chan struct{}),
		have:        make([]bool, i.Pieces()),
		requested:   make([]int, i.Pieces()),
		lastRequest: make([]time.Time, i.Pieces()),
		lastAsked:   make([]*torrent.PeerConn, i.Pieces()),
		missing:     i.Pieces(),
		changed:     make(chan struct{}),
		offset:      rand.IntN(i.Pieces()),
		peers:       make(map[*torrent.PeerConn]*peerState),
		lastBlock:   time.Now(),
		ignored:     make(map[netip.Addr]ignoredPeer),
		disputed:    make(map[int]struct{}),
		senders:     make(map[int]map[int64]netip.Addr),
		suspects:    make(map[int][]suspect),
		wanted:      min(2*wantedAhead, i.Pieces()),
		wantMore:    make(chan struct{}, 1),
	}
}

// Hash returns the info hash of the torrent.
func (d *Download) Hash() Hash { return d.hash }

// AddPeers adds peers to download from. Call it again with every answer of a controller, since the library forgets
// peers that refused a connection. Connected peers are skipped. Peers that stalled are skipped for a while unless there
// are no others. Only the first MaxPeersPerCall are used. A complete download needs no peers.
func (d *Download) AddPeers(peers []netip.AddrPort) {
	select {
	case <-d.complete:
		return
	default:
	}
	connected := d.connectedTo()
	self := d.client.Addr()
	var add, last []torrent.PeerInfo
	for _, p := range peers[:min(len(peers), MaxPeersPerCall)] {
		p = netip.AddrPortFrom(p.Addr().Unmap(), p.Port())
		reachable := d.client.sourceFor(p.Addr()).IsValid() && p.Port() != 0
		if !reachable || p == self || connected[p] || !d.client.allow(p.Addr()) {
			continue
		}
		// The library bans an untrusted peer for one corrupt piece. A controller is trusted, since the network may have
		// damaged the piece, and a node without controllers cannot boot.
		trusted := d.client.isOrigin(p.Addr())
		info := torrent.PeerInfo{Addr: peerAddr{p}, Source: torrent.PeerSourceDirect, Trusted: trusted}
		if d.ignores(p.Addr(), time.Now()) {
			last = append(last, info)
		} else {
			add = append(add, info)
		}
	}
	if len(add) == 0 && len(connected) == 0 {
		d.ignoreNobody()
		add = last
	}
	if len(add) > 0 {
		d.torrent.AddPeers(add)
	}
}

// DisconnectAll closes all connections, so that the next AddPeers starts again. Use it when the download has stalled:
// the library may never ask a peer again on a connection on which a request was rejected.
func (d *Download) DisconnectAll() { d.client.disconnectAll(d.torrent) }

func (d *Download) connectedTo() map[netip.AddrPort]bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	to := make(map[netip.AddrPort]bool, len(d.peers))
	for _, c := range d.peers {
		to[c.addr] = true
	}
	return to
}

// Progress returns the current progress.
func (d *Download) Progress() Progress {
	d.mu.Lock()
	defer d.mu.Unlock()
	return Progress{
		Have:       d.bytes,
		Total:      d.info.Size,
		Complete:   d.missing == 0,
		FirstPiece: d.first,
		FromOrigin: d.fromOrigin.Load(),
		FromPeers:  d.fromPeers.Load(),
		FromHTTPS:  d.fromControl.Load(),
		FromFile:   d.fromFile,
		FromBase:   d.fromBase.Load(),
		Uploaded:   d.uploaded.Load(),
		Peers:      len(d.peers),
	}
}

// Wait returns nil when every piece is verified, the error of the file if that fails, ErrDropped after Drop
// or Close, or the error of ctx. It does not stop the download.
func (d *Download) Wait(ctx context.Context) error {
	var err error
	select {
	case <-d.complete:
	case <-d.failed:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.missing == 0 {
		return nil
	}
	if d.failure != nil {
		err = d.failure
	}
	return fmt.Errorf("downloading blob %s: %w", d.info.Digest.Short(), err)
}

func (d *Download) failureReason() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.failure
}

// fail makes Wait return err. Only the first call has an effect.
func (d *Download) fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.failure == nil {
		d.failure = err
		close(d.failed)
	}
}

// ErrPiece is the reason of errors of Put about the data it was given.
var ErrPiece = errors.New("bad piece")

// A Range is a part of a blob, in bytes.
type Range struct {
	Off, Len int64
}

// Missing returns the ranges of at most limit missing pieces, those without pending requests first. The order starts at
// a random piece, so that nodes which miss the same pieces fetch different ones and exchange them.
func (d *Download) Missing(limit int) []Range {
	d.mu.Lock()
	defer d.mu.Unlock()
	var missing []Range
	for _, asked := range []bool{false, true} {
		for i := range d.have {
			piece := (d.offset + i) % len(d.have)
			if len(missing) >= limit {
				return missing
			}
			if d.have[piece] || asked != (d.requested[piece] > 0) {
				continue
			}
			start, length := d.info.Bounds(piece)
			missing = append(missing, Range{Off: start, Len: length})
		}
	}
	return missing
}

// Put writes the piece at off, which was not downloaded from a peer. It verifies b first, and then announces the piece
// to peers. A piece that is already verified is not an error. The error is ErrPiece if b is not that piece, ErrDropped,
// or the error of the file.
func (d *Download) Put(off int64, b []byte) error {
	if err := d.writePiece(off, b); err != nil {
		return fmt.Errorf("writing %d bytes at %d of blob %s: %w", len(b), off, d.info.Digest.Short(), err)
	}
	return nil
}

func (d *Download) writePiece(off int64, b []byte) error {
	if off < 0 || off >= d.info.Size || off%d.info.PieceLength != 0 {
		return fmt.Errorf("%w: no piece starts there", ErrPiece)
	}
	piece := int(off / d.info.PieceLength)
	if _, length := d.info.Bounds(piece); int64(len(b)) != length {
		return fmt.Errorf("%w: piece %d has %d bytes", ErrPiece, piece, length)
	}
	if err := d.verify(piece, b); err != nil {
		return fmt.Errorf("%w: %w", ErrPiece, err)
	}
	fresh, err := d.storePiece(piece, b, &d.fromControl)
	if err != nil {
		return err
	}
	if fresh {
		d.torrent.Piece(piece).UpdateCompletion()
	}
	return nil
}

// storePiece writes a verified piece unless the file has it already, and adds its length to the bytes of its source.
func (d *Download) storePiece(piece int, b []byte, source *atomic.Int64) (fresh bool, err error) {
	d.fileLock.RLock()
	defer d.fileLock.RUnlock()
	if d.closed {
		return false, ErrDropped
	}
	d.pieceLocks[piece].Lock()
	defer d.pieceLocks[piece].Unlock()
	if d.verified(piece) {
		return false, nil
	}
	start, _ := d.info.Bounds(piece)
	if err := d.write(b, start); err != nil {
		return false, err
	}
	source.Add(int64(len(b))) // first, or Progress would count the piece as one from the swarm
	d.banSuspects(piece, b)
	d.markVerified(piece)
	return true, nil
}

// Reader returns a reader of the blob that works during the download: Read waits until the next byte is verified. It
// returns the error of Wait if the download fails, or that of ctx. Close ends a waiting Read. Read is not safe for
// concurrent use.
func (d *Download) Reader(ctx context.Context) io.ReadCloser {
	ctx, cancel := context.WithCancel(ctx)
	return &blobReader{download: d, ctx: ctx, cancel: cancel}
}

type blobReader struct {
	download *Download
	ctx      context.Context
	cancel   context.CancelFunc
	off      int64 // offset of the next byte
	verified int64 // end of the verified bytes, as last seen

	mu     sync.Mutex
	closed bool
}

func (s *blobReader) Read(b []byte) (int, error) {
	d := s.download
	if len(b) == 0 {
		return 0, nil
	}
	if s.off == d.info.Size {
		return 0, io.EOF
	}
	if err := s.waitVerified(); err != nil {
		return 0, fmt.Errorf("reading blob %s at %d: %w", d.info.Digest.Short(), s.off, err)
	}
	b = b[:min(int64(len(b)), s.verified-s.off)]
	if err := d.read(b, s.off); err != nil {
		return 0, fmt.Errorf("reading blob %s at %d: %w", d.info.Digest.Short(), s.off, err)
	}
	s.off += int64(len(b))
	return len(b), nil
}

// waitVerified returns once the byte at off is verified.
func (s *blobReader) waitVerified() error {
	d := s.download
	for {
		if err := s.ctx.Err(); err != nil {
			return s.closedReason()
		}
		if s.off < s.verified {
			return nil
		}
		var changed <-chan struct{}
		if s.verified, changed = d.verifiedFrom(s.off); s.off < s.verified {
			return nil
		}
		select {
		case <-changed:
		case <-d.failed:
			return d.failureReason()
		case <-s.ctx.Done():
		}
	}
}

func (s *blobReader) closedReason() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return io.ErrClosedPipe
	}
	return context.Cause(s.ctx)
}

// Close ends a waiting Read. It always returns nil.
func (s *blobReader) Close() error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	s.cancel()
	return nil
}

// verifiedFrom returns the end of the verified bytes that start at off, and a channel that is closed when another piece
// is verified.
func (d *Download) verifiedFrom(off int64) (end int64, changed <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	end = off
	for piece := int(off / d.info.PieceLength); piece < len(d.have) && d.have[piece]; piece++ {
		start, length := d.info.Bounds(piece)
		end = start + length
	}
	return end, d.changed
}
