// Package netboot answers machines that boot from the network: DHCP and DHCPv6, TFTP, and plain HTTP. It holds the
// sockets. The packages dhcp, tftp, ipxe and grub decide what is answered, from the local replica of the state
// alone: nothing here waits for another controller. refusal.go lists the reasons why a boot is refused.
//
// Every controller receives every request. Each machine has its own order of them (fleet.RendezvousOrder): the first replies at once, the
// others after a delay, unless the machine has gone on by then. Which controllers are alive is a hint that saves the delay.
package netboot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/boot/dhcp"
	"github.com/samara-hpc/samara/internal/boot/tftp"
	"github.com/samara-hpc/samara/internal/image/secureboot"
	"github.com/samara-hpc/samara/internal/lib/memo"
)

// A Blob is an open blob. Its ReadAt returns an error rather than wrong bytes.
type Blob interface {
	io.ReaderAt
	io.Closer
	Size() int64
}

// An Observer receives what machines do. Its methods are called from many goroutines and must not block.
type Observer interface {
	// RecordPhase records that a machine reached a phase of its boot.
	RecordPhase(mac fleet.MAC, p fleet.Phase, detail string)
	// RecordTransferProgress records every progressInterval that the transfer of a kernel, an initramfs or the agent
	// makes progress.
	RecordTransferProgress(mac fleet.MAC)
	// RecordWarning records what keeps the node with w.MAC from booting. Its node and times are not filled in. Without a reason it
	// withdraws an earlier warning about that phase.
	RecordWarning(w fleet.Warning)
	// RecordUnknown records a machine that asked to boot and that no node has.
	RecordUnknown(fleet.UnknownMachine)
}

// A Config is what a Server needs. The fields up to Observer are required.
type Config struct {
	State    func() fleet.State               // the newest state of the local replica
	Self     fleet.Controller                 // this controller: its address must be one of this machine; boot port 0 is any free one
	Pin      func() string                    // identity.Pin of the CA that issues certificates
	Blob     func(fleet.Digest) (Blob, error) // the error wraps fs.ErrNotExist if this controller does not have it
	Observer Observer

	// Chain is secureboot.Cache.Chain. It is called only for nodes with secure_boot.
	Chain func(ctx context.Context, image string, v fleet.ImageVersion) (secureboot.Chain, error)
	// Live returns the controllers that are alive, this one among them. It is called for each reply and must not block. If it
	// is nil or returns none, this controller acts as if it were alone.
	Live func() []fleet.Controller
	// Ahead returns the controllers that are alive and have a newer state than a revision. It must not block. nil means none.
	Ahead func(fleet.Revision) []fleet.Controller
	// Reach returns a controller with its address on a network, and false if nodes there do not reach it. nil means that all
	// nodes reach each controller at Controller.Address.
	Reach func(fleet.Controller, fleet.Network) (fleet.Controller, bool)
	// AgentFailed reports whether no agent reported after a node last fetched its initramfs. nil means that nobody knows.
	AgentFailed func(node string) bool
	// Seeds returns how many nodes of a machine's rack and address family seed its image. nil means none.
	Seeds func(fleet.BootPlan) int
	// AgentPeers returns the swarm ports of nodes that send the agent to the machine that boots at an address. nil means none.
	AgentPeers func(fleet.BootPlan, netip.Addr) []netip.AddrPort
	// Claim is called for a machine that no node has, on a network where a node waits for one (samara node discover), and again
	// while the machine asks. It must not block. nil disables discovery.
	Claim func(mac fleet.MAC, network string)
	// ClaimPort is called in place of Claim for a machine with the UUID or the switch port of a node. nil ignores both.
	ClaimPort func(fleet.UnknownMachine)
	// LeaseBMC is called for each request of a BMC that needs a new or a longer lease. It must not block, and may be nil.
	LeaseBMC func(fleet.LeaseBMC)

	MaxBooting int          // machines that fetch boot files or the agent at once; 0 means any number
	LoaderDir  string       // directory of iPXE; "" means where distributions install it
	Interfaces []string     // on which DHCP is answered; none means all
	Logger     *slog.Logger // nil discards
	Ports      *Ports       // nil means DefaultPorts
}

