package controller

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/image/blob"
	"github.com/samara-hpc/samara/internal/lib/hostaddr"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/raftstore"
)

// Config configures a controller.
type Config struct {
	Dir        string                                        // made by Init
	Socket     string                                        // path of the Unix socket for commands on this machine
	Interfaces []string                                      // to answer DHCP on; empty means all
	LoaderDir  string                                        // with iPXE's binaries; empty means that of the distribution's package
	MaxBooting int                                           // see netboot.Config
	Agent      func(arch string) (initramfs.Programs, error) // returns the agent and its first stage for nodes of an architecture
	Program    string                                        // path of this program, which also renders overlays
	Version    string                                        // of this program
	Logger     *slog.Logger
	Started    func() // is called once there is a leader, or after startTimeout; perhaps twice

	Dashboard    DashboardConfig
	Metrics      netip.AddrPort // for metrics over plain HTTP; none if invalid
	CollectAfter time.Duration  // how long an unneeded blob stays; 0 means ten minutes

	SecureBootDir string // see secureboot.Cache.Dir
}

// Serve runs the controller in c.Dir until ctx ends or a component fails. It serves nodes once its replica has the cluster's state.
func Serve(ctx context.Context, c Config) (err error) {
	d := dir(c.Dir)
	me, err := d.load()
	if err != nil {
		return err
	}
	unlock, err := d.lock()
	if err != nil {
		return err
	}
	defer unlock()
	if err := d.refusePrerelease(me); err != nil {
		return err
	}
	if waitForAddress(ctx, me.Address, c); ctx.Err() != nil {
		return nil
	}
	k, err := openCore(d, me, c)
	if err != nil {
		return err
	}
	defer k.peer.Close()
	return runInOrder(ctx, []component{
		{"control port", k.mux.run},
		{"state", k.store.Run}, // hands leadership over through the port
		{"services", k.serve},
	})
}

// waitForAddress waits while the controller's IPv6 address is tentative, or until ctx ends. On a link without a carrier
// that has no end, so the service manager is not kept waiting.
func waitForAddress(ctx context.Context, a netip.Addr, c Config) {
	isTentative := func() bool { own, _ := hostaddr.Find(a); return own.IsTentative() }
	if !isTentative() {
		return
	}
	c.Logger.Info("waiting for duplicate address detection, which needs a link with a carrier", "address", a)
	defer time.AfterFunc(startTimeout, c.Started).Stop()
	for isTentative() {
		if retry.Sleep(ctx, 100*time.Millisecond) != nil {
			return
		}
	}
}

// A core is the part of a controller that works before the replica has the cluster's state.
type core struct {
	Config
	dir       dir
	self      self
	recent    *recentLog
	blobStore *blob.Store
	mux       *portMux
	store     *raftstore.Store
	peer      *raftPeer
	verify    func(address string, c *x509.Certificate) error // see verifyPeer
	cas       func() []byte                                   // see dir.acceptedCAs
	key       fleet.Digest                                    // of this controller; see fleet.Controller
}

// blobReserve is the disk space, in bytes, that blobs leave free for the log and its snapshots: an import must not stop changes.
const blobReserve = 256 << 20

// The protocols of the control port.
const protoHTTP = "http/1.1"

