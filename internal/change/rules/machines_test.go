package rules

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestPortOrAddressOfAnotherMachineIsWarnedOf(t *testing.T) {
	network := func(name, subnet string) fleet.Network {
		return fleet.Network{Name: name, Subnet: netip.MustParsePrefix(subnet), DHCP: fleet.DHCPFull}
	}
	node := func(name, ip, port string) fleet.Edit {
		interfaces := []fleet.Interface{{Name: "default", IP: netip.MustParseAddr(ip)}}
		return fleet.Put(fleet.Node{Name: name, Settings: fleet.Settings{SwitchPort: port, Interfaces: interfaces}})
	}
	boot, leased := network("boot", "10.1.0.0/24"), netip.MustParseAddr("10.1.0.200")
	withPool := boot
	withPool.BMCPool = fleet.Range{First: leased, Last: leased}
	s := withBMCWrite(t, false, fleet.Put(withPool, network("hall", "10.2.0.0/24")),
		fleet.LeaseBMC{MAC: fleet.MAC{2, 7}, Network: "boot"}, fleet.Put(boot), node("n1", "10.1.0.11", "swp1"))
	for name, c := range map[string]struct {
		edit  fleet.Edit
		after time.Duration // since the lease
		want  string
	}{
		"its own port":        {node("n2", "10.1.0.12", "swp2"), 0, ""},
		"the port of another": {node("n2", "10.1.0.12", "SWP1"), 0, "nodes n[1-2] share the switch port SWP1"},
		"in another network":  {node("n2", "10.2.0.12", "swp1"), 0, ""},
		"a leased address":    {node("n2", "10.1.0.200", ""), 0, "node n2: the BMC 02:07:00:00:00:00 has leased 10.1.0.200"},
		"the lease has ended": {node("n2", "10.1.0.200", ""), fleet.BMCLeaseTime + time.Hour, ""},
	} {
		change, err := NewChange(s, fleet.Entry{Command: c.edit})
		if err != nil {
			t.Fatal(err)
		}
		warnings := MachineWarnings(change, time.Time{}.Add(c.after))
		if got, _, _ := strings.Cut(strings.Join(warnings, "\n"), ","); got != c.want {
			t.Errorf("%s: got %q, want %q", name, warnings, c.want)
		}
	}
}
