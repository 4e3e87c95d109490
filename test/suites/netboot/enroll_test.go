//go:build system

package netboot_test

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	netlab "github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab"
)

// A cluster is two controllers, at 10.77.0.1 and 10.77.0.2, that have the image lab. Machines are plugged into their network.
type cluster struct {
	*netlab.Cluster
	*bench
	network    *netlab.Network
	attacker   *netlab.Host // of no node
	discovered int          // machines that were assigned a node
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	return newClusterOn(t, netlab.IPv4)
}

// newClusterOn is newCluster on a network of either family.
func newClusterOn(t *testing.T, family netlab.Family) *cluster {
	t.Helper()
	if err := netlab.Need(); err != nil {
		t.Fatalf("%v (test/prepare test does it)", err)
	}
	need(t, "curl", "curl")
	const prefix = "samara-nb4"
	if err := netlab.Sweep(prefix); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir() // first, so that it is removed after the controllers that write to it have ended
	network, err := family.NewNetwork(netlab.TestNetworkName(prefix), false)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	c := &cluster{bench: &bench{t: t, name: network.Name}, network: network}
	if c.Cluster, err = network.AddCluster(2, netlab.Binary(t), dir); err != nil {
		t.Fatal(err)
	}
	first, second := c.Controllers[0], c.Controllers[1]
	for _, step := range []func() error{ // Form would wait until both vote
		func() error { return first.Init(t.Context(), "boot", "") },
		func() error { return first.Serve(t.Context()) },
		func() error { return second.Join(t.Context(), first) },
		func() error { return second.Serve(t.Context()) },
		func() error {
			return first.WaitStatus(t.Context(), func(s api.Status) bool {
				return !slices.ContainsFunc(s.Controllers, func(v api.ControllerView) bool { return !v.Alive })
			})
		},
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
	}
	tar := filepath.Join(t.TempDir(), "rootfs.tar")
	if err := swarmlab.WriteRootfs(tar, 1<<20, 1); err != nil {
		t.Fatal(err)
	}
	c.samara("image", "import", tar, "lab")
	if err := first.WaitStatus(t.Context(), func(s api.Status) bool {
		return !slices.ContainsFunc(s.Controllers, func(v api.ControllerView) bool { return v.Blobs == 0 || v.BlobsMissing > 0 })
	}); err != nil {
		t.Fatal(err)
	}
	return c
}

// samara runs the command line against the first controller, and waits until the second one has the result.
func (c *cluster) samara(args ...string) {
	c.t.Helper()
	if _, err := c.Controllers[0].Run(c.t.Context(), args...); err != nil {
		c.t.Fatal(err)
	}
	var revision fleet.Revision
	for _, one := range c.Controllers {
		if err := one.WaitStatus(c.t.Context(), func(s api.Status) bool {
			revision = max(revision, s.Revision)
			return s.Revision >= revision
		}); err != nil {
			c.t.Fatal(err)
		}
	}
}

// run runs a part of the test. Machines that it plugs in are removed after it.
func (c *cluster) run(name string, part func(t *testing.T)) {
	whole := c.t
	defer func() { c.t = whole }()
	whole.Run(name, func(t *testing.T) {
		c.t = t
		part(t)
	})
}

// script returns the boot script of a machine, as its iPXE gets it from the first controller.
func (h *host) script(mac fleet.MAC) string {
	h.b.t.Helper()
	return h.run("curl", "-sSf", fmt.Sprintf("http://%s:%d/boot/%s", serverAddress, bootPort, mac))
}

// boots has the agent of the node with that MAC address get an address, enroll and fetch the image on a host.
func (h *host) boots(mac fleet.MAC) {
	h.b.t.Helper()
	agent := agentOf(h.b.t, h.script(mac))
	h.until("the image is whole", agent[0], agent[1:]...)
}

func TestNodesEnroll(t *testing.T) { newCluster(t).enrolls(t) }

