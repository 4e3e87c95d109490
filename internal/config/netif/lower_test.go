package netif

import (
	"strings"
	"testing"
)

func TestWhatAnInterfaceNeedsOfThoseBelowIsWarnedOf(t *testing.T) {
	const (
		bridge = "br type=bridge "
		fabric = "b type=bond mode=1 mtu=65520; ib0 master=b"
		tooBig = ".mtu: 9000 is more than the MTU of "
	)
	for name, c := range map[string]struct{ node, want string }{
		"a bond in datagram mode":    {fabric, "b.mtu: 65520 is more than the MTU of ib0 below"},
		"a bond in connected mode":   {fabric + " mtu=65520", ""},
		"a bond that fits datagrams": {"b type=bond mode=1 mtu=4092; ib0 master=b", ""},
		"a bond sets its ports":      {bond + "mtu=9000" + ports, ""},
		"a small port of a bond":     {bond + "mtu=9000" + ports + " mtu=1500", "b" + tooBig + "p2 below"},
		"a large port of a bond":     {bond + ports + " mtu=9000", "b.mtu: a bond gives its own MTU, 1500,"},
		"a bridge":                   {bridge + "mtu=9000; p master=br; q master=br", "br" + tooBig + "p and q below"},
		"a small port of a bridge":   {bridge + "mtu=9000; p master=br mtu=4000", "br" + tooBig + "p below"},
		"a bridge follows its port":  {bridge + "; p master=br mtu=9000; v device=br.7 mtu=9000", ""},
		"a bridge on a bond":         {bridge + "mtu=9000; b type=bond device=bond0 master=br" + ports, "br" + tooBig + "b"},
		"a bridge on a VLAN":         {bridge + "mtu=9000; v device=eth1.7 master=br; " + data, "br" + tooBig + "v below"},
		"a VLAN follows its parent":  {bridge + "mtu=9000; v device=eth1.7 master=br; " + data + "mtu=9000", ""},
		"a VLAN on a bond":           {bond + ports + "; v device=bond0.7 mtu=9000", "v" + tooBig + "b below"},
		"a VLAN in a bond":           {bond + "mtu=9000; v device=eth1.7 master=b; eth1 onboot=true", "v" + tooBig + "eth1"},
		"a parent that stays down":   {"v device=eth1.7; " + data + "onboot=false", "v.onboot: the interface may stay down"},
		"ports that stay down":       {bridge + "; p master=br onboot=false", "br.onboot: the interface may stay down"},
		"a spare port":               {bond + ports + " onboot=false", ""},
		"ports of two kinds":         {bond + "mode=1; ib0 master=b; p master=b", "both InfiniBand (ib0) and Ethernet (p)"},
	} {
		faults := Parse(nodeOf(t, 4, c.node)).Faults("netplan")
		if c.want == "" && len(faults) == 0 {
			continue
		}
		if c.want == "" || len(faults) != 1 || faults[0].Severity != Warning ||
			!strings.Contains(faults[0].String(), c.want) {
			t.Errorf("%s: got %q, want the warning %q", name, faults, c.want)
		}
	}
}
