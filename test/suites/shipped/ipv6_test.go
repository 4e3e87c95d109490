//go:build system

package shipped

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// onIPv6 returns a cluster whose node n1 boots from eth0 at fd00:1::11, and has no IPv4 address. change completes the
// network, and lines are as for wired.
func onIPv6(t *testing.T, change func(*fleet.Network), lines ...string) cluster {
	t.Helper()
	c := wired(t, append([]string{"default device=eth0 ip= ip6=fd00:1::11"}, lines...)...)
	six := fleet.Network{
		Name:   "six",
		Subnet: netip.MustParsePrefix("fd00:1::/60"),
		DHCP:   fleet.DHCPFull,
		Domain: "six.example",
		DNS:    []netip.Addr{netip.MustParseAddr("fd00:1::2")},
	}
	change(&six)
	c.networks = append(c.networks, six)
	c.further = fleet.Addresses{"six": netip.MustParseAddr("fd00:1::1")}
	return c
}

func withGateway(n *fleet.Network)   { n.Gateway = netip.MustParseAddr("fe80::254") }
func withoutRouter(n *fleet.Network) { n.NoRouter = true }

// withAdvertisements makes the subnet a /64, the only size that autoconfiguration works with.
func withAdvertisements(n *fleet.Network) { n.Subnet = netip.MustParsePrefix("fd00:1::/64") }

// defineAwait defines a function that waits until a command succeeds.
const defineAwait = `await() {
		timeout 180 sh -c "until $1; do sleep 0.05; done" || { echo "not: $1"; cat /run/log.txt; exit 1; }
	}
	`

// asBootedOverIPv6 configures eth0 as the agent does, and logs what happens to its addresses. The far end is a router
// in a namespace of its own, which is silent until the function advertise starts radvd. Only the settings of the
// machine's own network become writable.
const asBootedOverIPv6 = `mkdir -p /run/proc /run/network; mount -t proc proc /run/proc
	mount --bind /run/proc/sys/net /proc/sys/net; umount /run/proc
	` + defineAwait + `
	unshare --net sh -c 'touch /run/router; exec sleep infinity' & router=$!; await '[ -e /run/router ]'
	ip link add eth0 address 52:54:00:00:00:01 type veth peer name far0 netns $router
	nsenter -n -t $router sh -ec 'echo 1 >/proc/sys/net/ipv6/conf/all/forwarding
		ip link set far0 addrgenmode none; ip link set far0 up; ip address add fe80::1/64 dev far0 nodad'
	echo 0 >/proc/sys/net/ipv6/conf/eth0/autoconf; ip link set eth0 up; ip address add fd00:1::11/60 dev eth0 nodad
	ip -6 monitor address >/run/addresses.txt &
	echo 'interface far0 { AdvSendAdvert on; MinRtrAdvInterval 3; MaxRtrAdvInterval 4; prefix fd00:1::/64 { }; };' >/ra
	advertise() { nsenter -n -t $router radvd -C /ra -p /run/radvd.pid -m none; }
	`

const awaitNetworkd = `index=$(cat /sys/class/net/eth0/ifindex)
	await "grep -sqx ADMIN_STATE=configured /run/systemd/netif/links/$index"
	`

// takeOvers start each network service, and wait until it has configured eth0. A veth has no permanent MAC address, so
// the files must find it in another way.
var takeOvers = map[string]string{
	"NetworkManager": `sed -i 's/=mac:.*/=interface-name:eth0/' /etc/NetworkManager/conf.d/samara.conf
		` + startNetworkManager + `await 'nmcli -g NAME,STATE connection show --active | grep -q samara-default:activated'
		: >/run/addresses.txt # it removes the address before it applies a profile, as with IPv4
		`,
	"systemd-networkd": startNetworkd + awaitNetworkd,
	"netplan": `rm /etc/systemd/network/*samara*; /usr/libexec/netplan/generate
		sed -i s/PermanentMAC/MAC/ /run/systemd/network/*.network
		` + startNetworkd + awaitNetworkd,
	"ifupdown": "ifup --no-scripts -a >/dev/null\n",
}

const (
	withBootRoute = "ip route add default via fe80::254 dev eth0\n"

	// printWayOut prints the gateway and the source of a packet, and anything else that eth0 has or has lost.
	printWayOut = `await '! ip -6 address show eth0 tentative | grep -q global'
		ip -6 route get 2001:db8::1 | grep -o 'via [^ ]*\|src [^ ]*' | xargs
		ip -6 -o address show eth0 scope global | grep -v ' fd00:1::11/' || true
		grep -a '^Deleted.*fd00:1::11/' /run/addresses.txt || true; ip -4 -o address show dev eth0`
)

// The router advertises a prefix for autoconfiguration. The node must still send from the address that it is known by.
func TestNetworkServicesTakeOverAnIPv6Boot(t *testing.T) {
	t.Parallel()
	const route = "default tags.route1=fd09::/64,fd00:1::252"
	for service, takeOver := range takeOvers {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			onIPv6(t, withGateway, route).machine(t, "n1").
				prints(asBootedOverIPv6+withBootRoute+takeOver+printWayOut, "via fe80::254 src fd00:1::11")

			// The kernel takes no advertisement here, so the route shows what the service does.
			deaf := strings.Replace(asBootedOverIPv6, "::11/60", "::11/64", 1) +
				"echo 0 >/proc/sys/net/ipv6/conf/eth0/accept_ra; advertise\n"
			const awaitRoute = "await 'ip -6 route show default | grep -q .'\n"
			onIPv6(t, withAdvertisements, route).machine(t, "n1").
				prints(deaf+takeOver+awaitRoute+printWayOut, "via fe80::1 src fd00:1::11")
		})
	}
}

