package agentreport

import (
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

// Send sends a datagram, which may be lost. It sets the source address only for IPv6, where the kernel would prefer a
// temporary one that the node's firewall or routes may not know.
func (s *Socket) Send(datagram []byte, to netip.AddrPort) {
	var control []byte
	if s.source != nil && to.Addr().Is6() {
		if from := s.source(to.Addr()); from.Is6() {
			control = unix.PktInfo6(&unix.Inet6Pktinfo{Addr: from.As16()})
		}
	}
	_, _, _ = s.WriteMsgUDPAddrPort(datagram, control, to)
}
