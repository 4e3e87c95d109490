package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// cutter listens on a socket and passes connections on to another, but breaks the first ones as soon as it answers. It returns
// where it listens.
func cutter(t *testing.T, to string, breaks int32) string {
	t.Helper()
	l, err := net.Listen("unix", socketPath(t))
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	var left atomic.Int32
	left.Store(breaks)
	pass := func(in net.Conn) {
		defer func() { _ = in.Close() }()
		out, err := net.Dial("unix", to)
		if err != nil {
			return
		}
		defer func() { _ = out.Close() }()
		all.Go(func() {
			_, _ = io.Copy(out, in)
			_ = out.Close()
		})
		if left.Add(-1) < 0 {
			_, _ = io.Copy(in, out)
			return
		}
		_, _ = out.Read(make([]byte, 1))
	}
	all.Go(func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			all.Go(func() { pass(in) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		all.Wait()
	})
	return l.Addr().String()
}

func TestAChangeThatWasHeardIsMadeOnce(t *testing.T) {
	rig := newRig(t)
	c := NewSocketClient(cutter(t, rig.socket, 2))
	t.Cleanup(c.Close)
	rack := "r7"
	ch, err := c.Edit(t.Context(), fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{Rack: rack}}), ChangeOptions{RequestID: "mine"})
	if err != nil || ch.Revision != 4 || len(ch.Changed) != 1 {
		t.Errorf("Edit over a connection that breaks twice: %+v, %v; want revision 4 and what changed", ch, err)
	}
	if e := rig.last(t); e.ID != "mine" || rig.State().Revision() != 4 {
		t.Errorf("entry %q at revision %d, want mine at 4", e.ID, rig.State().Revision())
	}
	// A refusal is repeated too.
	c = NewSocketClient(cutter(t, rig.socket, 1))
	t.Cleanup(c.Close)
	if _, err := c.Edit(t.Context(), fleet.Delete(fleet.ObjectNode, "n9"), ChangeOptions{}); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("Edit over a connection that breaks: %v, want ErrNotFound", err)
	}
}

func TestAChangeOfUnknownOutcomeIsToldAsSuch(t *testing.T) {
	rig := newRig(t)
	c := NewSocketClient(cutter(t, rig.socket, 1<<30))
	t.Cleanup(c.Close)
	// The caller's time is up when the second attempt begins.
	ctx, cancel := context.WithCancelCause(t.Context())
	defer cancel(nil)
	var attempts atomic.Int32
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GetConn: func(string) {
		if attempts.Add(1) == 2 {
			cancel(context.DeadlineExceeded)
		}
	}})
	_, err := c.Edit(ctx, fleet.Delete(fleet.ObjectNode, "n1"), ChangeOptions{})
	if !errors.Is(err, fleet.ErrUncertain) || !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, fleet.ErrNoAnswer) {
		t.Errorf("Edit over connections that break: %v, want fleet.ErrUncertain", err)
	}
	if _, err := c.Nodes(t.Context()); !errors.Is(err, fleet.ErrNoAnswer) || errors.Is(err, fleet.ErrUncertain) {
		t.Errorf("Nodes over connections that break: %v, want fleet.ErrNoAnswer and no doubt", err)
	}
}

func TestRequestsHaveIDs(t *testing.T) {
	rig := newRig(t)
	rack := func(name, id string) (Change, error) {
		return rig.local(t).Edit(t.Context(), fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{Rack: name}}), ChangeOptions{RequestID: id})
	}
	if _, err := rack("r1", ""); err != nil || len(rig.last(t).ID) != 26 {
		t.Errorf("Edit without an id: %v, id %q; want 26 letters and digits", err, rig.last(t).ID)
	}
	first, err := rack("r2", "again")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := rack("r3", ""); err != nil {
		t.Fatal(err)
	}
	second, err := rack("r2", "again")
	if err != nil || second.Revision != first.Revision || len(second.Changed) != 1 {
		t.Errorf("Edit with one id twice: %+v, then %+v, %v; want the same", first, second, err)
	}
	if n, _ := rig.State().Node("n1"); n.Rack != "r3" {
		t.Errorf("rack %s, want r3: what was repeated must not be made again", n.Rack)
	}
	if _, err := rack("r4", "no id!"); !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("Edit with a bad id: %v, want ErrInvalid", err)
	}
	if _, err := rack("r4", strings.Repeat("x", fleet.MaxID+1)); !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("Edit with a long id: %v, want ErrInvalid", err)
	}
}

