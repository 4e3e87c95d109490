package seeder

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/anacrolix/torrent"
	peerproto "github.com/anacrolix/torrent/peer_protocol"
)

// Limits for one peer.
const (
	// maxConnsPerAddr limits the connections of one address to one torrent. A node needs one.
	maxConnsPerAddr = 4
	// maxMessages and messagesPerSecond limit the messages that carry no data, beside one for each piece.
	maxMessages, messagesPerSecond = 1000, 100
)

// The prefixes of peer ids (BEP 20): of clients, and of servers.
const (
	clientID = "-GT0003-"
	serverID = "-SM0100-"
)

// A peerState is what a download knows of a connected peer.
type peerState struct {
	addr         netip.AddrPort // its listen address once known, or the remote address
	connected    time.Time
	pending      int       // requests without an answer
	lastProgress time.Time // when it last sent a block, or got a request while none was pending
	blocksThen   int       // Download.blocks at that time
	choking      bool      // it sends nothing now
	messages     int       // that carried no data
	lastSent     time.Time // when it last sent a block, or connected
	rejected     int       // requests rejected since then while it did not choke; counted for nodes only
	accepted     int       // pending requests that it allows; 0 if unknown
	pace         pace      // of its blocks
}

// setCallbacks registers the library's callbacks. They run under the library's lock, and may call it only from another
// goroutine.
func (c *Client) setCallbacks(l *torrent.ClientConfig) {
	l.Callbacks.PeerConnAdded = []func(*torrent.PeerConn){c.peerConnected}
	l.Callbacks.ReadExtendedHandshake = c.extendedHandshake
	l.Callbacks.ReadMessage = c.messageRead
	l.Callbacks.SentRequest = []func(torrent.PeerRequestEvent){func(e torrent.PeerRequestEvent) { c.requestChanged(e, 1) }}
	l.Callbacks.DeletedRequest = []func(torrent.PeerRequestEvent){func(e torrent.PeerRequestEvent) { c.requestChanged(e, -1) }}
	l.Callbacks.PeerConnClosed = c.peerDisconnected
}

// downloadOf returns the download of a connection, or nil.
func (c *Client) downloadOf(p *torrent.Peer) *Download {
	t := p.Torrent()
	if t == nil {
		return nil
	}
	return c.download(Hash(t.InfoHash()))
}

// peerConnected disables extensions: with ut_holepunch a peer could make us dial any address, and metadata comes from
// controllers only.
func (c *Client) peerConnected(p *torrent.PeerConn) {
	p.LocalLtepProtocolMap = &torrent.LocalLtepProtocolMap{}
	if d := c.downloadOf(&p.Peer); d != nil && !d.addPeer(p, addrOf(&p.Peer)) {
		c.disconnect(p, "too many connections")
	}
}

func (c *Client) extendedHandshake(p *torrent.PeerConn, m *peerproto.ExtendedHandshakeMessage) {
	if d := c.downloadOf(&p.Peer); d != nil {
		d.applyHandshake(p, m)
	}
}

func (c *Client) messageRead(p *torrent.PeerConn, m *peerproto.Message) {
	if m.Type == peerproto.Piece {
		c.resizeTicket(p, m)
	}
	d := c.downloadOf(&p.Peer)
	if d == nil {
		return
	}
	if reason := d.countMessage(p, m); reason != "" {
		c.disconnect(p, reason)
	}
	c.library.StealRequestGrace = d.stealGrace()
}

// requestChanged counts a new request, or one that is no longer pending.
func (c *Client) requestChanged(e torrent.PeerRequestEvent, n int) {
	p, ok := e.Peer.TryAsPeerConn()
	if d := c.downloadOf(e.Peer); ok && d != nil {
		d.countRequests(p, int(e.Index), n)
	}
}

func (c *Client) peerDisconnected(p *torrent.PeerConn) {
	if d := c.downloadOf(&p.Peer); d != nil {
		d.removePeer(p)
	}
}

// disconnect closes a connection from a callback, where the library must not be called.
func (c *Client) disconnect(p *torrent.PeerConn, reason string) {
	c.logger.Debug("disconnected peer", "peer", addrOf(&p.Peer).Addr(), "reason", reason)
	go func() { _ = p.Close() }() // it always returns nil
}

// A peerAddr is the address of a peer as the library gets it. The library hashes every block that comes from an address
// which netip can parse, for bans that ban.go decides without that cost. So the port is written with a plus sign,
// which netip refuses, and which the library accepts where it needs the address.
type peerAddr struct{ netip.AddrPort }

func (a peerAddr) Network() string { return "tcp" }
func (a peerAddr) String() string  { return fmt.Sprintf("[%s]:+%d", a.Addr(), a.Port()) }

// parsePeerAddr is the inverse of peerAddr.String.
func parsePeerAddr(text string) (netip.AddrPort, error) {
	host, port, _ := strings.Cut(strings.TrimPrefix(text, "["), "]:+")
	return netip.ParseAddrPort(net.JoinHostPort(host, port))
}

func addrOf(p *torrent.Peer) netip.AddrPort {
	a, _ := p.RemoteAddr.(peerAddr)
	return a.AddrPort
}

// addPeer adds a connection. It reports whether its address has few enough.
func (d *Download) addPeer(p *torrent.PeerConn, addr netip.AddrPort) bool {
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	same := 0
	for _, c := range d.peers {
		if c.addr.Addr() == addr.Addr() {
			same++
		}
	}
	d.peers[p] = &peerState{addr: addr, connected: now, lastProgress: now, lastSent: now, choking: true}
	return same < maxConnsPerAddr
}

