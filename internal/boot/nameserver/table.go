package nameserver

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
)

// negativeTTL is the time in seconds for which resolvers may cache that a name or a type does not exist. It is short,
// so that a new node resolves soon.
const negativeTTL = 10

// maxChain bounds the CNAME records of one answer.
const maxChain = 8

// A table has the names of one state. It does not change once it is built.
//
// Keys are in lower case and lack the final dot. A key without records is the parent of other names. The records have
// no owner: an answer gives them the name that was asked for.
type table struct {
	absolute map[string][]dns.RR
	relative map[string][]dns.RR // names that exist by themselves and in each domain
	domains  []string
	zones    map[string]bool // the domains, and the reverse zones of the networks
	servers  []string        // the full names of the controllers, with the final dot
	serial   uint32

	multihomed map[string]bool     // the names of the controllers that have hostnames.Alternatives
	known      map[netip.Addr]bool // the IPv6 addresses that have a name
}

// newTable returns the names of a state. further has the further addresses of the controllers.
func newTable(s fleet.State, further map[string]fleet.Addresses) *table {
	t := &table{
		absolute: make(map[string][]dns.RR, s.CountNodes()),
		relative: make(map[string][]dns.RR, s.CountNodes()),
		domains:  hostnames.Domains(s),
		zones:    map[string]bool{},
		serial:   uint32(s.LastChange()),

		multihomed: map[string]bool{},
		known:      map[netip.Addr]bool{},
	}
	for _, domain := range t.domains {
		t.zones[domain] = true
	}
	for n := range s.Networks() {
		for _, zone := range reverseZones(n.Subnet) {
			t.zones[zone] = true
		}
	}
	full := map[string]string{} // the full name of each short one
	add := func(h hostnames.Host) {
		t.addHost(h)
		if full[h.Name] == "" {
			full[h.Name] = h.FullName()
		}
	}
	cluster, _ := s.Cluster()
	for _, c := range cluster.Controllers {
		for _, h := range hostnames.OfController(s, c, further[c.ID]) {
			add(h)
		}
		for _, h := range hostnames.Alternatives(c, further[c.ID]) {
			add(h)
			t.multihomed[c.ID] = true
		}
		t.servers = append(t.servers, full[c.ID]+".")
	}
	var bmcs []hostnames.Host
	for n := range s.ResolveAll() {
		for _, h := range hostnames.OfNode(s, n) {
			add(h)
		}
		if h, ok := hostnames.OfBMC(s, n); ok {
			bmcs = append(bmcs, h)
		}
	}
	records := hostnames.Records(s)
	for _, r := range records {
		if h, ok := r.Host(s); ok && full[h.Name] == "" {
			full[h.Name] = h.FullName()
		}
	}
	for _, h := range bmcs {
		if full[h.Name] == "" { // a node, an interface or a record may have that name
			add(h)
		}
	}
	t.addRecords(s, records, full)
	return t
}

// reverseZones returns the zones that cover a subnet. They end at whole labels: an octet in in-addr.arpa, and a nibble
// in ip6.arpa (RFC 3596, 2.5).
func reverseZones(subnet netip.Prefix) (zones []string) {
	labelBits, size := 8, subnet.Addr().BitLen()
	if subnet.Addr().Is6() {
		labelBits = 4
	}
	zoneBits := min((subnet.Bits()+labelBits-1)/labelBits*labelBits, size-labelBits)
	for i := range 1 << max(0, zoneBits-subnet.Bits()) {
		octets := subnet.Addr().AsSlice()
		octets[(zoneBits-1)/8] += byte(i << (zoneBits % 8))
		first, _ := netip.AddrFromSlice(octets)
		labels := strings.Split(reverseName(first), ".")
		zones = append(zones, strings.Join(labels[(size-zoneBits)/labelBits:], "."))
	}
	return zones
}

func reverseName(a netip.Addr) string {
	name, _ := dns.ReverseAddr(a.WithZone("").String()) // it takes every address without a zone
	return strings.TrimSuffix(name, ".")
}

func header(kind uint16) dns.RR_Header {
	return dns.RR_Header{Rrtype: kind, Class: dns.ClassINET, Ttl: hostnames.TTL}
}

func (t *table) addHost(h hostnames.Host) {
	var rr dns.RR = &dns.A{Hdr: header(dns.TypeA), A: h.Address.AsSlice()}
	if h.Address.Is6() {
		rr = &dns.AAAA{Hdr: header(dns.TypeAAAA), AAAA: h.Address.AsSlice()}
	}
	t.add(h.Name, false, rr)
	for _, alias := range h.Aliases {
		t.add(alias, false, rr)
	}
	t.addReverse(h)
}

// addReverse gives the address of a host its name, unless it has one.
func (t *table) addReverse(h hostnames.Host) {
	if h.Address.Is6() {
		t.known[h.Address] = true
	}
	if name := reverseName(h.Address); len(t.absolute[name]) == 0 {
		t.add(name, true, &dns.PTR{Hdr: header(dns.TypePTR), Ptr: h.FullName() + "."})
	}
}

// addRecords adds the site's records. A short name of the cluster in a value gets its domain.
func (t *table) addRecords(s fleet.State, records []hostnames.Record, full map[string]string) {
	for _, r := range records {
		if r.RR.Header().Rrtype == dns.TypePTR {
			delete(t.absolute, r.Name) // the site's name for an address replaces that of the machine
		}
	}
	for _, r := range records {
		if target := hostnames.Target(r.RR); target != nil {
			if name := full[strings.ToLower(strings.TrimSuffix(*target, "."))]; name != "" {
				*target = name + "."
			}
		}
		if r.Name != hostnames.Apex {
			t.add(r.Name, r.Absolute, r.RR)
			continue
		}
		for _, domain := range t.domains {
			t.add(domain, true, r.RR)
		}
	}
	for _, r := range records {
		if h, ok := r.Host(s); ok {
			t.addReverse(h)
		}
	}
}

