//go:build system

package power

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
)

// cableToSleeper moves the test's goroutine into a new network namespace, where it has an address. It returns the
// socket for Wake-on-LAN of a machine at the other end of its cable.
//
// test/lab could do this, but it imports this package, so go would compile half of samara again for these tests.
func cableToSleeper(t *testing.T, address string) *net.UDPConn {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	runtime.LockOSThread() // the thread ends with the test
	must(unix.Unshare(unix.CLONE_NEWNET))
	sleeper, err := os.Open("/proc/thread-self/ns/net")
	must(err)
	defer func() { must(sleeper.Close()) }()
	inSleeper, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	must(err)
	defer inSleeper.Close()
	conn, err := net.ListenUDP("udp6", &net.UDPAddr{Port: 9})
	must(err)
	t.Cleanup(func() { must(conn.Close()) })

	must(unix.Unshare(unix.CLONE_NEWNET))
	port := netlink.NewVeth(netlink.LinkAttrs{Name: "controller", Flags: net.FlagUp, TxQLen: -1})
	port.PeerName, port.PeerNamespace = "sleeper", netlink.NsFd(sleeper.Fd())
	must(netlink.LinkAdd(port))
	own, err := netlink.ParseAddr(address)
	must(err)
	must(netlink.AddrAdd(port, own))
	peer, err := inSleeper.LinkByName(port.PeerName)
	must(err)
	must(inSleeper.LinkSetUp(peer))
	return conn
}

func TestWakeOnLANReachesAnIPv6Link(t *testing.T) {
	conn := cableToSleeper(t, "fd77::1/64")
	wake := func(subnet string) error {
		m := bmc.Machine{MACs: []fleet.MAC{{2, 0, 0, 0, 0, 1}}, Subnet: netip.MustParsePrefix(subnet)}
		return wakeOnLAN{m}.act(t.Context(), On, true)
	}
	packet, n := make([]byte, 200), 0
	var err error
	for try := 0; n <= 0 && try < 60; try++ { // a new link may not carry packets yet
		failed := errors.Join(wake("fd77::/64"), conn.SetReadDeadline(time.Now().Add(time.Second)))
		n, err = conn.Read(packet)
		err = errors.Join(failed, err)
	}
	want := strings.Repeat("\xff", 6) + strings.Repeat("\x02\x00\x00\x00\x00\x01", 16)
	if string(packet[:n]) != want {
		t.Errorf("packet %q, %v", packet[:n], err)
	}
	if err := wake("fd78::/64"); err == nil || !strings.Contains(err.Error(), "no address in") {
		t.Errorf("behind a router: %v", err)
	}
}
