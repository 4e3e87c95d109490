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
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/api/sso"
	"github.com/samara-hpc/samara/internal/boot/nameserver"
	"github.com/samara-hpc/samara/internal/change/difference"
	"github.com/samara-hpc/samara/internal/change/precheck"
	"github.com/samara-hpc/samara/internal/image/piecesum"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/notify"
	"github.com/samara-hpc/samara/internal/node/inventory"
	"github.com/samara-hpc/samara/internal/node/kubernetes"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/swarm/delta"
)

// Config is what a Server answers from.
type Config struct {
	Store   Store
	View    *monitor.View
	Journal Journal
	// Inventory has the hardware of machines. It may be nil.
	Inventory *inventory.Store
	Events    *events.Log

	// Status returns what the controller knows of itself and of the others. The server sets the fields that follow from the
	// state and from Controllers.
	Status func() Status
	// Controllers returns every controller, by id, as this one sees it. It does not wait for others.
	Controllers func() []ControllerView
	// Swarm returns how an image version spreads. The error is fleet.ErrNotFound if there is no such version.
	Swarm func(fleet.ImageRef) (SwarmView, error)
	// BannedPeers returns the peers that nodes banned, of all images, by node and address.
	BannedPeers func() []BannedPeer
	// IsCurrent reports whether no newer boot of the node than that one is known, whose certificate was verified.
	IsCurrent func(observe.Enrollment) bool
	// LastEnrolled returns when the newest known boot under a node's name has enrolled; the zero time if there is none.
	LastEnrolled func(node string) time.Time
	// Authority signs certificates for users.
	Authority func(fleet.Cluster) (*identity.Authority, error)
	// NewKeys creates the successors of a cluster's keys.
	NewKeys func(fleet.Cluster) (fleet.RotateKeys, error)
	// OpenRoot opens the root of an image. The error wraps fleet.ErrNotFound if this controller does not hold it.
	OpenRoot func(fleet.Digest) (BlobReader, error)
	// SharedBytes returns by how much the sizes of some blobs exceed their space on this controller's disk.
	SharedBytes func([]fleet.Blob) int64
	// PieceSums returns the encoded piecesum.List of a root, of the preferred algorithm if the cluster allows it. It
	// returns nil at once if this controller has none yet.
	PieceSums func(root fleet.Digest, prefer piecesum.Algorithm) []byte
	// RootSums returns the encoded blob.RootSums of a root, and ImageMap the map from one root to another. Both return
	// nil if this controller has none.
	RootSums func(root fleet.Digest) []byte
	ImageMap func(old, next fleet.Digest) *delta.Map

	// CheckFormat returns why the cluster's format cannot rise to that of an entry; see raftstore.Store.CheckFormat.
	// nil checks nothing.
	CheckFormat func(context.Context, fleet.Entry) error

	// Writable returns why this controller cannot store changes, such as a full disk. nil means that it always can.
	Writable func() error

	// Notifier knows the deliveries of webhooks. Only their routes need one.
	Notifier *notify.Notifier

	// DNSQueries returns the counters of the name server; nil has counted nothing.
	DNSQueries func() nameserver.Queries

	// Files checks the files of nodes; nil checks nothing.
	Files precheck.FileChecker

	// OverlayContent returns the content of a site's file of an overlay; nil has none.
	OverlayContent func(fleet.Digest) ([]byte, error)

	// SoftRebootObstacle returns why a soft reboot cannot start an image, or ""; nil checks no image for that.
	SoftRebootObstacle func(root fleet.Digest, legacy bool) string

	// ConsoleLines returns the last lines of a node's serial console, as far as controllers have logged it; nil has none.
	ConsoleLines func(ctx context.Context, node string, lines int) []string

	// Sessions logs browsers in.
	Sessions *session.Issuer
	// SSO logs people in at the provider of single sign-on. Only its routes need one.
	SSO *sso.Client
	// DashboardFingerprint returns Link.Fingerprint.
	DashboardFingerprint func() string

	// Kubernetes is the site's cluster. Only its routes need one.
	Kubernetes *kubernetes.Cluster

	Logger *slog.Logger
	User   uint32           // the user id that the Unix socket obeys; the zero value is root
	Now    func() time.Time // nil is time.Now
}

// A Server serves the API to users, agents and other controllers. Its methods may be called from any goroutine.
type Server struct {
	Config
	handler   http.Handler
	handlers  map[string]func(http.ResponseWriter, *Request) error // of all routes, by route.key
	watchers  chan struct{}                                        // one per watch
	edits     slots                                                // of edits
	dryEdits  slots                                                // of dry runs
	recalling slots                                                // of requests that compute earlier states
	heartbeat time.Duration                                        // of watches
	feed      watchCache
	gauge     metricsCache
	overviews overviewCache
	joins     joinLimiter
	logins    joinLimiter // limits the logins by single sign-on
	denials   events.Denials
	ranges    ranges
	renames   difference.Renames
	described func() document // of its routes
}

// New returns a Server.
func New(c Config) *Server {
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Writable == nil {
		c.Writable = func() error { return nil }
	}
	if c.CheckFormat == nil {
		c.CheckFormat = func(context.Context, fleet.Entry) error { return nil }
	}
	s := &Server{Config: c, handlers: map[string]func(http.ResponseWriter, *Request) error{}, watchers: make(chan struct{}, maxWatchers),
		edits: make(slots, maxEdits), dryEdits: make(slots, maxDryEdits), recalling: make(slots, maxRecalling), heartbeat: watchHeartbeat}
	s.described = sync.OnceValue(func() document { return describe(s.routes()) })
	s.overviews.streams = make(slots, maxOverviews)
	for _, r := range s.routes() {
		s.handlers[r.key()] = r.serve
	}
	s.handler = s.mux(s.routes())
	return s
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
