package controller

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/api/sso"
	"github.com/samara-hpc/samara/internal/boot/nameserver"
	"github.com/samara-hpc/samara/internal/boot/netboot"
	"github.com/samara-hpc/samara/internal/controller/agents"
	"github.com/samara-hpc/samara/internal/controller/machines"
	"github.com/samara-hpc/samara/internal/controller/overlays"
	"github.com/samara-hpc/samara/internal/image/secretscan"
	"github.com/samara-hpc/samara/internal/image/secureboot"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/notify"
	"github.com/samara-hpc/samara/internal/node/discovery"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/kubernetes"
	"github.com/samara-hpc/samara/internal/node/nodelog"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/node/prober"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
	"github.com/samara-hpc/samara/mesh"
	"github.com/samara-hpc/samara/seeder"
)

// services are what a controller runs once its replica has the cluster's state. The fields are in the order in which they are
// opened: each service uses earlier ones, and a later one only in a function that is called after all are open.
type services struct {
	*core
	state func() fleet.State
	me    fleet.Controller

	journal  *observe.Journal
	enrolled *observe.Enrollments
	keys     *keyring

	inventory      *inventory.Store
	readingCursors sync.Map // by the ID of another controller: up to where its inventory has been merged

	gossip    *mesh.Mesh
	allowlist *tracker.Allowlist
	seeder    *seeder.Server
	fetcher   *seeder.Client
	tracker   *tracker.Tracker
	peers     *peers
	blobs     *replication.Manager
	swarms    *tracker.Swarms
	events    *events.Log
	addresses *netboot.AddressTable
	chains    *secureboot.Cache
	secrets   *secretscan.Cache
	boot      *netboot.Server
	dns       *nameserver.Server
	sessions  *session.Issuer
	sso       *sso.Client
	overlays  *overlays.Service
	logs      *machines.Logs
	consoles  *machines.Consoles
	kube      *kubernetes.Cluster
	health    *health
	notifier  *notify.Notifier
	view      *monitor.View
	rollouts  *machines.Rollouts
	wipes     *machines.Wipes
	members   *membership
	metrics   *api.MetricsHandler
	api       *api.Server

	dashboardURL string // "" if it is not served

	components []component
	handlers   []api.Handler
}

// open opens all services and returns what they run. What it opened before an error is closed with the process.
func (k *core) open(cluster fleet.Cluster) ([]component, error) {
	s := &services{core: k, state: k.store.State, me: k.self.controller(), enrolled: new(observe.Enrollments)}
	s.keys = &keyring{dir: k.dir, state: s.state}
	s.journal = observe.New(func(m fleet.MAC) (string, bool) {
		n, ok := s.state().NodeByMAC(m)
		return n.Name, ok
	}, time.Now)
	if _, err := s.keys.authority(cluster); err != nil {
		s.Logger.Error("cannot issue certificates: no node can boot from this controller", "err", err)
	}
	for _, open := range []func(fleet.Cluster) error{
		s.openJournal,
		s.openGossip,
		s.openSwarm,
		s.openEvents,
		s.openBoot,
		s.openDNS,
		s.openDashboard,
		s.openOverlays,
		s.openLogs,
		s.openInventory,
		s.openKubernetes,
		s.openMonitor,
		s.openMachines,
		s.openAgents,
		s.openCluster,
		s.openSupport,
		s.openAPI,
		s.openSocket,
		s.openMetrics,
	} {
		if err := open(cluster); err != nil {
			return nil, err
		}
	}
	renewal := &renewal{dir: k.dir, self: k.self, state: s.state, wait: k.store.Wait, authority: s.keys.authority, logger: k.Logger, now: time.Now}
	s.run("certificates", renewal.run)
	s.run("membership", k.waitForRemoval)
	s.run("rejection", func(ctx context.Context) error { return k.waitForRejection(ctx, s.peers) })
	return s.components, nil
}

// run adds a component.
func (s *services) run(name string, run func(context.Context) error) {
	s.components = append(s.components, component{name, run})
}

