package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/lib/memo"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/redact"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// Config is what a Server needs to authenticate and authorize requests. Each Handler has its own dependencies.
type Config struct {
	Store       Store
	Journal     Journal
	Enrollments *observe.Enrollments // the latest boot of each node whose certificate was verified
	Sessions    *session.Issuer
	Events      *events.Log                          // records denials; it may be nil
	Observer    func(fleet.State) selection.Observer // answers the conditions in selections of nodes
	Inventory   *inventory.Store                     // knows which BIOS settings are harmless; it may be nil

	Logger *slog.Logger
	User   uint32           // the user id that the Unix socket obeys; the zero value is root
	Now    func() time.Time // nil is time.Now
}

// A Server serves the API to users, agents and other controllers. Its methods may be called from any goroutine.
type Server struct {
	Config
	routes  []Route
	handler http.Handler
	slots   *serverSlots
	denials events.Denials
	renames difference.Renames
	masks   memo.Last[maskKey, *redact.Mask]
}

// New returns a Server with the routes of some handlers, and with the route of their description.
func New(c Config, handlers ...Handler) *Server {
	if c.Now == nil {
		c.Now = time.Now
	}
	s := &Server{Config: c, slots: newServerSlots()}
	for _, h := range handlers {
		for _, on := range h.Routes() {
			s.routes = append(s.routes, on.masked())
		}
	}
	described := sync.OnceValue(func() document { return describe(s.routes) })
	s.routes = append(s.routes, getOpenAPI.Bind(func(context.Context, *Request, None) (document, error) {
		d := described()
		return d, d.err
	}))
	s.handler = s.mux(s.routes)
	return s
}

// mux returns the handler of routes. Unknown paths return the same error as routes for users, so that unauthenticated
// clients cannot probe for routes.
func (s *Server) mux(routes []Route) http.Handler {
	m := http.NewServeMux()
	for i := range routes {
		m.Handle(routes[i].route, s.guard(&routes[i]))
	}
	m.Handle("/", s.guard(&Route{endpoint: endpoint{allow: planners, scoped: true, limit: maxBody}}))
	return m
}

// Limits of connections. Requests have deadlines of their own.
const (
	headerTimeout  = 10 * time.Second
	idleTimeout    = 2 * time.Minute
	maxHeaderBytes = 64 << 10
	drainTimeout   = time.Second      // for requests under way when a server ends
	cancelTimeout  = 10 * time.Second // for them to return once they are canceled
)

type streamsKey struct{}

// shutdownContext returns a context for a request that lasts until its client ends it: it is also canceled when the server
// begins to shut down.
func shutdownContext(ctx context.Context) (context.Context, context.CancelFunc) {
	streams, ok := ctx.Value(streamsKey{}).(context.Context)
	ctx, cancel := context.WithCancel(ctx)
	if !ok {
		return ctx, cancel
	}
	stop := context.AfterFunc(streams, cancel)
	return ctx, func() { stop(); cancel() }
}

// Serve serves requests on l until ctx ends, then closes l and waits a second for requests before it cancels them. l is a Unix
// socket of ListenSocket, or returns *tls.Conn with identity.ServerConfig. The error is nil if ctx ended.
func (s *Server) Serve(ctx context.Context, l net.Listener) error { return s.serve(ctx, l, s.handler) }

