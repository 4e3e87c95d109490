package peer

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	peerproto "github.com/anacrolix/torrent/peer_protocol"
)

// A Play is a kind of misbehaviour.
type Play string

// Rogues claim to have the complete image.
const (
	FlipBits      Play = "flips bits"         // in the blocks that it sends
	WrongLength   Play = "wrong lengths"      // its blocks are a byte too short
	Trickle       Play = "a byte a second"    // sends its blocks that slowly
	Withhold      Play = "withholds"          // answers no request
	FalseHaves    Play = "false haves"        // rejects every request
	Flood         Play = "floods"             // connects again and again
	Oversize      Play = "oversized messages" // starts a message of a gigabyte
	NameStrangers Play = "names strangers"    // names addresses outside the cluster by peer exchange (BEP 11)
)

const (
	floodEvery = 40 * time.Millisecond // between two connections to a peer, more than seeder allows
	floodOpen  = 64                    // open connections to a peer
	trickles   = time.Second           // between two bytes
)

// A play implements a Play.
type play struct {
	whole  bool // reports to controllers that it has everything, not half
	floods bool // sends nothing on its connections

	greet  func(p *part) error                                           // called after the handshake; may be nil
	answer func(ctx context.Context, p *part, m peerproto.Message) error // called for every request; may be nil
}

var plays = map[Play]play{
	FlipBits: {whole: true, answer: func(_ context.Context, p *part, m peerproto.Message) error {
		return p.sendBlock(m, func(b []byte) []byte {
			b[len(b)/2] ^= 1
			return b
		})
	}},
	WrongLength: {answer: func(_ context.Context, p *part, m peerproto.Message) error {
		return p.sendBlock(m, func(b []byte) []byte { return b[1:] })
	}},
	Trickle:  {whole: true, answer: trickle},
	Withhold: {},
	FalseHaves: {answer: func(_ context.Context, p *part, m peerproto.Message) error {
		return p.send(peerproto.Message{Type: peerproto.Reject, Index: m.Index, Begin: m.Begin, Length: m.Length})
	}},
	Flood: {floods: true},
	Oversize: {answer: func(_ context.Context, p *part, _ peerproto.Message) error {
		_, err := p.Write([]byte{0x40, 0, 0, 0, byte(peerproto.Extended)})
		return err
	}},
	NameStrangers: {greet: nameStrangers},
}

// A part is one connection of a rogue.
type part struct {
	*rogue
	*wire
}

// perform misbehaves on a connection until it is closed or ctx ends.
func (r *rogue) perform(ctx context.Context, conn net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p := &part{r, newWire(conn)}
	defer p.Close()
	defer context.AfterFunc(ctx, func() { p.Close() })()
	if p.handshake(r.hash, r.Address) != nil {
		return
	}
	for _, kind := range []peerproto.MessageType{peerproto.HaveAll, peerproto.Unchoke, peerproto.Interested} {
		if p.send(peerproto.Message{Type: kind}) != nil {
			return
		}
	}
	if r.play.greet != nil && r.play.greet(p) != nil {
		return
	}
	for {
		var m peerproto.Message
		if p.in.Decode(&m) != nil {
			return
		}
		if m.Type == peerproto.Request && !m.Keepalive && r.answer != nil && r.answer(ctx, p, m) != nil {
			return
		}
	}
}

// sendBlock answers a request with the data that spoil returns for the true data.
func (p *part) sendBlock(m peerproto.Message, spoil func([]byte) []byte) error {
	b, err := readBlock(m, p.blob, p.info)
	if err != nil {
		return err
	}
	return p.send(peerproto.Message{Type: peerproto.Piece, Index: m.Index, Begin: m.Begin, Piece: spoil(b)})
}

// trickle answers a request correctly, but would take hours.
func trickle(ctx context.Context, p *part, m peerproto.Message) error {
	b, err := readBlock(m, p.blob, p.info)
	if err != nil {
		return err
	}
	tick := time.NewTicker(trickles)
	defer tick.Stop()
	for _, one := range (peerproto.Message{Type: peerproto.Piece, Index: m.Index, Begin: m.Begin, Piece: b}).MustMarshalBinary() {
		if _, err := p.Write([]byte{one}); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// nameStrangers sends the addresses in Others by peer exchange.
func nameStrangers(p *part) error {
	if err := p.send(peerproto.Message{Type: peerproto.Extended, ExtendedPayload: []byte("d1:md6:ut_pexi1eee")}); err != nil {
		return err
	}
	var added []byte
	for _, s := range p.Others {
		ip := s.Addr().As4()
		added = append(append(added, ip[:]...), byte(s.Port()>>8), byte(s.Port()))
	}
	return p.send(peerproto.Message{Type: peerproto.Extended, ExtendedID: 1,
		ExtendedPayload: fmt.Appendf(nil, "d5:added%d:%s7:added.f%d:%se", len(added), added, len(p.Others), make([]byte, len(p.Others)))})
}

// flood opens connections to a peer until ctx ends.
func (r *rogue) flood(ctx context.Context, to netip.AddrPort) {
	var open []net.Conn
	defer func() {
		for _, c := range open {
			c.Close()
		}
	}()
	_ = every(ctx, floodEvery, func() {
		c, err := dialFrom(ctx, r.Address, to)
		if err != nil {
			return
		}
		if open = append(open, c); len(open) > floodOpen {
			open[0].Close()
			open = slices.Delete(open, 0, 1)
		}
	})
}
