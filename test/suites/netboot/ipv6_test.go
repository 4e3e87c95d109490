//go:build system

package netboot_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
	netlab "github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// plug6 plugs in a machine whose link-local address can be used at once. If that is not "", it is not made of the MAC.
func (c *cluster) plug6(mac fleet.MAC, linkLocal string) *host {
	c.t.Helper()
	h := c.plug(mac)
	if linkLocal == "" {
		own := [16]byte{0xfe, 0x80, 8: mac[0] ^ 2, mac[1], mac[2], 0xff, 0xfe, mac[3], mac[4], mac[5]}
		linkLocal = netip.AddrFrom16(own).String()
	}
	c.ip(h.name, "-6 address flush dev eth0")
	c.ip(h.name, "address add %s/64 dev eth0 nodad", linkLocal)
	return h
}

// A client6 sends DHCPv6 to all servers on its link.
type client6 struct {
	t       *testing.T
	conn    *net.UDPConn
	servers *net.UDPAddr
}

func (h *host) client6(port int) client6 {
	h.b.t.Helper()
	c := client6{t: h.b.t}
	h.inside(func() error {
		device, err := net.InterfaceByName("eth0")
		if err == nil {
			zone := fmt.Sprint(device.Index)
			c.servers = &net.UDPAddr{IP: dhcpv6.AllDHCPRelayAgentsAndServers, Port: dhcpv6.DefaultServerPort, Zone: zone}
			c.conn, err = net.ListenUDP("udp6", &net.UDPAddr{Port: port})
		}
		return err
	})
	c.t.Cleanup(func() { _ = c.conn.Close() })
	return c
}

// try sends a message once, and returns the answer that comes within a second, or nil.
func (c client6) try(m dhcpv6.DHCPv6) *dhcpv6.Message {
	c.t.Helper()
	if _, err := c.conn.WriteToUDP(m.ToBytes(), c.servers); err != nil {
		c.t.Fatal(err)
	}
	if err := c.conn.SetReadDeadline(time.Now().Add(time.Second)); err != nil {
		c.t.Fatal(err)
	}
	asked, _ := m.GetInnerMessage()
	for b := make([]byte, 2048); ; {
		n, err := c.conn.Read(b)
		if err != nil {
			return nil
		}
		if outer, err := dhcpv6.FromBytes(b[:n]); err == nil {
			if answer, _ := outer.GetInnerMessage(); answer != nil && answer.TransactionID == asked.TransactionID {
				return answer
			}
		}
	}
}

// ask repeats a message until it is answered.
func (c client6) ask(m dhcpv6.DHCPv6) (answer *dhcpv6.Message) {
	c.t.Helper()
	if err := netlab.Poll(c.t.Context(), func(context.Context) (bool, string) {
		answer = c.try(m)
		return answer != nil, "no answer to " + m.Type().String()
	}); err != nil {
		c.t.Fatal(err)
	}
	return answer
}

