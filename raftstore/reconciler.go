package raftstore

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	statusTimeout    = time.Second      // for a controller to answer a poll
	changeTimeout    = 5 * time.Second  // for a change of Raft's configuration
	maxChangeBackoff = 30 * time.Second // between a change that failed and the next
)

// A reconciler is the leader's work for the other controllers: it makes Raft's configuration follow the controllers in the
// state, and helps followers whose replication is stuck.
type reconciler struct {
	*instance
	watchdogs   map[string]*watchdog // by controller
	transferred bool                 // leadership was transferred, or it was tried: once in a term is enough

	failures int       // changes in a row that failed
	retryAt  time.Time // no change before
}

// reconcile runs a reconciler whenever this controller leads, until ctx or the instance ends.
func (i *instance) reconcile(ctx context.Context) {
	for {
		term, err := i.leaderContext(ctx)
		if err != nil {
			return
		}
		r := reconciler{instance: i, watchdogs: map[string]*watchdog{}}
		r.run(term)
		if ctx.Err() != nil {
			return // the transfer of leadership still needs what is known of peers
		}
		i.polled.Store(nil)
	}
}

// run works until ctx ends.
func (r *reconciler) run(ctx context.Context) {
	tick := time.NewTicker(r.config.ReconcileInterval)
	defer tick.Stop()
	for ctx.Err() == nil {
		r.pollPeers(ctx)
		r.checkReplication(ctx)
		if !time.Now().Before(r.retryAt) {
			r.changeMembership(ctx)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
		}
	}
}

// others returns the other controllers in Raft's configuration.
func (r *reconciler) others() []raft.Server {
	isSelf := func(v raft.Server) bool { return v.ID == raft.ServerID(r.config.ID) }
	return slices.DeleteFunc(slices.Clone(r.servers()), isSelf)
}

// peers returns what this controller knows of the others: nothing unless it leads.
func (i *instance) peers() map[string]peerStatus {
	if p := i.polled.Load(); p != nil {
		return *p
	}
	return nil
}

// pollPeers asks all others for their status.
func (r *reconciler) pollPeers(ctx context.Context) {
	if r.config.Peer == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	commit := r.raft.CommitIndex()
	known, next := r.peers(), map[string]peerStatus{}
	var mu sync.Mutex
	var polls sync.WaitGroup
	for _, v := range r.others() {
		polls.Go(func() {
			answer, err := r.config.Peer.Status(ctx, string(v.Address))
			if err == nil && answer.ID != string(v.ID) {
				err = fmt.Errorf("controller %s answers at %s", answer.ID, v.Address)
			}
			p := known[string(v.ID)].next(answer, err, time.Now(), commit)
			mu.Lock()
			defer mu.Unlock()
			next[string(v.ID)] = p
		})
	}
	polls.Wait()
	r.polled.Store(&next)
}

