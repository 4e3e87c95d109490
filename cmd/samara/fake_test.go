package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/api/sso"
	"github.com/samara-hpc/samara/internal/boot/nameserver"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/change/hostkeys"
	"github.com/samara-hpc/samara/internal/image/rootfs"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/notify"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/kubernetes"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// serveScript starts a fake controller for one script, at SAMARA_SOCKET, and at $SERVER with $IDENTITY.
func serveScript(env *testscript.Env) error {
	m := &fakeController{began: time.Now().Add(-48*time.Hour - 30*time.Minute), leader: "head"}
	env.Values[controllerKey{}] = m
	ca, caKey, err := m.begin()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "samara")
	if err != nil {
		return err
	}
	socket, err := api.ListenSocket(filepath.Join(dir, "s"))
	if err != nil {
		return err
	}
	port, err := listenTLS(ca, caKey, filepath.Join(env.WorkDir, "admin"))
	if err != nil {
		return err
	}
	packaging, err := filepath.Abs("../../packaging")
	if err != nil {
		return err
	}
	server := m.server()
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	for _, l := range []net.Listener{socket, port} {
		running.Go(func() {
			if err := server.Serve(ctx, l); err != nil {
				panic(err)
			}
		})
	}
	env.Defer(func() {
		cancel()
		running.Wait()
		_ = os.RemoveAll(dir)
	})
	if err := errors.Join(writeRoot(env.WorkDir), serveRegistry(env)); err != nil {
		return err
	}
	env.Setenv("SAMARA_SOCKET", socket.Addr().String())
	env.Setenv("XDG_CONFIG_HOME", filepath.Join(env.WorkDir, "xdg"))
	env.Setenv("PACKAGING", packaging)
	env.Setenv("SERVER", port.Addr().String())
	env.Setenv("IDENTITY", filepath.Join(env.WorkDir, "admin"))
	return nil
}

// writeRoot writes what looks like a root filesystem that boots into the directory rootfs, and as a tar into debian.tar.
func writeRoot(dir string) error {
	root := filepath.Join(dir, "rootfs")
	for _, name := range []string{"sbin/init", "boot/vmlinuz-6.12.0", "lib/modules/6.12.0/modules.dep"} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o755), os.WriteFile(filepath.Join(root, name), nil, 0o755)); err != nil {
			return err
		}
	}
	tree, err := rootfs.ReadDirectory(context.Background(), root)
	if err != nil {
		return err
	}
	f, err := os.Create(filepath.Join(dir, "debian.tar"))
	if err != nil {
		return err
	}
	return errors.Join(tree.WriteTar(f), f.Close())
}

// serveRegistry starts a registry at $REGISTRY, which $PROXY answers for, too. It has site/compute:9, the root filesystem of writeRoot, and
// debian, which lacks everything that boots.
func serveRegistry(env *testscript.Env) error {
	handler := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	encrypted, plain := httptest.NewTLSServer(handler), httptest.NewServer(handler)
	env.Defer(encrypted.Close)
	env.Defer(plain.Close)
	host := encrypted.Listener.Addr().String()
	osRelease := filepath.Join(env.WorkDir, "container", "etc", "os-release")
	if err := errors.Join(os.MkdirAll(filepath.Dir(osRelease), 0o755), os.WriteFile(osRelease, []byte("ID=debian\n"), 0o644)); err != nil {
		return err
	}
	for image, dir := range map[string]string{"site/compute:9": "rootfs", "debian:latest": "container"} {
		if err := pushDirectory(encrypted.Client().Transport, host+"/"+image, filepath.Join(env.WorkDir, dir)); err != nil {
			return err
		}
	}
	authority := filepath.Join(env.WorkDir, "registry.crt")
	env.Setenv("REGISTRY", host)
	env.Setenv("PROXY", plain.URL)
	env.Setenv("SSL_CERT_FILE", authority)
	env.Setenv("XDG_CACHE_HOME", filepath.Join(env.WorkDir, "cache"))
	return os.WriteFile(authority, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: encrypted.Certificate().Raw}), 0o600)
}

