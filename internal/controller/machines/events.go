package machines

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/change/rollout"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// A recorder records what users and rollouts do. Its methods wrap the handlers that do it.
type recorder struct {
	log   *events.Log
	state func() fleet.State

	mu       sync.Mutex
	attached map[attachment]time.Time // when each was last used
}

// An answering is a handler for an api.ProgressEndpoint.
type answering[Req, Res any] = func(context.Context, Req, func(api.Progress)) (Res, error)

// power records the actions of a handler of api.PowerNodes that switch or reboot machines.
func (r *recorder) power(do answering[api.PowerRequest, []power.Result]) answering[api.PowerRequest, []power.Result] {
	return func(ctx context.Context, q api.PowerRequest, progress func(api.Progress)) ([]power.Result, error) {
		act := func() ([]power.Result, error) { return do(ctx, q, progress) }
		e := api.EventOf(ctx, events.KindPower)
		switch q.Action {
		case power.On, power.Off, power.Soft, power.Cycle, power.Reset:
			e.Text = "power " + string(q.Action)
		case power.Identify:
			e.Text = "lamp on"
		case power.IdentifyOff:
			e.Text = "lamp off"
		case api.PowerReboot:
			e.Kind, e.Text = events.KindReboot, "reboot"
		default:
			return act()
		}
		e.Code = string(q.Action)
		if q.Action == power.Off || q.Action == power.Soft {
			e.Data = events.Observed
		} else if q.ID != "" && q.Boots != "" {
			e.Data = q.ID + " " + q.Boots // for Power.restartOnce
		}
		return r.switching(ctx, e, q.Nodes, act)
	}
}

// rollout records that an operation reboots or switches nodes, which act does.
func (r *recorder) rollout(
	ctx context.Context, one fleet.Rollout, a power.Action, nodes []string, act func() ([]power.Result, error),
) ([]power.Result, error) {
	e := rolloutEvent(one, events.KindReboot, "reboot")
	if !rollout.KindOf(one).IsRollout && a != api.PowerReboot {
		e = rolloutEvent(one, events.KindPower, "power "+string(a))
		e.Code = string(a)
	}
	if a == power.Off || a == power.Soft {
		e.Data = events.Observed
	}
	return r.switching(ctx, e, nodes, act)
}

// wave records that a wave has begun for nodes that act by themselves. What becomes of them is in the rollout.
func (r *recorder) wave(one fleet.Rollout, nodes []string) {
	e := rolloutEvent(one, events.KindReboot, "drain and reboot")
	if one.Method == fleet.MethodRefresh {
		e = rolloutEvent(one, events.KindRefresh, "refresh")
	} else if one.Update.IsFirmware() {
		e = rolloutEvent(one, events.KindReboot, "update firmware and reboot")
	}
	if e.Nodes = events.Fold(nodes); len(nodes) > 0 {
		r.log.Record(e)
	}
}

func rolloutEvent(one fleet.Rollout, kind events.Kind, action string) events.Event {
	return events.Event{
		Kind:    kind,
		User:    one.Author,
		Code:    string(one.Method),
		Subject: one.Noun() + "/" + one.Name,
		Text:    action + " by " + one.Noun() + " " + one.Name,
	}
}

// switching records an action on the machines of nodes, and returns what act does.
func (r *recorder) switching(
	ctx context.Context, e events.Event, nodes []string, act func() ([]power.Result, error),
) (results []power.Result, err error) {
	state := r.state()
	if e.Nodes = events.ExistingNodes(state, nodes); e.Nodes == "" {
		return act()
	}
	r.log.Act(ctx, e, func() (map[string]string, error) {
		if results, err = act(); results == nil {
			return nil, err
		}
		failures := map[string]string{}
		for _, one := range results {
			if one.Error != "" {
				failures[one.Node] = withoutPassword(state, one)
			}
		}
		return failures, nil
	})
	r.warnings(e, results)
	return results, err
}

