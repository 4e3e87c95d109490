package raftstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/semaphore"

	"github.com/samara-hpc/samara/fleet"
)

const (
	maxAppend   = 128              // entries in one message to a follower, and in one batch to apply
	rpcTimeout  = 10 * time.Second // for a message to a follower
	maxIdleConn = 3                // connections kept to each of the others

	maxAppendBytes = fleet.MaxCompressed // of the entries in one message, which must arrive within rpcTimeout

	drainTimeout = 2 * time.Second // for proposals in progress when an instance is closed
	closeTimeout = 5 * time.Second // for each part of it: a disk that hangs would block for ever
)

// An instance is one run of Raft on the files of a store, from openInstance until run returns. It ends with the first
// failure.
type instance struct {
	*states
	config Config
	stream *Stream
	ctx    context.Context         // ends with the instance; its cause is the failure or ErrClosed
	end    context.CancelCauseFunc // the first cause counts

	files     *files
	fsm       *stateMachine
	transport *raft.NetworkTransport
	raft      *raft.Raft

	leadershipChanged broadcast // when the leader or this controller's role may have changed
	leaderWatch       leaderWatch
	background        sync.WaitGroup
	proposals         *semaphore.Weighted // one for each that Raft has not answered

	// While this controller leads:
	polled        atomic.Pointer[map[string]peerStatus] // the other controllers; never written to after it is stored
	acks          ackTimes
	readyTerm     atomic.Uint64 // the term in which a barrier was passed
	transferTerm  atomic.Uint64 // the term in which a transfer of leadership was tried: there is no lease in it any more
	barriers      sharedCalls
	verifications sharedCalls
}

// openInstance verifies the files of a store, brings states up to date with them and starts Raft. It takes over the stream. An
// instance must be closed by run.
func openInstance(c Config, states *states, stream *Stream) (_ *instance, err error) {
	i := &instance{states: states, config: c, stream: stream, proposals: semaphore.NewWeighted(maxProposals)}
	i.ctx, i.end = context.WithCancelCause(context.Background())
	defer func() {
		if err != nil {
			i.end(ErrClosed)
			i.close()
		}
	}()
	if c.ID == "" || c.Address != stream.Addr().String() {
		return nil, fmt.Errorf("controller %q at %q: want a name, and the address that its stream advertises", c.ID, c.Address)
	}
	stream.logger = c.Logger
	if err := createDir(c.Dir); err != nil {
		return nil, err
	}
	if i.files, err = openFiles(i.ctx, i.end, c, states, false); err != nil {
		return nil, err
	}
	logger := newRaftLogger(c.Logger)
	snapshots, err := openSnapshots(c.Dir, logger)
	if err != nil {
		return nil, err
	}
	i.fsm = &stateMachine{states: states, log: i.files.log, format: c.Format, ctx: i.ctx, fail: i.end, replayed: states.State().Revision()}
	i.fsm.configurationIndex.Store(i.files.snapshot.ConfigurationIndex)
	i.transport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: stream, Logger: logger, MaxPool: maxIdleConn, Timeout: rpcTimeout,
		MaxRPCsInFlight: 1, // pipelining can stop for good after one failed write of a follower: hashicorp/raft issue 612
	})
	if err := i.startRaft(snapshots); err != nil {
		return nil, err
	}
	i.leaderWatch.update(i.raft)
	i.watchLeadership()
	return i, nil
}

func (i *instance) startRaft(snapshots raft.SnapshotStore) (err error) {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(i.config.ID)
	c.Logger = newRaftLogger(i.config.Logger)
	c.HeartbeatTimeout = i.config.HeartbeatTimeout
	c.ElectionTimeout = i.config.ElectionTimeout
	c.LeaderLeaseTimeout = i.config.LeaseTimeout
	c.SnapshotInterval = i.config.SnapshotInterval
	c.SnapshotThreshold = i.config.SnapshotThreshold
	c.TrailingLogs = i.config.TrailingLogs
	c.MaxAppendEntries = maxAppend
	c.BatchApplyCh = true
	c.NoSnapshotRestoreOnStart = true // openFiles has read the state
	c.ShutdownOnRemove = false        // a controller that was removed reports it
	c.NoLegacyTelemetry = true
	done := make(chan struct{})
	go func() { // if the disk fails, reading the log ends this goroutine
		defer close(done)
		i.raft, err = raft.NewRaft(c, i.fsm, i.files.log, i.files.log, snapshots, ackTransport{i.transport, &i.acks})
	}()
	<-done
	if i.ctx.Err() != nil {
		return context.Cause(i.ctx)
	}
	return err
}

