package machines

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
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
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/console"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

const (
	maxConsoleLogins = 512             // at a time
	consoleInterval  = time.Second     // between two looks at which consoles this controller holds
	peersTimeout     = 5 * time.Second // for the others to answer after the start, before this controller holds consoles in their place
	tailTimeout      = 2 * time.Second // for another controller to send the last lines that it has
)

// ConsolesConfig configures Consoles.
type ConsolesConfig struct {
	Dir    string // has a log for each node, and the SSH host keys of BMCs
	Self   fleet.Controller
	State  func() fleet.State
	Live   func() []fleet.Controller // returns the controllers that are alive, this one first
	Lost   func() []netip.Addr       // returns all addresses of the controllers that are not
	Client *api.PeerClient
	Events *events.Log
	Logins bmc.LoginLog
	Logger *slog.Logger

	Panicked func(node, reason string) // called when a console shows a kernel panic
}

// Consoles are the serial consoles of nodes. Each has one owner (see console.Owner), which logs it. The other
// controllers ask that one. Its methods are safe for concurrent use.
type Consoles struct {
	ConsolesConfig
	slots *semaphore.Weighted
	start time.Time

	mu   sync.Mutex
	ctx  context.Context // of Run; nil before and after it
	held map[string]*heldConsole
	logs map[string]*console.Log // that were opened
	runs sync.WaitGroup

	without []string // nodes with bmc.console whose settings name no console, as last logged
}

// A heldConsole is a console that this controller owns.
type heldConsole struct {
	*console.Console
	ctx     context.Context // until another controller owns it, or nobody needs it
	cancel  context.CancelFunc
	always  bool // whether or not it has readers
	readers int
}

// NewConsoles returns Consoles that hold none until they run.
func NewConsoles(c ConsolesConfig) *Consoles {
	return &Consoles{ConsolesConfig: c, slots: semaphore.NewWeighted(maxConsoleLogins), start: time.Now(),
		held: map[string]*heldConsole{}, logs: map[string]*console.Log{}}
}

// Routes implements api.Handler.
func (c *Consoles) Routes() []api.Route {
	record := &recorder{log: c.Events, state: c.State}
	return []api.Route{
		api.ReadConsole.Bind(api.ServeConsole(record.consoleOutput(c.read))),
		api.WriteConsole.Bind(record.consoleInput(c.write)),
	}
}

// Run holds the consoles that this controller owns until ctx ends.
func (c *Consoles) Run(ctx context.Context) error {
	c.mu.Lock()
	c.ctx = ctx
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		c.ctx = nil
		c.mu.Unlock()
		c.runs.Wait()
	}()
	before := c.State()
	var live []fleet.Controller // that update was called with
	for retry.Sleep(ctx, consoleInterval) == nil {
		state, now := c.State(), c.Live()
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
func (c *Consoles) settled() bool {
	return time.Since(c.start) > peersTimeout || len(c.Lost()) == 0
}

// update starts and ends consoles, after a change of the configuration or of the controllers that live.
func (c *Consoles) update(state fleet.State, live []fleet.Controller) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for name, h := range c.held {
		if _, exists := state.Node(name); !exists || console.Owner(state, live, name).ID != c.Self.ID {
			c.end(name, h)
		} else {
			h.SetMachine(c.machineOf(state, name))
			h.always = false
		}
	}
	var without []string
	for n := range state.ResolveAll() {
		if n.BMC.Console == nil || !*n.BMC.Console || console.Owner(state, live, n.Name).ID != c.Self.ID {
			continue
		}
		if console.Check(bmc.Machine{BMC: n.BMC}) != nil {
			without = append(without, n.Name)
			continue
		}
		if h, err := c.hold(state, n.Name); err != nil {
			c.Logger.Error("cannot log the console", "node", n.Name, "err", err)
		} else {
			h.always = true
		}
	}
	for name, h := range c.held {
		c.endUnused(name, h)
	}
	if len(without) > 0 && !slices.Equal(without, c.without) {
		c.Logger.Warn("cannot log the consoles of nodes with bmc.console, such as "+without[0],
			"node", fleet.FoldNames(without), "err", console.Check(bmc.MachineOf(state, without[0])))
	}
	c.without = without
}

