package swarmlab

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/swarmlab/peer"
)

// A PeerGroup is the set of peers of a site. Its methods are safe for concurrent use.
type PeerGroup struct {
	site    *Site
	program string // becomes a peer if its first argument is peer.Word

	mu      sync.Mutex
	peers   []*Peer
	changed chan struct{} // closed at every event
}

// A Peer is a process of a PeerGroup.
type Peer struct {
	Name string
	Host *lab.Host
	Role peer.Role
	log  string // standard error
	file string // its copy of the image

	group *PeerGroup
	cmd   *exec.Cmd
	stdin io.Closer
	begin io.Writer

	// The following fields are guarded by group.mu.
	ready    bool
	began    time.Time // zero before Begin
	started  time.Time // when its download began; zero before
	whole    time.Time // when it had the verified image; zero before
	proved   bool
	profiled bool
	latest   peer.Event
	series   []Point
	failure  error
	fault    Action // injected fault
	ended    chan struct{}
}

// A Point is the number of bytes that a peer had at a time.
type Point struct {
	At   time.Time
	Have int64
}

// NewPeerGroup returns a PeerGroup without peers. program becomes a peer if its first argument is peer.Word.
func NewPeerGroup(s *Site, program string) *PeerGroup {
	return &PeerGroup{site: s, program: program, changed: make(chan struct{})}
}

// Start starts a peer on a host. It waits for Begin.
func (c *PeerGroup) Start(h *lab.Host, config peer.Config) (*Peer, error) {
	c.mu.Lock()
	name := fmt.Sprintf("%s-%d", h.ID, len(c.peers))
	c.mu.Unlock()
	fail := func(err error) (*Peer, error) { return nil, fmt.Errorf("peer %s: %w", name, err) }
	config.Address = h.Address
	if config.Dir == "" {
		dir, err := c.site.subdir(name)
		if err != nil {
			return fail(err)
		}
		config.Dir = dir
	}
	text, err := json.Marshal(config)
	if err != nil {
		return fail(err)
	}
	p := &Peer{Name: name, Host: h, Role: config.Role, log: filepath.Join(c.site.Dir, name+".log"), group: c, ended: make(chan struct{})}
	p.file = config.ImageFile()
	p.cmd = h.Command(c.program, peer.Word, string(text))
	if err := p.start(); err != nil {
		return fail(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.peers = append(c.peers, p)
	return p, nil
}

func (p *Peer) start() error {
	log, err := os.Create(p.log)
	if err != nil {
		return err
	}
	defer log.Close()
	p.cmd.Stderr = log
	in, err := p.cmd.StdinPipe()
	if err != nil {
		return err
	}
	p.stdin, p.begin = in, in
	out, err := p.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := p.cmd.Start(); err != nil {
		return err
	}
	go p.follow(out)
	return nil
}

// follow handles the events of the peer until it ends.
func (p *Peer) follow(out io.Reader) {
	said := peer.Lines(out, func(e peer.Event) { p.group.note(func() { p.handleEvent(e) }) })
	err := p.cmd.Wait()
	p.group.note(func() {
		if p.failure == nil && p.fault != Kill {
			p.failure = fmt.Errorf("peer %s ended: %w, %w; the end of its log:\n%s", p.Name, said, err, p.lastLines())
		}
		close(p.ended)
	})
}

// handleEvent handles an event. The caller holds the group's lock.
func (p *Peer) handleEvent(e peer.Event) {
	switch e.Kind {
	case peer.Ready:
		p.ready = true
		return
	case peer.Started:
		p.started = e.At
		return
	case peer.Profiled:
		p.profiled = true
		return
	case peer.Proved:
		p.proved = true
		return
	case peer.Failed:
		p.failure = fmt.Errorf("peer %s: %s", p.Name, e.Err)
		return
	case peer.Whole:
		p.whole = e.At
	}
	p.latest = e
	p.series = append(p.series, Point{e.At, e.Have})
}

// note applies a change and wakes Wait.
func (c *PeerGroup) note(change func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change()
	close(c.changed)
	c.changed = make(chan struct{})
}

// Wait waits until ok returns true. ok is called after every event with the group's lock held. Wait fails if a peer
// fails, if ctx ends, or without progress for lab.StallTimeout.
func (c *PeerGroup) Wait(ctx context.Context, what string, ok func() bool) error {
	ctx, cancel := lab.WithStallTimeout(ctx, lab.StallTimeout, c.progress)
	defer cancel()
	for {
		c.mu.Lock()
		met, changed, failure := ok(), c.changed, c.failure()
		c.mu.Unlock()
		if met {
			return nil
		}
		if failure != nil {
			return fmt.Errorf("waiting for %s: %w", what, failure)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w; the peers:\n%s", what, context.Cause(ctx), c)
		}
	}
}

// progress returns the state of each peer, with whole MiB.
func (c *PeerGroup) progress(context.Context) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var signs []string
	for _, p := range c.peers {
		signs = append(signs, fmt.Sprintf("%s: ready %v, whole %v, proved %v, %d MiB", p.Name, p.ready, !p.whole.IsZero(), p.proved, p.latest.Have>>20))
	}
	return signs
}

// failure returns the error of a failed peer. The caller holds c.mu.
func (c *PeerGroup) failure() error {
	for _, p := range c.peers {
		if p.failure != nil {
			return p.failure
		}
	}
	return nil
}

// String returns the state of every peer, a line each, and the last log lines of the first incomplete one.
func (c *PeerGroup) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var b strings.Builder
	for _, p := range c.peers {
		fmt.Fprintf(&b, "  %s %s: ready %v, began %v, holds %d bytes, %d from origins, %d from nodes, %d by request; whole %v, proved %v, fault %q\n",
			p.Name, p.Role, p.ready, !p.began.IsZero(), p.latest.Have, p.latest.FromOrigin, p.latest.FromPeers, p.latest.FromControl, !p.whole.IsZero(), p.proved, p.fault)
	}
	if i := slices.IndexFunc(c.peers, func(p *Peer) bool { return !p.proved && p.fault == "" }); i >= 0 {
		fmt.Fprintf(&b, "the end of the log of %s:\n%s", c.peers[i].Name, c.peers[i].lastLines())
	}
	return b.String()
}

