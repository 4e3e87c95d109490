package netif

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

// bootLine is the interface that a node has unless its case begins with another one of that name.
const bootLine = "default mac=52:54:00:00:00:01 ip=10.1.0.11"

const portAddress = "80:00:02:08:fe:80:00:00:00:00:00:00:00:02:c9:03:00:00:0f:f1"

// nodeOf returns a cluster with a node that is written as "NAME FIELD=VALUE ...; NAME ...". A field that interfaces
// lack is a tag, and "~" in a value is a blank.
func nodeOf(t testing.TB, version int, text string) (fleet.State, fleet.Settings) {
	t.Helper()
	if !strings.HasPrefix(text, "default ") {
		text = bootLine + ";" + text
	}
	n := fleet.Node{Name: "n1"}
	for line := range strings.SplitSeq(strings.Trim(text, ";"), ";") {
		words := strings.Fields(line)
		for _, word := range words[1:] {
			field, value, _ := strings.Cut(word, "=")
			path := "interfaces." + words[0] + "." + field
			if field == "primary_network" {
				path = field
			} else if _, ok := fleet.FieldByPath(path); !ok {
				path = "interfaces." + words[0] + ".tags." + field
			}
			if err := n.Set(path, strings.ReplaceAll(value, "~", " ")); err != nil {
				t.Fatal(err)
			}
		}
	}
	s, err := fleet.Draft(nil, fleet.Put(
		fleet.Network{
			Name:    "boot",
			Subnet:  netip.MustParsePrefix("10.1.0.0/24"),
			Gateway: netip.MustParseAddr("10.1.0.254"),
			DNS:     []netip.Addr{netip.MustParseAddr("10.1.0.2")},
			Domain:  "boot.example",
			DHCP:    fleet.DHCPFull,
		},
		fleet.Network{Name: "data", Subnet: netip.MustParsePrefix("10.2.0.0/24"), DHCP: fleet.DHCPOff},
		fleet.Network{
			Name:    "gateway6",
			Subnet:  netip.MustParsePrefix("fd01::/56"),
			Gateway: netip.MustParseAddr("fe80::1"),
			DNS:     []netip.Addr{netip.MustParseAddr("fd01::2")},
			DHCP:    fleet.DHCPFull,
		},
		fleet.Network{Name: "advertised", Subnet: netip.MustParsePrefix("fd02::/64"), DHCP: fleet.DHCPFull},
		fleet.Network{Name: "isolated", Subnet: netip.MustParsePrefix("fd03::/64"), DHCP: fleet.DHCPOff, NoRouter: true},
	))
	for _, c := range []fleet.Command{fleet.SetOverlayVersion{Version: version}, fleet.Put(n)} {
		if err == nil {
			s, err = s.Apply(fleet.Entry{Command: c}, s.Revision()+1)
		}
	}
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return s, n.Settings
}

// describe returns one line for each link, and one for resolv.conf.
func describe(c *Config) string {
	var b strings.Builder
	for _, l := range c.Links {
		fmt.Fprintf(&b, "%s: %s %q %v via %v dns %v %v", l.Name, l.Kind, l.Device, l.Addresses, l.Gateways, l.DNS, l.Domains)
		if l.Parent != nil {
			fmt.Fprintf(&b, " id %d on %s", l.VLAN, l.Parent.Name)
		}
		if l.Master != nil {
			fmt.Fprintf(&b, " in %s", l.Master.Name)
		}
		for name, value := range l.Bond.All() {
			if l.Kind == Bond {
				fmt.Fprintf(&b, " %s=%s", name, value)
			}
		}
		for _, r := range l.Routes {
			fmt.Fprintf(&b, " route %s %s", r.To, r.Via)
		}
		if l.Boot6 {
			b.WriteString(" boot6")
		}
		if l.AcceptRA != nil {
			fmt.Fprintf(&b, " ra=%t", *l.AcceptRA)
		}
		if l.PKey != 0 {
			fmt.Fprintf(&b, " pkey=%x", l.PKey)
		}
		if l.Rerouted {
			b.WriteString(" rerouted")
		}
		b.WriteString("\n")
	}
	fmt.Fprintf(&b, "resolv: %v %v\n", c.Servers, c.Domains)
	return b.String()
}

