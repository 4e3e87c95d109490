package api

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/api/sso"
	"github.com/samara-hpc/samara/internal/boot/nameserver"
	"github.com/samara-hpc/samara/internal/change/diskcheck"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/notify"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/kubernetes"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/node/scheduler"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

// parts are what a server and its handlers are made from. A test replaces those that it is about.
type parts struct {
	Config
	memory *memory

	Inventory     *inventory.Store
	Files         precheck.FileChecker
	SSO           *sso.Client
	Controllers   func() []ControllerView
	Authority     func(fleet.Cluster) (*identity.Authority, error)
	NewKeys       func(fleet.Cluster) (fleet.RotateKeys, error)
	OnSent        func(fleet.Digest, int64)
	OpenRoot      func(fleet.Digest) (replication.BlobReader, error)
	PieceSums     func(fleet.Digest, piecesum.Algorithm) []byte
	RootSums      func(fleet.Digest) []byte
	CheckFormat   func(context.Context, fleet.Entry) error
	Writable      func() error
	ImageContents func(context.Context, fleet.ImageVersion) (diskcheck.Contents, error)
	ConsoleLines  func(ctx context.Context, node string, lines int) []string
}

// newParts returns the parts of a controller that has only m behind it.
func newParts(m *memory) parts {
	return parts{
		Config: Config{
			Store:       m,
			Journal:     m,
			Enrollments: new(observe.Enrollments),
			Sessions:    session.NewIssuer("head", func() ([]byte, error) { return []byte(canary), nil }),
			Logger:      slog.New(slog.DiscardHandler),
			User:        uint32(os.Getuid()),
			Now:         time.Now,
		},
		memory:      m,
		Inventory:   inventory.NewStore(m.State, time.Now),
		Controllers: m.List,
		OnSent:      func(fleet.Digest, int64) {},
		OpenRoot:    (&rootStore{digest: blob(1).Digest, bytes: []byte("{}")}).OpenRoot,
		PieceSums:   sumsOfAll,
		RootSums:    func(d fleet.Digest) []byte { return d[:] },
		CheckFormat: func(context.Context, fleet.Entry) error { return nil },
		Writable:    func() error { return nil },
	}
}

// A testServer is a server with all routes, and those of its parts that tests look at.
type testServer struct {
	*Server
	view     *monitor.View
	changer  *Changer
	status   StatusHandler
	ranges   *RangeHandler
	metrics  *MetricsHandler
	overview *OverviewHandler
	watch    *WatchHandler
}

func (p parts) newServer() *testServer {
	m, store, list := p.memory, p.Store, p.Controllers
	sealKey := func() ([]byte, error) { return make([]byte, 32), nil }
	notifier := notify.New(notify.Config{SealKey: sealKey})
	view := monitor.NewView(monitor.Sources{
		State:         store.State,
		Now:           p.Now,
		Journal:       p.Journal.(monitor.Journal),
		Inventory:     p.Inventory,
		Files:         p.Files,
		Notifier:      notifier,
		ImageContents: p.ImageContents,
		Controllers:   m.Facts,
		BannedPeers:   m.BannedPeers,
		Jobs:          func() scheduler.JobReport { return m.jobs },
	})
	changer := &Changer{
		Store: store, View: view, Inventory: p.Inventory, CheckFormat: p.CheckFormat, Writable: p.Writable,
	}
	s := &testServer{
		view:     view,
		changer:  changer,
		status:   StatusHandler{View: view, Swarms: m, Controllers: list, Own: m.Status},
		ranges:   &RangeHandler{OpenRoot: p.OpenRoot, OnSent: p.OnSent, Logger: p.Logger},
		overview: &OverviewHandler{Store: store, View: view, Inventory: p.Inventory, Swarms: m, Controllers: list},
		watch:    &WatchHandler{Store: store, Inventory: p.Inventory},
	}
	s.metrics = &MetricsHandler{
		Store:      store,
		View:       view,
		Status:     s.status,
		Swarms:     m,
		Ranges:     s.ranges.Ranges,
		DNSQueries: func() nameserver.Queries { return nameserver.Queries{} },
		Logger:     p.Logger,
		Now:        p.Now,
	}
	p.Observer, p.Config.Inventory = view.Observer, p.Inventory
	s.Server = New(p.Config,
		s.status, s.ranges, s.overview, s.watch, s.metrics, m.routes(p.Inventory), overlayRoutes(),
		AttestationHandler{Changer: changer, View: view},
		ClusterHandler{Store: store, View: view, Controllers: list, NewKeys: p.NewKeys},
		ConfigHandler{Store: store, Changer: changer},
		ControllerHandler{Changer: changer, Controllers: list},
		DiskHandler{Changer: changer, View: view},
		EventHandler{Store: store, Events: p.Events},
		ExplainHandler{View: view},
		HardwareHandler{Changer: changer, View: view, Inventory: p.Inventory},
		ImageHandler{Changer: changer, View: view, Swarms: m, OpenRoot: p.OpenRoot},
		KubernetesHandler{Changer: changer, Kubernetes: kubernetes.New(m.State, sealKey)},
		&LoginHandler{SSO: p.SSO, Sessions: p.Sessions, Events: p.Events, Controllers: list, Authority: p.Authority},
		NodeHandler{View: view, ConsoleLines: p.ConsoleLines},
		OperationHandler{Store: store, Changer: changer, View: view},
		OverlayVersionHandler{Changer: changer, Files: p.Files},
		&PackageHandler{View: view, OpenRoot: p.OpenRoot},
		PowerPlanHandler{View: view},
		ProblemHandler{Changer: changer, View: view},
		ProfileHandler{Inventory: p.Inventory},
		PruneHandler{Changer: changer, View: view, SharedBytes: func([]fleet.Blob) int64 { return 0 }},
		RolloutHandler{Store: store, Changer: changer, View: view, Events: p.Events, ImageMap: mapOfAll},
		SecretHandler{Changer: changer},
		SessionHandler{Sessions: p.Sessions, Events: p.Events, Controllers: list, Fingerprint: func() string { return "" }},
		SSOHandler{Changer: changer, SSO: p.SSO, Controllers: list},
		SumsHandler{PieceSums: p.PieceSums, RootSums: p.RootSums, ImageMap: mapOfAll},
		UserHandler{Store: store, Changer: changer, Authority: p.Authority},
		WebhookHandler{Changer: changer, Notifier: notifier, Self: "head"},
		WipeHandler{Changer: changer, View: view},
	)
	return s
}

// rebind replaces the handler of a route, to which no request has come yet.
func (s *testServer) rebind(on Route) {
	s.routes[slices.IndexFunc(s.routes, func(r Route) bool { return r.route == on.route })].serve = on.serve
}

// allRoutes returns the routes of a controller, for tests that send no request.
func allRoutes() []Route { return newParts(new(memory)).newServer().routes }

// pathOf returns the pattern of an endpoint, without the method.
func pathOf(e endpoint) string { return newRequest(e, nil, nil).Path }
