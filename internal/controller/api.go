package controller

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/hostkeys"
	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// openAPI creates the API server, with the handlers of package api and those of the other services.
func (s *services) openAPI(fleet.Cluster) error {
	s.api = api.New(api.Config{
		Store:       s.store,
		Journal:     s.journal,
		Enrollments: s.enrolled,
		Sessions:    s.sessions,
		Events:      s.events,
		Observer:    s.view.Observer,
		Inventory:   s.inventory,
		Logger:      s.Logger,
	}, append(s.openHandlers(), s.handlers...)...)
	s.run("control API", func(ctx context.Context) error { return s.api.Serve(ctx, s.mux.listener(protoHTTP)) })
	return nil
}

// openHandlers gives each subject of the API what it needs.
func (s *services) openHandlers() []api.Handler {
	store, view, list, authority := s.store, s.view, s.members.List, s.keys.authority
	changer := &api.Changer{
		Store:          store,
		View:           view,
		Inventory:      s.inventory,
		CheckFormat:    store.CheckFormat,
		Writable:       store.Ready,
		OverlayContent: s.overlays.Content,
	}
	status := api.StatusHandler{View: view, Swarms: s.swarms, Controllers: list, Own: s.health.Status}
	ranges := &api.RangeHandler{OpenRoot: s.blobs.OpenRoot, OnSent: s.blobs.CountRange, Logger: s.Logger}
	s.metrics = &api.MetricsHandler{
		Store:      store,
		View:       view,
		Status:     status,
		Swarms:     s.swarms,
		Ranges:     ranges.Ranges,
		DNSQueries: s.dns.Queries,
		Logger:     s.Logger,
		Now:        time.Now,
	}
	return []api.Handler{
		status,
		ranges,
		s.metrics,
		s.overlays.Handler(changer),
		api.AttestationHandler{Changer: changer, View: view},
		api.ClusterHandler{
			Store:       store,
			View:        view,
			Controllers: list,
			NewKeys:     s.keys.next,
			Changer:     changer,
			HostKeys:    hostkeys.Rotator{NewSeed: s.keys.newHostKeySeed, Latest: view.Latest, FileIDs: s.overlays.FileIDs},
		},
		api.ConfigHandler{Store: store, Changer: changer},
		api.ControllerHandler{Changer: changer, Controllers: list},
		api.DiskHandler{Changer: changer, View: view},
		api.EventHandler{Store: store, Events: s.events, Inventory: s.inventory},
		api.ExplainHandler{View: view},
		api.HardwareHandler{Changer: changer, View: view, Inventory: s.inventory},
		api.ImageHandler{Changer: changer, View: view, Swarms: s.swarms, OpenRoot: s.blobs.OpenRoot},
		api.KubernetesHandler{Changer: changer, Kubernetes: s.kube},
		&api.LoginHandler{SSO: s.sso, Sessions: s.sessions, Events: s.events, Controllers: list, Authority: authority},
		api.NodeHandler{View: view, ConsoleLines: s.consoles.LastLines},
		api.OperationHandler{Store: store, Changer: changer, View: view},
		api.OverlayVersionHandler{Changer: changer, Files: s.overlays.Checker()},
		&api.OverviewHandler{Store: store, View: view, Inventory: s.inventory, Swarms: s.swarms, Controllers: list},
		&api.PackageHandler{View: view, OpenRoot: s.blobs.OpenRoot},
		api.PowerPlanHandler{View: view, Clock: s.journal.Clock},
		api.ProblemHandler{Changer: changer, View: view},
		api.ProfileHandler{Inventory: s.inventory},
		api.PruneHandler{Changer: changer, View: view, Started: s.health.started, SharedBytes: s.blobStore.SharedBytes},
		api.RolloutHandler{
			Store:    store,
			Changer:  changer,
			View:     view,
			Events:   s.events,
			ImageMap: s.blobs.Map,
			SoftRebootObstacle: func(root fleet.Digest, legacy bool) string {
				return image.SoftRebootObstacle(s.blobStore, root, legacy)
			},
		},
		api.SecretHandler{Changer: changer},
		api.SessionHandler{Sessions: s.sessions, Events: s.events, Controllers: list, Fingerprint: s.dashboardFingerprint},
		api.SSOHandler{Changer: changer, SSO: s.sso, Controllers: list},
		api.SumsHandler{PieceSums: s.blobs.PieceSums, RootSums: s.blobStore.EncodedRootSums, ImageMap: s.blobs.Map},
		api.UserHandler{Store: store, Changer: changer, Authority: authority},
		&api.WatchHandler{Store: store, Inventory: s.inventory},
		api.WebhookHandler{Changer: changer, Notifier: s.notifier, Self: s.me.ID},
		api.WipeHandler{Changer: changer, View: view},
	}
}

// openSocket opens the Unix socket for commands on this machine. On a full or read-only disk it is created later.
func (s *services) openSocket(fleet.Cluster) error {
	socket, err := api.ListenSocket(s.Socket)
	full := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
	if err != nil && !full && !errors.Is(err, syscall.EROFS) {
		return err
	}
	if err != nil {
		s.Logger.Error("commands on this machine need --server until the socket can be created", "err", err)
	}
	s.run("local socket", func(ctx context.Context) error {
		for socket == nil {
			if retry.Sleep(ctx, time.Second) != nil {
				return nil
			}
			socket, _ = api.ListenSocket(s.Socket)
		}
		return s.api.Serve(ctx, socket)
	})
	return nil
}

// openMetrics opens the port for metrics over plain HTTP, if one is configured.
func (s *services) openMetrics(fleet.Cluster) error {
	if !s.Metrics.IsValid() {
		return nil
	}
	l, err := net.Listen("tcp", s.Metrics.String())
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return fmt.Errorf("metrics: port %d of %s is in use; name another with --metrics (ss -ltnp names the program that holds it): %w", s.Metrics.Port(), s.Metrics.Addr(), err)
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return fmt.Errorf("metrics: %s is not an address of this machine (ip address shows those it has): %w", s.Metrics.Addr(), err)
	case err != nil:
		return fmt.Errorf("metrics: %w", err)
	}
	s.run("metrics", func(ctx context.Context) error { return s.metrics.ServeMetrics(ctx, l) })
	return nil
}
