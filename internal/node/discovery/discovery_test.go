package discovery

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/observe"
)

func TestClaimsAreMadeOneByOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		made := map[fleet.MAC]int{}
		under := 0
		c := New(func(_ context.Context, e fleet.Entry) (fleet.Revision, error) {
			if under++; under > 1 {
				t.Error("two claims at once")
			}
			time.Sleep(time.Second)
			under--
			claim := e.Command.(*fleet.ClaimNode)
			if made[claim.MAC]++; e.ID == "" || e.Author == "" || claim.Network != "boot" {
				t.Errorf("claim: got %+v with %+v", e, claim)
			}
			return 0, fmt.Errorf("MAC %s %w", claim.MAC, fleet.ErrExists)
		}, func() fleet.State { return fleet.State{} }, observe.New(nil, time.Now), "head1",
			slog.New(slog.DiscardHandler))
		go func() { _ = c.Run(ctx) }()
		for range 3 { // machines ask again until they are answered
			for i := range 2 * maxClaims {
				c.Claim(fleet.MAC{2, 0, 0, 0, byte(i >> 8), byte(i)}, "boot")
			}
			synctest.Wait()
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		if len(made) < maxClaims || len(made) > maxClaims+2 {
			t.Errorf("%d machines were claimed for, want the %d that there is room for", len(made), maxClaims)
		}
		for mac, n := range made {
			if n != 1 {
				t.Errorf("%d claims for %s, want 1", n, mac)
			}
		}
		c.Claim(fleet.MAC{2, 0, 0, 0, 0, 1}, "boot") // it asks to boot again an hour later
		time.Sleep(time.Minute)
		synctest.Wait()
		if made[fleet.MAC{2, 0, 0, 0, 0, 1}] != 2 {
			t.Error("a machine cannot claim again")
		}
	})
}

// A portScene is a Claimer on a state in which n1 has the port sw1:7, and n2 waits for any machine.
type portScene struct {
	*Claimer
	t       *testing.T
	current fleet.State
	writes  int
}

var boardAtPort = fleet.UnknownMachine{
	MAC: fleet.MAC{2, 9}, Networks: []string{"boot"}, Firmware: "BIOS", SwitchPort: "sw1:7",
}

func newPortScene(t *testing.T) *portScene {
	t.Helper()
	x, key, addr := &portScene{t: t}, make(fleet.Secret, 32), netip.MustParseAddr
	journal := observe.New(func(m fleet.MAC) (string, bool) {
		n, ok := x.current.NodeByMAC(m)
		return n.Name, ok
	}, time.Now)
	state := func() fleet.State { return x.current }
	x.Claimer = New(x.write, state, journal, "c1", slog.New(slog.DiscardHandler))
	x.answers = func(context.Context, netip.AddrPort) bool { return false }
	node := func(name, port string, i fleet.Interface) fleet.Node {
		i.Name = "default"
		return fleet.Node{Name: name, Settings: fleet.Settings{SwitchPort: port, Interfaces: []fleet.Interface{i}}}
	}
	x.must(fleet.InitCluster{
		Cluster: fleet.Cluster{
			Name: "test", ID: "id", CA: key, CAKey: key, MeshKey: key, IDKey: key,
			Controllers: []fleet.Controller{{ID: "c1", Address: addr("10.1.0.1"), Ports: fleet.DefaultPorts}},
		},
		Networks: []fleet.Network{{
			Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/24"), DHCP: fleet.DHCPFull,
			BMCPool: fleet.Range{First: addr("10.1.0.200"), Last: addr("10.1.0.200")},
		}},
	})
	x.setMode(fleet.SwitchPortsAuto)
	x.must(fleet.Put(
		node("n1", "sw1:7", fleet.Interface{MAC: fleet.MAC{2, 1}, IP: addr("10.1.0.11")}),
		node("n2", "", fleet.Interface{IP: addr("10.1.0.12")})))
	x.must(fleet.SetDiscoverable{Names: []string{"n2"}, Until: time.Now().Add(time.Hour)})
	journal.RecordUnknown(boardAtPort)
	return x
}

func (x *portScene) write(_ context.Context, e fleet.Entry) (rev fleet.Revision, err error) {
	x.writes++
	x.current, err = x.current.Apply(e, x.current.Revision()+1)
	return x.current.Revision(), err
}

func (x *portScene) must(c fleet.Command) {
	x.t.Helper()
	if err := x.commit(x.t.Context(), c, ""); err != nil {
		x.t.Fatal(err)
	}
}

func (x *portScene) setMode(mode fleet.SwitchPortMode) {
	x.must(fleet.Put(fleet.ClusterSettings{Services: fleet.Services{SwitchPorts: mode}}))
}

func TestOnlyANodeWithoutItsMachineIsTakenByPort(t *testing.T) {
	// meanwhile changes the state between the checks and the write.
	meanwhile := func(x *portScene, change func()) {
		x.answers = func(context.Context, netip.AddrPort) bool { change(); return false }
	}
	for name, c := range map[string]struct {
		given func(*portScene)
		want  string
	}{
		"its machine is gone": {func(*portScene) {}, "n1"},
		"its machine boots":   {func(x *portScene) { x.journal.RecordPhase(fleet.MAC{2, 1}, fleet.PhaseDHCP, "") }, ""},
		"its address answers": {func(x *portScene) {
			x.answers = func(_ context.Context, at netip.AddrPort) bool { return at.String() == "10.1.0.11:7602" }
		}, ""},
		"another has just taken it": {func(x *portScene) {
			first := boardAtPort
			first.MAC[5]++
			x.claimNodeAtPort(x.t.Context(), first)
			x.journal.RecordUnknown(first)
		}, ""},
		"auto is switched off meanwhile": {func(x *portScene) {
			meanwhile(x, func() { x.setMode(fleet.SwitchPortsConfirm) })
		}, ""},
		"the node is deleted meanwhile": {func(x *portScene) {
			meanwhile(x, func() { x.must(fleet.Delete(fleet.ObjectNode, "n1")) })
		}, ""},
	} {
		x := newPortScene(t)
		c.given(x)
		x.claimNodeAtPort(t.Context(), boardAtPort)
		if n, _ := x.current.NodeByMAC(boardAtPort.MAC); n.Name != c.want {
			t.Errorf("%s: the machine is node %q, want %q", name, n.Name, c.want)
		}
	}
}