// followState adds a component that calls do with the state, as eachState does.
func (s *services) followState(name string, do func(fleet.State)) {
	s.run(name, func(ctx context.Context) error {
		return eachState(ctx, s.store.Wait, func(state fleet.State) error {
			do(state)
			return nil
		})
	})
}

// handle adds a handler to those that the API server will have.
func (s *services) handle(h api.Handler) { s.handlers = append(s.handlers, h) }

// openJournal loads the observations that this controller has saved.
func (s *services) openJournal(cluster fleet.Cluster) error {
	file := &journalFile{
		path: s.dir.path(journalName), cluster: cluster.ID, journal: s.journal, state: s.state, logger: s.Logger,
	}
	file.load()
	s.run("saving of observations", file.run)
	s.run("observations of changed nodes", func(ctx context.Context) error { return file.reconcile(ctx, s.store.Wait) })
	return nil
}

// openGossip opens the gossip among controllers.
func (s *services) openGossip(cluster fleet.Cluster) (err error) {
	s.gossip, err = mesh.Open(mesh.Config{
		Self: s.me, Cluster: cluster.ID, Logger: s.Logger,
		Keys: func() [][]byte {
			if c, _ := s.state().Cluster(); c.Rotating() {
				return [][]byte{c.MeshKey, c.OldMeshKey}
			} else {
				return [][]byte{c.MeshKey}
			}
		},
		Controllers: func() []fleet.Controller { c, _ := s.state().Cluster(); return c.Controllers },
		Leads:       func() bool { return s.store.Status().Leader == s.me.ID },
	})
	if err == nil {
		s.run("gossip", s.gossip.Run)
	}
	return err
}

// Limits for the connections of each image. When a cluster is switched on with a new image, many nodes connect at once; a controller
// that copies an image has few peers.
const (
	maxOriginPeers = 512
	maxCopyPeers   = 64
)

// openSwarm opens the port at which this controller seeds images, and everything that manages blobs.
func (s *services) openSwarm(fleet.Cluster) (err error) {
	at := netip.AddrPortFrom(s.me.Address, s.me.Ports.Swarm)
	s.allowlist = tracker.NewAllowlist(s.state, time.Now)
	s.seeder, err = seeder.OpenServer(seeder.ServerConfig{
		Listen:       at,
		Allow:        s.allowlist.Allows,
		Rack:         s.allowlist.RackOf,
		Domain:       s.allowlist.DomainOf,
		IsController: s.allowlist.IsController,
		IsThrottled:  func(a netip.Addr) bool { return s.allowlist.AreThrottled(a) },
		MaxPeers:     maxOriginPeers,
		Logger:       s.Logger,
	})
	if err != nil {
		return err
	}
	s.fetcher, err = seeder.Open(seeder.Config{
		Listen: at, DialOnly: true, Allow: s.allowlist.Allows, MaxPeers: maxCopyPeers, Logger: s.Logger,
		OtherFamily: s.addressFor,
	})
	if err != nil {
		return err
	}
	s.seeder.ForwardTo(s.fetcher)
	s.tracker = tracker.New(s.allowlist.DomainOf, s.allowlist.Controllers)
	for _, b := range s.journal.Latest() {
		s.tracker.NoteAgent(b.Swarm, time.Now())
	}
	merger := &observationMerger{state: s.state, journal: s.journal, enrolled: s.enrolled, tracker: s.tracker, now: time.Now}
	s.peers = &peers{
		self: s.self, state: s.state, client: s.peer.PeerClient, gossip: s.gossip.Members, logger: s.Logger,
		merge: merger.merge, mergePage: merger.mergePage, clock: s.journal.Clock, byID: map[string]*peer{},
		epoch: machines.NewEpoch(identity.NewID(), time.Now),
	}
	s.blobs = replication.New(replication.Config{
		Self:          s.me,
		Blobs:         s.blobStore,
		Server:        s.seeder,
		Swarm:         s.fetcher,
		Store:         s.store,
		Peers:         s.peers.replicas,
		Running:       func(d fleet.Digest) bool { return s.tracker.IsRunning(d, time.Now()) },
		Nodes:         func(d fleet.Digest) []netip.AddrPort { return s.tracker.Sources(d, time.Now()) },
		Logger:        s.Logger,
		Serves:        s.servesDomain,
		MaxRequest:    s.maxRequest,
		ReportTimeout: tracker.SeedTimeout,
		CollectAfter:  s.CollectAfter,
	})
	s.secrets = &secretscan.Cache{Blobs: s.blobStore}
	images := &images{
		self:    s.me.ID,
		store:   s.store,
		blobs:   s.blobStore,
		manager: s.blobs,
		logger:  s.Logger,
		ready:   s.store.Ready,
		agent:   s.Agent,
		ran:     s.journal.LastImage,
		secrets: s.secrets,
		checkNodes: func(ctx context.Context, before, after fleet.State) ([]string, error) {
			return s.view.Checker().ImageCheck(ctx, before, after)
		},
	}
	s.handle(api.RouteList{api.ImportImage.Bind(images.Import)})
	s.swarms = &tracker.Swarms{
		State:     s.state,
		Blobs:     s.blobStore,
		Tracker:   s.tracker,
		Allowlist: s.allowlist,
		Origins:   s.blobs.Origins,
		Ran:       s.journal.LastImage,
		Bans:      s.journal.Bans,
		Now:       time.Now,
		Observed:  func(state fleet.State) nodestate.Observations { return s.view.Nodes(state) },
	}
	s.run("seeder", s.seeder.Run)
	s.run("fetcher", s.fetcher.Run)
	s.run("other controllers", func(ctx context.Context) error { return s.peers.run(ctx, s.store.Wait, s.events) })
	s.run("initramfs", images.refresh)
	s.run("blob replication", s.blobs.Run)
	return nil
}

