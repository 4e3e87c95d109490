// Package power turns machines on and off: by Redfish, IPMI, Wake-on-LAN, or a program of the site. A BMC may be slow, hang, or claim
// what is not true. So every request has a deadline, and an action counts once the state that it leads to was read back.
package power

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/bmc"
	"github.com/samara-hpc/samara/internal/bmc/ipmi"
	"github.com/samara-hpc/samara/internal/bmc/redfish"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// An Action is what to do with a machine.
type Action string

// The actions. On, Cycle and Reset make the machine boot from the network once, if its BMC can, and unless it
// boots its own disk.
const (
	Status Action = "status" // read the state
	On     Action = "on"
	Off    Action = "off"   // at once, as by a long press of the power button
	Soft   Action = "soft"  // ask the operating system to shut down
	Cycle  Action = "cycle" // off and on; on if it is off
	Reset  Action = "reset" // without a loss of power; on if it is off

	Certificate Action = "certificate" // read the certificate of the BMC

	Identify    Action = "identify"     // switch the identification lamp on
	IdentifyOff Action = "identify-off" // switch it off
)

// switches reports whether an action changes the power of a machine, and so waits for its new state.
func (a Action) switches() bool { return slices.Contains([]Action{On, Off, Soft, Cycle, Reset}, a) }

// Actions returns all actions.
func Actions() []Action {
	return []Action{Status, On, Off, Soft, Cycle, Reset, Certificate, Identify, IdentifyOff}
}

// A State is whether a machine has power, or after Identify and IdentifyOff whether its lamp is on. "" is unknown.
type State string

// The states.
const (
	StateOn  State = "on"
	StateOff State = "off"

	StateLampOn  State = "lamp-on"
	StateLampOff State = "lamp-off"
)

// A Result is the state of a machine after an action, or why it is not as wanted.
type Result struct {
	Node  string `json:"node"`
	State State  `json:"state,omitempty"`
	// Certificate is the SHA-256 fingerprint of the BMC's certificate, "" if that is trusted. Only the action Certificate reads it.
	Certificate string `json:"certificate,omitempty"`
	Error       string `json:"error,omitempty"`
	// Cause is Error without the names, addresses and fingerprints of the machine, so that alike failures are equal.
	Cause string `json:"cause,omitempty"`
	// Warning names the optional steps that have failed, such as the boot override. Like Cause, it is the same for
	// machines that fail in the same way.
	Warning string `json:"warning,omitempty"`
}

// Limits. A machine may take a minute to report that it is on, and be on all the same.
const (
	statusTimeout = 20 * time.Second
	actionTimeout = 2 * time.Minute
	maxRequests   = 64   // BMCs at a time that have not accepted their request yet
	maxSwitching  = 1024 // machines at a time that have not reached their state yet; each keeps a session open
	fewStopping   = 16   // machines that are polled four times as often while no more are going off; see await
	maxStarts     = 3    // tries to switch on a machine that has just gone off, and whose BMC may not be ready
)

// A connection switches one machine by the protocol of its BMC.
type connection interface {
	// state returns whether the machine is on.
	state(ctx context.Context) (State, error)
	// act starts an action other than Status. The machine boots from the network next, if netboot is set and the BMC can.
	act(ctx context.Context, a Action, netboot bool) error
	Close()
}

