package raftstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/samara-hpc/samara/fleet"
)

// awaitRevision waits until a controller has applied a revision.
func awaitRevision(t *testing.T, s *instance, r fleet.Revision) {
	t.Helper()
	if _, err := s.wait(testContext(t), r-1); err != nil {
		t.Fatal(err)
	}
}

func TestNewerSnapshotIsNotOpened(t *testing.T) {
	dir := t.TempDir()
	r := startSingle(t, dir, func(c *Config) {
		smallLog(c)
		c.Format = fleet.Format + 1
	})
	initCluster(t, r.instance, fleet.Format+1, map[string]string{"c1": r.config.Address})
	for i := 0; r.status().Snapshot == 0; i++ {
		mustAdd(t, r.instance, fmt.Sprintf("n%d-", i), 1)
	}
	r.stop(t)
	s, err := open(dir, "c1", testAuthority(t), nil)
	if err == nil {
		start(s).stop(t)
	}
	if err == nil || !strings.Contains(err.Error(), "upgrade samara") {
		t.Errorf("open the state of a newer release: %v; want the fix", err)
	}
}

// TestMixedReleases runs two controllers that know one format more than the third.
func TestMixedReleases(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		b := newPeerNetwork()
		g := newGroup(t, 3, func(c *Config) {
			c.Peer = b.peer(c.Address)
			c.ReconcileInterval = time.Hour
			if c.ID != "c3" {
				c.Format = fleet.Format + 1
			}
		})
		b.addAll(g)
		revision := initCluster(t, g.leader().instance, fleet.Format, g.addrs)
		add := addNode("n1")
		add.ID = "with-an-id"
		for id, r := range g.stores {
			awaitRevision(t, r.instance, revision) // a controller writes in the format of what it has applied
			if _, err := r.propose(testContext(t), add); err != nil {
				t.Errorf("a change by %s: %v", id, err)
			}
		}
		old := g.stores["c3"]
		delete(g.stores, "c3")
		revision, err := g.stores["c1"].propose(testContext(t), fleet.Entry{Command: fleet.SetFormat{Format: fleet.Format + 1}, At: time.Now(), Author: "test"})
		if err != nil {
			t.Fatalf("raise the format: %v", err)
		}
		if err := awaitRun(t, old); !errors.Is(err, fleet.ErrUndecodable) || !strings.Contains(err.Error(), "upgrade samara") {
			t.Errorf("the older controller met a newer entry: %v; want %v and the fix", err, fleet.ErrUndecodable)
		}
		awaitRevision(t, g.stores["c2"].instance, revision)
		if _, err := g.stores["c2"].propose(testContext(t), addNode("n2")); err != nil {
			t.Errorf("the others: %v", err)
		}
	})
}

// laterFormat is that of laterEdit, far beyond any real one.
const laterFormat = 99

// A laterEdit is an edit with a field that a later format has brought.
type laterEdit struct {
	fleet.Edit
	Holders []string `json:"holders,omitempty" since:"99"`
}

// later returns the entry that makes an edit, and uses the later format.
func later(id string, edit fleet.Edit) fleet.Entry {
	return fleet.Entry{Command: laterEdit{edit, []string{"c1"}}, ID: id, At: time.Now().UTC(), Author: "test"}
}

