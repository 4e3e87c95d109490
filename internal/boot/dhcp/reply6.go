package dhcp

import (
	"cmp"
	"net"
	"net/netip"
	"slices"

	"github.com/insomniacslk/dhcp/dhcpv6"
	"github.com/insomniacslk/dhcp/iana"
	"github.com/insomniacslk/dhcp/rfc1035label"
)

const (
	// highestPreference makes a client take an Advertise without waiting for others (RFC 8415, 18.2.1).
	highestPreference = 255
	// intel is the enterprise number of the vendor classes of UEFI.
	intel = 343
)

// reply6 is reply for DHCPv6 (RFC 8415, 18.3).
func (x exchange) reply6(kind replyKind, d Decision) Reply {
	request := x.message6
	m := &dhcpv6.Message{MessageType: dhcpv6.MessageTypeReply, TransactionID: request.id}
	raw := func(code dhcpv6.OptionCode, value []byte) {
		m.AddOption(&dhcpv6.OptionGeneric{OptionCode: code, OptionData: value})
	}
	if len(request.clientID) > 0 {
		raw(dhcpv6.OptionClientID, request.clientID)
	}
	raw(dhcpv6.OptionServerID, serverDUID(cmp.Or(d.SelectedServer, x.Server)))
	if request.kind == dhcpv6.MessageTypeSolicit {
		m.MessageType = dhcpv6.MessageTypeAdvertise
	}
	switch {
	case kind == receipt, kind == ack && request.kind == dhcpv6.MessageTypeConfirm:
		m.AddOption(&dhcpv6.OptStatusCode{StatusCode: iana.StatusSuccess})
	case kind == nak:
		m.AddOption(&dhcpv6.OptStatusCode{StatusCode: iana.StatusNotOnLink, StatusMessage: d.Reason})
	case kind == proxyOffer, kind == proxyAck:
		x.addBoot6(m, d.BootFile, true)
	default:
		if kind == offer {
			raw(dhcpv6.OptionPreference, []byte{highestPreference})
		}
		if kind != information {
			m.AddOption(x.association())
		}
		x.configure6(m)
		x.addBoot6(m, d.BootFile, false)
	}
	return x.deliver6(m)
}

// association assigns the client its address, and takes back another that it wants to extend (RFC 8415, 18.3.4).
func (x exchange) association() *dhcpv6.OptIANA {
	ia := &dhcpv6.OptIANA{IaId: x.message6.association.IaId, T1: LeaseTime / 2, T2: LeaseTime * 4 / 5}
	ia.Options.Add(&dhcpv6.OptIAAddress{
		IPv6Addr: x.address.AsSlice(), PreferredLifetime: LeaseTime, ValidLifetime: LeaseTime,
	})
	extends := x.message6.kind == dhcpv6.MessageTypeRenew || x.message6.kind == dhcpv6.MessageTypeRebind
	if extends && x.Wanted.IsValid() && x.Wanted != x.address {
		ia.Options.Add(&dhcpv6.OptIAAddress{IPv6Addr: x.Wanted.AsSlice()})
	}
	return ia
}

// configure6 adds name servers and the domain (RFC 3646). DHCPv6 has no options for prefix, gateway and MTU.
func (x exchange) configure6(m *dhcpv6.Message) {
	var servers []net.IP
	for _, a := range x.nameServers() {
		servers = append(servers, a.AsSlice())
	}
	if len(servers) > 0 {
		m.AddOption(dhcpv6.OptDNS(servers...))
	}
	if x.network.Domain != "" {
		m.AddOption(dhcpv6.OptDomainSearchList(&rfc1035label.Labels{Labels: []string{x.network.Domain}}))
	}
}

// addBoot6 names the URL to boot (RFC 5970). Firmware drops an offer for HTTP that does not repeat its class. It takes
// the class of PXE as the mark of a proxy, which it then asks at port 4011 (EDK II, PxeBcDhcp6.c).
func (x exchange) addBoot6(m *dhcpv6.Message, url string, proxy bool) {
	if url == "" {
		return
	}
	m.AddOption(dhcpv6.OptBootFileURL(url))
	switch {
	case x.Client.Kind == HTTPBoot:
		m.AddOption(&dhcpv6.OptVendorClass{EnterpriseNumber: intel, Data: [][]byte{[]byte(classHTTP)}})
	case proxy:
		m.AddOption(&dhcpv6.OptVendorClass{EnterpriseNumber: intel, Data: [][]byte{[]byte(classPXE)}})
	}
}

// deliver6 wraps a message for each relay agent that the request has passed, and sends it back to where that came
// from. An agent finds the way by its own options (RFC 8415, 19.3; RFC 8357, 5.2).
func (x exchange) deliver6(m dhcpv6.DHCPv6) Reply {
	for _, agent := range slices.Backward(x.message6.relays) {
		outer := &dhcpv6.RelayMessage{
			MessageType: dhcpv6.MessageTypeRelayReply,
			HopCount:    agent.hops,
			LinkAddr:    agent.link.AsSlice(),
			PeerAddr:    agent.peer.AsSlice(),
		}
		for _, code := range []dhcpv6.OptionCode{dhcpv6.OptionInterfaceID, dhcpv6.OptionRelayPort} {
			if option := agent.options.GetOne(code); option != nil {
				outer.AddOption(option)
			}
		}
		outer.AddOption(dhcpv6.OptRelayMessage(m))
		m = outer
	}
	r := Reply{Packet6: m, To: x.Source, MAC: x.Client.MAC, From: x.Server}
	if r.To.Addr().IsLinkLocalUnicast() {
		r.From = netip.Addr{} // the kernel takes the link-local address of the interface
	}
	return r
}
