package dhcp

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"
)

// probeClass is the user class (option 77) of a probe: a DISCOVER that looks for other DHCP servers.
const probeClass = "samara-doctor"

// ProbeFormat is the format of the first release whose controllers ignore probes.
const ProbeFormat = 11

// NewProbe returns a DISCOVER that controllers ignore. To other servers it comes from UEFI firmware, so that proxyDHCP
// servers answer too. mac must be the sender's own, since a switch with DHCP snooping drops other requests.
func NewProbe(mac net.HardwareAddr) (*dhcpv4.DHCPv4, error) {
	return dhcpv4.NewDiscovery(mac, dhcpv4.WithBroadcast(true),
		dhcpv4.WithRequestedOptions(dhcpv4.OptionTFTPServerName, dhcpv4.OptionBootfileName),
		dhcpv4.WithOption(dhcpv4.OptClassIdentifier(classPXE+":Arch:00007:UNDI:003016")),
		dhcpv4.WithOption(dhcpv4.OptClientArch(iana.EFI_X86_64)),
		dhcpv4.WithOption(dhcpv4.OptRFC3004UserClass([]string{probeClass})))
}

// isProbe reports whether a request is from NewProbe.
func isProbe(req *dhcpv4.DHCPv4) bool {
	class := req.Options.Get(dhcpv4.OptionUserClassInformation)
	return len(class) > 0 && string(class[1:]) == probeClass
}

// An Offer is a server's answer to a probe.
type Offer struct {
	Server   netip.Addr       // its identifier
	MAC      net.HardwareAddr // the sender of the frame: the server, or its relay agent
	Address  netip.Addr       // invalid in the offer of a proxyDHCP server
	Boots    bool             // firmware would boot from this server
	BootFile string           // printable; it may be "" although Boots is true
}

// ParseOffer returns the offer in a datagram, without its MAC. It reports false unless that answers the probe.
func ParseOffer(probe *dhcpv4.DHCPv4, datagram []byte) (Offer, bool) {
	m, err := Parse(datagram)
	if err != nil || m.TransactionID != probe.TransactionID || m.MessageType() != dhcpv4.MessageTypeOffer {
		return Offer{}, false
	}
	o := Offer{Server: addrOf(m.ServerIdentifier()), Address: addrOf(m.YourIPAddr)}
	o.BootFile = printable(cmp.Or(m.BootFileNameOption(), m.BootFileName))
	o.Boots = o.BootFile != "" || strings.HasPrefix(m.ClassIdentifier(), classPXE)
	return o, true
}

// Contents returns what is offered, as the object of a sentence.
func (o Offer) Contents() string {
	boot := "network boot"
	if o.BootFile != "" {
		boot = fmt.Sprintf("the boot file %q", o.BootFile)
	}
	switch {
	case !o.Address.IsValid():
		return boot
	case o.Boots:
		return fmt.Sprintf("the address %s and %s", o.Address, boot)
	}
	return fmt.Sprintf("the address %s", o.Address)
}
