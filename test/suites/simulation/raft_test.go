package simulation

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/controller/machines"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// A replicatedLog is a model of Raft. It keeps Raft's promises and no more: there is one order of entries, only a
// leader with a quorum commits, replicas lag, a deposed leader notices that late, and an outcome may stay unknown.
type replicatedLog struct {
	*world
	committed statetest.Store
	leader    *process      // of the newest term; nil during an election
	electing  bool          // an election is due
	tail      []proposal    // that a leader without a quorum has taken; the next one may commit them
	busyUntil time.Duration // when the last entry under way is committed
}

// A proposal is an entry, with the truth about the process that has proposed it.
type proposal struct {
	fleet.Entry
	decision
	lineage    time.Duration
	acquainted bool // it has had the time to exchange heartbeats with those that it reaches
}

// proposeTimeout is how long a controller waits for the outcome of an entry.
const proposeTimeout = 10 * time.Second

// hasQuorum reports whether a process runs, and reaches a majority of the controllers.
func (l *replicatedLog) hasQuorum(p *process) bool {
	if p == nil || p.process != p {
		return false
	}
	reached := 0
	for _, c := range l.controllers {
		if p.reaches(&c.host) {
			reached++
		}
	}
	return reached > len(l.controllers)/2
}

// reconsider begins what Raft does after a controller or a link has come or gone.
func (l *replicatedLog) reconsider() {
	if old := l.leader; old != nil && !l.hasQuorum(old) {
		l.after(l.between(500*time.Millisecond, time.Second), func() {
			if l.leader == old && !l.hasQuorum(old) {
				l.depose()
			}
		})
	}
	if l.leader == nil && !l.electing {
		l.electing = true
		l.after(l.between(500*time.Millisecond, 2*time.Second), l.elect)
	}
	l.replicate()
}

// depose ends the present term. The old leader may notice that only after the election.
func (l *replicatedLog) depose() {
	if old := l.leader; old != nil {
		l.leader = nil
		l.after(l.between(0, time.Second), old.endTerm)
		l.reconsider()
	}
}

// elect begins a term, if any controller has a quorum.
func (l *replicatedLog) elect() {
	l.electing = false
	candidates := slices.DeleteFunc(l.processes(), func(p *process) bool { return !l.hasQuorum(p) })
	if len(candidates) == 0 {
		return
	}
	l.leader = pick(l.world, candidates)
	l.logf("%s leads", l.leader.name)
	for _, e := range l.tail[:l.rand.IntN(len(l.tail)+1)] {
		_, _ = l.commit(e) // its proposer has given up
	}
	l.tail = nil
	l.leader.apply(l.committed.State())
	l.leader.beginTerm()
	l.replicate()
}

// replicate sends the committed entries to the followers that the leader reaches.
func (l *replicatedLog) replicate() {
	if !l.hasQuorum(l.leader) {
		return
	}
	state := l.committed.State()
	for _, p := range l.processes() {
		if p.state.Revision() == state.Revision() || !p.reaches(&l.leader.host) {
			continue
		}
		lag := l.between(time.Millisecond, 50*time.Millisecond)
		if l.injects(replicaLags, 2*l.weather.late) {
			lag = l.between(0, maxLateness)
		}
		l.after(lag, func() { p.apply(state) })
	}
}

// commit appends an entry, and has the leader apply it.
func (l *replicatedLog) commit(e proposal) (fleet.Revision, error) {
	before := l.committed.State()
	revision, err := l.committed.Propose(context.Background(), e.Entry)
	if l.trace != nil {
		command, _ := json.Marshal(e.Command) // the log has just encoded it
		l.logf("commit %d %s %s: %v", revision, e.Command.Kind(), command, err)
	}
	l.noteCommit(e, before, l.committed.State())
	l.leader.apply(l.committed.State())
	if result, ok := e.Command.(fleet.RecordResult); ok {
		l.noteResult(result)
	}
	l.replicate()
	return revision, err
}

// leaderOf returns the leader that a process knows, or nil.
func (l *replicatedLog) leaderOf(p *process) *process {
	switch {
	case p.endTerm != nil && p.leading.Err() == nil:
		return p
	case l.leader != nil && p.sees(l.leader.controller):
		return l.leader
	}
	return nil
}

// A replica is the log as one process has it. The simulation uses no other methods of the Store.
type replica struct {
	machines.Store
	process *process
}

func (r replica) State() fleet.State { return r.process.state }

func (r replica) StateAt(rev fleet.Revision) (fleet.State, bool) {
	return r.process.world.log.committed.StateAt(rev)
}

// Read returns the newest state, if the process reaches a leader with a quorum.
func (r replica) Read(context.Context, fleet.Consistency) (fleet.State, error) {
	p, l := r.process, r.process.world.log
	if !l.hasQuorum(l.leader) || !p.reaches(&l.leader.host) {
		return fleet.State{}, fleet.ErrNotLeader
	}
	p.apply(l.committed.State())
	return p.state, nil
}

// Propose blocks the running task as raftstore.Store.Propose does.
func (r replica) Propose(_ context.Context, entry fleet.Entry) (revision fleet.Revision, err error) {
	p, l := r.process, r.process.world.log
	leader := l.leaderOf(p)
	if leader == nil {
		l.sleep(time.Second)
		return 0, fleet.ErrNotLeader
	}
	e := proposal{entry, l.decide(l.now), p.lineage, l.now > l.reconnected+heartbeats*time.Second}
	if step, ok := e.Command.(fleet.StepRollout); ok {
		l.checkStep(p, step)
	}
	took := l.between(2*time.Millisecond, 20*time.Millisecond)
	if l.injects(commitSlow, 2*l.weather.late) {
		took = l.between(0, maxLateness)
	}
	l.busyUntil = max(l.busyUntil, l.now) + took
	known := l.await(proposeTimeout, func(done func()) {
		l.after(l.busyUntil-l.now, func() {
			switch {
			case leader == l.leader && l.hasQuorum(leader):
				revision, err = l.commit(e)
				if p.reaches(&leader.host) && !l.chance(2*l.weather.lost) {
					p.apply(l.committed.State())
					done()
				}
			case leader == l.leader || l.leader == nil:
				l.tail = append(l.tail, e)
			}
		})
	})
	if !known {
		l.inject(outcomeUnknown)
		return 0, fleet.ErrUncertain
	}
	return revision, err
}
