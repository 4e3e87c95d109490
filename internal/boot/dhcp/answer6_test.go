package dhcp

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
)

var (
	sixMAC    = fleet.MAC{0x52, 0x54, 0, 0, 6, 1} // s1, fd00:1::11, network six (full), with sixUUID
	besideMAC = fleet.MAC{0x52, 0x54, 0, 0, 6, 2} // s2, fd00:2::12, network beside (proxy)
	bothMAC   = fleet.MAC{0x52, 0x54, 0, 0, 6, 3} // s3, 10.1.0.63 and fd00:1::13
	bmc6MAC   = fleet.MAC{0x52, 0x54, 0, 0, 6, 4} // a BMC with fd00:1::100

	server6, standby6 = netip.MustParseAddr("fd00:1::1"), netip.MustParseAddr("fd00:1::2")
	opaque            = netip.MustParseAddr("fe80::1234:5678:9abc:def0") // shows no MAC address
)

const sixUUID = "00112233-4455-6677-8899-aabbccddeeff"

// The DUIDs that OVMF and iPXE make of sixUUID.
var (
	firmwareDUID = []byte("\x00\x04\x33\x22\x11\x00\x55\x44\x77\x66\x88\x99\xaa\xbb\xcc\xdd\xee\xff")
	ipxeDUID     = []byte("\x00\x04\x00\x11\x22\x33\x44\x55\x66\x77\x88\x99\xaa\xbb\xcc\xdd\xee\xff")
	otherDUID    = []byte("\x00\x04sixteen bytes....")[:18]
)

// context6 is testContext with IPv6 networks, at a further address of the controller.
func context6(t testing.TB) Context {
	t.Helper()
	ctx, addr := testContext(t), netip.MustParseAddr
	ctx.Now = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	six := fleet.Network{
		Name:    "six",
		Subnet:  netip.MustParsePrefix("fd00:1::/64"),
		DHCP:    fleet.DHCPFull,
		DNS:     []netip.Addr{addr("fd00:1::53")},
		Domain:  "six.example",
		BMCPool: fleet.Range{First: addr("fd00:1::100"), Last: addr("fd00:1::109")},
	}
	node := func(name string, i fleet.Interface) fleet.Node {
		i.Name = "default"
		return fleet.Node{Name: name, Settings: fleet.Settings{Interfaces: []fleet.Interface{i}}}
	}
	s1 := node("s1", fleet.Interface{MAC: sixMAC, IP6: addr("fd00:1::11")})
	s1.UUID = sixUUID
	for _, c := range []fleet.Command{
		fleet.Put(six, fleet.Network{Name: "beside", Subnet: netip.MustParsePrefix("fd00:2::/64"), DHCP: fleet.DHCPProxy}),
		fleet.Put(s1, node("s2", fleet.Interface{MAC: besideMAC, IP6: addr("fd00:2::12")}),
			node("s3", fleet.Interface{MAC: bothMAC, IP: addr("10.1.0.63"), IP6: addr("fd00:1::13")})),
		fleet.LeaseBMC{MAC: bmc6MAC, Network: "six"},
	} {
		var err error
		if ctx.State, err = ctx.State.Apply(fleet.Entry{Command: c, At: ctx.Now}, ctx.State.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	ctx.Server, ctx.OtherControllers = server6, []netip.Addr{server6, standby6}
	ctx.LinkAddresses = append(ctx.LinkAddresses, netip.PrefixFrom(server6, 64))
	return ctx
}

// linkLocal returns the address that is made of a MAC address.
func linkLocal(m fleet.MAC) netip.Addr {
	return netip.AddrFrom16([16]byte{0xfe, 0x80, 8: m[0] ^ 2, m[1], m[2], 0xff, 0xfe, m[3], m[4], m[5]})
}

// option6 encodes an option. The tests write the wire format themselves, so that the codec does not judge itself.
func option6(code uint16, value ...[]byte) []byte {
	data := slices.Concat(value...)
	return append(binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, code), uint16(len(data))), data...)
}

func counted(s string) []byte { return append([]byte{0, byte(len(s))}, s...) }

