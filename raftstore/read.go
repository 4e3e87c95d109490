package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/samara-hpc/samara/fleet"
)

// read is Store.Read while this controller takes part in Raft.
func (i *instance) read(ctx context.Context, c fleet.Consistency) (fleet.State, error) {
	ctx, cancel := i.mergeContext(ctx)
	defer cancel()
	rev, err := i.withLeader(ctx, func(ctx context.Context, l leader) (fleet.Revision, error) {
		return i.leaderReadIndex(ctx, l, c)
	}, func(error) bool { return true })
	if err != nil {
		return fleet.State{}, err
	}
	if rev == 0 {
		return i.State(), nil
	}
	defer i.fsm.reportProgress(ctx)()
	return i.wait(ctx, rev-1)
}

// leaderReadIndex asks the leader for its ReadIndex.
func (i *instance) leaderReadIndex(ctx context.Context, l leader, c fleet.Consistency) (fleet.Revision, error) {
	if l.id == i.config.ID {
		return i.readIndex(ctx, c)
	}
	ctx, cancel := l.requestContext(ctx)
	defer cancel()
	rev, err := i.config.Peer.ReadIndex(ctx, l.address, c)
	if err != nil {
		return 0, fmt.Errorf("read index of controller %s, the leader: %w", l.id, err)
	}
	return rev, nil
}

// readIndex is Store.ReadIndex while this controller takes part in Raft.
func (i *instance) readIndex(ctx context.Context, c fleet.Consistency) (fleet.Revision, error) {
	ctx, cancel := i.mergeContext(ctx)
	defer cancel()
	if err := i.ready(ctx); err != nil {
		return 0, err
	}
	// Whatever is acknowledged by now is committed up to here: in this term by this leader, and in earlier terms too, since it
	// is ready. It remains to show that no later term has begun.
	term, commit := i.raft.CurrentTerm(), i.raft.CommitIndex()
	if i.readyTerm.Load() != term || !i.isLeaderOf(term) {
		return 0, i.notLeaderError()
	}
	if c == fleet.Linearizable || !i.hasLease(term) {
		if err := i.verifyLeader(ctx); err != nil {
			return 0, err
		}
	}
	if !i.isLeaderOf(term) {
		return 0, i.notLeaderError()
	}
	return i.revisionAt(commit)
}

// ready waits until this controller, as the leader, has applied all that was committed in earlier terms. That takes one
// barrier in each term.
func (i *instance) ready(ctx context.Context) error {
	if term := i.raft.CurrentTerm(); i.readyTerm.Load() == term && i.isLeaderOf(term) {
		return nil
	}
	return i.barriers.join(ctx, func() error {
		term := i.raft.CurrentTerm()
		if !i.isLeaderOf(term) {
			return i.notLeaderError()
		}
		if i.readyTerm.Load() == term {
			return nil
		}
		if err := i.waitForFuture(context.Background(), func() raft.Future { return i.raft.Barrier(0) }); err != nil {
			return fmt.Errorf("%w: %w", i.notLeaderError(), err)
		}
		if !i.isLeaderOf(term) {
			return i.notLeaderError()
		}
		i.readyTerm.Store(term)
		return nil
	})
}

// verifyLeader waits until a majority of the voters has acknowledged this leader in messages sent after the call.
func (i *instance) verifyLeader(ctx context.Context) error {
	return i.verifications.join(ctx, func() error {
		start := time.Now()
		term := i.raft.CurrentTerm()
		if i.hasQuorumSince(term, start) {
			return nil // it is the only voter
		}
		// This sends heartbeats to all others. Raft's own result counts learners, and answers to earlier messages.
		_ = i.raft.VerifyLeader()
		for {
			acked, changed := i.acks.changed.next(), i.leadershipChanged.next()
			switch {
			case !i.isLeaderOf(term):
				return i.notLeaderError()
			case i.hasQuorumSince(term, start):
				return nil
			}
			select { // Raft gives up leadership without a majority: this ends
			case <-acked:
			case <-changed:
			case <-i.ctx.Done():
				return i.notLeaderError()
			}
		}
	})
}

// hasLease reports whether a majority of the voters elects no other leader yet. Each waits for longer than LeaseTimeout
// after a message from its leader, unless that leader transfers its leadership.
func (i *instance) hasLease(term uint64) bool {
	return i.transferTerm.Load() != term && i.hasQuorumSince(term, time.Now().Add(-i.config.LeaseTimeout))
}

