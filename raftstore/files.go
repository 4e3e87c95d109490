package raftstore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
)

// The files in a store's directory.
const (
	lockFile    = "lock"      // locked while a process uses the directory
	logFile     = "raft.db"   // the log and Raft's variables
	snapshotDir = "snapshots" // one directory for each snapshot, made by raft.FileSnapshotStore
)

const boltLockTimeout = time.Second // for the log file's own lock, which only programs other than samara can hold

// ErrNoState means that a directory is missing, or has no log.
var ErrNoState = errors.New("it holds no cluster state")

var (
	errCorrupt  = errors.New("corrupt")
	errHasState = errors.New("it already holds cluster state")
	errLocked   = errors.New("another process uses it")
)

const adviceReplace = "if other controllers hold the state, move the directory away and join this one again; otherwise restore it from a backup"

// corrupt adds the path of the damaged file and what to do.
func corrupt(path string, err error) error {
	if !errors.Is(err, errCorrupt) {
		err = fmt.Errorf("%w: %w", errCorrupt, err)
	}
	return fmt.Errorf("%s: %w; %s", path, err, adviceReplace)
}

// files are the open files of a store. All of them were read and verified.
type files struct {
	lock     *os.File
	log      *logStore
	snapshot raft.SnapshotMeta // the newest; zero if there is none
	servers  []raft.Server     // Raft's latest configuration
}

// openFiles opens the files in c.Dir and appends the states after all committed entries to states, which may hold earlier
// ones. fail ends ctx when a write fails. If readOnly, nothing is changed, and the error is ErrNoState if there
// is no log.
func openFiles(ctx context.Context, fail context.CancelCauseFunc, c Config, states *states, readOnly bool) (_ *files, err error) {
	f := &files{}
	defer func() {
		if err != nil {
			f.close()
		}
		if errors.Is(err, os.ErrPermission) {
			err = fmt.Errorf("%w; %s", err, diskAdvice(err))
		}
	}()
	if f.lock, err = lockDir(c.Dir); err != nil {
		return nil, err
	}
	path := filepath.Join(c.Dir, logFile)
	known := states.State().Revision()
	exists, err := checkLogFile(path)
	switch {
	case err != nil:
		return nil, err
	case !exists && readOnly:
		return nil, fmt.Errorf("%s: %w", c.Dir, ErrNoState)
	case !exists && known > 0:
		return nil, fmt.Errorf("%s is gone; is its disk mounted?", path)
	case !exists:
		if err := createLogFile(c.Dir); err != nil {
			return nil, err
		}
	}
	bolt, err := openBolt(path, readOnly)
	if err != nil {
		return nil, err
	}
	f.log = newLogStore(newTimedDisk(ctx, fail, c.wrapDisk(bolt), path, c.WriteTimeout), func() uint64 { return uint64(states.State().Revision()) })
	snapshot, state, err := loadSnapshots(filepath.Join(c.Dir, snapshotDir), f.log)
	if err != nil {
		return nil, err
	}
	if err := checkFormat(state, c.Format); err != nil {
		return nil, err
	}
	commit, servers, err := f.log.verify(snapshot, c.ID)
	if err != nil {
		return nil, err
	}
	f.snapshot, f.servers = snapshot, servers
	commit = max(commit, uint64(known))
	if f.log.conflicts(snapshot.Index, snapshot.Term) {
		commit = snapshot.Index
	}
	if !readOnly {
		if err := f.repair(c.Dir); err != nil {
			return nil, err
		}
	}
	if state.Revision() > known {
		states.reset(state)
	}
	if state, err = f.log.replay(state, snapshot.Index, commit, c.Format, states); err != nil {
		return nil, err
	}
	if state.Revision() < known {
		return nil, corrupt(path, fmt.Errorf("it ends at revision %d, and held revision %d before", state.Revision(), known))
	}
	return f, nil
}

