package nameserver

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/miekg/dns"

	"github.com/samara-hpc/samara/fleet"
)

var (
	address  = netip.MustParseAddr
	node     = address("10.1.0.11")
	outsider = address("192.0.2.99")
)

// cluster returns a state with DNS switched on. It has controllers on the loopback interface, for tests with sockets.
func cluster(t testing.TB, forward ...string) fleet.State {
	t.Helper()
	records := []string{
		"nfs A 10.1.0.9", "nfs AAAA fd00::9", "www CNAME nfs", "docs CNAME www.elsewhere.example.", "gone CNAME n9",
		"_ldap._tcp SRV 0 5 389 n1", "@ MX 10 nfs", "n1.hall.example. TXT spare", "license.site.example. A 192.0.2.7",
		"10.1.0.12 PTR login", "ping CNAME pong", "pong CNAME ping",
	}
	for i := range 100 {
		records = append(records, fmt.Sprintf("pool A 10.1.9.%d", i+1))
	}
	for i := range 50 {
		records = append(records, fmt.Sprintf("half A 10.1.8.%d", i+1))
	}
	edit := fleet.Put(
		fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/20"), DHCP: "full", Domain: "hall.example"},
		fleet.Network{Name: "ib", Subnet: netip.MustParsePrefix("10.2.0.0/16"), DHCP: "off", Domain: "ib.hall.example"})
	edit.Puts = append(edit.Puts, fleet.Put(
		fleet.Node{Name: "n1", Settings: fleet.Settings{BMC: fleet.BMC{Address: address("10.3.0.11")},
			Interfaces: []fleet.Interface{
				{Name: "default", IP: node, IP6: address("fd00::11"), Aliases: []string{"N1-eth_0", "n1.hall.example"}},
				{Name: "ib0", IP: address("10.2.0.11"), Aliases: []string{"n1.ib.hall.example"}},
			}}},
		fleet.Node{Name: "n2", Settings: fleet.Settings{BMC: fleet.BMC{Address: address("10.3.0.12")},
			PrimaryNetwork: "default",
			Interfaces: []fleet.Interface{
				{Name: "default", IP: address("10.1.0.12")}, {Name: "bmc", IP: address("10.2.0.12")},
			}}}).Puts...)
	settings := fleet.DNS{Serve: new(true), Forward: forward, Records: records}
	edit.Puts = append(edit.Puts, fleet.Put(fleet.ClusterSettings{Services: fleet.Services{DNS: settings}}).Puts...)
	s, err := fleet.Draft([]fleet.Controller{
		{ID: "head1", Address: address("10.1.0.1")}, {ID: "head2", Address: address("127.0.0.1")},
	}, edit)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// withIPv6 adds two IPv6 networks, and a node that has only an address in the second one.
func withIPv6(t testing.TB, s fleet.State) fleet.State {
	t.Helper()
	s = apply(t, s, fleet.Put(
		fleet.Network{Name: "six", Subnet: netip.MustParsePrefix("fd00::/64"), DHCP: "off"},
		fleet.Network{Name: "wide", Subnet: netip.MustParsePrefix("fd00:0:0:14::/62"), DHCP: "full", Domain: "six.example"}))
	only := fleet.Interface{Name: "default", IP6: address("fd00:0:0:17::13")}
	return apply(t, s, fleet.Put(fleet.Node{Name: "n3", Settings: fleet.Settings{Interfaces: []fleet.Interface{only}}}))
}

func apply(t testing.TB, s fleet.State, edit fleet.Edit) fleet.State {
	t.Helper()
	s, err := s.Apply(fleet.Entry{Command: edit}, s.Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// newServer returns a server that has no resolv.conf, and listens at some addresses once it runs.
func newServer(at ...netip.AddrPort) *Server {
	return New(Config{
		Addresses: func(id string) fleet.Addresses {
			return map[string]fleet.Addresses{
				"head1": {"ib": address("10.2.0.1")},
				"head2": {"six": address("fd00::1"), "wide": address("fd00:0:0:15::1")},
			}[id]
		},
		Listen: func(fleet.State) []netip.AddrPort { return at },
		Logger: slog.New(slog.DiscardHandler),
	})
}

// query returns the query for "NAME TYPE". The name of a PTR query may be an address.
func query(question string) *dns.Msg {
	name, kind, _ := strings.Cut(question, " ")
	if reverse, err := dns.ReverseAddr(name); err == nil {
		name = reverse
	}
	return new(dns.Msg).SetQuestion(dns.Fqdn(name), dns.StringToType[kind])
}

func pack(t testing.TB, m *dns.Msg) []byte {
	t.Helper()
	packet, err := m.Pack()
	if err != nil {
		t.Fatal(err)
	}
	return packet
}

// ask returns the reply to a query over UDP, without a socket.
func ask(t *testing.T, s *Server, client netip.Addr, q *dns.Msg) *dns.Msg {
	t.Helper()
	later := make(chan []byte, 1)
	packet, _ := s.answer(t.Context(), s.view.Load(), client, pack(t, q), false, func(reply []byte) { later <- reply })
	if packet == nil {
		packet = <-later
	}
	reply := new(dns.Msg)
	if err := reply.Unpack(packet); err != nil || reply.Id != q.Id {
		t.Errorf("the reply to %v: %v, %v", q.Question, reply, err)
	}
	return reply
}

// summary returns the code of a reply, the values of its answers, and the zone of a negative one.
func summary(m *dns.Msg) string {
	words := []string{dns.RcodeToString[m.Rcode]}
	for _, rr := range m.Answer {
		words = append(words, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	for _, rr := range m.Ns {
		words = append(words, "in "+rr.Header().Name)
	}
	return strings.Join(words, " ")
}

func TestNamesOfTheClusterAreAnswered(t *testing.T) {
	s := newServer()
	s.updateView(cluster(t), nil)
	for question, want := range map[string]string{
		"n1 A":                        "NOERROR 10.1.0.11",
		"n1.hall.example A":           "NOERROR 10.1.0.11",
		"N1.Hall.EXAMPLE AAAA":        "NOERROR fd00::11",
		"n1-eth_0.hall.example A":     "NOERROR 10.1.0.11",
		"n1-ib0.ib.hall.example A":    "NOERROR 10.2.0.11",
		"n1-ib0.hall.example A":       "NOERROR 10.2.0.11", // by the search list of a node
		"n1.ib.hall.example A":        "NOERROR 10.2.0.11",
		"n1-bmc.hall.example A":       "NOERROR 10.3.0.11",
		"n2-bmc A":                    "NOERROR 10.2.0.12", // an interface has that name
		"head1.hall.example A":        "NOERROR 10.1.0.1",
		"head1-ib A":                  "NOERROR 10.2.0.1",
		"10.1.0.11 PTR":               "NOERROR n1.hall.example.",
		"fd00::11 PTR":                "NOERROR n1.hall.example.",
		"10.2.0.11 PTR":               "NOERROR n1-ib0.ib.hall.example.",
		"10.3.0.11 PTR":               "NOERROR n1-bmc.hall.example.",
		"10.1.0.1 PTR":                "NOERROR head1.hall.example.",
		"10.1.0.9 PTR":                "NOERROR nfs.hall.example.",
		"10.1.0.12 PTR":               "NOERROR login.",
		"nfs ANY":                     "NOERROR 10.1.0.9 fd00::9",
		"www.hall.example A":          "NOERROR nfs.hall.example. 10.1.0.9",
		"www CNAME":                   "NOERROR nfs.hall.example.",
		"docs A":                      "NOERROR www.elsewhere.example.",
		"gone A":                      "NXDOMAIN n9. in .",
		"ping A":                      "NOERROR" + strings.Repeat(" pong. ping.", maxChain/2) + " in .",
		"_ldap._tcp.hall.example SRV": "NOERROR 0 5 389 n1.hall.example.",
		"hall.example MX":             "NOERROR 10 nfs.hall.example.",
		"hall.example NS":             "NOERROR head1.hall.example. head2.",
		"hall.example SOA":            "NOERROR head1.hall.example. nobody.invalid. 1 3600 1200 604800 10",
		"n1.hall.example TXT":         `NOERROR "spare"`,
		"license.site.example A":      "NOERROR 192.0.2.7",

		"n2.hall.example AAAA":                "NOERROR in hall.example.",
		"n2 MX":                               "NOERROR in .",
		"hall.example A":                      "NOERROR in hall.example.",
		"_tcp.hall.example A":                 "NOERROR in hall.example.",
		"0.2.10.in-addr.arpa PTR":             "NOERROR in 2.10.in-addr.arpa.",
		"n9.hall.example A":                   "NXDOMAIN in hall.example.",
		"x.n1.ib.hall.example A":              "NXDOMAIN in ib.hall.example.",
		"n9 A":                                "NXDOMAIN in .",
		"license.site.example.hall.example A": "NXDOMAIN in hall.example.",
		"10.1.15.1 PTR":                       "NXDOMAIN in 15.1.10.in-addr.arpa.",
		"10.1.16.1 PTR":                       "REFUSED", // there is no upstream server
		"n1.shall.example A":                  "REFUSED",
		"hall.example AXFR":                   "REFUSED",
	} {
		q := query(question)
		reply := ask(t, s, node, q)
		if got := summary(reply); got != want || reply.Authoritative != (want != "REFUSED") {
			t.Errorf("%s: got %s (authoritative: %t), want %s", question, got, reply.Authoritative, want)
		}
		if len(reply.Answer) > 0 && reply.Answer[0].Header().Name != q.Question[0].Name {
			t.Errorf("%s: the answer is about %s", question, reply.Answer[0].Header().Name)
		}
	}
}

func TestNamesInIPv6NetworksAreAnswered(t *testing.T) {
	s := newServer()
	s.updateView(withIPv6(t, cluster(t)), nil)
	for question, want := range map[string]string{
		"n3 AAAA":             "NOERROR fd00:0:0:17::13",
		"n3.six.example A":    "NOERROR in six.example.",
		"fd00:0:0:17::13 PTR": "NOERROR n3.six.example.",
		"fd00::11 PTR":        "NOERROR n1.hall.example.",
		"fd00:0:0:16::1 PTR":  "NXDOMAIN in 6.1.0.0.0.0.0.0.0.0.0.0.0.0.d.f.ip6.arpa.",
		"fd00:0:0:18::1 PTR":  "REFUSED",
	} {
		if got := summary(ask(t, s, address("fd00::11"), query(question))); got != want {
			t.Errorf("%s: got %s, want %s", question, got, want)
		}
	}
}

func TestAControllersNameHasTheAddressInTheClientsNetwork(t *testing.T) {
	s := newServer()
	s.updateView(withIPv6(t, cluster(t)), nil)
	var cache replyCache
	for client, want := range map[string]string{
		"fd00::11":        "NOERROR fd00::1",
		"fd00:0:0:17::13": "NOERROR fd00:0:0:15::1",
		"10.1.0.11":       "NOERROR fd00::1",
	} {
		var reply dns.Msg
		from := netip.AddrPortFrom(address(client), 1024)
		err := reply.Unpack(s.answerUDP(t.Context(), nil, &cache, from, pack(t, query("head2.six.example AAAA"))))
		if got := summary(&reply); err != nil || got != want {
			t.Errorf("from %s: got %s, %v; want %s", client, got, err, want)
		}
	}
}

func TestReverseZonesCoverASubnet(t *testing.T) {
	for subnet, want := range map[string]string{
		"10.1.0.0/16":      "[1.10.in-addr.arpa]",
		"10.2.0.0/15":      "[2.10.in-addr.arpa 3.10.in-addr.arpa]",
		"10.1.2.128/25":    "[2.1.10.in-addr.arpa]",
		"2001:db8::/32":    "[8.b.d.0.1.0.0.2.ip6.arpa]",
		"fd00:0:e000::/35": "[e.0.0.0.0.0.0.d.f.ip6.arpa f.0.0.0.0.0.0.d.f.ip6.arpa]",
		"fd00:0:a200::/39": "[2.a.0.0.0.0.0.0.d.f.ip6.arpa 3.a.0.0.0.0.0.0.d.f.ip6.arpa]",
		"fd00::14/126":     "[1." + strings.Repeat("0.", 28) + "d.f.ip6.arpa]",
	} {
		if got := fmt.Sprint(reverseZones(netip.MustParsePrefix(subnet))); got != want {
			t.Errorf("%s: got %s, want %s", subnet, got, want)
		}
	}
}

func TestEachAddressOfANameComesFirst(t *testing.T) {
	s := newServer()
	settings := fleet.DNS{Records: []string{
		"store A 10.1.0.21", "store A 10.1.0.22", "store A 10.1.0.23", "files CNAME store",
		"store AAAA fd00::21", "store AAAA fd00::22",
	}}
	s.updateView(apply(t, cluster(t), fleet.Put(fleet.ClusterSettings{Services: fleet.Services{DNS: settings}})), nil)
	var cache replyCache
	for question, want := range map[string]int{"store A": 3, "files.hall.example A": 3, "store AAAA": 2} {
		firsts := map[string]bool{}
		for range 200 {
			var reply dns.Msg
			packet := s.answerUDP(t.Context(), nil, &cache, netip.AddrPortFrom(node, 1024), pack(t, query(question)))
			if err := reply.Unpack(packet); err != nil || len(reply.Answer) < want {
				t.Fatalf("%s: %v, %v", question, reply, err)
			}
			firsts[reply.Answer[len(reply.Answer)-want].String()] = true
		}
		if len(firsts) != want {
			t.Errorf("%s: the first addresses are %v, want %d different ones", question, firsts, want)
		}
	}
}

func TestRepliesFitTheClientsBuffer(t *testing.T) {
	s := newServer()
	s.updateView(cluster(t), nil)
	for name, c := range map[string]struct {
		query     *dns.Msg
		truncated bool
	}{
		"without EDNS":     {query("half A"), true},
		"a small buffer":   {query("half A").SetEdns0(600, false), true},
		"a usual buffer":   {query("half A").SetEdns0(1232, false), false},
		"beyond our limit": {query("pool A").SetEdns0(4096, false), true},
	} {
		reply := ask(t, s, node, c.query)
		if reply.Truncated != c.truncated || (reply.IsEdns0() == nil) != (c.query.IsEdns0() == nil) {
			t.Errorf("%s: want truncated %t, and EDNS as in the query, got\n%v", name, c.truncated, reply)
		}
	}
}

func TestOddQueriesAreRejected(t *testing.T) {
	s := newServer()
	s.updateView(cluster(t), nil)
	for want, change := range map[int]func(*dns.Msg){
		dns.RcodeFormatError:    func(q *dns.Msg) { q.Question = append(q.Question, q.Question...) },
		dns.RcodeNotImplemented: func(q *dns.Msg) { q.Opcode = dns.OpcodeUpdate },
		dns.RcodeBadVers:        func(q *dns.Msg) { q.SetEdns0(1232, false).IsEdns0().SetVersion(1) },
		dns.RcodeRefused:        func(q *dns.Msg) { q.Question[0].Qclass = dns.ClassCHAOS },
	} {
		q := query("n1 A")
		change(q)
		if got := ask(t, s, node, q); got.Rcode != want || len(got.Answer) > 0 {
			t.Errorf("want %s, got\n%v", dns.RcodeToString[want], got)
		}
	}
}

func TestUpstreamsAreNeverControllers(t *testing.T) {
	file := filepath.Join(t.TempDir(), "resolv.conf")
	text := "nameserver 10.1.0.1\nnameserver 10.2.0.1\nnameserver 0.0.0.0\nnameserver 192.0.2.1\nnameserver fd00::53\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	own := func(s fleet.State, servers ...netip.Addr) fleet.State {
		n, _ := s.Network("boot")
		n.DNS = servers
		return apply(t, s, fleet.Put(n))
	}
	for want, state := range map[string]fleet.State{
		"[192.0.2.1:53 [fd00::53]:53]": own(cluster(t), address("10.1.0.1")),
		"[192.0.2.2:53]":               own(cluster(t), address("10.1.0.1"), address("192.0.2.2")),
		"[10.1.0.1:5353 192.0.2.3:53]": own(cluster(t, "10.2.0.1", "10.1.0.1:5353", "192.0.2.3"), address("192.0.2.2")),
	} {
		s := newServer()
		s.cfg.ResolvConf = file
		s.updateView(state, nil)
		if got := fmt.Sprint(s.view.Load().forwarderOf(node).servers); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// freePortOf returns the sockets of a port at a loopback address.
func freePortOf(t *testing.T, a netip.Addr) (port, netip.AddrPort) {
	t.Helper()
	for {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: a.AsSlice()})
		if err != nil {
			t.Fatal(err)
		}
		at := l.Addr().(*net.TCPAddr).AddrPort()
		if udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(at)); err == nil {
			return port{udp, l}, at
		}
		_ = l.Close()
	}
}

func TestServerFollowsTheStateAndRetriesItsPort(t *testing.T) {
	taken, at := freePortOf(t, address("127.0.0.1"))
	s, state := newServer(at), cluster(t)
	ctx, stop := context.WithCancel(t.Context())
	defer s.running.Wait()
	defer stop()
	update := func(edit fleet.Edit) {
		state = apply(t, state, edit)
		s.SetState(state)
		s.update(ctx)
	}
	want := func(network, question, want string) {
		t.Helper()
		client := dns.Client{Net: network, Timeout: idleTimeout}
		reply, _, err := client.Exchange(query(question), at.String())
		if err != nil || !strings.HasPrefix(summary(reply), want) || reply.Truncated {
			t.Fatalf("%s over %s: %v, %v; want %s", question, network, reply, err, want)
		}
	}
	s.SetState(state)
	if s.update(ctx); !errors.Is(s.Failures()[at.Addr()], syscall.EADDRINUSE) || CheckPort(at) == nil {
		t.Fatalf("failures %v, want that the port is in use", s.Failures())
	}
	if err := taken.close(); err != nil {
		t.Fatal(err)
	}
	if s.update(ctx); len(s.Failures()) > 0 {
		t.Fatalf("with a free port: %v", s.Failures())
	}
	want("udp", "n1 A", "NOERROR 10.1.0.11")
	want("udp", "N1 A", "NOERROR 10.1.0.11")
	want("tcp", "pool A", "NOERROR 10.1.9.")
	update(fleet.Delete(fleet.ObjectNode, "n1"))
	want("udp", "n1 A", "NXDOMAIN")
	if got := s.Queries(); got != (Queries{Local: 4}) {
		t.Errorf("counted %+v, want four local queries", got)
	}
	update(fleet.Put(fleet.ClusterSettings{Services: fleet.Services{DNS: fleet.DNS{Serve: new(false)}}}))
	s.running.Wait() // which returns once the sockets are closed
}

// FuzzQuery checks that every reply is a message that fits a datagram, and that the cache changes no reply.
func FuzzQuery(f *testing.F) {
	for _, question := range []string{"N1.hall.example A", "10.1.0.11 PTR", "www AAAA", "half A", "n9 A", "n2 MX"} {
		f.Add(pack(f, query(question)), true)
		f.Add(pack(f, query(question).SetEdns0(4096, true)), false)
	}
	s := newServer()
	s.updateView(cluster(f), nil)
	v := s.view.Load()
	var cache replyCache
	f.Fuzz(func(t *testing.T, packet []byte, inside bool) {
		client := map[bool]netip.Addr{true: node, false: outsider}[inside]
		reply, final := s.answer(t.Context(), v, client, packet, false, nil)
		if reply == nil {
			if len(packet) >= headerSize && packet[2]>>7 == 0 {
				t.Fatal("a query got no reply")
			}
			return
		}
		var want, got dns.Msg
		if err := want.Unpack(reply); err != nil || len(reply) > maxDatagram || !want.Response {
			t.Fatalf("the reply %x: %v", reply, err)
		}
		if cache.get(v, append([]byte(nil), packet...), inside) == nil && final {
			cache.put(reply)
		}
		cached := cache.get(v, append([]byte(nil), packet...), inside)
		if cached == nil || want.Rcode == dns.RcodeFormatError { // the cache does not read the options of EDNS
			return
		}
		if err := got.Unpack(cached); err != nil || !strings.EqualFold(got.String(), want.String()) ||
			got.Question[0] != want.Question[0] {
			t.Fatalf("from the cache: %v\n%v\nwant\n%v", err, &got, &want)
		}
	})
}
