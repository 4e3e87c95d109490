//go:build system

package shipped

import (
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// wired returns a cluster whose node n1 has all overlays for networks. Each line sets fields of one interface:
// "NAME FIELD=VALUE ...". The networks 10.2.0.0/24 to 10.7.0.0/24 have no DHCP.
func wired(t *testing.T, lines ...string) cluster {
	t.Helper()
	n := node("ifupdown", "ifcfg", "wicked", "udev.netname", "systemd.netname", "issue")
	for _, line := range lines {
		words := strings.Fields(line)
		for _, word := range words[1:] {
			field, value, _ := strings.Cut(word, "=")
			if err := n.Set("interfaces."+words[0]+"."+field, value); err != nil {
				t.Fatal(err)
			}
		}
	}
	c := cluster{nodes: []fleet.Node{n}}
	for i := 2; i <= 7; i++ {
		subnet := netip.MustParsePrefix(fmt.Sprintf("10.%d.0.0/24", i))
		c.networks = append(c.networks, fleet.Network{Name: fmt.Sprint("net", i), Subnet: subnet, DHCP: fleet.DHCPOff})
	}
	return c
}

// A networkReader returns what a network service makes of a node's files. The test fails if the service complains.
type networkReader func(machine) string

// networkReaders are by overlay.
var networkReaders = map[string]networkReader{
	// nmcli verifies a profile and writes it anew, without what it does not know.
	"NetworkManager": func(m machine) string {
		return m.accepts(`for f in /etc/NetworkManager/system-connections/samara-*; do
			nmcli --offline connection modify connection.autoconnect-priority 0 <"$f"; done`)
	},
	// systemd-networkd cannot print its settings, but it names each line that it ignores.
	"systemd.networkd": func(m machine) string {
		return m.accepts(startNetworkd + `! grep -E '^/etc/systemd/network/' /run/log.txt || exit 1
			cat /etc/systemd/network/10-samara-*.net*; find /etc/udev/rules.d -name '90-samara-*' -exec cat {} +`)
	},
	// netplan translates its file for systemd-networkd.
	"netplan": func(m machine) string {
		return m.accepts(`said=$(/usr/libexec/netplan/generate 2>&1) && [ -z "$said" ] || { echo "$said"; exit 1; }
			cat /run/systemd/network/10-netplan-*.net*`)
	},
	"ifupdown": func(m machine) string {
		return m.accepts(`ifquery --list | sed 's/^/auto /'
			for i in $(awk '$1 == "iface" { print $2 }' /etc/network/interfaces.d/samara | uniq); do
				echo "iface $i"; ifquery "$i"; ifup --no-act --no-scripts "$i" 2>&1; done`)
	},
	// The network scripts are a shell that reads the files. Without a PATH, a command in one of them fails.
	"ifcfg": func(m machine) string {
		return m.accepts(`cd /etc/sysconfig/network-scripts
			for f in ifcfg-*; do env -i /bin/sh -eac "PATH=/none; . ./$f; export -p"; done | sed 's/^export //' | tr -d "'"
			find . -name 'route*' -exec cat {} +`)
	},
	"wicked": readWicked, // which Debian does not have
}

// startNetworkd starts systemd-networkd, and waits until it has read its files. Its log is /run/log.txt.
const startNetworkd = `mkdir -p /run/systemd/netif; chown systemd-network: /run/systemd/netif; : >/run/log.txt
	echo 0123456789abcdef0123456789abcdef >/etc/machine-id
	SYSTEMD_LOG_TARGET=console /usr/lib/systemd/systemd-networkd >>/run/log.txt 2>&1 &
	until grep -qs '^lo: Link UP' /run/log.txt; do kill -0 $! || { cat /run/log.txt; exit 1; }; sleep 0.05; done
	`

// readWicked returns a line "PATH=TEXT" for each element with text in wicked's files.
func readWicked(m machine) string {
	var b strings.Builder
	for _, f := range m.files {
		if path.Dir(f.Path) != "/etc/wicked/ifconfig" {
			continue
		}
		var at []string
		for d := xml.NewDecoder(strings.NewReader(string(f.Content))); ; {
			token, err := d.Token()
			if errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				m.t.Fatalf("%s: %v", f.Path, err)
			}
			switch token := token.(type) {
			case xml.StartElement:
				at = append(at, token.Name.Local)
			case xml.EndElement:
				at = at[:len(at)-1]
			case xml.CharData:
				if text := strings.TrimSpace(string(token)); text != "" {
					fmt.Fprintf(&b, "%s=%s\n", strings.Join(at[1:], "/"), text)
				}
			}
		}
	}
	return b.String()
}

