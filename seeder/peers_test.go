package seeder

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/anacrolix/torrent"
)

// callFrom returns a dialer that calls from 127.0.0.host.
func callFrom(host byte) net.Dialer {
	return net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, host)}, Timeout: patience}
}

func TestFloodOfCallsKeepsNobodyOut(t *testing.T) {
	blob := testBlob(3 << 20)
	info, ref := testInfo(t, blob)
	n := fetch(t, 2, info, ref)
	flood := callFrom(66)
	for range 200 {
		if c, err := flood.DialContext(t.Context(), "tcp4", n.Addr().String()); err == nil {
			closeAtEnd(t, c)
		}
	}

	// One who does not overdo it is answered: it calls, n does not.
	good := holder(t, 3, info, blob)
	late := fetch(t, 4, info, ref)
	feed(t, late.Download, good.Addr())
	feed(t, n.Download, late.Addr())
	late.mustHold(t, blob)
	n.mustHold(t, blob)
}

func TestOneAddressGetsFewConnections(t *testing.T) {
	blob := testBlob(3 << 20)
	info, ref := testInfo(t, blob)
	n := fetch(t, 2, info, ref)
	bad := openRogue(t, 67, info, blob)
	from := callFrom(67)
	for i := range maxConnsPerAddr + 3 {
		c, err := from.DialContext(t.Context(), "tcp4", n.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		closeAtEnd(t, c)
		if _, err := c.Write(append(bad.handshake()[:48], fmt.Sprintf("-RG0001-%012d", i)...)); err != nil {
			t.Fatal(err)
		}
		eventually(t, func() bool { return n.Progress().Peers > i || i >= maxConnsPerAddr },
			func() string { return fmt.Sprint(n.Progress()) })
	}
	eventually(t, func() bool { return n.Progress().Peers == maxConnsPerAddr }, func() string { return fmt.Sprint(n.Progress()) })
}

func TestStrangersAreNeitherCalledNorAnswered(t *testing.T) {
	blob := testBlob(3 << 20)
	info, ref := testInfo(t, blob)
	good, stranger := holder(t, 3, info, blob), holder(t, 4, info, blob)
	member := func(a netip.Addr) bool { return slices.Contains([]netip.Addr{good.Addr().Addr(), originAddr}, a) }
	n := fetchWith(t, Config{Listen: netip.MustParseAddrPort("127.0.0.2:0"), Allow: member}, info, ref)
	feed(t, n.Download, stranger.Addr())
	from := callFrom(4)
	c, err := from.DialContext(t.Context(), "tcp4", n.Addr().String())
	if err == nil {
		c.SetReadDeadline(time.Now().Add(patience))
		if _, err := c.Read(make([]byte, 1)); err == nil || strings.Contains(err.Error(), "timeout") {
			t.Errorf("a stranger's call was answered: %v", err)
		}
		c.Close()
	}
	if p := n.Progress(); p.Have != 0 {
		t.Errorf("a stranger was asked: %+v", p)
	}
	feed(t, n.Download, good.Addr())
	n.mustHold(t, blob)
	if sent := stranger.Progress().Uploaded; sent != 0 {
		t.Errorf("%d bytes came from a stranger", sent)
	}
}

func TestDialOnlyClientOpensNoPort(t *testing.T) {
	blob := testBlob(3 << 20)
	info, ref := testInfo(t, blob)
	good := holder(t, 3, info, blob)
	n := fetchWith(t, Config{Listen: netip.MustParseAddrPort("127.0.0.2:0"), DialOnly: true}, info, ref)
	if a := n.Addr(); a.IsValid() {
		t.Errorf("it listens at %s", a)
	}
	feed(t, n.Download, good.Addr())
	n.mustHold(t, blob)
}

func TestGarbageInsteadOfAHandshakeEndsTheConnection(t *testing.T) {
	blob := testBlob(1 << 20)
	info, ref := testInfo(t, blob)
	n := fetch(t, 2, info, ref)
	from := callFrom(68)
	c, err := from.DialContext(t.Context(), "tcp4", n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write([]byte("GET / HTTP/1.1\r\nHost: here\r\n\r\n")); err != nil {
		t.Fatal(err)
	}
	c.SetReadDeadline(time.Now().Add(patience))
	if got, err := io.ReadAll(c); len(got) > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %q, %v; want a closed connection", got, err)
	}
}

// company is a download, and others of the same blob that it has called. Nobody has anything.
func company(t *testing.T, others int) (node, []node) {
	t.Helper()
	info, ref := testInfo(t, testBlob(4<<20))
	caller := fetch(t, 2, info, ref)
	var called []node
	for i := range others {
		called = append(called, fetch(t, byte(3+i), info, ref))
	}
	caller.AddPeers(addresses(called))
	connected(t, caller, others)
	return caller, called
}

func addresses(nodes []node) []netip.AddrPort {
	var list []netip.AddrPort
	for _, n := range nodes {
		list = append(list, n.Addr())
	}
	return list
}

// connected waits until a node has that many peers.
func connected(t *testing.T, n node, want int) {
	t.Helper()
	for end := time.Now().Add(patience); n.Progress().Peers != want; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d peers, want %d", n.Progress().Peers, want)
		}
	}
}

