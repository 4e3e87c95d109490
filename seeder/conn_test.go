package seeder

import (
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// backlog writes to a connection that nobody reads until it takes no more, and returns how many bytes wait unsent.
func backlog(t *testing.T, conn net.Conn) int {
	t.Helper()
	block := make([]byte, 16<<10)
	for {
		if err := conn.SetWriteDeadline(time.Now().Add(200 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(block); errors.Is(err, os.ErrDeadlineExceeded) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	waiting := 0
	var failed error
	if err := raw.Control(func(fd uintptr) { waiting, failed = unix.IoctlGetInt(int(fd), unix.SIOCOUTQNSD) }); err != nil || failed != nil {
		t.Fatal(err, failed)
	}
	return waiting
}

func TestLittleWaitsUnsent(t *testing.T) {
	l, err := openPort(netip.MustParseAddrPort("127.0.0.1:0"))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	d := netDialer(netip.MustParseAddr("127.0.0.2"))
	dialled, err := d.DialContext(t.Context(), "tcp4", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer dialled.Close()
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	for name, conn := range map[string]net.Conn{"called": dialled, "calling": accepted} {
		if n := backlog(t, conn); n > 256<<10 {
			t.Errorf("%d bytes wait for a peer that was %s", n, name)
		}
	}
}

// address returns the n-th of many addresses.
func address(n int) netip.Addr {
	return netip.AddrFrom4([4]byte{10, byte(n >> 16), byte(n >> 8), byte(n)})
}

func testDoor(allow func(netip.Addr) bool) (*connLimiter, *tally) {
	log := new(tally)
	return newConnLimiter(allow, slog.New(slog.NewTextHandler(log, nil))), log
}

func TestStrangersAreNotAnswered(t *testing.T) {
	d, log := testDoor(func(a netip.Addr) bool { return a == address(1) })
	now := time.Now()
	for range 3 {
		if d.admit(address(2), now) != nil || len(d.addrs) != 0 {
			t.Errorf("a stranger was let in, or remembered: %d callers", len(d.addrs))
		}
	}
	for n := range 2 * maxStrangers {
		d.admit(address(2+n), now)
	}
	if lines := log.with("belongs to no node"); len(lines) != maxStrangers || !strings.Contains(lines[0], address(2).String()) {
		t.Errorf("%d strangers were logged, want %d, once each", len(lines), maxStrangers)
	}
	if d.admit(address(1), now) == nil {
		t.Error("a member was not let in")
	}
}

func TestAStrangerGainsNothingByChangingItsIPv6Address(t *testing.T) {
	member, now := netip.MustParseAddr("fd00::1"), time.Now()
	d, log := testDoor(func(a netip.Addr) bool { return a == member })
	for a, n := member.Next(), 0; n < 2*maxAddrs; a, n = a.Next(), n+1 {
		if d.admit(a, now) != nil {
			t.Fatalf("%s was let in", a)
		}
	}
	if lines := log.with("belongs to no node"); len(d.addrs) > 0 || len(lines) > maxStrangers {
		t.Errorf("%d addresses are counted and %d logged, want none and %d", len(d.addrs), len(lines), maxStrangers)
	}
	if d.admit(member, now) == nil {
		t.Error("a member of the same subnet was not let in")
	}
}

func TestHalfOpenCallsAreBounded(t *testing.T) {
	d, _ := testDoor(nil)
	now := time.Now()
	var first *connSlot
	for range maxHandshakingPerAddr {
		first = d.admit(address(0), now)
	}
	if first == nil || d.admit(address(0), now) != nil {
		t.Error("the calls of one address that have not begun are not bounded as they should be")
	}
	for n := 1; d.handshaking < maxHandshaking; n++ {
		if d.admit(address(n), now) == nil {
			t.Fatalf("address %d was not let in, with %d calls that have not begun", n, d.handshaking)
		}
	}
	if d.admit(address(1<<16), now) != nil {
		t.Error("the calls that have not begun are not bounded")
	}
	first.release()
	if d.admit(address(1<<16), now) == nil {
		t.Error("a call that ended has left no room")
	}
}

func TestConnectionsOfOneAddressAreBounded(t *testing.T) {
	d, _ := testDoor(nil)
	now := time.Now()
	var last *connSlot
	for n := range maxEstablishedPerAddr {
		now = now.Add(time.Second)
		last = d.admit(address(0), now)
		if last == nil || !last.establish() {
			t.Fatalf("connection %d was not let in", n)
		}
	}
	more := d.admit(address(0), now)
	if more == nil || more.establish() {
		t.Error("the connections of one address are not bounded")
	}
	last.release()
	if !more.establish() {
		t.Error("a connection that ended has left no room")
	}
	more.release()
	if d.established != maxEstablishedPerAddr-1 || d.handshaking != 0 {
		t.Errorf("%d connections and %d calls are left", d.established, d.handshaking)
	}
}

func TestAFloodIsNotAnsweredForAWhile(t *testing.T) {
	d, _ := testDoor(nil)
	now := time.Now()
	call := func() bool {
		p := d.admit(address(0), now)
		if p != nil {
			p.release()
		}
		return p != nil
	}
	for n := range maxConnsPerSecond {
		if !call() {
			t.Fatalf("call %d was not answered", n)
		}
	}
	for range 100 {
		if call() {
			t.Fatal("a flood was answered")
		}
	}
	if p := d.admit(address(1), now); p == nil {
		t.Error("another address was not answered meanwhile")
	}
	now = now.Add(floodTimeout)
	if !call() {
		t.Error("nothing is answered after the pause")
	}
}

func TestCallersAreForgotten(t *testing.T) {
	d, _ := testDoor(nil)
	now := time.Now()
	for n := range maxAddrs {
		d.admit(address(n), now).release()
	}
	if d.admit(address(maxAddrs), now) != nil {
		t.Error("more addresses are remembered than should be")
	}
	later := now.Add(addrMemory + time.Second)
	if d.admit(address(maxAddrs), later) == nil || len(d.addrs) != 1 {
		t.Errorf("%d addresses are remembered, want 1", len(d.addrs))
	}
}
