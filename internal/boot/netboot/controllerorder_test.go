package netboot

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// A cluster is several controllers on one link, without the link. Its members are in the order in which they are to answer
// nodeMAC. It is used within a bubble of synctest.
type cluster struct {
	t       *testing.T
	begin   time.Time
	members []*Server
	live    []fleet.Controller

	mu   sync.Mutex
	sent []string
}

func newCluster(t *testing.T, n int) *cluster {
	t.Helper()
	c := &cluster{t: t, begin: time.Now(), live: fleet.RendezvousOrder(nodeMAC, controllersAt([4]byte{127, 0, 0, 1}, n))}
	state := stateOf(t, slices.Clone(c.live))
	ctx, cancel := context.WithCancel(t.Context())
	for i, self := range c.live {
		config := testConfig(t, newRecorder())
		config.State, config.Self = func() fleet.State { return state }, self
		config.Self.Ports.Boot = 0
		config.Live = func() []fleet.Controller { return c.live }
		s := open(t, config)
		s.sendReply = func(_ packetInfo, r dhcp.Reply) error {
			named := slices.IndexFunc(c.members, func(o *Server) bool { return o.cfg.Self.Address.String() == r.Packet.ServerIdentifier().String() })
			boots := slices.IndexFunc(c.members, func(o *Server) bool { return o.cfg.Self.Address.String() == r.Packet.ServerIPAddr.String() })
			c.mu.Lock()
			defer c.mu.Unlock()
			c.sent = append(c.sent, fmt.Sprintf("%s: %d sends %s of %d to boot from %d", time.Since(c.begin), i, r.Packet.MessageType(), named, boots))
			return nil
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			s.sendDelayed(ctx)
		}()
		t.Cleanup(func() { <-done })
		c.members = append(c.members, s)
	}
	t.Cleanup(cancel)
	return c
}

// receive delivers a request to those members.
func (c *cluster) receive(p *dhcpv4.DHCPv4, members ...int) {
	for _, m := range members {
		s := c.members[m]
		d := &datagram{packetInfo: packetInfo{listener: s.dhcpListener, source: netip.MustParseAddrPort("0.0.0.0:68")}}
		d.n = copy(d.buf[:], p.ToBytes())
		s.handle(d)
	}
}

// kill takes a member out of those that are known to live.
func (c *cluster) kill(member int) {
	id := c.members[member].cfg.Self.ID
	c.live = slices.DeleteFunc(slices.Clone(c.live), func(o fleet.Controller) bool { return o.ID == id })
}

func (c *cluster) address(member int) netip.Addr { return c.members[member].cfg.Self.Address }

func (c *cluster) want(lines ...string) {
	c.t.Helper()
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	if got, want := strings.Join(c.sent, "\n"), strings.Join(lines, "\n"); got != want {
		c.t.Errorf("sent:\n%s\nwant:\n%s", got, want)
	}
}

// taking makes p take the offer of a server.
func taking(p *dhcpv4.DHCPv4, server netip.Addr) *dhcpv4.DHCPv4 {
	p.UpdateOption(dhcpv4.OptServerIdentifier(server.AsSlice()))
	p.UpdateOption(dhcpv4.OptRequestedIPAddress(net.IPv4(10, 1, 0, 11)))
	return p
}

func discover() *dhcpv4.DHCPv4 { return request(dhcpv4.MessageTypeDiscover, nodeMAC, 0) }

// next is the client's next request in the exchange that p began.
func next(p *dhcpv4.DHCPv4) *dhcpv4.DHCPv4 {
	r := request(dhcpv4.MessageTypeRequest, nodeMAC, p.NumSeconds)
	r.TransactionID = p.TransactionID
	return r
}

