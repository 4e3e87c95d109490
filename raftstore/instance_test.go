package raftstore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/samara-hpc/samara/fleet"
)

func TestSingleControllerLeadsFast(t *testing.T) {
	s := startSingle(t, t.TempDir(), func(c *Config) {
		c.HeartbeatTimeout, c.ElectionTimeout, c.LeaseTimeout = 0, 0, 0 // the defaults
	})
	defer s.stop(t)
	// Raft waits at most twice this before it stands; nobody else is to be asked.
	if d := s.config.HeartbeatTimeout * 2; d >= 1500*time.Millisecond {
		t.Errorf("an only controller may wait %s for its election, want less than 1.5 s", d)
	}
	st := s.status()
	if st.Role != "leader" || st.Leader != "c1" || st.Term == 0 || st.Last == 0 || st.Commit == 0 {
		t.Errorf("status of an only controller: %+v", st)
	}
}

func TestAChildProcessDoesNotKeepTheLock(t *testing.T) {
	dir := t.TempDir()
	lock, err := lockDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	inherited, err := syscall.Dup(int(lock.Fd())) // as by fork
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Close(inherited) }()
	(&files{lock: lock}).close()
	if lock, err = lockDir(dir); err != nil {
		t.Fatalf("after close: %v", err)
	}
	_ = lock.Close()
}

func TestBootstrapHappensOnce(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "raft")
	if has, err := hasState(dir); has || err != nil {
		t.Errorf("HasState before Open = %t, %v; want false", has, err)
	}
	s := startSingle(t, dir, nil)
	if err := s.bootstrap(); !errors.Is(err, errHasState) {
		t.Errorf("second Bootstrap: %v, want %v", err, errHasState)
	}
	if _, err := hasState(dir); !errors.Is(err, errLocked) {
		t.Errorf("HasState of an open store: %v, want %v", err, errLocked)
	}
	if _, err := open(dir, "c1", testAuthority(t), nil); !errors.Is(err, errLocked) {
		t.Errorf("second Open: %v, want %v", err, errLocked)
	}
	s.stop(t)
	if has, err := hasState(dir); !has || err != nil {
		t.Errorf("HasState after Bootstrap = %t, %v; want true", has, err)
	}
	again, err := open(dir, "c1", testAuthority(t), nil)
	if err != nil {
		t.Fatal(err)
	}
	r := start(again)
	defer r.stop(t)
	if err := r.bootstrap(); !errors.Is(err, errHasState) {
		t.Errorf("Bootstrap after a restart: %v, want %v", err, errHasState)
	}
}

func TestBootstrapThatEndedHalfWayCanBeRepeated(t *testing.T) {
	dir := t.TempDir()
	s, err := open(dir, "c1", testAuthority(t), func(c *Config) {
		c.wrapDisk = func(d disk) disk { return logFails{d} }
	})
	if err != nil {
		t.Fatal(err)
	}
	r := start(s)
	if err := s.bootstrap(); err == nil {
		t.Error("Bootstrap without a word in the log succeeded")
	}
	if err := awaitRun(t, r); err == nil {
		t.Error("Run returned no error after a failed write")
	}
	startSingle(t, dir, nil).stop(t)
}

// A logFails takes Raft's variables, but no entries.
type logFails struct{ disk }

func (logFails) StoreLogs([]*raft.Log) error { return errors.New("no space left on device") }

func TestStoreThatWasNotBootstrappedHasNoState(t *testing.T) {
	dir := t.TempDir()
	s, err := open(dir, "c1", testAuthority(t), nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.propose(testContext(t), addNode("n1")); !errors.Is(err, fleet.ErrNotLeader) {
		t.Errorf("Propose without a cluster: %v, want %v", err, fleet.ErrNotLeader)
	}
	start(s).stop(t)
	if has, err := hasState(dir); has || err != nil {
		t.Errorf("HasState without Bootstrap = %t, %v; want false", has, err)
	}
}

func TestDirectoryIsForItsOwnerAlone(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "raft")
	startSingle(t, dir, nil).stop(t)
	info, err := os.Stat(dir)
	if err != nil {
		t.Fatal(err)
	}
	if got := info.Mode().Perm(); got != 0o700 {
		t.Errorf("mode of the directory, which holds the cluster's keys: %o, want 700", got)
	}
}

