//go:build system

package shipped

import (
	"cmp"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
)

// A reading is what each service must have made of a setting, as a regular expression. netplan must make the same as
// systemd-networkd, unless it has an entry.
type reading struct{ networkManager, networkd, ifupdown, ifcfg, wicked, netplan string }

// of returns what one of networkReaders must return.
func (r reading) of(service string) string {
	return map[string]string{
		"NetworkManager": r.networkManager, "systemd.networkd": r.networkd, "ifupdown": r.ifupdown,
		"ifcfg": r.ifcfg, "wicked": r.wicked, "netplan": cmp.Or(r.netplan, r.networkd),
	}[service]
}

// check gives the files of a machine to all services.
func (r reading) check(m machine) {
	m.t.Helper()
	for service, read := range networkReaders {
		if got := read(m); !regexp.MustCompile(r.of(service)).MatchString(got) {
			m.t.Errorf("%s: want %#q in\n%s", service, r.of(service), got)
		}
	}
}

// viaResolv marks what wicked has no place for: it leaves /etc/resolv.conf to the overlay resolv.
const viaResolv = "resolv"

// readings has the fields of interfaces and the documented tags, by the first word of the key, for everyInterface.
var readings = map[string]reading{
	"mac": {
		`\nmac-address=52:54:00:00:00:04`, `PermanentMACAddress=52:54:00:00:00:04`, `iface eno4`,
		`HWADDR=52:54:00:00:00:04`, `name=eno4`, "", // udev.netname gives the device this name
	},
	"mac of a bond": {
		`cloned-mac-address=.*:02`, `MACAddress=.*:02`, `bond0 +address .*:02`, `MACADDR=.*:02`, `bond/address=.*:02`, "",
	},
	"mac of a VLAN": {
		`cloned-mac-address=.*:05`, `MACAddress=.*:05`, `storage address .*:05`, `MACADDR=.*:05`, `vlan/address=.*:05`, "",
	},
	"mac of a bridge": {
		`cloned-mac-address=.*:06`, `MACAddress=.*:06`, `br0 +address .*:06`, `MACADDR=.*:06`, `bridge/address=.*:06`, "",
	},
	"ip": {
		`address1=10.2.0.11/24`, `Address=10.2.0.11/24`, `addr add 10.2.0.11/`, `IPADDR=10.2.0.11`, `local=10.2.0.11/24`, "",
	},
	"netmask": {`10.1.0.11/16`, `10.1.0.11/16`, `10.1.0.11/16`, `PREFIX=16`, `10.1.0.11/16`, ""},
	"gateway": {
		`gateway=10.1.0.253`, `Gateway=10.1.0.253`, `default via 10.1.0.253`, `GATEWAY=10.1.0.253`, `gateway=10.1.0.253`, "",
	},
	"ip6":     {`address1=fd00::11`, `Address=fd00::11`, `add fd00::11`, `IPV6ADDR=fd00::11`, `local=fd00::11`, ""},
	"prefix6": {`::11/56`, `::11/56`, `::11/56`, `::11/56`, `::11/56`, ""},
	"gateway6": {
		`gateway=fd00::1\n`, `Gateway=fd00::1\n`, `default via fd00::1 `, `DEFAULTGW=fd00::1\n`, `gateway=fd00::1\n`, "",
	},
	"mtu":         {`mtu=1400`, `MTUBytes=1400`, `eno1 mtu 1400`, `MTU=1400`, `mtu=1400`, ""},
	"device":      {`interface-name=eno5`, `Name=eno5`, `dev eno5`, `DEVICE=eno5`, `name=eno5`, ""},
	"onboot":      {`autoconnect=false`, `ActivationPolicy=manual`, `auto eno4\nauto ib0`, `ONBOOT=no`, `mode=manual`, ""},
	"type bond":   {`type=bond`, `Kind=bond`, `bond-slaves: none`, `TYPE=Bond`, `bond/slaves/slave/device=eno2`, ""},
	"type bridge": {`type=bridge`, `Kind=bridge`, `bridge_ports:`, `TYPE=Bridge`, `bridge/stp=false`, ""},
	"type infiniband, in connected mode": {
		`transport-mode=connected`, `"ib0", ATTR{mode}="connected"`, `connected >/sys/class/net/ib0/mode`,
		`CONNECTED_MODE=yes(?s:.*)TYPE=InfiniBand`, `infiniband/mode=connected`, `\[IPoIB\]\nMode=connected`,
	},
	"DNS1": {`dns=10.1.0.3`, `DNS=10.1.0.3`, `dns-nameservers: 10.1.0.3`, `DNS1=10.1.0.3`, viaResolv, ""},
	"DNS2": {`dns=fd00::3`, `DNS=fd00::3`, `dns-nameservers: .* fd00::3`, `DNS2=fd00::3`, viaResolv, ""},
	"DNSSEARCH": {
		`dns-search=a.example;b.example;`, `Domains=a.example b.example`, `dns-search: a.example b.example`,
		`DOMAIN=a.example b.example`, viaResolv, "",
	},
	"DNSSEARCH without a server": {
		`dns-search=c.example`, `Domains=c.example`, `dns-search: c.example`, `DOMAIN=c.example`, viaResolv, "",
	},
	"route1": {
		`route1=10.9.0.0/16,10.1.0.252,77`, `Destination=10.9.0.0/16\nGateway=10.1.0.252\nMetric=77`,
		`10.9.0.0/16 via 10.1.0.252 dev eno1 metric 77`, `10.9.0.0/16 via 10.1.0.252 metric 77`,
		`destination=10.9.0.0/16\n.*gateway=10.1.0.252\n.*priority=77`, "",
	},
	"route1 for IPv6": {
		`route1=fd09::/64,fd00::2`, `Destination=fd09::/64\nGateway=fd00::2`, `fd09::/64 via fd00::2`,
		`fd09::/64 via fd00::2`, `destination=fd09::/64\n.*gateway=fd00::2`, "",
	},
	"mode":      {`mode=802.3ad`, `Mode=802.3ad`, `bond-mode: 802.3ad`, `OPTS=mode=802.3ad`, `mode=ieee802-3ad`, ""},
	"miimon":    {`miimon=50`, `MIIMonitorSec=50ms`, `bond-miimon: 50`, `miimon=50`, `frequency=50`, ""},
	"updelay":   {`updelay=200`, `UpDelaySec=200ms`, `bond-updelay: 200`, `updelay=200`, `updelay=200`, ""},
	"downdelay": {`downdelay=150`, `DownDelaySec=150ms`, `bond-downdelay: 150`, `downdelay=150`, `downdelay=150`, ""},
	"lacp_rate": {`lacp_rate=fast`, `LACPTransmitRate=fast`, `lacp-rate: fast`, `lacp_rate=fast`, `lacp-rate=fast`, ""},
	"xmit_hash_policy": {
		`policy=layer3\+4`, `Policy=layer3\+4`, `policy: layer3\+4`, `policy=layer3\+4`, `policy=layer34`, "",
	},
	"primary": {
		`primary=eno3`, `Name=eno3\n\n(?:.+\n\n?){1,4}PrimarySlave=`, `bond-primary: eno3`, `primary=eno3`,
		`device=eno3\n.*primary=true`, "",
	},
	"vlan_id":          {`id=42`, `Id=42`, `type vlan id 42`, `VLAN_ID=42`, `tag=42`, ""},
	"vlan_id, derived": {`id=902`, `Id=902`, `type vlan id 902`, `VLAN_ID=902`, `tag=902`, ""},
	"parent_device": {
		`id=42\nparent=dde24034-`, `VLAN=storage`, `link bond1 name \$IFACE`, `PHYSDEV=bond1`, `vlan/device=bond1`, "",
	},
	"master":           {`port-type=bond`, `Bond=bond0`, `bond-master: bond0`, `MASTER=bond0`, `master=bond0`, ""},
	"master, a bridge": {`port-type=bridge`, `Bridge=br0`, `bridge_ports: storage`, `BRIDGE=br0`, `master=br0`, ""},
	// The services take the name that udev gives to the port with this address: see TestUdevReadsTheNames.
	"hwaddr": {`interface-name=ib0`, `Name=ib0`, `dev ib0`, `DEVICE=ib0`, `name=ib0`, ""},
}

