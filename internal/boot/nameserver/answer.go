package nameserver

import (
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/miekg/dns"

	"github.com/samara-hpc/samara/internal/config/hostnames"
)

// maxDatagram is the size of the largest reply over UDP. It fits the smallest MTU of IPv6, so it is not fragmented.
const maxDatagram = 1232

// headerSize is the length of a message's header (RFC 1035, 4.1.1).
const headerSize = 12

// A request is a query and what the table knows about it.
type request struct {
	result
	query  *dns.Msg
	table  *table
	inside bool // the client may have queries forwarded
	tcp    bool
}

// answer returns the reply to a packet. It is nil if there is none, or if it takes an upstream server: then another
// goroutine passes it to later. A final reply holds for as long as the view does.
func (s *Server) answer(
	ctx context.Context, v *view, client netip.Addr, packet []byte, tcp bool, later func([]byte),
) (reply []byte, final bool) {
	forwarder := v.forwarderOf(client)
	r := &request{query: new(dns.Msg), table: v.table, inside: forwarder != nil, tcp: tcp}
	err := r.query.Unpack(packet)
	switch {
	case len(packet) < headerSize || r.query.Response: // an answer to it could start an endless exchange
		s.counters.malformed.Add(1)
		return nil, false
	case err != nil || len(r.query.Question) != 1:
		s.counters.malformed.Add(1)
		r.query = &dns.Msg{MsgHdr: r.query.MsgHdr}
		return r.failure(dns.RcodeFormatError), false
	}
	if code := unsupported(r.query); code != dns.RcodeSuccess {
		s.counters.refused.Add(1)
		return r.failure(code), false
	}
	r.result = v.table.resolve(r.query.Question[0])
	switch {
	case r.multihomed:
		s.counters.local.Add(1)
		r.chooseAddress(v.networkOf(client).subnet)
		return r.local(), false
	case r.open == "":
		s.counters.local.Add(1)
		shuffled := r.shuffle()
		return r.local(), !shuffled
	case r.inside && r.query.RecursionDesired && len(forwarder.servers) > 0:
		return s.forward(ctx, r, forwarder, v.table.limitKey(client), later), false
	case len(r.chain) > 0 || len(r.zone) > 1 || r.zone != "" && r.inside: // only the cluster has short names
		s.counters.local.Add(1)
		return r.local(), false
	}
	s.counters.refused.Add(1)
	return r.failure(dns.RcodeRefused), false
}

// chooseAddress keeps one address of a controller: the one in the client's subnet, or else the first.
func (r *request) chooseAddress(subnet netip.Prefix) {
	if kind := r.query.Question[0].Qtype; kind != dns.TypeA && kind != dns.TypeAAAA {
		return
	}
	at := max(0, slices.IndexFunc(r.records, func(rr dns.RR) bool { return subnet.Contains(hostnames.AddressIn(rr)) }))
	r.records = r.records[at : at+1]
}

// shuffle puts the addresses of a name into a random order, since clients use the first. It reports whether there
// are several.
func (r *request) shuffle() bool {
	if kind := r.query.Question[0].Qtype; len(r.records) < 2 || kind != dns.TypeA && kind != dns.TypeAAAA {
		return false
	}
	rand.Shuffle(len(r.records), func(i, j int) { r.records[i], r.records[j] = r.records[j], r.records[i] })
	return true
}

// unsupported returns the code with which a query is rejected whatever its name is, or dns.RcodeSuccess.
func unsupported(query *dns.Msg) int {
	q, edns := query.Question[0], query.IsEdns0()
	switch {
	case query.Opcode != dns.OpcodeQuery:
		return dns.RcodeNotImplemented
	case edns != nil && edns.Version() != 0:
		return dns.RcodeBadVers
	case q.Qclass != dns.ClassINET, q.Qtype == dns.TypeAXFR, q.Qtype == dns.TypeIXFR:
		return dns.RcodeRefused
	}
	return dns.RcodeSuccess
}