func TestConditions(t *testing.T) {
	rig := newRig(t)
	c := rig.local(t)
	n, err := c.Node(t.Context(), "n1")
	if err != nil {
		t.Fatal(err)
	}
	rack := "r1"
	set := func(dry bool, conditions ...fleet.Condition) error {
		_, err := c.Edit(t.Context(), fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{Rack: rack}}), ChangeOptions{DryRun: dry, If: conditions})
		return err
	}
	holds := fleet.Condition{Kind: "node", Name: "n1", Revision: n.Revision}
	absent := fleet.Condition{Kind: "node", Name: "n7"}
	for _, dry := range []bool{true, false} {
		if err := set(dry, holds, fleet.Condition{Kind: "network", Name: "boot", Revision: 99}); !errors.Is(err, fleet.ErrConflict) {
			t.Errorf("Edit on a condition that does not hold, dry run %t: %v, want ErrConflict", dry, err)
		}
	}
	if err := set(false, holds, absent); err != nil {
		t.Errorf("Edit on conditions that hold: %v", err)
	}
	if err := set(false, holds, absent); !errors.Is(err, fleet.ErrConflict) {
		t.Errorf("Edit from an old revision: %v, want ErrConflict", err)
	}
	if err := set(false, fleet.Condition{Kind: "moon"}); !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("Edit on a bad condition: %v, want ErrInvalid", err)
	}
}

func TestReadsChoose(t *testing.T) {
	rig := newRig(t)
	rig.unread = fmt.Errorf("%w: no leader", fleet.ErrNotLeader)
	for c, ok := range map[fleet.Consistency]bool{"": false, fleet.Default: false, fleet.Linearizable: false, fleet.Stale: true} {
		client := rig.local(t)
		client.Consistency = c
		if _, err := client.Nodes(t.Context()); (err == nil) != ok || !ok && (!errors.Is(err, fleet.ErrNotLeader) || !strings.Contains(err.Error(), "--stale")) {
			t.Errorf("Nodes without a leader, %q: %v; want an answer: %t, or fleet.ErrNotLeader with a way out", c, err, ok)
		}
		if _, err := client.Status(t.Context()); err != nil {
			t.Errorf("Status without a leader: %v", err)
		}
	}
	client := rig.local(t)
	client.Consistency = "fresh"
	if _, err := client.Nodes(t.Context()); !errors.Is(err, fleet.ErrInvalid) {
		t.Errorf("Nodes of an unknown consistency: %v, want ErrInvalid", err)
	}
}

func TestAnswersTellTheRevisionTheyAreGivenFrom(t *testing.T) {
	rig := newRig(t)
	old := rig.State()
	setRack(t, rig.memory, "r1")
	rig.readAs = &old // as if the leader's answer had come before the change
	c := rig.local(t)
	for _, q := range []struct {
		what string
		client.Request
		revision, says string
	}{
		{"a read of another state than the newest", client.Request{Path: "/v1/nodes/n1"}, "3", `"revision":3`},
		{"a stale read", client.Request{Path: "/v1/nodes/n1?consistency=stale"}, "4", `"rack":"r1"`},
		{"what is always stale", client.Request{Path: "/v1/status"}, "4", `"revision":4`},
		{"a dry run", client.Request{Method: "POST", Path: "/v1/config?dry_run=1", Body: fleet.Delete(fleet.ObjectNode, "n1")}, "4", "dry_run"},
		{"a change", client.Request{Method: "POST", Path: "/v1/config", Body: fleet.Delete(fleet.ObjectNode, "n1")}, "5", `"revision":5`},
	} {
		checkRevision(t, c, q.what, q.Request, q.revision, q.says)
	}
}

func checkRevision(t *testing.T, c *Client, what string, q client.Request, revision, says string) {
	t.Helper()
	resp, err := c.Do(t.Context(), q)
	if err != nil {
		t.Errorf("%s: %v", what, err)
		return
	}
	body, err := io.ReadAll(resp.Body)
	if got := resp.Header.Get(RevisionHeader); err != nil || got != revision || !strings.Contains(string(body), says) {
		t.Errorf("%s: %s %s, %s, %v; want %s and %s", what, RevisionHeader, got, body, err, revision, says)
	}
}

func TestAnAnswerThatBreaksOffIsAskedForAgain(t *testing.T) {
	rig := newRig(t)
	var asked atomic.Int32
	torn := listen(t, rig, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if asked.Add(1) == 1 {
			w.Header().Set("Content-Length", "1000")
			_, _ = io.WriteString(w, `{"revision":`)
			return
		}
		_, _ = fmt.Fprintf(w, `{"revision":9,"changed":[{"name":%q}]}`, r.Header.Get(client.RequestIDHeader))
	}))
	ch, err := several(t, rig, torn).Edit(t.Context(), fleet.Delete(fleet.ObjectNode, "n1"), ChangeOptions{RequestID: "mine"})
	if err != nil || ch.Revision != 9 || ch.Changed[0].Name != "mine" || asked.Load() != 2 {
		t.Errorf("Edit, the first answer being torn: %+v, %v, asked %d times; want 2, with one id", ch, err, asked.Load())
	}
}

