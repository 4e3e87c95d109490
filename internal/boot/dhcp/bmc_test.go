package dhcp

import (
	"cmp"
	"net/netip"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
)

var (
	leasedMAC   = fleet.MAC{0x52, 0x54, 0, 0, 1, 1} // a BMC with 10.1.2.1
	assignedMAC = fleet.MAC{0x52, 0x54, 0, 0, 1, 2} // the BMC of n5, with 10.1.2.2
)

// poolContext is testContext with a BMC pool on the network boot, at the time of its two leases.
func poolContext(t testing.TB) Context {
	t.Helper()
	ctx := testContext(t)
	ctx.Now = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	boot, _ := ctx.State.Network("boot")
	boot.BMCPool, _ = fleet.ParseRange("10.1.2.1-10.1.2.9")
	for _, c := range []fleet.Command{
		fleet.Put(boot),
		fleet.LeaseBMC{MAC: leasedMAC, Network: "boot"},
		fleet.LeaseBMC{MAC: assignedMAC, Network: "boot"},
		fleet.Put(fleet.Node{Name: "n5", Settings: fleet.Settings{BMC: fleet.BMC{Address: netip.MustParseAddr("10.1.2.2")}}}),
	} {
		var err error
		if ctx.State, err = ctx.State.Apply(fleet.Entry{Command: c, At: ctx.Now}, ctx.State.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	return ctx
}

func TestBMCsAreAnsweredFromTheirLeases(t *testing.T) {
	const discover, ask, decline = dhcpv4.MessageTypeDiscover, dhcpv4.MessageTypeRequest, dhcpv4.MessageTypeDecline
	const offer, ack = "OFFER yiaddr=10.1.2.1 boot= link 10.1.2.1:68", "ACK yiaddr=10.1.2.1 boot= routed 10.1.2.1:68"
	renews, takes := ciaddr("10.1.2.1"), ip(50, "10.1.2.1")
	for name, c := range map[string]struct {
		req    *dhcpv4.DHCPv4
		days   time.Duration
		link   string
		want   string
		leases bool
	}{
		"a new one":           {req: request(discover, alienMAC, text(60, "iDRAC")), want: "unknown", leases: true},
		"one without a class": {req: request(discover, alienMAC), want: "unknown", leases: true},
		"firmware":            {req: request(discover, alienMAC, pxe(7)), want: "unknown"},
		"firmware of its MAC": {req: request(discover, leasedMAC, pxe(7)), want: "unknown"},
		"a foreign lease":     {req: request(ask, alienMAC, takes), want: "unknown"},
		"its offer":           {req: request(discover, leasedMAC), want: offer},
		"its renewal":         {req: request(ask, leasedMAC, renews), want: ack},
		"through a router":    {req: request(ask, leasedMAC, renews), link: "10.2.0.1/24", want: ack},
		"on another link":     {req: request(discover, leasedMAC), link: "10.3.0.1/24", want: "ignore"},
		"half of the lease":   {req: request(ask, leasedMAC, renews), days: 4, want: ack, leases: true},
		"its last day":        {req: request(ask, leasedMAC, renews), days: 6, want: "unknown", leases: true},
		"another server's":    {req: request(ask, leasedMAC, takes, ip(54, "10.1.0.9")), want: "unknown"},
		"declined":            {req: request(decline, leasedMAC, takes), want: "unknown", leases: true},
		"declined another":    {req: request(decline, leasedMAC, ip(50, "10.1.2.2")), want: "unknown"},
		"the wrong address": {req: request(ask, leasedMAC, ip(50, "10.1.2.2")),
			want: "NAK yiaddr=0.0.0.0 boot= broadcast 255.255.255.255:68"},
		"relayed": {req: request(discover, leasedMAC, giaddr("10.1.3.254")), link: "10.2.0.1/24",
			want: "OFFER yiaddr=10.1.2.1 boot= routed 10.1.3.254:67"},
		"a node's, long without a quorum": {req: request(discover, assignedMAC), days: 99,
			want: "OFFER yiaddr=10.1.2.2 boot= link 10.1.2.2:68", leases: true},
	} {
		ctx := poolContext(t)
		ctx.Now = ctx.Now.Add(c.days * 24 * time.Hour)
		ctx.LinkAddresses = []netip.Prefix{netip.MustParsePrefix(cmp.Or(c.link, "10.1.0.1/22"))}
		r, d := answer(c.req, ctx)
		if got := describe(r, d); got != c.want || (d.Lease != nil) != c.leases {
			t.Errorf("%s: got %q and the lease %v, want %q and %t", name, got, d.Lease, c.want, c.leases)
		}
		listed := d.Client.MAC == leasedMAC
		if r.Packet != nil && (r.Packet.Options.Has(dhcpv4.OptionHostName) || d.UnassignedBMC != listed) {
			t.Errorf("%s: got %+v with %s", name, d, r.Packet.Summary())
		}
	}
}

func TestSwitchPortIsReadFromOption82(t *testing.T) {
	const circuit, remote = "\x01\x04swp7", "\x02\x03sw1"
	for name, c := range map[string]struct {
		option, relay string
		proxy         bool
		want          string
	}{
		"of a snooping switch":     {option: circuit + remote, want: "sw1:swp7"},
		"among others":             {option: "\x05\x04\x0a\x01\x00\x00" + remote + circuit, want: "sw1:swp7"},
		"of a relay":               {option: circuit, relay: "10.1.3.254", want: "10.1.3.254:swp7"},
		"appended to the client's": {option: "\x01\x04swp8" + circuit + remote},
		"torn":                     {option: remote + "\x01\x09swp7"},
		"to the port of any user":  {option: circuit + remote, proxy: true},
	} {
		ctx := testContext(t)
		ctx.Proxy = c.proxy
		relay := giaddr(cmp.Or(c.relay, "0.0.0.0"))
		_, d := answer(request(dhcpv4.MessageTypeDiscover, alienMAC, pxe(7), text(82, c.option), relay), ctx)
		if got := d.Unknown("eth0", ctx.Now).SwitchPort; got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
