package controller

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/console"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	maxConsoleLogins = 512             // at a time
	consoleInterval  = time.Second     // between two looks at which consoles this controller holds
	peersTimeout     = 5 * time.Second // for the others to answer after the start, before this controller holds consoles in their place
	tailTimeout      = 2 * time.Second // for another controller to send the last lines that it has
)

// consoles are the serial consoles of nodes. Each has one owner, the first live controller in the order of its machine, which logs it. The
// others ask that one. Its methods are safe for concurrent use.
type consoles struct {
	dir    string // has a log for each node, and the SSH host keys of BMCs
	self   fleet.Controller
	state  func() fleet.State
	peers  *peers
	client *api.PeerClient
	logger *slog.Logger
	slots  *semaphore.Weighted
	start  time.Time

	mu   sync.Mutex
	ctx  context.Context // of run; nil before and after it
	held map[string]*heldConsole
	logs map[string]*console.Log // that were opened
	runs sync.WaitGroup
}

// A heldConsole is a console that this controller owns.
type heldConsole struct {
	*console.Console
	ctx     context.Context // until another controller owns it, or nobody needs it
	cancel  context.CancelFunc
	always  bool // whether or not it has readers
	readers int
}

func newConsoles(dir string, self fleet.Controller, state func() fleet.State, p *peers, logger *slog.Logger) *consoles {
	return &consoles{dir: dir, self: self, state: state, peers: p, client: p.client, logger: logger, slots: semaphore.NewWeighted(maxConsoleLogins), start: time.Now(), held: map[string]*heldConsole{}, logs: map[string]*console.Log{}}
}

// register answers the endpoints of consoles.
func (c *consoles) register(s *api.Server, record *recorder) {
	api.HandleConsole(s, record.consoleOutput(c.read))
	api.Handle(s, api.WriteConsole, record.consoleInput(c.write))
}

// run holds the consoles that this controller owns until ctx ends.
func (c *consoles) run(ctx context.Context) error {
	c.mu.Lock()
	c.ctx = ctx
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		c.ctx = nil
		c.mu.Unlock()
		c.runs.Wait()
	}()
	before := c.state()
	var live []fleet.Controller // that update was called with
	for retry.Sleep(ctx, consoleInterval) == nil {
		state, now := c.state(), c.peers.live()
		if !c.settled() || state.LastChange() == before.LastChange() && slices.Equal(now, live) {
			continue
		}
		c.update(state, now)
		c.removeLogs(before, state)
		before, live = state, now
	}
	return nil
}

// settled reports whether it is known which of the other controllers live.
func (c *consoles) settled() bool {
	return time.Since(c.start) > peersTimeout || !slices.ContainsFunc(c.peers.all(), func(p peerStatus) bool { return !p.Alive })
}

// update starts and ends consoles, after a change of the configuration or of the controllers that live.
func (c *consoles) update(state fleet.State, live []fleet.Controller) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, h := range c.held {
		if _, exists := state.Node(name); !exists || ownerOf(state, live, name).ID != c.self.ID {
			c.end(name, h)
		} else {
			h.SetMachine(machineWithBMC(state, name))
			h.always = false
		}
	}
	for n := range state.ResolveAll() {
		if n.BMC.Console == nil || !*n.BMC.Console || ownerOf(state, live, n.Name).ID != c.self.ID || power.CheckConsole(power.Machine{BMC: n.BMC}) != nil {
			continue
		}
		if h, err := c.hold(state, n.Name); err != nil {
			c.logger.Error("cannot log the console", "node", n.Name, "err", err)
		} else {
			h.always = true
		}
	}
	for name, h := range c.held {
		c.endUnused(name, h)
	}
}

// removeLogs removes the logs of nodes that were deleted between two states. A replica that starts may not have all nodes yet: their logs
// stay.
func (c *consoles) removeLogs(before, after fleet.State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	entries, _ := os.ReadDir(filepath.Join(c.dir, "log")) // there is none before the first console
	for _, e := range entries {
		_, existed := before.Node(e.Name())
		if _, exists := after.Node(e.Name()); existed && !exists {
			delete(c.logs, e.Name())
			_ = os.RemoveAll(c.logDir(e.Name()))
		}
	}
}

// ownerOf returns the controller that holds the console of a node.
func ownerOf(state fleet.State, live []fleet.Controller, node string) fleet.Controller {
	n, _ := state.Node(node)
	i, _ := n.Primary() // any MAC would do, but controllers of all releases must take the same one
	return fleet.RendezvousOrder(i.MAC, live)[0]
}

func (c *consoles) logDir(node string) string { return filepath.Join(c.dir, "log", node) }