// Ports are the UDP ports that protocols fix; tests use others. 0 is any free one.
type Ports struct{ DHCP, DHCPv6, ProxyDHCP, TFTP uint16 }

// DefaultPorts returns the ports that firmware asks.
func DefaultPorts() Ports {
	return Ports{DHCP: dhcp.ServerPort, DHCPv6: dhcp.ServerPort6, ProxyDHCP: dhcp.ProxyPort, TFTP: 69}
}

// A Server answers machines that boot. Open makes one.
type Server struct {
	cfg           Config
	loaders       loaders
	dhcpListener  *listener
	proxyListener *listener
	ipv6          ipv6Ports
	tftpConn      *net.UDPConn
	tftp          *tftp.Server
	httpListener  *limitedListener
	interfaces    *interfaces
	frames        *frameSender
	advertiser    *advertiser // nil where IPv6 is not available
	neighbours    neighbourTable
	machines      *machineTable
	unknownLimit  *rate.Limiter // see admit
	booting       *bootQueue
	cache         *bootFileCache
	agents        agentCache
	held          atomic.Int32 // requests in holdForAgent
	bootFiles     memo.Last[fleet.Revision, bootFiles]
	queue         chan *datagram
	counters      counters
	logLimit      logLimiter
	sendReply     func(packetInfo, dhcp.Reply) error // send, or a test's
}

// Open loads the network boot programs and binds every port. Its error is one line that names the port or file and what to do.
func Open(c Config) (*Server, error) {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Reach == nil {
		c.Reach = func(c fleet.Controller, _ fleet.Network) (fleet.Controller, bool) { return c, true }
	}
	if c.Seeds == nil {
		c.Seeds = func(fleet.BootPlan) int { return 0 }
	}
	if c.Ports == nil {
		ports := DefaultPorts()
		c.Ports = &ports
	}
	for _, name := range c.Interfaces {
		if _, err := net.InterfaceByName(name); err != nil {
			return nil, fmt.Errorf("network interface %q: %w; ip link shows those of this machine", name, err)
		}
	}
	programs, err := loadLoaders(c.LoaderDir)
	if err != nil {
		return nil, err
	}
	s := &Server{
		cfg: c, loaders: programs, interfaces: newInterfaces(time.Now), frames: newFrameSender(),
		machines: newMachineTable(c.Observer, time.Now), cache: newBootFileCache(c.Blob), queue: make(chan *datagram, queueSize),
		booting: newBootQueue(c.MaxBooting), unknownLimit: rate.NewLimiter(unknownRate, unknownRate),
	}
	s.sendReply, s.ipv6.opened = s.send, make(chan struct{})
	s.tftp = tftp.New(s.openTFTP, s.isNodeAt, s.countTFTP)
	if err := s.bind(); err != nil {
		s.Close()
		return nil, err
	}
	if programs.byPlatform.ARM64 == "" {
		c.Logger.Warn("no iPXE for arm64 was found: arm64 machines with UEFI cannot boot; put snponly.efi for arm64 into the loader directory as " + snpLoaderARM)
	}
	return s, nil
}

