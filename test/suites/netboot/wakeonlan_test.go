//go:build system

package netboot_test

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/test/lab"
)

func TestWakeOnLANReachesAnIPv6Link(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	network, _ := lab.IPv6.NetworkFor(t, "samara-wol")
	controller, err := network.AddHost(1)
	must(err)
	sleeper, err := network.AddHost(2)
	must(err)
	var conn *net.UDPConn
	must(sleeper.Do(func() (err error) {
		conn, err = net.ListenUDP("udp6", &net.UDPAddr{Port: 9})
		return err
	}))
	defer func() { _ = conn.Close() }()
	wake := func(subnet netip.Prefix) error {
		m := power.Machine{MACs: []fleet.MAC{{2, 0, 0, 0, 0, 1}}, Subnet: subnet}
		return controller.Do(func() error { return power.Wake(t.Context(), m) })
	}
	packet, n := make([]byte, 200), 0
	for try := 0; n <= 0 && try < 60; try++ { // a new link may not carry packets yet
		failed := wake(lab.IPv6.Subnet())
		must(conn.SetReadDeadline(time.Now().Add(time.Second)))
		n, err = conn.Read(packet)
		err = errors.Join(failed, err)
	}
	want := strings.Repeat("\xff", 6) + strings.Repeat("\x02\x00\x00\x00\x00\x01", 16)
	if string(packet[:n]) != want {
		t.Errorf("packet %q, %v", packet[:n], err)
	}
	if err := wake(netip.MustParsePrefix("fd78::/64")); err == nil || !strings.Contains(err.Error(), "no address in") {
		t.Errorf("behind a router: %v", err)
	}
}