func TestMachineAtThePortOfOneNodeIsNotDiscoveredAsAnother(t *testing.T) {
	for mode, want := range map[fleet.SwitchPortMode]string{fleet.SwitchPortsConfirm: "", fleet.SwitchPortsOff: "n2"} {
		x := newPortScene(t)
		x.setMode(mode)
		x.claimNode(t.Context(), boardAtPort.MAC, "boot")
		if n, _ := x.current.NodeByMAC(boardAtPort.MAC); n.Name != want {
			t.Errorf("%s: the machine is node %q, want %q", mode, n.Name, want)
		}
	}
}

func TestDiscoveryGivesNoNodeToAMachineAtAnotherPort(t *testing.T) {
	for name, c := range map[string]struct {
		ofMachine, ofNode string
		want              string
	}{
		"the ports differ":      {"sw2:1", "sw1:8", ""},
		"the node has no port":  {"sw2:1", "", "n3"},
		"the switch names none": {"", "sw1:8", "n3"},
	} {
		x := newPortScene(t)
		n3 := fleet.Node{Name: "n3", Settings: fleet.Settings{SwitchPort: c.ofNode}}
		n3.Interfaces = []fleet.Interface{{Name: "default", IP: netip.MustParseAddr("10.1.0.13")}}
		x.must(fleet.Put(n3))
		x.must(fleet.SetDiscoverable{Names: []string{"n3"}, Until: time.Now().Add(time.Hour)})
		x.propose = func(ctx context.Context, e fleet.Entry) (fleet.Revision, error) {
			x.propose = x.write
			x.must(&fleet.ClaimNode{MAC: fleet.MAC{2, 2}, Network: "boot"}) // another controller assigns n2 first
			return x.write(ctx, e)
		}
		m := boardAtPort
		m.MAC, m.SwitchPort = fleet.MAC{2, 3}, c.ofMachine
		x.journal.RecordUnknown(m)
		x.claimNode(t.Context(), m.MAC, "boot")
		if n, _ := x.current.NodeByMAC(m.MAC); n.Name != c.want {
			t.Errorf("%s: the machine is node %q, want %q", name, n.Name, c.want)
		}
	}
}

func TestAddressInUseIsAWarningOfTheNode(t *testing.T) {
	x := newPortScene(t)
	x.answers = func(context.Context, netip.AddrPort) bool { return true }
	x.claimNodeAtPort(t.Context(), boardAtPort)
	if got := fmt.Sprint(x.journal.Warnings()["n1"]); !strings.Contains(got, "still answers at 10.1.0.11") {
		t.Errorf("got the warnings %s, want one about the address", got)
	}
	if !x.journal.Runs("n1") {
		t.Error("n1 does not count as running, so the confirmation is suggested without a doubt")
	}
}

func TestProbesOfARackWaitTogetherAndDelayNoBMC(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rack = 40
		x := newPortScene(t)
		var probes atomic.Int32
		x.answers = func(ctx context.Context, _ netip.AddrPort) bool {
			probes.Add(1)
			<-ctx.Done()
			return true
		}
		go func() { _ = x.Run(t.Context()) }()
		for i := range byte(rack) {
			m := boardAtPort
			m.MAC[5] = i
			x.ClaimPort(m)
		}
		synctest.Wait()
		x.LeaseBMC(fleet.LeaseBMC{MAC: fleet.MAC{2, 7}, Network: "boot"})
		synctest.Wait()
		if leases := slices.Collect(x.current.BMCLeases()); probes.Load() != rack || len(leases) != 1 {
			t.Errorf("got %d probes and the leases %v, want %d and one", probes.Load(), leases, rack)
		}
	})
}

func TestBMCsWriteToTheLogOnlyForALease(t *testing.T) {
	x := newPortScene(t)
	x.writes = 0
	for _, mac := range []fleet.MAC{{2, 7}, {2, 7}, {2, 8}} { // the pool has one address
		x.claimAddress(t.Context(), fleet.LeaseBMC{MAC: mac, Network: "boot"})
	}
	if leases := slices.Collect(x.current.BMCLeases()); x.writes != 1 || len(leases) != 1 {
		t.Errorf("got %d writes and the leases %v, want one of each", x.writes, leases)
	}
}

func TestMachineAnswersWithOrWithoutItsAgent(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	at := netip.MustParseAddrPort(l.Addr().String())
	if !machineAnswers(t.Context(), at) {
		t.Error("a machine that accepts does not answer")
	}
	// The port of a connection's own end is taken, and nothing listens there.
	conn, err := net.Dial("tcp", at.String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	if !machineAnswers(t.Context(), netip.MustParseAddrPort(conn.LocalAddr().String())) {
		t.Error("a machine that refuses does not answer")
	}
}