func (s *Server) bind() (err error) {
	if s.dhcpListener, err = listenDHCP(listener{}, s.cfg.Ports.DHCP); err != nil {
		return fmt.Errorf("DHCP: %w", err)
	}
	if s.proxyListener, err = listenDHCP(listener{proxy: true}, s.cfg.Ports.ProxyDHCP); err != nil {
		return fmt.Errorf("ProxyDHCP: %w", err)
	}
	if s.cfg.Self.Address.Is6() {
		if err := s.ipv6.open(*s.cfg.Ports); err != nil {
			return err
		}
	}
	if s.tftpConn, err = listenTFTP(netip.AddrPortFrom(s.cfg.Self.Address, s.cfg.Ports.TFTP)); err != nil {
		return err
	}
	tcp, err := listenHTTP(netip.AddrPortFrom(s.cfg.Self.Address, s.cfg.Self.Ports.Boot))
	if err != nil {
		return err
	}
	s.cfg.Self.Ports.Boot = netip.MustParseAddrPort(tcp.Addr().String()).Port()
	s.httpListener = limitConnections(tcp, maxConnections, maxConnectionsPerClient)
	s.httpListener.isNode = s.isNodeAt
	s.httpListener.boots = func(client netip.AddrPort) bool {
		mac, known := s.machines.machineAt(s.cfg.State(), client.Addr())
		return known && (isPrivileged(client) || s.machines.bootsAt(mac, client.Addr()))
	}
	if s.advertiser, err = listenSolicitations(); err != nil {
		s.logNoAdvertisements("", err)
	}
	return nil
}

// isNodeAt reports whether the machine of a node has an address. With IPv6 that need not be the node's own.
func (s *Server) isNodeAt(a netip.Addr) bool {
	state := s.cfg.State()
	if _, ok := state.NodeByIP(a); ok || a.Is4() {
		return ok
	}
	mac, _ := s.machines.machineAt(state, a)
	_, ok := state.NodeByMAC(mac)
	return ok
}

// Listen opens the ports for TFTP and boot HTTP at another address of this machine. run serves them until ctx ends, closes them
// and returns nil. For an IPv6 address it also opens the ports of DHCPv6, which Run serves.
func (s *Server) Listen(a netip.Addr) (run func(ctx context.Context) error, err error) {
	if a.Is6() {
		if err := s.ipv6.open(*s.cfg.Ports); err != nil {
			return nil, err
		}
	}
	conn, err := listenTFTP(netip.AddrPortFrom(a, s.cfg.Ports.TFTP))
	if err != nil {
		return nil, err
	}
	web, err := listenHTTP(netip.AddrPortFrom(a, s.cfg.Self.Ports.Boot))
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	web = s.httpListener.listener(web)
	return func(ctx context.Context) error {
		g, ctx := errgroup.WithContext(ctx)
		g.Go(func() error { return s.tftp.Run(ctx, conn) })
		g.Go(func() error { return s.serveHTTP(ctx, web) })
		return g.Wait()
	}, nil
}

// RequestedAddress reports whether the machine with that MAC address asked a DHCP server for an address within the last minutes: this one or
// another on the same link. Only root can send such a request.
func (s *Server) RequestedAddress(mac fleet.MAC, a netip.Addr) bool {
	return s.machines.requestedAddress(mac, a)
}

// Close releases the ports of a server that Run was not called for.
func (s *Server) Close() {
	for _, l := range []*listener{s.dhcpListener, s.proxyListener} {
		if l != nil {
			_ = l.conn.Close()
		}
	}
	s.ipv6.close()
	if s.tftpConn != nil {
		_ = s.tftpConn.Close()
	}
	if s.httpListener != nil {
		_ = s.httpListener.Close()
	}
	if s.advertiser != nil {
		_ = s.advertiser.conn.Close()
	}
	s.frames.close()
	s.cache.close()
}

// Run answers until ctx ends, gives transfers a few seconds to finish, and releases the ports. It returns nil if ctx ended.
func (s *Server) Run(ctx context.Context) error {
	defer s.Close()
	g, ctx := errgroup.WithContext(ctx)
	for name, part := range map[string]func(context.Context) error{
		"DHCP":                  s.runDHCP,
		"TFTP":                  func(ctx context.Context) error { return s.tftp.Run(ctx, s.tftpConn) },
		"boot HTTP":             func(ctx context.Context) error { return s.serveHTTP(ctx, s.httpListener) },
		"router advertisements": s.runAdvertiser,
	} {
		g.Go(func() error {
			err := part(ctx)
			if err == nil && ctx.Err() == nil {
				err = errors.New("stopped unexpectedly")
			}
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			return nil
		})
	}
	return g.Wait()
}