// hold returns the console of a node, which it starts if need be. The caller holds c.mu.
func (c *consoles) hold(state fleet.State, node string) (*heldConsole, error) {
	if h := c.held[node]; h != nil {
		return h, nil
	}
	log, err := c.logOf(node)
	if err != nil {
		return nil, err
	}
	h := &heldConsole{Console: console.New(console.Config{Controller: c.self.ID, Machine: machineWithBMC(state, node), Log: log, Slots: c.slots,
		Options: power.ConsoleOptions{TakeOver: c.isStale, HostKeys: filepath.Join(c.dir, "hostkeys")}})}
	h.ctx, h.cancel = context.WithCancel(c.ctx)
	c.held[node] = h
	c.runs.Go(func() { h.Run(h.ctx) })
	return h, nil
}

func (c *consoles) end(node string, h *heldConsole) {
	h.cancel()
	delete(c.held, node)
}

func (c *consoles) endUnused(node string, h *heldConsole) {
	if !h.always && h.readers == 0 {
		c.end(node, h)
	}
}

// isStale reports whether a session with a BMC is left from a controller that died.
func (c *consoles) isStale(holder netip.AddrPort) bool {
	for _, p := range c.peers.all() {
		if !p.Alive && (!holder.IsValid() || p.Address == holder.Addr() || slices.Contains(slices.Collect(maps.Values(p.Heartbeat.Addresses)), holder.Addr())) {
			return true
		}
	}
	if !holder.IsValid() {
		return false
	}
	// If the address is of this machine and the port is free, the program that had it has ended: this controller before it was restarted.
	conn, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(holder))
	if err != nil {
		return false
	}
	_ = conn.Close()
	return true
}

// read sends output of a console.
func (c *consoles) read(ctx context.Context, node string, q api.ConsoleQuery, send func(api.ConsoleOutput)) error {
	if q.Own {
		return c.readOwn(ctx, node, q, send)
	}
	state := c.state()
	if q.Follow {
		if err := power.CheckConsole(machineWithBMC(state, node)); err != nil {
			return fmt.Errorf("%w console of node %s: %w", fleet.ErrInvalid, node, err)
		}
	}
	owner := ownerOf(state, c.peers.live(), node)
	if q.After == (api.ConsoleCursor{}) {
		text, next := c.tail(ctx, node, owner, q.Lines)
		if q.Follow && next == (api.ConsoleCursor{}) {
			return fmt.Errorf("%w: controller %s, which has the console of %s, does not answer", fleet.ErrUnavailable, owner.ID, node)
		}
		// A client writes once it has output, so the tail waits until the owner has attached the session.
		direct := send
		sendTail := sync.OnceFunc(func() { direct(api.ConsoleOutput{Text: text, Gap: true, Next: next}) })
		defer sendTail()
		send, q.After = func(o api.ConsoleOutput) { sendTail(); direct(o) }, next
	}
	if !q.Follow {
		return nil
	}
	q.Own = true
	if owner.ID == c.self.ID {
		return c.readOwn(ctx, node, q, send)
	}
	err := c.client.ReadConsole(ctx, controlAddress(owner.Address, owner.Ports), node, q, func(o api.ConsoleOutput) error { send(o); return nil })
	return lostOwner(owner, node, err)
}

// lostOwner returns the error of a request to the owner of a console so that the client tries again.
func lostOwner(owner fleet.Controller, node string, err error) error {
	if errors.Is(err, fleet.ErrNoAnswer) {
		return fmt.Errorf("%w: controller %s, which has the console of %s, is lost: %w", fleet.ErrUnavailable, owner.ID, node, err)
	}
	return err
}

// readOwn sends what this controller itself has logged, and follows the console if it owns that.
func (c *consoles) readOwn(ctx context.Context, node string, q api.ConsoleQuery, send func(api.ConsoleOutput)) error {
	cursor := func(at int64) api.ConsoleCursor { return api.ConsoleCursor{Controller: c.self.ID, Position: at} }
	if !q.Follow {
		c.mu.Lock()
		log, err := c.logOf(node)
		c.mu.Unlock()
		if err != nil {
			return err
		}
		text, next, err := log.Tail(q.Lines)
		if err == nil {
			send(api.ConsoleOutput{Text: text, Gap: true, Next: cursor(next)})
		}
		return err
	}
	h, err := c.acquire(node)
	if err != nil {
		return err
	}
	defer c.release(node, h)
	from, gap := q.After.Position, false
	if q.After.Controller != c.self.ID || from > h.Log.End() {
		from, gap = h.Begin, true // the controller that had the console is lost
	}
	defer h.Attach(q.Session)()
	send(api.ConsoleOutput{Next: cursor(from)})
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(h.ctx, cancel)()
	err = h.Log.Follow(ctx, from, func(text []byte, at int64) error {
		send(api.ConsoleOutput{Text: text, Gap: gap || at != from, Next: cursor(at + int64(len(text)))})
		from, gap = at+int64(len(text)), false
		return nil
	})
	if h.ctx.Err() != nil {
		return fmt.Errorf("%w: controller %s does not have the console of %s any more", fleet.ErrUnavailable, c.self.ID, node)
	}
	return err
}