// A Switch turns machines on and off, a limited number at a time and each by one request at a time. Its methods may be called from any
// goroutine.
type Switch struct {
	// These are called, unless they are nil, when the BMC of a machine has accepted to start it, when it has accepted
	// Off or Soft, and when an action has succeeded. asked is when the request was sent, and ctx is that of Do. The
	// warning is about the boot override, and "" if that is set.
	Started  func(m bmc.Machine, asked time.Time, warning string)
	Stopping func(ctx context.Context, m bmc.Machine)
	Finished func(ctx context.Context, m bmc.Machine, a Action, s State)

	programs string // directory with programs for BMCs whose settings name one as template
	status   time.Duration
	action   time.Duration
	poll     time.Duration // between two requests for the state of a machine that was switched
	progress time.Duration // between two requests for the progress of a machine's firmware

	slots     *semaphore.Weighted // for requests that somebody waits for
	switching *semaphore.Weighted // for machines that are being switched
	polls     *semaphore.Weighted // for those of FollowFirmware
	stopping  atomic.Int32        // how many machines are awaited to go off
	locks     bmc.Locks

	mu              sync.Mutex
	failedOverrides map[netip.Addr]string // see rememberOverride
}

// NewSwitch returns a Switch that runs the site's programs in a directory.
func NewSwitch(programs string) *Switch {
	return &Switch{
		programs:  programs,
		status:    statusTimeout,
		action:    actionTimeout,
		poll:      bmc.PollInterval,
		progress:  progressInterval,
		slots:     semaphore.NewWeighted(maxRequests),
		switching: semaphore.NewWeighted(maxSwitching),
		polls:     semaphore.NewWeighted(maxPolls),

		failedOverrides: map[netip.Addr]string{},
	}
}

// NewPacer returns a Pacer whose long sessions take turns with the requests of s.
func (s *Switch) NewPacer() *redfish.Pacer {
	return &redfish.Pacer{
		Locks:         &s.locks,
		LoginTimeout:  2 * s.action,     // A login may have to wait for a power command.
		AnswerTimeout: 45 * time.Second, // A registry or an expanded collection takes a BMC many seconds.
		Pause:         s.poll,
	}
}

// Do performs an action on machines, and returns the results in their order. It takes one deadline at most, and
// another one for each maxRequests BMCs that do not answer, and for each maxSwitching machines that do not reach their
// state. It calls finished, which may be nil, with each result as soon as it is known, and with one at a time.
func (s *Switch) Do(ctx context.Context, machines []bmc.Machine, a Action, finished func(Result)) []Result {
	return ForEach(machines, len(machines), finished, func(m bmc.Machine) Result { return s.one(ctx, m, a) })
}

// ForEach calls do for up to limit machines at a time, and returns the results in their order. Unless finished is nil,
// it is called with one result at a time.
func ForEach[M, T any](machines []M, limit int, finished func(T), do func(M) T) []T {
	results := make([]T, len(machines))
	var mu sync.Mutex
	var working errgroup.Group
	working.SetLimit(limit)
	for i, m := range machines {
		working.Go(func() error {
			results[i] = do(m)
			if finished != nil {
				mu.Lock()
				defer mu.Unlock()
				finished(results[i])
			}
			return nil
		})
	}
	_ = working.Wait() // the results have the errors
	return results
}

// acquire waits until a machine's BMC may be asked for an action. All queues are here, before the action's deadline
// starts. The caller calls release when it is done. If it calls yield earlier, the next BMC is asked meanwhile.
func (s *Switch) acquire(ctx context.Context, m bmc.Machine, a Action) (yield, release func(), err error) {
	queues := []*semaphore.Weighted{s.locks.Of(m.BMC.Address)}
	if a.switches() {
		queues = append(queues, s.switching)
	}
	releaseAll := func(held []*semaphore.Weighted) {
		for _, q := range held {
			q.Release(1)
		}
	}
	for i, q := range append(queues, s.slots) {
		if err := q.Acquire(ctx, 1); err != nil {
			releaseAll(queues[:i])
			return nil, nil, err
		}
	}
	yield = sync.OnceFunc(func() { s.slots.Release(1) })
	return yield, func() { yield(); releaseAll(queues) }, nil
}

