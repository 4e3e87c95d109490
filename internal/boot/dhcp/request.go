package dhcp

import (
	"encoding/binary"
	"net/netip"

	"github.com/insomniacslk/dhcp/dhcpv4"
)

// A Request is a message of DHCP or DHCPv6, in the terms that the two share. Parse4 and Parse6 return one.
type Request struct {
	Client Client
	// Type is that of DHCP. A message of DHCPv6 has the type that serves the same purpose.
	Type    dhcpv4.MessageType
	ID      uint32     // of the transaction
	Elapsed uint16     // since the client's first attempt, in the unit of the protocol
	Own     netip.Addr // DHCP only: the address that the client uses already, if any
	Wanted  netip.Addr // the address that it requests from any server, or declines; if any
	Via     netip.Addr // the relay agent that gets the reply; invalid if the request came straight from the client
	IsProbe bool       // see NewProbe

	relay      relay
	switchPort string

	// One of these is set.
	packet   *dhcpv4.DHCPv4
	message6 *message6
}

// Parse4 reads a datagram of DHCP. Its error wraps ErrMalformed. The result shares no memory with b.
func Parse4(b []byte) (Request, error) {
	packet, err := Parse(b)
	if err != nil {
		return Request{}, err
	}
	client, err := parseClient(packet)
	if err != nil {
		return Request{}, err
	}
	r := Request{
		Client:     client,
		Type:       packet.MessageType(),
		ID:         binary.BigEndian.Uint32(packet.TransactionID[:]),
		Elapsed:    packet.NumSeconds,
		Own:        addrOf(packet.ClientIPAddr),
		Wanted:     addrOf(packet.RequestedIPAddress()),
		Via:        addrOf(packet.GatewayIPAddr),
		IsProbe:    isProbe(packet),
		relay:      parseRelay(packet),
		switchPort: switchPortOf(packet),
		packet:     packet,
	}
	if !r.Wanted.IsValid() && r.Type != dhcpv4.MessageTypeDecline {
		r.Wanted = r.Own
	}
	return r, nil
}

// protocol names the protocol of r.
func (r Request) protocol() string {
	if r.Client.IPv6 {
		return "DHCPv6"
	}
	return "DHCP"
}

// server returns the identifier of the server that r is for, as text; "" if it is for any server. That includes the
// identifier that a relay agent has asked for, since all servers behind it share that one.
func (r Request) server() string {
	if r.message6 != nil {
		return duidText(r.message6.serverID)
	}
	if a := addrOf(r.packet.ServerIdentifier()); a.IsValid() && a != r.relay.server {
		return a.String()
	}
	return ""
}

// identifier returns what Request.server returns for the controller at an address.
func (r Request) identifier(controller netip.Addr) string {
	if r.message6 != nil {
		return duidText(serverDUID(controller))
	}
	return controller.String()
}