func TestPeersThatAreNamedNoMoreAreLetGo(t *testing.T) {
	caller, called := company(t, enoughPeers+3)
	caller.Prune(addresses(called[:enoughPeers]))
	connected(t, caller, enoughPeers)
	for _, n := range called[enoughPeers:] {
		connected(t, n, 0)
	}
}

func TestPeersAreKeptWhileFewAreNamed(t *testing.T) {
	caller, called := company(t, enoughPeers+1)
	caller.Prune(addresses(called[:enoughPeers-1]))
	caller.Prune(nil)
	if n := caller.Progress().Peers; n != enoughPeers+1 {
		t.Errorf("%d peers are left of %d", n, enoughPeers+1)
	}
}

func TestPeersAreLetGoOnceHalfOfEnoughNamedOnesAreConnected(t *testing.T) {
	caller, called := company(t, enoughPeers)
	named := func(connected int) []netip.AddrPort {
		list := addresses(called[:connected])
		for port := range uint16(enoughPeers - connected) {
			list = append(list, netip.AddrPortFrom(originAddr, 1+port))
		}
		return list
	}
	caller.Prune(named(enoughPeers/2 - 1))
	if n := caller.Progress().Peers; n != enoughPeers {
		t.Errorf("%d peers are left of %d", n, enoughPeers)
	}
	caller.Prune(named(enoughPeers / 2))
	connected(t, caller, enoughPeers/2)
}

func TestWhoCalledIsNotHungUpOn(t *testing.T) {
	called, others := company(t, enoughPeers)
	info, ref := testInfo(t, testBlob(4<<20))
	stranger := fetch(t, 60, info, ref)
	stranger.AddPeers([]netip.AddrPort{called.Addr()})
	connected(t, called, enoughPeers+1)
	called.Prune(addresses(others))
	if n := called.Progress().Peers; n != enoughPeers+1 {
		t.Errorf("%d peers are left of %d", n, enoughPeers+1)
	}
}

func TestCompletePeersAreKept(t *testing.T) {
	caller, called := company(t, enoughPeers)
	blob := testBlob(4 << 20)
	info, ref := testInfo(t, blob)
	whole := fetchWith(t, Config{Listen: netip.MustParseAddrPort("127.0.0.60:0"), UploadLimit: 1 << 10}, info, ref) // not to be the only one
	for piece := range whole.info.Pieces() {
		start, length := whole.info.Bounds(piece)
		if err := whole.Put(start, blob[start:start+length]); err != nil {
			t.Fatal(err)
		}
	}
	if err := whole.Wait(t.Context()); err != nil {
		t.Fatal(err)
	}
	caller.AddPeers([]netip.AddrPort{whole.Addr()})
	// A peer tells what it has a moment after it is connected.
	all := uint64(whole.info.Pieces())
	isComplete := func(p *torrent.PeerConn) bool { return p.PeerPieces().GetCardinality() == all }
	eventually(t, func() bool { return slices.ContainsFunc(caller.Download.torrent.PeerConns(), isComplete) },
		func() string { return "the complete peer has not told what it has" })
	caller.Prune(addresses(called))
	if n := caller.Progress().Peers; n != enoughPeers+1 {
		t.Errorf("%d peers are left of %d", n, enoughPeers+1)
	}
}