// changeMembership makes one change of Raft's configuration, if one is due.
func (r *reconciler) changeMembership(ctx context.Context) {
	index := r.fsm.configurationIndex.Load() // first: Raft refuses the change if another came in between
	c, ok := plan(r.membership(time.Now()))
	if !ok {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	err := r.apply(ctx, c, index)
	r.recordResult(err)
	if err != nil {
		r.config.Logger.Warn("cannot change raft membership", "change", string(c.action), "controller", c.id, "reason", c.reason, "err", err)
		return
	}
	r.config.Logger.Info("changed raft membership", "change", string(c.action), "controller", c.id, "address", c.address, "reason", c.reason)
}

// recordResult delays the next change if one has failed.
func (r *reconciler) recordResult(err error) {
	if err == nil {
		r.failures = 0
		return
	}
	r.retryAt = time.Now().Add(retry.Backoff{Base: 2 * r.config.ReconcileInterval, Max: maxChangeBackoff}.Delay(r.failures))
	r.failures++
}

// membership returns what plan needs.
func (r *reconciler) membership(now time.Time) membership {
	state := r.State()
	m := membership{self: r.config.ID}
	cluster, _ := state.Cluster()
	for _, c := range cluster.Controllers {
		m.desired = append(m.desired, controller{c.ID, controlAddress(c)})
	}
	for _, v := range r.servers() {
		s := server{controller: controller{string(v.ID), string(v.Address)}, voter: v.Suffrage == raft.Voter}
		switch {
		case s.id == r.config.ID:
			s.alive, s.upToDate, s.stable = true, true, true
		case r.config.Peer == nil:
			s.alive = true // it was not polled
		default:
			p := r.peers()[s.id]
			s.alive = p.alive(now)
			s.dead = !s.alive && !p.firstPolled.IsZero() && p.silentFor(now) >= r.config.DeadAfter
			s.upToDate = !p.upToDateSince.IsZero() && p.status.Format >= state.Format()
			s.stable = s.upToDate && now.Sub(p.upToDateSince) >= r.config.StableAfter
		}
		m.servers = append(m.servers, s)
	}
	return m
}

func controlAddress(c fleet.Controller) string {
	return netip.AddrPortFrom(c.Address, c.Ports.Control).String()
}

// apply makes a change, if the last change of Raft's configuration is still the one at index.
func (r *reconciler) apply(ctx context.Context, c change, index uint64) error {
	if c.action == transferLeadership {
		return r.transfer(ctx, c.id)
	}
	id, address := raft.ServerID(c.id), raft.ServerAddress(c.address)
	return r.waitForFuture(ctx, func() raft.Future {
		switch {
		case c.action == addLearner, c.action == changeAddress && !c.voter:
			return r.raft.AddNonvoter(id, address, index, changeTimeout)
		case c.action == promoteLearner, c.action == changeAddress:
			return r.raft.AddVoter(id, address, index, changeTimeout)
		case c.action == demoteVoter:
			return r.raft.DemoteVoter(id, index, changeTimeout)
		default:
			return r.raft.RemoveServer(id, index, changeTimeout)
		}
	})
}

// checkReplication helps followers whose replication is stuck.
func (r *reconciler) checkReplication(ctx context.Context) {
	first, err := r.files.log.FirstIndex()
	if err != nil {
		return // the disk has ended the instance
	}
	watchdogs := map[string]*watchdog{}
	for _, v := range r.others() {
		id := string(v.ID)
		watchdogs[id] = cmp.Or(r.watchdogs[id], new(watchdog))
		remedy := watchdogs[id].check(r.peers()[id], first, time.Now(), r.config.StuckAfter)
		if remedy == none {
			continue
		}
		log := r.config.Logger.With("controller", id, "lag", r.peers()[id].lag())
		if successor, ok := r.successor(id); remedy == changeLeader && ok && !r.transferred {
			r.transferred = true
			log.Warn("raft replication still stalled after reconnecting, transferring leadership", "leader", successor)
			ctx, cancel := context.WithTimeout(ctx, changeTimeout)
			if err := r.transfer(ctx, successor); err != nil {
				log.Warn("cannot transfer leadership", "err", err)
			}
			cancel()
			continue
		}
		log.Warn("raft replication stalled, reconnecting")
		r.stream.disconnect(v.Address)
	}
	r.watchdogs = watchdogs
}

// successor returns a voter that could lead, other than this controller and the stuck one.
func (r *reconciler) successor(stuck string) (string, bool) {
	for _, s := range r.membership(time.Now()).servers {
		if s.voter && s.upToDate && s.id != stuck && s.id != r.config.ID {
			return s.id, true
		}
	}
	return "", false
}

// A recoveryAction is what the leader does for a follower that answers and gets none of the entries that it lacks.
type recoveryAction int

const (
	none         recoveryAction = iota
	reconnect                   // close the connections to it: Raft makes new ones, and asks where to continue
	changeLeader                // transfer leadership: the new leader starts afresh
)

// snapshotFactor is how much longer a follower may make no progress while it is sent a snapshot, which counts only at its end.
const snapshotFactor = 12

// A watchdog detects that replication to one follower is stuck. Raft's heartbeats have a connection of their own and go on:
// the follower calls no election, and nobody notices (hashicorp/raft issue 612). The zero value is ready.
type watchdog struct {
	last     uint64    // index of the follower's last entry
	since    time.Time // when last was first seen, or the last remedy applied
	attempts int       // remedies since last has changed
}

// check returns the remedy that is due for a follower. first is the index of the first entry in the leader's log. The follower
// may make no progress for timeout, and for twice as long after a remedy.
func (w *watchdog) check(p peerStatus, first uint64, now time.Time, timeout time.Duration) recoveryAction {
	if p.unanswered || p.lag() == 0 || p.status.Last != w.last || w.since.IsZero() {
		*w = watchdog{last: p.status.Last, since: now}
		return none
	}
	if p.status.Last+1 < first {
		timeout *= snapshotFactor
	}
	if w.attempts > 0 {
		timeout *= 2
	}
	if now.Sub(w.since) < timeout {
		return none
	}
	w.since = now
	w.attempts++
	if w.attempts == 2 {
		return changeLeader
	}
	return reconnect
}
