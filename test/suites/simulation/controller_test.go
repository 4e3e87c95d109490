package simulation

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/controller/machines"
	"github.com/samara-hpc/samara/internal/monitor"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/monitor/notify"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	workload "github.com/samara-hpc/samara/internal/node/scheduler"
)

// A controller is a head node: what outlasts the process on it.
type controller struct {
	host
	world   *world
	clock   *clock
	process *process // nil while it is down
	runs    int

	// Its disk.
	savedState   fleet.State
	savedJournal []byte
	savedEvents  []events.Event
}

// A process is one run of samara serve. It wires the real parts together as internal/controller does.
type process struct {
	*controller
	observer
	tasks   group
	started time.Duration
	state   fleet.State // its replica

	leading context.Context // the last term in which it has led
	endTerm func()          // nil before the first one
	loops   int             // of that term which still run

	// lineage is when the oldest process started from which a chain of heartbeats leads to this one.
	lineage time.Duration

	askedSlurm    map[fleet.Scheduler]time.Duration // when each scheduler last listed its nodes for this process
	slurmAnswered map[fleet.Scheduler]time.Duration // the same, if that answer has arrived

	lostSight map[*controller]time.Duration // when each other one stopped answering; 0 while it answers

	eventLog
	power    *machines.Power
	rollouts *machines.Rollouts
	wipes    *machines.Wipes
	notifier *notify.Notifier
	epoch    *machines.Epoch
	seen     *monitor.View
}

// start starts a process with what is on the controller's disk.
func (c *controller) start() {
	w, logger := c.world, slog.New(slog.DiscardHandler)
	p := &process{controller: c, started: w.now, state: c.savedState, lostSight: map[*controller]time.Duration{}}
	c.process, c.up, p.lineage = p, true, w.now
	p.askedSlurm, p.slurmAnswered = map[fleet.Scheduler]time.Duration{}, map[fleet.Scheduler]time.Duration{}
	c.runs++
	store := replica{process: p}
	p.openJournal()
	p.events = events.Open(events.Config{
		Controller: c.name,
		Logger:     logger,
		Now:        c.clock.now,
		Origin:     fmt.Sprintf("%sr%d", c.name, c.runs),
		Sync:       p.syncEvents,
	})
	p.power = machines.NewPower(store.State, p.journal, p.events, nil)
	p.power.SetEnvironment(machines.Environment{Now: c.clock.now, Sleep: p.sleep, Wake: p.wake, Switch: p.switchMachines})
	p.epoch = machines.NewEpoch(fmt.Sprintf("%08x", w.rand.Uint32()), c.clock.now)
	p.notifier = notify.New(notify.Config{State: store.State, Log: p.events, Logger: logger, Environment: p.webhook()})
	p.seen = monitor.NewView(monitor.Sources{
		State:       store.State,
		Now:         c.clock.now,
		Journal:     p.journal,
		Notifier:    p.notifier,
		Controllers: p.facts,
		Epoch:       p.epoch.Name,
	})
	p.rollouts = machines.NewRollouts(store, p.seen, p.power, c.name, logger)
	p.rollouts.MayHaveMissed, p.rollouts.Hardware = p.mayHaveMissed, updater{p}
	p.rollouts.Clocks = p.clocks
	p.rollouts.Schedulers = map[fleet.Scheduler]workload.Scheduler{
		fleet.SchedulerSlurm:      reserver{slurmClient{p, fleet.SchedulerSlurm}},
		fleet.SchedulerKubernetes: slurmClient{p, fleet.SchedulerKubernetes},
	}
	p.wipes = machines.NewWipes(store, p.journal, p.events, c.name, logger, c.clock.now)
	p.rollouts.Evidence = func(context.Context, string) string {
		w.sleep(w.between(0, 30*time.Second))
		return "console:\n  Fatal exception\n"
	}
	p.loadEvents()
	w.start(&p.tasks, p.monitor)
	w.start(&p.tasks, p.confirmWipes)
	w.start(&p.tasks, p.sendNotifications)
	p.startObserving()
	for _, peer := range w.controllers {
		if peer != c {
			w.start(&p.tasks, func() { p.fetchEvents(peer) })
		}
	}
	for _, m := range w.machines {
		if b := m.present(); c.clock.offset > 0 && b.image.IsZero() {
			b.sawLeap = true
		}
	}
	w.logf("%s starts", c.name)
	w.topologyChanged()
}

// kill ends the process soon. What it observes and records from now on does not reach its disk, unless it waits for
// that.
func (p *process) kill(then func()) {
	w := p.world
	p.saveJournal()
	p.saveEvents()
	w.after(w.between(0, time.Second), func() {
		if p.process != p {
			return
		}
		w.logf("%s is killed", p.name)
		p.tasks.stop()
		p.process, p.up = nil, false
		w.topologyChanged()
		then()
	})
}

