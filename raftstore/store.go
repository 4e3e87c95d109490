// Package raftstore replicates a fleet.State among controllers with hashicorp/raft: it takes proposals, serves reads from
// memory and wakes watchers. DESIGN.md has the reasons for its design.
package raftstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

var (
	// ErrClosed means that the store was closed.
	ErrClosed = fmt.Errorf("%w: the store is closed", fleet.ErrUnavailable)

	// ErrSuspended means that this controller takes no part in Raft, usually because its disk cannot be written. Nothing was
	// changed.
	ErrSuspended = fmt.Errorf("%w: this controller takes no changes now, known nodes still boot", fleet.ErrUnavailable)
)

// Config configures a Store. Zero fields that have a default get it.
type Config struct {
	Dir     string         // for the store's files; created if missing, readable by its owner only
	ID      string         // this controller's name; never to change
	Address string         // HOST:PORT where other controllers reach Stream
	Stream  func() *Stream // returns a new Stream that advertises Address, each time that the store starts Raft
	Peer    Peer           // sends requests to other controllers; nil if there are none
	Logger  *slog.Logger   // default: none
	Format  int            // the newest format of entries and snapshots to read; default: fleet.Format

	// A follower waits for its leader, and a candidate for votes, for one to two times as long before an election. Default:
	// 500 ms, for controllers on one network.
	HeartbeatTimeout, ElectionTimeout time.Duration

	LeaseTimeout time.Duration // after which a leader without a majority steps down; default: 350 ms
	WriteTimeout time.Duration // for one write to the disk; default: 10 s

	SnapshotInterval  time.Duration // between checks whether a snapshot is due: one to two times; default: 30 s
	SnapshotThreshold uint64        // entries since the last snapshot that make one due; default: 8192
	TrailingLogs      uint64        // entries kept behind a snapshot for followers that lag; default: 10240

	// Of the leader, which makes Raft's configuration follow the state:
	ReconcileInterval time.Duration // between polls of the other controllers; default: 500 ms
	StableAfter       time.Duration // how long a learner must be up to date before it gets a vote; default: 10 s
	DeadAfter         time.Duration // without an answer, after which a voter may lose its vote; default: 30 s
	StuckAfter        time.Duration // without progress, after which a follower that answers is reconnected; default: 5 s

	wrapDisk func(disk) disk // tests inject faults
}

func (c Config) withDefaults() Config {
	c.Format = cmp.Or(c.Format, fleet.Format)
	c.HeartbeatTimeout = cmp.Or(c.HeartbeatTimeout, 500*time.Millisecond)
	c.ElectionTimeout = cmp.Or(c.ElectionTimeout, 500*time.Millisecond)
	c.LeaseTimeout = cmp.Or(c.LeaseTimeout, 350*time.Millisecond)
	c.WriteTimeout = cmp.Or(c.WriteTimeout, 10*time.Second)
	c.SnapshotInterval = cmp.Or(c.SnapshotInterval, 30*time.Second)
	c.SnapshotThreshold = cmp.Or(c.SnapshotThreshold, 8192)
	c.TrailingLogs = cmp.Or(c.TrailingLogs, 10240)
	c.ReconcileInterval = cmp.Or(c.ReconcileInterval, 500*time.Millisecond)
	c.StableAfter = cmp.Or(c.StableAfter, 10*time.Second)
	c.DeadAfter = cmp.Or(c.DeadAfter, 30*time.Second)
	c.StuckAfter = cmp.Or(c.StuckAfter, 5*time.Second)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.wrapDisk == nil {
		c.wrapDisk = func(d disk) disk { return d }
	}
	return c
}

// A Store is this controller's replica of the fleet's state. While its disk can be written, it takes part in Raft.
// Otherwise it is suspended: it leaves Raft, so that another controller leads, rejects changes with the reason, serves the
// state from memory, and takes part again by itself once the disk can be written. Its methods are safe for concurrent use.
type Store struct {
	*states
	config Config
	ctx    context.Context // ends when Run returns
	close  context.CancelCauseFunc

	mu        sync.Mutex
	instance  *instance          // of Raft: the running one, or the last one; nil if there was none
	suspended error              // why the store takes no part in Raft; nil if it does
	leave     context.CancelFunc // ends the running instance; nil if none runs
	servers   []raft.Server      // Raft's configuration if there was no instance
	resumed   broadcast          // after there is a new instance
}