// repair finishes what a crash interrupted.
func (f *files) repair(dir string) error {
	if err := removeTemporary(filepath.Join(dir, snapshotDir)); err != nil {
		return err
	}
	_, last, err := f.log.bounds()
	if err != nil {
		return err
	}
	if last == 0 && f.snapshot.Index == 0 {
		return f.log.undoPartialBootstrap()
	}
	return f.log.repair(f.snapshot.Index, f.snapshot.Term)
}

// close closes the files. The directory stays locked as long as a write hangs that may still reach it.
func (f *files) close() {
	_ = runWithTimeout(closeTimeout, func() {
		if f.log != nil {
			_ = f.log.disk.Close() // whatever was acknowledged is synced
		}
		if f.lock != nil {
			// Close alone would leave the lock to a child process that has not yet started its program.
			_ = unix.Flock(int(f.lock.Fd()), unix.LOCK_UN)
			_ = f.lock.Close() // it is empty
		}
	})
}

// lockDir locks the directory for this process. The lock ends with the file, or with the process.
func lockDir(dir string) (*os.File, error) {
	path := filepath.Join(dir, lockFile)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if errors.Is(err, unix.EROFS) {
		f, err = os.Open(path)
	}
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		err = fmt.Errorf("%w; does another controller run there?", errLocked)
	}
	if err != nil {
		_ = f.Close() // it is empty
		return nil, fmt.Errorf("%s: %w", dir, err)
	}
	return f, nil
}

// openBolt opens a log file that was checked.
func openBolt(path string, readOnly bool) (*raftboltdb.BoltStore, error) {
	bolt, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{
		ReadOnly:     readOnly,
		Timeout:      boltLockTimeout,
		FreelistType: bbolt.FreelistMapType,
		// Without the list of free pages in the file, bbolt rebuilds it when it opens the file, in a goroutine of its own
		// that takes the process down on a damaged page.
		NoFreelistSync: false,
	}})
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return bolt, nil
}

// createLogFile makes an empty log. A crash does not leave half of one: it has another name first.
func createLogFile(dir string) error {
	path := filepath.Join(dir, logFile)
	temporary := path + ".new"
	if err := os.RemoveAll(temporary); err != nil {
		return err
	}
	bolt, err := openBolt(temporary, false)
	if err != nil {
		return err
	}
	if err := bolt.Close(); err != nil {
		return fmt.Errorf("%s: %w", temporary, err)
	}
	if err := os.Rename(temporary, path); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(dir), atomicfile.SyncDir(filepath.Dir(dir)))
}

// createDir makes a directory that only its owner can read: the state has the cluster's keys.
func createDir(dir string) error {
	return errors.Join(os.MkdirAll(dir, 0o700), os.Chmod(dir, 0o700))
}

// verify reads all of the log. Entries after the snapshot newest must follow it without a gap. It returns up to which index
// entries are known to be committed, which is all of them if the controller self is the only voter, and Raft's latest
// configuration.
func (s *logStore) verify(newest raft.SnapshotMeta, self string) (commit uint64, servers []raft.Server, err error) {
	servers = newest.Configuration.Servers
	first, last, err := s.bounds()
	if err != nil {
		return 0, nil, err
	}
	if err := s.verifyVariables(last > 0 || newest.Index > 0); err != nil {
		return 0, nil, err
	}
	if last > newest.Index && first > newest.Index+1 {
		return 0, nil, corrupt(s.disk.path, fmt.Errorf("the log begins at entry %d, the newest snapshot ends at %d", first, newest.Index))
	}
	for i := first; i <= last && last > 0; i++ {
		var l raft.Log
		known, err := s.read(i, &l)
		switch {
		case errors.Is(err, raft.ErrLogNotFound) && i <= newest.Index:
			continue // a gap that a snapshot from the leader covers
		case errors.Is(err, errCorrupt):
			return 0, nil, err
		case err == nil && i > newest.Index && isSnapshotMarker(&l):
			err = errors.New("its snapshot is missing")
		}
		if err != nil {
			return 0, nil, corrupt(s.disk.path, fmt.Errorf("log entry %d: %w", i, err))
		}
		commit = max(commit, known)
		if l.Type == raft.LogConfiguration && i > newest.Index {
			servers = raft.DecodeConfiguration(l.Data).Servers // it panics on nonsense, but the checksum matches
		}
	}
	if isOnlyVoter(servers, self) {
		commit = last
	}
	return min(commit, last), servers, nil
}

