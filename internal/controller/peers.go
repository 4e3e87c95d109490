package controller

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/controller/machines"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/internal/node/observe"
	"github.com/samara-hpc/samara/internal/swarm/replication"
	"github.com/samara-hpc/samara/mesh"
	"github.com/samara-hpc/samara/raftstore"
	"github.com/samara-hpc/samara/seeder/origin"
)

const (
	heartbeatInterval = 500 * time.Millisecond
	heartbeatTimeout  = time.Second
	aliveTimeout      = 2500 * time.Millisecond // since the last answer to a heartbeat

	// After lostAfter without an answer, the others are asked to pass a peer's observations on. That costs all their
	// pages, so a short stall must not cause it.
	lostAfter = 10 * time.Second
)

// A peerStatus is another controller of the cluster with its status.
type peerStatus struct {
	fleet.Controller
	Alive     bool
	LastSeen  time.Time     // when it last answered a heartbeat; zero if never
	Heartbeat api.Heartbeat // that answer
	ClockSkew time.Duration // how far its clock is ahead of ours
	Gossip    mesh.Member   // as gossip sees it; zero if it does not
}

// address returns the address of the peer's control port. It reads only fields that never change.
func (p *peerStatus) address() string { return controlAddress(p.Address, p.Ports) }

// peers are the other controllers of the cluster. Each is sent a heartbeat twice a second; those that answer are alive. The methods
// are safe for concurrent use.
type peers struct {
	self   self
	state  func() fleet.State
	client *api.PeerClient
	merge  func(o api.Observations, from string) (pause time.Duration) // see observationMerger
	clock  func() observe.Stamp                                        // reads the logical clock of the journal
	gossip func() []mesh.Member
	epoch  *machines.Epoch
	logger *slog.Logger

	mergePage func(page api.Remembered, from string, took time.Duration) // gets what another controller remembers

	mu     sync.Mutex
	byID   map[string]*peer
	losses int // see setHeard
}

// A peer is another controller. Its controller and client never change; peers.mu guards the rest.
type peer struct {
	peerStatus // without Alive and Gossip
	cancel     context.CancelFunc
	err        error         // of the last heartbeat
	heard      bool          // the last request for its observations has succeeded
	failed     time.Time     // when one has last failed
	missed     chan struct{} // has a value when its pages are to be fetched again

	previousRevision fleet.Revision // in the answer before the last one; in the first answer until there is a second
}

// run watches the controllers that the state names until ctx ends. It copies their events to log, unless that is nil.
func (p *peers) run(ctx context.Context, wait waitFunc, log *events.Log) error {
	var watching sync.WaitGroup
	defer watching.Wait()
	defer p.set(nil, nil)
	return eachState(ctx, wait, func(state fleet.State) error {
		cluster, _ := state.Cluster()
		p.set(cluster.Controllers, func(c *peer) {
			watch, cancel := context.WithCancel(ctx)
			c.cancel = cancel
			watching.Go(func() { p.sendHeartbeats(watch, c) })
			watching.Go(func() { p.fetchObservations(watch, c) })
			if log != nil {
				watching.Go(func() { p.fetchEvents(watch, c, log) })
			}
			watching.Go(func() { p.fetchRemembered(watch, c, wait) })
		})
		return nil
	})
}

// set replaces the controllers. It calls start with new ones, and cancels removed ones.
func (p *peers) set(list []fleet.Controller, start func(*peer)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, c := range p.byID {
		if !slices.Contains(list, c.Controller) {
			c.cancel()
			delete(p.byID, id)
		}
	}
	for _, c := range list {
		if _, have := p.byID[c.ID]; have || c.ID == p.self.ID {
			continue
		}
		fresh := &peer{peerStatus: peerStatus{Controller: c}, missed: make(chan struct{}, 1)}
		p.byID[c.ID] = fresh
		start(fresh)
	}
}

