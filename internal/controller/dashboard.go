package controller

import (
	"cmp"
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/api/dashboard"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/api/sso"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// DashboardConfig configures the dashboard. The zero value serves it at the controller's address, on
// dashboard.DefaultPort, with the controller's own certificate.
type DashboardConfig struct {
	Off         bool
	Listen      netip.AddrPort
	URL         string // at which browsers reach it, without a path
	Certificate string // file with the site's certificate chain
	Key         string // file with its private key
}

// openDashboard opens the dashboard's port. It is not the control port, where browsers would ask their users for a
// client certificate.
func (s *services) openDashboard(fleet.Cluster) error {
	c := s.Dashboard
	s.sessions = session.NewIssuer(s.me.ID, s.sessionKey)
	s.sso = sso.NewClient(s.keys.sealKey, time.Now)
	s.followSessions()
	if c.Off {
		return nil
	}
	at := cmp.Or(c.Listen, netip.AddrPortFrom(s.me.Address, dashboard.DefaultPort))
	named := at
	if at.Addr().IsUnspecified() {
		named = netip.AddrPortFrom(s.me.Address, at.Port())
	}
	url, certificate := cmp.Or(c.URL, "https://"+named.String()), s.dir.certificate
	if c.Certificate != "" {
		site, err := dashboard.LoadCertificate(c.Certificate, c.Key, url, s.Logger)
		if err != nil {
			return err
		}
		certificate = site.Current
	}
	l, err := net.Listen("tcp", at.String())
	if err != nil {
		err = fmt.Errorf("dashboard: %w; choose another address with --dashboard, or --dashboard off", err)
		if c != (DashboardConfig{}) {
			return err
		}
		s.Logger.Error("serving no dashboard", "err", err) // a port that nobody asked for must not stop boots
		return nil
	}
	s.dashboardURL = url
	isUnknown := func(a netip.Addr) bool { return api.IsUnknownIPv6(s.state(), a) }
	conns := newAnonymousConns("dashboard", maxAnonymousConns, isUnknown, s.Logger)
	l = tls.NewListener(anonymousListener{l, conns}, &tls.Config{
		MinVersion:     tls.VersionTLS13,
		NextProtos:     []string{"h2", protoHTTP}, // over HTTP/1.1, browsers open no more than six streams to a host
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return certificate() },
	})
	s.run("dashboard", func(ctx context.Context) error {
		return s.api.ServeBrowsers(ctx, l, func(routes http.Handler) http.Handler {
			return dashboard.Handler(routes, s.otherDashboards)
		})
	})
	return nil
}

// sessionKey returns the key that signs sessions. No backup has it, and a rotation of the cluster's keys replaces it.
func (s *services) sessionKey() ([]byte, error) {
	seal, err := s.keys.sealKey()
	if err != nil {
		return nil, err
	}
	cluster, _ := s.state().Cluster()
	return hkdf.Key(sha256.New, seal, cluster.MeshKey, "samara sessions", sha256.Size)
}

// followSessions has the sessions learn the events that this controller has, and then new ones as they come.
func (s *services) followSessions() {
	atOnce, cancel := context.WithCancel(context.Background())
	cancel()
	news, cursor := s.events.After(atOnce, events.Cursor{})
	for len(news) > 0 {
		s.sessions.Learn(news)
		news, cursor = s.events.After(atOnce, cursor)
	}
	s.followEvents("sessions", cursor, s.sessions.Learn)
}

// otherDashboards returns the URLs of the other controllers' dashboards.
func (s *services) otherDashboards() (urls []string) {
	for _, p := range s.peers.all() {
		if p.Heartbeat.Dashboard != "" {
			urls = append(urls, p.Heartbeat.Dashboard)
		}
	}
	return urls
}

// dashboardFingerprint implements api.SessionHandler.Fingerprint.
func (s *services) dashboardFingerprint() string {
	own, err := s.dir.certificate()
	if err != nil || s.Dashboard.Certificate != "" {
		return ""
	}
	return fmt.Sprintf("%x", sha256.Sum256(own.Leaf.Raw))
}