// servesDomain implements replication.Config.Serves.
func (s *services) servesDomain(c fleet.Controller, domain string) bool {
	return s.allowlist.Serves(c, s.addresses.Addresses(c.ID), domain)
}

// openBoot opens DHCP, TFTP and the HTTP server for boot files, at all addresses that nodes boot from.
func (s *services) openBoot(fleet.Cluster) (err error) {
	s.addresses = netboot.NewAddressTable(s.me, s.state, s.peers.addresses, s.Interfaces, s.listenAt, s.Logger)
	claimer := discovery.New(s.store.Propose, s.state, s.journal, s.me.ID, s.Logger)
	s.chains = &secureboot.Cache{Blobs: s.blobStore, Dir: s.SecureBootDir}
	s.boot, err = netboot.Open(netboot.Config{
		State: s.state, Self: s.me, Pin: s.pin, Observer: s.journal,
		Live: s.peers.live, Ahead: s.peers.ahead, Reach: s.addresses.To, Claim: claimer.Claim,
		ClaimPort: claimer.ClaimPort, LeaseBMC: claimer.LeaseBMC,
		Blob:        func(d fleet.Digest) (netboot.Blob, error) { return s.blobStore.Open(d) },
		AgentFailed: s.journal.AgentFailed, Seeds: s.tracker.Seeds, AgentPeers: s.tracker.AgentPeers,
		MaxBooting: s.MaxBooting, Chain: s.chains.Chain,
		LoaderDir: s.LoaderDir, Interfaces: s.Interfaces, Logger: s.Logger,
	})
	if err != nil {
		return err
	}
	s.run("discovery", claimer.Run)
	s.run("addresses", s.addresses.Run)
	s.run("boot services", func(ctx context.Context) error {
		select {
		case <-s.addresses.Ready(): // boot scripts must name addresses that nodes reach
		case <-ctx.Done():
		}
		return s.boot.Run(ctx)
	})
	return nil
}

// addressFor is an agentreport.Source.
func (s *services) addressFor(node netip.Addr) netip.Addr {
	network, known := s.state().NetworkOf(node)
	if me, ok := s.addresses.To(s.me, network); known && ok {
		return me.Address
	}
	return netip.Addr{}
}