// sendHeartbeats asks a peer for its status until ctx ends.
func (p *peers) sendHeartbeats(ctx context.Context, c *peer) {
	tick := time.NewTicker(heartbeatInterval)
	defer tick.Stop()
	for {
		limit, cancel := context.WithTimeout(ctx, heartbeatTimeout)
		sent := time.Now()
		answer, err := p.client.Heartbeat(limit, c.address())
		cancel()
		if ctx.Err() != nil {
			return
		}
		if answer.Epoch != "" {
			p.epoch.Merge(answer.Epoch, answer.EpochAge)
		}
		p.record(c, sent, answer, err)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// record stores the answer to a heartbeat, or why there was none.
func (p *peers) record(c *peer, sent time.Time, answer api.Heartbeat, err error) {
	now := time.Now()
	p.mu.Lock()
	before, first := c.err, c.LastSeen.IsZero()
	if c.err = err; err == nil {
		c.previousRevision = min(cmp.Or(c.Heartbeat.Revision, answer.Revision), answer.Revision)
		c.Heartbeat, c.LastSeen = answer, now
		c.ClockSkew = answer.Time.Sub(sent.Add(now.Sub(sent) / 2)).Round(time.Millisecond)
	}
	lost := now.Sub(c.LastSeen) > lostAfter
	p.mu.Unlock()
	if lost { // a request for its observations would notice that only at its timeout
		p.setHeard(c, false)
	}
	switch {
	case err != nil && before == nil:
		p.logger.Warn("controller does not answer", "controller", c.ID, "err", err)
	case err == nil && (first || before != nil):
		p.logger.Info("controller answers", "controller", c.ID, "version", answer.Version)
	}
}

// alive reports whether c has answered lately. The caller holds peers.mu.
func (c *peer) alive(now time.Time) bool {
	return !c.LastSeen.IsZero() && now.Sub(c.LastSeen) < aliveTimeout
}

// removed returns an error if the other controllers say that this one was removed from the cluster, and none still accepts it.
func (p *peers) removed() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var err error
	now := time.Now()
	for _, c := range p.byID {
		switch {
		case errors.Is(c.err, fleet.ErrForbidden):
			err = fmt.Errorf("says controller %s: %w", c.ID, c.err)
		case c.err == nil && c.alive(now):
			return nil
		}
	}
	return err
}

// all returns the status of each peer, in the state's order.
func (p *peers) all() []peerStatus {
	members := p.gossip()
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	cluster, _ := p.state().Cluster()
	var all []peerStatus
	for _, member := range cluster.Controllers {
		if c, ok := p.byID[member.ID]; ok {
			status := c.peerStatus
			status.Alive = c.alive(now)
			if i := slices.IndexFunc(members, func(m mesh.Member) bool { return m.ID == c.ID }); i >= 0 {
				status.Gossip = members[i]
			}
			all = append(all, status)
		}
	}
	return all
}

// longRequestsFormat is the format of the first release whose swarm server accepts origin.MaxBlock.
const longRequestsFormat = 4

// maxRequest returns the longest request that all controllers serve, or 0 while one may run the first release.
func (p *peers) maxRequest() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	longest := int64(origin.MaxLongBlock)
	for _, c := range p.byID {
		if c.Heartbeat.Format < longRequestsFormat {
			return 0
		}
		longest = min(longest, max(c.Heartbeat.MaxRequest, origin.MaxBlock))
	}
	return longest
}

// replicas returns all peers for the replication of blobs.
func (p *peers) replicas() []replication.Peer {
	var all []replication.Peer
	for _, c := range p.all() {
		all = append(all, replication.Peer{
			Controller: c.Controller, Client: p.client, Alive: c.Alive, Seeds: c.Heartbeat.Seeds,
		})
	}
	return all
}

// alive returns the peers that answer.
func (p *peers) alive() []peerStatus {
	return slices.DeleteFunc(p.all(), func(c peerStatus) bool { return !c.Alive })
}

// live returns the controllers that are alive, this one first.
func (p *peers) live() []fleet.Controller {
	live := []fleet.Controller{p.self.controller()}
	for _, c := range p.alive() {
		live = append(live, c.Controller)
	}
	return live
}

// lost returns all addresses of the peers that do not answer.
func (p *peers) lost() (addresses []netip.Addr) {
	for _, c := range p.all() {
		if !c.Alive {
			addresses = slices.AppendSeq(append(addresses, c.Address), maps.Values(c.Heartbeat.Addresses))
		}
	}
	return addresses
}

