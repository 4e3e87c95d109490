package netif

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestBootPortNames(t *testing.T) {
	const bond = bootLine + " type=bond device=bond0"
	for text, want := range map[string]string{
		bootLine:                              "",
		bootLine + " device=eno1":             "eno1",
		bootLine + " device=a,b":              "",
		"v device=eno1.7":                     "eno1",
		bond:                                  "",
		bond + "; a device=eno1 master=bond0": "eno1",
		bond + "; eno1 master=bond0":          "eno1",

		bond + "; a device=eno1 master=bond0; b device=eno2 master=bond0":                            "eno1,eno2",
		bond + " mode=1 primary=b; a device=eno1 master=bond0; b device=eno2 master=bond0":           "eno2,eno1",
		bond + "; a device=eno1 master=bond0 mac=52:54:00:00:00:02; b device=eno2 master=bond0":      "eno2",
		bootLine + " type=bridge device=br0; bond0 type=bond master=br0; a device=eno1 master=bond0": "eno1",
		bootLine + " type=vlan device=v7 vlan_id=7 parent_device=eno1":                               "eno1",
		bootLine + " device=eno1; other device=eno2 mac=52:54:00:00:00:02 ip=10.1.0.12":              "eno1",
	} {
		for version, want := range map[int]string{1: "", 2: "", 3: want} {
			s, of := nodeOf(t, version, text)
			plan := fleet.BootPlan{Node: fleet.Node{Settings: of}, Interface: fleet.Interface{Name: "default"}}
			if got := strings.Join(BootPortNames(s, plan), ","); got != want {
				t.Errorf("%s, overlay version %d: got %q, want %q", text, version, got, want)
			}
		}
	}
}