func TestFormatRisesWhenAChangeNeedsItAndAllReadIt(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var upgraded atomic.Bool
		c := newCluster(t, 3, func(c *Config) {
			if c.ID != "c3" || upgraded.Load() {
				c.Format = laterFormat
			}
		})
		change := later("new-field", fleet.Put(fleet.Node{Name: "n1"}))
		// propose goes on while there is no leader, or a controller that was just started has not answered.
		propose := func(by string, e fleet.Entry, transient string) (rev fleet.Revision, err error) {
			c.until("a verdict", func() bool {
				rev, err = c.stores[by].propose(testContext(t), e)
				return err == nil || fleet.IsRefusal(err) && !strings.Contains(err.Error(), transient)
			})
			return rev, err
		}
		wantFormat := func(when string, want int) {
			t.Helper()
			c.agree(c.add(strings.ReplaceAll(when, " ", "-")))
			if got := c.stores["c1"].State().Format(); got != want {
				t.Errorf("%s: format %d, want %d", when, got, want)
			}
		}
		const silent = "c3 does not answer: start it, or remove it from the cluster"

		for _, by := range []string{"c1", "c2"} {
			const want = "holders needs newer controllers, with a development version of format 99; " +
				"c3 runs an earlier version: upgrade samara there"
			if _, err := propose(by, change, silent); !errors.Is(err, fleet.ErrFormat) || err.Error() != want {
				t.Errorf("proposed by %s beside an older controller: %v, want %q", by, err, want)
			}
		}
		wantFormat("while one is older", fleet.Format)

		c.kill("c3")
		_, err := propose("c1", change, "c2 does not answer")
		if !errors.Is(err, fleet.ErrFormat) || !strings.HasSuffix(err.Error(), silent) {
			t.Errorf("while a controller is down: %v, want %q", err, silent)
		}

		upgraded.Store(true)
		c.revive("c3")
		wantFormat("once all are upgraded", fleet.Format)
		_, err = propose("c2", later("refused", fleet.Delete(fleet.ObjectNode, "nobody")), silent)
		if !errors.Is(err, fleet.ErrNotFound) {
			t.Errorf("a change that the state refuses: %v, want ErrNotFound", err)
		}
		wantFormat("after a refused change", fleet.Format)

		if _, err := propose("c2", change, silent); err != nil {
			t.Errorf("once all read the format: %v", err)
		}
		wantFormat("after the change", laterFormat)
	})
}

func TestChangeDoesNotConflictWithItsOwnRaiseOfTheFormat(t *testing.T) {
	onCluster := func(at fleet.Revision) fleet.Condition {
		return fleet.Condition{Kind: fleet.ObjectCluster, Revision: at}
	}
	for name, test := range map[string]struct {
		conditions func(cluster, edit fleet.Revision) []fleet.Condition
		wantErr    error
		wantFormat int
	}{
		"on the cluster": {
			func(cluster, _ fleet.Revision) []fleet.Condition { return []fleet.Condition{onCluster(cluster)} },
			nil, laterFormat,
		},
		"on the cluster twice, from the client and from the controller": {
			func(cluster, _ fleet.Revision) []fleet.Condition {
				return []fleet.Condition{onCluster(cluster), onCluster(cluster)}
			},
			nil, laterFormat,
		},
		"on the whole configuration": {
			func(_, edit fleet.Revision) []fleet.Condition { return []fleet.Condition{{Revision: edit}} },
			nil, laterFormat,
		},
		"on another revision of the cluster": {
			func(cluster, _ fleet.Revision) []fleet.Condition { return []fleet.Condition{onCluster(cluster + 100)} },
			fleet.ErrConflict, fleet.Format,
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				c := newCluster(t, 1, func(c *Config) { c.Format = laterFormat })
				edited, store := c.add("n0"), c.stores["c1"]
				cluster, _ := store.State().Cluster()
				change := later("new-field", fleet.Put(fleet.Node{Name: "n1"}))
				change.If = test.conditions(cluster.Revision, edited)
				if _, err := store.propose(testContext(t), change); !errors.Is(err, test.wantErr) {
					t.Errorf("propose: %v, want %v", err, test.wantErr)
				}
				if got := store.State().Format(); got != test.wantFormat {
					t.Errorf("format %d, want %d", got, test.wantFormat)
				}
				if want := test.conditions(cluster.Revision, edited); !slices.Equal(change.If, want) {
					t.Errorf("the caller's conditions became %v, want %v", change.If, want)
				}
			})
		})
	}
}