func (s *Switch) one(ctx context.Context, m bmc.Machine, a Action) Result {
	yield, release, err := s.acquire(ctx, m, a)
	if err != nil {
		return Result{Node: m.Node, Error: err.Error(), Cause: err.Error()}
	}
	defer release()
	timeout := s.action
	if a == Status || a == Certificate {
		timeout = s.status
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r := Result{Node: m.Node}
	if a == Certificate {
		r.Certificate, err = redfish.UntrustedCertificate(limited, m)
	} else {
		r.State, r.Warning, err = s.connectAndPerform(limited, m, a, yield)
	}
	switch {
	case err == nil:
		if s.Finished != nil {
			s.Finished(ctx, m, a, r.State)
		}
		return r
	case bmc.Expired(limited) && r.State != "" && !errors.Is(err, bmc.ErrBusy) && !errors.Is(err, errLeftOff):
		err = fmt.Errorf("it is still %s %s after the request", r.State, timeout)
	case bmc.Expired(limited):
		err = errTimeout(m, timeout, err)
	}
	r.Error, r.Cause = bmc.Describe(err)
	return r
}

// errTimeout returns the error for a deadline that has passed. last is that of the last request.
func errTimeout(m bmc.Machine, timeout time.Duration, last error) error {
	switch {
	case errors.Is(last, errLeftOff), errors.Is(last, redfish.ErrSessionsTaken):
		return last
	case errors.Is(last, bmc.ErrBusy):
		return bmc.Errorf("%s is still busy after %s; try again, or restart it: %w", m.ItsBMC(), timeout, last)
	}
	return bmc.Errorf("no answer from %s within %s", m.ItsBMC(), timeout)
}

// connectAndPerform performs an action, and returns the last state that was read, and Result.Warning.
func (s *Switch) connectAndPerform(
	ctx context.Context, m bmc.Machine, a Action, yield func(),
) (_ State, warning string, _ error) {
	c, err := bmc.RetryWhileBusy(ctx, func() (connection, error) { return s.connect(ctx, m, a) })
	if err != nil {
		return "", "", err
	}
	defer c.Close()
	if _, ok := c.(program); ok {
		yield = func() {} // each poll starts a process, and a controller may lack the memory for maxSwitching of them
	}
	state, err := s.perform(ctx, m, c, a, yield)
	failed := optionalStepsOf(c)
	return state, warningOf(m, failed.overrideErr, failed.identityErr, failed.lampErr), err
}

// perform performs an action, and returns the last state that was read. It calls yield before it waits.
func (s *Switch) perform(ctx context.Context, m bmc.Machine, c connection, a Action, yield func()) (State, error) {
	if a == Identify || a == IdentifyOff {
		return identify(ctx, m, c, a == Identify)
	}
	state, err := bmc.RetryWhileBusy(ctx, func() (State, error) { return c.state(ctx) })
	if err != nil || a == Status {
		return state, err
	}
	wanted := StateOn
	if a == Off || a == Soft {
		wanted = StateOff
	}
	if state == wanted && (a == On || a == Off || a == Soft) {
		return state, nil
	}
	if state == StateOff && m.OnlyIfOn {
		return state, ErrFoundOff
	}
	if state == StateOff {
		a = On
	}
	if c, ok := c.(stepwise); ok && c.needsOffAndOn(ctx, a) {
		return s.offAndOn(ctx, m, c, yield)
	}
	if err := s.request(ctx, m, c, a); errors.Is(err, errNoCycle) {
		return s.offAndOn(ctx, m, c, yield)
	} else if err != nil {
		return state, err
	}
	if wanted == StateOff && s.Stopping != nil {
		s.Stopping(ctx, m)
	}
	yield()
	return s.await(ctx, c, state, wanted)
}

// A stepwise connection may have no single request for Cycle or Reset.
type stepwise interface {
	connection
	needsOffAndOn(ctx context.Context, a Action) bool
}

// ErrStayOff is the one result of Machine.Veto that also stops a power cycle halfway.
var ErrStayOff = errors.New("the machine is to stay off")

// ErrFoundOff is the result for a machine with Machine.OnlyIfOn that is off.
var ErrFoundOff = errors.New("its power is off, and somebody may be working on it; if not: samara power on " +
	bmc.AnyNodes)

var errLeftOff = errors.New("it was switched off, but not on again")

// offAndOn switches a machine off, waits until it is, and switches it on. Only the deadline of ctx ends it: a caller
// who leaves in between must not leave the machine off.
func (s *Switch) offAndOn(ctx context.Context, m bmc.Machine, c connection, yield func()) (State, error) {
	if err := ctx.Err(); err != nil {
		return StateOn, err
	}
	deadline, _ := ctx.Deadline()
	steps, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
	defer cancel()
	if err := s.request(steps, m, c, Off); err != nil {
		return StateOn, err
	}
	yield()
	if state, err := s.await(steps, c, StateOn, StateOff); err != nil {
		return state, err
	}
	if veto := m.Veto; veto != nil {
		m.Veto = func() error {
			if err := veto(); errors.Is(err, ErrStayOff) {
				return err
			}
			return nil
		}
	}
	var err error
	for range maxStarts {
		if err = retry.Sleep(steps, s.poll); err != nil { // also for the voltages to fall
			break
		}
		switch err = s.request(steps, m, c, On); {
		case err == nil:
			return s.await(ctx, c, StateOff, StateOn)
		case errors.Is(err, ErrStayOff):
			return StateOff, err
		}
	}
	return StateOff, bmc.Errorf("%w (%w); samara power on %s", errLeftOff, err, m.Name())
}

// request has a BMC start an action.
func (s *Switch) request(ctx context.Context, m bmc.Machine, c connection, a Action) error {
	starts := a != Off && a != Soft
	var asked time.Time
	_, err := bmc.RetryWhileBusy(ctx, func() (State, error) {
		if m.Veto != nil {
			if err := m.Veto(); err != nil {
				return "", err
			}
		}
		asked = time.Now()
		return "", c.act(ctx, a, starts && !m.BootsLocally)
	})
	if err != nil || !starts {
		return err
	}
	warning := warningOf(m, optionalStepsOf(c).overrideErr)
	s.rememberOverride(m, warning)
	if s.Started != nil {
		s.Started(m, asked, warning)
	}
	return nil
}

// await waits until a machine has the wanted state, and returns the last one that was read. It asks the last few
// machines of a stop more often, since all that they need stays on until then.
func (s *Switch) await(ctx context.Context, c connection, state, wanted State) (State, error) {
	if wanted == StateOff {
		s.stopping.Add(1)
		defer s.stopping.Add(-1)
	}
	for pause := s.poll; ; pause = s.pollPause(wanted) {
		if err := retry.Sleep(ctx, pause); err != nil {
			return state, err
		}
		now, err := bmc.RetryWhileBusy(ctx, func() (State, error) { return c.state(ctx) })
		if err != nil {
			return state, err
		}
		if state = now; state == wanted || state == "" { // Wake-on-LAN has no answer
			return state, nil
		}
	}
}

func (s *Switch) pollPause(wanted State) time.Duration {
	if wanted == StateOff && s.stopping.Load() <= fewStopping {
		return s.poll / 4
	}
	return s.poll
}

// connect connects to the BMC of a machine by the protocol in its settings. The connection is of no use after an error.
func (s *Switch) connect(ctx context.Context, m bmc.Machine, a Action) (connection, error) {
	switch {
	case m.BMC.Driver == fleet.BMCWakeOnLAN:
		return wakeOnLAN{m}, nil
	case bmc.ProtocolOf(m) == "program" && m.BMC.Address.IsValid():
		return openProgram(s.programs, m)
	}
	if err := m.CheckLogin(); err != nil {
		return nil, err
	}
	if m.BMC.Driver == fleet.BMCRedfish {
		return connectRedfish(ctx, m, a)
	}
	session, err := ipmi.Open(ctx, m)
	return &ipmiBMC{Session: session}, err
}