const fabricAddress = "80:00:02:08:fe:80:00:00:00:00:00:00:00:02:c9:03:00:00:0f:f1"

// everyInterface has every setting of interfaces.
var everyInterface = []string{
	"default device=eno1 netmask=16 gateway=10.1.0.253 ip6=fd00::11 prefix6=56 gateway6=fd00::1 mtu=1400" +
		" tags.DNS1=10.1.0.3 tags.DNS2=fd00::3 tags.DNSSEARCH=a.example,b.example" +
		" tags.route1=10.9.0.0/16,10.1.0.252,77 tags.route2=fd09::/64,fd00::2 tags.route3=10.8.0.0/16,0.0.0.0",
	"backup type=bond device=bond0 ip=10.2.0.11 mac=52:54:00:00:00:02 tags.mode=1 tags.miimon=50 tags.updelay=200" +
		" tags.downdelay=150 tags.primary=port2",
	"port1 device=eno2 tags.master=backup",
	"port2 device=eno3 tags.master=bond0",
	"lacp type=bond device=bond1 tags.mode=802.3ad tags.lacp_rate=1 tags.xmit_hash_policy=layer3+4",
	"port3 device=eno4 mac=52:54:00:00:00:04 tags.master=lacp",
	"named device=bond1.902 ip=10.3.0.11 tags.DNSSEARCH=c.example",
	"storage type=vlan mac=52:54:00:00:00:05 tags.vlan_id=42 tags.parent_device=lacp tags.master=vms",
	"vms type=bridge device=br0 mac=52:54:00:00:00:06 ip=10.4.0.11",
	"fabric device=ib0 ip=10.5.0.11 mtu=65520 tags.hwaddr=" + fabricAddress,
	"spare device=eno5 ip=10.6.0.11 onboot=false tags.DNS1=10.6.0.2",
}

// The services must also take the nodes that have less than everything.
func TestNetworkServicesTakeUnusualNodes(t *testing.T) {
	t.Parallel()
	for name, lines := range map[string][]string{
		"a bond that boots": {
			"default type=bond device=bond0 tags.mode=balance-alb tags.primary=eth0 tags.lacp_rate=slow",
			"port device=eth0 tags.master=default tags.DNS1=10.1.0.3", "empty type=bridge ip=10.2.0.11",
		},
		"servers of the other version of IP": {
			"default device=eth0 tags.DNS1=fd00::3", "no device=null ip=10.2.0.11 tags.DNSSEARCH=true",
		},
		"IPv6 alone, and a fabric by its address": {
			"six device=eth1 ip6=fd00::11 gateway6=fe80::1 tags.DNS1=10.1.0.3 tags.route1=default,fe80::2,2000",
			"fabric ip=10.2.0.11 mtu=65520 tags.hwaddr=" + fabricAddress,
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := wired(t, lines...).machine(t, "n1")
			for service, read := range networkReaders {
				if read(m) == "" {
					t.Errorf("%s has read nothing", service)
				}
			}
		})
	}
}

