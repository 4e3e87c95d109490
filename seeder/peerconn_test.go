package seeder

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"testing"
	"testing/iotest"
	"time"

	peerproto "github.com/anacrolix/torrent/peer_protocol"

	"github.com/samara-hpc/samara/seeder/origin"
)

// visitNode connects to a node from 127.0.0.host, and returns once the node has unchoked the connection.
func visitNode(t *testing.T, n node, host byte, info []byte) guest {
	t.Helper()
	g := visit(t, n.Client, host, append(hello(info, host, 1), encode(peerproto.Interested)...))
	if _, _, err := readHandshake(g.in); err != nil {
		t.Fatal(err)
	}
	g.until(t, peerproto.Unchoke)
	return g
}

func TestNodeServesRequestsInTheirOrder(t *testing.T) {
	blob := testBlob(4 << 20)
	info, _ := testInfo(t, blob)
	n := holder(t, 3, info, blob)
	g := visitNode(t, n, 2, info)
	blocks := []origin.Block{
		{Piece: 9, Length: longBlock}, {Piece: 2, Begin: 77, Length: 1}, {Piece: 5, Length: 16 << 10},
	}
	var total int64
	for _, b := range blocks {
		g.send(t, encode(peerproto.Request, uint32(b.Piece), uint32(b.Begin), uint32(b.Length)))
		total += b.Length
	}
	for _, b := range blocks {
		data := blob[int64(b.Piece)*n.info.PieceLength+b.Begin:][:b.Length]
		want := encodeMessage(data, byte(peerproto.Piece), uint32(b.Piece), uint32(b.Begin))[4:]
		if got := g.until(t, peerproto.Piece); !bytes.Equal(got, want) {
			t.Errorf("got a message of %d bytes that starts with %v, want block %+v", len(got), got[:9], b)
		}
	}
	eventually(t, func() bool { return n.Progress().Uploaded == total },
		func() string { return "the upload is not counted" })
	if stats := n.Download.torrent.Stats(); stats.BytesWrittenData.Int64() != 0 {
		t.Errorf("the library has uploaded %d bytes", stats.BytesWrittenData.Int64())
	}
}