// run waits until ctx ends or the instance fails, transfers leadership if it can, and closes everything. It must be called
// once, even if ctx has ended. The error is the failure.
func (i *instance) run(ctx context.Context) error {
	i.background.Go(func() { i.reconcile(ctx) })
	i.background.Go(i.markCommits)
	select {
	case <-ctx.Done():
	case <-i.ctx.Done():
	}
	if i.ctx.Err() == nil {
		drained, cancel := context.WithTimeout(i.ctx, drainTimeout)
		_ = i.proposals.Acquire(drained, maxProposals) // from now on new ones wait, and get ErrClosed like those that are left
		cancel()
		i.transferBeforeClose()
		i.markCommit()
	}
	i.end(ErrClosed)
	i.close()
	if err := context.Cause(i.ctx); !errors.Is(err, ErrClosed) {
		return err
	}
	return nil
}

// transferBeforeClose transfers leadership if this controller leads others, so that they need not notice first that it is gone.
func (i *instance) transferBeforeClose() {
	if i.raft.State() != raft.Leader || len(i.servers()) < 2 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	if err := i.transfer(ctx, ""); err != nil {
		i.config.Logger.Info("cannot transfer leadership, the others will elect a leader", "err", err)
	}
}

// close closes whatever is open. i.ctx must have ended.
func (i *instance) close() {
	i.leaderWatch.close()
	_ = runWithTimeout(closeTimeout, i.background.Wait) // all that it waits for ends with ctx, but for a disk that hangs
	if i.raft != nil {
		stopped := i.raft.Shutdown()
		_ = i.transport.Close() // before Raft waits for it
		if !runWithTimeout(closeTimeout, func() { _ = stopped.Error() }) {
			i.config.Logger.Warn("raft has not stopped in time")
		}
	}
	if i.transport != nil {
		_ = i.transport.Close()
	}
	_ = i.stream.Close()
	if i.files != nil {
		i.files.close()
	}
}

// runWithTimeout runs f and reports whether it returned in time. If not, f continues alone.
func runWithTimeout(limit time.Duration, f func()) bool {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
		return true
	case <-time.After(limit):
		return false
	}
}

// endError returns the error for requests that the end of the instance interrupts. It wraps fleet.ErrUnavailable, since another
// controller may answer them. The instance must have ended.
func (i *instance) endError() error {
	cause := context.Cause(i.ctx)
	if errors.Is(cause, fleet.ErrUnavailable) {
		return cause
	}
	return fmt.Errorf("%w: %w", ErrSuspended, cause) // such as a full disk
}

// mergeContext returns a context that ends with ctx and with the instance. Its cause is that of ctx, or endError.
func (i *instance) mergeContext(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	end := func() { cancel(i.endError()) }
	if i.ctx.Err() != nil {
		end()
	}
	stop := context.AfterFunc(i.ctx, end)
	return ctx, func() {
		stop()
		cancel(nil)
	}
}

// waitForFuture waits for the future that start returns, until ctx or the instance ends. Raft never answers some futures when it is
// shut down.
func (i *instance) waitForFuture(ctx context.Context, start func() raft.Future) error {
	ctx, cancel := i.mergeContext(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- start().Error() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// bootstrap is Store.Bootstrap while this controller takes part in Raft.
func (i *instance) bootstrap() error {
	err := i.waitForFuture(context.Background(), func() raft.Future { return i.raft.BootstrapCluster(soleVoter(i.config)) })
	if errors.Is(err, raft.ErrCantBootstrap) {
		err = fmt.Errorf("%s: %w", i.config.Dir, errHasState)
	}
	return err
}