// WaitReady waits until every peer is ready for Begin.
func (c *PeerGroup) WaitReady(ctx context.Context) error {
	return c.Wait(ctx, "all peers to be ready", func() bool {
		return !slices.ContainsFunc(c.peers, func(p *Peer) bool { return !p.ready })
	})
}

// WaitStarted waits until the first of these peers begins its download.
func (c *PeerGroup) WaitStarted(ctx context.Context, peers []*Peer) error {
	return c.Wait(ctx, "a download to start", func() bool {
		return slices.ContainsFunc(peers, func(p *Peer) bool { return !p.started.IsZero() })
	})
}

// WaitProved waits until these peers have the image with the right SHA-256, except for killed and frozen ones.
func (c *PeerGroup) WaitProved(ctx context.Context, peers []*Peer) error {
	return c.Wait(ctx, "all nodes to have the image", func() bool {
		return !slices.ContainsFunc(peers, func(p *Peer) bool { return !p.proved && p.fault == "" })
	})
}

// WaitWhole waits until these peers report that they have the image, except for killed and frozen ones.
func (c *PeerGroup) WaitWhole(ctx context.Context, peers []*Peer) error {
	return c.Wait(ctx, "all nodes to say that they have the image", func() bool {
		return !slices.ContainsFunc(peers, func(p *Peer) bool { return p.whole.IsZero() && p.fault == "" })
	})
}

// Close kills all peers and waits for them.
func (c *PeerGroup) Close() {
	c.mu.Lock()
	peers := slices.Clone(c.peers)
	for _, p := range peers {
		p.fault = Kill
		_ = p.cmd.Process.Kill() // fails if it has exited
	}
	c.mu.Unlock()
	for _, p := range peers {
		<-p.ended
		_ = p.stdin.Close()
	}
}

// Begin starts the peer's work.
func (p *Peer) Begin() error {
	p.group.mu.Lock()
	p.began = time.Now()
	p.group.mu.Unlock()
	return p.send(peer.Command{Begin: true})
}

func (p *Peer) send(c peer.Command) error {
	if err := json.NewEncoder(p.begin).Encode(c); err != nil {
		return fmt.Errorf("peer %s: %w", p.Name, err)
	}
	return nil
}

// StartProfile makes the peer write a CPU profile to path, until StopProfile.
func (p *Peer) StartProfile(path string) error {
	p.group.note(func() { p.profiled = false })
	return p.send(peer.Command{StartProfile: path})
}

// StopProfile returns once the peer has written its profile.
func (p *Peer) StopProfile(ctx context.Context) error {
	if err := p.send(peer.Command{StopProfile: true}); err != nil {
		return err
	}
	return p.group.Wait(ctx, "the profile of "+p.Name, func() bool { return p.profiled })
}

// PID returns the number of the peer's process.
func (p *Peer) PID() int { return p.cmd.Process.Pid }

// ImageFile returns the name of the peer's copy of the image. It is valid while the peer runs, also for a file on a
// tmpfs that only the peer has mounted.
func (p *Peer) ImageFile() string { return fmt.Sprintf("/proc/%d/root%s", p.PID(), p.file) }

// Times returns when Begin was called, when the download began, and when the peer had the image.
func (p *Peer) Times() (began, started, whole time.Time) {
	p.group.mu.Lock()
	defer p.group.mu.Unlock()
	return p.began, p.started, p.whole
}

// An Action is a fault that is injected.
type Action string

const (
	Kill     Action = "kill"      // SIGKILL to nodes: their sockets are closed
	Freeze   Action = "freeze"    // SIGSTOP to nodes: their sockets stay open
	KillHead Action = "kill head" // SIGKILL to controllers
)

// Hurt kills or freezes the peer.
func (p *Peer) Hurt(a Action) error {
	p.group.note(func() { p.fault = a })
	if a == Freeze {
		return p.cmd.Process.Signal(syscall.SIGSTOP)
	}
	if err := p.cmd.Process.Kill(); err != nil {
		return fmt.Errorf("peer %s: %w", p.Name, err)
	}
	<-p.ended
	return nil
}

// Latest returns the latest counts of the peer.
func (p *Peer) Latest() peer.Event {
	p.group.mu.Lock()
	defer p.group.mu.Unlock()
	return p.latest
}

// lastLines returns the end of the peer's log.
func (p *Peer) lastLines() string {
	b, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	lines := strings.SplitAfter(strings.TrimRight(string(b), "\n"), "\n")
	return strings.Join(lines[max(0, len(lines)-12):], "")
}