func TestControllersAnswerInOrder(t *testing.T) {
	const offer0, offer1 = "0s: 0 sends OFFER of 0 to boot from 0", "200ms: 1 sends OFFER of 1 to boot from 1"
	for name, c := range map[string]struct {
		do   func(*cluster)
		want []string
	}{
		"a client that takes no offer is answered by all": {func(c *cluster) {
			c.receive(discover(), 0, 1, 2)
		}, []string{offer0, offer1, "400ms: 2 sends OFFER of 2 to boot from 2"}},
		"a client that goes on is left alone": {func(c *cluster) {
			d := discover()
			c.receive(d, 0, 1, 2)
			time.Sleep(50 * time.Millisecond)
			c.receive(taking(next(d), c.address(0)), 0, 1, 2)
		}, []string{offer0, "50ms: 0 sends ACK of 0 to boot from 0"}},
		"a client that starts again is answered again": {func(c *cluster) {
			c.receive(discover(), 1, 2)
			time.Sleep(100 * time.Millisecond)
			c.receive(discover(), 1, 2)
		}, []string{"300ms: 1 sends OFFER of 1 to boot from 1", "500ms: 2 sends OFFER of 2 to boot from 2"}},
		"a client that asks again does not put the answer off": {func(c *cluster) {
			d := discover()
			c.receive(d, 1)
			time.Sleep(100 * time.Millisecond)
			d.NumSeconds++
			c.receive(d, 1)
		}, []string{offer1}},
		"the first is dead and nobody knows": {func(c *cluster) {
			d := discover()
			c.receive(d, 1, 2)
			time.Sleep(250 * time.Millisecond)
			c.receive(taking(next(d), c.address(1)), 1, 2)
		}, []string{offer1, "250ms: 1 sends ACK of 1 to boot from 1"}},
		"the first is known to be dead": {func(c *cluster) {
			c.kill(0)
			c.receive(discover(), 1, 2)
		}, []string{"0s: 1 sends OFFER of 1 to boot from 1", "200ms: 2 sends OFFER of 2 to boot from 2"}},
		"nodes do not reach the first": {func(c *cluster) {
			for _, m := range c.members {
				m.cfg.Reach = func(o fleet.Controller, _ fleet.Network) (fleet.Controller, bool) { return o, o.ID != c.live[0].ID }
			}
			c.receive(discover(), 0, 1, 2)
		}, []string{"0s: 1 sends OFFER of 1 to boot from 1", "200ms: 2 sends OFFER of 2 to boot from 2", "400ms: 0 sends OFFER of 0 to boot from 0"}},
		"the first died after its offer, and this is known": {func(c *cluster) {
			d := discover()
			c.receive(d, 0, 1, 2)
			c.kill(0)
			time.Sleep(50 * time.Millisecond)
			c.receive(taking(next(d), c.address(0)), 1, 2)
		}, []string{offer0, "50ms: 1 sends ACK of 0 to boot from 1", "250ms: 2 sends ACK of 0 to boot from 2"}},
		"the first died after its offer, and nobody knows": {func(c *cluster) {
			d := discover()
			c.receive(d, 0, 1, 2)
			time.Sleep(50 * time.Millisecond)
			r := taking(next(d), c.address(0))
			c.receive(r, 1, 2)
			time.Sleep(250 * time.Millisecond)
			c.receive(r, 1, 2)
		}, []string{offer0, "500ms: 1 sends ACK of 0 to boot from 1", "700ms: 2 sends ACK of 0 to boot from 2"}},
		"a copy of a request is not another try": {func(c *cluster) {
			r := taking(next(discover()), c.address(0))
			c.receive(r, 1)
			time.Sleep(10 * time.Millisecond)
			c.receive(r, 1)
		}, nil},
		"the client takes the offer of a server that is not ours": {func(c *cluster) {
			d := discover()
			c.receive(d, 1)
			r := taking(next(d), netip.MustParseAddr("10.1.3.254"))
			c.receive(r, 1)
			time.Sleep(time.Second)
			c.receive(r, 1)
		}, nil},
		"a system confirms its address": {func(c *cluster) {
			r := next(discover())
			r.UpdateOption(dhcpv4.OptRequestedIPAddress(net.IPv4(10, 1, 0, 11)))
			c.receive(r, 0, 1)
		}, []string{"0s: 0 sends ACK of 0 to boot from 0", "200ms: 1 sends ACK of 1 to boot from 1"}},
		"two relay agents pass one request on": {func(c *cluster) {
			d := discover()
			d.GatewayIPAddr = net.IPv4(10, 1, 3, 1)
			c.receive(d, 1)
			d.GatewayIPAddr = net.IPv4(10, 1, 3, 2)
			c.receive(d, 1)
		}, []string{offer1, offer1}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				crew := newCluster(t, 3)
				c.do(crew)
				time.Sleep(5 * time.Second)
				crew.want(c.want...)
			})
		})
	}
}