// asUEFI returns the Solicit of firmware with a DUID.
func asUEFI(t *testing.T, duid dhcpv6.DUID) *dhcpv6.Message {
	t.Helper()
	class := &dhcpv6.OptVendorClass{EnterpriseNumber: 343, Data: [][]byte{[]byte("PXEClient:Arch:00007:UNDI:003001")}}
	m, err := dhcpv6.NewMessage(dhcpv6.WithClientID(duid), dhcpv6.WithIAID([4]byte{1}), dhcpv6.WithOption(class),
		dhcpv6.WithArchType(iana.EFI_X86_64))
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func addressIn(m *dhcpv6.Message) string {
	return m.Options.OneIANA().Options.OneAddress().IPv6Addr.String()
}

// listedAs sends a message until a machine is in the list of unknown ones, and fails if it is answered.
func (c *cluster) listedAs(client client6, m dhcpv6.DHCPv6, is func(fleet.UnknownMachine) bool) {
	c.t.Helper()
	if err := netlab.Poll(c.t.Context(), func(ctx context.Context) (bool, string) {
		if got := client.try(m); got != nil {
			c.t.Fatalf("an unknown machine got %s", got.Summary())
		}
		var all []fleet.UnknownMachine
		err := c.Controllers[0].Ask(ctx, &all, "node", "unknown")
		return slices.ContainsFunc(all, is), fmt.Sprint(len(all), err)
	}); err != nil {
		c.t.Fatal(err)
	}
}

func mac6(last byte) fleet.MAC { return fleet.MAC{2, 0x77, 0, 0, 6, last} }

func TestDHCPv6(t *testing.T) {
	need(t, "dhclient", "isc-dhcp-client")
	c := newClusterOn(t, netlab.IPv6)
	add := func(number byte, flags ...string) {
		c.samara(append([]string{"node", "add", fmt.Sprint("n", number), "--image", "lab",
			"--ip6", netlab.IPv6.Address(int(number)).String()}, flags...)...)
	}

	c.run("an agent enrolls and gets its image", func(t *testing.T) {
		add(11, "--mac", mac6(11).String())
		h := c.plug6(mac6(11), "")
		c.ip(h.name, "address add fd77::11/64 dev eth0 nodad")
		agent := agentOf(t, h.run("curl", "-sSf", fmt.Sprintf("http://[fd77::1]:%d/boot/%s", bootPort, mac6(11))))
		h.until("the image is whole", agent[0], agent[1:]...)
	})
	c.run("dhclient is found without a MAC address in its requests", func(t *testing.T) {
		add(12, "--mac", mac6(12).String())
		h := c.plug6(mac6(12), "fe80::1234:5678:9abc:def0")
		h.until("Bound to lease", "dhclient", "-6", "-d", "-v", "-sf", "/bin/true", "-lf", h.path("leases"),
			"-pf", h.path("pid"), "-cf", h.config("send dhcp6.client-id 0:2:0:0:0:9:1:2:3:4;\n"), "eth0")
	})
	c.run("a user's port gets no answer", func(t *testing.T) {
		h, m := c.plug6(mac6(12), ""), asUEFI(t, &dhcpv6.DUIDUUID{})
		if got := addressIn(h.client6(dhcpv6.DefaultClientPort).ask(m)); got != "fd77::12" {
			t.Errorf("root got %s", got)
		}
		if got := h.client6(40000).try(asUEFI(t, &dhcpv6.DUIDUUID{})); got != nil {
			t.Errorf("a user got %s", got.Summary())
		}
	})
	c.run("an InfiniBand port is named", func(t *testing.T) {
		guid := net.HardwareAddr{0, 2, 0xc9, 3, 0, 0x0a, 0x0b, 0x0c}
		client := c.plug6(mac6(99), "fe80::202:c903:a:b0c").client6(dhcpv6.DefaultServerPort)
		c.listedAs(client, fromRelay(t, asUEFI(t, &dhcpv6.DUIDLL{HWType: iana.HWTypeInfiniband, LinkLayerAddr: guid})),
			func(m fleet.UnknownMachine) bool { return m.InfiniBand != "" })
		wants(t, c.output("node", "unknown"), "the InfiniBand port "+guid.String()+" asks to boot, but nodes boot only "+
			"over Ethernet; set the machine's firmware to boot from an Ethernet port")
	})
	c.run("a UUID identifies a machine", func(t *testing.T) { c.uuidIdentifiesAMachine(t, add) })
	c.run("a Request outlives its controller", func(t *testing.T) {
		client := c.plug6(mac6(12), "").client6(dhcpv6.DefaultClientPort)
		offer := client.ask(asUEFI(t, &dhcpv6.DUIDUUID{}))
		first := slices.IndexFunc(c.Controllers, func(one *netlab.Controller) bool {
			return offer.Options.BootFileURL() == fmt.Sprintf("tftp://[%s]/snponly.efi", one.Host.Address)
		})
		c.Controllers[first].Kill()
		request := asUEFI(t, &dhcpv6.DUIDUUID{})
		request.MessageType = dhcpv6.MessageTypeRequest
		request.AddOption(dhcpv6.OptServerID(offer.Options.ServerID()))
		reply := client.ask(request)
		want := fmt.Sprintf("tftp://[%s]/snponly.efi", c.Controllers[1-first].Host.Address)
		if !reply.Options.ServerID().Equal(offer.Options.ServerID()) || reply.Options.BootFileURL() != want {
			t.Errorf("got %s, want the DUID of the offer and %s", reply.Summary(), want)
		}
	})
}

// fromRelay wraps a message as a relay agent does that knows nothing of the client's MAC address.
func fromRelay(t *testing.T, m *dhcpv6.Message) dhcpv6.DHCPv6 {
	t.Helper()
	relayed, err := dhcpv6.EncapsulateRelay(m, dhcpv6.MessageTypeRelayForward,
		net.ParseIP("fd77::253"), net.ParseIP("fe80::9"))
	if err != nil {
		t.Fatal(err)
	}
	return relayed
}

func (c *cluster) uuidIdentifiesAMachine(t *testing.T, add func(byte, ...string)) {
	// A node that has only its UUID gets the MAC address of the machine, whose firmware turns three fields round.
	add(13, "--uuid", "00000013-0001-0002-0000-000000000000")
	turned := &dhcpv6.DUIDUUID{UUID: [16]byte{0x13, 0, 0, 0, 1, 0, 2}}
	offer := c.plug6(mac6(13), "").client6(dhcpv6.DefaultClientPort).ask(asUEFI(t, turned))
	var n fleet.Node
	if err := c.Controllers[0].Ask(t.Context(), &n, "node", "show", "n13"); err != nil {
		t.Fatal(err)
	}
	if addressIn(offer) != "fd77::13" || n.Interfaces[0].MAC != mac6(13) {
		t.Errorf("got %s, and the node has %+v", offer.Summary(), n.Interfaces)
	}
	settings.Observe(t, n, "uuid", "00000013-0001-0002-0000-000000000000")

	// Behind a relay agent, a machine may show nothing else.
	add(14)
	relay := c.plug6(mac6(98), "").client6(dhcpv6.DefaultServerPort)
	m := fromRelay(t, asUEFI(t, &dhcpv6.DUIDUUID{UUID: [16]byte{15: 0x14}}))
	c.listedAs(relay, m, func(m fleet.UnknownMachine) bool { return m.MACUnknown })
	list := c.output("node", "unknown")
	args, err := suggested.Command(list, "samara node set NODE --mac MAC --uuid 00000000-0000-0000-0000-000000000014",
		"NODE=n14", "MAC="+mac6(14).String())
	if err != nil {
		t.Fatal(err)
	}
	c.samara("node", "set", "n14", "--uuid", "00000000-0000-0000-0000-000000000014")
	if list := c.output("node", "unknown"); !strings.Contains(list, "the UUID of node n14") {
		t.Errorf("the list does not name the node that has only the UUID:\n%s", list)
	}
	c.samara(args...)
	if got := addressIn(relay.ask(m)); got != "fd77::14" {
		t.Errorf("got %s, want the address of n14", got)
	}
	if list := c.output("node", "unknown"); strings.Contains(list, "does not show its MAC address") {
		t.Errorf("the machine is still listed:\n%s", list)
	}
}