func TestEverySettingReachesEveryNetworkService(t *testing.T) {
	t.Parallel()
	c := wired(t, everyInterface...)
	if state, err := c.state(fleet.OverlayVersion); err != nil || rules.Violations(state) != nil {
		t.Fatalf("the node is refused: %v %v", err, rules.Violations(state))
	}
	m := c.machine(t, "n1")
	m.prints(`cat /etc/resolv.conf`,
		"search a.example b.example c.example\nnameserver 10.1.0.3\nnameserver fd00::3\nnameserver 10.6.0.2")
	for service, read := range networkReaders {
		got := read(m)
		for setting, r := range readings {
			if want := r.of(service); want != viaResolv && !regexp.MustCompile(want).MatchString(got) {
				t.Errorf("%s does not reach %s: want %s in\n%s", setting, service, want, got)
			}
		}
	}
}

func TestReadingsHaveEveryDocumentedSetting(t *testing.T) {
	var settings []string
	for _, f := range fleet.Fields() {
		// Aliases are for /etc/hosts and DNS. No network service reads them.
		if name, ok := strings.CutPrefix(f.Path, "interfaces.*."); ok && name != "tags.*" && name != "aliases" {
			settings = append(settings, name)
		}
	}
	manual, err := os.ReadFile("../../../docs/reference/shipped-overlays.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, found := strings.Cut(string(manual), "| type | tags |\n")
	if !found {
		t.Fatal("docs/reference/shipped-overlays.md has no table of types and tags")
	}
	table, _, _ = strings.Cut(table, "\n\n")
	for row := range strings.Lines(table) {
		for _, tag := range regexp.MustCompile("`(\\w+)[^`]*`").FindAllStringSubmatch(strings.Split(row, "|")[2], -1) {
			settings = append(settings, tag[1])
		}
	}
	for _, setting := range settings {
		has := func(key string) bool { return strings.Trim(strings.Fields(key)[0], ",") == setting }
		if !slices.ContainsFunc(slices.Collect(maps.Keys(readings)), has) {
			t.Errorf("the table readings lacks %s", setting)
		}
	}
}
