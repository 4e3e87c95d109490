package api

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/patience"
)

// A peerStore is a Store that sends its changes to a leader, as raftstore does.
type peerStore struct {
	Store
	leader *PeerClient
}

func (f peerStore) Propose(ctx context.Context, e fleet.Entry) (fleet.Revision, error) {
	defer patience.Wait(ctx)()
	data, err := fleet.EncodeEntry(e, fleet.Format)
	if err != nil {
		return 0, err
	}
	return f.leader.Propose(ctx, "10.1.0.1:7600", data)
}

// serveInMemory serves s, and returns a client that shows it a certificate.
func (r *rig) serveInMemory(t *testing.T, s *testServer, pair *tls.Certificate) *client.Client {
	wire := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
	serve(t, s, r.tls(wire))
	c := client.New(client.Config{
		Addresses: []string{"10.1.0.1:7600"}, Pins: identity.Pinned(r.pin), Dial: wire.dial,
		Certificate: func() (*tls.Certificate, error) { return pair, nil },
	})
	t.Cleanup(c.Close)
	return c
}

func TestAForwardedChangeTakesAsLongAsTheLeaderMakesProgress(t *testing.T) {
	const step, long = "apply changes", 10 * time.Minute
	for name, c := range map[string]struct {
		note    string        // of the leader while it takes long
		header  http.Header   // of the client
		timeout time.Duration // of the client
		shown   bool
		want    error
	}{
		"the leader works":       {note: step, timeout: 5 * time.Second, shown: true},
		"the client is old":      {note: step, header: http.Header{client.ProgressHeader: nil}, timeout: time.Hour},
		"the leader hangs":       {timeout: 5 * time.Second, want: fleet.ErrUncertain},
		"and the client is slow": {timeout: time.Hour, want: fleet.ErrUncertain},
	} {
		rig, now := newRig(t), time.Now()
		admin := rig.issue(t, rig.authority, identity.ClusterAdmin())
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Until(now)) // for the certificates
			config := rig.parts
			leader := config.newServer()
			leader.rebind(PeerPropose.Bind(func(ctx context.Context, _ *Request, data Bytes) (done Committed, err error) {
				defer patience.Step(ctx, c.note)()
				select {
				case <-time.After(long):
				case <-ctx.Done():
					return done, errors.Join(fleet.ErrUncertain, ctx.Err())
				}
				entry, err := fleet.DecodeEntry(data, fleet.Format)
				if err == nil {
					done.Revision, err = rig.Propose(ctx, entry)
				}
				return done, err
			}))
			peer := &PeerClient{calls: rig.serveInMemory(t, leader, rig.shown.Load())}
			config.Store = peerStore{config.Store, peer}
			api := rig.serveInMemory(t, config.newServer(), admin)

			var notes []string
			ctx, release := patience.WithTimeout(t.Context(), c.timeout, func(n string) { notes = append(notes, n) })
			request := newRequest(editConfig, putNodes(fleet.Node{Name: "n2"}), nil)
			request.ID, request.Header = "one", c.header
			err := api.Call(ctx, request, new(Change))
			release()
			if _, added := rig.State().Node("n2"); !errors.Is(err, c.want) || added != (c.want == nil) {
				t.Errorf("%s: %v, the node was added: %t; want %v", name, err, added, c.want)
			}
			if shown := slices.Contains(notes, step); shown != c.shown || !shown && len(notes) > 0 {
				t.Errorf("%s: got %d notes, the leader's among them: %t, want %t", name, len(notes), shown, c.shown)
			}
		})
	}
}

func TestABriefListHasTheStatesOfNodesWithoutTheirInterfaces(t *testing.T) {
	c := NewSocketClient(newRig(t).socket)
	defer c.Close()
	for _, brief := range []bool{false, true} {
		got, err := c.ListNodes(t.Context(), NodeQuery{Brief: brief})
		if err != nil || len(got) != 1 || got[0].Name != "n1" || got[0].State == "" ||
			(got[0].Interfaces == nil) != brief {
			t.Errorf("brief %t: got %+v, %v", brief, got, err)
		}
	}
}
