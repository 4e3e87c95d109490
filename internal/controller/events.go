package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/bmc/power"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// eventsFormat is the format of the first release that records events.
const eventsFormat = 5

// openEvents opens the log of events, and fills it with the changes of the state and the events of other controllers.
func (s *services) openEvents(fleet.Cluster) error {
	s.events = events.Open(events.Config{
		Dir:        s.dir.path("events"),
		Controller: s.me.ID,
		Logger:     s.Logger,
		HasPeers: func() bool {
			return slices.ContainsFunc(s.peers.alive(), func(p peerStatus) bool {
				return p.Heartbeat.Format >= eventsFormat
			})
		},
	})
	s.peers.events = s.events
	s.record = &recorder{log: s.events, state: s.state}
	s.run("events", s.events.Run)
	s.run("events of changes", func(ctx context.Context) error {
		return eachState(ctx, s.store.Wait, func(state fleet.State) error {
			s.events.AddChanges(state)
			return nil
		})
	})
	s.run("observations from events", func(ctx context.Context) error {
		for cursor := (events.Cursor{}); ctx.Err() == nil; {
			var news []events.Event
			news, cursor = s.events.After(ctx, cursor)
			observeEvents(s.journal, news)
		}
		return nil
	})
	s.run("event of an outage", func(ctx context.Context) error {
		if retry.Sleep(ctx, fleet.ReportsWithin) == nil {
			recordOutage(s.journal, s.events)
		}
		<-ctx.Done()
		return nil
	})
	return nil
}

// codeUnwatched is the code of the event that ends an observe.Outage. Its subject is the start, as in RFC 3339.
const codeUnwatched = "unwatched"

// recordOutage records the outage before the start of this controller, if there was one.
func recordOutage(journal *observe.Journal, log *events.Log) {
	if o, was := journal.Outage(); was {
		log.Record(events.Event{
			Time:    o.To,
			Kind:    events.KindNode,
			Code:    codeUnwatched,
			Subject: o.From.UTC().Format(time.RFC3339),
			Text:    "no controller is known to have run for " + o.To.Sub(o.From).Round(time.Second).String(),
		})
	}
}

// observeEvents adds to a journal which machines were switched off, and when no controller ran.
func observeEvents(journal *observe.Journal, news []events.Event) {
	for _, e := range news {
		switch action := power.Action(e.Code); {
		case e.Kind == events.KindPower && (action == power.Off || action == power.Soft) && e.Outcome == events.Done:
			user := e.User
			if e.Login != "" {
				user += " (" + e.Login + ")"
			}
			journal.RecordPowerOff(e.Nodes.Names(), e.Time, user)
		case e.Kind == events.KindNode && e.Code == codeUnwatched:
			if from, err := time.Parse(time.RFC3339, e.Subject); err == nil {
				journal.RecordOutage(observe.Outage{From: from, To: e.Time})
			}
		}
	}
}

// fetchEvents copies the events that a peer has, until ctx ends. It begins with all of them, which restores what this
// controller has lost. Each request acknowledges the events before it.
func (p *peers) fetchEvents(ctx context.Context, c *peer) {
	for cursor := ""; ctx.Err() == nil; {
		page, err := p.client.Events(ctx, c.address(), cursor)
		if err != nil { // the peer is down, or its release has no events
			_ = retry.Sleep(ctx, heartbeatInterval)
			continue
		}
		p.events.Merge(ctx, page.Events)
		cursor = page.Cursor
	}
}

// A recorder records what users and rollouts do. Its methods wrap the handlers that do it.
type recorder struct {
	log   *events.Log
	state func() fleet.State

	mu       sync.Mutex
	attached map[attachment]time.Time // when each was last used
}

// An answering is a handler for api.HandleProgress.
type answering[Req, Res any] = func(context.Context, Req, func(api.Progress)) (Res, error)

