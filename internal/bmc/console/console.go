package console

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"reflect"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	openTimeout   = 20 * time.Second
	rejectedDelay = 5 * time.Minute // after a rejected password, since BMCs lock users out
	stableAfter   = time.Minute     // a connection that lasted so long makes the next failure the first one
)

var reconnectBackoff = retry.Backoff{Base: 2 * time.Second, Max: 5 * time.Minute}

// Config configures a Console.
type Config struct {
	Controller string      // the one that has the console, for its log
	Machine    bmc.Machine // at first; see SetMachine
	Options    bmc.ConsoleOptions
	Log        *Log
	Slots      *semaphore.Weighted // limits the BMCs that are logged in to at a time
	Panicked   func(reason string) // called when the console shows a kernel panic; nil is for nobody
	LogFailed  func(error)         // called when Log cannot be written any more; nil is for nobody
}

// A Console is the serial console of a machine, which this controller holds and logs. Its methods are safe for concurrent use.
type Console struct {
	Config
	Begin  int64 // position in the log at which this controller began to hold the console
	wakeUp chan struct{}
	tried  chan struct{} // closed when the first attempt to connect has ended

	logFails bool // belongs to Run

	mu      sync.Mutex
	machine bmc.Machine
	conn    io.ReadWriteCloser // nil while there is none
	failure string             // why there is none
	steal   bool               // take the console over from another program, once
	readers map[string]int     // by their session
	writer  Writer
}

// A Writer is who sends input to a console. One at a time does.
type Writer struct {
	Session string
	Name    string
	since   time.Time
}

// New returns a console that Run connects.
func New(c Config) *Console {
	return &Console{Config: c, Begin: c.Log.End(), machine: reachedBy(c.Machine), failure: "it is being connected", tried: make(chan struct{}), wakeUp: make(chan struct{}, 1), readers: map[string]int{}}
}

// SetMachine changes how the console is reached. If that differs, it connects again.
func (c *Console) SetMachine(m bmc.Machine) {
	m = reachedBy(m)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !reflect.DeepEqual(c.machine, m) {
		c.machine = m
		c.reconnect()
	}
}

// reachedBy returns a machine with the settings by which its console is reached.
func reachedBy(m bmc.Machine) bmc.Machine {
	m.BMC.Console, m.BMC.EscapeChar, m.BMC.Tags = nil, "", nil
	return m
}

// reconnect closes the connection and makes Run try again at once. The caller holds c.mu.
func (c *Console) reconnect() {
	if conn := c.conn; conn != nil {
		go func() { _ = conn.Close() }() // a BMC may take seconds
	}
	retry.Wake(c.wakeUp)
}

// Run holds the console until ctx ends. It marks in the log when the console is connected, and when it is lost.
func (c *Console) Run(ctx context.Context) {
	last := ""
	for failures := 0; ; failures++ {
		began := time.Now()
		opened, err := c.hold(ctx)
		if opened {
			last = ""
		}
		if opened && time.Since(began) > stableAfter {
			failures = 0
		}
		if ctx.Err() != nil {
			if opened {
				c.note("console closed")
			}
			return
		}
		text := strings.Join(strings.Fields(err.Error()), " ")
		if opened {
			text = "console lost: " + text
		} else {
			text = "cannot connect: " + text
		}
		// An unreachable BMC gets one line, and none that another controller is about to give up.
		if handover := failures == 0 && errors.Is(err, fleet.ErrInUse); text != last && !handover {
			c.note(text)
			last = text
		}
		delay := reconnectBackoff.Delay(failures)
		if errors.Is(err, bmc.ErrRejected) {
			delay = rejectedDelay
		}
		select {
		case <-time.After(delay):
		case <-c.wakeUp:
			failures = -1
		case <-ctx.Done():
			return
		}
	}
}

// note adds a line about the console to its log. A write of output that fails ends the session, and so leads here too.
func (c *Console) note(text string) {
	err := c.Log.Note("[samara " + c.Controller + "] " + text)
	if err != nil && !c.logFails && c.LogFailed != nil {
		c.LogFailed(err)
	}
	c.logFails = err != nil
}