// pushDirectory pushes an image of one layer.
func pushDirectory(transport http.RoundTripper, image, dir string) error {
	tree, err := rootfs.ReadDirectory(context.Background(), dir)
	if err != nil {
		return err
	}
	var tar bytes.Buffer
	if err := tree.WriteTar(&tar); err != nil {
		return err
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(tar.Bytes())), nil })
	if err != nil {
		return err
	}
	i, err := mutate.AppendLayers(empty.Image, layer)
	if err != nil {
		return err
	}
	config, err := i.ConfigFile()
	if err != nil {
		return err
	}
	config = config.DeepCopy()
	config.OS, config.Architecture = "linux", "amd64"
	if i, err = mutate.ConfigFile(i, config); err != nil {
		return err
	}
	ref, err := name.ParseReference(image)
	if err != nil {
		return err
	}
	return remote.Write(ref, i, remote.WithTransport(transport))
}

// listenTLS listens like a controller's control port, and creates the identity of an admin.
func listenTLS(ca, caKey []byte, dir string) (net.Listener, error) {
	authority, err := identity.ParseAuthority(ca, caKey)
	if err != nil {
		return nil, err
	}
	issue := func(s identity.Subject) (chain, keyPEM []byte, err error) {
		key, keyPEM, err := identity.NewKey()
		if err != nil {
			return nil, nil, err
		}
		chain, err = authority.Issue(s, key.Public(), nil, time.Now(), time.Hour)
		return chain, keyPEM, err
	}
	chain, key, err := issue(identity.Subject{Role: identity.RoleController, Name: "head"})
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(chain, key)
	if err != nil {
		return nil, err
	}
	config := identity.ServerConfig(func() []byte { return ca }, func() (*tls.Certificate, error) { return &pair, nil }, []string{"http/1.1"})
	chain, key, err = issue(identity.ClusterAdmin())
	if err != nil {
		return nil, err
	}
	if err := errors.Join(os.Mkdir(dir, 0o700),
		os.WriteFile(filepath.Join(dir, "ca.crt"), ca, 0o600),
		os.WriteFile(filepath.Join(dir, "admin.crt"), chain, 0o600),
		os.WriteFile(filepath.Join(dir, "admin.key"), key, 0o600)); err != nil {
		return nil, err
	}
	return tls.Listen("tcp", "127.0.0.1:0", config)
}

// A fakeController has a real state, and answers everything else from memory.
type fakeController struct {
	statetest.Store
	began  time.Time
	mu     sync.Mutex
	leader string
	swarm  tracker.SwarmView // but its Image
	asking bool              // the unknown machine asks now
	roots  sync.Map          // []byte by fleet.Digest

	prefetched int64 // bytes that p1 has of its next image

	wipeReport atomic.Pointer[fleet.WipeReport] // of n2
}

type controllerKey struct{}

// begin creates a cluster with one controller and the network boot, and returns its authority.
func (m *fakeController) begin() (ca, caKey []byte, err error) {
	if ca, caKey, err = identity.NewAuthority("hall3", time.Now()); err != nil {
		return nil, nil, err
	}
	key := make(fleet.Secret, 32)
	_, err = m.Propose(context.Background(), fleet.Entry{Command: fleet.InitCluster{
		Cluster: fleet.Cluster{Name: "hall3", ID: "42", Format: fleet.Format, CA: ca, CAKey: caKey, MeshKey: key, IDKey: key,
			Controllers: []fleet.Controller{{ID: "head", Address: netip.MustParseAddr("10.1.0.1"), Ports: fleet.DefaultPorts}}},
		Networks: []fleet.Network{{Name: "boot", Subnet: netip.MustParsePrefix("10.1.0.0/24"), Gateway: netip.MustParseAddr("10.1.0.13"), DHCP: fleet.DHCPFull}},
	}})
	return ca, caKey, err
}