// verifyVariables checks Raft's variables. The term is written before all else, and a vote together with its term.
func (s *logStore) verifyVariables(used bool) error {
	for _, key := range []string{keyTerm, keyVoteTerm, keyCandidate} {
		_, err := s.Get([]byte(key))
		if errors.Is(err, errCorrupt) {
			return err
		}
		if err != nil && key == keyTerm && used {
			return corrupt(s.disk.path, fmt.Errorf("%s: %w", key, err))
		}
	}
	return nil
}

// isOnlyVoter reports whether the server with that id is the only voter.
func isOnlyVoter(servers []raft.Server, id string) bool {
	votes := false
	for _, s := range servers {
		if s.Suffrage == raft.Voter && string(s.ID) != id {
			return false
		}
		votes = votes || s.Suffrage == raft.Voter
	}
	return votes
}

// replay returns state after the entries behind index, up to commit, and adds those states to states that are new to it.
// Raft could do as much (RestoreCommittedLogs), but v1.8.0 then ignores the configurations in those entries, and hangs if
// there are very many.
func (s *logStore) replay(state fleet.State, index, commit uint64, format int, states *states) (fleet.State, error) {
	for i := index + 1; i <= commit; i++ {
		var l raft.Log
		if _, err := s.read(i, &l); errors.Is(err, raft.ErrLogNotFound) {
			break // the log conflicted with the snapshot
		} else if err != nil {
			return state, err
		}
		if l.Type != raft.LogCommand && l.Type != raft.LogConfiguration {
			continue
		}
		var err error
		if state, _, err = applyLog(state, &l, format); err != nil {
			return state, fmt.Errorf("%s: %w", s.disk.path, err)
		}
		if state.Revision() > states.State().Revision() {
			states.add(state)
		}
	}
	return state, nil
}

// A Summary is what the directory of a store holds.
type Summary struct {
	State    fleet.State
	Revision fleet.Revision // State's, up to which entries are known to be committed
	Voters   []string       // controllers, by ID
	Learners []string       // controllers without a vote, by ID
	Term     uint64
	Last     uint64 // index of the last entry
}

// Inspect reads and verifies the directory of a store that is not open, that of the controller with this id. It changes
// nothing.
func Inspect(dir, id string) (Summary, error) {
	states := newStates()
	servers, sum, err := inspect(Config{Dir: dir, ID: id}.withDefaults(), states)
	if err != nil {
		return Summary{}, fmt.Errorf("controller state: %w", err)
	}
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			sum.Voters = append(sum.Voters, string(s.ID))
		} else {
			sum.Learners = append(sum.Learners, string(s.ID))
		}
	}
	sum.State = states.State()
	sum.Revision = sum.State.Revision()
	return sum, nil
}

// inspect reads the files in c.Dir without changing them, and returns Raft's latest configuration.
func inspect(c Config, states *states) (servers []raft.Server, sum Summary, err error) {
	if _, err := os.Stat(c.Dir); errors.Is(err, os.ErrNotExist) {
		return nil, sum, fmt.Errorf("%s: %w", c.Dir, ErrNoState)
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	f, err := openFiles(ctx, cancel, c, states, true)
	if err != nil {
		return nil, sum, err
	}
	defer f.close()
	_, last, err := f.log.bounds()
	if err != nil {
		return nil, sum, err
	}
	sum.Term, sum.Last = f.log.term(), max(last, f.snapshot.Index)
	if sum.Last == 0 {
		return nil, sum, fmt.Errorf("%s: %w", c.Dir, ErrNoState)
	}
	return f.servers, sum, nil
}
