package api

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/swarm/replication"
)

func TestPeers(t *testing.T) {
	rig := newRig(t)
	c := rig.peer(t)
	ctx := t.Context()
	if h, err := c.Heartbeat(ctx, rig.address); err != nil || h.ID != "head" || string(h.Raft) != `{"term":7}` || h.Revision != 3 {
		t.Errorf("Heartbeat: %+v, %v", h, err)
	}
	entry, err := fleet.EncodeEntry(fleet.Entry{Command: fleet.Delete(fleet.ObjectNode, "n1"), ID: "one", At: time.Now()}, fleet.Format)
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // the second time it is known already
		if rev, err := c.Propose(ctx, rig.address, entry); err != nil || rev != 4 {
			t.Errorf("Propose: %d, %v; want revision 4", rev, err)
		}
	}
	if rev, err := c.ReadIndex(ctx, rig.address, fleet.Linearizable); err != nil || rev != 4 {
		t.Errorf("ReadIndex: %d, %v; want revision 4", rev, err)
	}
	if err := c.Transfer(ctx, rig.address, "nobody"); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("Transfer to nobody: %v, want ErrNotFound", err)
	}
	seen, err := c.Observed(ctx, rig.address, "mark&1", Observer{})
	if err != nil || seen.Next != "mark&1+" || len(seen.Boots) != 1 {
		t.Errorf("Observed: %+v, %v", seen, err)
	}
}

func TestPeersGiveBackReasons(t *testing.T) {
	rig := newRig(t)
	c := rig.peer(t)
	entry, err := fleet.EncodeEntry(fleet.Entry{Command: fleet.Delete(fleet.ObjectNode, "n1"), At: time.Now()}, fleet.Format)
	if err != nil {
		t.Fatal(err)
	}
	for _, reason := range []error{fleet.ErrNotLeader, fleet.ErrUnavailable, fleet.ErrUncertain, fleet.ErrConflict, fleet.ErrFormat, fleet.ErrNotFound} {
		rig.mu.Lock()
		rig.refuse, rig.unread = fmt.Errorf("asked: %w", reason), fmt.Errorf("asked: %w", reason)
		rig.mu.Unlock()
		_, err := c.Propose(t.Context(), rig.address, entry)
		if !errors.Is(err, reason) || errors.Is(err, fleet.ErrUncertain) != (reason == fleet.ErrUncertain) {
			t.Errorf("Propose, refused with %v: %v", reason, err)
		}
		if _, err := c.ReadIndex(t.Context(), rig.address, fleet.Default); !errors.Is(err, reason) {
			t.Errorf("ReadIndex, refused with %v: %v", reason, err)
		}
	}
	large := make([]byte, fleet.MaxCompressed+1)
	if _, err := c.Propose(t.Context(), rig.address, large); !errors.Is(err, fleet.ErrTooLarge) {
		t.Errorf("Propose of more than an entry: %v, want fleet.ErrTooLarge", err)
	}
}

func TestAPeerMustBeWhoItIsTakenFor(t *testing.T) {
	rig := newRig(t)
	c := NewPeerClient(netip.Addr{}, identity.Pinned(rig.pin),
		certificateOf(rig.issue(t, rig.authority, identity.Subject{Role: identity.RoleController, Name: "head"})),
		func(address string, c *x509.Certificate) error {
			if who, err := identity.CertSubject(c); err != nil || who.Name != "head" || address != rig.address {
				t.Errorf("verify the certificate of %s at %s, %v", who, address, err)
			}
			return fleet.ErrNotTrusted
		})
	t.Cleanup(c.Close)
	if _, err := c.Propose(t.Context(), rig.address, []byte("{}")); !errors.Is(err, fleet.ErrNoAnswer) || !errors.Is(err, fleet.ErrNotTrusted) || errors.Is(err, fleet.ErrUncertain) {
		t.Errorf("Propose to another controller than was meant: %v, want ErrNotTrusted and no doubt", err)
	}
}

