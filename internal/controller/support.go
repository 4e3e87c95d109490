package controller

// This file answers the requests of samara support-bundle.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/sealing"
	"github.com/samara-hpc/samara/internal/monitor/redact"
	"github.com/samara-hpc/samara/internal/monitor/runtimeprofile"
	"github.com/samara-hpc/samara/internal/overlay/nodefiles"
)

const (
	recentLogSize  = 256 << 10 // bytes that a recentLog keeps at least; it keeps up to twice as many
	peerLogTimeout = 5 * time.Second
	pprofTimeout   = 20 * time.Second // for a slow controller to send its profiles, besides their duration
)

// A recentLog keeps the latest lines of this controller's log in memory, so that one support bundle has the logs of
// all controllers. Its methods are safe for concurrent use.
type recentLog struct {
	mu           sync.Mutex
	older, newer []byte
}

// copyOf returns a logger that writes to logger and to l.
func (l *recentLog) copyOf(logger *slog.Logger) *slog.Logger {
	return slog.New(slog.NewMultiHandler(logger.Handler(), slog.NewTextHandler(l, nil)))
}

// Write adds one whole line.
func (l *recentLog) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.newer) >= recentLogSize {
		l.older, l.newer = l.newer, nil
	}
	l.newer = append(l.newer, line...)
	return len(line), nil
}

func (l *recentLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.older) + string(l.newer)
}

// openSupport adds the endpoints for support bundles.
func (s *services) openSupport(fleet.Cluster) error {
	s.handle(api.RouteList{
		api.Redact.Bind(s.redact),
		api.ControllerLogs.Bind(s.controllerLogs),
		api.RecordPprof.Bind(s.controllerPprofs),
		api.PeerPprof.Bind(ownPprof),
		api.PeerControllerLog.Bind(
			func(context.Context, *api.Request, api.None) (api.ControllerLog, error) { return s.ownLog(), nil }),
	})
	return nil
}

func (s *services) ownLog() api.ControllerLog {
	return api.ControllerLog{ID: s.me.ID, Text: s.recent.String()}
}

// controllerLogs returns the recent logs of all controllers.
func (s *services) controllerLogs(ctx context.Context, r *api.Request, _ api.None) ([]api.ControllerLog, error) {
	ctx, cancel := context.WithTimeout(ctx, peerLogTimeout)
	defer cancel()
	cluster, _ := r.State.Cluster()
	logs := make([]api.ControllerLog, len(cluster.Controllers))
	var asking sync.WaitGroup
	for i, c := range cluster.Controllers {
		if c.ID == s.me.ID {
			logs[i] = s.ownLog()
			continue
		}
		asking.Go(func() {
			log, err := s.peer.ControllerLog(ctx, controlAddress(c.Address, c.Ports))
			logs[i] = api.ControllerLog{ID: c.ID, Text: log.Text}
			if err != nil {
				logs[i].Error = err.Error()
			}
		})
	}
	asking.Wait()
	return logs, nil
}

func ownPprof(ctx context.Context, r api.PprofRequest, _ func(api.Progress)) (map[string][]byte, error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	profiles, err := runtimeprofile.Record(ctx, r.Duration)
	if errors.Is(err, runtimeprofile.ErrRunning) {
		err = fmt.Errorf("%w: %w", fleet.ErrUnavailable, err)
	}
	return profiles, err
}

// controllerPprofs profiles all controllers at the same time.
func (s *services) controllerPprofs(
	ctx context.Context, r api.PprofRequest, _ func(api.Progress),
) ([]api.ControllerPprof, error) {
	if err := r.Check(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, r.Duration+pprofTimeout)
	defer cancel()
	cluster, _ := s.state().Cluster()
	all := make([]api.ControllerPprof, len(cluster.Controllers))
	var asking sync.WaitGroup
	for i, c := range cluster.Controllers {
		all[i].ID = c.ID
		asking.Go(func() {
			var err error
			if c.ID == s.me.ID {
				all[i].Profiles, err = ownPprof(ctx, r, nil)
			} else {
				all[i].Profiles, err = s.peer.Pprof(ctx, controlAddress(c.Address, c.Ports), r)
			}
			if errors.Is(err, fleet.ErrNoRoute) {
				all[i].Error = "its release records none; upgrade it"
			} else if err != nil {
				all[i].Error = err.Error()
			}
		})
	}
	asking.Wait()
	return all, nil
}

// redact returns files without secrets. It fails if this controller cannot read one of the secrets.
func (s *services) redact(ctx context.Context, r api.RedactRequest, _ func(api.Progress)) ([]redact.File, error) {
	state := s.state()
	secrets, err := s.sealedSecrets(state)
	if err != nil {
		return nil, fmt.Errorf("controller %s cannot read the secrets that it must remove: %w; ask another one", s.me.ID, err)
	}
	files, err := redact.Files(ctx, r.Files, secrets, redact.Objects(state)...)
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w request: %w", fleet.ErrInvalid, err)
	}
	redact.NewMask(state, s.inventory).Files(files)
	return files, err
}

// sealedSecrets returns the contents of secret files, with the earlier ones that the state still has, and the
// credentials of webhooks, of Kubernetes and of single sign-on. The cluster's own keys are never a part of an answer or
// a log.
func (s *services) sealedSecrets(state fleet.State) (secrets [][]byte, err error) {
	key, err := s.keys.sealKey()
	if err != nil {
		return nil, err
	}
	files := slices.Collect(state.SecretFiles())
	for previous := range state.PreviousSecrets() {
		files = append(files, previous.SecretFile)
	}
	for _, f := range files {
		content, err := sealing.Unseal(key, f.Sealed, sealing.AboutSecretFile+f.Path)
		if err != nil {
			return nil, fmt.Errorf("secret file %s: %w", f.Path, err)
		}
		secrets = append(secrets, content)
	}
	for n := range state.AllNodeSecrets() {
		for _, f := range n.Files {
			for _, sealed := range [...]fleet.SealedContent{f.Present, f.Previous} {
				if sealed.Size == 0 {
					continue
				}
				content, err := nodefiles.SealKey(key).Unseal(f.Path, sealed)
				if err != nil {
					return nil, fmt.Errorf("node %s: %w", n.Node, err)
				}
				secrets = append(secrets, content)
			}
		}
	}
	for w := range state.Webhooks() {
		to, err := s.notifier.Unseal(w)
		if err != nil {
			return nil, fmt.Errorf("webhook %s: %w", w.Name, err)
		}
		secrets = append(secrets, []byte(to.URL), []byte(to.Token), []byte(to.SigningKey))
		if u, err := url.Parse(to.URL); err == nil {
			password, _ := u.User.Password()
			secrets = append(secrets, []byte(password))
		}
	}
	if k, missing := state.Kubernetes(); missing == nil {
		token, err := s.kube.Token(k)
		if err != nil {
			return nil, err
		}
		secrets = append(secrets, token)
	}
	settings, _ := state.SSO() // without single sign-on, the secrets are empty
	for _, sealed := range []fleet.Secret{settings.Provider.Sealed, settings.Provider.DeviceSealed} {
		secret, err := s.sso.Secret(settings.Provider, sealed)
		if err != nil {
			return nil, err
		}
		secrets = append(secrets, []byte(secret))
	}
	return secrets, nil
}