func (m *fakeController) Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error) {
	if _, err := m.Read(ctx, fleet.Default); err != nil {
		return 0, err
	}
	return m.Store.Propose(ctx, e)
}

func (m *fakeController) Read(_ context.Context, c fleet.Consistency) (fleet.State, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.leader == "" && c != fleet.Stale {
		return fleet.State{}, fmt.Errorf("%w: no controller leads", fleet.ErrUnavailable)
	}
	return m.State(), nil
}

// Import adds a version of 1 MB.
func (m *fakeController) Import(ctx context.Context, r api.ImportRequest, progress func(api.Progress)) (fleet.ImageVersion, error) {
	if _, err := io.Copy(io.Discard, r.Tar); err != nil {
		return fleet.ImageVersion{}, err
	}
	const n = 1e6
	progress(api.Progress{Note: "the image is compressed with xz"})
	progress(api.Progress{Step: "squashfs", Done: n, Total: n})
	progress(api.Progress{Warning: "no initramfs hooks for " + r.Source})
	blob := func(b byte) fleet.Blob { return fleet.Blob{Digest: fleet.Digest{b}, Size: n} }
	v := fleet.ImageVersion{Root: blob(1), Torrent: blob(2), Kernel: blob(3), Initramfs: blob(4), Arch: "amd64",
		KernelRelease: "6.12.0", Source: r.Source, Imported: time.Now(), Kernels: []fleet.Kernel{{Name: "6.1.0", Kernel: blob(5), Initramfs: blob(6)}}}
	if r.Name == "gpu" {
		v.Findings = []fleet.Finding{
			{Status: fleet.FindingWarning, Message: "kernel 6.1.0 lacks nvidia", Fix: "install nvidia-kernel-dkms"},
		}
	}
	if _, err := m.Propose(ctx, fleet.Entry{Command: fleet.AddImageVersion{Image: r.Name, Version: v, Stage: r.Stage, Holders: []string{"head"}}, At: time.Now(), Author: r.Author, Message: r.Message}); err != nil {
		return fleet.ImageVersion{}, err
	}
	i, _ := m.State().Image(r.Name)
	made := i.Versions[len(i.Versions)-1]
	for _, w := range api.BootWarnings(m.State(), fleet.ImageRef{Name: r.Name, Version: made.Number}, nil) {
		progress(api.Progress{Warning: w})
	}
	return made, nil
}