// hold connects the console and logs it until the connection ends.
func (c *Console) hold(ctx context.Context) (opened bool, err error) {
	conn, err := c.open(ctx)
	c.mu.Lock()
	if c.conn = conn; err != nil {
		c.failure = err.Error()
	} else {
		c.steal = false // it was not needed
	}
	c.mu.Unlock()
	select {
	case <-c.tried:
	default:
		close(c.tried)
	}
	if err != nil {
		return false, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	defer stop()
	c.note("console connected")
	var output io.Writer = c.Log
	if c.Panicked != nil {
		output = io.MultiWriter(&panicWatch{found: c.Panicked}, c.Log)
	}
	if _, err = io.Copy(output, conn); err == nil {
		err = errors.New("the BMC has ended the session")
	}
	c.mu.Lock()
	c.conn, c.failure = nil, err.Error()
	c.mu.Unlock()
	_ = conn.Close()
	return true, err
}

func (c *Console) open(ctx context.Context) (io.ReadWriteCloser, error) {
	if err := c.Slots.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer c.Slots.Release(1)
	c.mu.Lock()
	m, steal := c.machine, c.steal
	c.steal = false
	c.mu.Unlock()
	limited, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	o := c.Options
	o.TakeOver = func(holder netip.AddrPort) bool { return steal || c.Options.TakeOver(holder) }
	conn, err := Open(limited, m, o)
	if err != nil && limited.Err() != nil && ctx.Err() == nil && !errors.Is(err, fleet.ErrUnavailable) {
		err = fmt.Errorf("no answer from its BMC at %s within %s", m.BMC.Address, openTimeout)
	}
	c.mu.Lock()
	changed := !reflect.DeepEqual(c.machine, m)
	c.mu.Unlock()
	if err == nil && changed {
		_ = conn.Close()
		return nil, errors.New("the settings of its BMC have changed")
	}
	return conn, err
}

// Attach lets a session that reads the log be the writer, until it calls detach.
func (c *Console) Attach(session string) (detach func()) {
	c.mu.Lock()
	c.readers[session]++
	c.mu.Unlock()
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.readers[session]--; c.readers[session] == 0 {
			delete(c.readers, session)
			if c.writer.Session == session {
				c.writer = Writer{}
			}
		}
	}
}

// Input sends input to the console. The error wraps fleet.ErrInUse if another writer has it. With steal, w takes the console over from that
// one, and from another program that has it at the BMC. Input to a new console waits until that is connected, or ctx ends.
func (c *Console) Input(ctx context.Context, w Writer, input []byte, steal bool) error {
	if len(input) > 0 {
		select {
		case <-c.tried:
		case <-ctx.Done():
		}
	}
	c.mu.Lock()
	if other := c.writer; !steal && other.Session != "" && other.Session != w.Session {
		c.mu.Unlock()
		return fmt.Errorf("the console of %s is %w: %s writes since %s; to take it over: samara console %s --steal",
			c.Machine.Node, fleet.ErrInUse, other.Name, other.since.UTC().Format(time.TimeOnly+" UTC"), c.Machine.Node)
	}
	if c.writer.Session != w.Session && c.readers[w.Session] > 0 {
		w.since = time.Now()
		c.writer = w
	}
	conn, failure := c.conn, c.failure
	if steal && conn == nil {
		c.steal = true
		c.reconnect()
	}
	c.mu.Unlock()
	if len(input) == 0 {
		return nil
	}
	if conn == nil {
		return fmt.Errorf("the console of %s is %w: %s", c.Machine.Node, fleet.ErrUnavailable, failure)
	}
	_, err := conn.Write(input)
	return err
}

// Owner returns the controller that holds the console of a node: the first of the live ones in the order of its
// machine.
func Owner(state fleet.State, live []fleet.Controller, node string) fleet.Controller {
	n, _ := state.Node(node)
	i, _ := n.Primary() // any MAC would do, but controllers of all releases must take the same one
	return fleet.RendezvousOrder(i.MAC, live)[0]
}