const (
	bond  = "b type=Bond device=bond0 ip=10.2.0.11 "
	ports = "; p1 device=eth1 master=bond0; p2 device=eth2 master=b"
	data  = "data device=eth1 ip=10.2.0.11 "
	plain = `default: ethernet "" [10.1.0.11/24] via [10.1.0.254] dns [10.1.0.2] [boot.example]` + "\n"
)

// accepted are nodes without a fault at overlay version 2.
var accepted = map[string]struct {
	node string
	want string // in the description
	v1   string // the fields that overlay version 1 needs besides
}{
	"one interface":     {"", plain, ""},
	"one more":          {data, plain, ""},
	"a VLAN by name":    {"v device=eth0.902", "id 902 on default", "v.type v.tags.vlan_id v.tags.parent_device"},
	"an ID by name":     {"v type=vlan device=vlan7 parent_device=default", "id 7 on default", "v.tags.vlan_id"},
	"tags before names": {"v device=eth0.5 vlan_id=6 parent_device=data; " + data, "id 6 on data", ""},
	"an ID with a zero": {"v vlan_id=042 parent_device=eth0", "id 42 on", "v.tags.vlan_id"},
	"a parent that is no interface": {
		bootLine + " device=eth0; v vlan_id=7 parent_device=eth1", "id 7 on eth1", "",
	},
	"a VLAN on a VLAN": {
		"a vlan_id=7 parent_device=v; v vlan_id=8 parent_device=eth0", "id 8 on default\na: vlan", "",
	},
	"a bond that only carries a VLAN": {
		bootLine + " device=eth0; p device=eth1 master=bond0; v vlan_id=7 parent_device=bond0", "bond0: bond", "",
	},
	"InfiniBand by device":  {"ib device=ib0", "ib: infiniband", "ib.type"},
	"InfiniBand by name":    {"ibp65s0 ip=10.2.0.11", "ibp65s0: infiniband", ""},
	"InfiniBand by address": {"fabric hwaddr=" + portAddress, `fabric: infiniband ""`, "fabric.type"},
	"the last six octets":   {"ib type=infiniband device=ib0 hwaddr=9f:03:00:12:34:57", "ib: infiniband", ""},
	"a type before a name":  {"ib type=ethernet device=ib0", "ib: ethernet", ""},
	"iSCSI is no fabric":    {"boot device=ibft0", "boot: ethernet", ""},
	"options by number": {
		bond + "mode=4 lacp_rate=1 xmit_hash_policy=1" + ports,
		"mode=802.3ad miimon=100 lacp_rate=fast xmit_hash_policy=layer3+4", "",
	},
	"a primary port":         {bond + "mode=1 primary=p2" + ports, "primary=eth2", "b.tags.primary"},
	"a bond before its port": {bond + "mode=1 primary=eth2; p1 device=eth1 master=b", "miimon=100\n", ""},
	"ports of Warewulf 4.5": {
		"bond0 type=bond; bond0-a type=bond-slave device=eth1", "mode=802.3ad", "bond0-a.tags.master",
	},
	"a bridge after its VLAN": {
		"br type=bridge; v vlan_id=7 parent_device=eth0 master=br", "in br\nbr: bridge", "",
	},
	"an unused twin":    {data + "; spare device=eth1", plain, ""},
	"a route to a host": {data + "route1=10.9.0.1,10.2.0.1,50", "route 10.9.0.1/32 10.2.0.1", ""},
	"a default route": {
		data + "route1=default,10.2.0.1", "via [] dns [10.1.0.2] [boot.example] rerouted", "data.tags.route1",
	},
	"a spare default route":  {data + "route1=0.0.0.0/0,10.2.0.1,900", plain, ""},
	"a gateway that is set":  {data + "gateway=10.2.0.1", "via [] dns [10.1.0.2] [boot.example] rerouted", ""},
	"a gateway that is down": {data + "gateway=10.2.0.1 onboot=false", plain, ""},
	"another primary":        {data + "primary_network=data", plain, ""},
	"servers of tags first":  {data + "DNS1=10.2.0.2", "resolv: [10.2.0.2 10.1.0.2] [boot.example]", ""},
	"the primary's servers first": {
		bootLine + " DNS1=10.1.0.3 DNSSEARCH=a.example,b.example; " + data + "DNS1=10.2.0.2",
		"resolv: [10.1.0.3 10.2.0.2] [a.example b.example]", "",
	},
	"two servers in one tag": {data + "DNS=10.2.0.2~10.2.0.3", "dns [10.2.0.2 10.2.0.3]", "data.tags.DNS"},
	"a server on a port":     {bond + ports + " DNS1=10.2.0.2", "dns [10.1.0.2 10.2.0.2]", ""},
	"tags of a site":         {data + "mode=connected router=r1 model=$(x) vlan=12 mtu2=9", plain, ""},
	"a tag that begins like DNS1": {
		data + "dns_zone=lab", "resolv: [10.1.0.2]", "data.tags.dns_zone",
	},
}

