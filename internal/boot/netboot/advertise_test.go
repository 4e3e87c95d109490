package netboot

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/ipv6"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
)

// solicitation returns what a machine solicits with, and what is after it.
func solicitation(mac fleet.MAC, more ...byte) []byte {
	b := append([]byte{133, 0, 0xab, 0xcd, 0, 0, 0, 0, 1, 1}, mac[:]...)
	return append(b, more...)
}

func TestMessagesOfNeighboursAreChecked(t *testing.T) {
	own := netip.MustParseAddr("fe80::5054:ff:fe00:1")
	changed := func(at int, to byte) []byte { b := solicitation(nodeMAC); b[at] = to; return b }
	soliciting := neighbour{address: own, mac: nodeMAC, solicits: true}
	for name, c := range map[string]struct {
		hopLimit int
		b        []byte
		want     neighbour // the zero value for an error
	}{
		"iPXE":                   {255, solicitation(nodeMAC), soliciting},
		"with an unknown option": {255, solicitation(nodeMAC, 99, 1, 0, 0, 0, 0, 0, 0), soliciting},
		"no option":              {255, solicitation(nodeMAC)[:8], neighbour{address: own, solicits: true}},
		"a group address":        {255, changed(10, 1), neighbour{address: own, solicits: true}},
		"an advertisement":       {255, neighbourAdvertisement(madeUp, nodeMAC), neighbour{address: madeUp, mac: nodeMAC}},
		"through a router":       {254, solicitation(nodeMAC), neighbour{}},
		"another message":        {255, append([]byte{134}, make([]byte, 15)...), neighbour{}},
		"another code":           {255, changed(1, 1), neighbour{}},
		"nothing":                {255, nil, neighbour{}},
		"cut short":              {255, solicitation(nodeMAC)[:7], neighbour{}},
		"option cut short":       {255, solicitation(nodeMAC)[:15], neighbour{}},
		"option of no length":    {255, changed(9, 0), neighbour{}},
		"option beyond the end":  {255, changed(9, 2), neighbour{}},
		"rest of one byte":       {255, solicitation(nodeMAC, 0), neighbour{}},
	} {
		got, err := parseNeighbour(own.WithZone("br0"), c.hopLimit, c.b)
		if got != c.want || (err == nil) != (c.want != neighbour{}) {
			t.Errorf("%s: got %+v, %v; want %+v", name, got, err, c.want)
		}
	}
}

// madeUp is a link-local address that shows no MAC address.
var madeUp = netip.MustParseAddr("fe80::1234:5678:9abc:def0")

func neighbourAdvertisement(target netip.Addr, mac fleet.MAC) []byte {
	return slices.Concat([]byte{136, 0, 0, 0, 0x60, 0, 0, 0}, target.AsSlice(), []byte{2, 1}, mac[:])
}

func FuzzSolicitation(f *testing.F) {
	for _, b := range [][]byte{
		solicitation(nodeMAC), solicitation(nodeMAC)[:8], solicitation(nodeMAC, 14, 1, 0, 0, 0, 0, 0, 0), solicitation(fleet.MAC{}),
		{133, 0, 0, 0, 0, 0, 0, 0, 1, 0}, {133, 0, 0, 0, 0, 0, 0, 0, 1, 255, 1}, {134}, nil,
		neighbourAdvertisement(madeUp, nodeMAC),
	} {
		f.Add(madeUp.AsSlice(), b)
	}
	f.Fuzz(func(t *testing.T, from, b []byte) {
		source, _ := netip.AddrFromSlice(from)
		n, err := parseNeighbour(source, 255, b)
		if err == nil && n.mac != (fleet.MAC{}) && (!bytes.Contains(b, n.mac[:]) || n.mac[0]&1 != 0) {
			t.Errorf("% x from %s is taken for one of %s", b, source, n.mac)
		}
	})
}

