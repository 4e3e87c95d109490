//go:build system

package bootnet

import (
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv4/server4"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// inNamespace reports whether the test runs in a network of its own, with that network's sysfs. If not, it has run the
// test in one.
func inNamespace(t *testing.T) bool {
	t.Helper()
	const variable = "BOOTNET_TEST_NAMESPACE"
	if os.Getenv(variable) != "" {
		must(t, unix.Mount("sysfs", "/sys", "sysfs", 0, ""))
		must(t, unix.Mount("proc", "/proc", "proc", 0, "")) // in a container, /proc/sys is read-only
		return true
	}
	c := exec.CommandContext(t.Context(), "/proc/self/exe", "-test.run=^"+t.Name()+"$", "-test.timeout=5m")
	c.Env = append(os.Environ(), variable+"=1")
	c.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNET | unix.CLONE_NEWNS, Pdeathsig: unix.SIGKILL}
	if out, err := c.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	return false
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// plug makes a port with nodeMAC that is down, and a DHCP server at the other end of its cable.
func plug(t *testing.T, name string, serve server4.Handler) netlink.Link {
	t.Helper()
	port := &netlink.Veth{LinkAttrs: netlink.NewLinkAttrs(), PeerName: "head0"}
	port.Name, port.HardwareAddr = name, nodeMAC[:]
	must(t, netlink.LinkAdd(port))
	t.Cleanup(func() { must(t, netlink.LinkDel(port)) })
	head, err := netlink.LinkByName("head0")
	must(t, err)
	must(t, netlink.AddrAdd(head, &netlink.Addr{IPNet: ipNet(netip.MustParsePrefix("10.1.0.1/16"))}))
	must(t, netlink.LinkSetUp(head))
	server, err := server4.NewServer("head0", &net.UDPAddr{Port: dhcpv4.ServerPort}, serve)
	must(t, err)
	t.Cleanup(func() { must(t, server.Close()) })
	go func() { _ = server.Serve() }() // until it is closed
	return port
}

func TestTheBootPortGetsItsName(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	const renamed = "4" // NET_NAME_RENAMED, which udev keeps
	for name, c := range map[string]struct{ names, want, other, failure string }{
		"a free name":              {names: "eno1", want: "eno1", other: "eth0"},
		"the name of another port": {names: "eth0", want: "eth0", other: "eth1"},
		"the name that it has":     {names: "eth1", want: "eth1", other: "eth0"},
		"the names of a bond":      {names: "eth0,eth1", want: "eth1", other: "eth0"},
		"a name that is not valid": {names: "a/b", want: "eth1", other: "eth0", failure: "name a/b rejected"},
		"the name of the loopback": {names: "lo", want: "eth1", other: "eth0", failure: "name lo rejected"},
	} {
		t.Run(name, func(t *testing.T) {
			other := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "eth0"}, PeerName: "far0"}
			must(t, netlink.LinkAdd(other))
			defer func() { must(t, netlink.LinkDel(other)) }()
			plug(t, "eth1", serveDHCP)
			port := Port{MAC: nodeMAC, Names: strings.Split(c.names, ",")}
			b, err := port.Configure(t.Context())
			must(t, err)
			if b.Name != c.want || !strings.Contains(b.String(), c.failure) || (b.NameFailure == "") != (c.failure == "") {
				t.Errorf("got %s, want %s %s", b, c.want, c.failure)
			}
			if got := sysfs.Text("/sys/class/net/"+c.want, "name_assign_type"); got != renamed {
				t.Errorf("name_assign_type is %q, want %s", got, renamed)
			}
			if l, err := netlink.LinkByName(c.other); err != nil || l.Attrs().Index != other.Index {
				t.Errorf("the other port is not %s: %v", c.other, err)
			}
			changes := sysfs.Text("/sys/class/net/"+c.want, "carrier_changes")
			b, err = port.Configure(t.Context()) // as after a crash of the agent
			if got := sysfs.Text("/sys/class/net/"+c.want, "carrier_changes"); err != nil || got != changes {
				t.Errorf("a second time: %s, %v, and %s changes of the carrier; want %s", b, err, got, changes)
			}
		})
	}
}

// The server stands for a switch that drops the first frame after the MTU has changed.
func TestConfigureWaitsUntilThePortForwardsWithItsMTU(t *testing.T) {
	if !inNamespace(t) {
		return
	}
	var frames atomic.Int32
	plug(t, "eth0", func(conn net.PacketConn, peer net.Addr, m *dhcpv4.DHCPv4) {
		if sysfs.Text("/sys/class/net/eth0", "mtu") != "1400" || frames.Add(1) > 1 {
			serveDHCP(conn, peer, m)
		}
	})
	b, err := Configure(t.Context(), nodeMAC)
	if err != nil || b.MTUFailure != "" || frames.Load() < 2 {
		t.Errorf("got %s, %v after %d frames with the new MTU; want a lease after one was dropped", b, err, frames.Load())
	}
}
