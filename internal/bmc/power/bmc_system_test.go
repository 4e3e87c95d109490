//go:build system

package power

import (
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/ipmisim"
)

// startIPMISim starts a BMC that is not ours, and has older ciphers.
func startIPMISim(t *testing.T, at netip.AddrPort) {
	t.Helper()
	b, err := ipmisim.Start(t.TempDir(), at, at, exec.Command) // nobody reads its console
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Close() })
}

// The packet goes to port 9, where only root can listen.
func TestWakeOnLANSendsAMagicPacket(t *testing.T) {
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 9), Port: 9})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	m := bmc.Machine{Node: "n1", MACs: []fleet.MAC{{2, 0, 0, 0, 0, 1}}, BMC: fleet.BMC{Driver: fleet.BMCWakeOnLAN}}
	m.Subnet = netip.MustParsePrefix("127.0.0.9/32")
	if got := do(t, m, On); got != (Result{Node: "n1"}) {
		t.Errorf("on: %+v", got)
	}
	packet := make([]byte, 200)
	n, err := conn.Read(packet)
	if want := strings.Repeat("\xff", 6) + strings.Repeat("\x02\x00\x00\x00\x00\x01", 16); err != nil || string(packet[:n]) != want {
		t.Errorf("packet %q, %v", packet[:n], err)
	}
	if got := do(t, m, Off); !strings.Contains(got.Error, "only switch it on") {
		t.Errorf("off: %+v", got)
	}
}

func TestIPMISwitchesMachinesOfOpenIPMI(t *testing.T) { switchByIPMI(t, startIPMISim) }

func TestIPMISwitchesMachinesOfOpenIPMIOverIPv6(t *testing.T) {
	free, err := net.ListenUDP("udp6", &net.UDPAddr{IP: net.IPv6loopback})
	if err != nil {
		t.Fatal(err)
	}
	at := free.LocalAddr().(*net.UDPAddr).AddrPort()
	if err := free.Close(); err != nil {
		t.Fatal(err)
	}
	startIPMISim(t, at)
	login := fleet.BMC{Address: at.Addr(), Port: int(at.Port()), User: "admin", Password: fleet.Secret("secret")}
	if got := do(t, bmc.Machine{Node: "n1", BMC: login}, On); got != (Result{Node: "n1", State: StateOn}) {
		t.Errorf("on: %+v", got)
	}
}