func TestAPeerIsUncertainOnlyOfWhatWasHeard(t *testing.T) {
	rig := newRig(t)
	c := rig.peer(t)
	if _, err := c.Propose(t.Context(), deadAddress(t), []byte("{}")); !errors.Is(err, fleet.ErrNoAnswer) || errors.Is(err, fleet.ErrUncertain) {
		t.Errorf("Propose where nobody listens: %v, want fleet.ErrNoAnswer and no doubt", err)
	}
	breaks := listen(t, rig, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			_ = conn.Close()
		}
	}))
	if _, err := c.Propose(t.Context(), breaks, []byte("{}")); !errors.Is(err, fleet.ErrUncertain) {
		t.Errorf("Propose over a connection that breaks: %v, want fleet.ErrUncertain", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.Propose(ctx, rig.address, []byte("{}")); !errors.Is(err, context.Canceled) || errors.Is(err, fleet.ErrUncertain) {
		t.Errorf("Propose with a context that has ended: %v, want Canceled and no doubt", err)
	}
}

func TestPull(t *testing.T) {
	rig := newRig(t)
	want := replication.PullRequest{From: "head2", Blobs: []replication.ImageBlob{{Blob: blob(3),
		Image: fleet.ImageRef{Name: "debian"}}, {Blob: blob(1), Torrent: blob(2)}}}
	rig.pulls = func(_ context.Context, r replication.PullRequest, progress func(Progress)) error {
		if !reflect.DeepEqual(r, want) {
			return fmt.Errorf("%w request %+v", fleet.ErrInvalid, r)
		}
		progress(Progress{Step: "root", Done: 1, Total: 2, Note: "by swarm"})
		return nil
	}
	c := rig.peer(t)
	var last Progress
	if err := c.Pull(t.Context(), rig.address, want, func(p Progress) { last = p }); err != nil || last.Note != "by swarm" {
		t.Errorf("Pull: %v, %+v", err, last)
	}
	if err := c.Pull(t.Context(), rig.address, replication.PullRequest{From: "head3"}, func(Progress) {}); !errors.Is(err,
		fleet.ErrInvalid) {
		t.Errorf("Pull that fails: %v, want its reason", err)
	}
	ended := make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	rig.pulls = func(ctx context.Context, _ replication.PullRequest, _ func(Progress)) error {
		cancel()
		<-ctx.Done()
		ended <- ctx.Err()
		return ctx.Err()
	}
	if err := c.Pull(ctx, rig.address, want, func(Progress) {}); !errors.Is(err, context.Canceled) {
		t.Errorf("Pull that is given up: %v, want Canceled", err)
	}
	if err := <-ended; err == nil {
		t.Error("a pull outlived its client")
	}
}

func TestPullsAreBounded(t *testing.T) {
	rig := newRig(t)
	started, release := make(chan struct{}), make(chan struct{})
	rig.pulls = func(context.Context, replication.PullRequest, func(Progress)) error {
		started <- struct{}{}
		<-release
		return nil
	}
	c := rig.peer(t)
	ended := make(chan error, maxLongRequests)
	for range maxLongRequests {
		go func() { ended <- c.Pull(t.Context(), rig.address, replication.PullRequest{}, func(Progress) {}) }()
		<-started
	}
	if err := c.Pull(t.Context(), rig.address, replication.PullRequest{}, func(Progress) {}); !errors.Is(err,
		fleet.ErrUnavailable) {
		t.Errorf("one pull too many: %v, want fleet.ErrUnavailable", err)
	}
	if _, err := c.Heartbeat(t.Context(), rig.address); err != nil {
		t.Errorf("Heartbeat while pulls are under way: %v", err)
	}
	close(release)
	for range maxLongRequests {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
}

func TestBlobsBetweenControllers(t *testing.T) {
	rig := newRig(t)
	c := rig.peer(t)
	b, size, err := c.Blob(t.Context(), rig.address, fleet.Digest{1})
	if err != nil {
		t.Fatal(err)
	}
	n, err := drain(b)
	if err := errors.Join(err, b.Close()); err != nil || int64(n) != size || size != 3*streamChunk {
		t.Errorf("Blob: %d of %d bytes, %v", n, size, err)
	}
	b, size, err = c.Blob(t.Context(), rig.address, fleet.Digest{2})
	if err != nil || size != 1000 {
		t.Fatalf("Blob that is torn: %d bytes, %v", size, err)
	}
	if n, err := drain(b); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("Blob that is torn: %d bytes, %v; want ErrUnexpectedEOF", n, err)
	}
	_ = b.Close()
	if _, _, err := c.Blob(t.Context(), rig.address, fleet.Digest{3}); !errors.Is(err, fleet.ErrNotFound) {
		t.Errorf("Blob that is not there: %v, want ErrNotFound", err)
	}
}

func TestObservationsEndWithTheServer(t *testing.T) {
	rig := newRig(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended, asked := make(chan error, 1), make(chan error, 1)
	go func() { ended <- rig.server.Serve(ctx, rig.tls(l)) }()
	c := rig.peer(t)
	if _, err := c.Observed(t.Context(), l.Addr().String(), "", Observer{}); err != nil {
		t.Fatal(err)
	}
	go func() {
		_, err := c.Observed(t.Context(), l.Addr().String(), "end", Observer{})
		asked <- err
	}()
	cancel()
	if err := <-ended; err != nil {
		t.Errorf("Serve: %v", err)
	}
	if err := <-asked; err == nil {
		t.Error("a long poll outlived its server")
	}
}

func TestBackup(t *testing.T) {
	rig := newRig(t)
	c := admin(t, rig)
	var got strings.Builder
	all := BackupOptions{Images: AllImages}
	if err := c.Backup(t.Context(), &got, all); err != nil || got.String() != "backup, blobs true" {
		t.Errorf("Backup: %q, %v", got.String(), err)
	}
	rig.backup = func(w io.Writer) error { return fmt.Errorf("%w: no disk", fleet.ErrUnavailable) }
	if err := c.Backup(t.Context(), io.Discard, BackupOptions{}); !errors.Is(err, fleet.ErrUnavailable) {
		t.Errorf("Backup that fails at once: %v, want its reason", err)
	}
	for _, n := range []int{1, 100, 5000, 1 << 20} {
		rig.backup = func(w io.Writer) error {
			if _, err := w.Write(make([]byte, n)); err != nil {
				return err
			}
			return errors.New("disk on fire")
		}
		if err := c.Backup(t.Context(), io.Discard, BackupOptions{}); !errors.Is(err, fleet.ErrNoAnswer) {
			t.Errorf("Backup that fails after %d bytes: %v, want fleet.ErrNoAnswer", n, err)
		}
	}
	rig.backup = nil
	full := errors.New("no space left")
	if err := c.Backup(t.Context(), failing{full}, BackupOptions{}); !errors.Is(err, full) ||
		errors.Is(err, fleet.ErrNoAnswer) {
		t.Errorf("Backup to a full disk: %v, want that it is full", err)
	}
}

type failing struct{ err error }

func (f failing) Write([]byte) (int, error) { return 0, f.err }
