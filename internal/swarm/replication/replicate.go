package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	replicateGrace   = 10 * time.Second // for the other controllers, once a majority holds everything
	replicateStalled = 3 * time.Second  // of that grace without progress ends it
	replicateTimeout = time.Hour        // after which controllers that lack blobs repair themselves
	replicateTries   = 3                // for each controller
	replicateRetry   = 2 * time.Second
	progressInterval = 200 * time.Millisecond
)

// replications are the copies that other controllers make in the background. They end with run.
type replications struct {
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex // held while ctx ends or running grows
	running sync.WaitGroup
}

func newReplications() *replications {
	r := &replications{}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// run waits for ctx to end, and then for all copies.
func (r *replications) run(ctx context.Context) error {
	<-ctx.Done()
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.running.Wait()
	return nil
}

// start runs f in the background, unless run has ended.
func (r *replications) start(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ctx.Err() == nil {
		r.running.Go(f)
	}
}

// A replication has other controllers fetch blobs that this one holds.
type replication struct {
	cluster fleet.Cluster
	self    string
	request PullRequest

	mu     sync.Mutex
	copies map[string]*replica // by the controller's id
}

// A replica is the progress of one controller.
type replica struct {
	have   int64 // bytes that it has fetched or reused
	reused int64 // bytes that it had already
	ended  bool
	err    error
}

// majority returns how many of n controllers must hold an image version before it is published.
func majority(n int) int { return n/2 + 1 }

// CheckMajority returns an error if too few controllers answer to publish anything. Call it before expensive work.
func (m *Manager) CheckMajority(what string) error {
	cluster, _ := m.Store.State().Cluster()
	need := majority(len(cluster.Controllers))
	alive, silent := 0, []string{}
	peers := alivePeers(m.Peers())
	for _, c := range cluster.Controllers {
		if c.ID == m.Self.ID || slices.ContainsFunc(peers, func(p Peer) bool { return p.ID == c.ID }) {
			alive++
		} else {
			silent = append(silent, c.ID)
		}
	}
	if alive >= need {
		return nil
	}
	return fmt.Errorf("%s: %w: %d of %d controllers answer, and %d must hold a version before it is published; start samara on %s, or remove those that are gone for good: samara controller remove ID",
		what, fleet.ErrUnavailable, alive, len(cluster.Controllers), need, strings.Join(silent, ", "))
}

// Publish replicates blobs that Add has pinned, calls commit with the controllers that then hold them, and calls
// release. After an error it removes the blobs, unless the error is fleet.ErrUncertain.
func (m *Manager) Publish(
	ctx context.Context, blobs []ImageBlob, release func(), progress func(Progress),
	commit func(holders []string) error,
) (err error) {
	all, before := plainBlobs(blobs), m.Store.State().Revision()
	defer func() {
		if errors.Is(err, fleet.ErrUncertain) { // the entry may still be committed
			m.pins.holdUntil(time.Now().Add(pinReplicated), before, all...)
		}
		release()
		if err != nil {
			m.discard(all...)
		}
	}()
	for _, b := range blobs {
		if b.IsRoot() {
			if err := m.origin.seed(b.Digest, b.Torrent); err != nil {
				return err
			}
		}
	}
	holders, stop, err := m.replicate(ctx, blobs, progress)
	if err != nil {
		return err
	}
	if err = commit(holders); err != nil {
		stop()
	}
	return err
}

// replicate has every live controller fetch blobs that this one holds, and returns the ids of the controllers that then hold them
// all, this one included. It returns soon after a majority holds them; the others continue in the background. A caller that does
// not publish the blobs must call stop.
func (m *Manager) replicate(
	ctx context.Context, blobs []ImageBlob, progress func(Progress),
) (holders []string, stop func(), err error) {
	cluster, _ := m.Store.State().Cluster()
	r := &replication{cluster: cluster, self: m.Self.ID, copies: map[string]*replica{}, request: PullRequest{From: m.Self.ID, Blobs: blobs}}
	var peers []Peer
	for _, p := range alivePeers(m.Peers()) {
		if _, member := cluster.Controller(p.ID); member {
			peers = append(peers, p)
			r.copies[p.ID] = &replica{}
		}
	}
	copying, stop := context.WithTimeout(m.replications.ctx, replicateTimeout)
	ended := make(chan struct{}, len(peers))
	var all sync.WaitGroup
	for _, p := range peers {
		all.Add(1)
		m.replications.start(func() {
			defer all.Done()
			r.pull(copying, p)
			ended <- struct{}{}
		})
	}
	m.replications.start(func() { all.Wait(); stop() })
	holders, err = r.wait(ctx, m.replications.ctx, ended, progress)
	if err != nil {
		stop()
	}
	return holders, stop, err
}

// maxPullBlobs bounds the blobs in one request to another controller, which takes fleet.MaxAgentRequest bytes.
const maxPullBlobs = 512

// pull asks one controller to fetch the blobs.
func (r *replication) pull(ctx context.Context, p Peer) {
	c := r.copies[p.ID]
	var err error
	var done int64 // bytes of the requests before
	for some := range slices.Chunk(r.request.Blobs, maxPullBlobs) {
		reusedBefore := c.reused // only this goroutine writes it
		err = pullWithRetry(ctx, p, PullRequest{From: r.request.From, Blobs: some}, func(now Progress) {
			r.mu.Lock()
			defer r.mu.Unlock()
			if now.Step != "" { // a heartbeat before the first progress has no total
				reused := sizeOf(some) - now.Total
				c.have, c.reused = done+now.Done+reused, reusedBefore+reused
			}
		})
		if err != nil {
			break
		}
		done += sizeOf(some)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	c.ended, c.err = true, err
}

// pullWithRetry sends one request, several times if necessary.
func pullWithRetry(ctx context.Context, p Peer, r PullRequest, progress func(Progress)) error {
	for try := 1; ; try++ {
		err := p.Client.Pull(ctx, p.address(), r, progress)
		final := err == nil || ctx.Err() != nil || fleet.IsRefusal(err) || try == replicateTries
		if final || retry.Sleep(ctx, replicateRetry) != nil {
			return err
		}
	}
}

// wait returns once a majority holds the blobs and the others have ended or had their grace, or once no majority can hold them.
func (r *replication) wait(ctx, background context.Context, ended <-chan struct{}, progress func(Progress)) ([]string, error) {
	tick := time.NewTicker(progressInterval)
	defer tick.Stop()
	need := majority(len(r.cluster.Controllers))
	var enough, moved time.Time // when a majority held the blobs, when the last byte arrived
	for left := int64(-1); ; {
		holders, fetching, now := r.progress()
		if len(r.copies) > 0 {
			progress(now)
		}
		at := time.Now()
		if now.Total-now.Done != left {
			left, moved = now.Total-now.Done, at
		}
		switch {
		case len(holders) < need && fetching == 0:
			return nil, r.tooFew(holders, need)
		case len(holders) < need:
		case fetching == 0:
			return holders, nil
		case enough.IsZero():
			enough = at
		case at.Sub(enough) >= replicateGrace, at.Sub(moved) >= replicateStalled:
			return holders, nil
		}
		select {
		case <-ended:
		case <-tick.C:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-background.Done():
			return nil, fmt.Errorf("%w: this controller is shutting down", fleet.ErrUnavailable)
		}
	}
}

// progress returns the controllers that hold the blobs and how many still fetch them.
func (r *replication) progress() (holders []string, fetching int, p Progress) {
	r.mu.Lock()
	defer r.mu.Unlock()
	size := sizeOf(r.request.Blobs)
	p = Progress{Step: stepReplicate, Total: size * int64(len(r.copies))}
	for _, c := range r.cluster.Controllers {
		copied := r.copies[c.ID]
		switch {
		case c.ID == r.self:
			holders = append(holders, c.ID)
		case copied == nil:
		case !copied.ended:
			fetching++
			p.Done, p.Total = p.Done+copied.have-copied.reused, p.Total-copied.reused
		case copied.err == nil:
			holders = append(holders, c.ID)
			p.Done, p.Total = p.Done+size-copied.reused, p.Total-copied.reused
		}
	}
	p.Note = fmt.Sprintf("%d of %d controllers hold it", len(holders), len(r.cluster.Controllers))
	return holders, fetching, p
}

// tooFew returns an error that names the controllers that do not hold the blobs, and why.
func (r *replication) tooFew(holders []string, need int) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var reasons []error
	for _, c := range r.cluster.Controllers {
		switch copied := r.copies[c.ID]; {
		case c.ID == r.self || copied != nil && copied.err == nil:
		case copied == nil:
			reasons = append(reasons, fmt.Errorf("controller %s does not answer", c.ID))
		default:
			reasons = append(reasons, fmt.Errorf("controller %s: %w", c.ID, copied.err))
		}
	}
	if len(reasons) == 0 {
		reasons = append(reasons, errors.New("this controller is no longer in the cluster"))
	}
	// The reasons are text: errors of other controllers must not be mistaken for this one's.
	return fmt.Errorf("%w: only %d of %d controllers hold it, and %d must before it is published: %v",
		fleet.ErrUnavailable, len(holders), len(r.cluster.Controllers), need, joinErrors(reasons))
}
