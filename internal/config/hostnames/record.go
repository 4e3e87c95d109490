package hostnames

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"

	"github.com/samara-hpc/samara/fleet"
)

// TTL is the time in seconds for which resolvers may cache the cluster's names.
const TTL = 60

// Apex is the name of a record for the cluster's domains themselves.
const Apex = "@"

// A Record is one of the site's records.
type Record struct {
	Name     string // in lower case, without a dot at its end
	Absolute bool   // it was written with that dot, so no domain is added to it

	// RR has type, TTL and value. A name in the value is absolute as it was written, also if it had no dot at its end.
	RR dns.RR
}

var recordTypes = [...]uint16{dns.TypeA, dns.TypeAAAA, dns.TypeCNAME, dns.TypeMX, dns.TypePTR, dns.TypeSRV, dns.TypeTXT}

var errRecordForm = errors.New(`want NAME TYPE VALUE, such as "nfs A 10.1.0.9" or "nfs AAAA fd00::9"`)

// ParseRecord reads "NAME [TTL] [IN] TYPE VALUE", as in a zone file. The name of a PTR record may be an address.
func ParseRecord(text string) (Record, error) {
	words := strings.Fields(text)
	if len(words) < 3 || strings.ContainsAny(text, "\r\n") {
		return Record{}, errRecordForm
	}
	var r Record
	r.Name, r.Absolute = strings.CutSuffix(strings.ToLower(words[0]), ".")
	var err error
	if r.RR, err = parseValue(strings.TrimSpace(text)[len(words[0]):]); err != nil {
		return Record{}, err
	}
	if reverse, err := dns.ReverseAddr(r.Name); err == nil {
		if r.RR.Header().Rrtype != dns.TypePTR {
			return Record{}, fmt.Errorf("the name is an address; %w", errRecordForm)
		}
		r.Name = strings.TrimSuffix(reverse, ".")
	}
	r.Absolute = r.Absolute || strings.HasSuffix(r.Name, ".arpa")
	switch target := Target(r.RR); {
	case r.Name == Apex && r.RR.Header().Rrtype == dns.TypeCNAME:
		return Record{}, errors.New("a domain cannot be a CNAME; give it an A record")
	case !isName(r.Name) && words[0] != Apex:
		return Record{}, fmt.Errorf("%.80q is no host name; want letters, digits, hyphens, underscores and dots", words[0])
	case target != nil && *target != "." && !isName(strings.TrimSuffix(*target, ".")):
		return Record{}, fmt.Errorf("the value %.80q is no host name; an address needs the type A or AAAA",
			strings.TrimSuffix(*target, "."))
	}
	return r, nil
}

// parseValue reads what follows the name of a record.
func parseValue(text string) (dns.RR, error) {
	parser := dns.NewZoneParser(strings.NewReader("name. "+text+"\n"), ".", "")
	parser.SetDefaultTTL(TTL)
	rr, ok := parser.Next()
	switch {
	case !ok:
		reason, _, _ := strings.Cut(strings.TrimPrefix(fmt.Sprint(parser.Err()), "dns: "), " at line")
		return nil, fmt.Errorf("%s; %w", reason, errRecordForm)
	case !slices.Contains(recordTypes[:], rr.Header().Rrtype) || rr.Header().Class != dns.ClassINET:
		return nil, errors.New("want the type A, AAAA, CNAME, MX, PTR, SRV or TXT")
	case strings.HasSuffix(rr.String(), "\t"): // it has no value
		return nil, errRecordForm
	case rr.Header().Rrtype == dns.TypeTXT && !strings.Contains(text, `"`) && strings.Contains(text, ";"):
		return nil, errors.New("a semicolon starts a comment; put the text in double quotes")
	}
	if _, err := (&dns.Msg{Answer: []dns.RR{rr}}).Pack(); err != nil {
		return nil, fmt.Errorf("%w; %w", err, errRecordForm)
	}
	return rr, nil
}

// isName reports whether s is a host name. Unlike in RFC 1123 it may have underscores, as those of SRV records do.
func isName(s string) bool {
	_, valid := dns.IsDomainName(s)
	_, err := netip.ParseAddr(s)
	foreign := func(r rune) bool { return !strings.ContainsRune("abcdefghijklmnopqrstuvwxyz0123456789-_.", r) }
	return valid && err != nil && !strings.HasSuffix(s, ".") && !strings.ContainsFunc(strings.ToLower(s), foreign)
}

// Target returns the host name in the value of a record, or nil if its type has none.
func Target(rr dns.RR) *string {
	switch rr := rr.(type) {
	case *dns.CNAME:
		return &rr.Target
	case *dns.MX:
		return &rr.Mx
	case *dns.PTR:
		return &rr.Ptr
	case *dns.SRV:
		return &rr.Target
	}
	return nil
}

// AddressIn returns the address in the value of a record. It is unset if the type has none.
func AddressIn(rr dns.RR) (a netip.Addr) {
	switch rr := rr.(type) {
	case *dns.A:
		a, _ = netip.AddrFromSlice(rr.A.To4())
	case *dns.AAAA:
		a, _ = netip.AddrFromSlice(rr.AAAA)
	}
	return a
}

// Records returns the site's records, without any that cannot be read: internal/change/rules lets none of those in.
func Records(s fleet.State) (records []Record) {
	for _, text := range s.Services().DNS.Records {
		if r, err := ParseRecord(text); err == nil {
			records = append(records, r)
		}
	}
	return records
}

// Host returns the host that an address record names; false for any other record.
func (r Record) Host(s fleet.State) (Host, bool) {
	h := Host{Name: r.Name, Address: AddressIn(r.RR)}
	if !r.Absolute {
		h.Domain = domainOf(s, h.Address, "")
	}
	return h, h.Address.IsValid() && r.Name != Apex
}