// The readers notice a wrong file, so their silence means something.
func TestNetworkServicesRejectBrokenFiles(t *testing.T) {
	t.Parallel()
	m := wired(t, everyInterface...).machine(t, "n1")
	const profile = "/etc/NetworkManager/system-connections/samara-lacp.nmconnection"
	m.broken(profile, "802.3ad", "lacp").rejects(`nmcli --offline connection modify connection.id x <`+profile, "mode")
	m.broken("/etc/netplan/60-samara.yaml", "id: 42", "id: x").rejects(`/usr/libexec/netplan/generate`, "Error")
	m.broken("/etc/network/interfaces.d/samara", "inet static", "inet").rejects(`ifquery --list`, "/samara:")
	m.broken("/etc/systemd/network/10-samara-storage.netdev", "Id=42", "Id=").
		rejects(startNetworkd+`! grep '^/etc/systemd/network/' /run/log.txt`, "10-samara-storage.netdev")
}

func TestUdevReadsTheNames(t *testing.T) {
	t.Parallel()
	const names = "/etc/udev/rules.d/70-persistent-net.rules"
	m := wired(t, everyInterface...).machine(t, "n1")
	m.accepts(`udevadm verify --resolve-names=never /etc/udev/rules.d/*.rules`)
	m.broken(names, `NAME="ib0"`, `NAME="ib0`).rejects(`udevadm verify `+names, "Invalid key/value pair")
	if want := `ATTR{address}=="*00:02:c9:03:00:00:0f:f1", NAME="ib0"`; !strings.Contains(m.file(names), want) {
		t.Errorf("%s lacks %s:\n%s", names, want, m.file(names))
	}
	said := m.accepts(`ip link add port address 52:54:00:00:00:04 type veth peer name other
		udevadm test-builtin net_setup_link /sys/class/net/port 2>&1`)
	if !strings.Contains(said, "ID_NET_NAME=eno4") || regexp.MustCompile(`samara.*\.link:\d`).MatchString(said) {
		t.Errorf("udev does not name the port eno4, or complains:\n%s", said)
	}
}

// asBooted makes two devices, and configures eth0 as the agent does.
const asBooted = `ip link add eth0 address 52:54:00:00:00:01 type veth peer name far0
	ip link add eth1 type veth peer name far1
	for device in eth0 far0 far1; do ip link set $device up; done
	ip address add 10.1.0.11/16 dev eth0; ip route add default via 10.1.0.254
	`

// The services run, and the kernel says which way a packet would take. None is sent.
func TestOnlyAGatewayThatIsSetReplacesThatOfTheBoot(t *testing.T) {
	t.Parallel()
	const (
		configured = `until grep -sqx ADMIN_STATE=configured /run/systemd/netif/links/$(cat /sys/class/net/$device/ifindex)
			do kill -0 $! && ! grep -q ': Failed$' /run/log.txt || { cat /run/log.txt; exit 1; }; sleep 0.05; done`
		route = `; ip -4 -o address show scope global | awk '{ print $4 }' | sort | xargs
			ip route get fibmatch 192.0.2.1 | cut -d' ' -f3`
	)
	for gateway, want := range map[string]string{"": "10.1.0.254", "10.2.0.1": "10.2.0.1"} {
		m := wired(t, "default device=eth0", "data device=eth1 ip=10.2.0.11 gateway="+gateway).machine(t, "n1")
		want = "10.1.0.11/16 10.2.0.11/24\n" + want
		m.prints(asBooted+`mkdir -p /run/network; ifup --no-scripts -a`+route, want)
		m.prints(asBooted+startNetworkd+`for device in eth0 eth1; do `+configured+`; done`+route, want)
	}
}

// A veth stands for the VLAN that the first stage has made.
func TestIfupdownTakesOverTheVLANOfTheBoot(t *testing.T) {
	t.Parallel()
	m := wired(t, "default type=vlan device=eth1.7 tags.route1=10.9.0.0/16,10.1.0.252").machine(t, "n1")
	m.prints(strings.ReplaceAll(asBooted, "eth0", "eth1.7")+
		`mkdir -p /run/network; ifup --no-scripts -a; ip route | grep via | cut -d' ' -f1,3`,
		"default 10.1.0.254\n10.9.0.0/16 10.1.0.252")
}
