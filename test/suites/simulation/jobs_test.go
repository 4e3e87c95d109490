package simulation

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	workload "github.com/samara-hpc/samara/internal/node/scheduler"
)

// A slurm is the host of the workload manager. It runs jobs on the machines that have the setting scheduler or drain.
type slurm struct {
	host
	world    *world
	patience time.Duration // after which a node that does not answer is lost; after three times that, its job is gone
	outage   time.Duration // when it last came back from one

	reservations map[string]workload.Reservation
}

// A seat is a node of one scheduler. Kubernetes is a second scheduler on the same host, which behaves like Slurm.
type seat struct {
	scheduler fleet.Scheduler
	node      string
}

// A membership is what the schedulers have of one machine.
type membership struct {
	*slurmNode // of the seat in which its last boot takes jobs
	seat       seat
	seats      map[seat]*slurmNode

	isUndrained bool // a restore has brought its maintenance back, and no controller has drained it since
	closed      bool // by its drain command
}

// in returns what a scheduler has of the machine under a name. Its administrator adds each node that Samara asks for.
func (m *machine) in(s seat) *slurmNode {
	if m.seats[s] == nil {
		m.seats[s] = &slurmNode{lost: m.slurmNode != nil}
	}
	return m.seats[s]
}

// join is called when a boot gets its name and the files of its scheduler.
func (m *machine) join(s seat) {
	s.scheduler = cmp.Or(s.scheduler, fleet.SchedulerSlurm)
	if m.slurmNode != nil && s != m.seat {
		m.world.logf("%s leaves %s for %s", m.name, m.seat, s)
		m.job, m.daemon, m.lost = nil, "", true
		if s.scheduler != m.seat.scheduler {
			m.world.inject(nodeMoved)
		}
	}
	m.slurmNode, m.seat = m.in(s), s
}

// isSeatedAsIn reports whether the machine takes jobs under the name and in the scheduler that a state has for it.
func (m *machine) isSeatedAsIn(state fleet.State) bool {
	return m.seat == seat{state.SchedulerOfName(m.name), m.name}
}

// A slurmNode is what a scheduler has of one seat.
type slurmNode struct {
	job *job // nil while it is idle

	reason  string        // of a drain by Samara or by an administrator; "" if it has none
	foreign time.Duration // since when that drain is an administrator's; 0 if it is not

	daemon   string // the boot whose daemon has registered; "" while none has
	answered time.Duration
	lost     bool
	down     bool          // it was lost for so long that its return must be a resume
	found    time.Duration // when it last stopped being lost
}

// A job runs in one boot. Slurm keeps it until it hears of its end, or gives up on the node.
type job struct {
	boot        *boot
	began, ends time.Duration
}

// hasJob reports whether a job truly runs on the machine.
func (m *machine) hasJob() bool {
	j := m.job
	return j != nil && m.up && j.boot == m.present() && !j.boot.stopping && !j.boot.leaves && m.world.now < j.ends
}

// run looks at all nodes every few seconds.
func (s *slurm) run() {
	for _, m := range s.world.machines {
		if s.up && (m.scheduled || m.drains) {
			s.poll(m)
		}
		if m.lacksDrain() {
			m.admitUser()
		}
	}
	s.world.after(s.world.between(2*time.Second, 8*time.Second), s.run)
}

func (m *machine) lacksDrain() bool { return !m.scheduled && !m.drains }

// admitUser now and then lets a user start a job by hand, whatever operations want. The agent reports each change.
func (m *machine) admitUser() {
	w, b := m.world, m.present()
	if m.up && b.passed && !b.stopping && !m.hasJob() && w.chance(0.02) {
		m.job = &job{b, w.now, w.now + w.between(time.Second, 3*w.scenario.longestJob)}
		w.logf("a user works on %s until %s", b.id, m.job.ends)
	}
	if m.up && !m.oldAgent && b.hadUsers != m.hasJob() {
		b.hadUsers = m.hasJob()
		b.notify()
	}
}

// poll asks the daemon of a machine, which starts after the health checks, and gives it a job if it may.
func (s *slurm) poll(m *machine) {
	w, b := s.world, m.present()
	if !s.reaches(&m.host) || !b.passed || b.stopping {
		silent := w.now - max(m.answered, s.outage)
		if m.lost = m.lost || silent > s.patience; silent > 3*s.patience {
			m.job, m.daemon, m.down = nil, "", true
		}
		return
	}
	if m.lost {
		m.found = w.now
	}
	m.daemon, m.answered, m.lost, m.down = b.id, w.now, false, m.down && m.reason != ""
	if !m.hasJob() {
		m.job = nil
	}
	if m.job == nil && m.reason == "" && !m.closed && w.chance(0.7) {
		if ends := w.now + w.between(time.Second, w.scenario.longestJob); !s.isReserved(m, ends) {
			m.job = &job{b, w.now, ends}
			w.checkJob(m)
		}
	}
}

