package agentreport

import (
	"cmp"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// A Source returns the address by which the node with an address knows this controller. The zero Addr and a nil Source
// leave the choice to the kernel.
type Source func(node netip.Addr) netip.Addr

// A Socket exchanges datagrams with the agents of both address families.
type Socket struct {
	*net.UDPConn
	source Source
}

// OpenSocket opens a socket at a free port.
func OpenSocket(source Source) (*Socket, error) {
	conn, err := net.ListenUDP("udp", nil)
	if err != nil {
		return nil, err
	}
	return &Socket{conn, source}, nil
}

// Send sends a datagram, which may be lost. It waits for room in the socket's buffer.
func (s *Socket) Send(datagram []byte, to netip.AddrPort) {
	_, _, _ = s.WriteMsgUDPAddrPort(datagram, s.control(to.Addr()), to)
}

// TrySend sends a datagram without waiting, and returns an error if this machine has dropped it: for lack of a route,
// by its firewall, or because its neighbour table, the interface's queue or the socket's buffer is full. A destination
// that does not answer ARP is no error, nor is a link without carrier: the kernel queues the datagram in both cases.
//
// Linux hides ENOBUFS unless IP_RECVERR is set (udp_send_skb). That is the error of a full queue, and in recent kernels
// of a full ARP table. But with that option, an ICMP error about one dead node fails the next send to any other, and
// takes room from answers. So it is set only during the send.
func (s *Socket) TrySend(datagram []byte, to netip.AddrPort) (err error) {
	level, option := unix.IPPROTO_IPV6, unix.IPV6_RECVERR
	var address unix.Sockaddr = &unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())}
	if to.Addr().Is4() {
		level, option = unix.IPPROTO_IP, unix.IP_RECVERR
		address = &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}
	}
	raw, err := s.SyscallConn()
	if err != nil {
		return err
	}
	control := s.control(to.Addr())
	closed := raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), level, option, 1) // without it, the other errors are still returned
		err = unix.Sendmsg(int(fd), datagram, control, address, 0)
		_ = unix.SetsockoptInt(int(fd), level, option, 0)                  // empties the queue of errors
		_, _ = unix.GetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_ERROR) // clears one that has come meanwhile
	})
	return cmp.Or(closed, err)
}

// control returns the control message for a datagram. It sets the source address only for IPv6, where the kernel would
// prefer a temporary one that the node's firewall or routes may not know.
func (s *Socket) control(to netip.Addr) []byte {
	if s.source != nil && to.Is6() {
		if from := s.source(to); from.Is6() {
			return unix.PktInfo6(&unix.Inet6Pktinfo{Addr: from.As16()})
		}
	}
	return nil
}
