package controller

import (
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A closableConn only records that it was closed.
type closableConn struct {
	net.Conn
	closed bool
}

func (c *closableConn) Close() error {
	c.closed = true
	return nil
}

func TestUnknownIPv6AddressesShareOneLimitAndKeepNobodyOut(t *testing.T) {
	node := netip.MustParseAddr("fd77::21")
	isUnknown := func(a netip.Addr) bool { return a != node }
	conns := newAnonymousConns("port", maxAnonymousConns, isUnknown, slog.New(slog.DiscardHandler))
	connect := func(from netip.Addr) (*closableConn, func()) {
		c := &closableConn{}
		_, leave, _ := conns.admit(c, from)
		return c, leave
	}
	elsewhere, _ := connect(netip.MustParseAddr("2001:db8::1"))
	loggedIn, leave := connect(netip.MustParseAddr("fd77::a"))
	leave()
	beside, _ := connect(netip.MustParseAddr("fd77::b"))
	for range 2 * maxUnknownConns {
		connect(netip.MustParseAddr("fd77::bad"))
	}
	if beside.closed {
		t.Error("the connections of one address have closed that of its neighbour")
	}
	var flood []*closableConn
	for a := netip.MustParseAddr("fd77::1:0"); len(flood) < 2*maxAnonymousConns; a = a.Next() {
		c, _ := connect(a)
		flood = append(flood, c)
	}
	if open := slices.DeleteFunc(flood, func(c *closableConn) bool { return c.closed }); len(open) > maxUnknownConns {
		t.Errorf("a sender that changes its address has %d connections, want at most %d", len(open), maxUnknownConns)
	}
	late, _ := connect(netip.MustParseAddr("fd77::c"))
	ofNode, _ := connect(node)
	for who, c := range map[string]*closableConn{
		"a user in another subnet": elsewhere, "a user who is logged in": loggedIn, "a new user": late, "a node": ofNode,
	} {
		if c.closed {
			t.Errorf("the connection of %s was closed", who)
		}
	}
	for range maxAnonymousConnsPerAddress {
		ofNode, _ = connect(node)
	}
	if !ofNode.closed {
		t.Errorf("a node has more than %d connections", maxAnonymousConnsPerAddress)
	}
}

func TestRestoreAtAnAddressOfTheOtherFamily(t *testing.T) {
	t.Parallel()
	d, state, blobs := initialised(t)
	cluster, _ := state.Cluster()
	cluster.Format = 13
	old, err := fleet.State{}.Apply(fleet.Entry{
		Command: &fleet.InitCluster{Cluster: cluster, Networks: slices.Collect(state.Networks())}, At: time.Now(),
	}, 1)
	if err != nil {
		t.Fatal(err)
	}
	state = old
	for _, c := range []struct {
		address       netip.Addr
		format        int
		raises, warns bool
	}{{loopback, 13, false, false}, {netip.IPv6Loopback(), 14, true, true}, {loopback, 14, false, false}} {
		o := RestoreOptions{Dir: filepath.Join(t.TempDir(), "new"), File: backUp(t, d, state, blobs, false), ID: "head1",
			Address: c.address, Ports: fleet.DefaultPorts}
		plan, err := Restore(t.Context(), o)
		if err != nil {
			t.Fatalf("at %s: %v", c.address, err)
		}
		state = reopened(t, dir(o.Dir))
		if got, _ := state.Cluster(); got.Format != c.format || got.Controllers[0].Address != c.address {
			t.Errorf("at %s: format %d and %+v, want format %d", c.address, got.Format, got.Controllers, c.format)
		}
		steps := strings.Join(plan.Steps, "\n")
		if strings.Contains(steps, "format from 13 to 14") != c.raises ||
			strings.Contains(steps, "serve network boot only if") != c.warns {
			t.Errorf("at %s: the steps are\n%s", c.address, steps)
		}
	}
}

func TestStaleIPv6AddressIsNoPartOfALongerOne(t *testing.T) {
	tagged := func(name, value string) fleet.Node {
		return fleet.Node{Name: name, Settings: fleet.Settings{Tags: map[string]string{"server": value}}}
	}
	state, err := fleet.Draft([]fleet.Controller{{ID: "head1", Address: netip.MustParseAddr("fd77::1")}},
		fleet.Put(tagged("n1", "[fd77::1]:/home"), tagged("n2", "fd77::1:5 fd77::11 1:fd77::1")))
	if err != nil {
		t.Fatal(err)
	}
	got := staleSettings(state, "head1", netip.MustParseAddr("fd77::2"))
	if len(got) != 1 || !slices.Equal(got[0].Names, []string{"n1"}) {
		t.Errorf("got %+v, want the tag of n1", got)
	}
}