// Open opens the store in c.Dir and verifies every byte in it. Its state is then that of all entries known to be committed. If
// the disk cannot be written, the store is suspended. A Store must be closed by Run.
func Open(c Config) (*Store, error) {
	s := &Store{states: newStates(), config: c.withDefaults()}
	s.ctx, s.close = context.WithCancelCause(context.Background())
	// An error here is met again below; on a disk that is mounted read-only there is one although the directory is fine.
	_ = createDir(c.Dir)
	err := probe(c.Dir)
	if err == nil {
		if _, err = s.resume(); err == nil {
			return s, nil
		}
	}
	servers, _, inspectErr := inspect(s.config, s.states)
	if inspectErr != nil && !errors.Is(inspectErr, ErrNoState) {
		return nil, fmt.Errorf("open controller state: %w", err)
	}
	s.servers = servers
	_ = s.suspend(err)
	return s, nil
}

// resume starts Raft.
func (s *Store) resume() (*instance, error) {
	i, err := openInstance(s.config, s.states, s.config.Stream())
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	s.instance, s.suspended, s.leave = i, nil, nil
	s.mu.Unlock()
	s.resumed.send()
	return i, nil
}

// suspend makes the store leave Raft for a reason, and returns the error for those who want a change.
func (s *Store) suspend(reason error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.suspendLocked(reason)
}

func (s *Store) suspendLocked(reason error) error {
	if s.suspended == nil {
		s.config.Logger.Error("writes suspended, known nodes still boot; retrying", "err", reason)
	}
	s.suspended = reason
	if s.leave != nil {
		s.leave()
	}
	return fmt.Errorf("%w: %w", ErrSuspended, reason)
}

// active returns the instance if the store takes part in Raft, and an error that wraps ErrSuspended otherwise.
func (s *Store) active() (*instance, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.suspended != nil {
		return nil, fmt.Errorf("%w: %w", ErrSuspended, s.suspended)
	}
	if err := context.Cause(s.instance.ctx); err != nil && !errors.Is(err, ErrClosed) {
		return nil, s.suspendLocked(err)
	}
	return s.instance, nil
}

// Ready returns nil if a change can be written here, and an error that wraps ErrSuspended otherwise.
func (s *Store) Ready() error {
	_, err := s.writable()
	return err
}

// writable returns the instance if a change can be written here. It suspends the store if the disk is full.
func (s *Store) writable() (*instance, error) {
	i, err := s.active()
	if err != nil {
		return nil, err
	}
	if err := checkSpace(s.config.Dir, minFree); err != nil {
		return nil, s.suspend(err)
	}
	return i, nil
}

const (
	probeInterval = time.Second // between checks of the disk
	stableAfter   = time.Minute // an instance that ran for so long did not fail at once
)

var resumeBackoff = retry.Backoff{Base: 2 * probeInterval, Max: 30 * time.Second}

// Run takes part in Raft whenever the disk can be written. When ctx ends it leaves Raft in order, transferring leadership if
// there is another controller, closes the store and returns nil. State still works afterwards.
func (s *Store) Run(ctx context.Context) error {
	defer s.close(ErrClosed)
	i := s.instance // nil if the store was suspended when it was opened
	for failures := 0; ; failures++ {
		if i != nil {
			start := time.Now()
			s.runInstance(ctx, i)
			if time.Since(start) >= stableAfter {
				failures = 0
			}
		}
		wait := resumeBackoff.Delay(failures)
		for retry.Sleep(ctx, wait) == nil {
			err := s.probe(ctx)
			if err == nil {
				break
			}
			_ = s.suspend(err)
			failures, wait = 0, probeInterval
		}
		if ctx.Err() != nil {
			return nil
		}
		var err error
		if i, err = s.resume(); err != nil {
			_ = s.suspend(err)
			continue
		}
		s.config.Logger.Info("accepting writes again")
	}
}

// runInstance runs i until ctx ends, i fails, or its disk is full.
func (s *Store) runInstance(ctx context.Context, i *instance) {
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	s.mu.Lock()
	if s.leave = leave; s.suspended != nil {
		leave() // the disk was full before i ran
	}
	s.mu.Unlock()
	go func() {
		for retry.Sleep(i.ctx, probeInterval) == nil {
			_ = s.Ready()
		}
	}()
	_ = i.run(ctx)
	_, _ = s.active() // suspends the store if i has failed
}

// probe probes the disk. A probe that hangs continues alone when ctx ends.
func (s *Store) probe(ctx context.Context) error {
	done := make(chan error, 1)
	go func() { done <- probe(s.config.Dir) }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return nil
	}
}