// add adds a record, and marks the parents of its name: they exist, too (RFC 8020).
func (t *table) add(name string, absolute bool, rr dns.RR) {
	name = strings.ToLower(name)
	_, inDomain := hostnames.Short(name, t.domains)
	names := t.relative
	if absolute || inDomain || t.zones[name] {
		names = t.absolute
	}
	names[name] = append(names[name], rr)
	if absolute && t.zoneOf(name) == "" {
		return // parents outside the zones are left to other servers
	}
	for _, parent, more := strings.Cut(name, "."); more; _, parent, more = strings.Cut(parent, ".") {
		if _, marked := names[parent]; marked {
			break
		}
		names[parent] = nil
	}
}

// limitKey returns the address under which a client counts towards the limits. All IPv6 addresses without a name count
// as one client, since any machine can give itself as many as it likes.
func (t *table) limitKey(client netip.Addr) netip.Addr {
	if client.Is6() && !t.known[client] {
		return netip.IPv6Unspecified()
	}
	return client
}

// zoneOf returns the innermost zone that has a name, or "".
func (t *table) zoneOf(name string) string {
	for more := true; more; _, name, more = strings.Cut(name, ".") {
		if t.zones[name] {
			return name
		}
	}
	return ""
}

// lookup returns the records of a name, and whether it exists. Addresses of a name that is written with its domain
// replace those of the short name: some sites call the InfiniBand address of n1 n1.ib.example.
func (t *table) lookup(name string) (records []dns.RR, exists bool) {
	records, exists = t.absolute[name]
	if t.zones[name] {
		return records, true
	}
	short, _ := hostnames.Short(name, t.domains)
	relative, known := t.relative[short]
	replaced := func(rr dns.RR) bool {
		kind := rr.Header().Rrtype
		return (kind == dns.TypeA || kind == dns.TypeAAAA) &&
			slices.ContainsFunc(records, func(own dns.RR) bool { return own.Header().Rrtype == kind })
	}
	return slices.Concat(records, slices.DeleteFunc(slices.Clone(relative), replaced)), exists || known
}

// A result is what a table knows about a question.
type result struct {
	chain      []dns.RR // CNAME records that lead from the name in the question to the last name
	records    []dns.RR // of the last name, with the type that was asked for
	missing    bool     // the last name does not exist
	multihomed bool     // the last name is one of table.multihomed
	zone       string   // of the last name, with the final dot; "" if the name is none of the cluster's business

	// open is the last name if another server may know more about it, such as one of the site that has the same domain.
	open string
}

// resolve answers a question.
func (t *table) resolve(q dns.Question) (r result) {
	owner := q.Name
	for len(r.chain) < maxChain {
		name := strings.ToLower(strings.TrimSuffix(owner, "."))
		all, exists := t.lookup(name)
		zone := t.zoneOf(name)
		r.zone, r.records = zone+".", withOwner(all, q.Qtype, owner)
		if len(r.records) > 0 {
			short, _ := hostnames.Short(name, t.domains)
			r.multihomed = t.multihomed[short]
			return r
		}
		if alias := withOwner(all, dns.TypeCNAME, owner); len(alias) > 0 {
			r.chain, owner = append(r.chain, alias[0]), *hostnames.Target(alias[0])
			continue
		}
		if len(all) > 0 && name != zone {
			return r
		}
		r.open, r.missing = owner, !exists
		shortHost := name != "" && !strings.Contains(name, ".") && (q.Qtype == dns.TypeA || q.Qtype == dns.TypeAAAA)
		switch {
		case zone == "" && !shortHost:
			r.zone = ""
		case name == zone:
			r.records = withOwner(t.apex(r.zone), q.Qtype, owner)
		}
		return r
	}
	return r
}

// withOwner returns copies of the records that have a type, each value once, with an owner.
func withOwner(all []dns.RR, kind uint16, owner string) (some []dns.RR) {
	for _, rr := range all {
		if rr.Header().Rrtype == kind || kind == dns.TypeANY {
			rr = dns.Copy(rr)
			rr.Header().Name = owner
			some = append(some, rr)
		}
	}
	if len(some) > 1 {
		return dns.Dedup(some, nil)
	}
	return some
}

// apex returns the SOA and NS records of a zone.
func (t *table) apex(zone string) []dns.RR {
	all := []dns.RR{t.soa(zone)}
	for _, server := range t.servers {
		all = append(all, &dns.NS{Hdr: header(dns.TypeNS), Ns: server})
	}
	return all
}

// soa returns the SOA record of a zone. No server copies the zone, so only its TTLs matter (RFC 2308).
func (t *table) soa(zone string) dns.RR {
	return &dns.SOA{
		Hdr:     dns.RR_Header{Name: zone, Rrtype: dns.TypeSOA, Class: dns.ClassINET, Ttl: negativeTTL},
		Ns:      t.servers[0],
		Mbox:    "nobody.invalid.", // RFC 6303, 3
		Serial:  t.serial,
		Refresh: 3600,
		Retry:   1200,
		Expire:  604800,
		Minttl:  negativeTTL,
	}
}
