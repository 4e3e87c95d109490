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

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/overlay/reconcile"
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
	replies chan any // of DHCP: a *dhcpv4.DHCPv4 or a *dhcpv6.Message
	wakeUps chan []byte
	ports   atomic.Int32           // privileged ones that it has used
	wakeKey atomic.Pointer[[]byte] // of its boot; nil while no agent runs

	mu       sync.Mutex
	status   Status
	cutPower func() // ends run, and waits for that; nil before the first power-on
}

// A Status is what a node has done.
type Status struct {
	Boots   int            // that got as far as a certificate
	BootID  string         // of the last one
	Image   fleet.ImageRef // of the last one
	Took    time.Duration  // from its power-on to its certificate
	Queued  bool           // a controller has made it wait
	Retries int            // of its firmware, its enrollment or the request for its files
	Err     error          // the reason for the last one
	Up      bool           // a boot has got as far as it will
	Lost    bool           // it has given up
	Off     bool           // SwitchOff has cut its power

	// When the init of the last boot is up, and when that boot is ready. They may be in the future, and are zero if the
	// boot does not get so far. Booted needs Config.Pace.
	Booted, Ready time.Time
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

// Address returns the node's IP address.
func (n *Node) Address() netip.Addr { return n.address }

// SwitchOff cuts the node's power, of which no controller is told. Once it returns, the node sends nothing more.
func (n *Node) SwitchOff() {
	n.stop()
	n.update(func(s *Status) { s.Up, s.Lost, s.Off = false, false, true })
}

// SwitchOn boots a node that is off, or resets one that is on, while Crowd.Run runs. It is on until ctx ends.
func (n *Node) SwitchOn(ctx context.Context) {
	n.stop()
	n.update(func(s *Status) { s.Up, s.Lost, s.Off = false, false, false })
	n.start(ctx, 0)
}

// start runs the node in the background, after a delay.
func (n *Node) start(ctx context.Context, delay time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cutPower = func() {
		cancel()
		running.Wait()
	}
	running.Go(func() {
		if retry.Sleep(ctx, delay) == nil {
			n.run(ctx)
		}
	})
}

// stop undoes start.
func (n *Node) stop() {
	n.mu.Lock()
	cutPower := n.cutPower
	n.mu.Unlock()
	if cutPower != nil {
		cutPower()
	}
}

// run boots the node, and again whenever a controller or Crowd.Churn asks for it.
func (n *Node) run(ctx context.Context) {
	asked := false
	defer func() {
		if asked {
			n.crowd.countRebooting(-1)
		}
	}()
	for ctx.Err() == nil {
		var script lab.BootScript
		var e lab.Enrollment
		on := time.Now()
		if retry.Sleep(ctx, n.crowd.config.Firmware) != nil {
			return
		}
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
			s.Boots, s.BootID, s.Image, s.Took = s.Boots+1, e.Manifest.BootID, image, time.Since(on)
			s.Up = s.Up || n.crowd.config.Pace == 0 && !n.crowd.config.Overlays
		})
		if asked {
			n.crowd.countRebooting(-1)
		}
		if asked = n.report(ctx, e, image, started); asked {
			n.crowd.countRebooting(1)
		}
		if reboot := n.crowd.config.Reboot; asked && reboot != nil {
			reboot(ctx, n.index)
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
	if _, err := n.requestLease(ctx, firstStage); err != nil {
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
	if burnIn := n.crowd.config.BurnIn; burnIn != nil && m.BurnIn != nil {
		health.BurnIn = burnIn(n.index)
		health.BurnIn.Ordered = m.BurnIn.Ordered
		if health.BurnIn.Running != "" || health.BurnIn.Failure != "" {
			last = fleet.PhaseBooted
		}
	}
	parts := n.readParts()
	health.Parts = parts.ID
	var flashed <-chan error // the result of a firmware update that runs
	plan := n.plan(started, image, last)
	n.update(func(s *Status) { s.Booted, s.Ready = plan.timeOf(fleet.PhaseBooted), plan.timeOf(fleet.PhaseReady) })
	n.wakeKey.Store(&m.WakeKey)
	defer n.wakeKey.Store(nil)
	if last == fleet.PhaseReady {
		defer n.startServices(ctx, m, c)()
	}
	r := fleet.Report{BootID: m.BootID, Image: image, AnswersProbes: true, UserProcesses: new(false)}
	r.Swarm = fleet.SwarmReport{Blob: m.Root.Digest, Agent: n.crowd.agent, Allowlist: m.Allowlist.ID}
	if faults := n.crowd.config.Faults; faults != nil {
		r.Faults, r.Notices = faults(n.index)
	}
	for failures, reported := 0, 0; ; {
		now := time.Now()
		r.Uptime = now.Sub(started)
		next := plan.fill(&r, m.Root.Size, now)
		reached := r.Phases[len(r.Phases)-1].Phase
		if r.Health.Hardware = health.Hardware; reached == last {
			r.Health = health
		}
		var response fleet.ReportResponse
		call, cancel := context.WithTimeout(ctx, callTimeout)
		err := c.Call(call, client.Request{Method: http.MethodPost, Path: fleet.AgentReportPath, Body: r, Idempotent: true, AskAll: true}, &response)
		cancel()
		if err == nil && reported == 0 && n.crowd.config.Overlays {
			if !n.attempt(ctx, func() error { return n.fetchFiles(ctx, c, image) }) {
				n.update(func(s *Status) { s.Lost = true })
			}
		}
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
			wait, failures = min(retry.Jitter(response.Interval), fleet.MaxReportGap), 0
			if next > 0 {
				wait = min(wait, next-time.Since(now))
			} else {
				n.update(func(s *Status) { s.Up = true })
			}
			if reached == fleet.PhaseReady {
				reboots = n.crowd.reboots
			}
			if response.WantParts && sendParts(ctx, c, parts) == nil {
				wait = 0
			}
			if n.takes(response, health.Flash) {
				health.Flash, flashed, wait = fleet.FlashReport{ID: response.Flash.ID, Running: true}, n.flash(ctx), 0
			}
		}
		select {
		case err := <-flashed:
			if r.Rebooting = err == nil; err != nil {
				health.Flash.Running, health.Flash.Failure = false, err.Error()
			}
		case datagram := <-n.wakeUps:
			isReboot := fleet.ReadWakeUp(m.WakeKey, datagram, new(uint64)) == fleet.WakeUpReboot
			r.Rebooting = r.Rebooting || isReboot && !health.Flash.Running
		case <-time.After(wait):
		case <-reboots:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// fetchFiles asks for the files of the node's overlays as an agent does, and drops them.
func (n *Node) fetchFiles(ctx context.Context, c *client.Client, image fleet.ImageRef) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var files fleet.NodeFiles
	if err := c.Call(ctx, client.Request{
		Method:     http.MethodPost,
		Path:       fleet.AgentFilesPath,
		Body:       fleet.FilesRequest{Image: image, Restores: true, Gzip: true},
		Idempotent: true,
		AskAll:     true,
	}, &files); err != nil {
		return err
	}
	n.crowd.Answers.Add(1)
	return reconcile.Decompress(files)
}

// startServices runs Config.Services until stop is called.
func (n *Node) startServices(ctx context.Context, m fleet.Manifest, agent *client.Client) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	if services := n.crowd.config.Services; services != nil {
		running.Go(func() { services(ctx, n.index, m, agent) })
	}
	return func() {
		cancel()
		running.Wait()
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
	fd, family := 0, unix.AF_INET
	if from.Addr().Is6() {
		family = unix.AF_INET6
	}
	if err := h.Do(func() (err error) {
		fd, err = unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		return err
	}); err != nil {
		return nil, err
	}
	socket := os.NewFile(uintptr(fd), from.String())
	defer socket.Close()
	err := unix.Bind(fd, sockaddr(from))
	if err == nil {
		err = unix.Connect(fd, sockaddr(to))
	}
	if err != nil && !errors.Is(err, unix.EINPROGRESS) {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	return net.FileConn(socket)
}

func sockaddr(a netip.AddrPort) unix.Sockaddr {
	if a.Addr().Is6() {
		return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
}
