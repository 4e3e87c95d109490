package nameserver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/singleflight"
)

// Times of forwarding.
const (
	forwardTimeout = 4 * time.Second        // for all servers together; resolvers wait five seconds by default
	resendAfter    = time.Second            // a datagram to a server is sent again
	nextAfter      = 400 * time.Millisecond // the next server is asked, too
	preferFor      = 30 * time.Second       // a server that answered in place of an earlier one is asked first

	// zonePatience is how long a missing name of the cluster's own zones waits for upstream servers. It is below the
	// second that nodes wait for a controller.
	zonePatience = 600 * time.Millisecond
)

// ReadResolvConf returns the name servers in a resolv.conf; none if it cannot be read.
func ReadResolvConf(path string) (servers []netip.Addr) {
	config, err := dns.ClientConfigFromFile(path)
	if err != nil {
		return nil
	}
	for _, text := range config.Servers {
		if a, err := netip.ParseAddr(text); err == nil && !a.IsUnspecified() {
			servers = append(servers, a)
		}
	}
	return servers
}

// searchDomains returns the search list of a resolv.conf, in lower case and with final dots.
func searchDomains(path string) (domains []string) {
	config, err := dns.ClientConfigFromFile(path)
	if err != nil {
		return nil
	}
	for _, domain := range config.Search {
		if domain != "." { // systemd-resolved writes a dot for an empty list
			domains = append(domains, dns.CanonicalName(domain))
		}
	}
	return domains
}

// A forwarder asks a list of upstream servers. Its methods are safe for concurrent use.
type forwarder struct {
	servers []netip.AddrPort
	chosen  bool     // the cluster's settings name the servers; otherwise this machine's resolv.conf does
	search  []string // the domains of that resolv.conf
	dial    func(ctx context.Context, network, address string) (net.Conn, error)

	flights   singleflight.Group
	preferred atomic.Pointer[preference]
	shared    sync.Map    // has the cluster's zones in which the servers have names, too
	silent    atomic.Bool // no server has replied since a query ran out of zonePatience
}

// A preference is the index of the server that is asked first, until some time.
type preference struct {
	server int
	until  time.Time
}

// A question is what upstream servers get of a query.
type question struct {
	name             string
	kind             uint16
	dnssec           bool
	checkingDisabled bool
}

// key returns a text that is the same for forwarders with the same configuration.
func (f *forwarder) key() string { return fmt.Sprint(f.servers, f.chosen, f.search) }

// shares reports whether the servers are known to have names in one of the cluster's zones.
func (f *forwarder) shares(zone string) bool {
	_, ok := f.shared.Load(zone)
	return ok
}

// mayShare reports whether the servers may have names in one of the cluster's zones. It does not depend on an earlier
// answer alone, since there is none after a power failure.
func (f *forwarder) mayShare(zone string) bool {
	return f.chosen || slices.Contains(f.search, zone) || f.shares(zone)
}

// patience returns how long to wait for a name of a zone that is not known to be shared.
func (f *forwarder) patience() time.Duration {
	if f.silent.Load() {
		return 0
	}
	return zonePatience
}

// ask returns the channel for the reply to a question: a *dns.Msg, which is nil if no server has an answer and
// must not be modified. Equal questions share one exchange. That spares the servers when all nodes ask at once,
// and ends a loop through a server that forwards back to this one.
func (f *forwarder) ask(ctx context.Context, q question) <-chan singleflight.Result {
	q.name = strings.ToLower(q.name)
	return f.flights.DoChan(fmt.Sprint(q), func() (any, error) { return f.askInTurn(ctx, q), nil })
}