func openCore(d dir, me self, c Config) (*core, error) {
	recent := &recentLog{}
	c.Logger = recent.copyOf(c.Logger)
	k := &core{Config: c, dir: d, self: me, recent: recent}
	var err error
	if k.blobStore, err = blob.Open(d.path("blobs")); err != nil {
		return nil, err
	}
	k.blobStore.SetReserve(blobReserve)
	ca, err := d.read("keys", "ca.crt")
	if err != nil {
		return nil, err
	}
	if _, err = identity.Pin(ca); err != nil {
		return nil, fmt.Errorf("%s: %w", d.path("keys", "ca.crt"), err)
	}
	own, err := d.certificate()
	if err != nil {
		return nil, err
	}
	k.key = keyOf(own.Leaf)
	l, err := listenControl(me.Address, me.Ports)
	if err != nil {
		return nil, err
	}
	var replica atomic.Pointer[raftstore.Store] // peers may call while it is being opened
	k.cas = func() []byte {
		var cluster fleet.Cluster
		if store := replica.Load(); store != nil {
			cluster, _ = store.State().Cluster()
		}
		return d.acceptedCAs(cluster)
	}
	server := identity.ServerConfig(k.cas, d.cachedCertificate(), []string{protoHTTP, raftstore.ALPN})
	k.mux = newPortMux(l, server, func(client netip.AddrPort) bool {
		return client.Port() < fleet.FirstUserPort || isController(replica.Load(), client.Addr())
	}, func(a netip.Addr) bool {
		store := replica.Load()
		return store != nil && api.IsUnknownIPv6(store.State(), a)
	}, c.Logger)
	k.verify = verifyPeer(&replica)
	k.peer = &raftPeer{api.NewPeerClient(me.Address, k.pins, d.certificate, k.verify)}
	k.store, err = raftstore.Open(raftstore.Config{
		Dir: d.path("raft"), ID: me.ID, Address: controlAddress(me.Address, me.Ports), Peer: k.peer, Logger: c.Logger,
		Stream: func() *raftstore.Stream {
			return raftstore.NewStream(k.mux.listener(raftstore.ALPN), l.Addr(), k.raftTLS(),
				func(s tls.ConnectionState) error { return verifyRaftPeer(s, replica.Load()) })
		},
	})
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	replica.Store(k.store)
	return k, nil
}

// pins returns the pins of the CAs that this controller accepts now.
func (k *core) pins() []string { return identity.Pins(k.cas()) }

// pin returns the pin of the CA that issues certificates.
func (k *core) pin() string {
	pin, _ := identity.Pin(k.cas()) // status reports a CA that cannot be read
	return pin
}

// isController reports whether a controller of the state has that address. replica may be nil.
func isController(replica *raftstore.Store, a netip.Addr) bool {
	if replica == nil {
		return false
	}
	cluster, _ := replica.State().Cluster()
	return slices.ContainsFunc(cluster.Controllers, func(c fleet.Controller) bool { return c.Address == a })
}

// listenControl opens the control port at an address.
func listenControl(a netip.Addr, ports fleet.Ports) (net.Listener, error) {
	l, err := net.Listen("tcp", controlAddress(a, ports))
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("control port %d is in use: stop the program that holds it (ss -ltnp names it): %w", ports.Control, err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		if own, _ := hostaddr.Find(a); own.IsDuplicate() {
			return nil, fmt.Errorf("control port: another machine on the link has %s too (ip address shows dadfailed); "+
				"remove it there, then add it here again: %w", a, err)
		}
		return nil, fmt.Errorf("control port: %s is not an address of this machine (ip address shows those it has): %w",
			a, err)
	case err != nil:
		return nil, fmt.Errorf("control port: %w", err)
	}
	return l, nil
}

// startTimeout is how long the start of a controller takes at most for its service manager. Without a majority it serves known nodes
// all the same, and a new controller waits for the others.
const startTimeout = 10 * time.Second

// serve waits for the cluster's state, then opens and runs everything that needs it.
func (k *core) serve(ctx context.Context) error {
	defer time.AfterFunc(startTimeout, k.Started).Stop()
	cluster, err := k.cluster(ctx)
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	components, err := k.open(cluster)
	if err != nil {
		return err
	}
	components = append(components, component{"start", func(ctx context.Context) error {
		if k.store.WaitLeader(ctx) == nil {
			k.Started()
		}
		<-ctx.Done()
		return nil
	}})
	k.Logger.Info("serving", "controller", k.self.ID, "cluster", cluster.Name, "address", k.self.Address, "revision", k.store.State().Revision())
	return runAll(ctx, components)
}
