package netboot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
	"github.com/samara-hpc/samara/internal/boot/switchport"
)

// Bounds of the DHCP service. An answer takes about 20 µs, so a full queue is empty long before a client retries.
const (
	dhcpWorkers   = 4
	queueSize     = 2048
	maxDatagram   = 2048 // bytes; a request fits one Ethernet frame
	maxReadErrors = 100  // in a row
)

// packetInfo is where a request came from and how.
type packetInfo struct {
	listener *listener
	source   netip.AddrPort
	ifIndex  int  // of the interface that received it
	unicast  bool // to an address of this machine
	dst      netip.Addr
}

// A datagram is a request as it was received.
type datagram struct {
	packetInfo
	buf     [maxDatagram]byte
	control [64]byte // room for one message with the interface and the destination
	n       int
}

// runDHCP answers on the ports of DHCP and DHCPv6 until ctx ends, or until one of them fails.
func (s *Server) runDHCP(ctx context.Context) error {
	pool := &sync.Pool{New: func() any { return new(datagram) }}
	var workers sync.WaitGroup
	for range dhcpWorkers {
		workers.Go(func() {
			for d := range s.queue {
				s.handle(d)
				pool.Put(d)
			}
		})
	}
	readers, running := errgroup.WithContext(ctx)
	read := func(listeners ...*listener) {
		for _, l := range listeners {
			readers.Go(func() error {
				defer context.AfterFunc(running, func() { _ = l.conn.Close() })()
				return s.receive(running, l, pool)
			})
		}
	}
	read(s.dhcpListener, s.proxyListener)
	readers.Go(func() error {
		select {
		case <-s.ipv6.opened:
			read(s.ipv6.listeners...)
			s.joinGroups(running, s.ipv6.listeners[0])
		case <-running.Done():
		}
		return nil
	})
	workers.Go(func() { s.sendDelayed(running) })
	err := readers.Wait()
	close(s.queue)
	workers.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// receive queues requests. It drops them while the queue is full: clients retry.
func (s *Server) receive(ctx context.Context, l *listener, pool *sync.Pool) error {
	for failed := 0; ; {
		d := pool.Get().(*datagram)
		if err := l.read(d); err != nil {
			failed++
			if ctx.Err() != nil || errors.Is(err, net.ErrClosed) || failed > maxReadErrors {
				return fmt.Errorf("receive: %w", err)
			}
			s.cfg.Logger.Warn("cannot receive DHCP request", "err", err)
			continue
		}
		failed = 0
		s.counters.requests.Add(1)
		select {
		case s.queue <- d:
		default:
			s.counters.dropped.Add(1)
			pool.Put(d)
		}
	}
}

// parse returns the request in a datagram.
func (d *datagram) parse() (dhcp.Request, error) {
	if d.listener.ipv6 {
		return dhcp.Parse6(d.buf[:d.n], d.source.Addr())
	}
	return dhcp.Parse4(d.buf[:d.n])
}

// servesInterface reports whether this controller answers what it receives on an interface.
func (s *Server) servesInterface(ifc netInterface) bool {
	return len(s.cfg.Interfaces) == 0 || slices.Contains(s.cfg.Interfaces, ifc.name)
}

// handle answers one request. A panic ends this request only.
func (s *Server) handle(d *datagram) {
	defer s.recoverPanic()
	req, err := d.parse()
	if err != nil {
		s.counters.malformed.Add(1)
		s.cfg.Logger.Debug("malformed DHCP request", "from", d.source, "err", err)
		return
	}
	state := s.cfg.State()
	if req.IsProbe || !s.servesInterface(s.interfaces.get(d.ifIndex)) {
		return
	}
	req, identified := s.identify(req, state, d.ifIndex)
	if !identified {
		return
	}
	if d.source.Port() == dhcp.ProxyPort && !s.isFirmwareAt(req.Client, d.source.Addr()) {
		s.counters.malformed.Add(1)
		return
	}
	mac, key := req.Client.MAC, keyOf(req, d.listener.proxy)
	superseded, pending := s.machines.cancelDelayed(mac, key)
	s.counters.superseded.Add(uint64(superseded))
	_, isNode := state.NodeByMAC(mac)
	switch admission := s.admit(mac, key, isNode); {
	case admission == rateLimited:
		s.counters.limited.Add(1)
	case admission == duplicate, pending:
		s.counters.duplicates.Add(1)
	default:
		s.answer(d.packetInfo, req, state, isNode)
	}
}

// isFirmwareAt reports whether a request from port 4011 at an address can be that of a client. Any user can send from
// that port in the name of any machine. With IPv6 the address proves nothing: a user can send from any (IP_FREEBIND),
// and EDK II sends from that of its IP stack, not from the one that it boots with.
func (s *Server) isFirmwareAt(c dhcp.Client, a netip.Addr) bool {
	if c.IPv6 {
		return s.machines.firmwareWith(c.DUID, a) == c.MAC
	}
	return s.machines.requestedAddress(c.MAC, a)
}

// unknownRate is how many messages of IPv6 all machines that are no nodes may send in a second together. A machine
// that waits to be discovered sends one every few seconds.
const unknownRate = 2000

// admit applies the rate limits: see machineTable.admit.
func (s *Server) admit(mac fleet.MAC, key requestKey, isNode bool) admission {
	if key.ipv6 && !isNode && !s.unknownLimit.Allow() {
		return rateLimited
	}
	return s.machines.admit(mac, key, isNode)
}

// answer replies to an admitted request, or records why it gets no reply.
func (s *Server) answer(info packetInfo, req dhcp.Request, state fleet.State, isNode bool) {
	client, key, ifc := req.Client, keyOf(req, info.listener.proxy), s.interfaces.get(info.ifIndex)
	ctx := dhcp.Context{
		State:         state,
		BootPort:      s.cfg.Self.Ports.Boot,
		Loaders:       s.loaders.byPlatform,
		Proxy:         info.listener.proxy,
		Source:        info.source,
		LinkAddresses: ifc.prefixes,
		Now:           time.Now(),
		Reach:         s.cfg.Reach,
		Shim:          s.shimFor,
		Interfaces:    s.interfaces.all,
	}
	network := networkOf(state, client.MAC, info.source.Addr())
	if !isNode {
		network, _ = dhcp.BMCNetwork(req, ctx)
	}
	self, _ := s.cfg.Reach(s.cfg.Self, network)
	ctx.Server, ctx.OtherControllers = self.Address, s.addressesOn(network, state)
	reply, decision := dhcp.Answer(req, ctx)
	// An iPXE that has made up its own address asks DHCPv6 only for information.
	informs := req.Type == dhcpv4.MessageTypeInform && client.IPv6 && client.Boots()
	if (req.Type == dhcpv4.MessageTypeRequest || informs) && !info.listener.proxy {
		s.machines.addressRequested(client, cmp.Or(decision.Leased, req.Wanted))
	}
	if l := decision.Lease; l != nil && s.cfg.LeaseBMC != nil {
		l.Avoid = ctx.OtherControllers
		s.cfg.LeaseBMC(*l)
	}
	if !reply.IsEmpty() {
		s.replyInOrder(info, s.reachable(s.live(), network), key, reply, decision)
		return
	}
	if decision.OtherNetwork != "" && !decision.Relay.IsValid() && s.machines.retriedFor(client.MAC, key) < minRetry {
		return // another interface on the same link may have received the request, too: then the client does not retry
	}
	s.record(decision, ifc.name)
	if decision.MigrateFrom.IsValid() {
		s.watchOtherServer(decision, key, state.Revision())
	}
	if decision.Verdict == dhcp.Unknown && client.Boots() && client.HasMAC() && !s.claimPort(state, decision) {
		s.claim(state, client.MAC, decision.Networks)
	}
}

func (s *Server) recoverPanic() {
	if p := recover(); p != nil {
		s.counters.malformed.Add(1)
		s.cfg.Logger.Error("panic while handling a DHCP request", "err", p, "stack", string(debug.Stack()))
	}
}

// replyInOrder sends a reply at once, or delays it in case none of the live controllers before this one answers.
func (s *Server) replyInOrder(info packetInfo, live []fleet.Controller, key requestKey, r dhcp.Reply, d dhcp.Decision) {
	switch delay, ok := s.replyDelay(d, live, key, info); {
	case !ok:
		s.cfg.Logger.Debug("DHCP request is left to another controller", "node", d.Node, "mac", d.Client.MAC, "controller", d.SelectedServer)
	case delay == 0:
		s.sendAndRecord(info, key, r, d)
	default:
		if !s.machines.delay(&delayedReply{due: time.Now().Add(delay), key: key, info: info, reply: r, decision: d}) {
			s.counters.dropped.Add(1)
		}
	}
}

// Delays of the controllers that are not first for a machine. Clients retry after 250 ms (iPXE's DHCPREQUEST) to 4 s (PXE 2.1,
// 2.2.4), so that a failover is mostly in time for the first try.
const (
	replyDelayStep = 200 * time.Millisecond
	maxReplyDelay  = time.Second
)

// delayForPosition returns the delay of the controller with that position in a machine's order.
func delayForPosition(position int) time.Duration {
	return min(time.Duration(position)*replyDelayStep, maxReplyDelay)
}

// replyDelay returns how long this controller waits for one of live, the controllers that the client reaches, to answer
// first. ok is false if the request is for another controller only.
//
// A request that only this controller received, or that takes its offer, is answered at once. One that takes the offer of
// another live controller is left to that one, unless the client retries: then this one answers in the other's name, since
// clients accept no one else's acknowledgement.
func (s *Server) replyDelay(d dhcp.Decision, live []fleet.Controller, key requestKey, info packetInfo) (delay time.Duration, ok bool) {
	taken := slices.IndexFunc(live, func(c fleet.Controller) bool { return c.Address == d.SelectedServer })
	switch {
	case info.listener.proxy, taken >= 0 && s.isSelf(live[taken]), info.unicast && !d.Relay.IsValid():
		return 0, true
	case d.SelectedServer.IsValid():
		if retried := s.machines.retriedFor(d.Client.MAC, key) >= minRetry; taken >= 0 && !retried {
			return 0, false
		}
	}
	return delayForPosition(s.position(d.Client.MAC, live)), true
}

// sendDelayed sends delayed replies when they are due, until ctx ends.
func (s *Server) sendDelayed(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.machines.wake:
		case <-timer.C:
		}
		r, next := s.machines.nextDelayed()
		for ; r != nil; r, next = s.machines.nextDelayed() {
			s.counters.delayed.Add(1)
			func() {
				defer s.recoverPanic()
				s.sendAndRecord(r.info, r.key, r.reply, r.decision)
			}()
		}
		timer.Stop()
		if !next.IsZero() {
			timer.Reset(time.Until(next))
		}
	}
}