func message6Of(kind dhcpv6.MessageType, duid []byte, options ...[]byte) []byte {
	return slices.Concat([]byte{byte(kind), 1, 2, 3}, option6(1, duid), slices.Concat(options...))
}

func association(address string) []byte {
	if address == "" {
		return option6(3, []byte("iaid"), make([]byte, 8))
	}
	return option6(3, []byte("iaid"), make([]byte, 8), option6(5, netip.MustParseAddr(address).AsSlice(), make([]byte, 8)))
}

func firmware6(class string, arch byte) []byte {
	text := fmt.Sprintf("%s:Arch:%05d:UNDI:003001", class, arch)
	return append(option6(61, []byte{0, arch}), option6(16, []byte{0, 0, 1, 0x57}, counted(text))...)
}

func solicit(duid []byte, options ...[]byte) []byte {
	return message6Of(dhcpv6.MessageTypeSolicit, duid, append(options, association(""))...)
}

func relayed6(link string, peer netip.Addr, inner []byte, options ...[]byte) []byte {
	return slices.Concat([]byte{12, 0}, netip.MustParseAddr(link).AsSlice(), peer.AsSlice(),
		slices.Concat(options...), option6(9, inner))
}

func duidOf(m fleet.MAC) []byte { return append([]byte{0, 3, 0, 1}, m[:]...) }

// answer6 replies to a datagram as the server does, if it knows no neighbour.
func answer6(b []byte, from netip.Addr, ctx Context) (Reply, Decision) {
	req, err := Parse6(b, from)
	if err != nil {
		return Reply{}, Decision{Verdict: Malformed, Reason: err.Error()}
	}
	ctx.Source = netip.AddrPortFrom(from, ClientPort6)
	return Answer(req.Identify(ctx.State, func(netip.Addr) fleet.MAC { return fleet.MAC{} }), ctx)
}