// drainByHand drains a node as an administrator does, whose reason replaces any other. The drain may stay for good.
// It does not end while Samara relies on it, which nothing could make safe.
func (m *machine) drainByHand() {
	w := m.world
	w.logf("an administrator drains %s", m.name)
	if m.reason, m.foreign = "bad cable", w.now; w.chance(0.5) {
		w.after(w.between(0, 4*time.Minute), func() {
			if m.foreign > 0 && w.log.committed.State().Withholds(m.name) == "" {
				w.logf("the administrator returns %s", m.name)
				m.reason, m.foreign = "", 0
			}
		})
	}
}

func (s *slurm) fail() {
	w := s.world
	s.up = false
	w.forAWhile(func() {
		w.logf("the scheduler is back")
		s.up, s.outage = true, w.now
	})
}

// A slurmClient implements scheduler.Scheduler for one process.
type slurmClient struct {
	*process
	kind fleet.Scheduler
}

var errSlurmSilent = errors.New("slurmctld does not answer")

// do runs a command. Its connection is never late or repeated, but it may end before or after slurm has acted.
func (c slurmClient) do(ctx context.Context, serve func()) error {
	w := c.world
	travel := func() bool {
		w.sleep(w.between(time.Millisecond, 500*time.Millisecond))
		return ctx.Err() == nil && c.reaches(&w.slurm.host) && !w.injects(messageLost, w.weather.lost)
	}
	if travel() {
		if serve(); travel() {
			return nil
		}
	}
	if ctx.Err() == nil {
		w.sleep(w.between(0, 20*time.Second))
	}
	return errSlurmSilent
}

func (c slurmClient) Nodes(ctx context.Context) (map[string]workload.Node, error) {
	nodes := map[string]workload.Node{}
	err := c.do(ctx, func() {
		c.askedSlurm[c.kind] = c.world.now
		for _, m := range c.world.machines {
			for _, name := range slices.Compact([]string{m.firstName, m.name}) {
				n := m.in(seat{c.kind, name})
				nodes[name] = workload.Node{
					Drained: n.reason != "",
					Own:     n.reason != "" && n.foreign == 0,
					Reason:  n.reason,
					Busy:    n.job != nil,
					Lost:    n.lost,
					Daemon:  n.daemon,
				}
			}
		}
	})
	if err != nil {
		c.slurmAnswered[c.kind] = min(c.slurmAnswered[c.kind], c.world.now-viewAge) // that ends the last answer
		return nil, err
	}
	c.slurmAnswered[c.kind] = c.askedSlurm[c.kind]
	return nodes, nil
}

func (c slurmClient) Drain(ctx context.Context, nodes []string, reason string) error {
	return c.do(ctx, func() {
		c.world.logf("%s drains %s in %s: %s", c.name, nodes, c.kind, reason)
		for _, name := range nodes {
			m := c.world.machine(name)
			m.isUndrained = false
			if n := m.in(seat{c.kind, name}); n.foreign == 0 {
				n.reason = reason
			}
		}
	})
}

func (c slurmClient) Return(ctx context.Context, nodes []string) error {
	w := c.world
	return c.do(ctx, func() {
		w.logf("%s returns %s to %s", c.name, nodes, c.kind)
		for _, name := range nodes {
			m := w.machine(name)
			switch n := m.in(seat{c.kind, name}); {
			case n.foreign > 0 && n.foreign < c.askedSlurm[c.kind]:
				w.fail(foreignDrainEnded, "%s returns %s, which an administrator drained at %s", c.name, name, n.foreign)
			case n.foreign > 0:
			case n.down: // it counts as lost until slurm next asks it
				n.reason, n.down, n.lost = "", false, true
			default:
				w.checkReturn(c, m)
				n.reason = ""
				w.slurm.poll(m)
			}
		}
	})
}

// checkReturn is called when a process returns a machine to the scheduler.
func (w *world) checkReturn(p slurmClient, m *machine) {
	d := w.decide(p.askedSlurm[p.kind] - maxLateness)
	serving := w.machinesWith(func(s *machine) bool {
		return s.profile == storage && (s.isReady() || s.unready.at > d.decided || !d.knows(s, s.unready))
	})
	if w.site.ordered && m.profile == compute && len(serving) == 0 {
		w.fail(returnedTooEarly, "%s returns %s while no storage is ready", p.name, m.name)
	}
}

