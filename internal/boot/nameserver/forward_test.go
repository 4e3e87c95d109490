package nameserver

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/samara-hpc/samara/fleet"
)

// The upstream servers of a site. The second one never replies.
const siteServer, deadServer = "192.0.2.1", "192.0.2.2"

// A site is a server in virtual time, with upstream servers behind pipes.
type site struct {
	*Server
	t       *testing.T
	down    atomic.Bool  // siteServer does not reply either
	lose    atomic.Int32 // so many of its next queries
	queries atomic.Int32 // that the upstream servers have got
	noEDNS  int          // the code with which siteServer rejects EDNS; 0 if it does not
}

func inSite(t *testing.T, forward []string, test func(*site)) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{Server: newServer(), t: t}
		s.dial = func(_ context.Context, network, address string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go s.serve(&dns.Conn{Conn: theirs}, network, address)
			return ours, nil
		}
		s.updateView(cluster(t, forward...), nil)
		test(s)
		s.running.Wait()
	})
}

// serve is an upstream server. It has every name that starts with www, and one with many addresses.
func (s *site) serve(conn *dns.Conn, network, address string) {
	for {
		q, err := conn.ReadMsg()
		if err != nil {
			return
		}
		if s.queries.Add(1); strings.HasPrefix(address, deadServer) || s.down.Load() || s.lose.Add(-1) >= 0 {
			continue
		}
		if s.noEDNS != 0 && q.IsEdns0() != nil { // an old server does not even repeat the question
			_ = conn.WriteMsg(&dns.Msg{MsgHdr: dns.MsgHdr{Id: q.Id, Response: true, Rcode: s.noEDNS}})
			continue
		}
		name, reply := q.Question[0].Name, new(dns.Msg).SetReply(q)
		count := map[string]int{"www": 1, "big": 200}[name[:3]]
		for i := range count {
			rr := &dns.A{Hdr: header(dns.TypeA), A: net.IPv4(198, 51, 100, byte(1+i))}
			rr.Hdr.Name = name
			reply.Answer = append(reply.Answer, rr)
		}
		if count == 0 {
			reply.Rcode = dns.RcodeNameError
		}
		if strings.HasPrefix(name, "refused") {
			reply.Rcode = dns.RcodeRefused
		}
		if network == "udp" && strings.HasPrefix(name, "www-cut") { // as if the datagram did not fit the buffer
			packet, _ := reply.Pack()
			_, _ = conn.Write(packet[:len(packet)-1])
			continue
		}
		if network == "udp" && q.IsEdns0() != nil {
			reply.Truncate(int(q.IsEdns0().UDPSize()))
		}
		_ = conn.WriteMsg(reply) // the forwarder may have given up
	}
}

// want checks the reply to a question, and how long it takes in virtual time.
func (s *site) want(client netip.Addr, question, want string, after time.Duration) {
	s.t.Helper()
	began := time.Now()
	if got := summary(ask(s.t, s.Server, client, query(question))); got != want || time.Since(began) != after {
		s.t.Errorf("%s from %s: got %s after %s, want %s after %s", question, client, got, time.Since(began), want, after)
	}
}

func TestOtherNamesAreForwardedForTheClusterOnly(t *testing.T) {
	inSite(t, []string{siteServer}, func(s *site) {
		s.want(outsider, "www.elsewhere.example A", "REFUSED", 0)
		s.want(outsider, "www2 A", "REFUSED", 0)
		s.want(outsider, "www2.hall.example A", "NXDOMAIN in hall.example.", 0)
		s.want(outsider, "docs A", "NOERROR www.elsewhere.example.", 0)
		s.want(outsider, "n1.hall.example A", "NOERROR 10.1.0.11", 0)
		s.want(node, "n2.hall.example AAAA", "NOERROR in hall.example.", 0)
		if n := s.queries.Load(); n > 0 {
			t.Errorf("%d queries were forwarded, want none", n)
		}
		s.want(node, "WWW.elsewhere.example A", "NOERROR 198.51.100.1", 0)
		s.want(node, "none.elsewhere.example A", "NXDOMAIN", 0)
		s.want(node, "docs A", "NOERROR www.elsewhere.example. 198.51.100.1", 0)
		s.want(node, "_tcp.hall.example A", "NOERROR in hall.example.", 0)
	})
}

