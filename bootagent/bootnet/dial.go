package bootnet

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// firstReservedPort is the first port that rresvport(3) takes: the lower ones belong to well-known services.
const firstReservedPort = 512

// DialPrivileged returns a function that connects from an address of this machine and a free port from which only root may send.
// If from is zero, the kernel chooses the address.
func DialPrivileged(from netip.Addr) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		const count = fleet.FirstUserPort - firstReservedPort
		start := rand.N(count)
		for i := 0; ; i++ {
			port := uint16(firstReservedPort + (start+i)%count)
			conn, err := (&net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, port))}).DialContext(ctx, network, address)
			if i < count && (errors.Is(err, unix.EADDRINUSE) || errors.Is(err, unix.EADDRNOTAVAIL)) {
				continue
			}
			return conn, err
		}
	}
}
