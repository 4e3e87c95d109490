package netboot

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/net/bpf"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
)

// receiveBuffer holds the requests of a whole cluster that is switched on at once, in bytes.
const receiveBuffer = 4 << 20

// A listener is one of the ports of DHCP or DHCPv6. It learns the receiving interface of each datagram, since a reply
// to a machine without an address must be sent on that interface.
type listener struct {
	conn  *net.UDPConn
	ipv6  bool
	proxy bool // port 4011
}

// listenDHCP returns l with a socket.
func listenDHCP(l listener, port uint16) (*listener, error) {
	network, at := "udp4", netip.AddrPortFrom(netip.IPv4Unspecified(), port)
	level, packetInfo := unix.IPPROTO_IP, unix.IP_PKTINFO
	if l.ipv6 {
		network, at = "udp6", netip.AddrPortFrom(netip.IPv6Unspecified(), port)
		level, packetInfo = unix.IPPROTO_IPV6, unix.IPV6_RECVPKTINFO
	}
	config := net.ListenConfig{Control: func(_, _ string, raw syscall.RawConn) error {
		var err error
		controlErr := raw.Control(func(fd uintptr) {
			err = errors.Join(unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_BROADCAST, 1),
				unix.SetsockoptInt(int(fd), level, packetInfo, 1))
			// Beyond net.core.rmem_max only with CAP_NET_ADMIN; without it the kernel gives what it allows.
			if err == nil && unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, receiveBuffer) != nil {
				err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, receiveBuffer)
			}
			if filter := clientFilter(port, l.ipv6); filter != nil && err == nil {
				err = attachFilter(int(fd), filter)
			}
		})
		return errors.Join(controlErr, err)
	}}
	c, err := config.ListenPacket(context.Background(), network, at.String())
	if err != nil {
		return nil, bindError("UDP", at, err)
	}
	l.conn = c.(*net.UDPConn)
	return &l, nil
}

// read receives one datagram into d.
func (l *listener) read(d *datagram) error {
	n, size, _, from, err := l.conn.ReadMsgUDPAddrPort(d.buf[:], d.control[:])
	if err != nil {
		return err
	}
	var to net.IP
	d.n, d.packetInfo = n, packetInfo{listener: l, source: netip.AddrPortFrom(from.Addr().Unmap(), from.Port())}
	if l.ipv6 {
		var control ipv6.ControlMessage
		err = control.Parse(d.control[:size])
		d.ifIndex, to = control.IfIndex, control.Dst
	} else {
		var control ipv4.ControlMessage
		err = control.Parse(d.control[:size])
		d.ifIndex, to = control.IfIndex, control.Dst
	}
	d.dst, _ = netip.AddrFromSlice(to)
	d.unicast = !to.IsMulticast() && !to.Equal(net.IPv4bcast)
	return err
}

// write sends a datagram. If from is invalid or ifIndex is 0, the kernel chooses them.
func (l *listener) write(b []byte, from netip.Addr, ifIndex int, to netip.AddrPort) error {
	control := (&ipv4.ControlMessage{Src: from.AsSlice(), IfIndex: ifIndex}).Marshal()
	if l.ipv6 {
		control = (&ipv6.ControlMessage{Src: from.AsSlice(), IfIndex: ifIndex}).Marshal()
	}
	_, _, err := l.conn.WriteMsgUDPAddrPort(b, control, to)
	return err
}

// clientFilter returns a socket filter that only lets through what comes from the ports of DHCP clients and relay agents (RFC 2131,
// 4.1). A process without privileges can send from any other, in the name of any machine: the kernel drops that before it takes room in
// the receive buffer. Some firmware asks port 4011 from the same port: see handle. There is no filter for the ports of tests.
func clientFilter(port uint16, ipv6 bool) []bpf.Instruction {
	sources := []uint16{dhcp.ClientPort, dhcp.ServerPort}
	if ipv6 {
		sources = []uint16{dhcp.ClientPort6, dhcp.ServerPort6}
	}
	switch port {
	case dhcp.ServerPort, dhcp.ServerPort6:
	case dhcp.ProxyPort:
		sources = append(sources, dhcp.ProxyPort)
	default:
		return nil
	}
	program := []bpf.Instruction{bpf.LoadAbsolute{Off: 0, Size: 2}} // the source port, with which a UDP header begins
	for i, source := range sources {
		program = append(program, bpf.JumpIf{Cond: bpf.JumpEqual, Val: uint32(source), SkipTrue: uint8(len(sources) - i)})
	}
	return append(program, bpf.RetConstant{Val: 0}, bpf.RetConstant{Val: math.MaxUint32})
}

func attachFilter(fd int, program []bpf.Instruction) error {
	raw, err := bpf.Assemble(program)
	if err != nil {
		return err
	}
	var filter []unix.SockFilter
	for _, r := range raw {
		filter = append(filter, unix.SockFilter{Code: r.Op, Jt: r.Jt, Jf: r.Jf, K: r.K})
	}
	return os.NewSyscallError("attach a socket filter", unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}))
}