// apply brings the replica up to a state.
func (p *process) apply(state fleet.State) {
	if p.process == p && state.Revision() > p.state.Revision() {
		edited := state.LastEdit() != p.state.LastEdit()
		p.state, p.savedState = state, state
		if edited {
			p.followNames()
		}
		p.observeWaves()
		p.events.AddChanges(state)
		p.followEvents()
	}
}

func (p *process) sleep(ctx context.Context, d time.Duration) error {
	p.world.sleep(d)
	return context.Cause(ctx)
}

// beginTerm runs the rollouts until endTerm is called.
func (p *process) beginTerm() {
	if p.endTerm != nil {
		p.endTerm()
	}
	w := p.world
	leading, end := context.WithCancel(context.Background())
	p.leading, p.endTerm = leading, end
	every := func(least, most time.Duration, do func(context.Context)) {
		p.loops++
		w.start(&p.tasks, func() {
			defer func() { p.loops-- }()
			for p.sleep(leading, w.between(least, most)) == nil {
				do(leading)
				p.followEvents()
			}
		})
	}
	w.start(&p.tasks, func() {
		for p.loops > 0 { // the last steps of the term before may still wait for an answer
			w.sleep(100 * time.Millisecond)
		}
		if leading.Err() != nil {
			return
		}
		p.rollouts.BeginTerm()
		every(time.Second, 5*time.Second, func(ctx context.Context) {
			p.rollouts.Step(ctx, func(f func()) { w.start(&p.tasks, f) })
		})
		every(5*time.Second, 10*time.Second, func(ctx context.Context) { _ = p.wipes.Finish(ctx) }) // it tries again
		if w.scenario.operated {
			every(time.Second, 3*time.Second, p.rollouts.Reconcile)
			every(5*time.Second, 20*time.Second, p.rollouts.Upkeep)
		}
	})
}

// heartbeats is how many of them are simulated after a controller or a link has come or gone. Later ones have no news.
const heartbeats = 4

// equallyOld is how far apart two controllers may start, and either one still adopt the epoch of the other.
const equallyOld = 2*time.Second + 5*time.Millisecond

// exchangeEpochs is one heartbeat between all controllers that reach each other.
func (w *world) exchangeEpochs() {
	for _, p := range w.processes() {
		for _, peer := range w.processes() {
			if p != peer && p.reaches(&peer.host) {
				name, age := peer.epoch.Read()
				p.epoch.Merge(name, age-w.between(0, 5*time.Millisecond))
				if apart := (p.lineage - peer.lineage).Abs(); apart > 0 && apart <= equallyOld {
					w.equalsMet = w.now
				}
				p.lineage = min(p.lineage, peer.lineage)
			}
		}
	}
}

// monitor checks for problems. The real interval is 2 s, and 10 s for 10,000 nodes. Followers record next to nothing,
// so they check less often here, which saves most of the time that a seed takes.
func (p *process) monitor() {
	for w := p.world; ; {
		longest := time.Minute
		if leader := w.log.leaderOf(p); leader == p || leader == nil {
			longest = 15 * time.Second
		}
		w.sleep(w.between(2*time.Second, longest))
		p.seen.Step(context.Background(), p.events)
		p.followEvents()
		p.notifier.Queue(<-p.notifier.Rounds())
	}
}

// aliveTimeout is how long a controller counts as alive after its last answer to a heartbeat.
const aliveTimeout = 2500 * time.Millisecond

// watchPeers notes which controllers answer heartbeats now. Those are too frequent to simulate one by one.
func (p *process) watchPeers() {
	for _, c := range p.world.controllers {
		switch lost, known := p.lostSight[c]; {
		case p.reaches(&c.host):
			p.lostSight[c] = 0
		case known && lost == 0:
			p.lostSight[c] = p.world.now
		}
	}
}

// sees reports whether a controller has answered lately.
func (p *process) sees(c *controller) bool {
	lost, known := p.lostSight[c]
	return known && (lost == 0 || p.world.now-lost < aliveTimeout)
}

// isBehind reports whether a controller that answers has a newer state.
func (p *process) isBehind() bool {
	for _, other := range p.world.processes() {
		if p.sees(other.controller) && other.state.Revision() > p.state.Revision() {
			return true
		}
	}
	return false
}

// facts implements monitor.Sources.Controllers.
func (p *process) facts() (self problem.Self, all []problem.Controller) {
	self.ID, all = p.name, make([]problem.Controller, 0, len(p.world.controllers))
	if leader := p.world.log.leaderOf(p); leader != nil {
		self.Leader = leader.name
	}
	for _, c := range p.world.controllers {
		skew := c.clock.offset - p.clock.offset
		all = append(all, problem.Controller{ID: c.name, Voter: true, Alive: p.sees(c), ClockSkew: skew})
	}
	return self, all
}
