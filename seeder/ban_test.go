package seeder

import (
	"bytes"
	"runtime"
	"sync/atomic"
	"testing"
)

// A peer is banned under the lock of a piece, and its connection may just then be reading a block of that piece.
func TestABanDoesNotWaitForABlockThatIsArriving(t *testing.T) {
	blob := testBlob(256 << 10) // one piece
	info, ref := testInfo(t, blob)
	peer := openRogue(t, 68, info, blob)
	peer.serve(play{request: func(p *part, index, begin, length uint32) bool {
		p.sendWith(p.block(index, begin, length), 7, index, begin)
		return true
	}})
	d := fetch(t, 2, info, ref).Download
	d.pieceLocks[0].Lock()
	defer d.pieceLocks[0].Unlock()
	feed(t, d, peer.addr())
	stacks := make([]byte, 1<<20)
	eventually(t, func() bool {
		return bytes.Contains(stacks[:runtime.Stack(stacks, true)], []byte("filePiece.withMapped"))
	}, func() string { return "no connection waits for the piece's lock" })

	var banned atomic.Bool
	go func() {
		d.client.ban(peer.addr().Addr())
		banned.Store(true)
	}()
	eventually(t, banned.Load, func() string { return "the ban waits for the connection" })
}