func TestDeadUpstreamDelaysNoNameOfTheCluster(t *testing.T) {
	inSite(t, []string{deadServer}, func(s *site) {
		s.want(node, "n2.hall.example A", "NOERROR 10.1.0.12", 0)
		s.want(node, "n2.hall.example AAAA", "NOERROR in hall.example.", 0)
		s.want(node, "n8.hall.example A", "SERVFAIL", zonePatience)
		s.want(node, "n9.hall.example A", "SERVFAIL", 0)
		s.want(node, "10.1.0.99 PTR", "SERVFAIL", 0)
		s.want(node, "hall.example NS", "NOERROR head1.hall.example. head2.", 0)
		s.want(node, "www.elsewhere.example A", "SERVFAIL", forwardTimeout)
	})
}

// After a power failure, the controller starts before the site's name server, and has never seen an answer of it.
func TestNamesOfTheSiteAreNotDeniedWhileItsServerStarts(t *testing.T) {
	const machine, absent = "nameserver " + siteServer + "\n", "NXDOMAIN in hall.example."
	for name, c := range map[string]struct {
		forward          []string
		ofNetwork        []netip.Addr
		resolvConf, want string
	}{
		"dns.forward":                 {forward: []string{siteServer}, want: "SERVFAIL"},
		"the network's dns":           {ofNetwork: []netip.Addr{address(siteServer)}, want: "SERVFAIL"},
		"a machine in that domain":    {resolvConf: machine + "search Hall.example\n", want: "SERVFAIL"},
		"a machine in another domain": {resolvConf: machine + "search site.example\n", want: absent},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "resolv.conf")
			if err := os.WriteFile(file, []byte(c.resolvConf), 0o600); err != nil {
				t.Fatal(err)
			}
			inSite(t, nil, func(s *site) {
				state := cluster(s.t, c.forward...)
				boot, _ := state.Network("boot")
				boot.DNS, s.cfg.ResolvConf = c.ofNetwork, file
				s.view.Store(nil)
				s.updateView(apply(s.t, state, fleet.Put(boot)), nil)
				s.down.Store(true)
				s.want(node, "www2.hall.example A", c.want, zonePatience)
				s.down.Store(false)
				time.Sleep(forwardTimeout)
				s.want(node, "www2.hall.example A", "NOERROR 198.51.100.1", 0)
			})
		})
	}
}

func TestUpstreamWithoutEDNSIsAskedOnceMore(t *testing.T) {
	for _, code := range []int{dns.RcodeFormatError, dns.RcodeNotImplemented, dns.RcodeServerFailure} {
		inSite(t, []string{siteServer}, func(s *site) {
			s.noEDNS = code
			s.want(node, "www.elsewhere.example A", "NOERROR 198.51.100.1", 0)
			if n := s.queries.Load(); n != 2 {
				t.Errorf("after %s: %d queries, want 2", dns.RcodeToString[code], n)
			}
		})
	}
}

func TestDomainIsSharedWithTheSite(t *testing.T) {
	inSite(t, []string{siteServer}, func(s *site) {
		s.want(node, "www2.hall.example A", "NOERROR 198.51.100.1", 0)
		s.want(node, "n9.hall.example A", "NXDOMAIN in hall.example.", 0)
		s.want(node, "refused.hall.example A", "NXDOMAIN in hall.example.", 0)
		s.down.Store(true)
		s.want(node, "www2.hall.example A", "SERVFAIL", forwardTimeout) // an error is not an absence
		s.want(node, "n2.hall.example A", "NOERROR 10.1.0.12", 0)
	})
}