// Counters count since Open.
type Counters struct {
	Requests       uint64 `json:"requests"`              // datagrams on the ports of DHCP and DHCPv6
	Answers        uint64 `json:"answers"`               // DHCP replies sent
	Delayed        uint64 `json:"delayed"`               // of these, sent after a delay since no other controller answered
	Superseded     uint64 `json:"superseded"`            // delayed replies not sent, since another controller answered
	Malformed      uint64 `json:"malformed"`             // dropped: no DHCP request of an Ethernet machine
	Unknown        uint64 `json:"unknown"`               // dropped: no node has the MAC
	Declined       uint64 `json:"declined"`              // dropped: a node that cannot be served; samara status says why
	Duplicates     uint64 `json:"duplicates"`            // dropped: copies of answered requests
	Limited        uint64 `json:"rate_limited"`          // dropped: more requests of one machine than a boot needs
	Dropped        uint64 `json:"dropped"`               // dropped: the queue was full
	SendErrors     uint64 `json:"send_errors"`           // DHCP replies that the kernel did not take
	TFTP           uint64 `json:"tftp"`                  // files sent completely
	TFTPFailed     uint64 `json:"tftp_failed"`           // transfers that ended early, probes for a file's size included
	HTTP           uint64 `json:"http"`                  // requests
	HTTPFailed     uint64 `json:"http_failed"`           // answered with an error, or cut off by one
	Advertisements uint64 `json:"router_advertisements"` // answers to router solicitations
	Waiting        uint64 `json:"waiting"`               // machines that wait for their turn to fetch boot files now
	CachedFiles    uint64 `json:"cached_files"`          // kernels and initramfs in memory now
	CachedBytes    uint64 `json:"cached_bytes"`          // their size
}

type counters struct {
	requests, answers, delayed, superseded, malformed, unknown, declined, duplicates, limited, dropped, sendErrors atomic.Uint64
	tftp, tftpFailed, http, httpFailed, advertisements                                                             atomic.Uint64
}

// Counters returns the counts. It may be called from any goroutine.
func (s *Server) Counters() Counters {
	c := &s.counters
	files, bytes := s.cache.usage()
	return Counters{
		CachedFiles: uint64(files), CachedBytes: uint64(bytes), Waiting: uint64(s.booting.length()),
		Requests: c.requests.Load(), Answers: c.answers.Load(),
		Delayed: c.delayed.Load(), Superseded: c.superseded.Load(), Malformed: c.malformed.Load(), Unknown: c.unknown.Load(),
		Declined: c.declined.Load(), Duplicates: c.duplicates.Load(), Limited: c.limited.Load(), Dropped: c.dropped.Load(),
		SendErrors: c.sendErrors.Load(), TFTP: c.tftp.Load(), TFTPFailed: c.tftpFailed.Load(),
		HTTP: c.http.Load(), HTTPFailed: c.httpFailed.Load(), Advertisements: c.advertisements.Load(),
	}
}

// A logLimiter lets each message through once a minute, so that a machine that retries for ever does not fill the log. Its zero
// value is ready; its methods may be called from any goroutine.
type logLimiter struct {
	mu   sync.Mutex
	last map[string]time.Time
}

const (
	logInterval = time.Minute
	maxLogKeys  = 4096
)

// allow reports whether the message with that key may be logged now.
func (l *logLimiter) allow(key string) bool {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if last, ok := l.last[key]; ok && now.Sub(last) < logInterval {
		return false
	}
	if len(l.last) >= maxLogKeys || l.last == nil {
		l.last = map[string]time.Time{}
	}
	l.last[key] = now
	return true
}