func (s *Server) serve(ctx context.Context, l net.Listener, h http.Handler) error {
	requests, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	streams, endStreams := context.WithCancel(context.WithoutCancel(ctx))
	defer endStreams()
	var conns sync.WaitGroup
	srv := &http.Server{
		Handler:           h,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeaderBytes,
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return withCallerCredentials(context.WithValue(ctx, connKey{}, c), c)
		},
		ConnState: func(_ net.Conn, now http.ConnState) {
			switch now {
			case http.StateNew:
				conns.Add(1)
			case http.StateClosed, http.StateHijacked:
				conns.Done()
			}
		},
		BaseContext: func(net.Listener) context.Context { return context.WithValue(requests, streamsKey{}, streams) },
		ErrorLog:    slog.NewLogLogger(s.Logger.Handler(), slog.LevelDebug),
	}
	srv.RegisterOnShutdown(endStreams)
	ended := make(chan error, 1)
	go func() { ended <- srv.Serve(l) }()
	select {
	case err := <-ended:
		cancel()
		err = errors.Join(err, srv.Close())
		conns.Wait()
		return fmt.Errorf("serve %s: %w", l.Addr(), err)
	case <-ctx.Done():
	}
	drain, stop := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer stop()
	err := srv.Shutdown(drain)
	cancel()
	if errors.Is(err, context.DeadlineExceeded) {
		err = srv.Close()
	}
	if serveErr := <-ended; !errors.Is(serveErr, http.ErrServerClosed) {
		err = errors.Join(err, serveErr)
	}
	closed := make(chan struct{})
	go func() { conns.Wait(); close(closed) }()
	select {
	case <-closed:
	case <-time.After(cancelTimeout):
		s.Logger.Warn("stopping without waiting for a request that still runs", "address", l.Addr())
	}
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("stop serving %s: %w", l.Addr(), err)
	}
	return nil
}

// A Store is the controller's replica of the fleet. Its methods are called from any goroutine.
type Store interface {
	// State returns the state that this controller has applied. It does not block.
	State() fleet.State
	// Read returns a state of that consistency. Without a leader, the error wraps fleet.ErrNotLeader or fleet.ErrUnavailable.
	Read(ctx context.Context, c fleet.Consistency) (fleet.State, error)
	// Propose commits e by way of the leader, and returns the revision at which this controller has applied it. An entry with
	// the ID of an earlier one returns the outcome of that one. The error is a refusal, or wraps fleet.ErrUncertain,
	// fleet.ErrNotLeader or fleet.ErrUnavailable; after fleet.ErrUncertain, e may still be committed.
	Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error)
	// Wait returns the state once its revision is above after, or an error when ctx ends or the store does.
	Wait(ctx context.Context, after fleet.Revision) (fleet.State, error)
	// StateAt returns the state of a revision, and false if the history does not have it any more.
	StateAt(rev fleet.Revision) (fleet.State, bool)
}

// A Journal is the part of an observe.Journal with which the Server authenticates nodes.
type Journal interface {
	// MACOfBoot returns the MAC of the machine that made the boot with an id, which is most likely one of node.
	MACOfBoot(node, id string) (fleet.MAC, bool)
	// RecordWarning records a warning about the node that has its MAC.
	RecordWarning(fleet.Warning)
}

// ListenSocket creates a Unix socket that only its owner can open, with its directory. It replaces a socket on which no server
// listens any more. Closing the listener removes the socket.
func ListenSocket(path string) (net.Listener, error) {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return nil, fmt.Errorf("socket %s: %w", path, err)
	}
	l, err := net.Listen("unix", path)
	if errors.Is(err, syscall.EADDRINUSE) {
		if c, dialErr := net.DialTimeout("unix", path, time.Second); dialErr == nil {
			_ = c.Close()
			return nil, fmt.Errorf("socket %s: another controller answers on it; stop that one first, or choose another with --socket", path)
		}
		if info, statErr := os.Lstat(path); statErr != nil || info.Mode().Type() != os.ModeSocket {
			return nil, fmt.Errorf("socket %s: a file that is no socket stands there; remove it, or choose another with --socket", path)
		}
		if err := os.Remove(path); err != nil {
			return nil, fmt.Errorf("socket %s: %w", path, err)
		}
		l, err = net.Listen("unix", path)
	}
	if err != nil {
		return nil, fmt.Errorf("socket: %w", err)
	}
	// Another user may connect between the two calls: the server checks the user of each connection.
	if err := os.Chmod(path, 0o600); err != nil {
		_ = l.Close()
		return nil, fmt.Errorf("socket %s: %w", path, err)
	}
	return l, nil
}
