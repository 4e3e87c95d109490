//go:build system

package netboot_test

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	netlab "github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// An oldHead is the boot server that nodes are moved from: ISC dhcpd, set up as Warewulf 4 does it, and HTTP for boot scripts.
type oldHead struct {
	*netlab.Host
	t     *testing.T
	dir   string
	dhcpd *netlab.Process
}

// dhcpdConf has an address for each node, and a range for all other machines.
const dhcpdConf = `
authoritative;
ddns-update-style none;
allow booting;
option architecture-type code 93 = unsigned integer 16;
if exists user-class and option user-class = "iPXE" {
  filename "http://10.77.0.9:9873/ipxe/${mac:hexhyp}";
} elsif option architecture-type = 00:00 {
  filename "/warewulf/undionly.kpxe";
}
subnet 10.77.0.0 netmask 255.255.255.0 {
  max-lease-time 120;
  next-server 10.77.0.9;
  range 10.77.0.100 10.77.0.120;
}
include "%s/samara.conf";
`

func newOldHead(t *testing.T, network *netlab.Network, nodes int) *oldHead {
	t.Helper()
	need(t, "dhcpd", "isc-dhcp-server")
	h, err := network.AddHost(9)
	if err != nil {
		t.Fatal(err)
	}
	o := &oldHead{Host: h, t: t, dir: t.TempDir()}
	conf := fmt.Sprintf(dhcpdConf, o.dir)
	for i := 1; i <= nodes; i++ {
		conf += fmt.Sprintf("host n%d-default { hardware ethernet %s; fixed-address 10.77.0.%d; }\n", i, rackMAC(i), 10+i)
	}
	o.write("dhcpd.conf", conf)
	o.write("dhcpd.leases", "")
	// AppArmor lets /usr/sbin/dhcpd read its own directories only.
	program, err := exec.LookPath("dhcpd")
	if err != nil {
		t.Fatal(err)
	}
	command(t, "cp", program, filepath.Join(o.dir, "dhcpd"))
	o.ignore("")
	var listener net.Listener
	if err := h.Do(func() (err error) {
		listener, err = net.Listen("tcp4", "10.77.0.9:9873")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "#!ipxe\necho booted by the old head\nsleep 2\nreboot\n")
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return o
}

func (o *oldHead) write(name, text string) {
	o.t.Helper()
	if err := os.WriteFile(filepath.Join(o.dir, name), []byte(text), 0o600); err != nil {
		o.t.Fatal(err)
	}
}

// ignore restarts dhcpd with what samara network exclusions wrote.
func (o *oldHead) ignore(exclusions string) {
	o.t.Helper()
	o.write("samara.conf", exclusions)
	if o.dhcpd != nil {
		o.dhcpd.Kill()
	}
	p, err := netlab.StartProcess("dhcpd", filepath.Join(o.dir, "log"), o.Command(filepath.Join(o.dir, "dhcpd"), "-4", "-f", "-d", "--no-pid",
		"-cf", filepath.Join(o.dir, "dhcpd.conf"), "-lf", filepath.Join(o.dir, "dhcpd.leases"), netlab.Port))
	if err != nil {
		o.t.Fatal(err)
	}
	o.dhcpd = p
}

func rackMAC(i int) fleet.MAC { return fleet.MAC{0x52, 0x54, 0, 0x77, 3, byte(i)} }

// firmwareLease returns which server gives a machine with a BIOS its address, what address, and what it is to boot.
func firmwareLease(h *host) string {
	h.b.t.Helper()
	_ = os.Remove(h.path("env"))
	h.run("busybox", "udhcpc", "-f", "-q", "-n", "-i", "eth0", "-t", "10", "-T", "2", "-O", "bootfile", "-V", "PXEClient:Arch:00000:UNDI:002001",
		"-x", "0x5d:0000", "-s", h.recorder("env"))
	got := map[string]string{}
	for line := range strings.Lines(h.read("env")) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		got[name] = value
	}
	return fmt.Sprintf("%s from %s, %s", got["ip"], got["serverid"], got["boot_file"])
}