// checkJob is called when a job starts on a machine.
func (w *world) checkJob(m *machine) {
	state := w.log.committed.State()
	one, ok := state.Maintenance(m.name)
	if !ok || one.Stage != "" || m.isUndrained {
		return
	}
	if holder, _ := state.Rollout(holderOf(state, m)); holder.Progress[m.name].Stage.Stops() &&
		!slices.Contains(holder.Program(), fleet.StageDrain) {
		return // a person has chosen to switch it off whatever it runs
	}
	if b := m.present(); !m.scheduled && b.ready > m.maintained && b.withdrawal == "" && w.now-b.ready < knownWithin {
		return // it has just booted, and could not run its drain command before
	}
	since := m.maintained - knownWithin
	if m.scheduled || !m.oldAgent && !m.wasOutOfTouch(since) && !m.wasDown(since) { // only a live node drains itself
		w.fail(maintenanceIgnored, "%s gets a job in its maintenance of %s", m.present().id, one.Operation)
	}
}

// wasOutOfTouch reports whether, since a time, a partition or a fault may have kept orders from the machine's agent,
// or its reports from a controller.
func (m *machine) wasOutOfTouch(since time.Duration) bool {
	isCut := func(c *controller) bool { return m.wasCut(&c.host, since) }
	return slices.ContainsFunc(m.world.controllers, isCut) || m.troubled > 0 && m.troubled >= since
}

// viewAge is how old the answer of the scheduler may be that a controller acts on.
const viewAge = time.Minute

// evidenceAge is how old the report may be that shows a node without a drain to be free of users.
const evidenceAge = 15 * time.Second

// checkJobEnd is called when an operation ends a boot.
func (w *world) checkJobEnd(m *machine, o *order) {
	if !m.hasJob() || o.Program()[0] != fleet.StageDrain {
		return
	}
	now, _ := w.log.committed.State().Rollout(o.Name)
	// Nothing keeps users from a node without a drain, so no evidence covers those who come at the last moment.
	isUnseen := m.job.began > o.decided-evidenceAge-maxLateness
	isLate := isUnseen && (w.now-m.job.began < knownWithin || m.wasOutOfTouch(m.job.began-knownWithin))
	isUnasked := o.Purpose == fleet.PurposeRepair || len(o.Undoes) > 0
	switch {
	case !isUnasked && slices.Contains(w.shownDead[o.Name], m.name):
	case o.EndingJobs: // see checkOutages
	case m.offOrder.asked > w.started[o.Name]: // a person has decided
	case isUnasked && !m.scheduled && !m.present().hasReportedChecks:
	case m.lacksDrain() && (slices.Contains(o.MayEndJobs, m.name) || slices.Contains(now.MayEndJobs, m.name)):
		w.note(o.Rollout, "jobs ended")
	case m.lacksDrain() && isLate:
	case m.lacksDrain() && (isUnasked || !m.present().reportedUsers) && m.wasOutOfTouch(w.now-knownWithin): // it is dead
	default:
		w.fail(jobEnded, "%s ends the job that %s began at %s", o, m.present().id, m.job.began)
	}
}

// compareDrains checks that each ready machine takes jobs, unless somebody wants it not to.
func (w *world) compareDrains(found *violations) {
	w.compareReservations(found)
	state := w.log.committed.State()
	for _, m := range w.machines {
		// A node keeps the drain of its former name or scheduler until it reboots.
		isOut := m.reason != "" && m.foreign == 0 && m.isSeatedAsIn(state) || m.closed
		if isOut && m.isReady() && state.Withholds(m.name) == "" && (m.closed || !w.lacksStorage(m)) {
			found.add(neverReturned, "%s is ready, and drained: %q", m.present().id, m.reason)
		}
	}
}

// lacksStorage reports whether a machine needs storage, and more of that is missing than its budget allows.
func (w *world) lacksStorage(m *machine) bool {
	state := w.log.committed.State()
	missing := w.machinesWith(func(s *machine) bool { return s.profile == storage && !s.isReady() && s.maintained == 0 })
	serving := w.machinesWith(func(s *machine) bool {
		one, inMaintenance := state.Maintenance(s.name)
		return s.profile == storage && s.isReady() && (!inMaintenance || one.Stage != "")
	})
	return w.site.ordered && m.profile == compute && (len(missing) > w.site.budgets[storage] || len(serving) == 0)
}
