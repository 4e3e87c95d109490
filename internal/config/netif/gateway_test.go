package netif

import (
	"strings"
	"testing"
)

func TestIPv6SettingsComeFromTheNetwork(t *testing.T) {
	const boot = "default mac=52:54:00:00:00:01 "
	for node, want := range map[string]string{
		boot + "ip6=fd01::11":                  `"" [fd01::11/56] via [fe80::1] dns [fd01::2] [] boot6 ra=false` + "\n",
		boot + "ip6=fd02::11":                  "[fd02::11/64] via [] dns [] [] boot6 ra=true\n",
		boot + "ip6=fd03::11":                  "[fd03::11/64] via [] dns [] [] boot6 ra=false\n",
		boot + "ip6=fd02::11 gateway6=fe80::2": "via [fe80::2] dns [] [] boot6 ra=false\n",
		bootLine + " ip6=fd01::11":             "via [10.1.0.254 fe80::1] dns [10.1.0.2] [boot.example] ra=false\n",
		bootLine + " ip6=fd09::11":             "fd09::11/64] via [10.1.0.254] dns [10.1.0.2] [boot.example]\n",
		boot + "ip=10.2.0.11 ip6=fd01::11":     "via [fe80::1] dns [fd01::2] [] boot6 ra=false\n",
		"data device=eth1 ip6=fd01::11":        "[fd01::11/56] via [] dns [] [] ra=false\n",

		boot + "ip6=fd02::11; " + data + "gateway=10.2.0.1":                   "boot6 ra=true\n",
		boot + "ip6=fd02::11; data device=eth1 ip6=fd03::11 gateway6=fd03::1": "boot6 ra=false rerouted\n",
	} {
		c := Parse(nodeOf(t, 3, node))
		if got := describe(c); !strings.Contains(got, want) || len(c.Faults("netplan")) > 0 {
			t.Errorf("%s: got\n%sand the faults %q; want %q and none", node, got, c.Faults("netplan"), want)
		}
	}
}

func TestOldOverlayVersionsRefuseWhatTheyDoNotConfigure(t *testing.T) {
	for _, node := range []string{bootLine + " ip6=fd01::11", "io device=ib0.8002"} {
		faults := Parse(nodeOf(t, 2, node)).Faults("netplan")
		if len(faults) != 1 || faults[0].Severity != Doubt || !strings.Contains(faults[0].Reason, "overlay version 2") {
			t.Errorf("%s: got the faults %#v; want one that leaves the node its files", node, faults)
		}
	}
}