// removeLogs removes the logs of nodes that were deleted between two states. A replica that starts may not have all nodes yet: their logs
// stay.
func (c *Consoles) removeLogs(before, after fleet.State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	entries, _ := os.ReadDir(filepath.Join(c.Dir, "log")) // there is none before the first console
	for _, e := range entries {
		_, existed := before.Node(e.Name())
		if _, exists := after.Node(e.Name()); existed && !exists {
			delete(c.logs, e.Name())
			if err := os.RemoveAll(c.logDir(e.Name())); err != nil {
				c.Logger.Warn("cannot remove the console log of a deleted node", "node", e.Name(), "err", err)
			}
		}
	}
}

func controlAddress(c fleet.Controller) string {
	return netip.AddrPortFrom(c.Address, c.Ports.Control).String()
}

// machineOf returns the machine of a console, which connects again by itself.
func (c *Consoles) machineOf(state fleet.State, node string) bmc.Machine {
	m := bmc.MachineOf(state, node)
	m.Logins, m.Unattended = c.Logins, true
	return m
}

func (c *Consoles) logDir(node string) string { return filepath.Join(c.Dir, "log", node) }

// hold returns the console of a node, which it starts if need be. The caller holds c.mu.
func (c *Consoles) hold(state fleet.State, node string) (*heldConsole, error) {
	if h := c.held[node]; h != nil {
		return h, nil
	}
	log, err := c.logOf(node)
	if err != nil {
		return nil, err
	}
	h := &heldConsole{Console: console.New(console.Config{
		Controller: c.Self.ID, Machine: c.machineOf(state, node), Log: log, Slots: c.slots,
		Options:   bmc.ConsoleOptions{TakeOver: c.isStale, HostKeys: filepath.Join(c.Dir, "hostkeys")},
		Panicked:  func(reason string) { c.Panicked(node, reason) },
		LogFailed: func(err error) { c.Logger.Error("cannot write the log of a console", "node", node, "err", err) },
	})}
	h.ctx, h.cancel = context.WithCancel(c.ctx)
	c.held[node] = h
	c.runs.Go(func() { h.Run(h.ctx) })
	return h, nil
}

func (c *Consoles) end(node string, h *heldConsole) {
	h.cancel()
	delete(c.held, node)
}

func (c *Consoles) endUnused(node string, h *heldConsole) {
	if !h.always && h.readers == 0 {
		c.end(node, h)
	}
}

