package seeder

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/anacrolix/torrent"
	"github.com/anacrolix/torrent/metainfo"
	peerproto "github.com/anacrolix/torrent/peer_protocol"
	"github.com/anacrolix/torrent/storage"
)

// most is how many images an origin may send while all nodes are well.
const most = 1.15

// A crowd is nodes of one swarm that know each other and its origins.
func crowd(t *testing.T, from byte, n int, info, blob []byte, origins ...netip.AddrPort) []node {
	t.Helper()
	_, ref := testInfo(t, blob)
	nodes := make([]node, n)
	addrs := append([]netip.AddrPort{}, origins...)
	for i := range nodes {
		nodes[i] = fetch(t, from+byte(i), info, ref)
		addrs = append(addrs, nodes[i].Addr())
	}
	for _, n := range nodes {
		feed(t, n.Download, addrs...)
	}
	return nodes
}

func TestASwarmCostsItsOriginOneImage(t *testing.T) {
	blob := testBlob(24<<20 + 12345)
	info, _ := testInfo(t, blob)
	s := seeding(t, 1, info, onDisk(t, blob), ServerConfig{})
	for _, n := range crowd(t, 2, 8, info, blob, s.Addr()) {
		n.mustComplete(t, blob)
		if banned := n.BannedPeers(); len(banned) != 0 {
			t.Errorf("%s banned %v", n.Addr(), banned)
		}
	}
	got := statsOf(t, s, info)
	if got.ratio() < 1 || got.ratio() > most || got.Unsent != 0 {
		t.Errorf("the origin sent %.2f images: %+v", got.ratio(), got)
	}
}

// TestASwarmGoesOnAroundBadPeers has one peer of each kind beside six sound ones. None of them may hold the others up for
// long, nor cost the origin much more than what they took.
func TestASwarmGoesOnAroundBadPeers(t *testing.T) {
	for name, play := range map[string]func(t *testing.T, s *Server, info []byte){
		"frozen": func(t *testing.T, s *Server, info []byte) {
			enter(t, s, 30, info, encode(peerproto.HaveNone)...) // and nothing more, whatever it is shown
		},
		"killed": func(t *testing.T, s *Server, info []byte) {
			g := enter(t, s, 30, info, encode(peerproto.HaveNone)...)
			g.until(t, peerproto.Have)
			g.send(t, encode(peerproto.Request, 0, 0, 1<<16))
			_ = g.SetLinger(0)
			_ = g.Close()
		},
		"lying": func(t *testing.T, s *Server, info []byte) {
			enter(t, s, 30, info, encode(peerproto.HaveAll)...)
		},
		"choking": func(t *testing.T, s *Server, info []byte) {
			g := enter(t, s, 30, info, append(encode(peerproto.HaveNone), encode(peerproto.Choke)...)...)
			g.until(t, peerproto.Have)
			g.send(t, encode(peerproto.Request, 0, 0, 1<<16))
			g.until(t, peerproto.Piece)
		},
		"deaf": func(t *testing.T, s *Server, info []byte) {
			g := enter(t, s, 30, info, encode(peerproto.HaveNone)...)
			g.until(t, peerproto.Have)
			for begin := uint32(0); begin < 1<<18; begin += 1 << 14 {
				g.send(t, encode(peerproto.Request, 0, begin, 1<<14)) // and reads no block
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			blob := testBlob(12 << 20)
			info, _ := testInfo(t, blob)
			s := openServer(t, 1, ServerConfig{})
			s.starving = 2 * time.Second // ten would do as well, and take that long
			if err := s.Seed(info, onDisk(t, blob)); err != nil {
				t.Fatal(err)
			}
			play(t, s, info)
			for _, n := range crowd(t, 2, 6, info, blob, s.Addr()) {
				n.mustComplete(t, blob)
			}
			if got := statsOf(t, s, info); got.ratio() > most+1 {
				t.Errorf("the origin sent %.2f images: %+v", got.ratio(), got)
			}
		})
	}
}

