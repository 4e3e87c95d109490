//go:build system

package nameserver

import (
	"context"
	"net"
	"net/netip"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

// freePort6 returns a UDP socket on ::1 whose port is also free for TCP.
func freePort6(t *testing.T) (*net.UDPConn, netip.AddrPort) {
	t.Helper()
	taken, at := freePortOf(t, netip.IPv6Loopback())
	if err := taken.tcp.Close(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = taken.udp.Close() })
	return taken.udp, at
}

func TestDigIsAnsweredOverIPv6(t *testing.T) {
	socket, upstream := freePort6(t)
	site := &dns.Server{PacketConn: socket, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		reply := new(dns.Msg).SetReply(q)
		rr := &dns.AAAA{Hdr: header(dns.TypeAAAA), AAAA: net.ParseIP("2001:db8::80")}
		rr.Hdr.Name, reply.Answer = q.Question[0].Name, []dns.RR{rr}
		_ = w.WriteMsg(reply) // dig would show that
	})}
	go func() { _ = site.ActivateAndServe() }() // it ends with its socket

	free, at := freePort6(t)
	if err := free.Close(); err != nil {
		t.Fatal(err)
	}
	if err := CheckPort(at); err != nil {
		t.Fatal(err)
	}
	s := newServer(at)
	ctx, stop := context.WithCancel(t.Context())
	defer s.running.Wait()
	defer stop()
	s.SetState(withIPv6(t, cluster(t, upstream.String())))
	s.update(ctx)
	for query, want := range map[string]string{
		"n3.six.example AAAA":      "fd00:0:0:17::13",
		"+tcp n3.six.example AAAA": "fd00:0:0:17::13",
		"-x fd00:0:0:17::13":       "n3.six.example.",
		"n1 A":                     "10.1.0.11",
		"www.example.org AAAA":     "2001:db8::80",
	} {
		args := append([]string{"-r", "-6", "@::1", "-p", strconv.Itoa(int(at.Port())), "+short"}, strings.Fields(query)...)
		out, err := exec.CommandContext(ctx, "dig", args...).CombinedOutput()
		if got := strings.TrimSpace(string(out)); err != nil || got != want {
			t.Errorf("dig %s: got %q, %v; want %s", query, got, err, want)
		}
	}
}
