package serverprobe

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"
	"time"

	"github.com/miekg/dns"

	"github.com/samara-hpc/samara/internal/config/hostnames"
)

// The ports of the servers.
const (
	dnsPort = 53
	ntpPort = 123
)

const (
	answerTimeout = 2 * time.Second
	lookupTimeout = 10 * time.Second // of this machine's resolver
	maxAnswer     = 512              // bytes; RFC 1035, section 4.2.1
	maxAddresses  = 3                // that are tried for one name
)

// Why a server fails. Each text follows the server's name in a sentence.
var (
	errSilent         = errors.New("does not answer")
	errClosed         = errors.New("does not answer: nothing listens on its port")
	errNoRoute        = errors.New("cannot be checked: this controller has no route to it")
	errRefused        = errors.New("refuses this controller's queries")
	errUnsynchronised = errors.New("is not synchronised, so nodes do not take its time")
	errNoAddress      = errors.New("has a name that cannot be resolved")
)

// Ask probes a server once, and returns why it is of no use, or nil. It does not need Run.
func (p *Prober) Ask(ctx context.Context, t Target) (err error) {
	if t.Protocol == DNS {
		return p.askNameServer(ctx, netip.AddrPortFrom(t.Address, cmp.Or(t.Port, dnsPort)), t.Questions)
	}
	err = errNoAddress
	for _, a := range p.addressesOf(ctx, t) {
		if err = p.askTimeServer(ctx, a); err == nil {
			break
		}
	}
	return err
}

// askNameServer succeeds if a server knows for one of the names whether it exists. A server need not know all names:
// it may have no upstream, or only one zone.
func (p *Prober) askNameServer(ctx context.Context, server netip.AddrPort, names []string) (first error) {
	for _, name := range names {
		answer, err := p.query(ctx, server, name)
		switch {
		case err != nil:
		case answer.Rcode == dns.RcodeSuccess, answer.Rcode == dns.RcodeNameError:
			return nil
		case answer.Rcode == dns.RcodeRefused:
			err = errRefused
		default:
			err = fmt.Errorf("answers only with the error %s", dns.RcodeToString[answer.Rcode])
		}
		first = cmp.Or(first, err)
	}
	return first
}

// query asks a name server for the addresses of a name that are of the server's own family.
func (p *Prober) query(ctx context.Context, server netip.AddrPort, name string) (*dns.Msg, error) {
	kind := dns.TypeA
	if server.Addr().Is6() {
		kind = dns.TypeAAAA
	}
	question := new(dns.Msg).SetQuestion(dns.Fqdn(name), kind)
	request, err := question.Pack()
	if err != nil {
		return nil, fmt.Errorf("cannot be asked for %q: %w", name, err)
	}
	var answer dns.Msg
	return &answer, p.exchange(ctx, server, request, func(packet []byte) bool {
		return answer.Unpack(packet) == nil && answer.Response && answer.Id == question.Id
	})
}

// addressesOf returns the addresses of a time server. It asks the name servers of its nodes first. Nodes may know more
// names than these, from a hosts file or another DHCP server, so it then asks this machine's resolver.
func (p *Prober) addressesOf(ctx context.Context, t Target) []netip.Addr {
	if t.Address.IsValid() {
		return []netip.Addr{t.Address}
	}
	found := p.resolve(ctx, t.NameServers, t.Questions)
	if len(found) == 0 {
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		found, _ = p.Lookup(ctx, "ip", t.Host) // the caller reports a name without addresses
	}
	found = slices.DeleteFunc(found, isLocal)
	return found[:min(len(found), maxAddresses)]
}

// resolve returns the addresses of the first name that one of the servers knows.
func (p *Prober) resolve(ctx context.Context, servers []netip.Addr, names []string) (found []netip.Addr) {
	for _, server := range servers {
		for _, name := range names {
			answer, err := p.query(ctx, netip.AddrPortFrom(server, dnsPort), name)
			if err != nil {
				break
			}
			for _, record := range answer.Answer {
				if address := hostnames.AddressIn(record); address.IsValid() {
					found = append(found, address.Unmap())
				}
			}
			if found != nil {
				return found
			}
		}
	}
	return nil
}

// The fields of an NTP packet: RFC 5905, section 7.3.
const (
	ntpSize      = 48
	ntpRequest   = 4<<3 | 3 // the first byte of a client of version 4
	ntpServer    = 4        // a mode
	ntpNoLeap    = 3        // the leap indicator of a clock that is not synchronised
	ntpNoStratum = 16

	atStratum  = 1
	atRefID    = 12
	atOrigin   = 24
	atTransmit = 40
)

// askTimeServer succeeds if a server has a time that clients accept.
func (p *Prober) askTimeServer(ctx context.Context, server netip.Addr) error {
	request := make([]byte, ntpSize)
	request[0] = ntpRequest
	_, _ = rand.Read(request[atTransmit:]) // it never fails. The server only copies this field.
	var verdict error
	err := p.exchange(ctx, netip.AddrPortFrom(server, ntpPort), request, func(packet []byte) (isAnswer bool) {
		isAnswer, verdict = judgeTime(request, packet)
		return isAnswer
	})
	return cmp.Or(err, verdict)
}

// judgeTime reports whether a packet answers an NTP request, and why a client would not take its time.
func judgeTime(request, packet []byte) (isAnswer bool, _ error) {
	if len(packet) < ntpSize || packet[0]&7 != ntpServer ||
		!bytes.Equal(packet[atOrigin:atOrigin+8], request[atTransmit:]) {
		return false, nil
	}
	stratum, kiss := packet[atStratum], string(packet[atRefID:atRefID+4]) // kiss codes: section 7.4
	switch {
	case stratum == 0 && kiss == "RATE": // it works, and limits this controller alone
		return true, nil
	case stratum == 0 && (kiss == "DENY" || kiss == "RSTR"):
		return true, errRefused
	case stratum == 0 || stratum >= ntpNoStratum || packet[0]>>6 == ntpNoLeap:
		return true, errUnsynchronised
	}
	return true, nil
}

// exchange sends one datagram, and waits for one that isAnswer accepts.
func (p *Prober) exchange(ctx context.Context, to netip.AddrPort, request []byte, isAnswer func([]byte) bool) error {
	conn, err := p.Dial(ctx, "udp", to.String())
	if err != nil {
		return reasonOf(err)
	}
	defer func() { _ = conn.Close() }()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := conn.SetDeadline(time.Now().Add(answerTimeout)); err != nil {
		return reasonOf(err)
	}
	if _, err := conn.Write(request); err != nil {
		return reasonOf(err)
	}
	for packet := make([]byte, maxAnswer); ; {
		n, err := conn.Read(packet)
		if err != nil {
			return reasonOf(err)
		}
		if isAnswer(packet[:n]) {
			return nil
		}
	}
}

// reasonOf returns the error of a socket without its local port, so that each attempt has the same text.
func reasonOf(err error) error {
	var errno syscall.Errno
	errors.As(err, &errno) // which leaves 0 for any other error
	switch errno {
	case syscall.ECONNREFUSED:
		return errClosed
	case syscall.ENETUNREACH, syscall.EADDRNOTAVAIL, syscall.EAFNOSUPPORT:
		return errNoRoute
	case 0, syscall.EHOSTUNREACH: // a timeout, also of ARP
		return errSilent
	}
	return fmt.Errorf("cannot be checked: %w", errno)
}