func TestNextUpstreamIsAskedAndThenPreferred(t *testing.T) {
	inSite(t, []string{deadServer, siteServer}, func(s *site) {
		s.want(node, "www.a.example A", "NOERROR 198.51.100.1", nextAfter)
		s.want(node, "www.b.example A", "NOERROR 198.51.100.1", 0)
		time.Sleep(preferFor)
		s.want(node, "www.c.example A", "NOERROR 198.51.100.1", nextAfter)
	})
}

func TestLostQueryIsSentAgain(t *testing.T) {
	inSite(t, []string{siteServer}, func(s *site) {
		s.lose.Store(1)
		s.want(node, "www.a.example A", "NOERROR 198.51.100.1", resendAfter)
	})
}

func TestOneNodeCannotStarveOthers(t *testing.T) {
	inSite(t, []string{siteServer}, func(s *site) {
		s.down.Store(true)
		var flood sync.WaitGroup
		for i := range maxClientForwards {
			flood.Go(func() { ask(s.t, s.Server, node, query(fmt.Sprintf("www.%d.example A", i%2))) })
		}
		synctest.Wait()
		if n := s.queries.Load(); n != 2 {
			t.Errorf("%d queries were forwarded for two names", n)
		}
		s.down.Store(false)
		s.want(node, "www.more.example A", "SERVFAIL", 0)
		s.want(node, "n2 A", "NOERROR 10.1.0.12", 0)
		s.want(address("10.1.0.12"), "www.more.example A", "NOERROR 198.51.100.1", 0)
		flood.Wait()
		synctest.Wait()
		s.want(node, "www.more.example A", "NOERROR 198.51.100.1", 0)
	})
}

func TestRepliesOverTCPAreWholeAndDoNotQueue(t *testing.T) {
	inSite(t, []string{siteServer}, func(s *site) {
		ours, theirs := net.Pipe()
		s.running.Go(func() { s.serveConn(s.t.Context(), theirs, node) })
		conn := &dns.Conn{Conn: ours}
		s.lose.Store(1)
		for _, question := range []string{"big.elsewhere.example A", "n1 A"} {
			if err := conn.WriteMsg(query(question)); err != nil {
				s.t.Fatal(err)
			}
		}
		for _, want := range []int{1, 200} {
			if reply, err := conn.ReadMsg(); err != nil || len(reply.Answer) != want {
				s.t.Fatalf("%v, %v; want %d addresses", reply, err, want)
			}
		}
		if _, err := conn.ReadMsg(); err == nil {
			t.Error("an idle connection is not closed")
		}
	})
}

func TestCutReplyOfAnUpstreamIsFetchedOverTCP(t *testing.T) {
	inSite(t, []string{siteServer}, func(s *site) {
		s.want(node, "www-cut.elsewhere.example A", "NOERROR 198.51.100.1", 0)
	})
}

func TestUnknownIPv6AddressesShareOneLimit(t *testing.T) {
	inSite(t, nil, func(s *site) {
		s.updateView(withIPv6(t, cluster(t, siteServer)), nil)
		s.down.Store(true)
		var flood sync.WaitGroup
		for i := range maxClientForwards {
			flood.Go(func() { ask(s.t, s.Server, address(fmt.Sprintf("fd00::1:%x", i)), query("www.example A")) })
		}
		synctest.Wait()
		s.down.Store(false)
		s.want(address("fd00::2:1"), "www.more.example A", "SERVFAIL", 0)
		s.want(address("fd00:0:0:14::1"), "www.more.example A", "SERVFAIL", 0)
		for _, known := range []string{"fd00::11", "fd00::9", "fd00::1", "10.1.0.99"} {
			s.want(address(known), "www.more.example A", "NOERROR 198.51.100.1", 0)
		}
		s.want(address("2001:db8::1"), "www.more.example A", "REFUSED", 0)
		s.want(address("fe80::1%eth0"), "www.more.example A", "REFUSED", 0)
		flood.Wait()
	})
}
