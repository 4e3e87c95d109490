package controller

import (
	"context"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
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
func (p *peers) fetchEvents(ctx context.Context, c *peer, log *events.Log) {
	for cursor := ""; ctx.Err() == nil; {
		page, err := p.client.Events(ctx, c.address(), cursor)
		if err != nil { // the peer is down, or its release has no events
			_ = retry.Sleep(ctx, heartbeatInterval)
			continue
		}
		log.Merge(ctx, page.Events)
		cursor = page.Cursor
	}
}
