package peer

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/netip"
	"time"

	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/seeder"
)

const (
	handshakeLength = 68
	maxMessage      = 1 << 20          // bytes
	writeTimeout    = 10 * time.Second // of a peer that does not read
)

// A wire is a connection of a peer that sends what it likes.
type wire struct {
	net.Conn
	in *peerproto.Decoder
}

func newWire(c net.Conn) *wire {
	return &wire{c, &peerproto.Decoder{R: bufio.NewReader(c), MaxLength: maxMessage}}
}

// handshake returns the handshake of a node.
func handshake(hash seeder.Hash, self netip.Addr) []byte {
	extensions := peerproto.NewPeerExtensionBytes(peerproto.ExtensionBitFast, peerproto.ExtensionBitLtep)
	b := append([]byte(peerproto.Protocol), extensions[:]...)
	return append(append(b, hash[:]...), ("-GT0003-" + self.String() + "............")[:20]...)
}

// handshake sends a handshake and reads that of the peer.
func (w *wire) handshake(hash seeder.Hash, self netip.Addr) error {
	if _, err := w.Write(handshake(hash, self)); err != nil {
		return err
	}
	_, err := io.CopyN(io.Discard, w.in.R, handshakeLength)
	return err
}

// Write fails after writeTimeout.
func (w *wire) Write(b []byte) (int, error) {
	if err := w.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	return w.Conn.Write(b)
}

func (w *wire) send(m peerproto.Message) error {
	_, err := w.Write(m.MustMarshalBinary())
	return err
}

// readBlock returns the data that a peer requested.
func readBlock(request peerproto.Message, blob io.ReaderAt, info seeder.Info) ([]byte, error) {
	if request.Length == 0 || request.Length > maxMessage {
		return nil, errors.New("invalid request")
	}
	b := make([]byte, request.Length)
	_, err := blob.ReadAt(b, int64(request.Index)*info.PieceLength+int64(request.Begin))
	return b, err
}