// askInTurn asks one server after the other, without giving up on the earlier ones, and returns the first answer.
// A refusal counts as one if all servers refuse.
func (f *forwarder) askInTurn(ctx context.Context, q question) *dns.Msg {
	var exchanges sync.WaitGroup
	defer exchanges.Wait()
	ctx, cancel := context.WithTimeout(ctx, forwardTimeout)
	defer cancel()
	first := 0
	if p := f.preferred.Load(); p != nil && time.Now().Before(p.until) {
		first = p.server
	}
	type outcome struct {
		server int
		reply  *dns.Msg
	}
	outcomes := make(chan outcome, len(f.servers))
	for started, ended, refused := 0, 0, 0; ended < len(f.servers); {
		var next <-chan time.Time
		if started < len(f.servers) {
			server := (first + started) % len(f.servers)
			exchanges.Go(func() { outcomes <- outcome{server, f.exchange(ctx, f.servers[server], q)} })
			started, next = started+1, time.After(nextAfter)
		}
		select {
		case <-next:
		case o := <-outcomes:
			if ended++; o.reply == nil {
				continue
			}
			f.silent.Store(false)
			if o.reply.Rcode == dns.RcodeRefused {
				refused++
			}
			if o.reply.Rcode != dns.RcodeSuccess && o.reply.Rcode != dns.RcodeNameError && refused < len(f.servers) {
				continue
			}
			if o.server != first {
				f.preferred.Store(&preference{o.server, time.Now().Add(preferFor)})
			}
			return o.reply
		}
	}
	return nil
}

// exchange returns the reply of one server, or nil. It asks once more without EDNS if the server does not know that
// (RFC 6891, 6.2.2). Each exchange has a random ID and port (RFC 5452).
func (f *forwarder) exchange(ctx context.Context, server netip.AddrPort, q question) *dns.Msg {
	query := new(dns.Msg).SetQuestion(q.name, q.kind).SetEdns0(maxDatagram, q.dnssec)
	query.CheckingDisabled = q.checkingDisabled
	reply, err := f.exchangeWhole(ctx, server, query)
	if err == nil && rejectsEDNS(reply) {
		query.Id, query.Extra = dns.Id(), nil
		reply, err = f.exchangeWhole(ctx, server, query)
	}
	if err != nil || !reply.Response || len(reply.Question) != 1 {
		return nil
	}
	if got := reply.Question[0]; got.Qtype != q.kind || !strings.EqualFold(got.Name, q.name) {
		return nil
	}
	return reply
}

// rejectsEDNS reports whether a reply may come from a server that does not know EDNS. RFC 6891, 7 demands FORMERR
// without an OPT record, but some servers copy that record, or send one of the other codes of RFC 2671, 5.3.
func rejectsEDNS(reply *dns.Msg) bool {
	return reply.Rcode == dns.RcodeFormatError || reply.Rcode == dns.RcodeNotImplemented ||
		reply.Rcode == dns.RcodeServerFailure && reply.IsEdns0() == nil
}

// exchangeWhole asks over UDP, and again over TCP if the reply is truncated.
func (f *forwarder) exchangeWhole(ctx context.Context, server netip.AddrPort, query *dns.Msg) (*dns.Msg, error) {
	reply, err := f.exchangeOver(ctx, "udp", server, query)
	if reply != nil && (reply.Truncated || err != nil) { // some servers exceed the size that was offered
		return f.exchangeOver(ctx, "tcp", server, query)
	}
	return reply, err
}

func (f *forwarder) exchangeOver(
	ctx context.Context, network string, server netip.AddrPort, query *dns.Msg,
) (*dns.Msg, error) {
	conn, err := f.dial(ctx, network, server.String())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	client := dns.Client{Timeout: resendAfter}
	if network == "tcp" {
		client.Timeout = forwardTimeout
	}
	for {
		reply, _, err := client.ExchangeWithConn(query, &dns.Conn{Conn: conn})
		if network == "tcp" || !errors.Is(err, os.ErrDeadlineExceeded) {
			return reply, err
		}
	}
}

// A limiter bounds how much of something each client has, and all of them together.
type limiter struct {
	each, total int

	mu    sync.Mutex
	held  map[netip.Addr]int
	count int
}

func newLimiter(each, total int) *limiter {
	return &limiter{each: each, total: total, held: map[netip.Addr]int{}}
}

// acquire reports whether a client may have one more. If so, release must follow.
func (l *limiter) acquire(client netip.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.count >= l.total || l.held[client] >= l.each {
		return false
	}
	l.count++
	l.held[client]++
	return true
}

func (l *limiter) release(client netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.count--
	if l.held[client]--; l.held[client] == 0 {
		delete(l.held, client)
	}
}