func TestTwoOriginsShareAndOneIsEnough(t *testing.T) {
	blob := testBlob(16 << 20)
	info, _ := testInfo(t, blob)
	sum := func(a, b *Server) int64 { return statsOf(t, a, info).Sent + statsOf(t, b, info).Sent }
	pair := func(t *testing.T, limit int64) (a, b *Server) {
		a, b = openServer(t, 1, ServerConfig{UploadLimit: limit}), openServer(t, 20, ServerConfig{UploadLimit: limit})
		for n, s := range []*Server{a, b} {
			s.starving = 2 * time.Second
			if err := s.Seed(info, onDisk(t, blob)); err != nil {
				t.Fatal(err)
			}
			s.Share(InfoHash(info), n, 2)
		}
		return a, b
	}
	t.Run("both live", func(t *testing.T) {
		a, b := pair(t, 0)
		for _, n := range crowd(t, 2, 4, info, blob, a.Addr(), b.Addr()) {
			n.mustComplete(t, blob)
		}
		if total := sum(a, b); total < int64(len(blob)) || float64(total) > most*float64(len(blob)) {
			t.Errorf("the two sent %d and %d bytes of %d", statsOf(t, a, info).Sent, statsOf(t, b, info).Sent, len(blob))
		}
		for _, s := range []*Server{a, b} {
			if got := statsOf(t, s, info); got.ratio() < 0.3 {
				t.Errorf("one of the two sent only %.2f images", got.ratio())
			}
		}
	})
	t.Run("one dies", func(t *testing.T) {
		a, b := pair(t, 4<<20)
		nodes := crowd(t, 2, 4, info, blob, a.Addr(), b.Addr())
		eventually(t, func() bool { return statsOf(t, b, info).Sent > 2<<20 }, func() string { return fmt.Sprint(statsOf(t, b, info)) })
		b.Close()
		a.Share(InfoHash(info), 0, 1) // as the other controllers find out in seconds
		a.SetUploadLimit(0)
		for _, n := range nodes {
			n.mustComplete(t, blob)
		}
	})
}