func TestRequestToOneControllerAloneIsAnsweredAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		s := c.members[2]
		for i, at := range []packetInfo{{listener: s.proxyListener}, {listener: s.dhcpListener, unicast: true}} {
			d := &datagram{packetInfo: at}
			d.source = netip.MustParseAddrPort("10.1.0.11:68")
			r := next(request(dhcpv4.MessageTypeDiscover, nodeMAC, uint16(i)))
			r.ClientIPAddr = net.IPv4(10, 1, 0, 11)
			d.n = copy(d.buf[:], r.ToBytes())
			s.handle(d)
		}
		c.want("0s: 2 sends ACK of 2 to boot from 2", "0s: 2 sends ACK of 2 to boot from 2")
	})
}

func TestReplyDelayIsBounded(t *testing.T) {
	for place, want := range map[int]time.Duration{0: 0, 1: 200 * time.Millisecond, 2: 400 * time.Millisecond, 5: time.Second, 8: time.Second} {
		if got := delayForPosition(place); got != want {
			t.Errorf("place %d: %s, want %s", place, got, want)
		}
	}
}

func TestDelayedRepliesAreBounded(t *testing.T) {
	table, now := newTestTable()
	begin := *now
	delay := func(i int) bool {
		return table.delay(&delayedReply{due: begin.Add(time.Duration(i%7) * time.Second), decision: dhcp.Decision{Client: dhcp.Client{MAC: macOf(i)}}})
	}
	for i := range maxDelayed {
		if !delay(i) {
			t.Fatalf("number %d did not fit", i)
		}
	}
	if delay(maxDelayed) {
		t.Errorf("more than %d are delayed", maxDelayed)
	}
	*now = begin.Add(time.Minute)
	last := time.Time{}
	for range maxDelayed {
		r, _ := table.nextDelayed()
		if r == nil || r.due.Before(last) {
			t.Fatalf("got %+v after %s", r, last)
		}
		last = r.due
	}
	if r, next := table.nextDelayed(); r != nil || !next.IsZero() {
		t.Errorf("got %v and %s from an empty queue", r, next)
	}
	for i := range maxDelayedPerMachine + 1 {
		r := &delayedReply{key: requestKey{relay: netip.AddrFrom4([4]byte{byte(i)})},
			decision: dhcp.Decision{Client: dhcp.Client{MAC: nodeMAC}}}
		if got := table.delay(r); got != (i < maxDelayedPerMachine) {
			t.Errorf("reply %d to one machine: delayed %t", i, got)
		}
	}
}

func TestControllersAnswerAlike(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		var mu sync.Mutex
		var answers []string
		for i, s := range c.members {
			self := s.cfg.Self.Address
			s.sendReply = func(_ packetInfo, r dhcp.Reply) error {
				r.Packet.ServerIPAddr, r.Packet.ServerHostName = nil, ""
				r.Packet.Options.Del(dhcpv4.OptionServerIdentifier)
				r.Packet.Options.Del(dhcpv4.OptionTFTPServerName)
				mu.Lock()
				defer mu.Unlock()
				answers = append(answers, strings.ReplaceAll(r.Packet.Summary(), self.String(), "SERVER"))
				return nil
			}
			d := discover()
			d.TransactionID = dhcpv4.TransactionID{1}
			c.receive(d, i)
		}
		time.Sleep(time.Second)
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		if len(answers) != 3 || answers[0] != answers[1] || answers[1] != answers[2] {
			t.Errorf("got %q", answers)
		}
	})
}