// power records the actions of a handler of api.PowerNodes that switch or reboot machines.
func (r *recorder) power(do answering[api.PowerRequest, []power.Result]) answering[api.PowerRequest, []power.Result] {
	return func(ctx context.Context, q api.PowerRequest, progress func(api.Progress)) ([]power.Result, error) {
		act := func() ([]power.Result, error) { return do(ctx, q, progress) }
		e := api.EventOf(ctx, events.KindPower)
		switch q.Action {
		case power.On, power.Off, power.Soft, power.Cycle, power.Reset:
			e.Text = "power " + string(q.Action)
		case api.PowerReboot:
			e.Kind, e.Text = events.KindReboot, "reboot"
		default:
			return act()
		}
		e.Code = string(q.Action)
		return r.switching(ctx, e, q.Nodes, act)
	}
}

// rollout records that a rollout reboots nodes, which act does.
func (r *recorder) rollout(
	ctx context.Context, one fleet.Rollout, nodes []string, act func() ([]power.Result, error),
) ([]power.Result, error) {
	return r.switching(ctx, rolloutEvent(one, events.KindReboot, "reboot"), nodes, act)
}

// wave records that a wave has begun for nodes that act by themselves. What becomes of them is in the rollout.
func (r *recorder) wave(one fleet.Rollout, nodes []string) {
	e := rolloutEvent(one, events.KindReboot, "drain and reboot")
	if one.Method == fleet.MethodRefresh {
		e = rolloutEvent(one, events.KindRefresh, "refresh")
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
		Subject: fleet.ObjectRollout + "/" + one.Name,
		Text:    action + " by rollout " + one.Name,
	}
}

// switching records an action on the machines of nodes, and returns what act does.
func (r *recorder) switching(
	ctx context.Context, e events.Event, nodes []string, act func() ([]power.Result, error),
) (results []power.Result, err error) {
	state := r.state()
	if e.Nodes = existingNodes(state, nodes); e.Nodes == "" {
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
	return results, err
}

// withoutPassword returns the error of a result for viewers. A BMC or a program of the site may repeat the password.
func withoutPassword(state fleet.State, r power.Result) string {
	if n, _ := state.Resolve(r.Node); len(n.BMC.Password) > 0 {
		return strings.ReplaceAll(r.Error, string(n.BMC.Password), "***")
	}
	return r.Error
}

// existingNodes returns those names of a request that are nodes.
func existingNodes(state fleet.State, names []string) events.Nodes {
	return events.Fold(slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, exists := state.Node(name)
		return !exists
	}))
}

// refresh records the requests to a handler of api.RefreshNodes.
func (r *recorder) refresh(
	do answering[api.RefreshRequest, api.Refreshed],
) answering[api.RefreshRequest, api.Refreshed] {
	return func(ctx context.Context, q api.RefreshRequest, progress func(api.Progress)) (api.Refreshed, error) {
		var done api.Refreshed
		var err error
		e := api.EventOf(ctx, events.KindRefresh)
		e.Text, e.Nodes = "refresh", existingNodes(r.state(), q.Nodes)
		r.log.Act(ctx, e, func() (map[string]string, error) {
			done, err = do(ctx, q, progress)
			failures := map[string]string{}
			for _, f := range done.Failures {
				failures[f.Node] = f.Reason
			}
			return failures, err
		})
		return done, err
	}
}

// backup records the requests to a handler of api.GetBackup.
func (r *recorder) backup(
	do func(context.Context, *api.Request, *api.StreamWriter) error,
) func(context.Context, *api.Request, *api.StreamWriter) error {
	return func(ctx context.Context, q *api.Request, w *api.StreamWriter) (err error) {
		e := api.EventOf(ctx, events.KindBackup)
		e.Text = "backup"
		r.log.Act(ctx, e, func() (map[string]string, error) {
			err = do(ctx, q, w)
			return nil, err
		})
		return err
	}
}

// An attachment is one use of a console by one session, which is many requests: one for each keystroke, and a new one
// after each loss of the console's owner.
type attachment struct{ user, node, session, code string }

const (
	attachmentTimeout = time.Hour // after so long without a request, a session is recorded again
	maxAttachments    = 4096
)

// consoleOutput records who gets output from a handler for api.HandleConsole. The controller that the user has called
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