func TestDataOfDevelopmentVersionsIsRefused(t *testing.T) {
	dir := t.TempDir()
	s := startSingle(t, dir, nil)
	entry := s.raft.Apply([]byte(`{"kind":"node.add","at":"2026-01-01T00:00:00Z","who":"test","body":{"nodes":[{"name":"n1"}]}}`), 0)
	if err := entry.Error(); err != nil {
		t.Fatal(err)
	}
	_ = awaitRun(t, s)
	_, err := Inspect(dir, "c1")
	for _, want := range []string{filepath.Join(dir, logFile), "development version of samara", "samara restore"} {
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("Inspect: %v; want one line with %q", err, want)
		}
	}
}

// A draftedEdit is an edit with a field of format 18, the first one that has drafts.
type draftedEdit struct {
	fleet.Edit
	Holders []string `json:"holders,omitempty" since:"18"`
}

// A draftedPeer has the Status of other controllers, by their addresses.
type draftedPeer struct {
	Peer
	answers map[string]Status
}

func (p draftedPeer) Status(_ context.Context, address string) (Status, error) {
	return p.answers[address], nil
}

func TestFormatDoesNotRiseBesideAnotherDraft(t *testing.T) {
	addresses := map[string]string{"c1": "127.0.0.1:7600", "c2": "127.0.0.2:7600"}
	state, err := fleet.State{}.Apply(fleet.Entry{Command: clusterCommand(16, addresses)}, 1)
	if err != nil {
		t.Fatal(err)
	}
	c2 := startSingle(t, t.TempDir(), nil)
	ours := c2.status()
	c2.stop(t)
	ours.ID = "c2"
	theirs := ours
	theirs.Drafts = "18-other"
	check := func(c2 Status, command fleet.Command) error {
		peer := draftedPeer{answers: map[string]Status{addresses["c2"]: c2}}
		return checkReaders(t.Context(), Config{ID: "c1", Format: fleet.Format, Peer: peer}, state,
			fleet.Entry{Command: command})
	}
	edit := draftedEdit{Holders: []string{"c1"}}
	err = check(theirs, edit)
	for _, want := range []string{"c2 has format 18 as draft 18-other", "install the same version on all controllers"} {
		if !errors.Is(err, fleet.ErrFormat) || !strings.Contains(err.Error(), want) {
			t.Errorf("beside another draft: got %v, want ErrFormat and %q", err, want)
		}
	}
	if err := check(ours, edit); err != nil || ours.Drafts != fleet.Drafts {
		t.Errorf("beside the drafts %q: got %v, want %q and no error", ours.Drafts, err, fleet.Drafts)
	}
	if err := check(theirs, fleet.DeleteKubernetes{}); err != nil {
		t.Errorf("a rise to a frozen format beside another draft: %v", err)
	}
}

func TestEntryOfAnotherDraftStopsAControllerAndItsRestart(t *testing.T) {
	dir := t.TempDir()
	s := startSingle(t, dir, nil)
	entry := s.raft.Apply([]byte(`{"format":18,"draft":"18-other","kind":"cluster.format"}{"format":18}`), 0)
	if err := entry.Error(); err != nil {
		t.Fatal(err)
	}
	stopped := awaitRun(t, s)
	_, inspected := Inspect(dir, "c1")
	for what, err := range map[string]error{"running": stopped, "stopped": inspected} {
		if !errors.Is(err, fleet.ErrDraft) || !strings.Contains(err.Error(), "samara restore") {
			t.Errorf("%s: got %v, want ErrDraft and what to do", what, err)
		}
	}
}

func TestSnapshotOfAnotherDraftStopsAFollower(t *testing.T) {
	var b bytes.Buffer
	z, err := zstd.NewWriter(&b)
	if err != nil {
		t.Fatal(err)
	}
	_, err = io.WriteString(z, `{"samara":"snapshot","format":18,"draft":"18-other"}`+"\n")
	if err := errors.Join(err, z.Close()); err != nil {
		t.Fatal(err)
	}
	var stopped error
	m := &stateMachine{format: fleet.Format, fail: func(err error) { stopped = err }}
	if err := m.Restore(io.NopCloser(&b)); err == nil || !errors.Is(stopped, fleet.ErrDraft) {
		t.Errorf("got %v, and it stopped with %v; want it to stop with ErrDraft", err, stopped)
	}
}
