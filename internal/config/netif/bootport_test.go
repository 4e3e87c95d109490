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

func TestBootLinks(t *testing.T) {
	const (
		lacp = "; bond0 type=bond mode=802.3ad; a device=eno1 master=bond0"
		port = "; a device=eno1 master=bond0"
		vlan = bootLine + " type=vlan device="
	)
	for text, want := range map[string]string{
		bootLine:          "",
		"v device=eno1.7": "",
		vlan + "eno1.7":   "eno1.7",
		vlan + "eno1":     "",

		bootLine + " type=bond device=bond0 mode=802.3ad" + port:       "bond0",
		bootLine + " type=bond device=bond0 mode=active-backup" + port: "",
		bootLine + " device=eno2 master=bond0" + lacp:                  "bond0",

		vlan + "bond0.7" + lacp:                                                  "bond0 bond0.7",
		vlan + "bond0.7; bond0 type=bond mode=1" + port:                          "bond0 bond0.7",
		vlan + "br0.7; br0 type=bridge; eno1 master=br0":                         "br0 br0.7",
		bootLine + " type=bridge device=br0; eno1 master=br0":                    "",
		bootLine + " type=bridge device=br0; v device=bond0.7 master=br0" + lacp: "bond0 bond0.7 br0",
	} {
		s, of := nodeOf(t, 3, text)
		plan := fleet.BootPlan{Node: fleet.Node{Settings: of}, Interface: fleet.Interface{Name: "default"}}
		var devices []string
		for _, l := range BootLinks(s, plan) {
			devices = append(devices, l.Device)
		}
		if got := strings.Join(devices, " "); got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}