// ahead returns the peers that are alive and had a newer state than a revision one heartbeat ago. Every follower lags for a moment after a change.
func (p *peers) ahead(of fleet.Revision) (ahead []fleet.Controller) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.byID {
		if c.previousRevision > of && c.alive(time.Now()) {
			ahead = append(ahead, c.Controller)
		}
	}
	return ahead
}

// addresses returns the addresses of a peer, as it last reported them.
func (p *peers) addresses(id string) fleet.Addresses {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c, ok := p.byID[id]; ok {
		return c.Heartbeat.Addresses
	}
	return nil
}

// A raftPeer implements raftstore.Peer.
type raftPeer struct{ *api.PeerClient }

// Status implements raftstore.Peer.
func (p *raftPeer) Status(ctx context.Context, address string) (raftstore.Status, error) {
	answer, err := p.Heartbeat(ctx, address)
	if err != nil {
		return raftstore.Status{}, err
	}
	var status raftstore.Status
	if err := json.Unmarshal(answer.Raft, &status); err != nil {
		return raftstore.Status{}, fmt.Errorf("controller %s: %w", answer.ID, err)
	}
	return status, nil
}

// largeEntriesFormat is the format of the first release that, as the leader, takes more than fleet.MaxEntry.
const largeEntriesFormat = 5

// Propose implements raftstore.Peer. It does not send an entry that is too large for the leader's release, since the
// answer of that one leaves the outcome open.
func (p *raftPeer) Propose(ctx context.Context, address string, entry []byte) (fleet.Revision, error) {
	if len(entry) > fleet.MaxEntry {
		if leader, err := p.Heartbeat(ctx, address); err == nil && leader.Format < largeEntriesFormat {
			return 0, fmt.Errorf("%w change: %d KiB compressed, and the leader %s runs an earlier release that takes "+
				"%d; upgrade it, or change fewer objects at a time",
				fleet.ErrInvalid, len(entry)>>10, leader.ID, fleet.MaxEntry>>10)
		}
	}
	return p.PeerClient.Propose(ctx, address, entry)
}

// A peerServer answers the other controllers.
type peerServer struct {
	store     *raftstore.Store
	blobs     *replication.Manager
	journal   *observe.Journal
	enrolled  *observe.Enrollments
	epoch     string // of this process: cursors of another one are void
	heartbeat func() api.Heartbeat
}

// Routes implements api.Handler.
func (s *peerServer) Routes() []api.Route {
	return []api.Route{
		api.PeerHeartbeat.Bind(func(context.Context, *api.Request, api.None) (api.Heartbeat, error) {
			return s.heartbeat(), nil
		}),
		api.PeerPropose.Bind(func(ctx context.Context, _ *api.Request, entry api.Bytes) (api.Committed, error) {
			rev, err := s.store.ProposeEncoded(ctx, entry)
			return api.Committed{Revision: rev}, err
		}),
		api.PeerReadIndex.Bind(func(ctx context.Context, _ *api.Request, r api.ReadRequest) (api.Committed, error) {
			rev, err := s.store.ReadIndex(ctx, r.Consistency)
			return api.Committed{Revision: rev}, err
		}),
		api.PeerTransfer.Bind(func(ctx context.Context, _ *api.Request, r api.TransferRequest) (api.None, error) {
			return api.None{}, s.store.Transfer(ctx, r.To)
		}),
		api.PeerObserved.Bind(s.observed),
		api.PeerRemembered.Bind(s.remembered),
		api.PeerPull.Bind(func(ctx context.Context, r replication.PullRequest, note func(api.Progress)) (api.None, error) {
			return api.None{}, s.blobs.Pull(ctx, r, note)
		}),
		api.PeerBlob.Bind(s.sendBlob),
	}
}

// sendBlob sends a blob to another controller.
func (s *peerServer) sendBlob(ctx context.Context, r *api.Request, w *api.StreamWriter) error {
	digest, err := fleet.ParseDigest(r.PathValue("digest"))
	if err != nil {
		return err
	}
	b, size, err := s.blobs.OpenBlob(digest)
	if err != nil {
		return err
	}
	defer b.Close()
	w.SetSize(size)
	_, err = io.Copy(w, &contextReader{ctx, b})
	return err
}
