package nodestate

import (
	"cmp"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestLimitsOfAMassDeath(t *testing.T) {
	// Each group of nodes is COUNT/RACK/SWITCH/NETWORK/IMAGE.
	censusOf := func(groups string) (c census) {
		c.values = [traits]map[string]int{{}, {}, {}, {}}
		for group := range strings.FieldsSeq(groups) {
			fields := strings.Split(group+"////", "/")
			count, _ := strconv.Atoi(fields[0])
			c.nodes += count
			for trait := range traits {
				c.values[trait][fields[trait+1]] += count
			}
		}
		return c
	}
	const few = "too few"
	for name, c := range map[string]struct{ dead, running, want string }{
		"seven":                         {"7", "100", few},
		"eight":                         {"8", "100", ""},
		"half":                          {"2", "2", ""},
		"less than half":                {"2", "3", few},
		"the last of a rack":            {"2/r1", "9/r2", "; all are in rack r1"},
		"the last of a switch":          {"2//s1", "9//s2", "; all are on switch s1"},
		"not the last of a rack":        {"2/r1", "1/r1 9/r2", few},
		"the last of a network":         {"2///a", "9///b", few},
		"three quarters in a rack":      {"6/r1 1/r2 1/r3", "9/r4", "; most are in rack r1"},
		"fewer in a rack":               {"5/r1 3", "9/r4", ""},
		"four racks":                    {"2/r10 2/r2 2/r3 2/r1", "9", "; all are in rack r1 or r2 or r3 or r10"},
		"five racks":                    {"2/r1 2/r2 2/r3 2/r4 2/r5", "9", ""},
		"half of the others too":        {"8///a", "5///a 5///b", "; all are on network a"},
		"most of the others too":        {"8///a", "6///a 5///b", ""},
		"an image":                      {"8////a", "1////a 1////b 9", "; all ran a"},
		"the image of all that run":     {"8////a", "1////a 9", ""},
		"an image, and all others boot": {"8////a", "9", ""},
	} {
		got := cmp.Or(describeMassDeath(censusOf(c.dead), censusOf(c.running)), few)
		if got = strings.TrimPrefix(got, Names+" stopped at the same time"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestDeathsBelongTogetherUpToTheGap(t *testing.T) {
	state := racked(t)
	for gap, want := range map[time.Duration]int{deathGap: 8, deathGap + 1: 0} {
		s := observe(state, func(number int, b *fleet.Boot) {
			if number%5 == 0 {
				b.Lost, b.LastSeen = diagnosed, before(time.Minute+time.Duration(number/5)*gap)
			}
		}).Sum(state.Nodes())
		if got := len(s.Conditions[LostTogether]); got != want || len(s.Conditions[Lost]) != 8-want {
			t.Errorf("%s apart: %d of eight died together, want %d", gap, got, want)
		}
	}
}

func TestMassDeathIsComparedWithTheNodesThatHaveOutlivedIt(t *testing.T) {
	state := racked(t)
	for name, c := range map[string]struct {
		others   func(*fleet.Boot)
		critical int
	}{
		"they reboot":           {func(b *fleet.Boot) { b.Lost, b.Restarting = diagnosed, true }, 0},
		"they were off by then": {func(b *fleet.Boot) { b.PoweredOff, b.PoweredOffBy = diagnosed, "mia" }, 2},
	} {
		s := observe(state, func(number int, b *fleet.Boot) {
			if number%20 == 0 {
				b.Lost, b.LastSeen = diagnosed, b.LastSeen.Add(-deathGap)
			} else {
				c.others(b)
			}
		}).Sum(state.Nodes())
		if got := len(s.Conditions[LostTogether]); got != c.critical {
			t.Errorf("%s: %d nodes died together, want %d", name, got, c.critical)
		}
	}
}

func TestMassDeathNamesTheNetworkAndTheImage(t *testing.T) {
	var nodes []fleet.Node
	for i := range byte(20) {
		n := fleet.Node{Name: fmt.Sprint("n", i+1)}
		n.Interfaces = []fleet.Interface{{Name: "default", MAC: fleet.MAC{2, i + 1},
			IP: netip.AddrFrom4([4]byte{10, min(i/8, 1), 0, i + 1})}}
		nodes = append(nodes, n)
	}
	other := fleet.Network{Name: "other", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: fleet.DHCPFull}
	state := statetest.Cluster(t, fleet.Put(other), fleet.Put(nodes...))
	s := observe(state, func(number int, b *fleet.Boot) {
		b.MAC, b.Image = fleet.MAC{2, byte(number)}, debian1
		if number <= 8 || number == 20 {
			b.Lost, b.Image = diagnosed, debian2
		}
		if number == 20 {
			b.LastSeen = before(time.Hour)
		}
	}).Sum(state.Nodes())
	const want = "n1 stopped at the same time; all are on network boot; all ran debian:2"
	if got := s.Conditions[LostTogether]; len(got) != 8 || got[0].Text != want || len(s.Conditions[Lost]) != 1 {
		t.Errorf("got %+v, want eight with %q, and one that died alone", s.Conditions, want)
	}
}

func TestSwitchOfAPort(t *testing.T) {
	for port, want := range map[string]string{"Leaf1:7": "leaf1", "00:00:5E:00:53:01:7": "00:00:5e:00:53:01", "7": ""} {
		if got := switchOf(port); got != want {
			t.Errorf("%s: got %q, want %q", port, got, want)
		}
	}
}
