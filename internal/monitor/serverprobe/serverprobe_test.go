package serverprobe

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
)

// A responder returns the packets with which a server answers a request.
type responder func(request []byte) [][]byte

func silent([]byte) [][]byte { return nil }

// timeServer answers with a leap indicator, a stratum and a reference id.
func timeServer(leap, stratum byte, refID string) responder {
	return func(request []byte) [][]byte {
		answer := make([]byte, 48)
		answer[0], answer[1] = leap<<6|4<<3|4, stratum
		copy(answer[12:16], refID)
		copy(answer[24:32], request[40:48])
		return [][]byte{answer}
	}
}

// nameServer knows the addresses of some names, and answers for others with a code.
func nameServer(others int, known map[string]string) responder {
	return func(request []byte) [][]byte {
		var question dns.Msg
		if question.Unpack(request) != nil {
			return nil
		}
		answer, name := new(dns.Msg).SetRcode(&question, others), question.Question[0].Name
		if a, ok := known[name]; ok {
			header := dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET}
			answer.Rcode, answer.Answer = dns.RcodeSuccess, []dns.RR{&dns.A{Hdr: header, A: net.ParseIP(a)}}
		}
		packet, _ := answer.Pack() // a packet that is missing fails the test
		return [][]byte{packet}
	}
}

var goodTime = timeServer(0, 3, "")

// A wire is a network in memory, and the Prober on it. Ports without a responder are closed.
type wire struct {
	Prober
	lists chan []Target

	mu       sync.Mutex
	servers  map[string]responder
	requests int
	down     bool // all controllers are
}

// newWire runs a Prober in a bubble of synctest.
func newWire(t *testing.T, servers map[string]responder, targets ...Target) *wire {
	w := &wire{lists: make(chan []Target), servers: servers}
	w.Dial = w.dial
	w.IsAlive = func(string) (alive bool) { w.change(func() { alive = !w.down }); return alive }
	w.Lookup = func(_ context.Context, _, host string) ([]netip.Addr, error) {
		if a, ok := map[string]string{"site.example": "10.1.0.5", "here": "127.0.1.1"}[host]; ok {
			return []netip.Addr{netip.MustParseAddr(a)}, nil
		}
		return nil, os.ErrNotExist
	}
	go w.Run(t.Context(), w.lists)
	w.lists <- targets
	synctest.Wait()
	return w
}

func (w *wire) change(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

func (w *wire) dial(_ context.Context, _, address string) (net.Conn, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.requests++
	respond := w.servers[address]
	switch {
	case strings.HasPrefix(address, "["):
		return nil, &net.OpError{Op: "dial", Err: syscall.ENETUNREACH}
	case respond == nil:
		return nil, &net.OpError{Op: "read", Err: syscall.ECONNREFUSED}
	}
	client, server := net.Pipe()
	go func() {
		request := make([]byte, 512)
		if n, err := server.Read(request); err == nil {
			for _, packet := range respond(request[:n]) {
				_, _ = server.Write(packet) // the client may have gone
			}
		}
	}()
	return client, nil
}

// after returns the reasons of the failing servers after some time.
func (w *wire) after(d time.Duration) string {
	time.Sleep(d)
	synctest.Wait()
	var reasons []string
	for _, f := range w.Report().Failing {
		reasons = append(reasons, f.Reason)
	}
	return strings.Join(reasons, "; ")
}

func target(p Protocol, host string) Target {
	a, _ := netip.ParseAddr(host)
	t := Target{Server: Server{p, host}, Address: a, Near: true, Questions: []string{"n1.hall", "localhost"}}
	if p == NTP {
		t.Questions, t.NameServers = []string{host + ".hall", host}, []netip.Addr{netip.MustParseAddr("10.1.0.2")}
	}
	return t
}

func TestServersAreJudgedByTheirAnswers(t *testing.T) {
	const host, refuses = "10.1.0.5", "refuses this controller's queries"
	const unsynchronised = "is not synchronised, so nodes do not take its time"
	stray := func([]byte) [][]byte { return append(goodTime(make([]byte, 48)), []byte{1}) }
	localhost := map[string]string{"localhost.": "127.0.0.1"}
	for name, c := range map[string]struct {
		protocol Protocol
		host     string
		server   responder
		want     string
	}{
		"a name that does not exist":  {DNS, host, nameServer(dns.RcodeNameError, nil), ""},
		"a resolver without upstream": {DNS, host, nameServer(dns.RcodeServerFailure, localhost), ""},
		"queries refused":             {DNS, host, nameServer(dns.RcodeRefused, nil), refuses},
		"only errors":                 {DNS, host, nameServer(2, nil), "answers only with the error SERVFAIL"},
		"an echo":                     {DNS, host, func(r []byte) [][]byte { return [][]byte{r} }, "does not answer"},
		"a closed port":               {DNS, host, nil, "does not answer: nothing listens on its port"},
		"no route":                    {DNS, "fd00::5", nil, "cannot be checked: this controller has no route to it"},

		"a good time":            {NTP, host, goodTime, ""},
		"a leap second":          {NTP, host, timeServer(1, 15, ""), ""},
		"a rate limit":           {NTP, host, timeServer(3, 0, "RATE"), ""},
		"access denied":          {NTP, host, timeServer(3, 0, "DENY"), refuses},
		"no leap status":         {NTP, host, timeServer(3, 2, ""), unsynchronised},
		"stratum 16":             {NTP, host, timeServer(0, 16, ""), unsynchronised},
		"silence":                {NTP, host, silent, "does not answer"},
		"stray packets":          {NTP, host, stray, "does not answer"},
		"a stray packet first":   {NTP, host, func(r []byte) [][]byte { return append(stray(r), goodTime(r)...) }, ""},
		"a name of the cluster":  {NTP, "ntp", goodTime, ""},
		"a name of the machine":  {NTP, "site.example", goodTime, ""},
		"a name without address": {NTP, "typo", goodTime, "has a name that cannot be resolved"},
		"a name of the loopback": {NTP, "here", goodTime, "has a name that cannot be resolved"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWire(t, map[string]responder{
				host + ":53":    c.server,
				host + ":123":   c.server,
				"127.0.1.1:123": c.server,
				"10.1.0.2:53":   nameServer(dns.RcodeNameError, map[string]string{"ntp.hall.": host}),
			}, target(c.protocol, c.host))
			if got := w.after(time.Minute); got != c.want || !w.Report().Knows(Server{c.protocol, c.host}) {
				t.Errorf("%s: got %q, want %q", name, got, c.want)
			}
		})
	}
}

func TestOnlyALastingFailureIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const at = "10.1.0.1:123"
		one := target(NTP, "10.1.0.1")
		one.Controller = "head1"
		w := newWire(t, map[string]responder{}, one)
		expect := func(when string, d time.Duration, failing, known bool) {
			t.Helper()
			if got := w.after(d); (got != "") != failing || w.Report().Knows(one.Server) != known {
				t.Errorf("%s: got %+v, want failing %v, known %v", when, w.Report(), failing, known)
			}
		}
		expect("while the server starts", 14*time.Second, false, false)
		w.change(func() { w.servers[at] = goodTime })
		expect("once it runs", time.Second, false, true)

		w.change(func() { w.servers[at] = silent })
		expect("after three lost packets", nearInterval+20*time.Second, false, true)
		expect("after the fourth", 4*time.Second, true, true)
		w.lists <- []Target{one}
		expect("after a change of the state", 0, true, true)

		w.change(func() { w.down = true })
		expect("while its controller is down", time.Hour, false, false)
		w.change(func() { w.down = false })
		expect("while that starts", 15*time.Second, false, false)
		expect("later", time.Minute, true, true)
		w.change(func() { w.servers[at] = goodTime })
		expect("after the repair", 7*time.Second, false, true)
	})
}

func TestProbesAreRareAndEndWithTheirServer(t *testing.T) {
	for name, server := range map[string]responder{"good": goodTime, "closed": nil} {
		synctest.Test(t, func(t *testing.T) {
			far := target(NTP, "192.0.2.1")
			far.Near = false
			w := newWire(t, map[string]responder{"192.0.2.1:123": server}, far)
			w.after(time.Hour)
			w.lists <- nil
			if got := w.after(time.Hour); got != "" || w.requests < 55 || w.requests > 60 {
				t.Errorf("%s: %d requests and the failures %q, want about 57 and none", name, w.requests, got)
			}
		})
	}
}

func TestNothingIsKnownBeforeTheFirstList(t *testing.T) {
	if r := new(Prober).Report(); r.Knows(Server{DNS, "10.1.0.1"}) {
		t.Errorf("got %+v", r)
	}
}

func FuzzJudgeTime(f *testing.F) {
	request := fmt.Appendf(nil, "%48s", "nonce")
	f.Add(goodTime(request)[0])
	f.Add(timeServer(3, 0, "DENY")(request)[0])
	f.Fuzz(func(t *testing.T, packet []byte) {
		isAnswer, err := judgeTime(request, packet)
		if isAnswer && !strings.Contains(string(packet), "nonce") || !isAnswer && err != nil {
			t.Errorf("%x: got %v, %v", packet, isAnswer, err)
		}
	})
}
