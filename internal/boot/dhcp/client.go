package dhcp

import (
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"github.com/insomniacslk/dhcp/iana"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/switchport"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Client is the machine that sent a request.
type Client struct {
	MAC         fleet.MAC
	Kind        Kind
	Arch        iana.Arch // the first of option 93 that Samara has a loader for, else the first; meaningless if Plain
	VendorClass string    // option 60, printable ASCII, at most 128 bytes
	UUID        string    // option 97 in the order of the wire, "" if absent or malformed
	HTTP        bool      // IPXE only: this build can fetch over HTTP
	NoBzImage   bool      // IPXE only: this build for a BIOS cannot start Linux, like that in VirtualBox
	HostName    string    // option 12, as VendorClass
}

// ImageArch returns the architecture of the client's machine as images name it, or "" if it is not known.
func (c Client) ImageArch() string {
	if !c.Boots() {
		return ""
	}
	return map[platform]string{bios: "amd64", x64: "amd64", arm64: "arm64"}[platformOf(c.Arch)]
}

// A Kind is the program that sent a request. It determines what the machine can boot.
type Kind int

// The kinds of client.
const (
	Plain    Kind = iota // an operating system or the agent, which boots nothing
	PXE                  // firmware that fetches by TFTP: option 60 begins with PXEClient (PXE 2.1, 2.2.1)
	HTTPBoot             // UEFI firmware that fetches by HTTP: option 60 begins with HTTPClient (UEFI 2.10, 24.7.3.1)
	IPXE                 // iPXE, from a ROM or chain-loaded: option 77 holds "iPXE"
)

// Vendor classes (option 60) that firmware sends and wants to see in answers to it.
const (
	classPXE  = "PXEClient"
	classHTTP = "HTTPClient"
)

// Boots reports whether the client boots from the network.
func (c Client) Boots() bool { return c.Kind != Plain }

// Firmware returns the client's platform for display, "" if it is Plain.
func (c Client) Firmware() string {
	switch name := platformOf(c.Arch).String(); c.Kind {
	case PXE:
		return name
	case HTTPBoot:
		return name + " HTTP"
	case IPXE:
		return "iPXE " + name
	default:
		return ""
	}
}

// A platform is a processor and firmware that a loader is built for.
type platform int

const (
	unsupported platform = iota
	bios
	x64
	ia32
	arm64
)

// String returns the platform for display.
func (p platform) String() string {
	switch p {
	case bios:
		return "BIOS"
	case x64:
		return "UEFI x86-64"
	case ia32:
		return "UEFI IA32"
	case arm64:
		return "UEFI arm64"
	default:
		return "unsupported firmware"
	}
}

// platformOf maps the processor architecture types of option 93 (RFC 4578, 2.1, as amended by the IANA registry
// "Processor Architecture Types"). RFC 4578 and the registry disagree about 7 and 9, and x86-64 firmware sends
// either; 17 is the HTTP twin of 9. 6 and 15 are 32-bit UEFI, which cannot start a 64-bit loader.
func platformOf(a iana.Arch) platform {
	switch a {
	case iana.INTEL_X86PC:
		return bios
	case iana.EFI_X86_64, iana.EFI_BC, iana.EFI_X86_64_HTTP, iana.EFI_BC_HTTP:
		return x64
	case iana.EFI_IA32, iana.EFI_X86_HTTP:
		return ia32
	case iana.EFI_ARM64, iana.EFI_ARM64_HTTP:
		return arm64
	default:
		return unsupported
	}
}

// ErrMalformed means that a datagram is not a DHCP request of an Ethernet machine.
var ErrMalformed = errors.New("malformed DHCP request")

// Parse decodes a datagram. Its error wraps ErrMalformed. The result shares no memory with b.
//
// A missing End option (RFC 2132, 3.2) is accepted: some relay agents and old ROMs send none. Options that the client put
// into the fields file and sname (option 52; RFC 2132, 9.3) are among the others.
func Parse(b []byte) (*dhcpv4.DHCPv4, error) {
	withEnd := make([]byte, len(b)+1)
	copy(withEnd, b)
	withEnd[len(b)] = byte(dhcpv4.OptionEnd.Code())
	req, err := dhcpv4.FromBytes(withEnd)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	if overload := req.Options.Get(dhcpv4.OptionOptionOverload); len(overload) == 1 {
		for bit, field := range [][]byte{b[108:236], b[44:108]} { // file, sname (RFC 2131, figure 1)
			if overload[0]&(1<<bit) == 0 {
				continue
			}
			if err := req.Options.FromBytes(field); err != nil {
				return nil, fmt.Errorf("%w: overloaded options: %w", ErrMalformed, err)
			}
		}
	}
	return req, nil
}

// ParseClient returns the sender of req. Its error wraps ErrMalformed.
func ParseClient(req *dhcpv4.DHCPv4) (Client, error) {
	if req.OpCode != dhcpv4.OpcodeBootRequest {
		return Client{}, fmt.Errorf("%w: operation %d is not a request", ErrMalformed, req.OpCode)
	}
	if req.HWType != iana.HWTypeEthernet || len(req.ClientHWAddr) != len(fleet.MAC{}) {
		return Client{}, fmt.Errorf("%w: hardware type %d with an address of %d bytes is not Ethernet", ErrMalformed, req.HWType, len(req.ClientHWAddr))
	}
	c := Client{MAC: fleet.MAC(req.ClientHWAddr)}
	if c.MAC == (fleet.MAC{}) || c.MAC[0]&1 != 0 {
		return Client{}, fmt.Errorf("%w: %x is not a unicast MAC address", ErrMalformed, req.ClientHWAddr)
	}
	class := strings.TrimRight(string(req.Options.Get(dhcpv4.OptionClassIdentifier)), "\x00")
	c.VendorClass = printable(class)
	c.HostName = printable(strings.TrimRight(string(req.Options.Get(dhcpv4.OptionHostName)), "\x00"))
	c.Arch = archOf(req.Options.Get(dhcpv4.OptionClientSystemArchitectureType), class)
	c.UUID = uuidOf(req.Options.Get(dhcpv4.OptionClientMachineIdentifier))
	switch {
	case isIPXE(req.Options.Get(dhcpv4.OptionUserClassInformation)):
		c.Kind = IPXE
		c.HTTP = hasFeature(req.Options, featureHTTP)
		c.NoBzImage = platformOf(c.Arch) == bios && !hasFeature(req.Options, featureBzImage)
	case strings.HasPrefix(class, classHTTP):
		c.Kind = HTTPBoot
	case strings.HasPrefix(class, classPXE):
		c.Kind = PXE
	}
	return c, nil
}

// archOf reads option 93: a list of 16-bit types (RFC 4578, 2.1), found in the field with 0 or 1 bytes as well. Then
// the vendor class counts, whose form is PXEClient:Arch:00007:UNDI:003016 (PXE 2.1, table 2-1); failing that, the
// client is a BIOS.
func archOf(option []byte, class string) iana.Arch {
	var first iana.Arch
	for i := 0; i+1 < len(option); i += 2 {
		a := iana.Arch(option[i])<<8 | iana.Arch(option[i+1])
		if p := platformOf(a); p != unsupported && p != ia32 {
			return a
		}
		if i == 0 {
			first = a
		}
	}
	if len(option) >= 2 {
		return first
	}
	_, rest, found := strings.Cut(class, ":Arch:")
	digits, _, _ := strings.Cut(rest, ":")
	if n, err := strconv.ParseUint(digits, 10, 16); found && err == nil {
		return iana.Arch(n)
	}
	return iana.INTEL_X86PC
}

// isIPXE reads option 77. RFC 3004, 4, has a list of length-prefixed classes; iPXE sends its name bare.
func isIPXE(option []byte) bool {
	const name = "iPXE"
	if strings.TrimRight(string(option), "\x00") == name {
		return true
	}
	for len(option) > 0 {
		n := int(option[0])
		if n == 0 || n > len(option)-1 {
			return false
		}
		if string(option[1:1+n]) == name {
			return true
		}
		option = option[1+n:]
	}
	return false
}

// The tags within option 175 that list the features of an iPXE build (iPXE, ipxe/features.h).
const (
	featureHTTP    = 0x13
	featureBzImage = 0x18 // builds for UEFI lack it: they start a kernel as an EFI program
)

// hasFeature reads iPXE's feature list, the suboptions of option 175. An iPXE that sends no list, or a torn one, is
// taken to have the feature, as every distribution's build does.
func hasFeature(options dhcpv4.Options, feature byte) bool {
	list := options.Get(dhcpv4.OptionEtherboot)
	if len(list) == 0 {
		return true
	}
	for i := 0; i < len(list); {
		tag := list[i]
		if tag == 0 {
			i++
			continue
		}
		if tag == 255 {
			return false
		}
		if i+1 >= len(list) || i+2+int(list[i+1]) > len(list) {
			return true
		}
		value := list[i+2 : i+2+int(list[i+1])]
		if tag == feature {
			return len(value) == 0 || value[0] != 0
		}
		i += 2 + len(value)
	}
	return false
}

// uuidOf reads option 97: a type, 0, and 16 bytes (RFC 4578, 2.3).
func uuidOf(option []byte) string {
	if len(option) != 17 || option[0] != 0 {
		return ""
	}
	h := hex.EncodeToString(option[1:])
	return h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
}

// printable returns the beginning of a client's text, so that it is safe in a table, a log and a page.
func printable(s string) string { return phrase.ASCII(phrase.Cut(s, 128), '?') }

// A relay is what the relay agents on the way added to a request.
type relay struct {
	agent        netip.Addr // giaddr; invalid if the request came straight from the client
	link         netip.Addr // an address of the client's link: option 82.5 (RFC 3527), else giaddr
	linkSelected bool       // link is of option 82.5
	server       netip.Addr // what to give as server identifier: option 82.11 (RFC 5107); invalid if not asked for
	toSourcePort bool       // reply to the datagram's source port: option 82.19 (RFC 8357)
}

// String returns " (relay ADDRESS)", or nothing for a request that was not relayed.
func (r relay) String() string {
	if !r.agent.IsValid() {
		return ""
	}
	return " (relay " + r.agent.String() + ")"
}

// parseRelay reads giaddr and option 82 (RFC 3046). Suboptions are believed only of a relayed request: a client that
// sends option 82 itself is to be answered as if it had not (RFC 3046, 2.1).
func parseRelay(req *dhcpv4.DHCPv4) relay {
	r := relay{agent: addrOf(req.GatewayIPAddr)}
	if !r.agent.IsValid() {
		return r
	}
	r.link = r.agent
	for code, value := range relayInformation(req) {
		switch n := len(value); {
		case code == dhcpv4.LinkSelectionSubOption.Code() && n == 4:
			r.link, r.linkSelected = netip.AddrFrom4([4]byte(value)), true
		case code == dhcpv4.ServerIdentifierOverrideSubOption.Code() && n == 4:
			r.server = netip.AddrFrom4([4]byte(value))
		case code == dhcpv4.RelaySourcePortSubOption.Code() && n == 0:
			r.toSourcePort = true
		}
	}
	return r
}

// relayInformation yields the suboptions of option 82, up to the first that is torn.
func relayInformation(req *dhcpv4.DHCPv4) iter.Seq2[byte, []byte] {
	return func(yield func(byte, []byte) bool) {
		info := req.Options.Get(dhcpv4.OptionRelayAgentInformation)
		for len(info) >= 2 && int(info[1]) <= len(info)-2 {
			end := 2 + int(info[1])
			if !yield(info[0], info[2:end]) {
				return
			}
			info = info[end:]
		}
	}
}

// switchPortOf returns the switch port in option 82, or "". It needs no giaddr, since a snooping switch sets none. An
// ID that comes twice gives no port: an agent has appended its option to another, which the client may have made up.
func switchPortOf(req *dhcpv4.DHCPv4) string {
	var circuits, remotes [][]byte
	for code, value := range relayInformation(req) {
		switch code {
		case dhcpv4.AgentCircuitIDSubOption.Code():
			circuits = append(circuits, value)
		case dhcpv4.AgentRemoteIDSubOption.Code():
			remotes = append(remotes, value)
		}
	}
	if len(circuits) != 1 || len(remotes) > 1 {
		return ""
	}
	return switchport.Name(circuits[0], slices.Concat(remotes...), addrOf(req.GatewayIPAddr))
}

// RequestedAddress returns the address that a DHCPREQUEST asks for, of any server; invalid if there is none.
func RequestedAddress(req *dhcpv4.DHCPv4) netip.Addr {
	if a := addrOf(req.RequestedIPAddress()); a.IsValid() {
		return a
	}
	return addrOf(req.ClientIPAddr)
}

// addrOf returns ip as an address, invalid if it is absent or 0.0.0.0.
func addrOf(ip net.IP) netip.Addr {
	a, ok := netip.AddrFromSlice(ip.To4())
	if !ok || a.IsUnspecified() {
		return netip.Addr{}
	}
	return a
}

// ipOf returns a in the form the codec wants.
func ipOf(a netip.Addr) net.IP {
	if !a.IsValid() {
		return net.IPv4zero.To4()
	}
	b := a.As4()
	return net.IP(b[:])
}
