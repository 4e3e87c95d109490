package controller

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/swarm/tracker"
)

// fetchObservations fetches what a peer observes of nodes until ctx ends.
func (p *peers) fetchObservations(ctx context.Context, c *peer) {
	for cursor, losses := "", 0; ; {
		o, err := p.client.Observed(ctx, c.address(), cursor, api.Observer{Hears: p.heard(), Clock: p.clock()})
		pause := tracker.MaxExchangePause
		// This peer has left out what it had from another one, which this controller may then have lost touch with.
		if n := p.setHeard(c, err == nil); n != losses || err != nil {
			losses = n
			retry.Wake(c.missed)
		}
		if err == nil {
			cursor = o.Next
			pause = p.merge(o, c.ID)
		}
		if retry.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// heard returns the ids of this controller and of those whose observations it receives.
func (p *peers) heard() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	ids := []string{p.self.ID}
	for id, c := range p.byID {
		if c.heard {
			ids = append(ids, id)
		}
	}
	return ids
}

// setHeard records whether a request for a peer's observations has succeeded, and returns how often those of any peer
// have stopped coming.
func (p *peers) setHeard(c *peer, heard bool) (losses int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.heard && !heard {
		p.losses++
	}
	if !heard {
		c.failed = time.Now()
	}
	c.heard = heard
	return p.losses
}

// mayHaveMissed reports whether any peer is down, or a request for its observations has failed since a time.
func (p *peers) mayHaveMissed(since time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.byID {
		if !c.alive(time.Now()) || c.failed.After(since) {
			return true
		}
	}
	return false
}

// rememberedFormat is the format of the first release that has api.PeerRemembered.
const rememberedFormat = 5

// fetchRemembered fetches all that a peer knows of nodes, at the start and whenever fetchObservations may have missed
// something, until ctx ends.
func (p *peers) fetchRemembered(ctx context.Context, c *peer, wait waitFunc) {
	for after := ""; ; {
		pause := tracker.MaxExchangePause
		if page, took, ok := p.fetchPage(ctx, c, after, wait); ok {
			if after == "" && len(c.missed) > 0 {
				<-c.missed // these pages make up for it
			}
			p.mergePage(page, c.ID, took)
			after, pause = page.Next, tracker.MinExchangePause
			if after == "" {
				select {
				case <-c.missed:
				case <-ctx.Done():
				}
			}
		}
		if retry.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// fetchPage fetches one page, once the local replica has the nodes that the peer has. Heartbeats log why a peer does
// not answer.
func (p *peers) fetchPage(
	ctx context.Context, c *peer, after string, wait waitFunc,
) (page api.Remembered, took time.Duration, ok bool) {
	p.mu.Lock()
	heartbeat := c.Heartbeat
	p.mu.Unlock()
	if heartbeat.Format < rememberedFormat {
		return page, 0, false
	}
	if _, err := wait(ctx, max(heartbeat.Revision, 1)-1); err != nil {
		return page, 0, false
	}
	asked := time.Now()
	page, err := p.client.Remembered(ctx, c.address(), after, api.Observer{Hears: []string{p.self.ID}, Clock: p.clock()})
	return page, time.Since(asked), err == nil
}

const (
	observedTimeout    = 10 * time.Second       // a request for observations waits so long for the next one
	enrollPollInterval = 500 * time.Millisecond // meanwhile, for enrollments
)

// observed returns what this controller observed after a cursor, and waits for something new.
func (s *peerServer) observed(ctx context.Context, r *api.Request, _ api.None) (api.Observations, error) {
	from, reader := s.parseCursor(r.Param(api.AfterParam)), api.ObserverOf(r)
	s.journal.ReceiveClock(reader.Clock)
	ctx, cancel := context.WithTimeout(ctx, observedTimeout)
	defer cancel()
	for {
		enrolled, last := s.enrolled.Since(from.enrolled)
		poll, done := context.WithTimeout(ctx, enrollPollInterval)
		news := s.journal.Since(poll, from.journal, reader.Hears)
		done()
		if len(enrolled) > 0 || news.Next != from.journal || ctx.Err() != nil {
			next := fmt.Sprintf("%s.%d.%d", s.epoch, news.Next, last)
			o := observationsOf(news, next)
			o.Enrolled = enrolled
			return o, nil
		}
	}
}

// remembered returns a page of all that this controller knows of nodes.
func (s *peerServer) remembered(_ context.Context, r *api.Request, _ api.None) (api.Remembered, error) {
	reader := api.ObserverOf(r)
	s.journal.ReceiveClock(reader.Clock)
	p := s.journal.Page(r.Param(api.AfterParam), reader.Hears != nil)
	return api.Remembered{Observations: observationsOf(p.Updates, p.Last), Watched: p.Watched}, nil
}

// observationsOf returns updates as they are sent to another controller now.
func observationsOf(u observe.Updates, next string) api.Observations {
	return api.Observations{
		Facts:       u.Facts,
		Boots:       u.Boots,
		Warnings:    u.Warnings,
		Unknown:     u.Unknown,
		Inventories: u.Inventories,
		Next:        next,
		Time:        time.Now(),
	}
}

// A cursor is the last observation that another controller has received.
type cursor struct{ journal, enrolled uint64 }

// parseCursor returns the zero cursor for one that this process has not issued.
func (s *peerServer) parseCursor(text string) cursor {
	epoch, rest, _ := strings.Cut(text, ".")
	journal, enrolled, _ := strings.Cut(rest, ".")
	j, err1 := strconv.ParseUint(journal, 10, 64)
	t, err2 := strconv.ParseUint(enrolled, 10, 64)
	if epoch != s.epoch || err1 != nil || err2 != nil {
		return cursor{}
	}
	return cursor{j, t}
}

// An observationMerger merges what other controllers observed into this controller's soft state.
type observationMerger struct {
	state    func() fleet.State
	journal  *observe.Journal
	enrolled *observe.Enrollments
	tracker  *tracker.Tracker
	now      func() time.Time
}

// merge merges the observations that another controller has sent, and returns the pause until it is asked again.
func (m *observationMerger) merge(o api.Observations, from string) (pause time.Duration) {
	now := m.now()
	m.enrolled.Merge(o.Enrolled)
	m.journal.Merge(localTimes(o, from, now, observe.ClockTolerance))
	boots, toLocal := slices.Clone(o.Boots), observe.ToLocalClock(o.Time, now, 0)
	for _, run := range o.Facts.Runs {
		boots = append(boots, run.Boot)
	}
	for i := range boots {
		toLocal(&boots[i].LastSeen)
	}
	return m.tracker.MergeBoots(m.state(), boots, now)
}

// mergePage merges a page of what another controller remembers. The tracker gets none of it: only a recent report shows
// that a node seeds. The time that its request took is no difference between the clocks.
func (m *observationMerger) mergePage(r api.Remembered, from string, took time.Duration) {
	now, tolerance := m.now(), observe.ClockTolerance+took
	page := observe.Page{Updates: localTimes(r.Observations, from, now, tolerance), Last: r.Next, Watched: r.Watched}
	if !page.Watched.IsZero() {
		observe.ToLocalClock(r.Time, now, tolerance)(&page.Watched)
	}
	m.journal.MergePage(page)
}

// localTimes returns the observations of a controller with their times by this controller's clock, on which it is now.
func localTimes(o api.Observations, from string, now time.Time, tolerance time.Duration) observe.Updates {
	news := observe.Updates{
		Facts:       o.Facts,
		Boots:       o.Boots,
		Warnings:    o.Warnings,
		Unknown:     o.Unknown,
		Inventories: o.Inventories,
		From:        from,
	}
	return news.WithTimes(observe.ToLocalClock(o.Time, now, tolerance))
}