// enrolls boots nodes, from their script to their image, in different networks.
func (c *cluster) enrolls(*testing.T) {
	c.run("full DHCP", func(*testing.T) {
		c.samara("node", "add", "n1", "--mac", diskless.String(), "--ip", "10.77.0.11", "--image", "lab")
		c.plug(diskless, "10.77.0.11/24").boots(diskless)
	})
	c.run("two boot ports", func(*testing.T) {
		first, second := fleet.MAC{2, 0x77, 0, 0, 9, 1}, fleet.MAC{2, 0x77, 0, 0, 9, 2}
		c.samara("node", "add", "n2", "--mac", first.String(), "--ip", "10.77.0.12", "--image", "lab")
		c.samara("node", "set", "n2", "--netname", "second", "--mac", second.String(), "--ip", "10.77.0.13")
		h := c.plug(first, "10.77.0.12/24")
		c.ip(c.name, "link add second type veth peer name eth1 address %s netns %s", second, h.name)
		c.ip(c.name, "link set second master br0 up")
		c.ip(h.name, "link set eth1 up")
		c.ip(h.name, "address add 10.77.0.13/24 dev eth1")
		c.awaitLink(h.name, "eth1", "state UP")
		c.awaitLink(c.name, "second", "state forwarding")
		h.boots(first)
		h.boots(second)
	})
	c.run("relay", func(t *testing.T) {
		c.samara("network", "add", "far", "--subnet", "10.78.0.0/24", "--gateway", farGateway.String())
		c.samara("node", "add", "f1", "--mac", far.String(), "--ip", "10.78.0.11", "--image", "lab")
		c.behindRelay(far, "10.78.0.11/24").boots(far)
	})
	c.run("a controller killed between DHCP and enrollment", c.killBeforeEnrollment)
	c.run("proxyDHCP", func(t *testing.T) {
		defer newOldHead(t, c.network, 1).dhcpd.Kill()
		c.samara("network", "set", "boot", "--dhcp", "proxy")
		mac := rackMAC(1)
		c.samara("node", "set", "n1", "--mac", mac.String())
		c.plug(mac, "10.77.0.11/24").boots(mac)
	})
}

// behindRelay plugs a machine into a network of its own, 10.78.0.0/24, behind a router with ISC's relay agent.
func (c *cluster) behindRelay(mac fleet.MAC, address string, relayFlags ...string) *host {
	c.t.Helper()
	need(c.t, "dhcrelay", "isc-dhcp-relay")
	need(c.t, "sysctl", "procps")
	router, err := c.network.AddHost(8)
	if err != nil {
		c.t.Fatal(err)
	}
	c.ip(router.Name, "link add br0 type bridge stp_state 0 forward_delay 0")
	c.ip(router.Name, "link set br0 up")
	c.ip(router.Name, "address add %s/24 dev br0", farGateway)
	args := append([]string{"-d", "-4", "-iu", netlab.Port, "-id", "br0"}, relayFlags...)
	for _, one := range c.Controllers {
		c.ip(one.Host.Name, "route add 10.78.0.0/24 via %s", router.Address)
		args = append(args, one.Host.Address.String())
	}
	if _, err := router.Output(c.t.Context(), "sysctl", "-q", "net.ipv4.ip_forward=1"); err != nil {
		c.t.Fatal(err)
	}
	h := (&bench{t: c.t, name: router.Name}).plug(mac, address)
	c.ip(h.name, "route add default via %s", farGateway)
	relay, err := netlab.StartProcess("dhcrelay", filepath.Join(c.t.TempDir(), "log"), router.Command("dhcrelay", args...))
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(relay.Kill)
	return h
}

// killBeforeEnrollment kills the controller that gave a node its address, while the node cannot reach any control port.
func (c *cluster) killBeforeEnrollment(t *testing.T) {
	mac := fleet.MAC{2, 0x77, 0, 0, 9, 3}
	c.samara("node", "add", "n3", "--mac", mac.String(), "--ip", "10.77.0.14", "--image", "lab")
	h := c.plug(mac, "10.77.0.14/24")
	agent := agentOf(t, h.script(mac))
	for _, one := range c.Controllers {
		if err := one.Host.Cut(fleet.DefaultPorts.Control); err != nil {
			t.Fatal(err)
		}
	}
	log := h.path("agent.log")
	p, err := netlab.StartProcess("agent", log, netlab.Namespace{Name: h.name}.Command(agent[0], agent[1:]...))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Kill()
	await := func(text string) (line string) {
		t.Helper()
		if err := netlab.Poll(t.Context(), func(context.Context) (bool, string) {
			said := h.read("agent.log")
			for line = range strings.Lines(said) {
				if strings.Contains(line, text) {
					return true, said
				}
			}
			return false, said
		}); err != nil {
			t.Fatal(err)
		}
		return line
	}
	lease := await("request an address: ")
	first := slices.IndexFunc(c.Controllers, func(one *netlab.Controller) bool { return strings.Contains(lease, " from "+one.Host.Address.String()) })
	if first < 0 {
		t.Fatalf("no controller gave the address: %s", lease)
	}
	c.Controllers[first].Kill()
	for _, one := range c.Controllers {
		if err := one.Host.Heal(); err != nil {
			t.Fatal(err)
		}
	}
	await("the image is whole")
	if err := c.Controllers[first].Serve(t.Context()); err != nil {
		t.Fatal(err)
	}
}
