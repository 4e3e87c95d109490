package fleet

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
)

var uuidPattern = regexp.MustCompile(`^[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}$`)

// checkUUID validates Node.UUID. SMBIOS 3.7, 7.2.1, reserves two values for machines that have none.
func checkUUID(uuid string) error {
	switch {
	case uuid == "":
	case !uuidPattern.MatchString(uuid):
		return fmt.Errorf("%w UUID %.60q: want the form 00112233-4455-6677-8899-aabbccddeeff", ErrInvalid, uuid)
	case strings.Trim(uuid, "0-") == "" || strings.Trim(uuid, "fF-") == "":
		return fmt.Errorf("%w UUID %s: firmware sends it if the machine has none; use the MAC address", ErrInvalid, uuid)
	}
	return nil
}

// NodeByUUID returns the node with a UUID. SMBIOS stores the first three fields with the lowest byte first, and only
// some programs swap them before they send them. So both orders find the node.
func (s State) NodeByUUID(uuid string) (Node, bool) {
	names := s.nodesWithUUID(uuid)
	if len(names) == 0 {
		return Node{}, false
	}
	return s.Node(names[0])
}

func (s State) nodesWithUUID(uuid string) []string {
	if s.uuids.len() == 0 || !uuidPattern.MatchString(uuid) {
		return nil
	}
	names := slices.Collect(s.uuids.under(portPrefix(uuid)))
	return slices.AppendSeq(names, s.uuids.under(portPrefix(SwapUUID(uuid))))
}

// SwapUUID returns a UUID with the bytes of its first three fields in the other order. Other texts are unchanged.
func SwapUUID(uuid string) string {
	if !uuidPattern.MatchString(uuid) {
		return uuid
	}
	return uuid[6:8] + uuid[4:6] + uuid[2:4] + uuid[:2] + "-" + uuid[11:13] + uuid[9:11] + "-" +
		uuid[16:18] + uuid[14:16] + uuid[18:]
}

// BootMACOfUUID returns the MAC address of an interface with which the node with a UUID can boot over IPv6, or zero.
// It prefers the interface whose network contains link, which may be unset.
func (s State) BootMACOfUUID(uuid string, link netip.Addr) (mac MAC) {
	n, _ := s.NodeByUUID(uuid)
	for _, i := range n.Interfaces {
		network, known := s.NetworkOf(i.IP6)
		if known && i.MAC != (MAC{}) && (mac == MAC{} || network.Subnet.Contains(link)) {
			mac = i.MAC
		}
	}
	return mac
}

// checkUUIDs refuses a node among those named that has the UUID of another.
func (s State) checkUUIDs(names []string) error {
	for _, name := range names {
		n, _ := s.nodes.get([]byte(name))
		for _, other := range s.nodesWithUUID(n.UUID) {
			if other != name {
				err := fmt.Errorf("UUID %s %w: node %s has it", n.UUID, ErrExists, other)
				return inObject(Ref{ObjectNode, name}, inField("uuid", err))
			}
		}
	}
	return nil
}