// refused returns the faults for which a change is refused.
func refused(c *Config, overlay string) []Fault {
	return slices.DeleteFunc(c.Faults(overlay), func(f Fault) bool { return f.Severity == Warning })
}

func TestSensibleInterfacesAreParsed(t *testing.T) {
	for name, test := range accepted {
		c := Parse(nodeOf(t, 2, test.node))
		if got := describe(c); !strings.Contains(got, test.want) || len(refused(c, "netplan")) > 0 {
			t.Errorf("%s: got\n%sand the faults %q; want %q and none", name, got, refused(c, "netplan"), test.want)
		}
	}
}

func TestVersionOneWantsWhatVersionTwoDerives(t *testing.T) {
	for name, test := range accepted {
		var fields []string
		for _, f := range refused(Parse(nodeOf(t, 1, test.node)), "netplan") {
			fields = append(fields, strings.TrimPrefix(f.Field, "interfaces."))
		}
		if got := strings.Join(fields, " "); got != test.v1 {
			t.Errorf("%s: faults in %q, want %q", name, got, test.v1)
		}
	}
}

func TestFaultsNameFieldAndReason(t *testing.T) {
	for node, want := range map[string]struct {
		severity      Severity
		field, reason string
	}{
		"v type=vlan parent_device=eth0":           {Fatal, "v.tags.vlan_id", "has no ID"},
		"v type=vlan vlanid=7 parent_device=eth0":  {Fatal, "v.tags.vlan_id", "did you mean vlan_id for the tag vlanid?"},
		"v vlan_id=7 parent=eth0":                  {Fatal, "v.tags.parent_device", "for the tag parent?"},
		"v vlan_id=4095 parent_device=eth0":        {Fatal, "v.tags.vlan_id", "want 1 to 4094"},
		"v device=eth0.0":                          {Fatal, "v.tags.vlan_id", "want 1 to 4094"},
		"v vlan_id=7 parent_device=v":              {Fatal, "v.tags.parent_device", "is this VLAN"},
		"v vlan_id=7 parent_device=a$(id)":         {Fatal, "v.tags.parent_device", "no name of a network device"},
		"v vlan_id=7 parent_device=ib0":            {Fatal, "v.tags.parent_device", "has no VLANs"},
		"v vlan_id=7 parent_device=bnod0; " + bond: {Doubt, "v.tags.parent_device", "did you mean bond0?"},
		"v type=ethernet vlan_id=7":                {Doubt, "v.tags.vlan_id", "set the type vlan"},

		"v device=eth0.7; w vlan_id=7 parent_device=eth0":          {Fatal, "w.tags.vlan_id", "v is VLAN 7"},
		"v device=eth0.7; w device=eth1.8":                         {Doubt, "w.tags.parent_device", "set its device"},
		"v vlan_id=7 parent_device=w; w vlan_id=8 parent_device=v": {Fatal, "w.tags.parent_device", "on top of it"},
		"v device=eth1.7 mtu=9000; " + data + "mtu=1500":           {Doubt, "v.mtu", "cannot exceed"},
		"v device=eth1.7 mtu=9000; " + data:                        {Warning, "v.mtu", "set the MTU 9000 there too"},
		"v device=eth0.5 vlan_id=6":                                {Warning, "v.device", "makes it VLAN 6"},
		bootLine + " device=eno1.321":                              {Warning, "default.type", "set the type vlan"},
		bond + "; v device=bond0.7 master=b":                       {Fatal, "v.tags.master", "lies below it"},
		"a type=bond master=b; b type=bond master=a":               {Fatal, "b.tags.master", "lies below it"},

		bond + "; p device=eth1 master=bnod0":  {Fatal, "p.tags.master", "did you mean bond0?"},
		bond + "; p device=eth1 mastr=bond0":   {Doubt, "p.tags.mastr", "did you mean master?"},
		bond + "; p master=b ip=10.2.0.12":     {Doubt, "p.ip", "is a port of b"},
		data + "; p master=data":               {Fatal, "p.tags.master", "has the type ethernet"},
		"br type=bridge; ib0 master=br":        {Fatal, "ib0.tags.master", "cannot have a port"},
		bond + "; ib0 master=b":                {Doubt, "b.tags.mode", "want active-backup"},
		"p device=eth1 master=bond0":           {Doubt, "p.tags.master", "add the bond or bridge before its ports"},
		"p type=bond-slave":                    {Doubt, "p.tags.master", "no master"},
		"b type=bnod":                          {Fatal, "b.type", "did you mean bond?"},
		"b type=team":                          {Doubt, "b.type", "is no type"},
		"b device=bond0 mode=802.3ad":          {Doubt, "b.tags.mode", "set the type bond"},
		bond + "mode=active_backup":            {Fatal, "b.tags.mode", "did you mean active-backup?"},
		bond + "mode=lacp":                     {Fatal, "b.tags.mode", "did you mean 802.3ad?"},
		bond + "mode=7":                        {Fatal, "b.tags.mode", "is none of"},
		bond + "mdoe=802.3ad":                  {Doubt, "b.tags.mdoe", "did you mean mode?"},
		bond + "mode=4 lacp-rate=fast":         {Doubt, "b.tags.lacp-rate", "did you mean lacp_rate?"},
		bond + "lacp_rate=fast":                {Doubt, "b.tags.lacp_rate", "needs the mode 802.3ad"},
		bond + "miimon=-1":                     {Fatal, "b.tags.miimon", "no number"},
		bond + "miimon=0 updelay=200":          {Fatal, "b.tags.miimon", "switches off"},
		bond + "mode=4 primary=eth1" + ports:   {Doubt, "b.tags.primary", "needs the mode active-backup"},
		bond + "mode=1 primary=eht1" + ports:   {Fatal, "b.tags.primary", "did you mean eth1?"},
		bond + "mode=1 primary=eth1":           {Warning, "b.tags.primary", "until it is a port"},
		bootLine + " type=bond":                {Fatal, "default.device", "needs a device"},
		"a device=eth* mtu=9000":               {Fatal, "a.device", "no name of a network device"},
		data + "; e device=eth1 ip=10.2.0.12":  {Fatal, "e.device", "data has the device"},
		"a-name-too-long-for-it ip=10.2.0.11":  {Doubt, "a-name-too-long-for-it.device", "no device and no MAC"},
		"ib type=infiniband hwaddr=80:00:02":   {Fatal, "ib.tags.hwaddr", "20 octets"},
		data + "hwaddr=9f:03:00:12:34:57":      {Fatal, "data.tags.hwaddr", "set the type infiniband"},
		data + "route1=fd09::/64":              {Fatal, "data.tags.route1", "such as fd00:9::/64,fd00::253"},
		data + "DNS1=fd00::2/64":               {Fatal, "data.tags.DNS1", "such as fd00::2"},
		data + "ip6=fd00::1 mtu=576":           {Doubt, "data.mtu", "at least 1280"},
		data + "gateway6=fe80::1":              {Warning, "data.gateway6", "no effect"},
		data + "route1=10.9.0.0/16":            {Fatal, "data.tags.route1", "want DESTINATION,GATEWAY"},
		data + "route1=10.9.0.1/16,10.2.0.1":   {Fatal, "data.tags.route1", "did you mean 10.9.0.0/16?"},
		data + "route1=10.9.0.0/33,10.2.0.1":   {Fatal, "data.tags.route1", "want a destination"},
		data + "route1=10.9.0.0/16,router":     {Fatal, "data.tags.route1", "address of a router"},
		data + "route1=fd09::/64,10.2.0.1":     {Fatal, "data.tags.route1", "same version"},
		data + "route1=10.9.0.0/16,10.2.0.1,x": {Fatal, "data.tags.route1", "metric"},
		data + "route1=10.9.0.0/16,10.3.0.1":   {Doubt, "data.tags.route1", "in 10.2.0.0/24"},
		data + "route1=fd09::/64,fe80::1":      {Doubt, "data.tags.route1", "needs an address"},
		data + "ruote1=10.9.0.0/16,10.2.0.1":   {Doubt, "data.tags.ruote1", "did you mean route1?"},
		data + "DNS1=ns.example":               {Fatal, "data.tags.DNS1", "no address of a name server"},
		data + "DNS1=fe80::1%$(id)":            {Fatal, "data.tags.DNS1", "no address of a name server"},
		data + "DSN1=10.2.0.2":                 {Doubt, "data.tags.DSN1", "did you mean DNS1?"},
		data + "DNSSEARCH=a$(id)":              {Fatal, "data.tags.DNSSEARCH", "is no domain"},
		data + "DNSSERACH=a.example":           {Doubt, "data.tags.DNSSERACH", "did you mean DNSSEARCH?"},
	} {
		faults := Parse(nodeOf(t, 2, node)).Faults("netplan")
		if len(faults) == 0 || faults[0].Field != "interfaces."+want.field || faults[0].Severity != want.severity ||
			!strings.Contains(faults[0].Reason, want.reason) {
			t.Errorf("%s: got the faults %#v; want %v first", node, faults, want)
		}
	}
}