// Nodes that have everything leave each other alone, in whatever order they came to have it.
func TestCompletePeersLetGoOfEachOther(t *testing.T) {
	blob := testBlob(8 << 20)
	info, _ := testInfo(t, blob)
	origin := seeding(t, 1, info, onDisk(t, blob), ServerConfig{})
	nodes := crowd(t, 2, 6, info, blob, origin.Addr())
	for _, n := range nodes {
		n.mustComplete(t, blob)
	}
	if _, ok := origin.Withdraw(InfoHash(info)); !ok { // which keeps a few of those who need nothing
		t.Fatal("the origin seeds nothing")
	}
	connected := func() (list []int) {
		for _, n := range nodes {
			list = append(list, len(n.Download.torrent.PeerConns()))
		}
		return list
	}
	eventually(t, func() bool { return slices.Max(connected()) == 0 }, func() string {
		return fmt.Sprintf("complete nodes have connections: %v", connected())
	})
}

func TestPausedClientSendsNothingAndFetches(t *testing.T) {
	blob := testBlob(6 << 20)
	info, ref := testInfo(t, blob)
	i, err := ParseInfo(info)
	if err != nil {
		t.Fatal(err)
	}
	// n has the first half and fetches the rest; late wants everything, and only n has anything.
	n, late := fetch(t, 2, info, ref), fetch(t, 3, info, ref)
	for p := range i.Pieces() / 2 {
		start, length := i.Bounds(p)
		if err := n.Put(start, blob[start:start+length]); err != nil {
			t.Fatal(err)
		}
	}
	n.SetUploadLimit(1) // so that requests wait when the pause begins
	feed(t, late.Download, n.Addr())
	eventually(t, func() bool { return n.Progress().Uploaded > 0 && n.scheduler.waited() },
		func() string { return fmt.Sprint(n.Progress()) })
	n.SetPaused(true)
	n.SetUploadLimit(0)
	eventually(t, func() bool { return late.choked() }, func() string { return "the peer is not told" })
	before := late.Progress()

	good := holder(t, 4, info, blob)
	feed(t, n.Download, good.Addr())
	n.mustHold(t, blob)
	if p := late.Progress(); p.FromPeers != before.FromPeers {
		t.Errorf("a paused client sent %d bytes", p.FromPeers-before.FromPeers)
	}
	feed(t, late.Download, n.Addr(), good.Addr())
	late.mustHold(t, blob) // from the other

	// A torrent that is added while the client is paused is paused too.
	other := testBlob(2 << 20)
	otherInfo, otherRef := testInfo(t, other)
	fresh := fetchBy(t, n.Client, otherInfo, otherRef)
	oi, err := ParseInfo(otherInfo)
	if err != nil {
		t.Fatal(err)
	}
	fill(t, fresh, oi, other)
	if fresh.Download.torrent.Seeding() {
		t.Error("a torrent that was added during a pause seeds")
	}
	want := fetch(t, 5, otherInfo, otherRef)
	feed(t, want.Download, n.Addr())
	if p := fresh.Progress(); p.Uploaded != 0 {
		t.Errorf("a paused client sent %d bytes", p.Uploaded)
	}
	n.SetPaused(false)
	want.mustHold(t, other)
}

// choked reports whether there is a peer, and all have said that they answer nothing.
func (n node) choked() bool {
	n.Download.mu.Lock()
	defer n.Download.mu.Unlock()
	for _, c := range n.peers {
		if !c.choking {
			return false
		}
	}
	return len(n.peers) > 0
}

func TestAFullDownloadKeepsThePeersThatItDialed(t *testing.T) {
	blob := testBlob(1 << 20)
	info, ref := testInfo(t, blob)
	n := fetchWith(t, Config{Listen: netip.MustParseAddrPort("127.0.0.2:0"), MaxPeers: 2}, info, ref)
	n.AddPeers(addresses([]node{fetch(t, 3, info, ref), fetch(t, 4, info, ref)}))
	connected(t, n, 2)
	before := n.connectedTo()
	dialer := callFrom(5)
	conn, err := dialer.Dial("tcp", n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, _ = conn.Write(openRogue(t, 5, info, blob).handshake())
	if _, _, err := readHandshake(conn); err == nil {
		t.Error("a third peer is answered")
	}
	if after := n.connectedTo(); !maps.Equal(before, after) {
		t.Errorf("connected to %v, want still to %v", after, before)
	}
}
