package nameserver

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	batchSize    = 32      // datagrams of one system call
	maxQuery     = 1500    // bytes of a datagram that are read
	socketBuffer = 4 << 20 // bytes, for when all nodes ask at once; the kernel may grant less

	idleTimeout = 10 * time.Second       // of a TCP connection (RFC 7766, 6.2.3)
	errorPause  = 100 * time.Millisecond // after a socket has failed, such as for lack of file descriptors
)

// A port is the two sockets of one address.
type port struct {
	udp *net.UDPConn
	tcp *net.TCPListener
}

func openPort(config net.ListenConfig, at netip.AddrPort) (port, error) {
	udp, err := config.ListenPacket(context.Background(), "udp", at.String())
	if err != nil {
		return port{}, err
	}
	tcp, err := config.Listen(context.Background(), "tcp", at.String())
	if err != nil {
		return port{}, errors.Join(err, udp.Close())
	}
	return port{udp.(*net.UDPConn), tcp.(*net.TCPListener)}, nil
}

func (p port) close() error { return errors.Join(p.udp.Close(), p.tcp.Close()) }

// CheckPort returns why a server could not listen at an address. This machine need not have the address yet.
func CheckPort(at netip.AddrPort) error {
	p, err := openPort(net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		set := func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_FREEBIND, 1) }
		if failed := c.Control(set); failed != nil {
			return failed
		}
		return err
	}}, at)
	if err != nil {
		return err
	}
	return p.close()
}

// serveUDP answers datagrams until conn is closed. It does not use the server of miekg/dns, which starts a goroutine
// and decodes a message for each query: most replies are copied from a cache here, and sent in batches.
func (s *Server) serveUDP(ctx context.Context, conn *net.UDPConn) {
	_, _ = conn.SetReadBuffer(socketBuffer), conn.SetWriteBuffer(socketBuffer) // the defaults work, too
	// The batches of package ipv4 work for sockets of both families.
	batches := ipv4.NewPacketConn(conn)
	in, out := make([]ipv4.Message, batchSize), make([]ipv4.Message, batchSize)
	for i := range in {
		in[i].Buffers, out[i].Buffers = [][]byte{make([]byte, maxQuery)}, make([][]byte, 1)
	}
	var cache replyCache
	for {
		count, err := batches.ReadBatch(in, 0)
		if err != nil {
			if errors.Is(err, net.ErrClosed) || retry.Sleep(ctx, errorPause) != nil {
				return
			}
			continue
		}
		replies := out[:0]
		for _, m := range in[:count] {
			from := m.Addr.(*net.UDPAddr).AddrPort()
			if reply := s.answerUDP(ctx, conn, &cache, from, m.Buffers[0][:m.N]); reply != nil {
				replies = replies[:len(replies)+1]
				replies[len(replies)-1].Buffers[0], replies[len(replies)-1].Addr = reply, m.Addr
			}
		}
		for len(replies) > 0 {
			sent, _ := batches.WriteBatch(replies, 0) // it stops at a client that cannot be reached
			replies = replies[max(sent, 1):]
		}
	}
}

// answerUDP returns the reply to a datagram, or nil. The reply may take the place of the packet in its buffer.
func (s *Server) answerUDP(
	ctx context.Context, conn *net.UDPConn, cache *replyCache, from netip.AddrPort, packet []byte,
) []byte {
	v, client := s.view.Load(), from.Addr().Unmap()
	if reply := cache.get(v, packet, v.forwarderOf(client) != nil); reply != nil {
		s.counters.local.Add(1)
		return reply
	}
	reply, final := s.answer(ctx, v, client, packet, false, func(reply []byte) {
		_, _ = conn.WriteToUDPAddrPort(reply, from) // the client asks again
	})
	if final {
		cache.put(reply)
	}
	return reply
}

// maxCached bounds a replyCache, to about 40 MB.
const maxCached = 1 << 17

// A replyCache has encoded replies from one view. It is for one goroutine. Its zero value is ready.
type replyCache struct {
	view    *view
	replies map[string][]byte
	key     []byte // of the last query; empty if its reply cannot be cached
}

// Bits in the third and the fourth byte of a message, and in the flags of EDNS.
const (
	flagsNoQuery   = 0xf8 // QR and the opcode
	flagTruncated  = 0x02
	flagRecursion  = 0x01
	flagNoChecking = 0x10
	flagDNSSEC     = 0x80
)

