package hostnames

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestRecordsAreReadAsInAZoneFile(t *testing.T) {
	for text, want := range map[string]string{
		"nfs A 10.1.0.9":                      "nfs false 60 IN A 10.1.0.9",
		" NFS.Example.org.\t300 in a 1.2.3.4": "nfs.example.org true 300 IN A 1.2.3.4",
		"nfs IN AAAA fd00::9 ; storage":       "nfs false 60 IN AAAA fd00::9",
		"www CNAME nfs":                       "www false 60 IN CNAME nfs.",
		"@ MX 10 mail.example.org.":           "@ false 60 IN MX 10 mail.example.org.",
		"_ldap._tcp SRV 0 5 389 ldap":         "_ldap._tcp false 60 IN SRV 0 5 389 ldap.",
		`note TXT "a; b" c`:                   `note false 60 IN TXT "a; b" "c"`,
		"10.1.0.9 PTR nfs":                    "9.0.1.10.in-addr.arpa true 60 IN PTR nfs.",
		"9.0.1.10.in-addr.arpa PTR nfs":       "9.0.1.10.in-addr.arpa true 60 IN PTR nfs.",
	} {
		r, err := ParseRecord(text)
		if err != nil {
			t.Errorf("%q: %v", text, err)
			continue
		}
		value := strings.Join(strings.Fields(r.RR.String())[1:], " ")
		if got := fmt.Sprint(r.Name, " ", r.Absolute, " ", value); got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestWrongRecordsAreRefusedWithTheReason(t *testing.T) {
	for text, want := range map[string]string{
		"":                         "want NAME TYPE VALUE",
		"nfs 10.1.0.9":             "want NAME TYPE VALUE",
		"nfs IN A":                 "want NAME TYPE VALUE",
		"nfs A ;10.1.0.9":          "want NAME TYPE VALUE",
		"nfs A 10.1.0.999":         `"10.1.0.999"`,
		"nfs A fd00::9":            `"fd00::9"`,
		"nfs A 10.1.0.8 10.1.0.9":  `"10.1.0.9"`,
		"10.1.0.9 A 10.1.0.9":      "the name is an address",
		"nfs NS head1":             "want the type A,",
		"nfs CH TXT x":             "want the type A,",
		"*.apps A 10.1.0.9":        "no host name",
		"a..b A 10.1.0.9":          "no host name",
		"$INCLUDE /x y":            "want NAME TYPE VALUE",
		"www CNAME 10.1.0.9":       "an address needs the type A",
		"@ CNAME nfs":              "cannot be a CNAME",
		"@ MX mail":                "bad MX",
		"spf TXT a;b":              "double quotes",
		"a A 1.2.3.4\nb A 1.2.3.5": "want NAME TYPE VALUE",
	} {
		if _, err := ParseRecord(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

func TestNodesAreSpreadOverThreeOfTheControllersThatTheyReach(t *testing.T) {
	var controllers []fleet.Controller
	for i := range byte(5) {
		address := netip.AddrFrom4([4]byte{10, 1, 0, 1 + i})
		controllers = append(controllers, fleet.Controller{ID: fmt.Sprint("head", 1+i), Address: address})
	}
	s, err := fleet.Draft(controllers,
		fleet.Put(fleet.ClusterSettings{Services: fleet.Services{DNS: fleet.DNS{Serve: new(true)}}}))
	if err != nil {
		t.Fatal(err)
	}
	network := fleet.Network{Name: "boot", DNS: []netip.Addr{netip.MustParseAddr("192.0.2.53")}}
	reach := func(c fleet.Controller, _ fleet.Network) (fleet.Controller, bool) { return c, c.ID != "head5" }
	first := map[netip.Addr]int{}
	for i := range byte(200) {
		n := fleet.Node{Settings: fleet.Settings{Interfaces: []fleet.Interface{{MAC: fleet.MAC{2, 0, 0, 0, 0, i}}}}}
		servers := Servers(s, n, network, reach)
		if len(servers) != fleet.MaxDNS {
			t.Fatalf("servers %v, want three", servers)
		}
		first[servers[0]]++
	}
	for _, c := range controllers[:4] {
		if first[c.Address] < 30 || len(first) != 4 {
			t.Errorf("nodes by their first server: %v, want about 50 for each of four", first)
		}
	}
}
