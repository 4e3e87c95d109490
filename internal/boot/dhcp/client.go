package dhcp

import (
	"crypto/sha256"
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
	UUID        string    // option 97 in the order of the wire, or see uuidInDUID; "" if absent or malformed
	HTTP        bool      // IPXE only: this build can fetch over HTTP
	NoBzImage   bool      // IPXE only: this build for a BIOS cannot start Linux, like that in VirtualBox
	HostName    string    // option 12, as VendorClass

	IPv6 bool   // it uses DHCPv6, whose options 61, 16 and 1 stand in for 93, 60 and 97
	DUID string // its identifier there, as bytes

	// With one of these, MAC is made up and serves only to tell such clients apart.
	InfiniBand string // the GUID of an InfiniBand port
	MACUnknown bool   // see Request.Identify

	firstStage bool // DHCPv6 only: it is Samara's own
}

// HasMAC reports whether MAC is the client's own.
func (c Client) HasMAC() bool { return c.InfiniBand == "" && !c.MACUnknown }

// AddressOf returns the address of an interface in the client's family, which may be unset.
func (c Client) AddressOf(i fleet.Interface) netip.Addr {
	if c.IPv6 {
		return i.IP6
	}
	return i.IP
}

// needsOwnAddress reports whether controllers give the client its node's address even where another server assigns
// addresses. iPXE knows no proxy for DHCPv6, and that server does not know the first stage's DUID as the node's.
func (c Client) needsOwnAddress() bool { return c.IPv6 && (c.Kind == IPXE || c.firstStage) }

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

// classIPXE is the user class of iPXE.
const classIPXE = "iPXE"

// kindOf returns the kind of a client that is not iPXE, by its vendor class.
func kindOf(class string) Kind {
	switch {
	case strings.HasPrefix(class, classHTTP):
		return HTTPBoot
	case strings.HasPrefix(class, classPXE):
		return PXE
	}
	return Plain
}

// Boots reports whether the client boots from the network.
func (c Client) Boots() bool { return c.Kind != Plain }

// Firmware returns the client's platform for display, "" if it is Plain.
func (c Client) Firmware() string {
	name := platformOf(c.Arch).String()
	switch c.Kind {
	case Plain:
		return ""
	case HTTPBoot:
		name += " HTTP"
	case IPXE:
		name = "iPXE " + name
	}
	if c.IPv6 {
		name += " IPv6"
	}
	return name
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
	withEnd := slices.Concat(b, []byte{dhcpv4.OptionEnd.Code()})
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

// parseClient returns the sender of req. Its error wraps ErrMalformed.
func parseClient(req *dhcpv4.DHCPv4) (Client, error) {
	if req.OpCode != dhcpv4.OpcodeBootRequest {
		return Client{}, fmt.Errorf("%w: operation %d is not a request", ErrMalformed, req.OpCode)
	}
	var c Client
	address := []byte(req.ClientHWAddr)
	if req.HWType == iana.HWTypeInfiniband { // the address is too long for its field (RFC 4390, 2.1)
		address = req.Options.Get(dhcpv4.OptionClientIdentifier)
	}
	switch c.MAC, c.InfiniBand = hardwareAddress(req.HWType, address); {
	case c.InfiniBand != "":
		c.MAC = madeUpMAC(c.InfiniBand)
	case req.HWType != iana.HWTypeEthernet || len(address) != len(fleet.MAC{}):
		return Client{}, fmt.Errorf("%w: hardware type %d with an address of %d bytes is not Ethernet",
			ErrMalformed, req.HWType, len(address))
	case c.MAC == fleet.MAC{}:
		return Client{}, fmt.Errorf("%w: %x is not a unicast MAC address", ErrMalformed, address)
	}
	class := strings.TrimRight(string(req.Options.Get(dhcpv4.OptionClassIdentifier)), "\x00")
	c.VendorClass = printable(class)
	c.HostName = printable(strings.TrimRight(string(req.Options.Get(dhcpv4.OptionHostName)), "\x00"))
	c.Arch = archOf(req.Options.Get(dhcpv4.OptionClientSystemArchitectureType), class)
	c.UUID = uuidOf(req.Options.Get(dhcpv4.OptionClientMachineIdentifier))
	c.Kind = kindOf(class)
	if isIPXE(req.Options.Get(dhcpv4.OptionUserClassInformation)) {
		c.Kind = IPXE
		c.HTTP = hasFeature(req.Options, featureHTTP)
		c.NoBzImage = platformOf(c.Arch) == bios && !hasFeature(req.Options, featureBzImage)
	}
	return c, nil
}

// hardwareAddress returns the MAC address of an Ethernet port, or the GUID of an InfiniBand port, which is the end of
// its address and of its client identifier. It returns neither for anything else.
func hardwareAddress(kind iana.HWType, address []byte) (mac fleet.MAC, guid string) {
	const guidSize = 8
	switch {
	case kind == iana.HWTypeEthernet && len(address) == len(mac) && address[0]&1 == 0:
		mac = fleet.MAC(address)
	case kind == iana.HWTypeInfiniband && len(address) >= guidSize:
		guid = net.HardwareAddr(address[len(address)-guidSize:]).String()
	}
	return mac, guid
}

// madeUpMAC returns a locally administered address for a client that has another identity.
func madeUpMAC(identity string) fleet.MAC {
	sum := sha256.Sum256([]byte(identity))
	sum[0] = 2
	return fleet.MAC(sum[:])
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
	if strings.TrimRight(string(option), "\x00") == classIPXE {
		return true
	}
	for len(option) > 0 {
		n := int(option[0])
		if n == 0 || n > len(option)-1 {
			return false
		}
		if string(option[1:1+n]) == classIPXE {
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
	return uuidText([16]byte(option[1:]))
}

func uuidText(uuid [16]byte) string {
	h := hex.EncodeToString(uuid[:])
	return h[:8] + "-" + h[8:12] + "-" + h[12:16] + "-" + h[16:20] + "-" + h[20:]
}

// printable returns the beginning of a client's text, so that it is safe in a table, a log and a page.
func printable(s string) string { return phrase.ASCII(phrase.Cut(s, 128), '?') }

// A relay is what the relay agents on the way added to a request. DHCPv6 has only the first two fields.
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