// UnknownMachines returns one that asked long ago, or after "ask" just now, until a node has its MAC address.
func (m *fakeController) UnknownMachines() []fleet.UnknownMachine {
	u := fleet.UnknownMachine{MAC: fleet.MAC{0x52, 0x54, 0, 0, 0, 9}, First: m.began, Last: m.began, Requests: 3, From: "eth1",
		Firmware: "UEFI x86-64", VendorClass: "PXEClient\x1b[2J:Arch:00007"}
	if _, known := m.State().NodeByMAC(u.MAC); known {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.asking {
		u.Last, u.Networks = time.Now(), []string{"boot"}
	}
	return []fleet.UnknownMachine{u}
}

func (m *fakeController) Boots(node string) []fleet.Boot {
	if b, ok := m.Latest()[node]; ok {
		return []fleet.Boot{b}
	}
	return nil
}

// Latest returns a successful boot of n2, with debian:1 if there is one, and a failed one of n3.
func (m *fakeController) Latest() map[string]fleet.Boot {
	var runs fleet.ImageRef
	if _, ok := m.State().Image("debian"); ok {
		runs = fleet.ImageRef{Name: "debian", Version: 1}
	}
	phases := []fleet.PhaseEvent{
		{Phase: fleet.PhaseDHCP, At: m.began, Detail: "UEFI x86-64"},
		{Phase: fleet.PhaseScript, At: m.began.Add(2 * time.Second)},
		{Phase: fleet.PhaseImage, At: m.began.Add(10 * time.Second)},
	}
	return m.withPrefetchers(m.withServers(map[string]fleet.Boot{
		"n2": {ID: "b2", Node: "n2", MAC: fleet.MAC{2, 0, 0, 0, 0, 2}, LastSeen: time.Now(), Image: runs,
			UserProcesses: new(false),

			Wipe:   m.wipeReport.Load(),
			Phases: append(phases, fleet.PhaseEvent{Phase: fleet.PhaseReady, At: m.began.Add(11 * time.Second)}),
			Health: fleet.HealthReport{Hardware: fleet.Hardware{
				CPUs: 128, Sockets: 2, Cores: 64, MemoryGiB: 252, GPUs: 4, GPUFiles: "/dev/nvidia[0-3]",
			}},
			Swarm: fleet.SwarmReport{
				Have: 523e6, Complete: true, FromPeers: 523e6, Uploaded: 1e9, Paused: "seed_after_boot is never", Ended: true,
			}},
		"n3": {ID: "b3", Node: "n3", MAC: fleet.MAC{2, 0, 0, 0, 0, 3}, LastSeen: time.Now(), Phases: phases[:2], Failure: "modules: virtio_net: not found"},
	}))
}

func (m *fakeController) Crashes() map[string]time.Time { return nil }

func (m *fakeController) Broken() map[string]fleet.Boot { return nil }

func (m *fakeController) PrecedenceOf(_ string, at time.Time) observe.Precedence {
	return observe.Precedence{At: at}
}

func (m *fakeController) LastImage(node string) fleet.ImageRef { return m.Latest()[node].Image }

// Inventory returns the disks of n2: two blank NVMe drives, and a disk with a filesystem.
func (m *fakeController) Inventory(node string) (fleet.DiskInventory, time.Time, bool) {
	disk := func(name string, kind fleet.DiskKind, model, serial, path string) fleet.FoundDisk {
		return fleet.FoundDisk{
			Name: name, Kind: kind, Model: model, Serial: serial, BusPath: path, Size: 3840e9, SectorSize: 512,
		}
	}
	disks := []fleet.FoundDisk{
		disk("sda", fleet.DiskHDD, "ST4000", "ZC1", "pci-0000:00:17.0-ata-1"),
		disk("nvme0n1", fleet.DiskNVMe, "PM9A3", "S61", "pci-0000:41:00.0-nvme-1"),
		disk("nvme1n1", fleet.DiskNVMe, "PM9A3", "S62", "pci-0000:42:00.0-nvme-1"),
	}
	disks[0].Content = fleet.DiskContent{Type: "ext4", Label: "old"}
	if node != "n2" {
		return fleet.DiskInventory{}, time.Time{}, false
	}
	return fleet.DiskInventory{Disks: disks}, m.began, true
}

// Warnings returns one about a node that never booted.
func (m *fakeController) Warnings() map[string][]fleet.Warning {
	return map[string][]fleet.Warning{"arm1": {{Node: "arm1", Phase: fleet.PhaseDHCP, Reason: "node arm1 boots with UEFI arm64, for which this controller has no loader",
		First: m.began, At: time.Now()}}}
}

func (m *fakeController) Status() api.Status {
	m.mu.Lock()
	leader := m.leader
	m.mu.Unlock()
	s := api.Status{ID: "head", Version: "1.0", Role: "leader", Leader: leader, Quorum: leader != "", Uptime: 90 * time.Minute, Members: 1,
		Blobs: api.BlobUsage{Count: 4, Bytes: 600e6}, Disk: api.DiskUsage{Free: 70e9,
			Size: 100e9}, Seeding: replication.Seeding{Torrents: 1, Peers: 2, OriginBytes: 523e6}}
	return s
}

// List returns the state's controllers, all of them alive. Only head renews its certificate when the CA changes.
func (m *fakeController) List() []api.ControllerView {
	m.mu.Lock()
	defer m.mu.Unlock()
	cluster, _ := m.State().Cluster()
	begin, _ := m.StateAt(1)
	first, _ := begin.Cluster()
	ca, _ := identity.AuthorityID(cluster.CA)
	firstCA, _ := identity.AuthorityID(first.CA)
	all := make([]api.ControllerView, len(cluster.Controllers))
	for i, c := range cluster.Controllers {
		all[i] = api.ControllerView{ID: c.ID, Address: netip.AddrPortFrom(c.Address, c.Ports.Control), Role: api.RoleVoter, Alive: true,
			Seen: time.Now(), Version: "1.0", Blobs: 4, Disk: api.DiskUsage{Free: 70e9, Size: 100e9}, Self: c.ID == "head", CA: firstCA}
		if all[i].Self {
			all[i].CA = ca
		}
		if c.ID == m.leader {
			all[i].Role = api.RoleLeader
		}
	}
	return all
}

// server returns an API server that m answers.
func (m *fakeController) server() *api.Server {
	logger := slog.New(slog.DiscardHandler)
	log := events.Open(events.Config{Dir: os.DevNull, Logger: logger})
	sealKey := func() ([]byte, error) { return make([]byte, 32), nil }
	notifier := notify.New(notify.Config{State: m.State, Log: log, SealKey: sealKey}) // it does not run
	readings := inventory.NewStore(m.State, time.Now)
	view := monitor.NewView(monitor.Sources{
		State:       m.State,
		Now:         time.Now,
		Journal:     m,
		Inventory:   readings,
		Notifier:    notifier,
		Controllers: m.Facts,
		Addresses:   func() map[string]fleet.Addresses { return nil },
		BannedPeers: m.BannedPeers,
		ImageContents: func(context.Context, fleet.ImageVersion) (diskcheck.Contents, error) {
			return diskcheck.Contents{
				Programs: map[string]bool{"mkfs.ext4": true, "mkfs.xfs": true, "mkswap": true, "mount": true},
				Modules:  map[string]bool{"ext4": true, "raid0": true, "xfs": true},
			}, nil
		},
	})
	changer := &api.Changer{
		Store:       m,
		View:        view,
		Inventory:   readings,
		CheckFormat: func(context.Context, fleet.Entry) error { return nil },
		Writable:    func() error { return nil },
	}
	status := api.StatusHandler{View: view, Swarms: m, Controllers: m.List, Own: m.Status}
	metrics := &api.MetricsHandler{
		Store:      m,
		View:       view,
		Status:     status,
		Swarms:     m,
		Ranges:     new(api.RangeHandler).Ranges,
		DNSQueries: func() nameserver.Queries { return nameserver.Queries{} },
		Logger:     logger,
		Now:        time.Now,
	}
	config := api.Config{Store: m, Events: log, Observer: view.Observer, Logger: logger, User: uint32(os.Getuid())}
	config.Inventory = readings
	config.Sessions = session.NewIssuer("head", sealKey)
	sessions, provider := config.Sessions, sso.NewClient(sealKey, time.Now)
	return api.New(config,
		m, status, metrics, machineRoutes(), m.hardwareRoutes(readings),
		api.AttestationHandler{Changer: changer, View: view},
		api.ClusterHandler{
			Store: m, View: view, Controllers: m.List, NewKeys: newKeys, Changer: changer, HostKeys: m.rotator(),
		},
		api.ConfigHandler{Store: m, Changer: changer},
		api.ControllerHandler{Changer: changer, Controllers: m.List},
		api.DiskHandler{Changer: changer, View: view},
		api.EventHandler{Store: m, Events: log},
		api.ExplainHandler{View: view},
		api.HardwareHandler{Changer: changer, View: view, Inventory: readings},
		api.ImageHandler{Changer: changer, View: view, Swarms: m, OpenRoot: m.OpenRoot},
		api.KubernetesHandler{Changer: changer, Kubernetes: kubernetes.New(m.State, sealKey)},
		&api.LoginHandler{SSO: provider, Sessions: sessions, Events: log, Controllers: m.List, Authority: authorityOf},
		api.NodeHandler{View: view},
		api.OperationHandler{Store: m, Changer: changer, View: view},
		api.OverlayVersionHandler{Changer: changer},
		&api.OverviewHandler{Store: m, View: view, Inventory: readings, Swarms: m, Controllers: m.List},
		&api.PackageHandler{View: view, OpenRoot: m.OpenRoot},
		api.PowerPlanHandler{View: view},
		api.ProblemHandler{Changer: changer, View: view},
		api.ProfileHandler{Inventory: readings},
		api.PruneHandler{Changer: changer, View: view, SharedBytes: func([]fleet.Blob) int64 { return 0 }},
		api.RolloutHandler{Store: m, Changer: changer, View: view, Events: log},
		api.SecretHandler{Changer: changer},
		api.SessionHandler{Sessions: sessions, Events: log, Controllers: m.List},
		api.SSOHandler{Changer: changer, SSO: provider, Controllers: m.List},
		api.UserHandler{Store: m, Changer: changer, Authority: authorityOf},
		&api.WatchHandler{Store: m, Inventory: readings},
		api.WebhookHandler{Changer: changer, Notifier: notifier},
		api.WipeHandler{Changer: changer, View: view},
	)
}

// Routes implements api.Handler.
func (m *fakeController) Routes() []api.Route {
	return []api.Route{
		api.ImportImage.Bind(m.Import),
		api.AddToken.Bind(func(_ context.Context, _ *api.Request, r api.TokenRequest) (api.JoinToken, error) {
			return api.JoinToken{Token: "samara-join.a.b.c", Expires: time.Now().Add(time.Duration(r.Life) * time.Second)}, nil
		}),
		api.GetHostFiles.Bind(func(context.Context, *api.Request, api.None) (api.HostFiles, error) {
			return api.HostFiles{}, nil
		}),
		api.ListOverlays.Bind(func(context.Context, *api.Request, api.None) ([]api.OverlayView, error) {
			return []api.OverlayView{{Overlay: fleet.Overlay{Name: "chrony"}, Shipped: true}}, nil
		}),
		api.TransferLeadership.Bind(m.transfer),
		api.GetBackup.Bind(fakeBackup),
	}
}

// authorityOf returns the authority of a cluster whose key is not sealed.
func authorityOf(c fleet.Cluster) (*identity.Authority, error) {
	return identity.ParseAuthority(c.CAs(), c.CAKey)
}

// newKeys creates the successors of such a cluster's keys.
func newKeys(c fleet.Cluster) (next fleet.RotateKeys, err error) {
	old, err := authorityOf(c)
	if err != nil {
		return next, err
	}
	if next.CA, next.CAKey, err = identity.NewAuthority(c.Name, time.Now()); err == nil {
		next.MeshKey = make(fleet.Secret, 32)
		next.OldCA, err = old.CrossSign(next.CA)
	}
	return next, err
}

// rotator returns a Rotator whose seeds are not sealed. No boot of m has files, so no node lags.
func (m *fakeController) rotator() hostkeys.Rotator {
	return hostkeys.Rotator{
		NewSeed: func() (fleet.Secret, error) { return fleet.Secret("seed"), nil },
		Latest:  m.Latest,
		FileIDs: func(context.Context, []overlay.NodeImage) (map[string]fleet.NodeFiles, error) { return nil, nil },
	}
}

// transfer makes another controller the leader.
func (m *fakeController) transfer(_ context.Context, _ *api.Request, r api.TransferRequest) (api.None, error) {
	for _, v := range m.List() {
		if v.ID == r.To || r.To == "" && v.Role != api.RoleLeader {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.leader = v.ID
			return api.None{}, nil
		}
	}
	return api.None{}, fmt.Errorf("controller %q: %w", r.To, fleet.ErrNotFound)
}

// releasedBackup is a backup of 0.4.0 without images. It is read before a script changes the directory.
var releasedBackup, _ = os.ReadFile("../../test/suites/releases/testdata/format18/backup.tar")

// fakeBackup writes releasedBackup, whatever images are wanted. Asked for all, it damages the cluster's id.
func fakeBackup(_ context.Context, r *api.Request, w *api.StreamWriter) error {
	backup := releasedBackup
	if r.Param(api.BlobsParam) == string(api.AllImages) {
		backup = bytes.Replace(backup, []byte(`"cluster_id": "b`), []byte(`"cluster_id": "c`), 1)
	}
	_, err := w.Write(backup)
	return err
}

func (m *fakeController) Swarm(ref fleet.ImageRef) (tracker.SwarmView, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.swarm
	v.Image = ref
	return v, nil
}

func (m *fakeController) BannedPeers() []problem.BannedPeer {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.swarm.BannedPeers
}

func doneSwarm() tracker.SwarmView {
	return tracker.SwarmView{
		Image: fleet.ImageRef{Name: "debian", Version: 3}, Size: 1.2e9, Pieces: 1200,
		Nodes: tracker.SwarmNodes{Total: 312, Complete: 312}, Sent: 1.236e9, Ratio: 1.03,
		Controllers: []replication.SwarmController{{ID: "head1", Alive: true, Seeds: true, Sent: 1.236e9, Ratio: 1.03}},
		Racks:       []tracker.SwarmRack{{Name: "r1", Nodes: 312, Complete: 312, Have: 1}},
	}
}

// busySwarm has 21 racks of 10 nodes: r1 to r5 are complete, r6 to r19 partial, r20 and r21 empty.
func busySwarm() tracker.SwarmView {
	v := doneSwarm()
	v.Nodes = tracker.SwarmNodes{Total: 210, Complete: 50, Fetching: 140, Silent: 20, Paused: 2}
	v.Rate, v.ETA = 1.4e9, 90*time.Second
	v.Racks = nil
	for i := 1; i <= 21; i++ {
		r := tracker.SwarmRack{Name: fmt.Sprintf("r%02d", i), Nodes: 10}
		switch {
		case i <= 5:
			r.Complete, r.Have = 10, 1
		case i < 20:
			r.Have = 0.05 * float64(i-5)
		}
		v.Racks = append(v.Racks, r)
	}
	v.Controllers = []replication.SwarmController{
		{ID: "head1", Alive: true, Seeds: true, Peers: 64, Sent: 600e6, Copied: 1.2e9, Ratio: 0.5, Rate: 24e6, Unsent: 12},
		{ID: "head2", Alive: true, Unsent: 1200},
		{ID: "head3", Sent: 636e6, Ratio: 0.53},
	}
	return v
}

func sickSwarm() tracker.SwarmView {
	v := doneSwarm()
	v.Nodes = tracker.SwarmNodes{Total: 312, Complete: 311, Fetching: 1}
	v.Racks = []tracker.SwarmRack{{Nodes: 2, Complete: 2, Have: 1}, {Name: "r1", Nodes: 310, Complete: 309, Have: 0.999}}
	v.Stragglers = []tracker.Straggler{{Node: "n9", Rack: "r1", Have: 0.997, Rate: 120e3, Reason: "its link is slow"}}
	v.BannedPeers = []problem.BannedPeer{{Node: "n7", Address: netip.MustParseAddr("10.1.0.7"), BannedBy: 4}}
	return v
}

func (m *fakeController) Present(node string) fleet.Boot { return m.Latest()[node] }

func (m *fakeController) MACOfBoot(_, _ string) (fleet.MAC, bool) { return fleet.MAC{}, false }

func (m *fakeController) WarningsOf(node string) []fleet.Warning { return m.Warnings()[node] }

func (m *fakeController) Facts() (problem.Self, []problem.Controller) {
	status := m.Status()
	return problem.Self{ID: status.ID, Leader: status.Leader}, nil
}

func (*fakeController) RecordWarning(fleet.Warning) {}

func (m *fakeController) Runs(string) bool { return false }