func TestClaimsAreDue(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		place int
		asked []time.Duration
		due   []bool
	}{
		"the first at once":                        {0, []time.Duration{0}, []bool{true}},
		"the first once a second":                  {0, []time.Duration{0, 900 * ms, 1000 * ms, 1100 * ms}, []bool{true, false, true, false}},
		"the second when the machine asks again":   {1, []time.Duration{0, 100 * ms, 500 * ms}, []bool{false, false, true}},
		"the third later":                          {2, []time.Duration{0, 999 * ms, 1000 * ms}, []bool{false, false, true}},
		"the second, after the machine was silent": {1, []time.Duration{0, 500 * ms, 31 * time.Second}, []bool{false, true, false}},
	} {
		t.Run(name, func(t *testing.T) {
			table, now := newTestTable()
			begin := *now
			for i, at := range c.asked {
				*now = begin.Add(at)
				if got := table.claimDue(unknownMAC, c.place); got != c.due[i] {
					t.Errorf("asked after %s: due %t, want %t", at, got, c.due[i])
				}
			}
		})
	}
}

// discoverable returns the state with a node that waits for a machine on network boot, for a minute from at.
func discoverable(t *testing.T, s fleet.State, at time.Time) fleet.State {
	t.Helper()
	for _, c := range []fleet.Command{
		fleet.Put(fleet.Node{Name: "new1", Settings: fleet.Settings{Interfaces: []fleet.Interface{{Name: "default", IP: netip.MustParseAddr("10.1.0.77")}}}}),
		fleet.SetDiscoverable{Names: []string{"new1"}, Until: at.Add(time.Minute)},
	} {
		var err error
		if s, err = s.Apply(fleet.Entry{Command: c, At: at}, s.Revision()+1); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func TestUnknownMachineClaimsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		state := discoverable(t, c.members[0].cfg.State(), time.Now())
		var claimed []string
		for i, s := range c.members {
			s.cfg.State = func() fleet.State { return state }
			s.cfg.Claim = func(m fleet.MAC, network string) {
				claimed = append(claimed, strings.Join([]string{m.String(), network, s.cfg.Self.ID}, " "))
				next, err := state.Apply(fleet.Entry{Command: fleet.ClaimNode{MAC: m, Network: network}, At: time.Now()}, state.Revision()+1)
				if err != nil {
					t.Errorf("member %d: %v", i, err)
				}
				state = next
			}
		}
		ask := func() {
			d := request(dhcpv4.MessageTypeDiscover, unknownMAC, 0)
			d.GatewayIPAddr = netip.MustParseAddr("10.1.3.254").AsSlice()
			c.receive(d, 0, 1, 2)
		}
		ask()
		if len(claimed) != 1 {
			t.Errorf("claimed %q at once, want one claim", claimed)
		}
		time.Sleep(time.Second)
		ask()
		time.Sleep(time.Second)
		if len(claimed) != 1 || !strings.HasPrefix(claimed[0], unknownMAC.String()+" boot c") {
			t.Errorf("claimed %q, want one claim on network boot", claimed)
		}
		synctest.Wait()
		first := fleet.RendezvousOrder(unknownMAC, c.live)[0].ID
		if len(claimed) == 1 && !strings.HasSuffix(claimed[0], first) {
			t.Errorf("claimed %q, want it by %s", claimed, first)
		}
		if len(c.sent) == 0 || !strings.Contains(c.sent[0], "OFFER") {
			t.Errorf("sent %q, want an offer to the machine that is now a node", c.sent)
		}
	})
}

func TestNextControllerClaimsForADeadOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		state := discoverable(t, c.members[0].cfg.State(), time.Now())
		second := fleet.RendezvousOrder(unknownMAC, c.live)[1].ID
		for i, s := range c.members {
			claims := 0
			s.cfg.State = func() fleet.State { return state }
			s.cfg.Claim = func(fleet.MAC, string) { claims++ }
			if s.cfg.Self.ID != second {
				continue
			}
			for _, want := range []int{0, 1} {
				d := request(dhcpv4.MessageTypeDiscover, unknownMAC, 0)
				d.GatewayIPAddr = netip.MustParseAddr("10.1.3.254").AsSlice()
				c.receive(d, i)
				if claims != want {
					t.Errorf("%d claims, want %d", claims, want)
				}
				time.Sleep(time.Second)
			}
		}
	})
}

