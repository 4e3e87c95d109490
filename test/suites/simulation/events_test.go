package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/notify"
)

// An eventLog is the events of a process, and how far each of their readers is.
type eventLog struct {
	events   *events.Log
	followed events.Cursor // by the journal, the monitor and the notifier
	saved    events.Cursor
	copied   uint64 // the last event of this process that another controller has

	newEvents, newCopies signal
}

// loadEvents fills the log from the disk and the replica.
func (p *process) loadEvents() {
	p.events.Merge(context.Background(), p.savedEvents)
	p.savedEvents = nil
	p.events.AddChanges(p.state)
	p.saveEvents()
	p.followEvents()
}

// readEvents returns all events after a cursor, and moves the cursor.
func readEvents(log *events.Log, cursor *events.Cursor) (all []events.Event) {
	for {
		news, next := log.Since(*cursor)
		if *cursor, all = next, append(all, news...); len(news) < events.MaxPage {
			return all
		}
	}
}

func (p *process) saveEvents() {
	p.savedEvents = append(p.savedEvents, readEvents(p.events, &p.saved)...)
}

// followEvents passes new events to their readers. It is called after anything that may add some.
func (p *process) followEvents() {
	news := readEvents(p.events, &p.followed)
	if len(news) == 0 {
		return
	}
	for _, e := range news {
		if e.ID.Origin == p.events.Origin {
			p.world.checkEvent(p, e)
		}
	}
	p.observeEvents(news)
	p.seen.Learn(news, p.name)
	p.notifier.Learn(news)
	p.newEvents.raise()
}

// syncEvents implements events.Config.Sync: it saves the events, and waits a second at most for a copy.
func (p *process) syncEvents() {
	w := p.world
	p.saveEvents()
	p.followEvents()
	hasPeers := slices.ContainsFunc(w.controllers, func(c *controller) bool { return c != p.controller && p.sees(c) })
	for last, end := p.followed[p.events.Origin], w.now+time.Second; hasPeers && p.copied < last && w.now < end; {
		w.wait(&p.newCopies, end-w.now)
	}
}

// fetchEvents copies the events of a peer. Answers count in any order, also those that come twice or too late.
func (p *process) fetchEvents(peer *controller) {
	for w, cursor := p.world, (events.Cursor{}); ; {
		source := p.connect(peer)
		news, next := source.events.Since(cursor)
		if len(news) == 0 {
			w.wait(&source.newEvents, pollTimeout)
			continue
		}
		merge := func() {
			p.events.Merge(context.Background(), news)
			p.saveEvents()
			p.followEvents()
		}
		if p.receive(peer, merge) {
			cursor = next
			w.send(&p.host, &peer.host, func() {
				source.copied = max(source.copied, next[source.events.Origin])
				source.newCopies.raise()
			})
		}
	}
}

// pollTimeout is how long a request to another controller waits for news.
const pollTimeout = 10 * time.Second

// connect blocks until a peer can be reached, and returns its process.
func (p *process) connect(peer *controller) *process {
	for w := p.world; !p.reaches(&peer.host); w.sleep(w.between(0, 500*time.Millisecond)) {
		w.wait(&w.newTopology, time.Hour)
	}
	return peer.process
}

// receive has a peer send an answer, and reports whether that came in time. merge runs whenever it arrives.
func (p *process) receive(peer *controller, merge func()) bool {
	w := p.world
	return w.await(requestTimeout, func(done func()) {
		w.send(&peer.host, &p.host, func() {
			if p.process == p {
				merge()
				done()
			}
		})
	})
}

// A receiver is the chat behind the webhook.
type receiver struct {
	host
	messages map[string]bool     // by id
	open     map[notified]string // the code of each beginning without its end
	ended    map[notified]bool
}

// A notified is a problem of one node, or one without nodes, as a receiver knows it.
type notified struct{ id, node string }

// webhook returns the way of a notifier to the receiver.
func (p *process) webhook() notify.Environment {
	w := p.world
	return notify.Environment{
		Now:     p.clock.now,
		Random:  func() string { return fmt.Sprintf("%016x%016x", w.rand.Uint64(), w.rand.Uint64()) },
		Backoff: func(failures int) time.Duration { return w.backoff(2*time.Second, time.Minute, failures) },
		Post: func(_ context.Context, _ fleet.Webhook, m notify.Message) error {
			take := func() bool { return w.takeMessage(p, m) }
			if _, ok := call(w, &p.host, &w.receiver.host, 15*time.Second, take); !ok {
				return errors.New("the receiver does not answer in time")
			}
			return nil
		},
	}
}

// sendNotifications sends the messages of the webhook.
func (p *process) sendNotifications() {
	hook, _ := p.state.Webhook(webhookName)
	for w, sender := p.world, p.notifier.NewSender(hook); ; sender.Step(context.Background()) {
		if p.notifier.Delivery(hook).Queued == 0 {
			w.wait(&p.newEvents, time.Hour)
		}
		w.sleep(notify.SendInterval)
	}
}

// takeMessage is what the receiver does with a message. It reports whether the message is new.
func (w *world) takeMessage(from *process, m notify.Message) bool {
	r := &w.receiver
	if r.messages[m.ID] {
		return false
	}
	r.messages[m.ID] = true
	for _, n := range m.Problems {
		w.logf("webhook from %s: %s %s %s %s (%s)", from.name, n.Code, n.Subject, n.Nodes, n.Status, n.ID)
		for _, node := range nodesOrNone(n.Nodes) {
			if one := (notified{n.ID, node}); n.Status != notify.Began {
				r.ended[one] = true
				delete(r.open, one)
			} else if !r.ended[one] {
				r.open[one] = problemName(string(n.Code), n.Subject, node)
			}
		}
	}
	return true
}

// nodesOrNone returns the names of nodes, or "" in their place if there are none.
func nodesOrNone(nodes events.Nodes) []string {
	if nodes == "" {
		return []string{""}
	}
	return nodes.Names()
}