func TestAnOverlayHasOnlyTheFaultsOfWhatItReads(t *testing.T) {
	overlays := []string{"NetworkManager", "ifupdown", "wicked", "resolv", "udev.netname", "issue"}
	for node, want := range map[string]string{
		data + "DNS1=x":                          "NetworkManager ifupdown wicked resolv",
		data + "master=x":                        "NetworkManager ifupdown wicked",
		"a device=eth[0]":                        "NetworkManager ifupdown wicked udev.netname",
		"a mac=52:54:00:00:00:02 ip=10.2.0.11":   "ifupdown wicked",
		bootLine + " route1=10.9.0.0/16,0.0.0.0": "ifupdown wicked",
		"v device=eth0.5 parent_device=eth1":     "ifupdown",
		"":                                       "",
	} {
		c := Parse(nodeOf(t, 2, node))
		got := slices.DeleteFunc(slices.Clone(overlays), func(o string) bool { return len(c.Faults(o)) == 0 })
		if strings.Join(got, " ") != want {
			t.Errorf("%s: faults for %q, want %q", node, got, want)
		}
	}
}

func BenchmarkParse(b *testing.B) {
	for name, node := range map[string]string{"plain": "", "bond": bond + "mode=4" + ports + "; v device=bond0.7"} {
		b.Run(name, func(b *testing.B) {
			s, settings := nodeOf(b, 2, node)
			for b.Loop() {
				Parse(s, settings)
			}
		})
	}
}
