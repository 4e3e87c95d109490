package raftstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/patience"
)

// A stateMachine applies committed log entries to the state. Raft calls all methods but Persist from one goroutine.
type stateMachine struct {
	states *states
	log    *logStore
	format int // the newest that this controller reads
	ctx    context.Context
	fail   context.CancelCauseFunc // ends ctx, and the instance with it

	configurationIndex atomic.Uint64  // of Raft's latest configuration that was applied
	applying           atomic.Bool    // whether ApplyBatch is running
	replayed           fleet.Revision // entries up to there were applied when the files were opened; Raft delivers them again
	delivered          fleet.Revision // of the last entry that Raft delivered

	proposed sync.Map // entries that this controller proposes, as fleet.Entry, by the address of their first encoded byte
}

var _ raft.BatchingFSM = (*stateMachine)(nil)

// Apply implements raft.FSM. Raft prefers ApplyBatch.
func (m *stateMachine) Apply(l *raft.Log) any { return m.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. Each response is nil, or the error for which the entry was refused. Readers see the
// state before the batch or after it, and are woken once.
//
// An entry that cannot be decoded ends the instance: to skip it would fork this replica. From then on nothing is applied and
// no snapshot taken, so that the entry stays in the log for a release that can read it.
func (m *stateMachine) ApplyBatch(logs []*raft.Log) []any {
	m.applying.Store(true)
	defer m.applying.Store(false)
	responses := make([]any, len(logs))
	state := m.states.State()
	applied := make([]fleet.State, 0, len(logs))
	for i, l := range logs {
		if m.ctx.Err() != nil {
			responses[i] = uncertain(context.Cause(m.ctx))
			continue
		}
		if l.Type == raft.LogConfiguration {
			m.configurationIndex.Store(l.Index)
		}
		if m.delivered = fleet.Revision(l.Index); m.delivered <= m.replayed {
			continue
		}
		next, refusal, err := m.apply(state, l)
		if err != nil {
			m.fail(err)
			responses[i] = uncertain(err)
			continue
		}
		if refusal != nil {
			responses[i] = refusal
		}
		state = next
		applied = append(applied, state)
	}
	m.states.add(applied...)
	return responses
}

// reportProgress reports progress to ctx whenever entries are being applied, until done is called. It is for a wait
// that those entries bring nearer to its end.
func (m *stateMachine) reportProgress(ctx context.Context) (done func()) {
	return patience.Work(ctx, func() string {
		if m.applying.Load() {
			return "apply changes"
		}
		return ""
	})
}

// apply does what applyLog does. The leader does not decode its own proposals again: Raft delivers the very bytes that were
// proposed.
func (m *stateMachine) apply(state fleet.State, l *raft.Log) (next fleet.State, refusal, err error) {
	if l.Type == raft.LogCommand && len(l.Data) > 0 {
		if e, ok := m.proposed.LoadAndDelete(&l.Data[0]); ok {
			next, refusal = state.Apply(e.(fleet.Entry), fleet.Revision(l.Index))
			return next, refusal, nil
		}
	}
	return applyLog(state, l, m.format)
}

// decoders save about a tenth of what a change allocates.
var decoders = sync.Pool{New: func() any { return new(fleet.EntryDecoder) }}

// decodeEntry is fleet.DecodeEntry with a decoder from the pool.
func decodeEntry(b []byte, format int) (fleet.Entry, error) {
	d := decoders.Get().(*fleet.EntryDecoder)
	defer decoders.Put(d)
	return d.Decode(b, format)
}

// applyLog returns the state after l, and why its entry was refused. err means that this replica cannot go on.
func applyLog(state fleet.State, l *raft.Log, format int) (next fleet.State, refusal, err error) {
	rev := fleet.Revision(l.Index)
	if rev <= state.Revision() {
		return state, nil, fmt.Errorf("log entry %d follows revision %d: the log and the snapshots of this controller do not belong together; %s", l.Index, state.Revision(), adviceReplace)
	}
	if l.Type != raft.LogCommand {
		return state.Advance(rev), nil, nil // a change of Raft's configuration
	}
	e, err := decodeEntry(l.Data, format)
	if err != nil {
		return state, nil, fmt.Errorf("log entry %d: %w", l.Index, err)
	}
	next, refusal = state.Apply(e, rev)
	return next, refusal, nil
}

var errReplaying = errors.New("entries that were applied at the start are still being delivered")

// Snapshot implements raft.FSM. States are immutable: it costs a pointer.
func (m *stateMachine) Snapshot() (raft.FSMSnapshot, error) {
	if m.ctx.Err() != nil {
		return nil, context.Cause(m.ctx) // Raft counts the entry that ended the instance as applied
	}
	if m.delivered < m.replayed {
		return nil, errReplaying // the state is ahead of the index that Raft would give the snapshot
	}
	return fsmSnapshot{m.states.State()}, nil
}

// An fsmSnapshot is a state that is written to disk while newer ones are made.
type fsmSnapshot struct{ state fleet.State }

// Persist implements raft.FSMSnapshot. Raft closes or cancels sink.
func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error { return writeState(sink, s.state) }

// Release implements raft.FSMSnapshot.
func (fsmSnapshot) Release() {}

// Restore implements raft.FSM: the leader has sent a snapshot. If it fails, the state is as before.
func (m *stateMachine) Restore(r io.ReadCloser) error {
	state, err := readState(r)
	if err != nil && !errors.Is(err, fleet.ErrDraft) {
		return err
	}
	if err := cmp.Or(err, checkFormat(state, m.format)); err != nil { // no other snapshot would be readable
		m.fail(fmt.Errorf("snapshot from the leader: %w", err))
		return err
	}
	if w, ok := r.(raft.ReadCloserWrapper); ok { // Raft counts what is read
		r = w.WrappedReadCloser()
	}
	snapshot, ok := r.(snapshotReader)
	if !ok {
		return fmt.Errorf("a snapshot in a %T has no index", r)
	}
	if err := m.log.truncateToSnapshot(snapshot.meta.Index, snapshot.meta.Term); err != nil {
		return err
	}
	m.configurationIndex.Store(snapshot.meta.ConfigurationIndex)
	m.replayed = 0
	m.states.reset(state)
	return nil
}

// checkFormat refuses states that are newer than this controller reads.
func checkFormat(s fleet.State, format int) error {
	if s.Format() > format {
		return fmt.Errorf("%w: it has format %d, this release reads up to %d; upgrade samara on this controller to the release that the leader runs and start it again", fleet.ErrSnapshot, s.Format(), format)
	}
	return nil
}
