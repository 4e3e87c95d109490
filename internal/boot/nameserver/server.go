// Package nameserver is the DNS server of a controller. It answers for the cluster's names from the local replica, and
// forwards other queries for clients in the cluster's networks.
//
// Queries read an immutable view, which is built in the background after a change. They take no lock and never wait
// for the state. Only a query that the view cannot answer gets a goroutine.
package nameserver

import (
	"context"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// Port is the port of DNS, for UDP and TCP.
const Port = hostnames.Port

// Limits for each client and for all together. A forwarded query takes a socket for each upstream server that it asks.
const (
	maxClientForwards, maxForwards       = 64, 4096
	maxClientConnections, maxConnections = 32, 2048
	maxOutsiderConnections               = 128 // of all clients outside the cluster's networks
)

// checkInterval is the time between two looks at addresses and resolv.conf, and between two attempts to open a port.
const checkInterval = time.Second

// Config configures a Server.
type Config struct {
	Addresses  func(id string) fleet.Addresses    // returns the further addresses of a controller
	Listen     func(fleet.State) []netip.AddrPort // returns where to answer
	ResolvConf string                             // path of the file with this machine's name servers
	Logger     *slog.Logger
}

// A Server answers DNS while the cluster's setting dns.serve is on. Its methods are safe for concurrent use.
type Server struct {
	cfg  Config
	dial func(ctx context.Context, network, address string) (net.Conn, error)

	state   atomic.Pointer[fleet.State]
	changed chan struct{}
	view    atomic.Pointer[view] // nil until DNS is switched on

	forwards, connections, outsiders *limiter
	counters                         counters
	running                          sync.WaitGroup

	mu     sync.Mutex
	served map[netip.AddrPort]context.CancelFunc
	failed map[netip.Addr]error
}

type counters struct{ local, forwarded, failed, refused, limited, malformed atomic.Uint64 }

// A view is all that the answer to a query depends on.
type view struct {
	table       *table
	networks    []clients
	controllers []netip.Addr // they are inside, wherever they are
	forwarder   *forwarder   // for controllers outside the networks

	change  fleet.Revision // the last one of the state that the view is built from
	further map[string]fleet.Addresses
	machine []netip.Addr // from resolv.conf
	search  []string     // from resolv.conf
}

// clients are the clients in one network.
type clients struct {
	subnet    netip.Prefix
	forwarder *forwarder
}

func (v *view) isController(a netip.Addr) bool { return slices.Contains(v.controllers, a) }

// networkOf returns the network of a client; the zero value if it is in none.
func (v *view) networkOf(client netip.Addr) clients {
	for _, n := range v.networks {
		if n.subnet.Contains(client) {
			return n
		}
	}
	return clients{}
}

// forwarderOf returns the forwarder of a client, or nil if it is outside the cluster.
func (v *view) forwarderOf(client netip.Addr) *forwarder {
	if f := v.networkOf(client).forwarder; f != nil {
		return f
	}
	if v.isController(client) {
		return v.forwarder
	}
	return nil
}

// New returns a server that has no state yet.
func New(c Config) *Server {
	s := &Server{
		cfg:         c,
		dial:        new(net.Dialer).DialContext,
		changed:     make(chan struct{}, 1),
		forwards:    newLimiter(maxClientForwards, maxForwards),
		connections: newLimiter(maxClientConnections, maxConnections),
		outsiders:   newLimiter(maxClientConnections, maxOutsiderConnections),
		served:      map[netip.AddrPort]context.CancelFunc{},
	}
	s.state.Store(new(fleet.State))
	return s
}

// SetState gives the server a newer state. It does not block.
func (s *Server) SetState(state fleet.State) {
	s.state.Store(&state)
	retry.Wake(s.changed)
}

// Queries are the numbers of queries so far, by their outcome.
type Queries struct {
	Local     uint64 // answered from the cluster's names
	Forwarded uint64 // answered by an upstream server
	Failed    uint64 // forwarded, and no upstream server had an answer in time
	Refused   uint64 // not forwarded, or of a kind that is not supported
	Limited   uint64 // queries and connections beyond a limit
	Malformed uint64
}

// Queries returns the counters of queries.
func (s *Server) Queries() Queries {
	c := &s.counters
	return Queries{
		Local: c.local.Load(), Forwarded: c.forwarded.Load(), Failed: c.failed.Load(),
		Refused: c.refused.Load(), Limited: c.limited.Load(), Malformed: c.malformed.Load(),
	}
}

// Failures returns the addresses at which the server should answer and cannot, with the reasons.
func (s *Server) Failures() map[netip.Addr]error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.failed)
}