// isStale reports whether a session with a BMC is left from a controller that died.
func (c *Consoles) isStale(holder netip.AddrPort) bool {
	if lost := c.Lost(); len(lost) > 0 && (!holder.IsValid() || slices.Contains(lost, holder.Addr())) {
		return true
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
func (c *Consoles) read(ctx context.Context, node string, q api.ConsoleQuery, send func(api.ConsoleOutput)) error {
	if q.Own {
		return c.readOwn(ctx, node, q, send)
	}
	state := c.State()
	if q.Follow {
		if err := console.Check(bmc.MachineOf(state, node)); err != nil {
			return fmt.Errorf("%w console of node %s: %w", fleet.ErrInvalid, node, err)
		}
	}
	owner := console.Owner(state, c.Live(), node)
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
	if owner.ID == c.Self.ID {
		return c.readOwn(ctx, node, q, send)
	}
	err := c.Client.ReadConsole(ctx, controlAddress(owner), node, q,
		func(o api.ConsoleOutput) error { send(o); return nil })
	return lostOwner(owner, node, err)
}

// lostOwner returns the error of a request to the owner of a console so that the client tries again.
func lostOwner(owner fleet.Controller, node string, err error) error {
	if errors.Is(err, fleet.ErrNoAnswer) {
		return fmt.Errorf("%w: controller %s, which has the console of %s, is lost: %w", fleet.ErrUnavailable, owner.ID, node, err)
	}
	if errors.Is(err, fleet.ErrNotTrusted) { // the certificate of this controller has ended, and not that of the user
		return fmt.Errorf("%w: controller %s, which has the console of %s: %v", fleet.ErrUnavailable, owner.ID, node, err)
	}
	return err
}

// readOwn sends what this controller itself has logged, and follows the console if it owns that.
func (c *Consoles) readOwn(ctx context.Context, node string, q api.ConsoleQuery, send func(api.ConsoleOutput)) error {
	cursor := func(at int64) api.ConsoleCursor { return api.ConsoleCursor{Controller: c.Self.ID, Position: at} }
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
	if q.After.Controller != c.Self.ID || from > h.Log.End() {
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
		return fmt.Errorf("%w: controller %s does not have the console of %s any more",
			fleet.ErrUnavailable, c.Self.ID, node)
	}
	return err
}

// logOf returns the log that this controller has of a console. The caller holds c.mu.
func (c *Consoles) logOf(node string) (*console.Log, error) {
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
func (c *Consoles) acquire(node string) (*heldConsole, error) {
	state := c.State()
	c.mu.Lock()
	defer c.mu.Unlock()
	if owner := console.Owner(state, c.Live(), node); c.ctx == nil || !c.settled() || owner.ID != c.Self.ID {
		return nil, fmt.Errorf("%w: controller %s does not have the console of %s now",
			fleet.ErrUnavailable, c.Self.ID, node)
	}
	h, err := c.hold(state, node)
	if err == nil {
		h.readers++
	}
	return h, err
}

func (c *Consoles) release(node string, h *heldConsole) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h.readers--; c.held[node] == h {
		c.endUnused(node, h)
	}
}

// tail returns the last lines of a console, of those that all live controllers have, and the position after those of its owner.
func (c *Consoles) tail(
	ctx context.Context, node string, owner fleet.Controller, lines int,
) (text []byte, next api.ConsoleCursor) {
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
	for _, p := range c.Live()[1:] {
		asking.Go(func() {
			collect := func(o api.ConsoleOutput) error { add(o); return nil }
			if err := c.Client.ReadConsole(ctx, controlAddress(p), node, q, collect); err != nil {
				c.Logger.Warn("the last lines of a console may lack those that another controller has logged",
					"node", node, "controller", p.ID, "err", err)
			}
		})
	}
	if err := c.readOwn(ctx, node, q, add); err != nil {
		c.Logger.Error("cannot read the log of a console", "node", node, "err", err)
	}
	asking.Wait()
	slices.SortStableFunc(all, func(a, b []byte) int {
		return bytes.Compare(a[:min(len(a), len(console.TimeLayout))], b[:min(len(b), len(console.TimeLayout))])
	})
	return bytes.Join(all[max(0, len(all)-lines):], nil), next
}

// LastLines returns the last lines of a console that are not blank.
func (c *Consoles) LastLines(ctx context.Context, node string, lines int) []string {
	state := c.State()
	text, _ := c.tail(ctx, node, console.Owner(state, c.Live(), node), 4*lines)
	all := slices.DeleteFunc(api.ConsoleLines(text), func(line string) bool { return len(line) <= len(console.TimeLayout) })
	return all[max(0, len(all)-lines):]
}

// write sends input to a console.
func (c *Consoles) write(ctx context.Context, r *api.Request, in api.ConsoleInput) (api.None, error) {
	node := r.PathValue("node")
	state := c.State()
	if _, ok := state.Node(node); !ok {
		return api.None{}, fmt.Errorf("node %q: %w", node, fleet.ErrNotFound)
	}
	passedOn := r.FromController() && in.From != ""
	if !passedOn {
		in.From = r.Author
	}
	if owner := console.Owner(state, c.Live(), node); !passedOn && owner.ID != c.Self.ID {
		return api.None{}, lostOwner(owner, node, c.Client.WriteConsole(ctx, controlAddress(owner), node, in))
	}
	h, err := c.acquire(node)
	if err != nil {
		return api.None{}, err
	}
	defer c.release(node, h)
	return api.None{}, h.Input(ctx, console.Writer{Session: in.Session, Name: in.From}, in.Text, in.Steal)
}
