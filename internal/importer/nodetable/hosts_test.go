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
	return HostsOptions{
		Only:  only,
		Nodes: []fleet.Node{{Name: "old1", Settings: fleet.Settings{Interfaces: []fleet.Interface{{Name: "ext"}}}}},
		Networks: []fleet.Network{
			{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/16"), Gateway: netip.MustParseAddr("10.1.0.254")},
			{Name: "data", Subnet: netip.MustParsePrefix("10.0.0.0/16"), DHCP: fleet.DHCPOff},
		},
		Controllers: []fleet.Controller{{Address: netip.MustParseAddr("10.1.0.1")}},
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
