package seeder

import (
	"bytes"
	"crypto/sha1"
	"net/netip"
	"slices"
	"testing"
	"time"
)

func TestBlocksAreLongOnFastLinksOnly(t *testing.T) {
	const gbit = 1e9 / 8
	for name, c := range map[string]struct {
		options     FetchOptions
		piece, want int64
	}{
		"1 GbE":             {FetchOptions{LinkSpeed: gbit, MaxRequest: maxRequest}, 4 << 20, shortBlock},
		"10 GbE":            {FetchOptions{LinkSpeed: 10 * gbit, MaxRequest: maxRequest}, 1 << 20, maxRequest},
		"an unknown link":   {FetchOptions{MaxRequest: 1 << 30}, 4 << 20, longBlock},
		"5 GbE":             {FetchOptions{LinkSpeed: 5 * gbit, MaxRequest: maxRequest}, 4 << 20, longBlock},
		"an old agent":      {FetchOptions{LinkSpeed: 25 * gbit, MaxRequest: longBlock}, 4 << 20, longBlock},
		"an old controller": {FetchOptions{LinkSpeed: 25 * gbit}, 4 << 20, mediumBlock},
		"a small image":     {FetchOptions{LinkSpeed: 25 * gbit, MaxRequest: maxRequest}, 256 << 10, shortBlock},
	} {
		if got := c.options.blockLength(c.piece); got != c.want {
			t.Errorf("%s: got %d bytes, want %d", name, got, c.want)
		}
	}
}

func TestTheLongestRequestsAreServed(t *testing.T) {
	blob := testBlob(5<<20 + 3)
	_, ref := testInfo(t, blob)
	i := Info{Digest: ref.Digest, Size: ref.Size, PieceLength: 2 * maxRequest}
	for piece := range slices.Chunk(blob, int(i.PieceLength)) {
		sum := sha1.Sum(piece)
		i.Sums = append(i.Sums, sum[:]...)
	}
	// The controller copies its blocks and has a limit; the first node sends them from its file.
	from := seeding(t, 1, i.encode(), bytes.NewReader(blob), ServerConfig{UploadLimit: 64 << 20}).Addr()
	for host := byte(2); host <= 3; host++ {
		c, f := openClient(t, host, nil), ramFile(t)
		d, err := c.FetchWith(i.encode(), ref, f, FetchOptions{LinkSpeed: fastestLink, MaxRequest: maxRequest})
		if err != nil {
			t.Fatal(err)
		}
		feed(t, d, from)
		node{c, d, f}.mustComplete(t, blob)
		if stats := d.torrent.Stats(); stats.ChunksReadUseful.Int64() != 6 {
			t.Errorf("from %s came %d blocks, want five of 1 MiB and the rest", from, stats.ChunksReadUseful.Int64())
		}
		from = c.Addr()
	}
}

func TestQueueFollowsThePeersSpeed(t *testing.T) {
	now, q := time.Now(), peerState{accepted: 512}
	for _, step := range []struct {
		every time.Duration
		want  int
	}{{time.Second, minQueue}, {500 * time.Microsecond, 100}, {10 * time.Microsecond, 512}, {time.Second, minQueue}} {
		for range 10000 {
			now = now.Add(step.every)
			q.pace.add(now, 1)
		}
		if got := q.queueLimit(); got != step.want {
			t.Errorf("a block every %s: got %d requests, want %d", step.every, got, step.want)
		}
	}
}

func TestOnlyLateRequestsMove(t *testing.T) {
	for every, want := range map[time.Duration]time.Duration{
		time.Microsecond:      monitorInterval,
		10 * time.Millisecond: lateFactor * 100 * time.Millisecond,
		time.Second:           minStallTimeout,
	} {
		c := newCrew(t, 1, false) // whose peer has ten pending requests
		c.countBlock(c.conns[0], c.at.Add(every))
		if got := c.stealGrace(); got != want {
			t.Errorf("a block every %s: got %s, want %s", every, got, want)
		}
	}
}

func TestTheLastRequestsLeaveASlowPeer(t *testing.T) {
	blob := testBlob(2 << 20)
	info, ref := testInfo(t, blob)
	slow, fast, n := holder(t, 3, info, blob), holder(t, 4, info, blob), fetch(t, 2, info, ref)
	n.SetOrigins([]netip.Addr{slow.Addr().Addr()}) // which takes long to stall
	slow.SetUploadLimit(1)
	feed(t, n.Download, slow.Addr())
	eventually(t, slow.scheduler.waited, func() string { return "no block waits for the limit" })
	feed(t, n.Download, fast.Addr())
	n.mustComplete(t, blob)
	n.Download.mu.Lock()
	defer n.Download.mu.Unlock()
	if len(n.ignored) > 0 {
		t.Error("the requests moved only after their peer had stalled")
	}
}

func TestPiecesAreDownloadedHoweverFarAheadTheyAreAnnounced(t *testing.T) {
	const far = 3 * wantedAhead
	blob := testBlob((far + 4) * 256 << 10)
	info, ref := testInfo(t, blob)
	for name, connectFirst := range map[string]bool{"by HAVE": true, "in a bitfield": false} {
		t.Run(name, func(t *testing.T) {
			giver, n := fetch(t, 3, info, ref), fetch(t, 2, info, ref)
			if connectFirst {
				feed(t, n.Download, giver.Addr())
				eventually(t, func() bool { return n.Progress().Peers > 0 }, func() string { return "no connection" })
			}
			start, length := n.info.Bounds(far)
			if err := giver.Put(start, blob[start:start+length]); err != nil {
				t.Fatal(err)
			}
			feed(t, n.Download, giver.Addr())
			eventually(t, func() bool { return n.verified(far) }, func() string { return "the piece does not arrive" })
		})
	}
}
