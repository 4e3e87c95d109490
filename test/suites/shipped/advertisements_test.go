//go:build system

package shipped

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
)

// besideSiteServers continues asBootedOverIPv6. The router sets the managed flag, and advertises only when it is asked.
// The site's DHCPv6 server has a pool. The node has the router's default route, and then becomes a worker.
const besideSiteServers = `nsenter -n -t $router ip address add fd00:1::5/64 dev far0 nodad
	echo 'interface far0 { AdvSendAdvert on; UnicastOnly on; AdvManagedFlag on; prefix fd00:1::/64 { }; };' >/ra
	advertise
	nsenter -n -t $router dnsmasq -C /dev/null -p 0 -u root -l /run/leases -8 /run/dhcp.txt -i far0 \
		-F fd00:1::1000,fd00:1::1fff,64
	await 'ip -6 route show default | grep -q .'
	/usr/lib/systemd/systemd-sysctl /etc/sysctl.d/60-samara-kubernetes.conf
	`

// forwardsAgain switches forwarding on after the network service, as Docker does, and prints the way to a far and to a
// near server. It also prints each request for an address, which a server without one would leave waiting.
const forwardsAgain = `await 'ip -6 route show default | grep -q .'
	for on in 0 1; do echo $on >/proc/sys/net/ipv6/conf/all/forwarding; done
	await '! ip -6 address show eth0 tentative | grep -q global'
	ip -6 route get 2001:db8::1 | grep -o 'via [^ ]*\|src [^ ]*' | xargs
	ip -6 route get fd00:1::5 | grep -o 'src [^ ]*'
	grep SOLICIT /run/dhcp.txt || true`

// siteWorker returns a cluster whose worker n1 is on a routed IPv6 network with a DHCPv6 server of the site.
func siteWorker(t *testing.T, lines ...string) cluster {
	t.Helper()
	c := onIPv6(t, func(n *fleet.Network) { withAdvertisements(n); n.DHCP = fleet.DHCPProxy }, lines...)
	c.nodes[0].RuntimeOverlays = []string{fleet.KubernetesOverlay}
	c.nodes[0].Tags = map[string]string{"kubernetes_families": "ipv6"}
	return c
}

func TestWorkerKeepsItsAddressAndRouteBesideTheServersOfASite(t *testing.T) {
	t.Parallel()
	const want = "via fe80::1 src fd00:1::11\nsrc fd00:1::11"
	booted := strings.Replace(asBootedOverIPv6, "::11/60", "::11/64", 1)
	overIPv6 := booted + "echo 2 >/proc/sys/net/ipv6/conf/eth0/accept_ra\n" + besideSiteServers
	// After a boot over IPv4 the kernel has its defaults. So when the service starts, the worker has lost the route, and
	// has an address from the advertised prefix.
	overIPv4 := strings.Replace(booted, "fd00:1::11/64 dev eth0 nodad", "10.1.0.11/16 dev eth0", 1) +
		"echo 1 >/proc/sys/net/ipv6/conf/eth0/autoconf\n" + besideSiteServers +
		`test -z "$(ip -6 route show default)"; test -n "$(ip -6 address show eth0 dynamic)"` + "\n"
	for service, takeOver := range takeOvers {
		for name, c := range map[string]struct{ boot, settings string }{
			"IPv6":          {overIPv6, "default tags.route1=fd09::/64,fd00:1::252"},
			"both families": {overIPv4, "default ip=10.1.0.11"},
		} {
			t.Run(service+" with "+name, func(t *testing.T) {
				t.Parallel()
				siteWorker(t, c.settings).machine(t, "n1").prints(c.boot+takeOver+forwardsAgain, want)
			})
		}
	}
	t.Run("NetworkManager with a plain boot", func(t *testing.T) {
		t.Parallel()
		siteWorker(t).machine(t, "n1").prints(overIPv6+startNetworkManager+forwardsAgain, want)
	})
	t.Run("the server has addresses for those that ask", func(t *testing.T) {
		t.Parallel()
		siteWorker(t, "default tags.route1=fd09::/64,fd00:1::252").machine(t, "n1").
			broken("/etc/NetworkManager/system-connections/samara-default.nmconnection", "method=manual", "method=auto").
			accepts(overIPv6 + takeOvers["NetworkManager"] + `await 'ip address show eth0 | grep -q fd00:1::1.../128'`)
	})
}

// Debian has neither the network scripts nor the plugin with which NetworkManager reads their files.
func TestIfcfgLeavesAdvertisementsToTheKernel(t *testing.T) {
	t.Parallel()
	c := siteWorker(t)
	script := c.machine(t, "n1").file("/etc/NetworkManager/dispatcher.d/samara")
	c.nodes[0].SystemOverlays = []string{"ifcfg", "~NetworkManager"}
	c.machine(t, "n1").prints(asBootedOverIPv6+`/usr/lib/systemd/systemd-sysctl /etc/sysctl.d/*-samara-*
		cat /proc/sys/net/ipv6/conf/eth0/accept_ra /etc/NetworkManager/dispatcher.d/pre-up.d/samara`, "2\n"+script)
}

func TestOverlayVersion3IsWarnedOfWhereItDoesHarm(t *testing.T) {
	t.Parallel()
	with := func(c cluster, overlays ...string) cluster {
		c.nodes[0].SystemOverlays = overlays
		return c
	}
	const dhcp, route, dump = "waits for an address", "loses its IPv6 default route", "a crash dump"
	lacp := []string{"default type=bond device=bond0 tags.mode=802.3ad", "port device=eth0 tags.master=bond0"}
	for name, c := range map[string]struct {
		cluster cluster
		want    string
	}{
		"the server of a site":   {siteWorker(t), dhcp + "," + route},
		"NetworkManager":         {with(siteWorker(t)), dhcp},
		"systemd-networkd alone": {with(siteWorker(t), "~NetworkManager"), ""},
		"ifupdown":               {with(siteWorker(t), "~NetworkManager", "ifupdown"), route},
		"wicked":                 {with(siteWorker(t), "~NetworkManager", "wicked"), route},
		"ifcfg":                  {with(siteWorker(t), "~NetworkManager", "ifcfg"), dhcp + "," + route},
		"a gateway":              {siteWorker(t, "default gateway6=fe80::1"), ""},
		"no worker and no proxy": {onIPv6(t, withAdvertisements), ""},
		"kdump behind LACP":      {with(wired(t, lacp...), "samara.kdump"), dump},
		"LACP without kdump":     {wired(t, lacp...), ""},
	} {
		for version, want := range map[int]string{3: c.want, 4: ""} {
			r := overlay.NewRenderer()
			state, err := c.cluster.state(version)
			if err == nil {
				_, err = c.cluster.render(r, state, "n1", smallImage)
			}
			if err != nil {
				t.Fatal(err)
			}
			failures, err := r.Check("n1", nil)
			said := fmt.Sprint(failures)
			unsaid := func(harm string) bool { return !strings.Contains(said, harm) }
			got := slices.DeleteFunc([]string{dhcp, route, dump}, unsaid)
			if err != nil || strings.Join(got, ",") != want {
				t.Errorf("%s at version %d: got %s, %v, want %q", name, version, said, err, want)
			}
		}
	}
}
