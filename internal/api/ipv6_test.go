package api

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

func TestExplainTellsWhatIPv6Needs(t *testing.T) {
	rig := newSite(t)
	propose(t, rig.memory, fleet.Put(
		fleet.Network{Name: "routed", Subnet: netip.MustParsePrefix("fd01::/64"), DHCP: fleet.DHCPFull},
		fleet.Network{Name: "alone", Subnet: netip.MustParsePrefix("fd02::/64"), DHCP: fleet.DHCPFull, NoRouter: true},
		fleet.Network{Name: "guest", Subnet: netip.MustParsePrefix("fd03::/64"), DHCP: fleet.DHCPProxy}))
	for at, c := range []struct{ ip, ip6, answer, note string }{
		{"", "fd01::9", "DHCPv6: address fd01::9,", "the router of network routed must advertise the managed flag"},
		{"", "fd02::9", "DHCPv6: address fd02::9,", "only UEFI boots; controllers send the router advertisements"},
		{"", "fd03::9", "another server on network guest gives firmware one", "must advertise the managed flag"},
		{"10.1.0.99", "fd01::99", "address 10.1.0.99/24", "over IPv6 on network routed; Linux then uses 10.1.0.99"},
	} {
		i := fleet.Interface{Name: "default", MAC: fleet.MAC{2, 6, 0, 0, 0, byte(at)}, IP6: netip.MustParseAddr(c.ip6)}
		i.IP, _ = netip.ParseAddr(c.ip)
		propose(t, rig.memory, putNodes(fleet.Node{Name: "six",
			Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}, Interfaces: []fleet.Interface{i}}}))
		e, err := ExplainNode.Get(t.Context(), rig.local(t), "six")
		if err != nil {
			t.Fatal(err)
		}
		hasNote := slices.ContainsFunc(e.Notes, func(n string) bool { return strings.Contains(n, c.note) })
		if !strings.Contains(e.Interfaces[0].Answer, c.answer) || !hasNote {
			t.Errorf("%s: answer %q and notes %q, want %q and %q", c.ip6, e.Interfaces[0].Answer, e.Notes, c.answer, c.note)
		}
	}
}

func TestExplainNamesTheBootVLANAndTheUUID(t *testing.T) {
	rig := newSite(t)
	const uuid = "00112233-4455-6677-8899-aabbccddeeff"
	node := func(name string, i fleet.Interface) fleet.Node {
		i.Name = "default"
		return fleet.Node{Name: name,
			Settings: fleet.Settings{Image: fleet.ImageRef{Name: "debian"}, Interfaces: []fleet.Interface{i}}}
	}
	awaited := node("awaited", fleet.Interface{IP: netip.MustParseAddr("10.1.0.98")})
	awaited.UUID = uuid
	bonded := node("bonded", fleet.Interface{
		MAC: fleet.MAC{2, 6, 0, 0, 0, 2}, IP: netip.MustParseAddr("10.1.0.97"), Type: "bond", Device: "bond0",
	})
	bonded.Interfaces = append(bonded.Interfaces,
		fleet.Interface{Name: "port", Device: "eno1", Tags: map[string]string{"master": "bond0"}},
		fleet.Interface{Name: "spare", Device: "bond1", Type: "Bond"})
	propose(t, rig.memory, putNodes(awaited, bonded, node("tagged", fleet.Interface{
		MAC: fleet.MAC{2, 6, 0, 0, 0, 1}, IP: netip.MustParseAddr("10.1.0.99"), Type: "vlan", Device: "eno1.321",
	})))
	for want, name := range map[string]string{
		"boots with the UUID " + uuid: "awaited",
		"wants the tag 321":           "tagged",
		"it is a port of bond0":       "bonded",
		"the bond has no address":     "bonded",
	} {
		e, err := ExplainNode.Get(t.Context(), rig.local(t), name)
		if got := fmt.Sprint(e.Discoverable, e.Notes, e.Interfaces); err != nil || !strings.Contains(got, want) {
			t.Errorf("%s: got %q and %v, want %q", name, got, err, want)
		}
	}
}

func TestOnlyAnIssuedTokenEscapesTheSharedLimitOfJoins(t *testing.T) {
	rig := newSite(t)
	token, forged, expires := identity.NewJoinToken(rig.pin), identity.NewJoinToken(rig.pin), time.Now().Add(time.Hour)
	forged.ID = token.ID
	propose(t, rig.memory,
		fleet.AddJoinToken{Token: fleet.JoinToken{ID: token.ID, Hash: token.SecretHash(), Expires: expires}})
	state := rig.State()
	for name, c := range map[string]struct {
		token string
		at    time.Time
		want  bool
	}{
		"issued":         {token.Encode(), time.Now(), true},
		"expired":        {token.Encode(), expires, false},
		"another secret": {forged.Encode(), time.Now(), false},
		"none":           {"", time.Now(), false},
	} {
		if got := isValidToken(state, c.token, c.at); got != c.want {
			t.Errorf("%s: got %t, want %t", name, got, c.want)
		}
	}
}