// logOf returns the log that this controller has of a console. The caller holds c.mu.
func (c *consoles) logOf(node string) (*console.Log, error) {
	if log := c.logs[node]; log != nil {
		return log, nil
	}
	log, err := console.OpenLog(c.logDir(node))
	if err == nil {
		c.logs[node] = log
	}
	return log, err
}

// acquire returns the console of a node for a reader.
func (c *consoles) acquire(node string) (*heldConsole, error) {
	state := c.state()
	c.mu.Lock()
	defer c.mu.Unlock()
	if owner := ownerOf(state, c.peers.live(), node); c.ctx == nil || !c.settled() || owner.ID != c.self.ID {
		return nil, fmt.Errorf("%w: controller %s does not have the console of %s now", fleet.ErrUnavailable, c.self.ID, node)
	}
	h, err := c.hold(state, node)
	if err == nil {
		h.readers++
	}
	return h, err
}

func (c *consoles) release(node string, h *heldConsole) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h.readers--; c.held[node] == h {
		c.endUnused(node, h)
	}
}

// tail returns the last lines of a console, of those that all live controllers have, and the position after those of its owner.
func (c *consoles) tail(ctx context.Context, node string, owner fleet.Controller, lines int) (text []byte, next api.ConsoleCursor) {
	ctx, cancel := context.WithTimeout(ctx, tailTimeout)
	defer cancel()
	var mu sync.Mutex
	var all [][]byte
	add := func(o api.ConsoleOutput) {
		mu.Lock()
		defer mu.Unlock()
		if o.Next.Controller == owner.ID {
			next = o.Next
		} else if n := len(o.Text); n > 0 && o.Text[n-1] != '\n' {
			o.Text = append(o.Text, "\r\n"...)
		}
		all = append(all, slices.Collect(bytes.Lines(o.Text))...)
	}
	q := api.ConsoleQuery{Lines: lines, Own: true}
	var asking sync.WaitGroup
	for _, p := range c.peers.alive() {
		asking.Go(func() {
			_ = c.client.ReadConsole(ctx, p.address(), node, q, func(o api.ConsoleOutput) error { add(o); return nil }) // the others have most
		})
	}
	if err := c.readOwn(ctx, node, q, add); err != nil {
		c.logger.Error("cannot read the log of a console", "node", node, "err", err)
	}
	asking.Wait()
	slices.SortStableFunc(all, func(a, b []byte) int {
		return bytes.Compare(a[:min(len(a), len(console.TimeLayout))], b[:min(len(b), len(console.TimeLayout))])
	})
	return bytes.Join(all[max(0, len(all)-lines):], nil), next
}

// lastLines returns the last lines of a console that are not blank, for api.Config.
func (c *consoles) lastLines(ctx context.Context, node string, lines int) []string {
	state := c.state()
	text, _ := c.tail(ctx, node, ownerOf(state, c.peers.live(), node), 4*lines)
	all := slices.DeleteFunc(api.ConsoleLines(text), func(line string) bool { return len(line) <= len(console.TimeLayout) })
	return all[max(0, len(all)-lines):]
}

// write sends input to a console.
func (c *consoles) write(ctx context.Context, r *api.Request, in api.ConsoleInput) (api.None, error) {
	node := r.PathValue("node")
	state := c.state()
	if _, ok := state.Node(node); !ok {
		return api.None{}, fmt.Errorf("node %q: %w", node, fleet.ErrNotFound)
	}
	passedOn := r.FromController() && in.From != ""
	if !passedOn {
		in.From = r.Author
	}
	if owner := ownerOf(state, c.peers.live(), node); !passedOn && owner.ID != c.self.ID {
		return api.None{}, lostOwner(owner, node, c.client.WriteConsole(ctx, controlAddress(owner.Address, owner.Ports), node, in))
	}
	h, err := c.acquire(node)
	if err != nil {
		return api.None{}, err
	}
	defer c.release(node, h)
	return api.None{}, h.Input(ctx, console.Writer{Session: in.Session, Name: in.From}, in.Text, in.Steal)
}