// dropLease is called before leadership is transferred.
func (i *instance) dropLease() { i.transferTerm.Store(i.raft.CurrentTerm()) }

// hasQuorumSince reports whether a majority of the voters has acknowledged this leader in messages sent since then.
func (i *instance) hasQuorumSince(term uint64, since time.Time) bool {
	voters, acked := 0, 0
	for _, v := range i.servers() {
		if v.Suffrage != raft.Voter {
			continue
		}
		voters++
		if v.ID == raft.ServerID(i.config.ID) || i.acks.since(v.ID, term, since) {
			acked++
		}
	}
	return acked >= majority(voters) && i.isLeaderOf(term)
}

// revisionAt returns the revision of a state that has applied all entries up to index. Some of Raft's entries make no revision.
func (i *instance) revisionAt(index uint64) (fleet.Revision, error) {
	for ; index > uint64(i.State().Revision()); index-- {
		var l raft.Log
		if _, err := i.files.log.read(index, &l); errors.Is(err, raft.ErrLogNotFound) {
			break // compacted, so it was applied
		} else if err != nil {
			return 0, err
		}
		if l.Type == raft.LogCommand || l.Type == raft.LogConfiguration {
			return fleet.Revision(index), nil
		}
	}
	return i.State().Revision(), nil
}

// An ackTransport is Raft's transport. It records when the messages were sent that followers acknowledge.
type ackTransport struct {
	*raft.NetworkTransport
	acks *ackTimes
}

var (
	_ raft.WithPreVote = ackTransport{}
	_ raft.WithClose   = ackTransport{}
)

// AppendEntries implements raft.Transport. Heartbeats are sent by it too.
func (t ackTransport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	// Raft bounds only the number of entries. It continues after the last one that is left in args.
	args.Entries = firstEntries(args.Entries, maxAppendBytes)
	sent := time.Now()
	if err := t.NetworkTransport.AppendEntries(id, target, args, resp); err != nil {
		return err
	}
	if resp.Success && resp.Term == args.Term {
		t.acks.record(id, args.Term, sent)
	}
	return nil
}

// firstEntries returns the first entry, and as many more as fit with it into limit bytes.
func firstEntries(entries []*raft.Log, limit int) []*raft.Log {
	for i, e := range entries {
		if limit -= len(e.Data); limit < 0 && i > 0 {
			return entries[:i]
		}
	}
	return entries
}

// ackTimes has the latest message that each follower has acknowledged. Its zero value is ready.
type ackTimes struct {
	changed broadcast
	mu      sync.Mutex
	byID    map[raft.ServerID]ack
}

type ack struct {
	term uint64
	sent time.Time // when the message was sent, not when it was acknowledged
}

func (a *ackTimes) record(id raft.ServerID, term uint64, sent time.Time) {
	a.mu.Lock()
	if a.byID == nil {
		a.byID = map[raft.ServerID]ack{}
	}
	if last := a.byID[id]; term > last.term || term == last.term && sent.After(last.sent) {
		a.byID[id] = ack{term, sent}
	}
	a.mu.Unlock()
	a.changed.send()
}

// since reports whether a follower has acknowledged a message of that term that was sent at a time or later.
func (a *ackTimes) since(id raft.ServerID, term uint64, then time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	last := a.byID[id]
	return last.term == term && !last.sent.Before(then)
}

// sharedCalls run a function for all callers that wait for it. Who calls while it runs waits for the next run, which begins
// afterwards and serves all who came until then. The zero value is ready.
type sharedCalls struct {
	mu      sync.Mutex
	running bool
	next    *sharedCall // nil if nobody waits for it
}

type sharedCall struct {
	do   func() error
	done chan struct{}
	err  error // valid after done is closed
}

// join returns the result of a run of do that begins after the call, or the cause of ctx's end.
func (s *sharedCalls) join(ctx context.Context, do func() error) error {
	s.mu.Lock()
	if s.next == nil {
		s.next = &sharedCall{do: do, done: make(chan struct{})}
	}
	c := s.next
	if !s.running {
		s.running = true
		go s.run()
	}
	s.mu.Unlock()
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// run runs calls until nobody waits for another.
func (s *sharedCalls) run() {
	for {
		s.mu.Lock()
		c := s.next
		s.next = nil
		s.running = c != nil
		s.mu.Unlock()
		if c == nil {
			return
		}
		c.err = c.do()
		close(c.done)
	}
}
