//go:build system && long

package e2e

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// runIn runs commands in a namespace. None of their words has a blank.
func runIn(t *testing.T, space lab.Namespace, commands ...string) {
	t.Helper()
	for _, command := range commands {
		words := strings.Fields(command)
		if _, err := space.Output(t.Context(), words[0], words[1:]...); err != nil {
			t.Fatal(err)
		}
	}
}

// daemon runs a program of the site in a namespace, until the test ends.
func (s *scene) daemon(t *testing.T, space lab.Namespace, program string, args ...string) {
	t.Helper()
	p, err := lab.StartProcess(program, filepath.Join(s.dir, program+".log"), space.Command(program, args...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
}

// radvd makes a namespace a router that advertises a subnet on its bridge. Machines make up further addresses in it.
func (s *scene) radvd(t *testing.T, space lab.Namespace, subnet string) {
	t.Helper()
	config := filepath.Join(t.TempDir(), "radvd.conf")
	text := fmt.Sprintf("interface %s { AdvSendAdvert on; AdvManagedFlag on; prefix %s { AdvAutonomous on; }; };\n",
		lab.Bridge, subnet)
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	runIn(t, space, "sysctl -q net.ipv6.conf.all.forwarding=1")
	s.daemon(t, space, "radvd", "--nodaemon", "--logmethod=stderr", "--config="+config, "--pidfile="+config+".pid")
}

// awaitLinkLocal waits until the link-local addresses of a namespace can be used.
func awaitLinkLocal(t *testing.T, space lab.Namespace, devices ...string) {
	t.Helper()
	for _, device := range devices {
		eventually(t, device+" has a link-local address", func(ctx context.Context) (bool, string) {
			out, err := space.Output(ctx, "ip", "-6", "address", "show", "dev", device, "scope", "link", "-tentative")
			return out != "", fmt.Sprint(err)
		})
	}
}

// wantNoAdvertisements checks that no controller has sent one.
func wantNoAdvertisements(t *testing.T, capture string) {
	t.Helper()
	if got := decoded(t, capture, "icmpv6.type == 134 and eth.src[0:5] == 02:77:00:00:02"); got != "" {
		t.Errorf("controllers advertise beside a router:\n%s", got)
	}
}

// TestIPv6ByHTTPBesideARouter discovers a machine with UEFI HTTP boot, on a link where radvd advertises.
func TestIPv6ByHTTPBesideARouter(t *testing.T) {
	t.Parallel()
	s := newSceneOn(t, lab.IPv6, "radvd", 3, small)
	s.mustRun(t, "network", "set", "radvd", "--no-router=false")
	s.radvd(t, s.network.Namespace, "fd77::/64")
	judge := s.record(t)
	g := newGuest6("n1", 11, lab.UEFIHTTP, small)
	s.mustRun(t, "node", "add", g.Name, "--ip6", g.ip.String(), "--image", small, "--kernel-arg", "console=ttyS0")
	s.mustRun(t, "node", "discover", g.Name)
	wantPhases(t, s.mustUp(t, g, s.power(t, g.Machine)), "by HTTP")
	wantNoAdvertisements(t, judge())
}

// TestIPv6ThroughARelay boots by PXE behind a router with radvd and ISC's relay agent.
func TestIPv6ThroughARelay(t *testing.T) {
	t.Parallel()
	s := newSceneOn(t, lab.IPv6, "relay6", 3, small)
	far, err := lab.IPv6.NewNetwork(s.network.Name+".far", false) // its name makes it go with the scene's network
	if err != nil {
		t.Fatal(err)
	}
	runIn(t, s.network.Namespace, "ip link add far type veth peer name up0 netns "+far.Name,
		"ip link set far master br0 up")
	runIn(t, far.Namespace, "ip address del fd77::254/64 dev br0", "ip address add fd78::254/64 dev br0 nodad",
		"ip address add fd77::253/64 dev up0 nodad", "ip link set up0 up",
		"ip link add port type veth peer name plug", "ip link set port master br0 up", "ip link set plug up") // a carrier
	relay := []string{"-6", "-d", "--no-pid", "-I", "-l", lab.Bridge}
	for _, c := range s.cluster.Controllers {
		runIn(t, c.Host.Namespace, "ip route add fd78::/64 via fd77::253")
		relay = append(relay, "-u", c.Host.Address.String()+"%up0")
	}
	awaitLinkLocal(t, far.Namespace, lab.Bridge, "up0")
	s.radvd(t, far.Namespace, "fd78::/64")
	s.daemon(t, far.Namespace, "dhcrelay", relay...)
	s.mustRun(t, "network", "add", "rack2", "--subnet", "fd78::/64")
	judge := s.record(t)

	g := newGuest6("n1", 11, lab.UEFIPXE, small)
	g.ip = netip.MustParseAddr("fd78::11")
	s.add(t, g)
	vm, err := far.Boot(g.Machine, s.accel, s.dir)
	if err != nil {
		t.Fatal(err)
	}
	wantPhases(t, s.mustUp(t, g, vm), "by TFTP")
	if got := decoded(t, judge(), "dhcpv6.msgtype == 13 and dhcpv6.interface_id"); got == "" {
		t.Error("no reply has the relay agent's interface ID")
	}
}

// TestIPv6BesideAnotherServer boots where dnsmasq advertises the subnet and gives firmware an address of its pool.
func TestIPv6BesideAnotherServer(t *testing.T) {
	t.Parallel()
	s := newSceneOn(t, lab.IPv6, "proxy6", 3, small)
	s.mustRun(t, "network", "set", "proxy6", "--no-router=false", "--dhcp", "proxy")
	leases := filepath.Join(s.dir, "leases")
	s.daemon(t, s.network.Namespace, "dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--port=0", "--log-dhcp",
		"--interface="+lab.Bridge, "--dhcp-leasefile="+leases, "--enable-ra", "--dhcp-range=fd77::1000,fd77::1fff,64",
		"--dhcp-userclass=set:samara,iPXE", "--dhcp-userclass=set:samara,samara", "--dhcp-ignore=tag:samara")
	judge := s.record(t)
	guests := []guest{newGuest6("n1", 11, lab.UEFIPXE, small), newGuest6("n2", 12, lab.UEFIHTTP, small)}
	for _, g := range guests {
		s.switchOn(t, g)
	}
	for i, g := range guests {
		wantPhases(t, s.mustUp(t, g, s.vms[g.Name]), []string{"by TFTP", "by HTTP"}[i])
	}
	capture := judge()
	wantNoAdvertisements(t, capture)
	if got := decoded(t, capture, "tftp.opcode == 1 and ipv6.src == fd77::1000/116"); got == "" {
		t.Error("the firmware of n1 has not fetched its loader from an address of the site's pool")
	}
}

// TestIPv6WithSecureBoot boots shim and GRUB by PXE and by HTTP, and has both boots attested.
func TestIPv6WithSecureBoot(t *testing.T) {
	t.Parallel()
	s := newSceneOn(t, lab.IPv6, "secure6", 3)
	s.importSigned(t, signed, "trixie", "amd64", "")
	judge := s.record(t)
	guests := []guest{newGuest6("n1", 11, lab.UEFIPXE, signed), newGuest6("n2", 12, lab.UEFIHTTP, signed)}
	for _, g := range guests {
		g.SecureBoot, g.TPM = true, t.TempDir()
		s.switchOn(t, g, "--secure-boot", "--attestation", "require")
	}
	for i, g := range guests {
		b := s.mustUp(t, g, s.vms[g.Name])
		s.wantVerified(t, s.vms[g.Name], b, "")
		wantPhases(t, b, []string{"by TFTP", "by HTTP"}[i])
	}
	judge()
}

// TestBothFamiliesOnOneLink adds an IPv6 network to a cluster of IPv4. The firmware of both machines boots over IPv6,
// although one of the nodes has an IPv4 address too, with which it then runs.
func TestBothFamiliesOnOneLink(t *testing.T) {
	t.Parallel()
	s := newScene(t, "both", 3, small)
	for i, c := range s.cluster.Controllers {
		if err := c.Host.AddAddress(lab.Port, netip.PrefixFrom(lab.IPv6.Address(i+1), 64)); err != nil {
			t.Fatal(err)
		}
	}
	s.mustRun(t, "network", "add", "six", "--subnet", "fd77::/64", "--no-router")
	six, both := newGuest6("n1", 11, lab.UEFIPXE, small), newGuest("n2", 12, lab.UEFIPXE, small)
	both.IPv6 = true
	s.switchOn(t, six)
	s.switchOn(t, both, "--ip6", "fd77::12")
	for _, g := range []guest{six, both} {
		b := s.mustUp(t, g, s.vms[g.Name])
		if !lab.Reached(b, fleet.PhaseInitramfs) || shown(t, s.vms[g.Name], " "+g.ip.String()+"/") == 0 {
			t.Errorf("%s does not run at %s, or its timeline is not whole: %v", g.Name, g.ip, b.Phases)
		}
		if b.Swarm.FromPeers != 0 {
			t.Errorf("%s got %d bytes from a peer, and has none of its family", g.Name, b.Swarm.FromPeers)
		}
	}
}