// Bootstrap makes this controller the only voter of a new cluster. It is called once in the life of a cluster, on one
// controller, whose store must be empty.
func (s *Store) Bootstrap() error {
	i, err := s.writable()
	if err == nil {
		err = i.bootstrap()
	}
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return nil
}

// Wait returns the state as soon as its revision is above after. A caller that passes the revision that it saw last follows
// all changes, several at a time if it is slow. The error is ctx's, or ErrClosed.
func (s *Store) Wait(ctx context.Context, after fleet.Revision) (fleet.State, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := context.AfterFunc(s.ctx, func() { cancel(ErrClosed) })
	defer stop()
	return s.wait(ctx, after)
}

// WaitLeader returns as soon as a leader is known. If that is this controller, the state has all acknowledged changes. The error
// is ctx's, or ErrClosed.
func (s *Store) WaitLeader(ctx context.Context) error {
	return s.withInstance(ctx, func(i *instance) error { return i.waitForKnownLeader(ctx) })
}

// Leading waits until this controller leads and its state has all acknowledged changes. The context that it returns ends with
// ctx, and with the leadership. The error is ctx's, or ErrClosed.
func (s *Store) Leading(ctx context.Context) (term context.Context, err error) {
	err = s.withInstance(ctx, func(i *instance) error {
		term, err = i.leaderContext(ctx)
		return err
	})
	return term, err
}

// withInstance calls do with the instance, and again with the next one if do fails.
func (s *Store) withInstance(ctx context.Context, do func(*instance) error) error {
	for {
		resumed := s.resumed.next()
		if i, err := s.active(); err == nil && do(i) == nil {
			return nil
		}
		select {
		case <-resumed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-s.ctx.Done():
			return ErrClosed
		}
	}
}

// Propose commits e, by way of the leader if that is another controller, and returns the revision at which it was applied. This
// controller's state has reached that revision, unless ctx ended before. An entry with the ID of an earlier one changes
// nothing and has its outcome. The error is
//   - the reason for which e was refused (fleet.IsRefusal);
//   - fleet.ErrNotLeader if no leader was elected for long, and ErrSuspended if this controller is suspended and reaches no
//     leader: nothing was changed;
//   - fleet.ErrUncertain if ctx ended, leadership was lost or the disk failed while e was in progress: it may have been
//     committed, or still be.
//
// If e has an ID, Propose repeats it until its outcome is known or ctx ends. Otherwise it gives e to Raft only once.
//
// If e needs a newer format than the cluster has, Propose raises the format first, or refuses e as CheckFormat does.
func (s *Store) Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error) {
	defer patience.Wait(ctx)()
	i, suspended := s.writable()
	if suspended == nil {
		rev, err := i.propose(ctx, e)
		if err == nil || fleet.IsRefusal(err) || errors.Is(err, fleet.ErrUncertain) {
			return rev, err
		}
		if _, suspended = s.active(); suspended == nil {
			return rev, err
		}
	}
	address, _, err := s.findLeader(ctx, fleet.Default)
	if err != nil {
		return 0, suspended
	}
	if format, feature := e.FormatIn(s.State()); format > s.State().Format() {
		if err := s.CheckFormat(ctx, e); err != nil {
			return 0, err
		}
		return 0, fmt.Errorf("%s raises the cluster's format, so make this change on another controller: %w",
			feature, suspended)
	}
	data, err := encodeEntry(ctx, e, s.State().Format())
	if err != nil {
		return 0, err
	}
	rev, err := s.config.Peer.Propose(ctx, address, data)
	if err != nil && !fleet.IsRefusal(err) && !errors.Is(err, fleet.ErrNotLeader) {
		err = uncertain(err)
	}
	return rev, err
}

// ProposeEncoded commits an entry that another controller has encoded, and returns the revision of its outcome. The error is
// fleet.ErrNotLeader if this controller does not lead, and otherwise as for Propose. It makes one attempt.
func (s *Store) ProposeEncoded(ctx context.Context, data []byte) (fleet.Revision, error) {
	i, err := s.writable()
	if err != nil {
		return 0, fmt.Errorf("%w: %w", fleet.ErrNotLeader, err)
	}
	return i.proposeEncoded(ctx, data)
}