// maxWarningEvents bounds the events for the warnings of one action. A BMC may put an ID of its own into its message.
const maxWarningEvents = 8

// warnings records the warnings of an action's results, with one event for the nodes that have the same.
func (r *recorder) warnings(action events.Event, results []power.Result) {
	nodes := map[string][]string{}
	for _, one := range results {
		if one.Warning == "" {
			continue
		}
		if nodes[one.Warning] == nil && len(nodes) >= maxWarningEvents {
			one.Warning = "other warnings, which are not recorded here"
		}
		nodes[one.Warning] = append(nodes[one.Warning], one.Node)
	}
	for _, warning := range slices.Sorted(maps.Keys(nodes)) {
		e := action
		e.Nodes, e.Text = events.Fold(nodes[warning]), action.Text+": "+warning
		r.log.Record(e)
	}
}

// withoutPassword returns the error of a result for viewers. A BMC or a program of the site may repeat the password.
func withoutPassword(state fleet.State, r power.Result) string {
	if n, _ := state.Resolve(r.Node); len(n.BMC.Password) > 0 {
		return strings.ReplaceAll(r.Error, string(n.BMC.Password), "***")
	}
	return r.Error
}

// An attachment is one use of a console by one session, which is many requests: one for each keystroke, and a new one
// after each loss of the console's owner.
type attachment struct{ user, node, session, code string }

const (
	attachmentTimeout = time.Hour // after so long without a request, a session is recorded again
	maxAttachments    = 4096
)

// consoleOutput records who gets output from an api.ConsoleReader. The controller that the user has called
// records it, whichever one holds the console.
func (r *recorder) consoleOutput(
	do func(context.Context, string, api.ConsoleQuery, func(api.ConsoleOutput)) error,
) func(context.Context, string, api.ConsoleQuery, func(api.ConsoleOutput)) error {
	return func(ctx context.Context, node string, q api.ConsoleQuery, send func(api.ConsoleOutput)) error {
		if q.Own && api.IsFromController(ctx) {
			return do(ctx, node, q, send)
		}
		attach := sync.OnceFunc(func() { r.attach(ctx, node, q.Session, "read", "console opened for reading") })
		return do(ctx, node, q, func(o api.ConsoleOutput) { attach(); send(o) })
	}
}

// consoleInput records who writes to a handler of api.WriteConsole, and never what.
func (r *recorder) consoleInput(
	do func(context.Context, *api.Request, api.ConsoleInput) (api.None, error),
) func(context.Context, *api.Request, api.ConsoleInput) (api.None, error) {
	return func(ctx context.Context, q *api.Request, in api.ConsoleInput) (api.None, error) {
		none, err := do(ctx, q, in)
		switch node := q.PathValue("node"); {
		case q.FromController() && in.From != "", errors.Is(err, fleet.ErrInUse), errors.Is(err, fleet.ErrNotFound):
		case in.Steal:
			r.attach(ctx, node, in.Session, "steal", "console taken over")
		default:
			r.attach(ctx, node, in.Session, "write", "console opened for writing")
		}
		return none, err
	}
}

// attach records that the sender of a request uses a console, once for each session.
func (r *recorder) attach(ctx context.Context, node, session, code, text string) {
	e := api.EventOf(ctx, events.KindConsole)
	e.Nodes, e.Code, e.Text = events.Fold([]string{node}), code, text
	if session == "" || !r.isAttached(attachment{e.User, node, fmt.Sprintf("%.64s", session), code}) {
		r.log.Commit(e)
	}
}

// isAttached notes a use of a, and reports whether there was one lately.
func (r *recorder) isAttached(a attachment) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	last, known := r.attached[a]
	if r.attached == nil || !known && len(r.attached) == maxAttachments {
		r.attached = map[attachment]time.Time{} // at worst, a session is recorded twice
	}
	r.attached[a] = time.Now()
	return known && time.Since(last) < attachmentTimeout
}
