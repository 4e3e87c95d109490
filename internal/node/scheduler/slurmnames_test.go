package scheduler

import (
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// twoNodes returns a cluster with n1 and n2, in a network with the domain hpc.example.org.
func twoNodes(t *testing.T) fleet.State {
	network := fleet.Network{
		Name: "named", Subnet: netip.MustParsePrefix("10.9.0.0/24"), DHCP: fleet.DHCPOff, Domain: "hpc.example.org",
	}
	node := func(number string) fleet.Node {
		n := fleet.Node{Name: "n" + number}
		n.Interfaces = []fleet.Interface{{
			Name: "default", IP: netip.MustParseAddr("10.9.0." + number), IP6: netip.MustParseAddr("fd00::" + number),
		}}
		return n
	}
	return statetest.Cluster(t, fleet.Put(network), fleet.Put(node("1"), node("2")))
}

// shownAs returns the record of an idle node that is given as "NodeName NodeHostName NodeAddr".
func shownAs(node string) string {
	f := strings.Fields(node)
	return fmt.Sprintf("NodeName=%s Arch=x86_64\n   NodeAddr=%s NodeHostName=%s Version=24.11.5\n   State=IDLE\n\n",
		f[0], f[2], f[1])
}

func TestNodesAreFoundUnderOtherNames(t *testing.T) {
	state := twoNodes(t)
	const full, foreign = "n1.hpc.example.org", "n1.other.example.org"
	for name, c := range map[string]struct {
		nodes  []string
		n1, n2 string
	}{
		"the same name":               {[]string{"n1 n1 n1"}, "n1", ""},
		"only the same name":          {[]string{"n1 localhost localhost"}, "n1", ""},
		"a host name":                 {[]string{foreign + " n1 n1"}, foreign, ""},
		"the domain of a network":     {[]string{full + " " + full + " " + full}, full, ""},
		"another domain":              {[]string{foreign + " " + foreign + " " + foreign}, "", ""},
		"capitals":                    {[]string{"N1 N1 N1"}, "N1", ""},
		"an address":                  {[]string{"c1 c1 10.9.0.1"}, "c1", ""},
		"an IPv6 address":             {[]string{"c1 c1 fd00:0::2"}, "", "c1"},
		"a name as the address":       {[]string{"c1 c1 n1"}, "c1", ""},
		"an address that is unknown":  {[]string{"c1 n1 192.0.2.1"}, "c1", ""},
		"names that are swapped":      {[]string{"n1 n2 n2", "n2 n1 n1"}, "n2", "n1"},
		"its name on another machine": {[]string{"n1 n2 10.9.0.2"}, "", "n1"},
		"the address of another node": {[]string{"n1 n1 10.9.0.2", "n2 n2 n2"}, "", "n2"},
		"two nodes on one machine":    {[]string{"a n1 n1", "b b 10.9.0.1"}, "", ""},
		"a namesake and its machine":  {[]string{"n1 other other", "c1 n1 n1"}, "", ""},
	} {
		out := ""
		for _, node := range c.nodes {
			out += shownAs(node)
		}
		shown, err := parseNodes(out)
		got := matchNodes(shown, state)
		if err != nil || got["n1"].name != c.n1 || got["n2"].name != c.n2 {
			t.Errorf("%s: got %+v, %v, want n1 as %q and n2 as %q", name, got, err, c.n1, c.n2)
		}
	}
}

func TestCommandsUseTheNamesOfSlurm(t *testing.T) {
	state := twoNodes(t)
	records := shownAs("n2 n1 n1") + shownAs("GPU.2 n2 n2")
	commands := fakeSlurm(t, "*show*) echo '"+records+"';; squeue*) echo 'GPU.[2-3]';;")
	s := Slurm{State: func() fleet.State { return state }}
	want := map[string]Node{"n1": {}, "n2": {Busy: true}}
	if got, err := s.Nodes(t.Context()); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	commands()
	err := s.Drain(t.Context(), []string{"n2"}, "fan")
	if got, want := commands(), `show; GPU.2 state=drain reason="samara: fan"; `; err != nil || got != want {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}
