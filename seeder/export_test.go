package seeder

import (
	"context"
	"net"
	"net/netip"
	"time"
)

// A VirtualMachine is a *virtualswarm.Machine, whose package imports this one.
type VirtualMachine interface {
	Listen(netip.AddrPort) (net.Listener, error)
	Dial(context.Context, netip.AddrPort) (net.Conn, error)
	WriteBlock(conn net.Conn, head []byte, length, unsentLimit int) error
	Cores() int
	Hash(length int64)
	Verify(piece int, data []byte) error
}

// OpenOn is Open on a virtual machine. The time of a hash passes before the piece is locked, because virtual time
// stands still while a goroutine waits for a mutex.
func OpenOn[M VirtualMachine](c Config, v M) (*Client, error) {
	m := virtualMachine(v, v.Verify)
	m.checkPiece = func(p filePiece) (bool, error) {
		v.Hash(p.d.info.PieceLength)
		return p.check()
	}
	return m.open(c)
}

// OpenServerOn is OpenServer on a virtual machine.
func OpenServerOn[M VirtualMachine](c ServerConfig, v M) (*Server, error) {
	return virtualMachine(v, func(piece int, data []byte) error {
		v.Hash(int64(len(data)))
		return v.Verify(piece, data)
	}).openServer(c)
}

func virtualMachine(v VirtualMachine, verify pieceVerifier) *machine {
	return &machine{
		listen: v.Listen,
		dial:   func(ctx context.Context, _ netip.Addr, to netip.AddrPort) (net.Conn, error) { return v.Dial(ctx, to) },
		writeBlock: func(out *blockWriter, head []byte, _ *blobData, _ int64, length int) error {
			out.adaptUnsent(time.Now(), length)
			_ = out.conn.SetWriteDeadline(time.Now().Add(out.timeout))
			return v.WriteBlock(out.conn, head, length, out.unsent)
		},
		newVerifier: func(Info, []byte) (pieceVerifier, error) { return verify, nil },
		hashers:     min(v.Cores(), maxHashers),
	}
}
