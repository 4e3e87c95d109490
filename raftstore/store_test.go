package raftstore

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

// A runningStore is a replica whose Run is under way.
type runningStore struct {
	*Store
	stop func()
}

// startStore opens the replica of c1 in dir, and makes it the only voter if it is new.
func startStore(t *testing.T, dir string, change func(*Config)) runningStore {
	t.Helper()
	a := testAuthority(t)
	c := fast(Config{Dir: dir, ID: "c1", Address: addressOf(1)})
	if change != nil {
		change(&c)
	}
	c.Stream = func() *Stream {
		s, err := newVirtualStream(a, idleNetwork(), c.Address)
		if err != nil {
			t.Error(err)
		}
		return s
	}
	r, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	if st := r.Status(); st.Role != RoleSuspended && st.Last == 0 {
		if err := r.Bootstrap(); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	stop := func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
		done <- nil
	}
	t.Cleanup(stop)
	return runningStore{r, stop}
}

// mustAddNode proposes a node once the replica leads.
func (r runningStore) mustAddNode(t *testing.T, name string) {
	t.Helper()
	ctx := testContext(t)
	if _, err := r.Leading(ctx); err != nil {
		t.Fatalf("%v; status: %+v", err, r.Status())
	}
	if _, err := r.Propose(ctx, withID(addNode(name), name)); err != nil {
		t.Fatalf("propose %s: %v", name, err)
	}
}

func (r runningStore) wantNode(t *testing.T, name string) {
	t.Helper()
	state, err := r.Read(testContext(t), fleet.Linearizable)
	if err != nil {
		t.Fatalf("Read: %v", err)
	}
	if _, ok := state.Node(name); !ok {
		t.Errorf("node %s is gone", name)
	}
}

func (r runningStore) refuses(t *testing.T, reasons ...string) {
	t.Helper()
	_, err := r.Propose(testContext(t), addNode("refused"))
	if !errors.Is(err, ErrSuspended) || errors.Is(err, fleet.ErrUncertain) {
		t.Fatalf("Propose: %v, want %v", err, ErrSuspended)
	}
	for _, reason := range reasons {
		if !strings.Contains(err.Error(), reason) || !strings.Contains(r.Status().Failure, reason) {
			t.Errorf("Propose: %v; Status: %s; want %q in both", err, r.Status().Failure, reason)
		}
	}
}

func TestReplicaOutlivesFailedWrites(t *testing.T) {
	t.Parallel()
	for fault, advice := range map[error]string{
		syscall.EIO:    "repair or replace the disk",
		syscall.EROFS:  "remount it read-write",
		syscall.EPERM:  "attributes (lsattr)",
		syscall.EDQUOT: "quotas",
	} {
		t.Run(fault.Error(), func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				var broken atomic.Bool
				r := startStore(t, t.TempDir(), func(c *Config) {
					c.wrapDisk = func(d disk) disk {
						return &faultyDisk{disk: d, fault: func() error {
							if broken.Load() {
								return fault
							}
							return nil
						}}
					}
				})
				r.mustAddNode(t, "n1")
				broken.Store(true)
				if _, err := r.Propose(testContext(t), addNode("n2")); !errors.Is(err, fleet.ErrUncertain) || !errors.Is(err, fault) {
					t.Errorf("Propose: %v, want %v and %v", err, fleet.ErrUncertain, fault)
				}
				r.refuses(t, fault.Error(), advice)
				r.wantNode(t, "n1")
				broken.Store(false)
				r.mustAddNode(t, "n3")
				r.wantNode(t, "n1")
			})
		})
	}
}

func TestReplicaOutlivesAStalledWrite(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		stall, release := make(chan struct{}), make(chan struct{})
		r := startStore(t, t.TempDir(), func(c *Config) {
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
		r.mustAddNode(t, "n1")
		close(stall)
		if _, err := r.Propose(testContext(t), addNode("n2")); !errors.Is(err, fleet.ErrUncertain) || !errors.Is(err, errWriteTimeout) {
			t.Errorf("Propose: %v, want %v and %v", err, fleet.ErrUncertain, errWriteTimeout)
		}
		r.refuses(t, "a write timed out")
		r.wantNode(t, "n1")
		close(release)
		r.mustAddNode(t, "n3")
	})
}

func TestWaitFollowsChanges(t *testing.T) {
	s := startStore(t, t.TempDir(), nil)
	ctx := testContext(t)
	s.mustAddNode(t, "n0")
	before := s.State().Revision()
	woken := make(chan fleet.State, 1)
	go func() {
		state, err := s.Wait(ctx, before)
		if err != nil {
			t.Errorf("Wait: %v", err)
		}
		woken <- state
	}()
	s.mustAddNode(t, "n1")
	n, _ := s.State().Node("n1")
	rev := n.Revision
	if state := <-woken; state.Revision() < rev {
		t.Errorf("Wait(%d) = revision %d, want %d", before, state.Revision(), rev)
	}
	if state, err := s.Wait(ctx, before); err != nil || state.Revision() != rev {
		t.Errorf("Wait for what has happened = revision %d, %v; want %d", state.Revision(), err, rev)
	}
	short, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	if _, err := s.Wait(short, rev); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Wait for what does not happen: %v, want %v", err, context.DeadlineExceeded)
	}
	s.stop()
	if _, err := s.Wait(ctx, rev); !errors.Is(err, ErrClosed) {
		t.Errorf("Wait after Run: %v, want %v", err, ErrClosed)
	}
}
