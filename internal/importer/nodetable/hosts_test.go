package nodetable

import (
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
)

func cluster(only ...string) HostsOptions {
	ip, subnet := netip.MustParseAddr, netip.MustParsePrefix
	ext := fleet.Interface{Name: "ext", IP: ip("10.1.0.50")}
	pool := fleet.Range{First: ip("10.1.9.1"), Last: ip("10.1.9.99")}
	return HostsOptions{
		Only:  only,
		Nodes: []fleet.Node{{Name: "old1", Settings: fleet.Settings{Interfaces: []fleet.Interface{ext}}}},
		Networks: []fleet.Network{
			{Name: "boot", Subnet: subnet("10.1.0.0/16"), Gateway: ip("10.1.0.254"), Discovery: pool},
			{Name: "data", Subnet: subnet("10.0.0.0/16"), Gateway: ip("10.0.0.1"), DHCP: fleet.DHCPOff},
			{Name: "small", Subnet: subnet("10.3.0.0/25"), DHCP: fleet.DHCPOff},
		},
		Controllers: []fleet.Controller{{ID: "head1", Address: ip("10.1.0.1")}},
	}
}

func TestHostsFileInAnyOrder(t *testing.T) {
	withAliases := cluster()
	withAliases.Aliases = true
	for about, c := range map[string]struct {
		file    string
		options HostsOptions
		want    string
		warning string
	}{
		"parts of a node": {
			"# nodes\n127.0.0.1 localhost\n::1 localhost\nfe80::1 n1\n10.1.0.11 N1.example.org n1 n1-default # first\n" +
				"10.7.0.11 n1-bmc\n10.0.0.11 n1-ib0\n2001:db8::11 n1\n10.1.0.13 alone-ipmi", cluster(),
			"alone-ipmi ip=10.1.0.13; n1 ip=10.1.0.11 ip6=2001:db8::11 bmc.address=10.7.0.11 interfaces.ib0.ip=10.0.0.11", "",
		},
		"numbered nodes": {
			"10.1.0.10 hpc\n10.1.0.11 hpc-01\n10.0.0.12 hpc-02\n10.7.0.11 hpc-01-ipmi", cluster(),
			"hpc ip=10.1.0.10; hpc-01 ip=10.1.0.11 bmc.address=10.7.0.11; hpc-02 ip=10.0.0.12", "",
		},
		"only numbered nodes": {
			"10.1.0.10 hpc\n10.1.0.11 hpc-01", cluster("hpc-01", "hpc-02"), "hpc-01 ip=10.1.0.11", "it has no node hpc-02",
		},
		"nodes named after the cluster": {
			"10.0.0.10 hpc\n10.1.0.11 hpc-n1\n10.1.0.12 hpc-login", cluster(),
			"hpc ip=10.0.0.10; hpc-login ip=10.1.0.12; hpc-n1 ip=10.1.0.11", "",
		},
		"interfaces with names of the site": {
			"10.1.0.10 login\n10.0.0.10 login-data\n10.1.0.11 n1\n10.1.5.11 n1-data", cluster(),
			"login ip=10.1.0.10 interfaces.data.ip=10.0.0.10; n1 ip=10.1.0.11 interfaces.data.ip=10.1.5.11", "",
		},
		"nodes named after their rack": {
			"10.1.0.10 r1\n10.1.0.11 r1-n1\n10.1.0.12 r1-n2\n10.1.0.13 n3\n10.1.5.13 n3-data1", cluster(),
			"n3 ip=10.1.0.13 interfaces.data1.ip=10.1.5.13; r1 ip=10.1.0.10; r1-n1 ip=10.1.0.11; r1-n2 ip=10.1.0.12", "",
		},
		"an interface that the node has":   {"10.1.0.9 old1-ext", cluster(), "old1 interfaces.ext.ip=10.1.0.9", ""},
		"no nodes":                         {"127.0.0.1 localhost", cluster(), "", "it has no line with a node"},
		"the BMC of a node of the cluster": {"10.7.0.1 old1-bmc", cluster(), "old1 bmc.address=10.7.0.1", ""},
		"a network that the cluster lacks": {
			"10.1.0.11 n1\n10.2.0.11 n1-ib0", cluster("n1"), "n1 ip=10.1.0.11", "n1-ib0 is left out: 10.2.0.11 is in no network",
		},
		"a machine elsewhere": {"10.1.0.11 n1\n192.0.2.1 www\n10.7.0.1 www-bmc", cluster(), "n1 ip=10.1.0.11",
			"www is left out"},
		"a controller": {"10.1.0.11 n1\n10.1.0.1 head", cluster(), "n1 ip=10.1.0.11", "a controller has its address"},
		"a gateway":    {"10.1.0.11 n1\n10.1.0.254 gw", cluster(), "n1 ip=10.1.0.11", "gateway of network boot"},
		"one name in two domains": {
			"10.0.0.11 n1.data\n10.1.0.11 n1.boot", cluster(), "n1 ip=10.1.0.11", "node n1 has another address, 10.1.0.11",
		},
		"one address in several lines": {
			"10.1.0.11 n1\n10.1.0.11 n1\n10.1.0.11 n1-eth0\n10.1.0.12 n2-eth0 n2", cluster(),
			"n1 ip=10.1.0.11; n2 ip=10.1.0.12", "alias n2-eth0",
		},
		"aliases": {
			"10.1.0.11 n1 n1.example.org nfs\n10.1.0.11 n1 db.example.org nfs", withAliases,
			"n1 ip=10.1.0.11 aliases=db.example.org nfs", "",
		},
		"aliases that are not asked for": {"10.1.0.11 n1 nfs", cluster(), "n1 ip=10.1.0.11", "--aliases imports it"},
		"a bad name": {"10.1.0.11 n1\n10.1.0.12 n_2", cluster(), "n1 ip=10.1.0.11",
			`invalid node name "n_2"`},
		"nonsense": {"10.1.0.11 n1\nnonsense", cluster(), "n1 ip=10.1.0.11",
			"want an address and names"},
		"the lines of distributions": {
			"10.1.0.11 n1 localhost.localdomain\nfe00::0 ip6-localnet\nFE00:: ipv6-localnet\nff02::1 ip6-allnodes\n" +
				"127.0.1.1 head\n255.255.255.255 broadcasthost\n10.1.0.12 localhost4", withAliases, "n1 ip=10.1.0.11", "",
		},
		"a machine with only IPv6": {"10.1.0.11 n1\n2001:db8::53 ns", cluster(), "n1 ip=10.1.0.11", "is in no network"},
		"a controller's name": {
			"10.1.0.11 n1\n10.0.0.2 head1", cluster(), "n1 ip=10.1.0.11", "a controller has that name",
		},
		"a broadcast address": {"10.1.0.11 n1\n10.1.255.255 all", cluster(), "n1 ip=10.1.0.11", "the broadcast address"},
		"a pool": {
			"10.1.0.11 n1\n10.1.9.1 dhcp1", cluster(), "n1 ip=10.1.0.11", "in a pool of network boot",
		},
		"two names of a machine": {"10.1.0.11 n1\n10.1.0.11 nfs", cluster(), "n1 ip=10.1.0.11", "node n1 has its address"},
		"the address of a node of the cluster": {
			"10.1.0.11 n1\n10.1.0.50 login", cluster(), "n1 ip=10.1.0.11", "node old1 has its address",
		},
		"an address that the file frees": {
			"10.1.0.50 n1\n10.1.0.51 old1-ext", cluster(), "n1 ip=10.1.0.50; old1 interfaces.ext.ip=10.1.0.51", "",
		},
		"a node that routes a network": {
			"10.1.0.11 n1\n10.0.0.1 n1-ib0", cluster(), "n1 ip=10.1.0.11 interfaces.ib0.ip=10.0.0.1", "",
		},
		"an address at the end of a /24": {"10.1.0.11 n1\n10.2.0.255 n1-ib0", cluster(), "n1 ip=10.1.0.11", "10.2.0.0/23"},
		"an address beside a small network": {
			"10.1.0.11 n1\n10.3.0.200 n1-ib0", cluster(), "n1 ip=10.1.0.11", "--subnet 10.3.0.128/25",
		},
		"saved by Notepad": {"\ufeff10.1.0.11\tn1\r\n10.1.0.12\u00a0n2\r", cluster(),
			"n1 ip=10.1.0.11; n2 ip=10.1.0.12", ""},
	} {
		lines := strings.Split(c.file, "\n")
		random := rand.New(rand.NewPCG(1, 2))
		for range 20 {
			text := strings.Join(lines, "\n")
			got, err := ParseHosts(config.File{Name: "hosts", Data: []byte(text)}, c.options)
			if diff := cmp.Diff(c.want, format(got.Nodes)); err != nil || diff != "" || !warns(got, c.warning) {
				t.Errorf("%s: %q: error %v, warnings %q (want %q), nodes (-want +got):\n%s",
					about, text, err, got.Warnings, c.warning, diff)
				break
			}
			random.Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
		}
	}
}

func TestHostsFileWithoutTheWantedNodesIsAnError(t *testing.T) {
	_, err := ParseHosts(config.File{Name: "hosts", Data: []byte("10.1.0.11 n1\n")}, cluster("n2"))
	if err == nil || err.Error() != "hosts: it has no node that can be imported" {
		t.Errorf("got %v", err)
	}
}