// sendAndRecord sends a reply and records it.
func (s *Server) sendAndRecord(info packetInfo, key requestKey, r dhcp.Reply, d dhcp.Decision) {
	ifc := s.interfaces.get(info.ifIndex)
	s.record(d, ifc.name)
	if d.Reason == "" { // before the client can reach the next phase
		ifIndex := info.ifIndex
		if d.Relay.IsValid() { // its multicasts do not come here
			ifIndex = 0
		}
		if d.Client.Boots() && !d.Client.IPv6 {
			s.listenForSolicitations(ifIndex)
		}
		s.machines.dhcpAnswered(d, ifIndex)
	}
	if err := s.sendReply(info, r); err != nil {
		s.counters.sendErrors.Add(1)
		if s.logLimit.allow("send " + ifc.name + r.To.String()) {
			s.cfg.Logger.Warn("cannot send DHCP reply", "node", d.Node, "mac", d.Client.MAC, "interface", ifc.name, "to", r.To, "err", err)
		}
		return
	}
	s.counters.answers.Add(1)
	s.machines.recordAnswer(d.Client.MAC, key)
}

// record counts a decision, and reports what an operator can act on. It increments counters before it calls the
// observer, so that they never lag behind a report.
func (s *Server) record(d dhcp.Decision, ifName string) {
	switch d.Verdict {
	case dhcp.Malformed:
		s.counters.malformed.Add(1)
	case dhcp.Unknown:
		s.counters.unknown.Add(1)
	case dhcp.Refused:
		s.counters.declined.Add(1)
		w := fleet.Warning{MAC: d.Client.MAC, Phase: fleet.PhaseDHCP, Reason: d.Reason}
		if d.AddressFault {
			w.Phase = fleet.PhaseNetwork
		} else {
			s.machines.dhcpRefused(d.Client.MAC)
		}
		if d.ConfigFault {
			w.Revision = s.cfg.State().Revision()
		}
		s.cfg.Observer.RecordWarning(w)
		if s.logLimit.allow("decline " + d.Node) { // the reason may hold what the client made up
			s.cfg.Logger.Warn("DHCP request is not answered", "node", d.Node, "mac", d.Client.MAC, "err", d.Reason)
		}
	case dhcp.Ignore, dhcp.Answered:
		s.cfg.Logger.Debug("DHCP", "node", d.Node, "mac", d.Client.MAC, "boot", d.BootFile, "reason", d.Reason)
	}
	if d.Verdict == dhcp.Unknown || d.UnassignedBMC {
		from := ifName
		if d.Relay.IsValid() {
			from = "relay " + d.Relay.String()
		}
		s.cfg.Observer.RecordUnknown(d.Unknown(from, time.Now()))
	}
}

