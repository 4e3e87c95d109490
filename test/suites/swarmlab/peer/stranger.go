package peer

import (
	"context"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/seeder"
)

const (
	strangeCalls = time.Second     // between two connections to a peer
	strangeWait  = 3 * time.Second // for an answer on one connection
	strangeAsks  = 16              // requested pieces, without waiting for unchoke
	askedLength  = 16 << 10        // bytes
)

// A stranger is a machine outside the cluster that has the torrent, and follows the protocol.
type stranger struct {
	Config
	hash seeder.Hash
	info seeder.Info

	calls   atomic.Int64 // established connections
	heard   atomic.Int64 // received bytes
	callers atomic.Int64
}

// runStranger connects to all addresses in Others again and again, and counts received bytes and incoming connections.
func runStranger(ctx context.Context, c Config, events *eventWriter) error {
	raw, err := os.ReadFile(c.Torrent)
	if err != nil {
		return err
	}
	s := &stranger{Config: c, hash: seeder.InfoHash(raw)}
	if s.info, err = seeder.ParseInfo(raw); err != nil {
		return err
	}
	l, err := (&net.ListenConfig{}).Listen(ctx, "tcp4", netip.AddrPortFrom(c.Address, fleet.DefaultPorts.Swarm).String())
	if err != nil {
		return err
	}
	var active sync.WaitGroup
	defer active.Wait()
	defer l.Close()
	defer context.AfterFunc(ctx, func() { l.Close() })()
	if err := events.ready(ctx); err != nil {
		return err
	}
	active.Go(func() { s.countCallers(l) })
	for _, to := range c.Others {
		active.Go(func() { _ = every(ctx, strangeCalls, func() { s.try(ctx, to) }) })
	}
	tick := time.NewTicker(progressInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-tick.C:
			events.write(Event{Kind: Progress, Calls: s.calls.Load(), Callers: s.callers.Load(), Heard: s.heard.Load()})
		}
	}
}

// countCallers counts and closes incoming connections.
func (s *stranger) countCallers(l net.Listener) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		s.callers.Add(1)
		conn.Close()
	}
}

// try connects to a peer, requests data, and counts the received bytes.
func (s *stranger) try(ctx context.Context, to netip.AddrPort) {
	conn, err := dialFrom(ctx, s.Address, to)
	if err != nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	s.calls.Add(1)
	if conn.SetDeadline(time.Now().Add(strangeWait)) != nil {
		return
	}
	plea := append(handshake(s.hash, s.Address), peerproto.Message{Type: peerproto.Interested}.MustMarshalBinary()...)
	for piece := range min(strangeAsks, s.info.Pieces()) {
		plea = append(plea, peerproto.Message{Type: peerproto.Request, Index: peerproto.Integer(piece), Length: askedLength}.MustMarshalBinary()...)
	}
	_, _ = conn.Write(plea) // the peer may have sent something before it disconnected
	_, _ = io.Copy((*counter)(&s.heard), conn)
}
