package seeder

import (
	"bytes"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/anacrolix/torrent"
)

// eachFile runs a test with a node whose file is mapped, and with one whose file is not.
func eachFile(t *testing.T, test func(t *testing.T, n node, info, blob []byte, log *tally)) {
	blob := testBlob(1 << 20)
	info, ref := testInfo(t, blob)
	for name, mapped := range map[string]bool{"mapped": true, "written": false} {
		t.Run(name, func(t *testing.T) {
			log, f := new(tally), ramFile(t)
			c := openClient(t, 2, slog.New(slog.NewTextHandler(log, nil)))
			d, err := c.Fetch(info, ref, map[bool]File{true: f, false: struct{ File }{f}}[mapped])
			if err != nil {
				t.Fatal(err)
			}
			test(t, node{c, d, f}, info, blob, log)
		})
	}
}

// sendHalf sends the first half of a block of zeros, and returns the rest.
func (p *part) sendHalf(index, begin, length uint32) (rest []byte) {
	m := encodeMessage(make([]byte, length), 7, index, begin)
	_, _ = p.Write(m[:len(m)/2])
	return m[len(m)/2:]
}

func TestABlockThatBreaksOffComesFromAnotherPeer(t *testing.T) {
	for name, staysConnected := range map[string]bool{"the peer dies": false, "the peer freezes": true} {
		t.Run(name, func(t *testing.T) {
			eachFile(t, func(t *testing.T, n node, info, blob []byte, log *tally) {
				good, broken := holder(t, 3, info, blob), openRogue(t, 76, info, blob)
				n.SetOrigins([]netip.Addr{broken.addr().Addr()}) // which takes long to stall
				var once sync.Once
				sent := make(chan struct{})
				broken.serve(play{request: func(p *part, index, begin, length uint32) bool {
					once.Do(func() {
						p.sendHalf(index, begin, length)
						close(sent)
					})
					return staysConnected
				}})
				n.AddPeers([]netip.AddrPort{broken.addr()})
				<-sent
				feed(t, n.Download, good.Addr())
				n.mustComplete(t, blob)
				n.Download.mu.Lock()
				defer n.Download.mu.Unlock()
				if len(n.ignored) > 0 {
					t.Error("the block was given up only after its peer had stalled")
				}
				if lines := log.with(""); len(lines) > 0 {
					t.Errorf("got the log lines %q, want none", lines)
				}
			})
		})
	}
}

func TestAnArrivingBlockDoesNotChangeAVerifiedPiece(t *testing.T) {
	eachFile(t, func(t *testing.T, n node, info, blob []byte, _ *tally) {
		slow, put := openRogue(t, 77, info, blob), make(chan struct{})
		var once sync.Once
		slow.serve(play{request: func(p *part, index, begin, length uint32) bool {
			once.Do(func() {
				rest := p.sendHalf(index, begin, length)
				<-put
				_, _ = p.Write(rest)
			})
			return true
		}})
		n.AddPeers([]netip.AddrPort{slow.addr()})
		eventually(t, func() bool { s := n.Download.torrent.Stats(); return s.ChunksReadUseful.Int64() > 0 },
			func() string { return "the library has accepted no block" })
		fill(t, n, n.info, blob)
		close(put)
		eventually(t, func() bool { return n.Progress().FromPeers > 0 || slow.ended.Load() > 0 },
			func() string { return "the block does not end" })
		n.mustHold(t, blob)
	})
}