// TestFetchersAtServersPortsTrade has two fetch at once what a third seeds, as controllers do that copy an image: each
// calls the others' ports, where its own server seeds nothing yet.
func TestFetchersAtServersPortsTrade(t *testing.T) {
	blob := testBlob(12 << 20)
	info, ref := testInfo(t, blob)
	source := seeding(t, 1, info, onDisk(t, blob), ServerConfig{})
	addrs := []netip.AddrPort{source.Addr()}
	var nodes []node
	for host := byte(2); host < 5; host++ {
		s := newServer(t, host, ServerConfig{})
		c, err := Open(Config{Listen: netip.AddrPortFrom(s.Addr().Addr(), 0), DialOnly: true, Origins: []netip.Addr{originAddr}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(c.Close)
		s.ForwardTo(c)
		running(t, s)
		f, err := os.Create(filepath.Join(t.TempDir(), "blob"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		d, err := c.Fetch(info, ref, f)
		if err != nil {
			t.Fatal(err)
		}
		nodes = append(nodes, node{c, d, f})
		addrs = append(addrs, s.Addr())
	}
	for _, n := range nodes {
		feed(t, n.Download, addrs...)
	}
	for _, n := range nodes {
		n.mustComplete(t, blob)
	}
	if got := statsOf(t, source, info); got.ratio() > most {
		t.Errorf("the first sent %.2f images", got.ratio())
	}
}

func TestUnmodifiedClientFetchesFromTheServer(t *testing.T) {
	blob := testBlob(3<<20 + 1)
	info, _ := testInfo(t, blob)
	s := seeding(t, 1, info, onDisk(t, blob), ServerConfig{})
	config := torrent.NewDefaultClientConfig()
	config.DefaultStorage, config.Slogger = storage.NewFileWithCompletion(t.TempDir(), storage.NewMapPieceCompletion()), slog.New(slog.DiscardHandler)
	config.ListenPort, config.DisableUTP = 0, true            // which this build lacks
	config.NoDHT, config.NoDefaultPortForwarding = true, true // nothing leaves this machine
	client, err := torrent.NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	download, _, err := client.AddTorrentSpec(&torrent.TorrentSpec{AddTorrentOpts: torrent.AddTorrentOpts{
		InfoHash: metainfo.HashBytes(info), InfoBytes: info}})
	if err != nil {
		t.Fatal(err)
	}
	download.DownloadAll()
	eventually(t, func() bool {
		download.AddPeers([]torrent.PeerInfo{{Addr: s.Addr()}})
		return download.BytesMissing() == 0
	}, func() string { return fmt.Sprint(download.BytesMissing(), " bytes are missing") })
	r := download.NewReader()
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, blob) {
		t.Fatalf("the downloaded file differs from the blob (error %v)", err)
	}
	if stats := statsOf(t, s, info); stats.ratio() > most {
		t.Errorf("the server sent %.2f images", stats.ratio())
	}
}

// TestPartsOfTheNetworkAreFedEach has an origin that never helps who starves, and nodes that do not reach those who came first.
func TestPartsOfTheNetworkAreFedEach(t *testing.T) {
	blob := testBlob(8 << 20)
	info, _ := testInfo(t, blob)
	s := openServer(t, 1, ServerConfig{Domain: func(a netip.Addr) string {
		if a.As4()[3] < 20 {
			return ""
		}
		return "apart"
	}})
	s.starving = time.Hour
	if err := s.Seed(info, onDisk(t, blob)); err != nil {
		t.Fatal(err)
	}
	for parts, first := range []byte{2, 20} {
		for _, n := range crowd(t, first, 3, info, blob, s.Addr()) {
			n.mustComplete(t, blob)
		}
		if got := statsOf(t, s, info); got.Unsent != 0 || got.ratio() > most*float64(parts+1) {
			t.Errorf("%d parts: the origin sent %.2f images: %+v", parts+1, got.ratio(), got)
		}
	}
	if _, seeded := s.Withdraw(InfoHash(info)); !seeded {
		t.Error("the blob was not seeded")
	}
}

// TestAServerHasItsOwnShareInEachDomain has a server that is the only one in a domain, and never helps who starves.
func TestAServerHasItsOwnShareInEachDomain(t *testing.T) {
	blob := testBlob(4 << 20)
	info, ref := testInfo(t, blob)
	s := openServer(t, 1, ServerConfig{Domain: func(netip.Addr) string { return "apart" }})
	s.starving = time.Hour
	if err := s.Seed(info, onDisk(t, blob)); err != nil {
		t.Fatal(err)
	}
	servers := map[string]int{"": 3, "apart": 1}
	s.ShareByDomain(InfoHash(info), func(domain string) (index, of int) { return 0, servers[domain] })
	n := fetch(t, 2, info, ref)
	feed(t, n.Download, s.Addr())
	n.mustComplete(t, blob)
}

// TestAThrottledSeedHoldsNobodyUp has an origin that never helps who starves, and is connected to a complete node.
func TestAThrottledSeedHoldsNobodyUp(t *testing.T) {
	t.Parallel()
	blob := testBlob(4 << 20)
	info, ref := testInfo(t, blob)
	s := openServer(t, 1, ServerConfig{IsThrottled: func(netip.Addr) bool { return true }})
	s.starving = 2 * time.Minute // it looks at its peers every 6 s
	if err := s.Seed(info, onDisk(t, blob)); err != nil {
		t.Fatal(err)
	}
	enter(t, s, 30, info, encode(peerproto.HaveAll)...)
	seed := holder(t, 3, info, blob)
	seed.SetUploadLimit(quantum / 2)
	n := fetch(t, 2, info, ref)
	feed(t, n.Download, s.Addr(), seed.Addr())
	if p := n.mustComplete(t, blob); p.FromOrigin == 0 {
		t.Errorf("got %+v, want pieces from the origin", p)
	}
}