func TestOnlyMachinesThatBootClaim(t *testing.T) {
	c := testConfig(t, newRecorder())
	state := discoverable(t, c.State(), time.Now())
	c.State = func() fleet.State { return state }
	c.Claim = func(m fleet.MAC, _ string) { t.Errorf("%s claimed a node", m) }
	s := open(t, c)
	d := &datagram{packetInfo: packetInfo{listener: s.dhcpListener, source: netip.MustParseAddrPort("10.1.3.254:67")}}
	p := relayed(dhcpv4.MessageTypeDiscover, unknownMAC, 0)
	p.GatewayIPAddr = netip.MustParseAddr("10.1.3.254").AsSlice()
	p.Options.Del(dhcpv4.OptionClassIdentifier)
	d.n = copy(d.buf[:], p.ToBytes())
	s.handle(d)
	if got := s.Counters().Unknown; got != 1 {
		t.Errorf("%d unknown machines, want 1", got)
	}
}

func TestLaggingControllerDoesNotNameTheNextBoot(t *testing.T) {
	c := testConfig(t, newRecorder())
	c.Ahead = func(fleet.Revision) []fleet.Controller { return []fleet.Controller{{ID: "other"}} }
	_, err := open(t, c).NextBoot(unknownMAC, netip.MustParseAddr("10.1.3.50"), "")
	if !errors.Is(err, fleet.ErrUnavailable) {
		t.Errorf("got %v, want %v, after which an agent asks another controller", err, fleet.ErrUnavailable)
	}
}

func TestScriptOfAMachineThatIsBeingDiscovered(t *testing.T) {
	c := testConfig(t, newRecorder())
	now := time.Now()
	state := discoverable(t, c.State(), now)
	c.State = func() fleet.State { return state }
	var claimed []string
	c.Claim = func(m fleet.MAC, network string) { claimed = append(claimed, m.String()+" "+network) }
	s := open(t, c)
	address := netip.MustParseAddr("10.1.3.50")
	script, _ := s.script(t.Context(), unknownMAC, address, "")
	if !strings.Contains(string(script), "is the MAC address of no node") {
		t.Errorf("without a DHCP request of that machine:\n%s", script)
	}
	s.machines.admit(unknownMAC, requestKey{}, false)
	s.machines.addressRequested(dhcp.Client{MAC: unknownMAC}, address)
	for range 2 {
		script, image := s.script(t.Context(), unknownMAC, address, "")
		if !strings.Contains(string(script), "a node is being chosen for it") || image != "" {
			t.Errorf("got image %q and\n%s", image, script)
		}
	}
	script, _ = s.script(t.Context(), unknownMAC, netip.MustParseAddr("10.2.0.50"), "")
	if !strings.Contains(string(script), "is the MAC address of no node") {
		t.Errorf("on a network where no node waits:\n%s", script)
	}
	if len(claimed) != 1 || claimed[0] != unknownMAC.String()+" boot" {
		t.Errorf("claimed %q", claimed)
	}
	n, _ := state.Node("new1")
	settings.Observe(t, n, "discover", now.Add(time.Minute).UTC().Format(time.RFC3339))
}