// TestOfTwoSendersOnlyTheWrongOneIsBanned has a piece that the library cannot blame on one peer.
func TestOfTwoSendersOnlyTheWrongOneIsBanned(t *testing.T) {
	eachFile(t, func(t *testing.T, n node, info, blob []byte, _ *tally) {
		piece, right := filePiece{d: n.Download}, blob[:n.info.PieceLength]
		honest, wrong := holder(t, 3, info, blob), holder(t, 4, info, blob)
		corrupt := bytes.Clone(right)
		corrupt[shortBlock+5] ^= 1
		corrupt[2*shortBlock] ^= 1
		for block, addr := range []netip.Addr{honest.Addr().Addr(), wrong.Addr().Addr(), originAddr} {
			n.noteSender(0, int64(block)*shortBlock, addr)
		}
		if err := piece.store(corrupt, 0); err != nil {
			t.Fatal(err)
		}
		if intact, err := piece.check(); intact || err != nil || len(n.BannedPeers()) > 0 {
			t.Fatalf("got %v, %v and the bans %v, want a corrupt piece and no ban yet", intact, err, n.BannedPeers())
		}
		feed(t, n.Download, honest.Addr())
		n.mustHold(t, blob)
		if got, want := n.BannedPeers(), []netip.Addr{wrong.Addr().Addr()}; !slices.Equal(got, want) {
			t.Errorf("banned %v, want %v", got, want)
		}
		if _, err := (dialer{n.Client}).Dial(t.Context(), peerAddr{wrong.Addr()}.String()); err == nil {
			t.Error("the node connects to a banned peer")
		}
		from := net.Dialer{LocalAddr: &net.TCPAddr{IP: wrong.Addr().Addr().AsSlice()}}
		conn, err := from.DialContext(t.Context(), "tcp4", n.Addr().String())
		if err == nil { // the reset may also come at once
			defer closeAtEnd(t, conn)()
			_, _ = conn.Write(hello(info, 4))
			_, err = conn.Read(make([]byte, 1))
		}
		if err == nil {
			t.Error("the node answers a banned peer")
		}
	})
}

func TestTheLibraryFindsTheHostOfAnAddressThatNetipRefuses(t *testing.T) {
	for _, address := range []string{"10.0.0.7", "fd00::7"} {
		want := netip.AddrPortFrom(netip.MustParseAddr(address), 7602)
		text := peerAddr{want}.String()
		if _, err := netip.ParseAddrPort(text); err == nil {
			t.Errorf("netip parses %s, so the library hashes every block", text)
		}
		host, port, err := net.SplitHostPort(text)
		if number, _ := strconv.ParseInt(port, 10, 0); host != address || number != 7602 {
			t.Errorf("package net splits %s into %q and %q (error %v)", text, host, port, err)
		}
		if got, err := parsePeerAddr(text); got != want {
			t.Errorf("%s: got %s (error %v), want %s", text, got, err, want)
		}
	}
}

func TestAPieceThatHasBegunIsFinishedFirst(t *testing.T) {
	eachFile(t, func(t *testing.T, n node, info, blob []byte, _ *tally) {
		slow, begun := openRogue(t, 78, info, blob), make(chan int, 1)
		var once sync.Once
		slow.serve(play{request: func(p *part, index, begin, length uint32) bool {
			once.Do(func() {
				p.sendWith(p.block(index, begin, length), 7, index, begin)
				begun <- int(index)
			})
			return true
		}})
		n.AddPeers([]netip.AddrPort{slow.addr()})
		first := <-begun
		eventually(t, func() bool { return n.Progress().FromPeers > 0 }, func() string { return "no block arrives" })
		priority := func(piece int) torrent.PiecePriority { return n.Download.torrent.PieceState(piece).Priority }
		if got, other := priority(first), priority((first+1)%n.info.Pieces()); got <= other {
			t.Errorf("the piece has the priority %v, and another one %v", got, other)
		}
	})
}

// A mapping faults beyond the end of its file as it does on a full tmpfs, but here a plain write succeeds.
func TestABlockIsWrittenWhereTheMappingFaults(t *testing.T) {
	blob := testBlob(1 << 20)
	info, ref := testInfo(t, blob)
	n := fetchFast(t, 2, info, ref, nil)
	if err := n.file.Truncate(4096); err != nil { // so that the first block breaks off in the middle
		t.Fatal(err)
	}
	feed(t, n.Download, holder(t, 3, info, blob).Addr())
	n.mustComplete(t, blob)
}
