package seeder

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"

	"github.com/anacrolix/torrent/bencode"
	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/seeder/origin"
)

// A handshake is the first message of a connection (BEP 3): protocol name, extension bits, info hash and peer id.
type handshake = peerproto.HandshakeResult

// handshakeLength is the length of a handshake in bytes.
const handshakeLength = len(peerproto.Protocol) + len(peerproto.PeerExtensionBits{}) + len(Hash{}) + len(handshake{}.PeerID)

// serverExtensions are those that a server announces, and demands of its peers: BEP 6 and BEP 10.
var serverExtensions = peerproto.NewPeerExtensionBytes(peerproto.ExtensionBitFast, peerproto.ExtensionBitLtep)

func encodeHandshake(h handshake) []byte {
	b := append([]byte(peerproto.Protocol), h.PeerExtensionBits[:]...)
	return append(append(b, h.Hash[:]...), h.PeerID[:]...)
}

// readHandshake reads a handshake, and returns its bytes too. It reads only the protocol name if that is another one, as for
// an obfuscated connection.
func readHandshake(r io.Reader) (h handshake, raw []byte, err error) {
	raw = make([]byte, handshakeLength)
	name := raw[:len(peerproto.Protocol)]
	if _, err := io.ReadFull(r, name); err != nil {
		return h, nil, fmt.Errorf("reading the protocol name: %w", err)
	}
	if string(name) != peerproto.Protocol {
		return h, nil, fmt.Errorf("unknown protocol %q", name)
	}
	rest := raw[len(name):]
	if _, err := io.ReadFull(r, rest); err != nil {
		return h, nil, fmt.Errorf("reading the handshake: %w", err)
	}
	rest = rest[copy(h.PeerExtensionBits[:], rest):]
	copy(h.PeerID[:], rest[copy(h.Hash[:], rest):])
	return h, raw, nil
}

// maxMessage is the longest message that a server reads, in bytes, unless the bitfield is longer. Extended handshakes have some
// hundred bytes, requests 13.
const maxMessage = 16 << 10

// newDecoder reads the messages about a torrent of that many pieces.
func newDecoder(r io.Reader, pieces int) *peerproto.Decoder {
	return &peerproto.Decoder{R: bufio.NewReaderSize(r, 4<<10), MaxLength: peerproto.Integer(max(maxMessage, 1+(pieces+7)/8))}
}

// buffered reports whether r holds a whole message, which can be read without waiting.
func buffered(r *bufio.Reader) bool {
	n := r.Buffered()
	if n < 4 {
		return false
	}
	length, err := r.Peek(4)
	return err == nil && binary.BigEndian.Uint32(length) <= uint32(n-4)
}

// bitfield returns the bytes of a bitfield message.
func bitfield(have []bool) []byte {
	b := make([]byte, len(have)/8)
	for i, has := range have {
		if has {
			b[i/8] |= 0x80 >> (i % 8)
		}
	}
	return b
}

// requestLength is the length in bytes of a REQUEST or CANCEL message.
const requestLength = 4 + 1 + 4 + 4 + 4

// parseRequest returns the block of a REQUEST or CANCEL message.
func parseRequest(m []byte) origin.Block {
	number := binary.BigEndian.Uint32
	return origin.Block{Piece: int(number(m[5:])), Begin: int64(number(m[9:])), Length: int64(number(m[13:]))}
}

// pieceHeader is the length in bytes of what precedes a block in a PIECE message.
const pieceHeader = 4 + 1 + 4 + 4

// encodePieceHeader returns what precedes a block of length bytes: the block itself is sent from the file.
func encodePieceHeader(index, begin, length int64) []byte {
	b := binary.BigEndian.AppendUint32(make([]byte, 0, pieceHeader), uint32(pieceHeader-4+length))
	b = append(b, byte(peerproto.Piece))
	b = binary.BigEndian.AppendUint32(b, uint32(index))
	return binary.BigEndian.AppendUint32(b, uint32(begin))
}

// extendedHandshake returns the message of BEP 10 in which a server announces no extension, its name, and how many requests
// may wait.
func extendedHandshake(requests int) peerproto.Message {
	return peerproto.Message{Type: peerproto.Extended,
		ExtendedPayload: bencode.MustMarshal(peerproto.ExtendedHandshakeMessage{V: "Samara", Reqq: requests})}
}