// openOverlays creates what renders, changes and checks the files of nodes.
func (s *services) openOverlays(fleet.Cluster) error {
	s.overlays = overlays.New(overlays.Config{
		State:     s.state,
		Blobs:     s.blobStore,
		Manager:   s.blobs,
		Journal:   s.journal,
		Events:    s.events,
		SealKey:   s.keys.sealKey,
		Addresses: s.addresses.Addresses,
		Source:    s.addressFor,
		Live:      s.peers.live,
		Client:    s.peer.PeerClient,
		Program:   s.Program,
		Logger:    s.Logger,
	})
	s.run("overlays", s.overlays.Run)
	return nil
}

// openLogs creates what keeps the kernel logs and journal warnings of nodes.
func (s *services) openLogs(fleet.Cluster) error {
	s.logs = &machines.Logs{
		Store:  nodelog.NewStore(s.dir.path("logs"), func() int { return s.state().CountNodes() }),
		State:  s.state,
		Boots:  s.journal.Boots,
		Live:   s.peers.live,
		Client: s.peer.PeerClient,
		Logger: s.Logger,
	}
	s.handle(s.logs)
	s.run("logs of nodes", s.logs.Run)
	return nil
}

// openMonitor creates what reports the status of this controller, finds problems and sends notifications.
func (s *services) openMonitor(fleet.Cluster) error {
	s.health = &health{services: s, started: time.Now(), servers: s.runProbes()}
	s.notifier = notify.New(notify.Config{
		State: s.state, Log: s.events, SealKey: s.keys.sealKey, Dashboard: s.dashboardURL, Logger: s.Logger,
	})
	s.run("notifications", s.notifier.Run)
	s.health.probes = prober.New(s.journal, time.Now, rand.Uint64())
	s.run("probes of nodes", func(ctx context.Context) error {
		return s.health.probes.Run(ctx, s.state, s.me.ID, s.addressFor, s.health.isCutOff)
	})
	s.health.slurm.State = s.state
	s.run("checks of Slurm", s.health.slurm.Run)
	s.run("probes of ready ports", func(ctx context.Context) error {
		return prober.RunPorts(ctx, s.state, s.journal, new(net.Dialer).DialContext)
	})
	s.view = monitor.NewView(monitor.Sources{
		State:          s.state,
		Now:            time.Now,
		Journal:        s.journal,
		Inventory:      s.inventory,
		Files:          s.overlays.Checker(),
		Chains:         s.chains,
		Secrets:        s.secrets,
		Notifier:       s.notifier,
		ImageContents:  s.overlays.ImageContents,
		Controllers:    s.health.Facts,
		Addresses:      s.health.controllerAddresses,
		BannedPeers:    s.swarms.BannedPeers,
		SchedulerWaits: s.schedulerWaits,
		Jobs:           s.schedulerJobs,
		Schedulers:     s.schedulerStatuses,
		Epoch:          s.peers.epoch.Name,
	})
	s.run("problems", func(ctx context.Context) error { return s.view.Run(ctx, s.events) })
	return nil
}

// openMachines creates what acts on the machines of nodes.
func (s *services) openMachines(fleet.Cluster) error {
	power := machines.NewPower(s.state, s.journal, s.events, s.boot.LoaderURL)
	power.Source, power.Logins = s.addressFor, s.inventory
	s.handle(power)
	s.run("firmware", power.Run)
	waves := &machines.WaveRecorder{Journal: s.journal}
	s.followState("observations of waves", waves.Record)
	s.consoles = machines.NewConsoles(machines.ConsolesConfig{
		Dir:    s.dir.path("consoles"),
		Self:   s.me,
		State:  s.state,
		Live:   s.peers.live,
		Lost:   s.peers.lost,
		Client: s.peer.PeerClient,
		Events: s.events,
		Logins: s.inventory,
		Logger: s.Logger,

		Panicked: func(node, reason string) {
			s.journal.RecordPanic(node, reason)
			s.logs.RecordPanic(node, reason)
		},
	})
	s.handle(s.consoles)
	s.run("consoles", s.consoles.Run)
	hardware := &machines.Hardware{Inventory: s.inventory, Power: power, Store: s.store, AskLeader: s.askLeaderToRefresh}
	s.handle(hardware)
	s.run("readings of BMCs", hardware.Run)
	rollouts := machines.NewRollouts(s.store, s.view, power, s.me.ID, s.Logger)
	rollouts.MayHaveMissed, rollouts.Clocks = s.peers.mayHaveMissed, s.clocks
	rollouts.Hardware = hardware
	rollouts.Evidence = machines.Evidence(power, s.consoles, s.logs)
	rollouts.Schedulers = map[fleet.Scheduler]scheduler.Scheduler{
		fleet.SchedulerSlurm:      &scheduler.Slurm{State: s.state},
		fleet.SchedulerKubernetes: s.kube,
	}
	s.rollouts = rollouts
	s.run("rollouts", rollouts.Run)
	s.wipes = machines.NewWipes(s.store, s.journal, s.events, s.me.ID, s.Logger, time.Now)
	s.run("orders of wipes", s.wipes.KeepConfirmed)
	s.run("results of wipes", s.wipes.Run)
	return nil
}

