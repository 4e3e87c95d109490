package netif

import (
	"fmt"
	"strings"
	"testing"
)

func TestDeclaredInterfacesAreThoseThatMustWork(t *testing.T) {
	const boot = "default 52:54:00:00:00:01 [10.1.0.11]"
	for text, want := range map[string]string{
		"":                                   "",
		"ib device=ib0 mtu=4000":             "",
		"eth1 mac=52:54:00:00:00:02":         "",
		"ib0 ip6=fd00::11 onboot=false":      "",
		"ib0 ip6=fd00::11":                   boot + "; ib0 [fd00::11]",
		"v device=eth5.7 onboot=false":       "",
		"br0 type=bridge ip6=fd00::11":       "br0 [fd00::11]; " + boot,
		"ib0 mtu=4000 hwaddr=" + portAddress: boot + "; ib0 00:02:c9:03:00:00:0f:f1 []",
		"io device=ib0.8002":                 "",
		"io device=ib0.8002 ip=10.2.0.11":    boot + "; ib0 []; ib0.8002 [10.2.0.11] ib0",
		bootLine + " type=bond device=bond0; a device=eth0 master=bond0; v device=bond0.7": "bond0 [10.1.0.11]; " +
			"eth0 [] bond0; bond0.7 [] bond0",
	} {
		var all []string
		for _, i := range Parse(nodeOf(t, 3, text)).Declared() {
			words := strings.Fields(fmt.Sprintln(i.Name, i.MAC, i.Addresses, i.Master, i.Parent))
			all = append(all, strings.Join(words, " "))
		}
		if got := strings.Join(all, "; "); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
