package seeder

import (
	"context"
	"net"
	"net/netip"
	"syscall"
)

// A machine is the network and the processors that a Client or a Server uses. Tests replace it to run thousands of
// clients in virtual time, where a block is only its length and a hash is only a delay.
type machine struct {
	listen      func(netip.AddrPort) (net.Listener, error) // its connections are sockets, as those of dial are
	dial        func(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error)
	writeBlock  func(out *blockWriter, head []byte, blob *blobData, off int64, length int) error
	newVerifier func(i Info, sums []byte) (pieceVerifier, error)
	checkPiece  func(filePiece) (intact bool, err error)
	hashers     int // how many pieces are hashed at once
}

// A socket is what the package uses of a *net.TCPConn.
type socket interface {
	net.Conn
	syscall.Conn
	SetLinger(seconds int) error
}

// realMachine returns this machine, of which so many cores may be used.
func realMachine(cores int) *machine {
	return &machine{
		listen: openPort,
		dial: func(ctx context.Context, from netip.Addr, to netip.AddrPort) (net.Conn, error) {
			return netDialer(from).DialContext(ctx, "tcp", to.String())
		},
		writeBlock:  (*blockWriter).writeBlock,
		newVerifier: newPieceVerifier,
		checkPiece:  filePiece.check,
		hashers:     min(cores, maxHashers),
	}
}
