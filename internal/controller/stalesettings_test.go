package controller

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestStaleSettingsAreThoseWithAnOldAddressOrName(t *testing.T) {
	old, other := netip.MustParseAddr("10.1.0.1"), netip.MustParseAddr("10.1.0.2")
	tagged := func(name, value string) fleet.Node {
		return fleet.Node{Name: name, Settings: fleet.Settings{Tags: map[string]string{"server": value}}}
	}
	edit := fleet.Put(tagged("n1", "10.1.0.1:/home"), tagged("n2", "netconsole=@/,514@10.1.0.1/"),
		tagged("n3", "10.1.0.11 110.1.0.1"), tagged("n4", "ldap://Head1.example"),
		tagged("n5", "head10 head1-bmc"))
	boot := fleet.Network{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: fleet.DHCPFull, Gateway: old}
	services := fleet.Services{DNS: fleet.DNS{Records: []string{"a TXT x", "nfs A 10.1.0.1"}}}
	const key = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA root@head1"
	cluster := fleet.ClusterSettings{Services: services, AuthorizedKeys: []string{key}}
	edit.Puts = slices.Concat(edit.Puts, fleet.Put(boot).Puts, fleet.Put(cluster).Puts)
	state, err := fleet.Draft([]fleet.Controller{{ID: "head1", Address: old}}, edit)
	if err != nil {
		t.Fatal(err)
	}
	const (
		byAddress = "keep 10.1.0.1, which is no longer a controller, in these settings: " +
			"dns.records of the cluster, gateway of network boot, tags.server of node n[1-2]"
		byName = "keep head1, which is no longer a controller, in these settings: tags.server of node n4"
		taken  = "give nfs to the controller, although these settings have it: dns.records of the cluster"
	)
	for name, c := range map[string]struct {
		id      string
		address netip.Addr
		want    []string
	}{
		"the same machine":     {"head1", old, nil},
		"another address":      {"head1", other, []string{byAddress}},
		"another machine":      {"head2", other, []string{byAddress, byName}},
		"the name of a record": {"nfs", old, []string{byName, taken}},
	} {
		var got []string
		stale, taken := staleSettings(state, c.id, c.address), takenSettings(state, c.id, c.address)
		for _, step := range append(settingSteps(staleStep, stale), settingSteps(takenStep, taken)...) {
			what, _, _ := strings.Cut(step, ";")
			got = append(got, what)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestRestoreRefusesTheNameOfANode(t *testing.T) {
	d, state, blobs := initialised(t)
	_, err := Restore(t.Context(), RestoreOptions{
		Dir: t.TempDir(), File: backUp(t, d, state, blobs, false), ID: "n1", Address: loopback, Ports: fleet.DefaultPorts,
	})
	if !errors.Is(err, fleet.ErrExists) || !strings.Contains(err.Error(), "node n1") {
		t.Errorf("got %v, want that the name is that of node n1", err)
	}
}