// get overwrites a query with its reply and returns that, or nil if it has none. inside is as in a request.
func (c *replyCache) get(v *view, query []byte, inside bool) []byte {
	if c.view != v || len(c.replies) >= maxCached {
		c.view, c.replies = v, map[string][]byte{}
	}
	var end int
	c.key, end = appendKey(c.key[:0], query, inside)
	cached := c.replies[string(c.key)]
	if cached == nil {
		return nil
	}
	copy(query[2:headerSize], cached[2:]) // the ID stays, and the question with its capitals
	return append(query[:end], cached[end:]...)
}

// put adds the reply to the query of the last get, if it suits clients with any size of buffer.
func (c *replyCache) put(reply []byte) {
	if len(c.key) > 0 && len(reply) >= headerSize && len(reply) <= dns.MinMsgSize && reply[2]&flagTruncated == 0 {
		c.replies[string(c.key)] = reply
	}
}

// appendKey appends all of a query that its reply depends on, and returns where its question ends. The key is empty
// unless the query is a plain one: one question without compression, and at most an OPT record of version 0.
func appendKey(key, query []byte, inside bool) (_ []byte, end int) {
	const counts, optSize = "\x00\x01\x00\x00\x00\x00\x00", 11
	if len(query) < headerSize || query[2]&flagsNoQuery != 0 || string(query[4:headerSize-1]) != counts {
		return key[:0], 0
	}
	for end = headerSize; end < len(query) && query[end] != 0; end += 1 + int(query[end]) {
		if query[end] > 63 {
			return key[:0], 0
		}
	}
	if end += 5; end > len(query) { // the root, type and class
		return key[:0], 0
	}
	for _, b := range query[headerSize : end-4] {
		if 'A' <= b && b <= 'Z' { // no length of a label is that large
			b += 'a' - 'A'
		}
		key = append(key, b)
	}
	key = append(key, query[end-4:end]...)
	flags, extra := query[2]&flagRecursion|query[3]&flagNoChecking, query[headerSize-1]
	switch opt := query[end:]; {
	case extra == 0 && len(opt) == 0:
	case extra == 1 && len(opt) >= optSize && string(opt[:3]) == "\x00\x00\x29" && opt[6] == 0 &&
		int(binary.BigEndian.Uint16(opt[9:])) == len(opt)-optSize:
		flags |= opt[7] & flagDNSSEC
	default:
		return key[:0], 0
	}
	if key = append(key, flags, extra); inside {
		key = append(key, 1)
	}
	return key, end
}

// serveTCP accepts connections until l is closed.
func (s *Server) serveTCP(ctx context.Context, l *net.TCPListener) {
	for {
		conn, err := l.AcceptTCP()
		if err != nil {
			if errors.Is(err, net.ErrClosed) || retry.Sleep(ctx, errorPause) != nil {
				return
			}
			continue
		}
		client, limit := conn.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap(), s.connections
		v := s.view.Load()
		if v.forwarderOf(client) == nil {
			limit = s.outsiders
		}
		key := v.table.limitKey(client)
		if !limit.acquire(key) {
			s.counters.limited.Add(1)
			_ = conn.Close()
			continue
		}
		s.running.Go(func() {
			defer limit.release(key)
			s.serveConn(ctx, conn, client)
		})
	}
}

// serveConn answers the queries of a connection and closes it. A reply does not wait for those to earlier queries.
func (s *Server) serveConn(ctx context.Context, conn net.Conn, client netip.Addr) {
	closeConn := func() { _ = conn.Close() }
	defer closeConn()
	defer context.AfterFunc(ctx, closeConn)()
	var forwarded sync.WaitGroup
	defer forwarded.Wait()
	messages := &dns.Conn{Conn: conn}
	send := func(reply []byte) { // one call of Write sends the length and the message, so replies do not mix
		_ = conn.SetWriteDeadline(time.Now().Add(idleTimeout)) // if it fails, so does Write
		if _, err := messages.Write(reply); err != nil {
			closeConn()
		}
	}
	for conn.SetReadDeadline(time.Now().Add(idleTimeout)) == nil {
		var header dns.Header
		query, err := messages.ReadMsgHeader(&header)
		if err != nil || header.Bits>>15 != 0 { // every other message gets a reply
			return
		}
		forwarded.Add(1)
		sendOnce := func(reply []byte) {
			defer forwarded.Done()
			send(reply)
		}
		if reply, _ := s.answer(ctx, s.view.Load(), client, query, true, sendOnce); reply != nil {
			sendOnce(reply)
		}
	}
}