func TestProposeTellsRefusalsFromFailures(t *testing.T) {
	s := startSingle(t, t.TempDir(), nil)
	ctx := testContext(t)
	rev, err := s.propose(ctx, addNode("n1"))
	if err != nil || rev == 0 {
		t.Fatalf("Propose = %d, %v", rev, err)
	}
	n, ok := s.State().Node("n1")
	if !ok || n.Revision != rev || s.State().Revision() != rev {
		t.Errorf("after Propose returned %d: node %+v (found %t) at revision %d", rev, n, ok, s.State().Revision())
	}
	if _, err := s.propose(ctx, addNode("n1")); !errors.Is(err, fleet.ErrConflict) || errors.Is(err, fleet.ErrUncertain) {
		t.Errorf("Propose of a node that exists: %v, want %v alone", err, fleet.ErrConflict)
	}
	done, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := s.propose(done, addNode("n2")); !errors.Is(err, context.Canceled) {
		t.Errorf("Propose with a done context: %v, want %v", err, context.Canceled)
	}
	big := addNode("n3")
	big.Command = fleet.Put(fleet.Node{Name: "n3", Settings: fleet.Settings{KernelArgs: []string{strings.Repeat("a", fleet.MaxEntry)}}})
	if _, err := s.propose(ctx, big); !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("Propose of more than %d bytes: %v, want %v", fleet.MaxEntry, err, fleet.ErrInvalid)
	}
	s.stop(t)
	if _, err := s.propose(ctx, addNode("n4")); !errors.Is(err, ErrClosed) {
		t.Errorf("Propose after Run: %v, want %v", err, ErrClosed)
	}
	if _, ok := s.State().Node("n1"); !ok {
		t.Error("State after Run has lost a node")
	}
}

func TestLeadingEndsWithTheStore(t *testing.T) {
	s := startSingle(t, t.TempDir(), nil)
	term, err := s.leaderContext(testContext(t))
	if err != nil {
		t.Fatal(err)
	}
	if term.Err() != nil {
		t.Errorf("the term is over at once: %v", context.Cause(term))
	}
	s.stop(t)
	select {
	case <-term.Done():
	case <-testContext(t).Done():
		t.Error("the term goes on after Run")
	}
	if _, err := s.leaderContext(testContext(t)); !errors.Is(err, ErrClosed) {
		t.Errorf("Leading after Run: %v, want %v", err, ErrClosed)
	}
}

// Raft still leads until it is shut down. Callers that are told so ask again at once, and hold up the shutdown.
func TestNoLeaderIsReportedAfterTheEnd(t *testing.T) {
	for phrase, c := range map[string]struct {
		end  func(s *instance, cancel context.CancelFunc)
		want error
	}{
		"the disk has failed": {func(s *instance, _ context.CancelFunc) { s.end(syscall.EIO) }, syscall.EIO},
		"the store is closed": {func(s *instance, _ context.CancelFunc) { s.end(ErrClosed) }, ErrClosed},
		"the caller gives up": {func(_ *instance, cancel context.CancelFunc) { cancel() }, context.Canceled},
	} {
		t.Run(phrase, func(t *testing.T) {
			s, err := open(t.TempDir(), "c1", testAuthority(t), nil)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = s.run(t.Context()) }() // it returns the failure
			defer s.end(ErrClosed)
			ctx, cancel := context.WithCancel(testContext(t))
			defer cancel()
			if err := errors.Join(s.bootstrap(), s.waitForKnownLeader(ctx)); err != nil {
				t.Fatal(err)
			}
			c.end(s, cancel)
			if _, err := s.leaderContext(ctx); !errors.Is(err, c.want) {
				t.Errorf("Leading: %v, want %v", err, c.want)
			}
			if err := s.waitForKnownLeader(ctx); !errors.Is(err, c.want) {
				t.Errorf("WaitLeader: %v, want %v", err, c.want)
			}
		})
	}
}