// several returns a client of controllers at addresses.
func several(t *testing.T, rig *rig, addresses ...string) *Client {
	t.Helper()
	c := NewClient(addresses, rig.pin, certificateOf(rig.issue(t, rig.authority, identity.ClusterAdmin())))
	t.Cleanup(c.Close)
	return c
}

// listen serves the rig's cluster at another address, by h.
func listen(t *testing.T, rig *rig, h http.Handler) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: h, ReadHeaderTimeout: time.Minute}
	ended := make(chan error, 1)
	go func() { ended <- s.Serve(rig.tls(l)) }()
	t.Cleanup(func() {
		_ = s.Close()
		<-ended
	})
	return l.Addr().String()
}

// says answers every request with an error, and counts them.
func says(err error, asked *atomic.Int32) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		e := encodeError(err)
		w.WriteHeader(statuses[e.Code])
		_ = json.NewEncoder(w).Encode(e)
	})
}

// deadAddress returns an address where nobody listens. The servers of the tests are on another host, since the kernel
// may give them the same port.
func deadAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.99:0")
	if err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	return l.Addr().String()
}

func TestClientOfSeveralControllers(t *testing.T) {
	rig := newRig(t)
	var asked atomic.Int32
	follower := listen(t, rig, says(fleet.ErrNotLeader, &asked))
	c := several(t, rig, deadAddress(t), follower, rig.address)
	rack := "r1"
	set := fleet.Put(fleet.Node{Name: "n1", Settings: fleet.Settings{Rack: rack}})
	if ch, err := c.Edit(t.Context(), set, ChangeOptions{}); err != nil || ch.Revision != 4 {
		t.Errorf("Edit, the third controller leading: %+v, %v", ch, err)
	}
	if _, err := c.Nodes(t.Context()); err != nil {
		t.Errorf("Nodes: %v", err)
	}
	if n := asked.Load(); n != 1 {
		t.Errorf("the follower was asked %d times, want once: the one that answered is asked first", n)
	}
	if _, err := c.Edit(t.Context(), fleet.Delete(fleet.ObjectNode, "n9"), ChangeOptions{}); !errors.Is(err, fleet.ErrNotFound) || strings.Contains(err.Error(), follower) {
		t.Errorf("a refused change: %v, want ErrNotFound as it is", err)
	}
	rig.imports = func(context.Context, ImportRequest, func(Progress)) (fleet.ImageVersion, error) {
		return fleet.ImageVersion{Number: 5}, nil
	}
	c = several(t, rig, deadAddress(t), rig.address)
	if v, err := c.ImportImage(t.Context(), "noble", ImageSource{WriteTar: copyOf(strings.NewReader("tar"))}, "", func(Progress) {}); err != nil || v.Number != 5 {
		t.Errorf("ImportImage, the first controller being dead: %+v, %v", v, err)
	}
}

func TestClientTellsWhatEachControllerSaid(t *testing.T) {
	rig := newRig(t)
	var asked atomic.Int32
	dead, follower := deadAddress(t), listen(t, rig, says(fmt.Errorf("%w: no quorum", fleet.ErrUnavailable), &asked))
	_, err := several(t, rig, dead, follower).Edit(t.Context(), fleet.Delete(fleet.ObjectNode, "n1"), ChangeOptions{})
	if !errors.Is(err, fleet.ErrNoAnswer) || !errors.Is(err, fleet.ErrUnavailable) {
		t.Errorf("Edit: %v, want both reasons", err)
	}
	for _, part := range []string{dead + ": ", "connection refused", follower + ": ", "no quorum"} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("Edit: %v, want %q in it", err, part)
		}
	}
	if n := asked.Load(); n != 1 {
		t.Errorf("the follower was asked %d times, want once: nothing was done", n)
	}
}

func TestClientLeavesASilentController(t *testing.T) {
	rig := newRig(t)
	silent := listen(t, rig, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}))
	c := &Client{Client: client.New(client.Config{
		Addresses:   []string{silent, rig.address},
		Pins:        identity.Pinned(rig.pin),
		Certificate: certificateOf(rig.issue(t, rig.authority, identity.ClusterAdmin())),
		Stagger:     10 * time.Millisecond,
	})}
	t.Cleanup(c.Close)
	ch, err := c.Edit(t.Context(), fleet.Delete(fleet.ObjectNode, "n1"), ChangeOptions{})
	if err != nil || ch.Revision != 4 {
		t.Errorf("Edit, the first controller being silent: %+v, %v", ch, err)
	}
}