// TestRackMovesFromAnotherServerAndBack moves n1, n2 and n3, which is a machine with real firmware, while n4 and n5 stay.
func TestRackMovesFromAnotherServerAndBack(t *testing.T) {
	need(t, "busybox", "busybox-static")
	dir := t.TempDir() // first, so that it is removed after the controllers that write to it have ended
	network, err := netlab.NewNetwork(netlab.TestNetworkName("samara-nb3"), false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	const nodes = 5
	old := newOldHead(t, network, nodes)
	cluster, err := network.AddCluster(1, netlab.Binary(t), dir)
	if err != nil {
		t.Fatal(err)
	}
	c := cluster.Controllers[0]
	run := func(args ...string) string {
		t.Helper()
		out, err := c.Run(t.Context(), args...)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	awaitStatus := func(what string, ok func(api.Status) bool) {
		t.Helper()
		if err := c.WaitStatus(t.Context(), ok); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	run("init", "--dir", c.Dir, "--name", "new", "--id", "head1", "--address", "10.77.0.1", "--subnet", "10.77.0.0/24", "--migrate-from", "10.77.0.9")
	if err := c.Serve(t.Context()); err != nil {
		t.Fatal(err)
	}
	b := &bench{t: t, name: network.Name}
	machines := map[int]*host{}
	for i := 1; i <= nodes; i++ {
		run("node", "add", fmt.Sprintf("n%d", i), "--mac", rackMAC(i).String(), "--ip", fmt.Sprintf("10.77.0.%d", 10+i))
		if i != 3 {
			machines[i] = b.plug(rackMAC(i))
		}
	}
	// leases checks which machines the new head boots.
	leases := func(moved ...int) {
		t.Helper()
		for i, h := range machines {
			want := fmt.Sprintf("10.77.0.%d from 10.77.0.9, /warewulf/undionly.kpxe", 10+i)
			for _, m := range moved {
				if i == m {
					want = fmt.Sprintf("10.77.0.%d from 10.77.0.1, undionly.kpxe", 10+i)
				}
			}
			if got := firmwareLease(h); got != want {
				t.Errorf("n%d gets %s; want %s", i, got, want)
			}
		}
	}
	external := func(s api.Status) bool { return s.Nodes[nodestate.StateExternal] == nodes && len(s.Problems) == 0 }

	leases()
	console := b.power(rackMAC(3))
	b.awaitConsole(console, "booted by the old head")
	awaitStatus("all nodes left to the old head, and no problem", external)

	if out := run("node", "set", "n[1-3]", "--netboot"); !strings.Contains(out, "10.77.0.9 must ignore nodes n[1-3] before the next boot: samara network exclusions\n") {
		t.Errorf("moving nodes says:\n%s", out)
	}
	// As long as the old head does not ignore them, both answer.
	taken := request(dhcpv4.MessageTypeRequest, rackMAC(1), nil)
	taken.UpdateOption(dhcpv4.OptServerIdentifier(net.IPv4(10, 77, 0, 9)))
	taken.UpdateOption(dhcpv4.OptRequestedIPAddress(net.IPv4(10, 77, 0, 11)))
	machines[1].nic().broadcast(taken.ToBytes())
	awaitStatus("a moved node that the old head still answers", func(s api.Status) bool {
		return strings.Contains(fmt.Sprint(s.Problems), " takes its address from 10.77.0.9, which is to ignore it: samara network exclusions")
	})
	old.ignore(run("network", "exclusions"))
	b.awaitConsole(console, "Samara: node n3 cannot boot: image not found")
	leases(1, 2)
	var moved fleet.Node
	if err := c.Ask(t.Context(), &moved, "node", "show", "n1"); err != nil {
		t.Fatal(err)
	}
	settings.Observe(t, moved, "netboot", strconv.FormatBool(strings.Contains(firmwareLease(machines[1]), " from 10.77.0.1,")))

	run("node", "set", "n[1-3]", "--netboot=false")
	// Nobody answers them until the old head no longer ignores them.
	_, _ = machines[2].try("busybox", "udhcpc", "-f", "-q", "-n", "-i", "eth0", "-t", "3", "-T", "5", "-s", "/bin/true")
	awaitStatus("a node that moved back, and that the old head still ignores", func(s api.Status) bool {
		return strings.Contains(fmt.Sprint(s.Problems), "node n2 is left to 10.77.0.9, which does not answer it")
	})
	old.ignore(run("network", "exclusions"))
	leases()
	b.awaitConsole(console, "booted by the old head")
	awaitStatus("all nodes left to the old head again, and no problem", external)

	// With proxyDHCP the old head keeps giving the addresses.
	run("network", "set", "boot", "--dhcp", "proxy")
	run("node", "set", "n[1-3]", "--netboot")
	old.ignore(run("network", "exclusions"))
	b.awaitConsole(console, "Samara: node n3 cannot boot: image not found")
}