// Read returns a state that is as fresh as c says. Unless c is fleet.Stale, it asks the leader. The error is
// fleet.ErrNotLeader if there is none, and ErrSuspended if this controller is suspended and lacks changes.
func (s *Store) Read(ctx context.Context, c fleet.Consistency) (fleet.State, error) {
	if _, err := fleet.ParseConsistency(string(c)); err != nil {
		return fleet.State{}, err
	}
	if c == fleet.Stale {
		return s.State(), nil
	}
	defer patience.Wait(ctx)()
	i, suspended := s.active()
	if suspended == nil {
		return i.read(ctx, c)
	}
	state := s.State()
	if isOnlyVoter(s.lastServers(), s.config.ID) {
		return state, nil // it has all acknowledged changes
	}
	_, newest, err := s.findLeader(ctx, c)
	if err != nil || newest > state.Revision() {
		return fleet.State{}, suspended
	}
	return state, nil
}

// ReadIndex returns the revision that a state must have reached to be as fresh as c says. The error is fleet.ErrNotLeader if
// this controller does not lead.
func (s *Store) ReadIndex(ctx context.Context, c fleet.Consistency) (fleet.Revision, error) {
	if _, err := fleet.ParseConsistency(string(c)); err != nil {
		return 0, err
	}
	if c == fleet.Stale {
		return s.State().Revision(), nil
	}
	i, err := s.active()
	if err != nil {
		return 0, fmt.Errorf("%w: %w", fleet.ErrNotLeader, err)
	}
	return i.readIndex(ctx, c)
}

// Transfer transfers leadership to the voter with that ID, or to the one that is most up to date if to is "", and waits until
// this controller does not lead any more. The error is fleet.ErrNotLeader if it does not lead, and fleet.ErrInvalid if the other
// is no voter, lags or does not answer. Changes that are proposed meanwhile wait, or fail with fleet.ErrNotLeader.
func (s *Store) Transfer(ctx context.Context, to string) error {
	i, err := s.active()
	if err != nil {
		return fmt.Errorf("%w: %w", fleet.ErrNotLeader, err)
	}
	return i.transfer(ctx, to)
}

// findLeader asks the controllers in the state which of them leads, for as long as an election may take. It returns the leader's
// address and ReadIndex. A suspended store uses it, which hears nothing from Raft.
func (s *Store) findLeader(ctx context.Context, c fleet.Consistency) (address string, rev fleet.Revision, err error) {
	cluster, _ := s.State().Cluster()
	if s.config.Peer == nil || isOnlyVoter(s.lastServers(), s.config.ID) {
		return "", 0, fleet.ErrNotLeader
	}
	ctx, cancel := context.WithTimeout(ctx, quorumLostElections*s.config.ElectionTimeout)
	defer cancel()
	for failures := 0; ; failures++ {
		for _, other := range cluster.Controllers {
			if other.ID == s.config.ID {
				continue
			}
			address = controlAddress(other)
			request, done := context.WithTimeout(ctx, statusTimeout)
			rev, err = s.config.Peer.ReadIndex(request, address, c)
			done()
			if err == nil {
				return address, rev, nil
			}
		}
		if err := leaderBackoff.Sleep(ctx, failures); err != nil {
			return "", 0, err
		}
	}
}

// lastServers returns Raft's latest configuration that this controller knows.
func (s *Store) lastServers() []raft.Server {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.instance == nil {
		return s.servers
	}
	return s.instance.servers()
}

// Status returns the store's part in Raft. Its fields are not read at one instant.
func (s *Store) Status() Status {
	i, err := s.active()
	if err != nil {
		return s.suspendedStatus()
	}
	return i.status()
}

func (s *Store) suspendedStatus() Status {
	rev := uint64(s.State().Revision())
	st := Status{ID: s.config.ID, Role: RoleSuspended, Format: s.config.Format, Applied: rev, Commit: rev, Last: rev}
	st.Drafts = fleet.Drafts
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.suspended != nil { // it may have resumed a moment ago
		st.Failure = s.suspended.Error()
	}
	return st
}

// Members returns the controllers in Raft's configuration, in its order. Only the leader knows how the others are: elsewhere
// Alive, Silent, Lag and Status of all but this controller are zero.
func (s *Store) Members() []Member {
	i, err := s.active()
	if err == nil {
		return i.members()
	}
	var members []Member
	for _, v := range s.lastServers() {
		m := Member{ID: string(v.ID), Address: string(v.Address), Voter: v.Suffrage == raft.Voter}
		if m.ID == s.config.ID {
			m.Alive, m.Status = true, s.suspendedStatus()
		}
		members = append(members, m)
	}
	return members
}