func TestNetworkManagerLeavesAPlainIPv6BootAlone(t *testing.T) {
	t.Parallel()
	onIPv6(t, withGateway).machine(t, "n1").
		prints(asBootedOverIPv6+withBootRoute+startNetworkManager+printWayOut, "via fe80::254 src fd00:1::11")
}

func TestNetworkServicesReadAnIPv6OnlyNode(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		network func(*fleet.Network)
		want    reading
	}{
		"a gateway": {withGateway, reading{
			networkManager: `method=disabled(?s:.*)fd00:1::11/60(?s:.*)dns=fd00:1::2;(?s:.*)gateway=fe80::254\nmethod=manual`,
			networkd:       `Address=fd00:1::11/60\nGateway=fe80::254\nDNS=fd00:1::2\nDomains=six.example\nIPv6AcceptRA=no`,
			netplan:        `Address=fd00:1::11/60\nIPv6AcceptRA=no\nDNS=fd00:1::2(?s:.*)Gateway=fe80::254`,
			ifupdown:       `echo 0 >\S*/accept_ra(?s:.*)replace fd00:1::11/60(?s:.*)default via fe80::254`,
			ifcfg:          `BOOTPROTO=none(?s:.*)IPV6ADDR=fd00:1::11/60(?s:.*)AUTOCONF=no\nIPV6_DEFAULTGW=fe80::254`,
			wicked:         `accept-ra=disable\n.*local=fd00:1::11/60\n.*gateway=fe80::254`,
		}},
		"advertisements": {withAdvertisements, reading{
			`method=manual`, `IPv6AcceptRA=yes`, `echo 2 >\S*/accept_ra`,
			`IPV6_AUTOCONF=no\nIPV6_FORCE_ACCEPT_RA=yes`, `accept-ra=router`, "",
		}},
		"no router": {withoutRouter, reading{
			`method=manual`, `IPv6AcceptRA=no`, `echo 0 >\S*/accept_ra`, `IPV6_AUTOCONF=no`, `accept-ra=disable`, "",
		}},
	} {
		t.Run(name, func(t *testing.T) { c.want.check(onIPv6(t, c.network).machine(t, "n1")) })
	}
}

func TestResolverFindsIPv6Addresses(t *testing.T) {
	t.Parallel()
	c := onIPv6(t, withoutRouter)
	c.dns.Serve = new(true)
	m := c.machine(t, "n1")
	m.prints(`getent -s files hosts n1 fd00:1::11 head | tr -s ' '; cat /etc/resolv.conf`,
		"fd00:1::11 n1.six.example n1\nfd00:1::11 n1.six.example n1\nfd00:1::1 head\n"+
			"search six.example\nnameserver fd00:1::1\nnameserver fd00:1::2\noptions timeout:1 attempts:3")
}

func TestSlurmctldIsReachedOverIPv6(t *testing.T) {
	t.Parallel()
	c := onIPv6(t, withoutRouter)
	with := slurmCluster(object{"CommunicationParameters": "NoCtldInAddrAny,block_null_hash"}, nil)
	with.nodes[0].Interfaces, with.networks, with.further = c.nodes[0].Interfaces, c.networks, c.further
	script := "ip link add eth0 type veth peer name far0; ip link set eth0 up; ip link set far0 up\n" +
		"sed -i /^10.1.0.1/d /etc/hosts\n" +
		strings.Replace(startSlurmctld, "10.1.0.1/16 dev lo", "fd00:1::1/60 dev eth0 nodad", 1) +
		`sinfo -h -o %N; scontrol show config | grep -o '^CommunicationParameters.*'`
	with.machine(t, "n1").prints(script, "n1\nCommunicationParameters = NoCtldInAddrAny,block_null_hash,EnableIPv6")
}

// The test runs the parts of both scripts that find the server and set up the way to it.
func TestKdumpReachesAnIPv6Server(t *testing.T) {
	t.Parallel()
	c := onIPv6(t, withGateway)
	c.nodes[0].SystemOverlays = []string{"samara.kdump"}
	c.nodes[0].Tags = map[string]string{"kdump_nfs": "[fd00:9::5]:/srv/crash"}
	m := c.machine(t, "n1")
	m.accepts(verifyUnits("/etc/systemd/system/samara-kdump.service"))
	m.prints(`ip link add eth0 type veth peer name far0; ip link set far0 up; ip link set eth0 up
		ip address add fd00:1::11/60 dev eth0 nodad; ip route add default via fe80::254 dev eth0
		target='[fd00:9::5]:/srv/crash' port=eth0
		eval "$(sed -n '/^host=/,/^in_route/p' /usr/local/sbin/samara-kdump)"
		address=$(in_route src) gateway=$(in_route via); echo "${target#*:}"
		ip address flush dev eth0 scope global; ip -6 route flush default
		eval "$(sed -n '/^configure_port/,/^}/p' /usr/local/libexec/samara-kdump-init)"
		configure_port; ip route get fd00:9::5 | grep -o 'via [^ ]*\|src [^ ]*' | xargs`,
		"/srv/crash\nvia fe80::254 src fd00:1::11")
}