// TestMachinesGetControllerAddressesOnTheirNetwork has three controllers, of which nodes on network lab reach two, at addresses
// there.
func TestMachinesGetControllerAddressesOnTheirNetwork(t *testing.T) {
	all := controllersAt([4]byte{127, 0, 0, 1}, 3)
	state := stateOf(t, all)
	c := testConfig(t, newRecorder())
	c.State, c.Live = func() fleet.State { return state }, func() []fleet.Controller { return all }
	there := fleet.Addresses{"lab": netip.MustParseAddr("10.2.0.1")}
	c.Reach = func(c fleet.Controller, n fleet.Network) (fleet.Controller, bool) {
		switch {
		case n.Name != "lab":
			return c, true
		case c.ID == "c3":
			return c, false
		case c.ID == "c2":
			return fleet.Addresses{"lab": netip.MustParseAddr("10.2.0.2")}.Reach(c, n)
		}
		return there.Reach(c, n)
	}
	s := open(t, c)
	asked := addressRequest{address: netip.MustParseAddr("10.2.0.13"), at: time.Now()}
	s.machines.byMAC[labMAC] = &machine{requested4: asked}
	var got dhcp.Reply
	s.sendReply = func(_ packetInfo, r dhcp.Reply) error { got = r; return nil }
	ask := func(p *dhcpv4.DHCPv4) {
		t.Helper()
		got = dhcp.Reply{}
		d := &datagram{packetInfo: packetInfo{listener: s.proxyListener, source: netip.MustParseAddrPort("10.2.0.13:68")}}
		d.n = copy(d.buf[:], p.ToBytes())
		s.handle(d)
		if got.Packet == nil {
			t.Fatal("no reply")
		}
	}
	ask(request(dhcpv4.MessageTypeRequest, labMAC, 0))
	if p := got.Packet; got.From.String() != "10.2.0.1" || p.ServerIPAddr.String() != "10.2.0.1" || p.ServerIdentifier().String() != "10.2.0.1" || p.TFTPServerName() != "10.2.0.1" {
		t.Errorf("from %s: %s", got.From, p.Summary())
	}
	http := request(dhcpv4.MessageTypeRequest, labMAC, 1)
	http.Options[dhcpv4.OptionClassIdentifier.Code()] = []byte("HTTPClient:Arch:00016:UNDI:003001")
	ask(http)
	if url := got.Packet.BootFileNameOption(); !strings.HasPrefix(url, "http://10.2.0.1:") {
		t.Errorf("UEFI is told %s", url)
	}
	for name, c := range map[string]struct {
		mac  fleet.MAC
		from string
		want []string
	}{
		"a node":                     {labMAC, "127.0.0.1", []string{"10.2.0.1", "10.2.0.2"}},
		"a machine of nobody, there": {unknownMAC, "10.2.0.50", []string{"10.2.0.1", "10.2.0.2"}},
		"a node of another network":  {nodeMAC, "10.1.0.11", []string{"127.0.0.1", "127.0.0.2", "127.0.0.3"}},
	} {
		servers := s.serversFor(c.mac, netip.MustParseAddr(c.from), state)
		for what, list := range map[string][]fleet.Controller{"files": servers.files, "scripts": servers.scripts, "the agent": servers.agent} {
			var addresses []string
			for _, c := range list {
				addresses = append(addresses, c.Address.String())
			}
			slices.Sort(addresses)
			if !slices.Equal(addresses, c.want) {
				t.Errorf("%s: %s: got %q, want %q", name, what, addresses, c.want)
			}
		}
	}
}

// TestAnUnansweredMachineIsOnTheWrongLink has a controller with an interface in each of the networks boot and lab, and a node of
// lab whose requests come in by the former, or by both, since both are plugged into one switch.
func TestAnUnansweredMachineIsOnTheWrongLink(t *testing.T) {
	const boot, lab = 7, 8 // the interfaces
	for name, c := range map[string]struct {
		heard              []int
		answered, declined uint64
	}{
		"one link":  {[]int{boot, lab}, 1, 0},
		"two links": {[]int{boot}, 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := open(t, testConfig(t, newRecorder()))
				s.sendReply = func(packetInfo, dhcp.Reply) error { return nil }
				s.interfaces.allAddresses = map[int][]netip.Prefix{}
				for i, address := range map[int]string{boot: "10.1.0.1/22", lab: "10.2.0.1/24"} {
					l := netInterface{prefixes: []netip.Prefix{netip.MustParsePrefix(address)}, expires: time.Now().Add(time.Hour)}
					s.interfaces.byIndex[i], s.interfaces.allAddresses[i], s.interfaces.allExpire = l, l.prefixes, l.expires
				}
				p := request(dhcpv4.MessageTypeDiscover, labMAC, 0)
				for s.Counters().Answers == 0 && p.NumSeconds < 2 {
					for _, by := range c.heard {
						d := &datagram{packetInfo: packetInfo{listener: s.dhcpListener, source: netip.MustParseAddrPort("0.0.0.0:68"), ifIndex: by}}
						d.n = copy(d.buf[:], p.ToBytes())
						s.handle(d)
					}
					time.Sleep(time.Second)
					p.NumSeconds++
				}
				if got := s.Counters(); got.Answers != c.answered || got.Declined != c.declined {
					t.Errorf("%d answers, %d requests declined; want %d and %d", got.Answers, got.Declined, c.answered, c.declined)
				}
			})
		})
	}
}