// bindError returns one line that says why a port cannot be opened and what to do.
func bindError(protocol string, at netip.AddrPort, err error) error {
	what := fmt.Sprintf("%s port %d", protocol, at.Port())
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("%s is in use by another program; ss -%slpn 'sport = :%d' names it, stop that one first: %w", what, strings.ToLower(protocol[:1]), at.Port(), err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%s: no permission; run as root, or with CAP_NET_BIND_SERVICE and CAP_NET_RAW: %w", what, err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("%s: %s is not an address of this machine; ip address shows those it has: %w", what, at.Addr(), err)
	}
	return fmt.Errorf("%s: %w", what, err)
}

// listenTFTP and listenHTTP open the ports at which nodes fetch files.
func listenTFTP(at netip.AddrPort) (*net.UDPConn, error) {
	c, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
	if err != nil {
		return nil, fmt.Errorf("TFTP: %w", bindError("UDP", at, err))
	}
	return c, nil
}

func listenHTTP(at netip.AddrPort) (net.Listener, error) {
	l, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
	if err != nil {
		return nil, fmt.Errorf("boot HTTP: %w", bindError("TCP", at, err))
	}
	return l, nil
}

// A limitedListener accepts at most a number of connections at a time, and at most a number from each client address. More of
// one client are closed at once, as are those of machines that do not boot beyond a quarter of all. More in all wait in the kernel's queue (net.core.somaxconn, listen(2)); clients beyond that
// retry their SYN until there is room.
type limitedListener struct {
	net.Listener
	*connectionLimits
	closed chan struct{}
	once   sync.Once
}

// connectionLimits counts the open connections of several limitedListeners together.
type connectionLimits struct {
	slots     chan struct{} // one entry for each connection
	perClient int
	boots     func(client netip.AddrPort) bool // reports whether a machine boots; nil if all do
	isNode    func(client netip.Addr) bool     // IPv6 clients for which it is false count as one; nil if all are nodes

	mu      sync.Mutex
	clients map[netip.Addr]int
	others  int // connections of machines that do not boot
}

func limitConnections(l net.Listener, total, perClient int) *limitedListener {
	return (&connectionLimits{slots: make(chan struct{}, total), perClient: perClient, clients: map[netip.Addr]int{}}).listener(l)
}

// listener returns l with these limits.
func (c *connectionLimits) listener(l net.Listener) *limitedListener {
	return &limitedListener{Listener: l, connectionLimits: c, closed: make(chan struct{})}
}

// Accept implements net.Listener.
func (l *limitedListener) Accept() (net.Conn, error) {
	select {
	case l.slots <- struct{}{}:
	case <-l.closed:
		return nil, net.ErrClosed
	}
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			<-l.slots
			return nil, err
		}
		if release, ok := l.acquire(addrPortOf(c.RemoteAddr().String())); ok {
			return &limitedConn{Conn: c, release: release}, nil
		}
		_ = c.Close()
	}
}

// nearlyFull reports whether most connections are in use.
func (c *connectionLimits) nearlyFull() bool { return len(c.slots) > cap(c.slots)*3/4 }

// acquire counts a connection until release is called. ok is false if there is one too many.
func (c *connectionLimits) acquire(from netip.AddrPort) (release func(), ok bool) {
	client, other := from.Addr(), 0
	if c.boots != nil && !c.boots(from) {
		other = 1
	}
	if client.Is6() && c.isNode != nil && !c.isNode(client) { // one machine can have any number of such addresses
		client = netip.IPv6Unspecified()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.clients[client] >= c.perClient || other > 0 && c.others >= cap(c.slots)/4 {
		return nil, false
	}
	c.clients[client]++
	c.others += other
	return sync.OnceFunc(func() {
		c.mu.Lock()
		if c.clients[client]--; c.clients[client] == 0 {
			delete(c.clients, client)
		}
		c.others -= other
		c.mu.Unlock()
		<-c.slots
	}), true
}

// Close implements net.Listener.
func (l *limitedListener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// A limitedConn is counted until it is closed.
type limitedConn struct {
	net.Conn
	release func()
}

// Close implements net.Conn.
func (c *limitedConn) Close() error {
	c.release()
	return c.Conn.Close()
}

// addressOf returns the address of "ADDRESS:PORT", or the zero value.
func addressOf(hostport string) netip.Addr { return addrPortOf(hostport).Addr() }

// addrPortOf parses "ADDRESS:PORT", or returns the zero value.
func addrPortOf(hostport string) netip.AddrPort {
	a, _ := netip.ParseAddrPort(hostport)
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}

// isPrivileged reports whether only root can connect from a client's port, as the first stage and the agent do.
func isPrivileged(client netip.AddrPort) bool { return client.Port() < fleet.FirstUserPort }
