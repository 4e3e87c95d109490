// Package switchport identifies machines by the switch port that they ask from: it names the port in DHCP option 82,
// finds the node that has it, and decides whether the machine may become that node without a confirmation. It is pure.
package switchport

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/samara-hpc/samara/fleet"
)

// maxName is the longest value of the setting switch_port, in bytes.
const maxName = 256

// Name returns the port that the circuit ID and the remote ID of option 82 describe (RFC 3046, 3.1 and 3.2), as
// SWITCH:PORT in printable ASCII. A circuit ID is local to its agent, so without a remote ID the switch is the relay
// agent's address, with dashes for the colons of IPv6. Options 18 and 37 of DHCPv6 stand in for the two IDs.
// Without either, the name is PORT alone. It is "" if there is no circuit ID, or if it is too long.
func Name(circuit, remote []byte, relay netip.Addr) string {
	name := portName(circuit)
	if name == "" {
		return ""
	}
	if at := switchName(remote); at != "" {
		name = at + ":" + name
	} else if relay.IsValid() {
		name = strings.ReplaceAll(relay.String(), ":", "-") + ":" + name
	}
	if len(name) > maxName {
		return ""
	}
	return name
}

// Cisco, D-Link and H3C start both IDs with one of these types and the length of the rest.
const (
	typeBinary = 0
	typeText   = 1
)

// typed returns the value of an ID that starts with that type and its length, or nil.
func typed(id []byte, kind byte) []byte {
	if len(id) > 2 && id[0] == kind && int(id[1]) == len(id)-2 {
		return id[2:]
	}
	return nil
}

// text returns an ID that is printable ASCII, bare or typed, without the spaces and NULs that pad it.
func text(id []byte) (string, bool) {
	if value := typed(id, typeText); value != nil {
		id = value
	}
	s := strings.TrimRight(string(id), "\x00")
	printable := !strings.ContainsFunc(s, func(r rune) bool { return r < ' ' || r > '~' })
	return strings.TrimSpace(s), printable && (s != "" || len(id) == 0)
}

// typedText returns the text in an ID that starts with any type and the length of the rest, or "". Arista sends such
// circuit IDs, with the type 0 unless another one is configured.
func typedText(id []byte) string {
	if len(id) == 0 {
		return ""
	}
	if s, ok := text(typed(id, id[0])); ok {
		return s
	}
	return ""
}

func portName(id []byte) string {
	if s, ok := text(id); ok {
		return s
	}
	if s := typedText(id); s != "" && id[0] == typeBinary && len(s) > 4 { // four bytes are Cisco's numbers
		return s
	}
	if v := typed(id, typeBinary); len(v) == 4 { // VLAN, module, port. A port stays the same in another VLAN
		return fmt.Sprintf("%d/%d", v[2], v[3])
	}
	if len(id) == 2 { // the number of the port
		return strconv.Itoa(int(binary.BigEndian.Uint16(id)))
	}
	return "0x" + hex.EncodeToString(id)
}

// switchName writes a MAC address with dashes, so that the first colon of a name ends its switch.
func switchName(id []byte) string {
	if v := typed(id, typeBinary); len(v) == len(fleet.MAC{}) {
		return dashed(v)
	}
	s, isText := text(id)
	mac, err := fleet.ParseMAC(s)
	switch {
	case isText && err == nil && strings.Contains(s, ":"):
		return dashed(mac[:])
	case isText:
		return s
	case len(id) == len(fleet.MAC{}):
		return dashed(id)
	case len(id) == net.IPv4len:
		return net.IP(id).String()
	}
	return "0x" + hex.EncodeToString(id)
}

func dashed(mac net.HardwareAddr) string { return strings.ReplaceAll(mac.String(), ":", "-") }

// spellings returns the values of switch_port that mean the port with a name: that name, and the name without its
// switch. Some switches put their own name into the circuit ID.
func spellings(name string) []string {
	at, port, found := strings.Cut(name, ":")
	if !found {
		return circuitSpellings(name)
	}
	var all []string
	for _, port := range circuitSpellings(port) {
		all = append(all, at+":"+port)
		if mac, err := fleet.ParseMAC(at); err == nil {
			all = append(all, mac.String()+":"+port)
		}
		all = append(all, port)
	}
	return all
}

// circuitSpellings returns a circuit ID as portName has written it, and in its other form if it may be a typed text.
// Settings have both forms, since earlier releases have shown the type 0 in hexadecimal too.
func circuitSpellings(port string) []string {
	digits, isHex := strings.CutPrefix(port, "0x")
	if !isHex {
		return []string{port, fmt.Sprintf("0x%02x%02x%x", typeBinary, len(port), port)}
	}
	if id, err := hex.DecodeString(digits); err == nil && typedText(id) != "" {
		return []string{port, typedText(id)}
	}
	return []string{port}
}

// abbreviations returns values of switch_port that may mean the port with a name. They lack the unit and the VLAN
// that follow the port, as in ge-0/0/7.0:compute, or have only its last number, as xCAT's tables do.
func abbreviations(name string) (all []string) {
	for _, s := range spellings(name) {
		at, port, found := strings.Cut(s, ":")
		if !found {
			continue
		}
		if end := strings.IndexAny(port, ".:"); end >= 0 {
			port = port[:end]
		}
		all = append(all, at+":"+port, at+":"+port[len(strings.TrimRight(port, "0123456789")):])
	}
	return all
}