// maxRequest returns fleet.Manifest.MaxRequest.
func (s *services) maxRequest() int64 {
	return min(s.peers.maxRequest(), s.tracker.MaxRequest(time.Now()))
}

// openAgents creates what answers the agents of nodes.
func (s *services) openAgents(fleet.Cluster) error {
	service := &agents.Service{
		State:            s.state,
		Blobs:            s.blobStore,
		Journal:          s.journal,
		Enrolled:         s.enrolled,
		Tracker:          s.tracker,
		Allowlist:        s.allowlist,
		Reach:            s.addresses,
		Authority:        s.keys.authority,
		RequestedAddress: s.boot.RequestedAddress,
		NextBoot:         s.boot.NextBoot,
		WipeOrder:        s.wipes.Order,
		MaxRequest:       s.maxRequest,
		Origins:          s.blobs.Seeders,
		Propose:          s.store.Propose,
		Now:              time.Now,
	}
	service.Reports = s.reportPipeline(service)
	s.handle(service)
	return nil
}

// openCluster creates what answers other controllers, changes the list of controllers, and makes backups.
func (s *services) openCluster(fleet.Cluster) error {
	heartbeat := s.health.heartbeat
	s.members = &membership{core: s.core, peers: s.peers, heartbeat: heartbeat, authority: s.keys.authority, now: time.Now}
	others := &peerServer{
		store: s.store, blobs: s.blobs, journal: s.journal, enrolled: s.enrolled,
		epoch: identity.NewID(), heartbeat: heartbeat,
	}
	backups := &backups{
		dir: s.dir, read: s.store.Read, boots: s.view.Boots, blobs: s.blobStore,
		events: s.events, version: s.Version, now: time.Now,
	}
	s.handle(others)
	s.handle(api.RouteList{
		api.AddToken.Bind(s.members.addToken),
		api.JoinController.Bind(api.LimitJoins(s.members.join)),
		api.TransferLeadership.Bind(s.members.transfer),
		api.GetBackup.Bind(backups.send),
	})
	return nil
}

// listenAt opens the ports for nodes at another address of this machine. It returns the function that serves them until its context
// ends.
func (s *services) listenAt(a netip.Addr) (serve func(context.Context) error, err error) {
	control, err := listenControl(a, s.me.Ports)
	if err != nil {
		return nil, err
	}
	components := []component{{"control port", func(ctx context.Context) error { return s.mux.accept(ctx, control) }}}
	serve = func(ctx context.Context) error { return runAll(ctx, components) }
	for _, port := range []struct {
		name string
		open func() (func(context.Context) error, error)
	}{
		{"boot services", func() (func(context.Context) error, error) { return s.boot.Listen(a) }},
		{"seeder", func() (func(context.Context) error, error) {
			return s.seeder.Listen(netip.AddrPortFrom(a, s.me.Ports.Swarm))
		}},
	} {
		run, err := port.open()
		if err != nil {
			ended, cancel := context.WithCancel(context.Background())
			cancel()
			return nil, errors.Join(err, serve(ended)) // closes the ports that are open
		}
		components = append(components, component{port.name, run})
	}
	return serve, nil
}