func TestStoreRestartsFromSnapshotAndLog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startSingle(t, dir, smallLog)
	mustAdd(t, s.instance, "a", 100)
	ctx := testContext(t)
	for i := 0; s.status().Snapshot == 0; i++ { // the log grows until a snapshot is due
		if _, err := s.propose(ctx, addNode(fmt.Sprintf("b%d", i))); err != nil {
			t.Fatal(err)
		}
	}
	mustAdd(t, s.instance, "c", 10)
	want := s.State()
	s.stop(t)

	again := startSingle(t, dir, smallLog)
	defer again.stop(t)
	if got := again.State(); got.Hash() != want.Hash() {
		t.Errorf("after a restart: %d nodes at revision %d, want %d at %d", got.CountNodes(), got.Revision(), want.CountNodes(), want.Revision())
	}
	if again.status().Snapshot == 0 {
		t.Error("no snapshot after the restart")
	}
	mustAdd(t, again.instance, "d", 1)
}

func TestOpenRestoresWhatWasCommittedWithoutHearingOfAnyone(t *testing.T) {
	dir := t.TempDir()
	s := startSingle(t, dir, nil)
	mustAdd(t, s.instance, "n", 50)
	s.stop(t)
	again, err := open(dir, "c1", testAuthority(t), func(c *Config) {
		c.HeartbeatTimeout, c.ElectionTimeout, c.LeaseTimeout = time.Hour, time.Hour, time.Hour // no election
	})
	if err != nil {
		t.Fatal(err)
	}
	// Each entry has the commit index before it; whether the last one is committed is for the election to decide.
	if got := again.State().CountNodes(); got < 49 {
		t.Errorf("state after Open: %d nodes, want 49 or 50", got)
	}
	start(again).stop(t)
}

func TestUndecodableEntryEndsTheStore(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := startSingle(t, dir, nil)
	mustAdd(t, s.instance, "n", 3)
	before := s.State().Hash()
	poison := s.raft.Apply([]byte(`{"format":1,"kind":"node.frobnicate","at":"2026-01-01T00:00:00Z"}{}`), 0)
	if err := poison.Error(); err != nil {
		t.Fatal(err)
	}
	err := awaitRun(t, s)
	want := fmt.Sprintf("log entry %d: ", poison.Index())
	if !errors.Is(err, fleet.ErrUndecodable) || !strings.HasPrefix(err.Error(), want) || !strings.Contains(err.Error(), "upgrade samara") || strings.Contains(err.Error(), "\n") {
		t.Errorf("Run after an entry of a newer release: %v; want one line that begins with %q and says what to do", err, want)
	}
	if _, err := s.propose(testContext(t), addNode("n9")); !errors.Is(err, fleet.ErrUndecodable) {
		t.Errorf("Propose after the failure: %v", err)
	}
	if s.status().Failure == "" || s.State().Hash() != before {
		t.Errorf("after the failure: status %+v, state %s, want %s", s.status(), s.State().Hash(), before)
	}
	// A restart does not skip it, whether Open knows it to be committed or the election tells.
	again, err := open(dir, "c1", testAuthority(t), nil)
	if err == nil {
		err = awaitRun(t, start(again))
	}
	if !errors.Is(err, fleet.ErrUndecodable) {
		t.Errorf("after a restart: %v, want %v", err, fleet.ErrUndecodable)
	}
}

func TestOpenRefusesAStreamThatAdvertisesAnotherAddress(t *testing.T) {
	_, err := open(t.TempDir(), "c1", testAuthority(t), func(c *Config) { c.Address = "192.0.2.1:7600" })
	if err == nil || !strings.Contains(err.Error(), "192.0.2.1:7600") {
		t.Errorf("Open: %v, want an error that names the address", err)
	}
}

