//go:build system

package bootnet

import (
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
)

// plug6 makes the port eth0, which is down, and runs dnsmasq at the other end of its cable, in another namespace.
// That end has the address fd77::1 and the further ones, and advertises the prefix for autoconfiguration.
func plug6(t *testing.T, further ...string) {
	t.Helper()
	script := "read _; ip link set head0 addrgenmode none up; ip address add fe80::1/64 dev head0 nodad\n"
	for _, a := range append(further, "fd77::1") {
		script += "ip address add " + a + "/64 dev head0 nodad\n"
	}
	script += `exec dnsmasq --no-daemon --conf-file= --port=0 --leasefile-ro --interface=head0 --enable-ra \
		--dhcp-range=fd77::100,fd77::200,slaac --dhcp-host=` + nodeMAC.String() + `,[fd77::21] \
		--dhcp-option=option6:dns-server,[fd77::53] --dhcp-option=option6:domain-search,example.org`
	server := exec.Command("sh", "-ec", script)
	server.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	server.Stderr = os.Stderr
	start, err := server.StdinPipe()
	must(t, err)
	must(t, server.Start())
	t.Cleanup(func() {
		must(t, server.Process.Kill())
		_ = server.Wait() // it was killed
	})
	port := &netlink.Veth{LinkAttrs: netlink.NewLinkAttrs(), PeerName: "head0"}
	port.Name, port.HardwareAddr, port.PeerNamespace = "eth0", nodeMAC[:], netlink.NsPid(server.Process.Pid)
	must(t, netlink.LinkAdd(port))
	_, err = start.Write([]byte("\n"))
	must(t, err)
}

func port6() Port {
	return Port{MAC: nodeMAC, Subnet: netip.MustParsePrefix("fd77::/64")}
}

func ip(t *testing.T, args string) string {
	t.Helper()
	out, err := exec.Command("ip", strings.Fields(args)...).CombinedOutput()
	must(t, err)
	return string(out)
}

// awaitLocalRoute returns when this machine can connect to an address that it has just been given. Even with nodad, the
// kernel adds the local route only after it has answered. An earlier connection leaves by the cable, and keeps to it.
func awaitLocalRoute(t *testing.T, address string) {
	t.Helper()
	for ip(t, "-6 route show table local "+address) == "" {
		time.Sleep(10 * time.Millisecond) // inNamespace ends a test that hangs
	}
}

func TestConfigureByDHCPv6(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	plug6(t)
	port := port6()
	port.Gateway, port.MTU = netip.MustParseAddr("fe80::99"), 1400
	for range 2 { // the second time as after a crash of the agent
		b, err := port.Configure(t.Context())
		must(t, err)
		if got, want := b.String(), "eth0 (52:54:00:12:34:56) fd77::21/64 from fe80::1"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if !slices.Equal(b.Lease.DNS, []netip.Addr{netip.MustParseAddr("fd77::53")}) || b.Lease.Domain != "example.org" {
			t.Errorf("got the name servers %v and the domain %q", b.Lease.DNS, b.Lease.Domain)
		}
		if got := ip(t, "-6 address show eth0 dynamic"); got != "" {
			t.Errorf("got %s, want no address beside the node's own", got)
		}
		// A later address is one that the kernel prefers, like those of autoconfiguration.
		ip(t, "address replace fd77::2/64 dev eth0 nodad valid_lft 600 preferred_lft 600")
		awaitLocalRoute(t, "fd77::2")
		listener, err := net.Listen("tcp", "[fd77::2]:0")
		must(t, err)
		conn, err := DialPrivileged(b.Lease.Source())(t.Context(), "tcp", listener.Addr().String())
		must(t, err)
		if from := conn.LocalAddr().String(); !strings.HasPrefix(from, "[fd77::21]:") {
			t.Errorf("connected from %s, want the node's address", from)
		}
		must(t, conn.Close())
		must(t, listener.Close())
	}
	if got, err := os.ReadFile("/proc/sys/net/ipv6/conf/eth0/autoconf"); string(got) != "0\n" {
		t.Errorf("autoconf is %q (%v), want 0", got, err)
	}
	for args, want := range map[string]string{
		"-6 address show eth0 permanent": "fd77::21/64",
		"-6 route show default":          "via fe80::99",
		"link show eth0":                 "mtu 1400",
	} {
		if got := ip(t, args); !strings.Contains(got, want) {
			t.Errorf("ip %s: got %s, want %s", args, got, want)
		}
	}
}

func TestAdvertisedRouteOutlastsForwarding(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	plug6(t)
	_, err := port6().Configure(t.Context())
	must(t, err)
	for ip(t, "-6 route show default") == "" {
		time.Sleep(10 * time.Millisecond) // inNamespace ends a test that hangs
	}
	must(t, os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte("1"), 0))
	if got := ip(t, "-6 route show default"); !strings.Contains(got, "via fe80::1") {
		t.Errorf("got the default route %q, want the advertised one", got)
	}
}

func TestADuplicateAddressIsReported(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	plug6(t, "fd77::21")
	must(t, netlink.LinkSetUp(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: "eth0"}}))
	_, err := port6().RequestLease(t.Context(), "eth0") // the other end is up after that
	must(t, err)
	b := Interface{Name: "eth0", Lease: Lease{Prefix: netip.MustParsePrefix("fd77::21/64")}}
	must(t, b.configure())
	if !strings.Contains(b.String(), "has this address too") {
		t.Errorf("got %s, want the other machine", b)
	}
}

func TestSwitchedOffIPv6IsNamed(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	plug6(t)
	must(t, os.WriteFile("/proc/sys/net/ipv6/conf/eth0/disable_ipv6", []byte("1"), 0))
	if _, err := port6().Configure(t.Context()); err == nil || !strings.Contains(err.Error(), "disable_ipv6") {
		t.Errorf("got %v, want an error that names disable_ipv6", err)
	}
}
