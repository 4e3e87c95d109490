package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	leaderTimeout = 10 * time.Second // for one request to the leader, or between its notes of progress

	// quorumLostElections is how many election timeouts without a leader make the quorum count as lost. Controllers that
	// reach each other elect a leader within two or three.
	quorumLostElections = 10
)

var leaderBackoff = retry.Backoff{Base: 100 * time.Millisecond, Max: 200 * time.Millisecond}

// notLeaderError returns an error that names the leader, or says what to do if there is none.
func (i *instance) notLeaderError() error {
	if i.ctx.Err() != nil {
		return fmt.Errorf("%w: %w", fleet.ErrNotLeader, context.Cause(i.ctx))
	}
	if _, id := i.raft.LeaderWithID(); id != "" && id != raft.ServerID(i.config.ID) {
		return fmt.Errorf("%w; controller %s is", fleet.ErrNotLeader, id)
	}
	return fmt.Errorf("%w, and no leader is known: a majority of the controllers is needed for changes; "+
		"samara status shows which are down or cannot write to their disks; "+
		"if the others are lost for good: samara controller recover", fleet.ErrNotLeader)
}

// A leader is the controller that leads, as far as this one knows.
type leader struct {
	id, address string    // "" if none is known
	since       time.Time // when this was first known
	ctx         context.Context
	cancel      context.CancelFunc // ends ctx when another controller leads, or none
}

// A leaderWatch follows who leads. Its zero value is ready.
type leaderWatch struct {
	mu     sync.Mutex
	leader leader
}

// update asks Raft for the leader.
func (w *leaderWatch) update(r *raft.Raft) leader {
	w.mu.Lock()
	defer w.mu.Unlock()
	address, id := r.LeaderWithID()
	if w.leader.ctx == nil || string(id) != w.leader.id || string(address) != w.leader.address {
		w.cancelRequests()
		w.leader = leader{id: string(id), address: string(address), since: time.Now()}
		w.leader.ctx, w.leader.cancel = context.WithCancel(context.Background())
	}
	return w.leader
}

// close ends the requests to the leader.
func (w *leaderWatch) close() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cancelRequests()
}

func (w *leaderWatch) cancelRequests() {
	if w.leader.cancel != nil {
		w.leader.cancel()
	}
}

// withLeader calls do with the leader, and again with the next leader as long as shouldRetry returns true for the error.
func (i *instance) withLeader(ctx context.Context, do func(context.Context, leader) (fleet.Revision, error), shouldRetry func(error) bool) (fleet.Revision, error) {
	for failures := 0; ; failures++ {
		l, err := i.waitForLeader(ctx)
		if err != nil {
			return 0, err
		}
		rev, err := do(ctx, l)
		if err == nil || !shouldRetry(err) || i.config.Peer == nil && errors.Is(err, fleet.ErrNotLeader) {
			return rev, err
		}
		if i.ctx.Err() != nil {
			return 0, fmt.Errorf("%w; last attempt: %w", i.endError(), err)
		}
		if stopped := leaderBackoff.Sleep(ctx, failures); stopped != nil {
			return 0, fmt.Errorf("%w; last attempt: %w", stopped, err)
		}
	}
}

// waitForLeader waits until a leader is known that can be reached.
func (i *instance) waitForLeader(ctx context.Context) (leader, error) {
	limit := quorumLostElections * i.config.ElectionTimeout
	for {
		if i.ctx.Err() != nil {
			return leader{}, i.notLeaderError()
		}
		if ctx.Err() != nil {
			return leader{}, fmt.Errorf("%w; %w", context.Cause(ctx), i.notLeaderError())
		}
		changed := i.leadershipChanged.next()
		l := i.leaderWatch.update(i.raft)
		wait := limit
		switch {
		case i.raft.State() == raft.Leader:
			return leader{id: i.config.ID}, nil
		case l.id == "":
			wait -= time.Since(l.since)
		case l.id != i.config.ID && i.config.Peer != nil:
			return l, nil
		case l.id != i.config.ID:
			return leader{}, i.notLeaderError()
		}
		if wait <= 0 {
			return leader{}, i.notLeaderError()
		}
		select {
		case <-changed:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	}
}

// requestContext returns a context for one request to l. It ends when l no longer leads: the next leader is to be asked then.
func (l leader) requestContext(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := patience.WithTimeout(ctx, leaderTimeout, nil)
	stop := context.AfterFunc(l.ctx, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// watchLeadership sends leadership whenever Raft reports a change.
func (i *instance) watchLeadership() {
	observed := make(chan raft.Observation, 16)
	i.raft.RegisterObserver(raft.NewObserver(observed, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.RaftState, raft.LeaderObservation:
			return true
		}
		return false
	}))
	i.background.Go(func() {
		for {
			select {
			case <-observed:
				i.leaderWatch.update(i.raft)
				i.leadershipChanged.send()
			case <-i.ctx.Done():
				return
			}
		}
	})
}

// isLeaderOf reports whether this controller is the leader of that term.
func (i *instance) isLeaderOf(term uint64) bool {
	return i.raft.State() == raft.Leader && i.raft.CurrentTerm() == term
}

// leaderContext is Store.Leading while this controller takes part in Raft.
func (i *instance) leaderContext(ctx context.Context) (context.Context, error) {
	var term uint64
	err := i.waitForLeadershipChange(ctx, func(ctx context.Context) bool {
		term = i.raft.CurrentTerm()
		return i.isLeaderOf(term) && i.ready(ctx) == nil && i.isLeaderOf(term)
	})
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	go func() {
		for {
			changed := i.leadershipChanged.next()
			if !i.isLeaderOf(term) {
				cancel(i.notLeaderError())
				return
			}
			select {
			case <-changed:
			case <-ctx.Done():
				return
			case <-i.ctx.Done():
				cancel(context.Cause(i.ctx))
				return
			}
		}
	}()
	return ctx, nil
}

// waitForKnownLeader is Store.WaitLeader while this controller takes part in Raft.
func (i *instance) waitForKnownLeader(ctx context.Context) error {
	return i.waitForLeadershipChange(ctx, func(ctx context.Context) bool {
		if i.raft.State() == raft.Leader {
			return i.ready(ctx) == nil
		}
		_, id := i.raft.LeaderWithID()
		return id != "" && id != raft.ServerID(i.config.ID)
	})
}

// waitForLeadershipChange returns as soon as ok does, which is called again whenever leadership may have changed.
func (i *instance) waitForLeadershipChange(ctx context.Context, ok func(context.Context) bool) error {
	ctx, cancel := i.mergeContext(ctx)
	defer cancel()
	for ctx.Err() == nil { // Raft leads on after the instance has ended, until it is shut down
		changed := i.leadershipChanged.next()
		if ok(ctx) {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(i.config.HeartbeatTimeout): // a leader that fails to transfer leadership leads on without a change
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}
