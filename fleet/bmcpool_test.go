package fleet

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"
)

func withPool(first, last string) Network {
	n := testNetwork()
	n.BMCPool = Range{ip(first), ip(last)}
	return n
}

func withBMCAt(name, address string) Edit {
	return Put(Node{Name: name, Settings: Settings{BMC: BMC{Address: ip(address)}}})
}

func TestNoTwoBMCsGetOneAddress(t *testing.T) {
	s := mustApply(t, start(t), Put(withPool("10.1.0.100", "10.1.0.105")), withBMCAt("static", "10.1.0.101"))
	day := func(n int) time.Time { return noon.Add(time.Duration(n) * 24 * time.Hour) }
	// lease wants the address that a BMC has afterwards; "" if it is refused.
	lease := func(why string, when time.Time, c LeaseBMC, want string) {
		t.Helper()
		c.Network, c.Avoid = "boot", []netip.Addr{ip("10.1.0.102")}
		next, err := s.Apply(Entry{Command: c, At: when}, s.Revision()+1)
		s = reread(t, next)
		network, _ := s.Network("boot")
		l, has := s.BMCLease(c.MAC, network)
		if want == "" && (has || !errors.Is(err, ErrNotFound)) || want != "" && l.Address != ip(want) {
			t.Fatalf("%s: got %+v, %v; want %q", why, l, err, want)
		}
	}
	lease("the first", day(0), LeaseBMC{MAC: mac(50)}, "10.1.0.100")
	lease("past a static BMC and a controller", day(1), LeaseBMC{MAC: mac(51)}, "10.1.0.103")
	lease("asked twice", day(1), LeaseBMC{MAC: mac(51)}, "10.1.0.103")
	lease("the third", day(1), LeaseBMC{MAC: mac(52)}, "10.1.0.104")
	lease("declined", day(3), LeaseBMC{MAC: mac(52), Declined: ip("10.1.0.104")}, "10.1.0.105")
	lease("the pool is full", day(3), LeaseBMC{MAC: mac(53)}, "")

	s = mustApply(t, s, withBMCAt("n7", "10.1.0.100"))
	lease("a node's does not move", day(0), LeaseBMC{MAC: mac(50), Declined: ip("10.1.0.100")}, "10.1.0.100")
	lease("extended", day(6), LeaseBMC{MAC: mac(52)}, "10.1.0.105")
	lease("the first that expired", day(11), LeaseBMC{MAC: mac(53)}, "10.1.0.103")
	lease("the declined one has expired", day(11), LeaseBMC{MAC: mac(54)}, "10.1.0.104")
	lease("its address has gone to another", day(11), LeaseBMC{MAC: mac(51)}, "")

	s = mustApply(t, s, Put(withPool("10.1.0.110", "10.1.0.111")))
	lease("the pool has moved", day(11), LeaseBMC{MAC: mac(52)}, "10.1.0.110")
	s = mustApply(t, s, Put(testNetwork()))
	lease("a node's outlasts the pool", day(99), LeaseBMC{MAC: mac(50)}, "10.1.0.100")
	lease("no other does", day(11), LeaseBMC{MAC: mac(52)}, "")
}

func TestBMCPoolOverlapsNothing(t *testing.T) {
	pool := withPool("10.1.0.100", "10.1.0.110")
	changed := func(change func(*Network)) Command {
		n := pool
		change(&n)
		return Put(n)
	}
	s := mustApply(t, start(t), Put(pool))
	for want, c := range map[string]Command{
		"outside network boot":          Put(withPool("10.1.0.230", "10.1.1.5")),
		"the broadcast address":         Put(withPool("10.1.0.255", "10.1.0.255")),
		"contains the gateway":          Put(withPool("10.1.0.250", "10.1.0.254")),
		"overlaps the discovery pool":   Put(withPool("10.1.0.190", "10.1.0.230")),
		"overlaps the discovery pool 1": Put(withPool("10.1.0.220", "10.1.0.230")),
		"controller head1":              Put(withPool("10.1.0.1", "10.1.0.5")),
		"10.1.0.11: inside the BMC":     Put(withPool("10.1.0.10", "10.1.0.15")),
		"10.1.0.105: inside the BMC":    Put(at("n2", "10.1.0.105")),
		"contains the name server":      changed(func(n *Network) { n.DNS = []netip.Addr{ip("10.1.0.110")} }),
		"the other boot server":         changed(func(n *Network) { n.MigrateFrom = ip("10.1.0.100") }),
		"with DHCP mode proxy":          changed(func(n *Network) { n.DHCP = DHCPProxy }),
	} {
		_, err := s.Apply(Entry{Command: c}, s.Revision()+1)
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %q", err, want)
		}
	}
	if err := s.checkControllerAddress(testController("head2", 100)); !errors.Is(err, ErrInvalid) {
		t.Errorf("a controller in the pool: got %v", err)
	}
}