// A faultyDisk makes writes fail or hang once it is told to.
type faultyDisk struct {
	disk
	fault func() error // called before each write; may block
}

func (d *faultyDisk) StoreLogs(logs []*raft.Log) error {
	if err := d.fault(); err != nil {
		return err
	}
	return d.disk.StoreLogs(logs)
}

func (d *faultyDisk) Set(key, value []byte) error {
	if err := d.fault(); err != nil {
		return err
	}
	return d.disk.Set(key, value)
}

func TestFailedWriteEndsTheStore(t *testing.T) {
	full := make(chan struct{})
	s := startSingle(t, t.TempDir(), func(c *Config) {
		c.wrapDisk = func(d disk) disk {
			return &faultyDisk{disk: d, fault: func() error {
				select {
				case <-full:
					return errors.New("no space left on device")
				default:
					return nil
				}
			}}
		}
	})
	mustAdd(t, s.instance, "n", 1)
	close(full)
	if rev, err := s.propose(testContext(t), addNode("n9")); !errors.Is(err, fleet.ErrUncertain) || !strings.Contains(err.Error(), "no space left") {
		t.Errorf("Propose on a full disk = %d, %v; want %v and the reason", rev, err, fleet.ErrUncertain)
	}
	if _, err := s.propose(testContext(t), addNode("n10")); !strings.Contains(err.Error(), "no space left") {
		t.Errorf("Propose to a store that has failed: %v, want the reason", err)
	}
	err := awaitRun(t, s)
	if err == nil || !strings.Contains(err.Error(), "raft.db: no space left on device; free space") || strings.Contains(err.Error(), "\n") {
		t.Errorf("Run on a full disk: %v; want one line with the file, the reason and the fix", err)
	}
}

func TestStalledWriteEndsTheStore(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		stall, release := make(chan struct{}), make(chan struct{})
		s := startSingle(t, t.TempDir(), func(c *Config) {
			c.wrapDisk = func(d disk) disk {
				return &faultyDisk{disk: d, fault: func() error {
					select {
					case <-stall:
						<-release
					default:
					}
					return nil
				}}
			}
		})
		mustAdd(t, s.instance, "n", 1)
		close(stall)
		if _, err := s.propose(testContext(t), addNode("n9")); !errors.Is(err, fleet.ErrUncertain) || !errors.Is(err, errWriteTimeout) {
			t.Errorf("Propose on a disk that hangs: %v, want %v and %v", err, fleet.ErrUncertain, errWriteTimeout)
		}
		close(release)
		if err := awaitRun(t, s); !errors.Is(err, errWriteTimeout) || !strings.Contains(err.Error(), "check the disk") {
			t.Errorf("Run on a disk that hung: %v; want %v and the fix", err, errWriteTimeout)
		}
	})
}

func TestReadsUnderWayOnAFailingDiskAreSentElsewhere(t *testing.T) {
	t.Parallel()
	s := startSingle(t, t.TempDir(), nil)
	unanswered := make(unansweredFuture)
	defer close(unanswered)
	waits := make(chan error, 2)
	ctx, cancel := s.mergeContext(testContext(t))
	defer cancel()
	go func() {
		_, err := s.wait(ctx, s.State().Revision()+1000)
		waits <- err
	}()
	go func() { waits <- s.waitForFuture(testContext(t), func() raft.Future { return unanswered }) }()
	s.end(syscall.ENOSPC)
	_ = awaitRun(t, s)
	for range 2 {
		if err := <-waits; !errors.Is(err, fleet.ErrUnavailable) || !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("a read under way: %v, want one that wraps %v and %v", err, fleet.ErrUnavailable, syscall.ENOSPC)
		}
	}
}

// An unansweredFuture is one that Raft does not answer before the channel is closed.
type unansweredFuture chan struct{}

func (f unansweredFuture) Error() error {
	<-f
	return nil
}