// forward asks upstream servers in the background. It returns a reply only if the client has too many queries open.
func (s *Server) forward(ctx context.Context, r *request, f *forwarder, client netip.Addr, later func([]byte)) []byte {
	if !s.forwards.acquire(client) {
		s.counters.limited.Add(1)
		return r.unanswered(f)
	}
	s.running.Go(func() {
		defer s.forwards.release(client)
		q, edns := r.query.Question[0], r.query.IsEdns0()
		done := f.ask(ctx, question{r.open, q.Qtype, edns != nil && edns.Do(), r.query.CheckingDisabled})
		var expired <-chan time.Time
		patience := f.patience()
		if r.zone != "" && !f.shares(r.zone) {
			expired = time.After(patience)
		}
		select {
		case upstream := <-done:
			later(s.relay(r, f, r.learn(f, upstream.Val.(*dns.Msg))))
		case <-expired:
			if patience > 0 {
				f.silent.Store(true)
			}
			later(s.relay(r, f, nil))
			r.learn(f, (<-done).Val.(*dns.Msg))
		}
	})
	return nil
}

// learn notes if an upstream server has a name in one of the cluster's zones. It returns its reply, which may be nil.
func (r *request) learn(f *forwarder, upstream *dns.Msg) *dns.Msg {
	if upstream != nil && upstream.Rcode == dns.RcodeSuccess && len(upstream.Answer) > 0 && r.zone != "" && r.missing {
		f.shared.Store(r.zone, true)
	}
	return upstream
}

// relay returns the reply to a request, given that of an upstream server. That is nil if no server gave a useful one.
func (s *Server) relay(r *request, f *forwarder, upstream *dns.Msg) []byte {
	if upstream == nil {
		s.counters.failed.Add(1)
		return r.unanswered(f)
	}
	s.counters.forwarded.Add(1)
	if r.zone != "" && len(upstream.Answer) == 0 && (upstream.Rcode != dns.RcodeSuccess || !r.missing) {
		return r.local() // the servers know no more than the table
	}
	reply := r.reply(upstream.Rcode)
	reply.Answer, reply.Ns = slices.Concat(r.chain, upstream.Answer), upstream.Ns
	for _, rr := range upstream.Extra {
		if kind := rr.Header().Rrtype; kind != dns.TypeOPT && kind != dns.TypeTSIG {
			reply.Extra = append(reply.Extra, rr)
		}
	}
	return r.pack(reply)
}

// unanswered returns the reply for when no upstream server helps. A name in the cluster's zones then does not exist,
// unless these servers may have names in the same zone: clients take an absence as final (RFC 2308, 7).
func (r *request) unanswered(f *forwarder) []byte {
	if r.zone != "" && (!f.mayShare(r.zone) || len(r.records) > 0) {
		return r.local()
	}
	return r.failure(dns.RcodeServerFailure)
}

// local returns the reply from the table alone.
func (r *request) local() []byte {
	reply := r.reply(dns.RcodeSuccess)
	reply.Authoritative, reply.Answer = true, slices.Concat(r.chain, r.records)
	if len(r.records) == 0 && r.zone != "" {
		if reply.Ns = []dns.RR{r.table.soa(r.zone)}; r.missing {
			reply.Rcode = dns.RcodeNameError
		}
	}
	return r.pack(reply)
}

func (r *request) failure(code int) []byte { return r.pack(r.reply(code)) }

// reply returns a reply without records.
func (r *request) reply(code int) *dns.Msg {
	reply := new(dns.Msg).SetRcode(r.query, code)
	reply.RecursionAvailable = r.inside
	if edns := r.query.IsEdns0(); edns != nil {
		reply.SetEdns0(maxDatagram, edns.Do())
	}
	return reply
}

// pack encodes a reply, truncated to what the client takes.
func (r *request) pack(reply *dns.Msg) []byte {
	size := dns.MinMsgSize
	if edns := r.query.IsEdns0(); r.tcp {
		size = dns.MaxMsgSize
	} else if edns != nil {
		size = min(int(edns.UDPSize()), maxDatagram)
	}
	reply.Truncate(size)
	reply.Compress = true // a replyCache relies on it: owners point to the question
	packet, err := reply.Pack()
	if err != nil { // an upstream server has sent a record that can be decoded, but not encoded
		packet, _ = r.reply(dns.RcodeServerFailure).Pack()
	}
	return packet
}