// isFull reports whether an incomplete download has as many peers as it may. It then refuses others. The library would
// make room by closing a dialed connection, and if that is a controller's, the controller sends its pieces again.
func (d *Download) isFull() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.missing > 0 && len(d.peers) >= d.client.maxPeers
}

// applyHandshake records the listen port of a peer, and how many requests it accepts. The connection may be closed
// already.
func (d *Download) applyHandshake(p *torrent.PeerConn, m *peerproto.ExtendedHandshakeMessage) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.peers[p]
	if c == nil {
		return
	}
	if m.Port > 0 && m.Port <= 65535 {
		c.addr = netip.AddrPortFrom(c.addr.Addr(), uint16(m.Port))
	}
	c.accepted = m.Reqq
}

// countMessage updates the state of a peer. It returns why the peer must be disconnected, or "".
func (d *Download) countMessage(p *torrent.PeerConn, m *peerproto.Message) string {
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.peers[p]
	if c == nil {
		return ""
	}
	if !m.Keepalive {
		switch m.Type {
		case peerproto.Piece:
			c.pace.add(now, 1)
			p.PeerMaxRequests = c.queueLimit()
			return ""
		case peerproto.Reject:
			if !c.choking && strings.HasPrefix(string(p.PeerID[:]), clientID) {
				c.rejected++
			}
			return ""
		case peerproto.Have:
			d.notePiece(int(m.Index))
		case peerproto.HaveAll:
			d.notePiece(len(d.have) - 1)
		case peerproto.Bitfield:
			for piece, has := range m.Bitfield {
				if has {
					d.notePiece(piece)
				}
			}
		case peerproto.Choke:
			c.choking = true
		case peerproto.Unchoke:
			c.choking = false
		case peerproto.AllowedFast, peerproto.Suggest:
			if int64(m.Index) >= int64(len(d.have)) { // the library would store any number
				return "piece index out of range"
			}
		}
	}
	if c.messages++; c.messages > maxMessages+len(d.have)+int(now.Sub(c.connected).Seconds()*messagesPerSecond) {
		return "too many messages"
	}
	return ""
}

// countBlock records that a whole block has arrived from a peer.
func (d *Download) countBlock(p *torrent.PeerConn, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.blocks++
	d.lastBlock = now
	if c := d.peers[p]; c != nil {
		d.measureLatency(c, now)
		c.lastProgress, c.blocksThen = now, d.blocks
		c.lastSent, c.rejected = now, 0
	}
}

// countRequests adds n pending requests for blocks of a piece, or removes them if n is negative.
func (d *Download) countRequests(p *torrent.PeerConn, piece, n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.requested[piece] += n
	if n > 0 {
		d.lastRequest[piece], d.lastAsked[piece] = time.Now(), p
	}
	c := d.peers[p]
	if c == nil {
		return
	}
	if c.pending == 0 {
		c.lastProgress, c.blocksThen = time.Now(), d.blocks
	}
	c.pending += n
}

func (d *Download) removePeer(p *torrent.PeerConn) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.peers, p)
}

func (d *Download) countBytes(from netip.Addr, n int64) {
	if d.client.isOrigin(from) {
		d.fromOrigin.Add(n)
	} else {
		d.fromPeers.Add(n)
	}
}

// enoughPeers is how many peers must be named before a download disconnects others. Swarms of 48 nodes were measured
// to need six to ten.
const enoughPeers = 8

// Prune disconnects peers that this node dialed and that are not in named, the latest answer of a controller. Complete
// peers and controllers stay. Nothing happens with fewer than enoughPeers named peers, or fewer than half that many of
// them connected. Nodes share their upload evenly among peers: when a cluster is switched on, the first nodes would
// otherwise keep 24 peers and the last ones 8, and the last one would finish much later than the median.
func (d *Download) Prune(named []netip.AddrPort) {
	keep := make(map[netip.AddrPort]bool, len(named))
	for _, p := range named {
		keep[netip.AddrPortFrom(p.Addr().Unmap(), p.Port())] = true
	}
	for _, p := range d.surplus(keep) {
		if p.PeerPieces().GetCardinality() < uint64(d.info.Pieces()) {
			_ = p.Close() // it always returns nil
		}
	}
}

// surplus returns the peers that Prune may disconnect.
func (d *Download) surplus(keep map[netip.AddrPort]bool) []*torrent.PeerConn {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.missing == 0 {
		return nil
	}
	kept := 0
	var surplus []*torrent.PeerConn
	for p, c := range d.peers {
		switch {
		case keep[c.addr]:
			kept++
		case p.Discovery == torrent.PeerSourceDirect && !d.client.isOrigin(c.addr.Addr()):
			surplus = append(surplus, p)
		}
	}
	if len(keep) < enoughPeers || kept < enoughPeers/2 {
		return nil
	}
	return surplus
}

// disconnectInterval is how often a complete download disconnects complete peers.
const disconnectInterval = 2 * time.Second

// disconnectComplete disconnects complete peers until no connection is left, so that idle nodes do not wake each other.
// The library only does so if the peer has sent "not interested", which its own client omits after the last piece.
func (d *Download) disconnectComplete() {
	tick := time.NewTicker(disconnectInterval)
	defer tick.Stop()
	for {
		d.mu.Lock()
		peers := slices.Collect(maps.Keys(d.peers))
		d.mu.Unlock()
		if len(peers) == 0 {
			return
		}
		for _, p := range peers {
			if p.PeerPieces().GetCardinality() == uint64(d.info.Pieces()) {
				_ = p.Close() // it always returns nil
			}
		}
		select {
		case <-tick.C:
		case <-d.failed:
			return
		}
	}
}
