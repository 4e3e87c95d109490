// Package bmctest starts fake BMCs for the tests of internal/bmc, and returns their machines.
package bmctest

import (
	"io"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"github.com/bougou/go-ipmi/pkg/types"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/test/fakes/ipmi"
	"github.com/samara-hpc/samara/test/fakes/personality"
	"github.com/samara-hpc/samara/test/fakes/redfish"
)

// NewRedfishServer starts a BMC at all addresses of the loopback interface.
func NewRedfishServer(t *testing.T, p personality.Name) *redfish.Server {
	t.Helper()
	l, err := net.Listen("tcp4", "0.0.0.0:0")
	if err != nil {
		t.Fatal(err)
	}
	r := redfish.StartAs(l, p, nil)
	t.Cleanup(r.Close)
	return r
}

// MachineOf returns the machine behind a server, as its node is configured.
func MachineOf(t *testing.T, r *redfish.Server) bmc.Machine {
	t.Helper()
	port := r.Listener.Addr().(*net.TCPAddr).Port
	mac, err := fleet.ParseMAC(redfish.MAC)
	if err != nil {
		t.Fatal(err)
	}
	return bmc.Machine{Node: "n1", MACs: []fleet.MAC{mac}, BMC: fleet.BMC{
		Address:     netip.MustParseAddr("127.0.0.1"),
		Port:        port,
		User:        "admin",
		Password:    fleet.Secret("secret"),
		Driver:      fleet.BMCRedfish,
		Certificate: r.Fingerprint(),
	}}
}

// RunningServer starts the BMC of a machine that is on.
func RunningServer(t *testing.T, p personality.Name) *redfish.Server {
	t.Helper()
	r := NewRedfishServer(t, p)
	r.On = true
	return r
}

// CountRequests returns how many requests to a server contain a text.
func CountRequests(r *redfish.Server, part string) (n int) {
	for _, line := range r.Requests {
		if strings.Contains(line, part) {
			n++
		}
	}
	return n
}

// NewIPMI starts the BMC of a vendor, and returns it with its machine.
func NewIPMI(t *testing.T, p personality.Name) (*ipmi.Server, bmc.Machine) {
	t.Helper()
	conn, err := net.ListenUDP("udp4", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	b, err := ipmi.StartAs(conn, p)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	login := fleet.BMC{Address: b.Address.Addr(), Port: int(b.Address.Port()), User: "admin", Password: []byte("secret")}
	return b, bmc.Machine{Node: "n1", BMC: login}
}

type ipmiTest = func(t *testing.T, b *ipmi.Server, m bmc.Machine)

// EachIPMI runs a test with the BMC of each vendor, by IPMI 2.0.
func EachIPMI(t *testing.T, test ipmiTest) { EachDriver(t, test, fleet.BMCLANPlus) }

// EachVersion runs a test with the BMC of each vendor, by each version of IPMI that it has.
func EachVersion(t *testing.T, test ipmiTest) { EachDriver(t, test, fleet.BMCLANPlus, fleet.BMCLAN) }

// EachDriver runs the tests all at once, since they mostly wait for timers.
func EachDriver(t *testing.T, test ipmiTest, drivers ...string) {
	var tests sync.WaitGroup
	for _, p := range personality.All() {
		for _, driver := range drivers {
			if driver == fleet.BMCLAN && ipmi.ModelOf(p).OpenBMC {
				continue
			}
			tests.Go(func() {
				t.Run(string(p)+"/"+driver, func(t *testing.T) {
					b, m := NewIPMI(t, p)
					m.BMC.Driver = driver
					test(t, b, m)
				})
			})
		}
	}
	tests.Wait()
}

// Expect reads a text from a console.
func Expect(t *testing.T, c io.Reader, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(c, got); err != nil || string(got) != want {
		t.Fatalf("the console printed %.200q, want %.200q; %v", got, want, err)
	}
}

// ExpectLogin reads up to the machine's prompt, after the BMC's echo of a command.
func ExpectLogin(t *testing.T, c io.Reader) {
	t.Helper()
	for got := ""; !strings.HasSuffix(got, "login: "); {
		var b [1]byte
		if _, err := c.Read(b[:]); err != nil {
			t.Fatalf("the console printed %q, and no login prompt: %v", got, err)
		}
		got += string(b[:])
	}
}

// SMT returns BIOS settings that give SMT a value.
func SMT(value string) map[string]string { return map[string]string{redfish.SMT: value} }

// ListInterfaces makes sure that a system lists an Ethernet interface, as OpenBMC does not by itself.
func ListInterfaces(r *redfish.Server) {
	card := redfish.Object{"MACAddress": redfish.OnboardMAC}
	r.Resources[r.System]["EthernetInterfaces"] = r.Add(r.System+"/EthernetInterfaces", "3", card)
}

// SetSOLParameter sets a configuration parameter of Serial over LAN in a BMC.
func SetSOLParameter(t *testing.T, b *ipmi.Server, selector, value byte) {
	t.Helper()
	if code := b.BMC.SOL.Config().SetParam(selector, []byte{value}); code != types.CodeOK {
		t.Errorf("set SOL parameter %d to %d: %v", selector, value, code)
	}
}
