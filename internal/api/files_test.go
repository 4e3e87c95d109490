package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/patience"
	"github.com/samara-hpc/samara/internal/overlay"
)

// proofs is a FileChecker whose time and results a test chooses. test/suites/head has the real one.
type proofs struct {
	prove func(context.Context, func(done, total int)) ([]*overlay.Failure, error)
	now   []*overlay.Failure
}

func (p proofs) Prove(ctx context.Context, _ rules.Change, _ map[fleet.Digest][]byte, progress func(int, int)) (
	[]*overlay.Failure, error,
) {
	return p.prove(ctx, progress)
}

func (proofs) Compare(context.Context, rules.Change, func(int, int)) ([]overlay.FileChange, error) {
	return nil, nil
}

func (proofs) Content(fleet.Digest) ([]byte, error) { return nil, nil }

func (p proofs) CheckNode(context.Context, string) ([]*overlay.Failure, error) { return p.now, nil }

func (p proofs) Parse(context.Context, []overlay.Source) error { return nil }

func (p proofs) Findings(context.Context) ([]overlay.Finding, bool) {
	return overlay.Findings(p.now), true
}

// pipes is a listener whose connections are in memory, so that time can be virtual.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }
func (p *pipes) Close() error   { p.once.Do(func() { close(p.closed) }); return nil }

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	p.conns <- far
	return near, nil
}

func TestAProofTakesAsLongAsItNeeds(t *testing.T) {
	const nodes = 600 // one a second
	for name, c := range map[string]struct {
		failures []*overlay.Failure
		err      error
		want     error
	}{
		"all nodes pass":     {},
		"the last one fails": {failures: []*overlay.Failure{{Node: "n1", Reason: "no"}}, want: fleet.ErrInvalid},
		"an image is absent": {failures: []*overlay.Failure{{Node: "n1", Unavailable: true}}, want: fleet.ErrUnavailable},
		"the process ends":   {err: errors.New("killed"), want: fleet.ErrUnavailable},
	} {
		rig, now := newRig(t), time.Now()
		pair := rig.issue(t, rig.authority, identity.ClusterAdmin())
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(now)) // for the certificates
			var running, most atomic.Int32
			config := rig.parts
			config.Files = proofs{prove: func(ctx context.Context, progress func(int, int)) ([]*overlay.Failure, error) {
				most.Store(max(most.Load(), running.Add(1)))
				defer running.Add(-1)
				for done := 0; done < nodes && ctx.Err() == nil; done++ {
					progress(done, nodes)
					time.Sleep(time.Second)
				}
				return c.failures, errors.Join(c.err, ctx.Err())
			}}
			wire := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
			serve(t, config.newServer(), rig.tls(wire))
			api := &Client{Client: client.New(client.Config{
				Addresses: []string{"10.1.0.1:7600", "10.1.0.2:7600"}, Pins: identity.Pinned(rig.pin), Dial: wire.dial,
				Certificate: func() (*tls.Certificate, error) { return pair, nil },
			})}
			defer api.Close()
			notes := make(chan string, 3*nodes)
			ctx, cancel := patience.WithTimeout(t.Context(), 10*time.Second, func(note string) { notes <- note })
			defer cancel()

			_, err := api.Edit(ctx, putNodes(fleet.Node{Name: "n2"}), ChangeOptions{})
			if _, added := rig.State().Node("n2"); !errors.Is(err, c.want) || added != (c.want == nil) {
				t.Errorf("%s: %v, the node was added: %t; want %v", name, err, added, c.want)
			}
			if first := <-notes; !strings.HasSuffix(first, " of 600 nodes") || len(notes) < nodes/2 {
				t.Errorf("%s: the first of %d notes is %q, want one for each second", name, len(notes), first)
			}
			if most.Load() != 1 {
				t.Errorf("%s: %d controllers were asked at once, want 1", name, most.Load())
			}
		})
	}
}

func TestStatusAndExplanationHaveWhatIsWrongWithFiles(t *testing.T) {
	now := []*overlay.Failure{
		{Node: "n1", Overlay: "a", Reason: "depends on a secret", Level: overlay.Warning},
		{Node: "n1", Overlay: "a", Reason: "no such user"},
		{Node: "n1", Overlay: "a", Path: "/key.ww", Reason: "it is hunter2", Secret: true},
	}
	for i := range 16 {
		now = append(now, &overlay.Failure{Node: "n1", Overlay: "b", Reason: fmt.Sprint("tag ", i), Level: overlay.Wrong})
	}
	rig := newRig(t, func(c *parts) { c.Files = proofs{now: now} })
	viewer := rig.remote(t, identity.Subject{Role: identity.RoleViewer, Name: "eve"})
	status, err := viewer.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	got := fmt.Sprint(status.Problems)
	const fatal = "node n1 cannot boot or get new files: overlay a: no such user"
	for _, want := range []string{fatal, "tag 0", "8 more", "/key.ww fails"} {
		if !strings.Contains(got, want) || strings.Contains(got, "depends") || strings.Contains(got, "hunter2") {
			t.Errorf("problems %s, want %q and no warning", got, want)
		}
	}
	for c, want := range map[*Client]bool{viewer: false, rig.local(t): true} {
		e, err := ExplainNode.Get(t.Context(), c, "n1")
		if got := strings.Contains(fmt.Sprint(e), "hunter2"); got != want {
			t.Errorf("obstacles %q have the secret: %t, want %t", e.Obstacles, got, want)
		}
		if err != nil || e.Boots || !slices.Contains(e.Obstacles, "overlay a: no such user") {
			t.Errorf("explanation %+v, %v; want an obstacle", e, err)
		}
		if got := slices.Contains(e.Notes, "overlay a: depends on a secret"); got != want {
			t.Errorf("notes %q have the warning: %t, want %t", e.Notes, got, want)
		}
	}
}