// watchOtherServer warns if the server that boots a node does not answer it: the node asks for an offer for longer than any client
// that has one. A request for an address withdraws the warning.
func (s *Server) watchOtherServer(d dhcp.Decision, key requestKey, rev fleet.Revision) {
	w := fleet.Warning{MAC: d.Client.MAC, Phase: fleet.PhaseDHCP, Revision: rev}
	switch {
	case key.kind == dhcpv4.MessageTypeRequest:
	case key.kind == dhcpv4.MessageTypeDiscover && s.machines.retriedFor(d.Client.MAC, key) >= offerTimeout:
		w.Reason = fmt.Sprintf("node %s is left to %s, which does not answer it; if that server still ignores the node: samara network exclusions", d.Node, d.MigrateFrom)
	default:
		return
	}
	s.cfg.Observer.RecordWarning(w)
}

// send delivers a reply: from the address that was asked, since relay agents and firewalls expect that, or from the one that
// the reply names if the request was broadcast.
func (s *Server) send(info packetInfo, r dhcp.Reply) error {
	if s.interfaces.owns(info.dst) {
		r.From = info.dst
	}
	b, ifIndex := r.Bytes(), info.ifIndex
	switch r.Delivery {
	case dhcp.Frame:
		err := s.frames.send(ifIndex, r.MAC, netip.AddrPortFrom(r.From, dhcp.ServerPort), r.To, b)
		if err == nil {
			return nil
		}
		s.cfg.Logger.Debug("DHCP reply is broadcast, since no frame can be sent", "mac", r.MAC, "err", err)
		r.To = netip.AddrPortFrom(netip.AddrFrom4([4]byte{255, 255, 255, 255}), dhcp.ClientPort)
	case dhcp.Unicast: // the routes decide, or the zone of a link-local address
		ifIndex = 0
	}
	return info.listener.write(b, r.From, ifIndex, r.To)
}

// claimPort asks for the node with the UUID or the switch port of an unknown machine, and reports whether there is one.
func (s *Server) claimPort(state fleet.State, d dhcp.Decision) bool {
	m := d.Unknown("", time.Now())
	if s.cfg.ClaimPort == nil || switchport.Find(state, m).Node.Name == "" {
		return false
	}
	if s.machines.claimDue(m.MAC, s.position(m.MAC, s.live())) {
		s.cfg.ClaimPort(m)
	}
	return true
}

// claim asks for an identity for a machine that no node has, if a node on one of those networks waits for a machine
// (samara node discover). It reports whether one does.
func (s *Server) claim(state fleet.State, mac fleet.MAC, networks []string) bool {
	if s.cfg.Claim == nil {
		return false
	}
	discoverable := slices.IndexFunc(networks, func(n string) bool { return state.Discoverable(n, time.Now()) })
	if discoverable < 0 {
		return false
	}
	if s.machines.claimDue(mac, s.position(mac, s.live())) {
		s.cfg.Claim(mac, networks[discoverable])
	}
	return true
}
