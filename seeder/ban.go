package seeder

// This file finds and bans the peers that sent corrupt data. The library bans a peer that alone sent a corrupt piece.
// If several did, the blocks of that piece are compared with the right ones once these have arrived. Pieces that are
// intact at once cost nothing.

import (
	"cmp"
	"crypto/sha256"
	"net/netip"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A suspect is a peer that sent a block of a corrupt piece.
type suspect struct {
	addr  netip.Addr
	begin int64             // of the block
	sum   [sha256.Size]byte // of what it sent
}

// noteSender records who sent the block that is in the file at begin of a piece.
func (d *Download) noteSender(piece int, begin int64, addr netip.Addr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.have[piece] {
		return
	}
	if d.senders[piece] == nil {
		d.senders[piece] = make(map[int64]netip.Addr)
	}
	d.senders[piece][begin] = addr
}

// blockSum returns the sum of the block at begin of a piece's data.
func (d *Download) blockSum(data []byte, begin int64) [sha256.Size]byte {
	return sha256.Sum256(data[begin:min(begin+d.blockLength, int64(len(data)))])
}

// noteSuspects records the senders of a corrupt piece. The caller holds the piece's lock for writing.
func (d *Download) noteSuspects(piece int, corrupt []byte) {
	d.mu.Lock()
	senders, suspects := d.senders[piece], d.suspects[piece]
	delete(d.senders, piece)
	d.mu.Unlock()
	for begin, addr := range senders {
		if s := (suspect{addr, begin, d.blockSum(corrupt, begin)}); !slices.Contains(suspects, s) {
			suspects = append(suspects, s)
		}
	}
	if len(suspects) > 0 {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.suspects[piece] = suspects
	}
}

// banSuspects bans the peers whose blocks differ from an intact piece. The caller holds the piece's lock for writing.
func (d *Download) banSuspects(piece int, intact []byte) {
	d.mu.Lock()
	suspects := d.suspects[piece]
	delete(d.suspects, piece)
	d.mu.Unlock()
	for _, s := range suspects {
		if s.sum != d.blockSum(intact, s.begin) && !d.client.isOrigin(s.addr) { // see AddPeers
			d.client.ban(s.addr)
		}
	}
}

// ban disconnects a peer, and refuses its connections until the client is closed.
func (c *Client) ban(addr netip.Addr) {
	c.mu.Lock()
	_, known := c.banned[addr]
	if !known {
		c.banned[addr] = time.Now()
	}
	c.mu.Unlock()
	if known {
		return
	}
	c.logger.Warn("banned a peer that sent corrupt data", "peer", addr)
	for _, conn := range c.allConns() {
		if conn.addr.Addr() == addr {
			// Close waits for a read in progress, and that read may be waiting for a lock that the caller holds.
			go func() { _ = conn.Close() }() // fails only if it is closed
		}
	}
}

func (c *Client) isBanned(addr netip.Addr) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, banned := c.banned[addr]
	return banned
}

// noteBans adopts the bans of the library.
func (c *Client) noteBans() {
	for _, text := range c.client.BadPeerIPs() {
		if a, err := netip.ParseAddr(text); err == nil {
			c.ban(a.Unmap())
		}
	}
}

// banReported is how long BannedPeers reports a ban. The ban itself lasts until the client is closed.
const banReported = time.Hour

// BannedPeers returns the peers that were banned within the last hour because they sent corrupt data, the latest
// first, at most fleet.MaxBannedPeers.
func (c *Client) BannedPeers() []netip.Addr {
	c.noteBans()
	c.mu.Lock()
	defer c.mu.Unlock()
	var peers []netip.Addr
	for a, at := range c.banned {
		if time.Since(at) < banReported {
			peers = append(peers, a)
		}
	}
	slices.SortFunc(peers, func(a, b netip.Addr) int { return cmp.Or(c.banned[b].Compare(c.banned[a]), a.Compare(b)) })
	return peers[:min(len(peers), fleet.MaxBannedPeers)]
}