func TestOnlyABootingIPXEGetsAdvertisements(t *testing.T) {
	const link, elsewhere = 3, 4
	type machine struct {
		*Server
		clock *time.Time
	}
	type step = func(machine)
	asks := func(kind dhcp.Kind, mac fleet.MAC, link int) step {
		return func(m machine) {
			m.machines.dhcpAnswered(dhcp.Decision{Client: dhcp.Client{MAC: mac, Kind: kind}}, link)
		}
	}
	ipxe, firmware, system := asks(dhcp.IPXE, nodeMAC, link), asks(dhcp.PXE, nodeMAC, link), asks(dhcp.Plain, nodeMAC, link)
	relayed := asks(dhcp.IPXE, nodeMAC, 0)
	loader := func(m machine) { m.machines.phaseReached(nodeMAC, fleet.PhaseLoader, "file") }
	script := func(m machine) {
		m.machines.scriptSent(nodeMAC, netip.MustParseAddr("10.1.0.11"))
		m.machines.phaseReached(nodeMAC, fleet.PhaseScript, "image")
	}
	later := func(d time.Duration) step { return func(m machine) { *m.clock = m.clock.Add(d) } }
	soliciting := func(times int) step {
		return func(m machine) {
			for range times {
				m.shouldAdvertise(nodeMAC, link)
			}
		}
	}
	off := func(m machine) {
		state := m.cfg.State()
		network, ok := state.Network("boot")
		if !ok {
			t.Fatal("there is no network boot")
		}
		network.DHCP = fleet.DHCPOff
		state, err := state.Apply(fleet.Entry{Command: fleet.Put(network)}, state.Revision()+1)
		if err != nil {
			t.Fatal(err)
		}
		m.Server.cfg.State = func() fleet.State { return state }
	}

	for name, c := range map[string]struct {
		steps []step
		mac   fleet.MAC
		want  bool
	}{
		"iPXE with its answer":          {[]step{ipxe}, nodeMAC, true},
		"iPXE after its firmware":       {[]step{firmware, loader, ipxe}, nodeMAC, true},
		"iPXE on a proxy network":       {[]step{asks(dhcp.IPXE, labMAC, link)}, labMAC, true},
		"iPXE as often as it solicits":  {[]step{ipxe, soliciting(maxAdvertisements - 1)}, nodeMAC, true},
		"iPXE more often":               {[]step{ipxe, soliciting(maxAdvertisements)}, nodeMAC, false},
		"iPXE that begins again":        {[]step{ipxe, soliciting(maxAdvertisements), ipxe}, nodeMAC, true},
		"before DHCP":                   {nil, nodeMAC, false},
		"firmware":                      {[]step{firmware, loader}, nodeMAC, false},
		"firmware after a reset":        {[]step{ipxe, loader, firmware}, nodeMAC, false},
		"reset before its script":       {[]step{ipxe, firmware}, nodeMAC, false},
		"system from disk asks":         {[]step{ipxe, system}, nodeMAC, false},
		"after its script":              {[]step{ipxe, script}, nodeMAC, false},
		"running system":                {[]step{ipxe, script, system}, nodeMAC, false},
		"system without a boot":         {[]step{system}, nodeMAC, false},
		"booted from disk after all":    {[]step{ipxe, later(solicitationWindow)}, nodeMAC, false},
		"asked by another interface":    {[]step{asks(dhcp.IPXE, nodeMAC, elsewhere)}, nodeMAC, false},
		"asked through a relay":         {[]step{relayed}, nodeMAC, false},
		"machine of nobody":             {[]step{asks(dhcp.IPXE, unknownMAC, link)}, unknownMAC, false},
		"another node":                  {[]step{ipxe}, bareMAC, false},
		"DHCP switched off in between":  {[]step{ipxe, off}, nodeMAC, false},
		"controller started after DHCP": {[]step{loader}, nodeMAC, false},
	} {
		t.Run(name, func(t *testing.T) {
			clock, state := time.Unix(1000, 0), testState(t, 1)
			m := machine{&Server{cfg: Config{State: func() fleet.State { return state }}, machines: newMachineTable(newRecorder(), func() time.Time { return clock })}, &clock}
			for _, step := range c.steps {
				step(m)
			}
			if got := m.shouldAdvertise(c.mac, link); got != c.want {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}

func TestInterfacesAreJoinedWithinBounds(t *testing.T) {
	c, err := net.ListenPacket("udp4", "127.0.0.1:0") // joins no IPv6 group, as where IPv6 is off
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	a := newGroup(ipv6.NewPacketConn(c), net.IPv6linklocalallrouters)
	for i := range 2 * maxInterfaces {
		if err := a.join(1+i, i%2 == 0); err == nil {
			t.Fatalf("interface %d: the first failure is not reported", 1+i)
		}
		if err := a.join(1+i, true); err != nil {
			t.Fatalf("interface %d: the second failure is reported: %v", 1+i, err)
		}
	}
	if len(a.joined) > maxInterfaces {
		t.Errorf("%d interfaces, want at most %d", len(a.joined), maxInterfaces)
	}
}

// TestServerRunsWithoutAdvertisements has machines boot where there is no IPv6, and where it goes away.
func TestServerRunsWithoutAdvertisements(t *testing.T) {
	broken, err := net.ListenPacket("udp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_ = broken.Close()
	for name, c := range map[string]struct {
		a    *advertiser
		want int // lines of the log
	}{
		"never there": {nil, 0},                                       // Open said so
		"gone":        {newAdvertiser(ipv6.NewPacketConn(broken)), 2}, // the socket, and an interface without IPv6
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				s := &Server{cfg: Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}, advertiser: c.a, interfaces: newInterfaces(time.Now)}
				ctx, cancel := context.WithCancel(t.Context())
				ended := make(chan error, 1)
				go func() { ended <- s.runAdvertiser(ctx) }()
				synctest.Wait()
				for range 3 {
					s.listenForSolicitations(1) // loopback, which has no link-local address
				}
				if c.a != nil && c.a.routers.join(2, true) != nil {
					t.Error("a closed socket is reported for each interface")
				}
				select {
				case err := <-ended:
					t.Fatalf("it ended by itself: %v", err)
				default:
				}
				cancel()
				if err := <-ended; err != nil {
					t.Error(err)
				}
				if got := strings.Count(log.String(), "level=INFO msg=\"router solicitations are not answered"); got != c.want {
					t.Errorf("%d lines, want %d:\n%s", got, c.want, log.String())
				}
			})
		})
	}
}