// Run answers queries until ctx ends. A port that cannot be opened is no error: see Failures.
func (s *Server) Run(ctx context.Context) error {
	defer s.running.Wait()
	tick := time.NewTicker(checkInterval)
	defer tick.Stop()
	for {
		began := time.Now()
		s.update(ctx)
		// While changes follow each other, new views take at most a fifth of one core.
		if retry.Sleep(ctx, min(4*time.Since(began), checkInterval)) != nil {
			return nil
		}
		select {
		case <-s.changed:
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
	}
}

// update brings the view and the ports up to date.
func (s *Server) update(ctx context.Context) {
	var wanted []netip.AddrPort
	if state := *s.state.Load(); state.ServesDNS() {
		wanted = s.cfg.Listen(state)
		s.updateView(state, wanted)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for at, stop := range s.served {
		if !slices.Contains(wanted, at) {
			s.cfg.Logger.Info("no longer answering DNS", "address", at)
			stop()
			delete(s.served, at)
		}
	}
	failed := map[netip.Addr]error{}
	for _, at := range wanted {
		if s.served[at] != nil {
			continue
		}
		if err := s.serve(ctx, at); err != nil {
			if failed[at.Addr()] = err; s.failed[at.Addr()] == nil {
				s.cfg.Logger.Warn("cannot answer DNS, trying again", "address", at, "err", err)
			}
		}
	}
	s.failed = failed
}

// serve opens a port and answers there in the background. The caller holds s.mu.
func (s *Server) serve(ctx context.Context, at netip.AddrPort) error {
	p, err := openPort(net.ListenConfig{}, at)
	if err != nil {
		return err
	}
	s.cfg.Logger.Info("answering DNS", "address", at)
	open, stop := context.WithCancel(ctx)
	s.served[at] = stop
	context.AfterFunc(open, func() { _ = p.close() }) // nothing waits to be written
	s.running.Go(func() { s.serveUDP(open, p.udp) })
	s.running.Go(func() { s.serveTCP(open, p.tcp) })
	return nil
}

// updateView builds a new view if something has changed that it is built from. own is where this server answers.
func (s *Server) updateView(state fleet.State, own []netip.AddrPort) {
	v := &view{
		change:  state.LastChange(),
		further: map[string]fleet.Addresses{},
		machine: ReadResolvConf(s.cfg.ResolvConf),
		search:  searchDomains(s.cfg.ResolvConf),
	}
	cluster, _ := state.Cluster()
	for _, c := range cluster.Controllers {
		v.further[c.ID] = s.cfg.Addresses(c.ID)
		v.controllers = slices.AppendSeq(append(v.controllers, c.Address), maps.Values(v.further[c.ID]))
	}
	for _, at := range own {
		v.controllers = append(v.controllers, at.Addr())
	}
	slices.SortFunc(v.controllers, netip.Addr.Compare)
	forwarders := map[string]*forwarder{} // by key; those of the old view keep what they have learned
	if old := s.view.Load(); old != nil {
		if old.change == v.change && slices.Equal(old.machine, v.machine) && slices.Equal(old.search, v.search) &&
			slices.Equal(old.controllers, v.controllers) && maps.EqualFunc(old.further, v.further, maps.Equal) {
			return
		}
		forwarders[old.forwarder.key()] = old.forwarder
		for _, n := range old.networks {
			forwarders[n.forwarder.key()] = n.forwarder
		}
	}
	forwarderOn := func(n fleet.Network) *forwarder {
		f := &forwarder{
			servers: hostnames.Upstreams(state, n, v.machine, v.isController),
			chosen:  len(hostnames.Upstreams(state, n, nil, v.isController)) > 0,
			search:  v.search,
			dial:    s.dial,
		}
		if forwarders[f.key()] == nil {
			forwarders[f.key()] = f
		}
		return forwarders[f.key()]
	}
	for n := range state.Networks() {
		v.networks = append(v.networks, clients{n.Subnet, forwarderOn(n)})
	}
	v.forwarder, v.table = forwarderOn(fleet.Network{}), newTable(state, v.further)
	s.view.Store(v)
}