func TestNodeRejectsWhatItWillNotSend(t *testing.T) {
	blob := testBlob(4 << 20)
	info, _ := testInfo(t, blob)
	request := func(piece uint32) []byte { return encode(peerproto.Request, piece, 0, longBlock) }
	for name, c := range map[string]struct {
		paused bool
		say    []byte
	}{
		"a cancelled request": {say: slices.Concat(request(0), request(1), request(2), request(7),
			encode(peerproto.Cancel, 7, 0, longBlock))},
		"too many requests": {say: bytes.Repeat(request(7), maxQueuedRequests+4)},
		"during a pause":    {paused: true, say: request(7)},
	} {
		t.Run(name, func(t *testing.T) {
			n := holder(t, 3, info, blob)
			n.SetUploadLimit(1)
			g := visitNode(t, n, 2, info)
			n.SetPaused(c.paused)
			g.send(t, c.say)
			want := encode(peerproto.Reject, 7, 0, longBlock)[4:]
			if got := g.until(t, peerproto.Reject); !bytes.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}

func TestNodeSendsNothingThatItHasNotVerified(t *testing.T) {
	blob := testBlob(1 << 20)
	info, ref := testInfo(t, blob)
	for name, request := range map[string][]byte{
		"a piece that is not verified": encode(peerproto.Request, 1, 0, 1),
		"a block that reaches into it": encode(peerproto.Request, 0, 256<<10-1, 2),
		"a piece after the last":       encode(peerproto.Request, 1<<31, 0, 1),
		"an empty block":               encode(peerproto.Request, 0, 0, 0),
		"a request that is too short":  encode(peerproto.Request, 0, 0),
	} {
		t.Run(name, func(t *testing.T) {
			n := fetch(t, 3, info, ref)
			if _, err := n.file.WriteAt(blob, 0); err != nil {
				t.Fatal(err)
			}
			if err := n.Put(0, blob[:n.info.PieceLength]); err != nil {
				t.Fatal(err)
			}
			g := visitNode(t, n, 2, info)
			g.send(t, request)
			g.mustBeClosed(t)
			if sent := n.Progress().Uploaded; sent != 0 {
				t.Errorf("%d bytes were sent", sent)
			}
		})
	}
}

// withoutRequests returns the whole messages at the start of a stream, except requests and cancellations, and the
// blocks that stay requested. The data of a block becomes the ticket 0. It stops at a request or block that is invalid.
func withoutRequests(d *Download, stream []byte) (rest []byte, requested []origin.Block) {
	for len(stream) >= 4 && int(binary.BigEndian.Uint32(stream)) <= len(stream)-4 {
		m := stream[:4+binary.BigEndian.Uint32(stream)]
		stream = stream[len(m):]
		switch {
		case len(m) > 4 && m[4] == byte(peerproto.Piece):
			if len(m) <= pieceHeader || len(m) > pieceHeader+shortBlock {
				return rest, requested
			}
			index, begin := binary.BigEndian.Uint32(m[5:]), binary.BigEndian.Uint32(m[9:])
			rest = append(rest, encodeMessage(make([]byte, ticketLength), m[4], index, begin)...)
		case len(m) != requestLength || m[4] != byte(peerproto.Request) && m[4] != byte(peerproto.Cancel):
			rest = append(rest, m...)
		case m[4] == byte(peerproto.Cancel):
			if at := slices.Index(requested, parseRequest(m)); at >= 0 {
				requested = slices.Delete(requested, at, at+1)
			}
		case !d.holds(parseRequest(m)):
			return rest, requested
		case len(requested) < maxQueuedRequests:
			requested = append(requested, parseRequest(m))
		}
	}
	return rest, requested
}

// noDeadline is a connection that only accepts a deadline.
type noDeadline struct{ net.Conn }

func (noDeadline) SetReadDeadline(time.Time) error { return nil }

// FuzzPeerStream checks that the library reads a peer's messages, but no request and no data, however they arrive.
func FuzzPeerStream(f *testing.F) {
	stream := slices.Concat(
		encode(peerproto.Have, 1), []byte{0, 0, 0, 0}, encode(peerproto.Request, 0, 0, 9), encode(peerproto.Unchoke),
		encodeMessage(bytes.Repeat(encode(peerproto.Request, 0, 1, 1), 200), byte(peerproto.Piece), 0, 0),
		encode(peerproto.Request, 0, 9, 9), encode(peerproto.Cancel, 0, 0, 9),
		encodeMessage(make([]byte, 3000), byte(peerproto.Bitfield)), encode(peerproto.Request, 1, 0, 9),
	)
	f.Add(stream, true)
	f.Add(stream, false)
	f.Add(slices.Concat(encode(peerproto.Piece, 0, 0), stream), false)
	i := Info{Size: 2 * MinPieceLength, PieceLength: MinPieceLength, Sums: make([]byte, 2*len(Hash{}))}
	f.Fuzz(func(t *testing.T, stream []byte, slowly bool) {
		d := newDownload(new(Client), i, Hash{}, nil)
		d.blockLength = shortBlock
		d.markVerified(0)
		var in io.Reader = bytes.NewReader(stream)
		if slowly {
			in = iotest.OneByteReader(in)
		}
		c := &peerConn{Conn: noDeadline{}, client: d.client, download: d, in: bufio.NewReaderSize(in, 64)}
		c.uploader.Store(newUploader(nil, d, nil, nil))
		got, _ := io.ReadAll(c) // every stream ends with an error
		want, requested := withoutRequests(d, stream)
		if !bytes.HasPrefix(got, want) {
			t.Errorf("the library reads %v, want %v", got, want)
		}
		if _, seen := withoutRequests(d, got); len(seen) > 0 {
			t.Errorf("the library reads requests for %v", seen)
		}
		if queued := c.uploader.Load().blocks; !slices.Equal(queued, requested) {
			t.Errorf("queued %v, want %v", queued, requested)
		}
	})
}