// describe6 returns what a client learns from a reply, or else the verdict.
func describe6(t *testing.T, r Reply, d Decision) string {
	t.Helper()
	if r.IsEmpty() {
		return []string{"ignore", "malformed", "unknown", "refused", "answered"}[d.Verdict]
	}
	outer, err := dhcpv6.FromBytes(r.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	m, err := outer.GetInnerMessage()
	if err != nil {
		t.Fatal(err)
	}
	words := []string{m.Type().String()}
	if slices.Equal(m.Options.ServerID().ToBytes(), serverDUID(standby6)) {
		words = append(words, "as the standby")
	}
	if ia := m.Options.OneIANA(); ia != nil {
		for _, a := range ia.Options.Addresses() {
			words = append(words, fmt.Sprintf("%s for %.0fh", a.IPv6Addr, a.ValidLifetime.Hours()))
		}
	}
	if status := m.Options.Status(); status != nil {
		words = append(words, status.StatusCode.String())
	}
	words = append(words, m.Options.BootFileURL(), string(slices.Concat(m.Options.VendorClass(intel)...)))
	return strings.Join(slices.DeleteFunc(words, func(w string) bool { return w == "" }), " ")
}

func TestAnswersOfDHCPv6(t *testing.T) {
	pxe, http := firmware6(classPXE, 7), firmware6(classHTTP, 16)
	ipxe, firstStage := append(firmware6(classPXE, 7), option6(15, counted("iPXE"))...), option6(15, counted("samara"))
	ours, standby, foreign := option6(2, serverDUID(server6)), option6(2, serverDUID(standby6)), option6(2, otherDUID)
	own, old := association("fd00:1::11"), association("fd00:1::99")
	ask := func(kind dhcpv6.MessageType, options ...[]byte) []byte {
		return message6Of(kind, otherDUID, options...)
	}
	const request, confirm = dhcpv6.MessageTypeRequest, dhcpv6.MessageTypeConfirm
	const lease, loader = "fd00:1::11 for 24h", "tftp://[fd00:1::1]/snponly.efi"
	const httpLoader = "http://[fd00:1::1]:7601/loader/snponly.efi HTTPClient"
	const script = "http://[fd00:1::1]:7601/boot/52:54:00:00:06:0"
	for name, c := range map[string]struct {
		mac    fleet.MAC
		b      []byte
		proxy  bool
		want   string
		reason string
	}{
		"PXE":       {mac: sixMAC, b: solicit(firmwareDUID, pxe), want: "ADVERTISE " + lease + " " + loader},
		"HTTP boot": {mac: sixMAC, b: solicit(firmwareDUID, http), want: "ADVERTISE " + lease + " " + httpLoader},
		"iPXE":      {mac: sixMAC, b: solicit(ipxeDUID, ipxe), want: "ADVERTISE " + lease + " " + script + "1"},
		"a system":  {mac: sixMAC, b: solicit(otherDUID), want: "ADVERTISE " + lease},
		"32 bits": {mac: sixMAC, b: solicit(otherDUID, firmware6(classPXE, 6)), want: "refused",
			reason: "32-bit UEFI"},
		"a torn name":       {mac: sixMAC, b: solicit(otherDUID, option6(39, []byte{0, 99})), want: "ADVERTISE " + lease},
		"no address wanted": {mac: sixMAC, b: ask(dhcpv6.MessageTypeSolicit), want: "ignore"},
		"information":       {mac: sixMAC, b: ask(dhcpv6.MessageTypeInformationRequest, ipxe), want: "REPLY " + script + "1"},

		"our offer":       {mac: sixMAC, b: ask(request, ours, own), want: "REPLY " + lease},
		"another address": {mac: sixMAC, b: ask(request, ours, association("fd00:1::13")), want: "REPLY " + lease},
		"a standby's offer": {mac: sixMAC, b: ask(request, standby, own, pxe),
			want: "REPLY as the standby " + lease + " " + loader},
		"a foreign offer": {mac: sixMAC, b: ask(request, foreign, old), want: "refused",
			reason: "another DHCPv6 server, 00:04:73"},
		"an old lease": {mac: sixMAC, b: ask(dhcpv6.MessageTypeRebind, old),
			want: "REPLY " + lease + " fd00:1::99 for 0h"},
		"confirmed":           {mac: sixMAC, b: ask(confirm, own), want: "REPLY Success"},
		"not confirmed":       {mac: sixMAC, b: ask(confirm, old), want: "REPLY NotOnLink"},
		"released":            {mac: sixMAC, b: ask(dhcpv6.MessageTypeRelease, ours, own), want: "REPLY Success"},
		"released to another": {mac: sixMAC, b: ask(dhcpv6.MessageTypeRelease, foreign, old), want: "ignore"},
		"declined": {mac: sixMAC, b: ask(dhcpv6.MessageTypeDecline, ours, own), want: "REPLY Success",
			reason: "found another machine at its address fd00:1::11; find that machine, or samara node set s1 --ip6 ADDRESS"},

		"proxy for PXE":    {mac: besideMAC, b: solicit(otherDUID, pxe), want: "ADVERTISE " + loader + " PXEClient"},
		"proxy for HTTP":   {mac: besideMAC, b: solicit(otherDUID, http), want: "ADVERTISE " + httpLoader},
		"the site's offer": {mac: besideMAC, b: ask(request, foreign, old, pxe), want: "ignore"},
		"proxy at port 4011": {mac: besideMAC, b: ask(request, ours, pxe), proxy: true,
			want: "REPLY " + loader + " PXEClient"},
		"proxy for a system": {mac: besideMAC, b: solicit(otherDUID), want: "ignore"},
		"proxy for iPXE": {mac: besideMAC, b: solicit(otherDUID, ipxe),
			want: "ADVERTISE fd00:2::12 for 24h " + script + "2"},
		"proxy for Samara": {mac: besideMAC, b: solicit(duidOf(besideMAC), firstStage),
			want: "ADVERTISE fd00:2::12 for 24h"},
		"the site serves iPXE": {mac: besideMAC, b: ask(request, foreign, old, ipxe), want: "refused",
			reason: "ignore the user classes iPXE and samara"},

		"both families": {mac: bothMAC, b: solicit(otherDUID, pxe), want: "ADVERTISE fd00:1::13 for 24h " + loader},
		"firmware of IPv4 node": {mac: knownMAC, b: solicit(otherDUID, pxe), want: "refused",
			reason: "network boot over IPv4"},
		"iPXE of IPv4 node":   {mac: knownMAC, b: solicit(otherDUID, ipxe), want: "ignore"},
		"system of IPv4 node": {mac: knownMAC, b: solicit(otherDUID), want: "ignore"},
		"nobody":              {mac: alienMAC, b: solicit(otherDUID, pxe), want: "unknown"},
		"a node's DUID":       {mac: alienMAC, b: solicit(duidOf(sixMAC), pxe), want: "unknown"},
		"a node's UUID":       {mac: alienMAC, b: solicit(firmwareDUID, pxe), want: "unknown"},
		"a BMC":               {mac: bmc6MAC, b: solicit(duidOf(bmc6MAC)), want: "ADVERTISE fd00:1::100 for 24h"},

		"a reply":                 {mac: sixMAC, b: ask(dhcpv6.MessageTypeReply, ours), want: "malformed"},
		"no client":               {mac: sixMAC, b: solicit(nil), want: "malformed"},
		"a Solicit for a server":  {mac: sixMAC, b: solicit(otherDUID, ours), want: "malformed"},
		"a Request for no server": {mac: sixMAC, b: ask(request, own), want: "malformed"},
		"a long DUID":             {mac: sixMAC, b: solicit(make([]byte, maxDUID+1)), want: "malformed"},
		"torn":                    {mac: sixMAC, b: solicit(otherDUID)[:30], want: "malformed"},
	} {
		ctx := context6(t)
		ctx.Proxy = c.proxy
		r, d := answer6(c.b, linkLocal(c.mac), ctx)
		if got := describe6(t, r, d); got != c.want || !strings.Contains(d.Reason, c.reason) {
			t.Errorf("%s: got %q because %q, want %q because %q", name, got, d.Reason, c.want, c.reason)
		}
	}
}

func TestDHCPv6HasNameServersAndIsPreferred(t *testing.T) {
	r, _ := answer6(solicit(otherDUID), linkLocal(sixMAC), context6(t))
	m, err := dhcpv6.MessageFromBytes(r.Bytes())
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(m.Options.DNS(), m.Options.DomainSearchList().Labels, m.Options.Preference(),
		m.Options.OneIANA().IaId)
	if want := "[fd00:1::53] [six.example] 255 [105 97 105 100]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestNodeOfIPv6IsRefusedByDHCP(t *testing.T) {
	ctx := context6(t)
	ctx.Server = server
	for name, c := range map[string]struct {
		firmware change
		want     Verdict
	}{
		"a BIOS": {pxe(0), Refused}, "UEFI": {pxe(7), Refused}, "iPXE in a BIOS": {ipxe(0), Refused},
		"iPXE for UEFI": {ipxe(7), Ignore}, "a system": {text(60, "dhclient"), Ignore},
	} {
		r, d := answer(request(dhcpv4.MessageTypeDiscover, sixMAC, c.firmware), ctx)
		if !r.IsEmpty() || d.Verdict != c.want || !strings.Contains(d.Reason, "UEFI network boot over IPv6") {
			t.Errorf("%s: got %+v, want the verdict %d and no reply", name, d, c.want)
		}
	}
}

func TestControllerOfTheOtherFamilyIsSilent(t *testing.T) {
	ctx := context6(t)
	if r, d := answer(request(dhcpv4.MessageTypeDiscover, knownMAC, pxe(7)), ctx); !r.IsEmpty() || d.Verdict != Ignore {
		t.Errorf("DHCP at an IPv6 address: got %+v", d)
	}
	ctx.Server = server
	for _, mac := range []fleet.MAC{sixMAC, bmc6MAC} {
		if r, d := answer6(solicit(otherDUID), linkLocal(mac), ctx); !r.IsEmpty() {
			t.Errorf("DHCPv6 at an IPv4 address: got %+v", d)
		}
	}
}

func TestMachinesAreFoundWhateverTheirDUID(t *testing.T) {
	state, pxe, relay := context6(t).State, firmware6(classPXE, 7), netip.MustParseAddr("fd00:1::254")
	option79 := func(kind byte, address []byte) []byte { return option6(79, []byte{0, kind}, address) }
	guid := []byte{0, 2, 0xc9, 3, 0, 0x0a, 0x0b, 0x0c}
	withTime := slices.Concat([]byte{0, 1, 0, 1, 1, 2, 3, 4}, sixMAC[:])
	for name, c := range map[string]struct {
		b         []byte
		from      netip.Addr
		neighbour fleet.MAC
		want      string
	}{
		"its source address":  {b: solicit(otherDUID), from: linkLocal(sixMAC), want: "s1"},
		"its neighbour entry": {b: solicit(duidOf(bothMAC)), from: opaque, neighbour: sixMAC, want: "s1"},
		"DUID-LL":             {b: solicit(duidOf(sixMAC)), from: opaque, want: "s1"},
		"DUID-LLT":            {b: solicit(withTime), from: opaque, want: "s1"},
		"the first stage on a bond": {b: solicit(duidOf(sixMAC), option6(15, counted("samara"))),
			from: linkLocal(alienMAC), want: "s1"},
		"the peer of a relay": {b: relayed6("fd00:1::254", linkLocal(sixMAC), solicit(otherDUID)), want: "s1"},
		"option 79":           {b: relayed6("fd00:1::254", opaque, solicit(otherDUID), option79(1, sixMAC[:])), want: "s1"},
		"option 79 before the peer": {want: "s3",
			b: relayed6("fd00:1::254", linkLocal(sixMAC), solicit(ipxeDUID), option79(1, bothMAC[:]))},
		"the UUID of firmware":  {b: relayed6("fd00:1::254", opaque, solicit(firmwareDUID, pxe)), want: "s1"},
		"the UUID of iPXE":      {b: relayed6("fd00:1::254", opaque, solicit(ipxeDUID, pxe)), want: "s1"},
		"the relay's neighbour": {b: relayed6("fd00:1::254", opaque, solicit(otherDUID)), neighbour: sixMAC, want: "no MAC"},
		"InfiniBand by DUID": {b: solicit(append([]byte{0, 3, 0, 32}, guid...), pxe), from: opaque,
			want: "00:02:c9:03:00:0a:0b:0c"},
		"InfiniBand by option 79": {want: "00:02:c9:03:00:0a:0b:0c",
			b: relayed6("fd00:1::254", opaque, solicit(firmwareDUID, pxe), option79(32, append(make([]byte, 12), guid...)))},
	} {
		req, err := Parse6(c.b, cmp.Or(c.from, relay))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		client := req.Identify(state, func(netip.Addr) fleet.MAC { return c.neighbour }).Client
		n, _ := state.NodeByMAC(client.MAC)
		if got := n.Name + client.InfiniBand + map[bool]string{true: "no MAC"}[client.MACUnknown]; got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestFirmwareAndIPXEShowOneUUID(t *testing.T) {
	pxe := firmware6(classPXE, 7)
	for name, b := range map[string][]byte{
		"firmware": solicit(firmwareDUID, pxe),
		"iPXE":     solicit(ipxeDUID, pxe, option6(15, counted("iPXE"))),
	} {
		if req, err := Parse6(b, opaque); err != nil || req.Client.UUID != "00112233-4455-6677-8899-aabbccddeeff" {
			t.Errorf("%s: got %q and %v", name, req.Client.UUID, err)
		}
	}
}

func TestRepliesReturnThroughEachRelay(t *testing.T) {
	inner := relayed6("::", linkLocal(sixMAC), solicit(otherDUID), option6(18, []byte("swp7")),
		option6(37, []byte{0, 0, 0, 9}, []byte("leaf1")))
	relay := netip.MustParseAddr("fd00:9::254")
	r, d := answer6(relayed6("fd00:1::254", opaque, inner), relay, context6(t))
	var got []string
	for m, _ := dhcpv6.FromBytes(r.Bytes()); m != nil && m.IsRelay(); m = m.(*dhcpv6.RelayMessage).Options.RelayMessage() {
		agent := m.(*dhcpv6.RelayMessage)
		got = append(got, fmt.Sprintf("%s %s %s %s", m.Type(), agent.LinkAddr, agent.PeerAddr, agent.Options.InterfaceID()))
	}
	want := []string{"RELAY-REPL fd00:1::254 " + opaque.String() + " ", "RELAY-REPL :: fe80::5054:ff:fe00:601 swp7"}
	if !slices.Equal(got, want) || r.To.Addr() != relay || d.SwitchPort != "leaf1:swp7" ||
		d.Relay.String() != "fd00:1::254" {
		t.Errorf("got %q to %s, port %q and relay %s; want %q", got, r.To, d.SwitchPort, d.Relay, want)
	}

	twice := relayed6("fd00:1::254", opaque, inner, option6(18, []byte("vlan3")))
	if _, d = answer6(twice, relay, context6(t)); d.SwitchPort != "" {
		t.Errorf("got the port %q, which the client may have made up", d.SwitchPort)
	}
	for range maxRelays {
		inner = relayed6("::", opaque, inner)
	}
	if _, err := Parse6(inner, relay); !errors.Is(err, ErrMalformed) {
		t.Errorf("%d relay agents: got %v, want ErrMalformed", maxRelays+1, err)
	}
}

func TestInfiniBandPortsAreListedIfTheyBoot(t *testing.T) {
	port := func(p *dhcpv4.DHCPv4) {
		p.HWType, p.ClientHWAddr = iana.HWTypeInfiniband, net.HardwareAddr{}
		option(61, 0xff, 0, 0, 0, 0, 0, 2, 0, 0, 2, 0xc9, 0, 0, 2, 0xc9, 3, 0, 0x0a, 0x0b, 0x0c)(p)
	}
	ctx := poolContext(t)
	for _, link := range []string{"10.1.0.1/22", "10.3.0.1/24", "10.9.0.1/24"} { // full, off, and no network
		ctx.LinkAddresses = []netip.Prefix{netip.MustParsePrefix(link)}
		r, d := answer(request(dhcpv4.MessageTypeDiscover, alienMAC, pxe(7), port), ctx)
		if m := d.Unknown("ib0", ctx.Now); !r.IsEmpty() || d.Verdict != Unknown || m.InfiniBand != "00:02:c9:03:00:0a:0b:0c" {
			t.Errorf("firmware at %s: got %+v", link, d)
		}
		if _, d = answer(request(dhcpv4.MessageTypeDiscover, alienMAC, port), ctx); d.Verdict != Ignore || d.Lease != nil {
			t.Errorf("a system at %s: got %+v", link, d)
		}
	}
}

// FuzzAnswer6 holds for any datagram of DHCPv6, on both ports: no panic, and no address but the sender's own.
func FuzzAnswer6(f *testing.F) {
	for kind := range types6 {
		for _, mac := range []fleet.MAC{sixMAC, besideMAC, bothMAC, bmc6MAC, knownMAC, alienMAC} {
			for _, server := range [][]byte{nil, option6(2, serverDUID(standby6))} {
				b := message6Of(kind, duidOf(mac), server, association("fd00:1::13"), firmware6(classPXE, 7),
					option6(15, counted("iPXE")), option6(8, []byte{0, 1}))
				f.Add(b, false)
				f.Add(relayed6("fd00:1::254", opaque, b, option6(18, []byte("p")), option6(37, []byte{1}),
					option6(79, []byte{0, 1}, mac[:])), true)
			}
		}
	}
	ctx := context6(f)
	f.Fuzz(func(t *testing.T, b []byte, proxy bool) {
		ctx := ctx
		ctx.Proxy = proxy
		r, d := answer6(b, opaque, ctx)
		if r.IsEmpty() {
			return
		}
		own := map[fleet.MAC]string{
			sixMAC: "fd00:1::11", besideMAC: "fd00:2::12", bothMAC: "fd00:1::13", bmc6MAC: "fd00:1::100",
		}[d.Client.MAC]
		inner := r.Packet6
		for inner.IsRelay() {
			inner = inner.(*dhcpv6.RelayMessage).Options.RelayMessage()
		}
		m := inner.(*dhcpv6.Message)
		if ia := m.Options.OneIANA(); ia != nil && ia.Options.OneAddress().IPv6Addr.String() != own ||
			own == "" && m.Options.BootFileURL() != "" {
			t.Fatalf("%s got %s", d.Client.MAC, m.Summary())
		}
		if size := len(r.Bytes()); size > len(b)+512 {
			t.Fatalf("a reply of %d bytes to a request of %d", size, len(b))
		}
	})
}
