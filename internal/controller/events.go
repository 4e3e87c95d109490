package controller

import (
	"context"
	"slices"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/monitor/events"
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
	s.followState("events of changes", s.events.AddChanges)
	s.followEvents("observations from events", events.Cursor{}, func(news []events.Event) {
		events.Observe(s.journal, news)
	})
	s.run("event of an outage", func(ctx context.Context) error {
		if retry.Sleep(ctx, fleet.ReportsWithin) == nil {
			s.events.RecordOutage(s.journal)
		}
		<-ctx.Done()
		return nil
	})
	return nil
}

// followEvents adds a component that calls do with the events after cursor, as they come.
func (s *services) followEvents(name string, cursor events.Cursor, do func([]events.Event)) {
	s.run(name, func(ctx context.Context) error {
		for ctx.Err() == nil {
			var news []events.Event
			news, cursor = s.events.After(ctx, cursor)
			do(news)
		}
		return nil
	})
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
