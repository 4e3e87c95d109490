package crowd

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/insomniacslk/dhcp/dhcpv4"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/test/lab"
)

// maxAttempts is how often a node tries its firmware, and then its enrollment, before it gives up.
const maxAttempts = 10

// backoff is the delay before a retry, as an agent has it.
var backoff = retry.Backoff{Base: time.Second, Max: 30 * time.Second}

// A Node is a simulated machine with its agent.
type Node struct {
	Name string

	index   int
	crowd   *Crowd
	mac     fleet.MAC
	address netip.Addr
	replies chan *dhcpv4.DHCPv4
	wakeUps chan []byte
	ports   atomic.Int32 // privileged ones that it has used

	mu     sync.Mutex
	status Status
}

// A Status is what a node has done.
type Status struct {
	Boots   int            // that got as far as a certificate
	Image   fleet.ImageRef // of the last one
	Took    time.Duration  // from its power-on to its certificate
	Queued  bool           // a controller has made it wait
	Retries int            // of its firmware or its enrollment
	Err     error          // the reason for the last one
	Up      bool           // a boot has got as far as it will
	Lost    bool           // it has given up
}

// Status may be called from any goroutine.
func (n *Node) Status() Status {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.status
}

func (n *Node) update(change func(*Status)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(&n.status)
}

// run boots the node, and again whenever a controller or Crowd.Churn asks for it.
func (n *Node) run(ctx context.Context) {
	_ = retry.Sleep(ctx, time.Duration(n.index/rackSize)*n.crowd.config.RackDelay) // the loop checks ctx
	for asked := false; ctx.Err() == nil; {
		var script lab.BootScript
		var e lab.Enrollment
		on := time.Now()
		up := n.attempt(ctx, func() (err error) { script, err = n.runFirmware(ctx); return err })
		n.advance(ctx, fleet.PhaseAgent)
		started := time.Now()
		_ = retry.Sleep(ctx, n.duration(fleet.PhaseNetwork)+n.duration(fleet.PhaseManifest)) // enroll checks ctx
		if !up || !n.attempt(ctx, func() (err error) { e, err = n.enroll(ctx, script); return err }) {
			n.update(func(s *Status) { s.Lost = true })
			return
		}
		image := fleet.ImageRef{Name: e.Manifest.Image, Version: e.Manifest.Version}
		n.update(func(s *Status) {
			s.Boots, s.Image, s.Took = s.Boots+1, image, time.Since(on)
			s.Up = s.Up || n.crowd.config.Pace == 0
		})
		if asked {
			n.crowd.countRebooting(-1)
		}
		if asked = n.report(ctx, e, image, started); asked {
			n.crowd.countRebooting(1)
		}
	}
}

// attempt reports whether do succeeds within maxAttempts.
func (n *Node) attempt(ctx context.Context, do func() error) bool {
	for failures := range maxAttempts {
		err := do()
		if err == nil {
			return true
		}
		n.update(func(s *Status) { s.Retries, s.Err = s.Retries+1, err })
		if backoff.Sleep(ctx, failures) != nil {
			break
		}
	}
	return false
}

func (n *Node) enroll(ctx context.Context, script lab.BootScript) (lab.Enrollment, error) {
	if _, err := n.requestLease(ctx); err != nil {
		return lab.Enrollment{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	e, err := lab.Enroll(ctx, n.dialer(true), script.CommandLine, n.mac.String())
	if err == nil {
		n.crowd.Answers.Add(1)
	}
	return e, err
}

const callTimeout = 20 * time.Second

// report sends the reports of an agent that started at a time. It returns true once a controller knows that the node
// reboots as it has asked, or false when the node reboots for Crowd.Churn or ctx ends.
func (n *Node) report(ctx context.Context, e lab.Enrollment, image fleet.ImageRef, started time.Time) (asked bool) {
	c := client.New(e.Config)
	defer c.Close()
	m, last, health := e.Manifest, fleet.PhaseReady, fleet.HealthReport{}
	if n.crowd.config.Pace > 0 {
		health.Hardware = hardware
	}
	if check := n.crowd.config.Health; check != nil && check(n.index, image) != "" {
		health.Failure, health.Checks, last = check(n.index, image), m.Checks.ID(), fleet.PhaseBooted
	}
	plan := n.plan(started, image, last)
	r := fleet.Report{BootID: m.BootID, Image: image}
	r.Swarm = fleet.SwarmReport{Blob: m.Root.Digest, Agent: n.crowd.agent, Allowlist: m.Allowlist.ID}
	var lastWakeUp uint64
	for failures, reported := 0, 0; ; {
		now := time.Now()
		next := plan.fill(&r, m.Root.Size, now)
		reached := r.Phases[len(r.Phases)-1].Phase
		if r.Health.Hardware = health.Hardware; reached == last {
			r.Health = health
		}
		var response fleet.ReportResponse
		call, cancel := context.WithTimeout(ctx, callTimeout)
		err := c.Call(call, client.Request{Method: http.MethodPost, Path: fleet.AgentReportPath, Body: r, Idempotent: true, AskAll: true}, &response)
		cancel()
		wait := backoff.Delay(failures)
		var reboots chan struct{}
		if failures++; err == nil {
			if r.Rebooting {
				return true
			}
			if len(r.Phases) > reported {
				reported = len(r.Phases)
				n.crowd.Changes.Add(1)
			}
			wait, failures = retry.Jitter(response.Interval), 0
			if next > 0 {
				wait = min(wait, next-time.Since(now))
			} else {
				n.update(func(s *Status) { s.Up = true })
			}
			if reached == fleet.PhaseReady {
				reboots = n.crowd.reboots
			}
		}
		select {
		case datagram := <-n.wakeUps:
			r.Rebooting = r.Rebooting || fleet.ReadWakeUp(m.WakeKey, datagram, &lastWakeUp) == fleet.WakeUpReboot
		case <-time.After(wait):
		case <-reboots:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// dialer returns a function that connects from the node's address, and from a port of root if privileged.
func (n *Node) dialer(privileged bool) lab.Dialer {
	return func(_ context.Context, _, address string) (net.Conn, error) {
		port := 0
		if privileged {
			port = 1 + int(n.ports.Add(1))%(fleet.FirstUserPort-1)
		}
		return dial(n.crowd.router, netip.AddrPortFrom(n.address, uint16(port)), netip.MustParseAddrPort(address))
	}
}

// dial starts a connection from a host, and does not wait for it: lab.Host.Dial would take a thread for each of thousands meanwhile. If it fails, the
// first read or write does.
func dial(h *lab.Host, from, to netip.AddrPort) (net.Conn, error) {
	var fd int
	if err := h.Do(func() (err error) {
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		return err
	}); err != nil {
		return nil, err
	}
	socket := os.NewFile(uintptr(fd), from.String())
	defer socket.Close()
	err := unix.Bind(fd, &unix.SockaddrInet4{Addr: from.Addr().As4(), Port: int(from.Port())})
	if err == nil {
		err = unix.Connect(fd, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())})
	}
	if err != nil && !errors.Is(err, unix.EINPROGRESS) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	return net.FileConn(socket)
}
