package switchport

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

func TestPortsAreNamedAsSwitchesSendThem(t *testing.T) {
	const mac = "\x02\x1b\x21\xaa\xbb\xcc"
	relay := netip.MustParseAddr("10.1.3.254")
	for name, c := range map[string]struct {
		circuit, remote string
		relay           netip.Addr
		want            string
	}{
		"text":                  {"swp7", "leaf1", relay, "leaf1:swp7"},
		"padded text":           {"swp7\x00\x00", " leaf1\x00", relay, "leaf1:swp7"},
		"only a circuit":        {circuit: "Ethernet7", want: "Ethernet7"},
		"a relay's interface":   {"eth1", "", relay, "10.1.3.254:eth1"},
		"only a remote ID":      {"", "leaf1", relay, ""},
		"Cisco's default":       {"\x00\x04\x00\x64\x01\x07", "\x00\x06" + mac, relay, "02-1b-21-aa-bb-cc:1/7"},
		"that in another VLAN":  {"\x00\x04\x00\x65\x01\x07", "\x00\x06" + mac, relay, "02-1b-21-aa-bb-cc:1/7"},
		"Cisco's strings":       {"\x01\x07Gi1/0/7", "\x01\x03sw1", relay, "sw1:Gi1/0/7"},
		"a number and a MAC":    {"\x00\x31", mac, relay, "02-1b-21-aa-bb-cc:49"},
		"a number and an IP":    {"\x01\x02", "\x0a\x01\x00\xfa", relay, "10.1.0.250:258"},
		"a MAC as text":         {"leaf1:Ethernet4", "02:1B:21:AA:BB:CC", relay, "02-1b-21-aa-bb-cc:leaf1:Ethernet4"},
		"Arista's snooping":     {"\x00\x0cEthernet7:10", "\x00\x06" + mac, relay, "02-1b-21-aa-bb-cc:Ethernet7:10"},
		"Cumulus's relay":       {"swp7s1", "02:1b:21:aa:bb:cc", relay, "02-1b-21-aa-bb-cc:swp7s1"},
		"any other bytes":       {"\x00\x64\x00\x07", "\xff", relay, "0xff:0x00640007"},
		"an escape sequence":    {"\x1b[2J", "sw1", relay, "sw1:0x1b5b324a"},
		"longer than a setting": {strings.Repeat("\xff", 200), "sw1", relay, ""},
	} {
		if got := Name([]byte(c.circuit), []byte(c.remote), c.relay); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestTypedCircuitIDMatchesAsTextAndInHexadecimal(t *testing.T) {
	for _, kind := range []string{"\x00", "\x0a"} {
		circuit := []byte(kind + "\x0fleaf1:Ethernet7")
		for _, setting := range []string{"leaf1:Ethernet7", "sw1:leaf1:Ethernet7", fmt.Sprintf("sw1:0x%x", circuit)} {
			x := newScene(func(x *scene) {
				x.node.SwitchPort, x.machine.SwitchPort = setting, Name(circuit, []byte("sw1"), netip.Addr{})
			})
			state, _ := x.build(t)
			if m := Find(state, x.machine); m.Node.Name != "n1" || m.Doubt != "" {
				t.Errorf("%q with switch_port %s: got node %q and the doubt %q", circuit, setting, m.Node.Name, m.Doubt)
			}
		}
	}
}

var (
	noon   = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	oldMAC = fleet.MAC{2, 0, 0, 0, 0, 1}
	newMAC = fleet.MAC{2, 0, 0, 0, 0, 9}
)

// A scene is a cluster with node n1 and a machine that asks to boot, which a test changes before it is checked.
type scene struct {
	mode    fleet.SwitchPortMode
	node    fleet.Node
	then    []fleet.Command
	machine fleet.UnknownMachine
	others  []fleet.UnknownMachine
	runs    bool
}

func wired(name, address, port string) fleet.Node {
	i := fleet.Interface{Name: "default", IP: netip.MustParseAddr(address)}
	return fleet.Node{Name: name, Settings: fleet.Settings{SwitchPort: port, Interfaces: []fleet.Interface{i}}}
}

func newScene(change func(*scene)) scene {
	x := scene{mode: fleet.SwitchPortsAuto, node: wired("n1", "10.1.0.11", "sw1:Gi1/0/7")}
	x.node.Interfaces[0].MAC = oldMAC
	x.machine = fleet.UnknownMachine{
		MAC: newMAC, Last: noon, Networks: []string{"boot"}, Firmware: "BIOS", SwitchPort: "sw1:Gi1/0/7",
	}
	change(&x)
	return x
}

func (x scene) build(t *testing.T) (s fleet.State, seen Observed) {
	t.Helper()
	key := fleet.Secret(strings.Repeat("k", 32))
	head := fleet.Controller{ID: "c1", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}
	for _, c := range append([]fleet.Command{
		fleet.InitCluster{
			Cluster: fleet.Cluster{
				Name: "test", ID: "id", CA: key, CAKey: key, MeshKey: key, IDKey: key,
				Controllers: []fleet.Controller{head}, Format: fleet.Format, DisksEnabled: true,
			},
			Networks: []fleet.Network{
				{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: fleet.DHCPFull},
				{Name: "hall", Subnet: netip.MustParsePrefix("10.2.0.0/24"), DHCP: fleet.DHCPFull},
			},
		},
		fleet.Put(fleet.ClusterSettings{Services: fleet.Services{SwitchPorts: x.mode}}),
		fleet.Put(x.node),
	}, x.then...) {
		var err error
		if s, err = s.Apply(fleet.Entry{Command: c, At: noon}, s.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	return s, Observed{func(string) bool { return x.runs }, CountMachines(append(x.others, x.machine), noon)}
}

func TestMachineBecomesTheNodeOfItsPort(t *testing.T) {
	const confirm = "if it is n1: samara node set n1 --mac 02:00:00:00:00:09"
	ports := func(setting, reported string) func(*scene) {
		return func(x *scene) { x.node.SwitchPort, x.machine.SwitchPort = setting, reported }
	}
	add := func(c fleet.Command) func(*scene) { return func(x *scene) { x.then = append(x.then, c) } }
	other := func(firmware string, ago time.Duration) func(*scene) {
		m := fleet.UnknownMachine{Last: noon.Add(-ago), Firmware: firmware, SwitchPort: "sw1:Gi1/0/7"}
		return func(x *scene) { x.others = append(x.others, m) }
	}
	all := func(changes ...func(*scene)) func(*scene) {
		return func(x *scene) {
			for _, change := range changes {
				change(x)
			}
		}
	}
	noMAC := func(x *scene) { x.node.Interfaces[0].MAC = fleet.MAC{} }
	asks := func(x *scene) { x.mode = fleet.SwitchPortsConfirm }
	erases := func(x *scene) { x.node.Scratch, x.node.ScratchWipe = "nvme", new(true) }
	discover := add(fleet.SetDiscoverable{Names: []string{"n1"}, Until: noon.Add(time.Hour)})
	for name, c := range map[string]struct {
		change    func(*scene)
		automatic bool
		note      string
	}{
		"a new board":           {all(), true, confirm},
		"a node without a MAC":  {noMAC, true, confirm},
		"with confirm":          {asks, false, "the switch port of node n1; " + confirm},
		"confirmed in advance":  {all(asks, noMAC, erases, discover), true, confirm},
		"switched off":          {func(x *scene) { x.mode = fleet.SwitchPortsOff }, false, ""},
		"another port":          {ports("sw1:Gi1/0/7", "sw1:Gi1/0/17"), false, ""},
		"another switch":        {ports("sw1:Gi1/0/7", "sw2:Gi1/0/7"), false, ""},
		"no port":               {ports("", ""), false, ""},
		"any switch":            {ports("gi1/0/7", "sw2:Gi1/0/7"), true, confirm},
		"named in the circuit":  {ports("sw1:Ethernet4", "02-1b-21-aa-bb-cc:sw1:Ethernet4"), true, confirm},
		"a MAC with colons":     {ports("02:1B:21:AA:BB:CC:1/7", "02-1b-21-aa-bb-cc:1/7"), true, confirm},
		"the port's number":     {ports("sw1:7", "sw1:Gi1/0/7"), false, "sw1:7, is only similar"},
		"a number alone":        {ports("7", "sw1:Gi1/0/7"), false, ""},
		"without unit and VLAN": {ports("sw1:ge-0/0/7", "sw1:ge-0/0/7.0:compute"), false, "only similar"},
		"the exact one wins":    {add(fleet.Put(wired("n2", "10.1.0.12", "Gi1/0/7"))), true, confirm},
		"two nodes":             {add(fleet.Put(wired("n2", "10.1.0.12", "sw1:Gi1/0/7"))), false, "nodes n[1-2] share"},
		"two on two networks":   {add(fleet.Put(wired("n2", "10.2.0.12", "sw1:Gi1/0/7"))), true, confirm},
		"another network":       {func(x *scene) { x.machine.Networks = []string{"hall"} }, false, "no address on"},
		"no interface":          {func(x *scene) { x.node.Interfaces = nil }, false, "no address on"},
		"the node runs":         {func(x *scene) { x.runs = true }, false, "may still be running; " + confirm},
		"of another server":     {func(x *scene) { x.node.Netboot = new(false) }, false, "another server boots"},
		"an asset key":          {func(x *scene) { x.node.AssetKey = "CZ1" }, false, "asset key"},
		"held":                  {add(fleet.HoldNodes{Names: []string{"n1"}, Hold: true}), false, "is held"},
		"it keeps foreign data": {func(x *scene) { x.node.Scratch = "nvme" }, true, confirm},
		"it erases disks":       {all(noMAC, erases), true, confirm},
		"two machines":          {other("BIOS", time.Minute), false, "other machines ask"},
		"one has gone":          {other("BIOS", time.Hour), true, confirm},
		"awaited elsewhere":     {all(noMAC, discover, ports("sw1:7", "sw2:9")), false, "for node n1 at sw1:7; " + confirm},
		"beside its BMC":        {other("", 0), true, confirm},
	} {
		t.Run(name, func(t *testing.T) {
			x := newScene(c.change)
			state, seen := x.build(t)
			match := Check(state, x.machine, seen)
			if got := match.IsAutomatic(state, noon); got != c.automatic {
				t.Errorf("automatic: got %t, want %t; doubt %q", got, c.automatic, match.Doubt)
			}
			if got := Describe(state, x.machine, seen).Note; !strings.Contains(got, c.note) || c.note == "" && got != "" {
				t.Errorf("got the note %q, want %q", got, c.note)
			}
		})
	}
}

func TestOnlyTheMACOfTheBootInterfaceChanges(t *testing.T) {
	x := newScene(func(x *scene) {
		x.node.BMC.Password = fleet.Secret("secret")
		x.node.Interfaces = append(x.node.Interfaces, fleet.Interface{Name: "hall", IP: netip.MustParseAddr("10.2.0.11")})
		x.machine.Networks = []string{"hall"}
	})
	state, seen := x.build(t)
	after, err := state.Apply(fleet.Entry{Command: Check(state, x.machine, seen).Edit(state, newMAC)}, 99)
	n, _ := after.NodeByMAC(newMAC)
	if i, _ := n.Interface(newMAC); err != nil || i.Name != "hall" || string(n.BMC.Password) != "secret" {
		t.Errorf("got %+v, %v", n, err)
	}
	if was, _ := state.Node("n1"); was.Interfaces[1].MAC != (fleet.MAC{}) || n.Interfaces[0].MAC != oldMAC {
		t.Errorf("got %+v before, and %+v after", was.Interfaces, n.Interfaces)
	}
}

func TestWhatDoesNotBootIsAtMostTheBMC(t *testing.T) {
	x := newScene(func(x *scene) { x.machine.Firmware = "" })
	state, seen := x.build(t)
	if got := Describe(state, x.machine, seen); got.Node != "" || got.Note != "" {
		t.Errorf("without an address of a pool: got %+v", got)
	}
	x.machine.Address = netip.MustParseAddr("10.1.0.200")
	const want = "samara node set n1 --bmc-address 10.1.0.200"
	if got := Describe(state, x.machine, seen).Command; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
