package controller

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/change/rules"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/release"
	"github.com/samara-hpc/samara/internal/monitor/problem"
	"github.com/samara-hpc/samara/raftstore"
)

// maxJoinSkew is the largest clock difference of a machine that joins: with a larger one certificates would be rejected.
const maxJoinSkew = 5 * time.Minute

// membership lists, adds and removes controllers.
type membership struct {
	*core
	peers     *peers
	heartbeat func() api.Heartbeat // how this controller is
	authority func(fleet.Cluster) (*identity.Authority, error)
	now       func() time.Time
}

// List returns every controller, by id, as this one sees it. It does not wait for others.
func (m *membership) List() []api.ControllerView {
	views, _ := m.inspect()
	return views
}

// gossipLag is longer than gossip needs to find a dead controller.
const gossipLag = 30 * time.Second

// inspect returns the same as List, and the facts about each controller from which its problems follow.
func (m *membership) inspect() (views []api.ControllerView, facts []problem.Controller) {
	cluster, _ := m.store.State().Cluster()
	members := map[string]raftstore.Member{}
	for _, member := range m.store.Members() {
		members[member.ID] = member
	}
	seen := map[string]peerStatus{}
	own := m.heartbeat()
	newest, suspended := own.Revision, m.store.Status().Role == raftstore.RoleSuspended
	for _, s := range m.peers.all() {
		seen[s.ID] = s
		if s.Alive {
			newest = max(newest, s.Heartbeat.Revision)
		}
	}
	views = make([]api.ControllerView, 0, len(cluster.Controllers))
	for _, c := range cluster.Controllers {
		s := seen[c.ID]
		if c.ID == m.self.ID {
			s = peerStatus{Controller: c, Alive: true, LastSeen: m.now(), Heartbeat: own}
		}
		member, inRaft := members[c.ID]
		if suspended {
			member.Leader = s.Gossip.Leads // a suspended replica does not know the leader
		}
		v := m.view(s, c, member, inRaft, newest, own.Blobs+own.BlobsMissing+own.BlobsCorrupt)
		f := factsOf(s, v, cluster.ID)
		// Gossip takes longer than heartbeats to find that a controller has died. Until then it proves no firewall.
		f.GossipAlive = f.GossipAlive && m.now().Sub(s.LastSeen) > gossipLag
		v.Suspended, v.Problem = f.Suspended != "", f.Fault(m.self.ID)
		views, facts = append(views, v), append(facts, f)
	}
	return views, facts
}

// view returns the view of one controller. newest is the highest revision that any of them has applied, and blobs the number of those in
// the state.
func (m *membership) view(s peerStatus, c fleet.Controller, member raftstore.Member, inRaft bool, newest fleet.Revision, blobs int) api.ControllerView {
	v := api.ControllerView{
		ID: c.ID, Address: netip.AddrPortFrom(c.Address, c.Ports.Control), Alive: s.Alive, Seen: s.LastSeen,
		Revision: s.Heartbeat.Revision, Version: s.Heartbeat.Version, Format: s.Heartbeat.Format,
		Blobs: s.Heartbeat.Blobs, BlobsMissing: s.Heartbeat.BlobsMissing + s.Heartbeat.BlobsCorrupt, Disk: s.Heartbeat.Disk, Self: c.ID == m.self.ID,
		Addresses: s.Heartbeat.Addresses, CA: s.Heartbeat.CA, Dashboard: s.Heartbeat.Dashboard,
	}
	if number := release.Name(v.Version); number != v.Version {
		v.Release = number
	}
	switch {
	case !inRaft:
		v.Role = api.RoleJoining
	case member.Leader:
		v.Role = api.RoleLeader
	case member.Voter:
		v.Role = api.RoleVoter
	default:
		v.Role = api.RoleLearner
	}
	if newest > v.Revision && !s.LastSeen.IsZero() {
		v.Lag = uint64(newest - v.Revision)
		v.BlobsMissing = max(v.BlobsMissing, blobs-v.Blobs) // it may not know of the newest image yet
	}
	return v
}

// factsOf returns the facts about a controller of the cluster with that id.
func factsOf(s peerStatus, v api.ControllerView, cluster string) problem.Controller {
	c := problem.Controller{
		ID:           v.ID,
		Address:      v.Address,
		Voter:        v.IsVoter(),
		Joining:      v.Role == api.RoleJoining,
		Alive:        s.Alive,
		Seen:         s.LastSeen,
		GossipAlive:  s.Gossip.Alive,
		ClockSkew:    s.ClockSkew,
		BlobsMissing: v.BlobsMissing,
		BlobsCorrupt: s.Heartbeat.BlobsCorrupt,
		DiskFree:     v.Disk.Free,
		DiskSize:     v.Disk.Size,
		KeyFailure:   s.Heartbeat.KeyFailure,
		SlurmFailure: s.Heartbeat.SlurmFailure,

		SlurmTokenEnd: s.Heartbeat.SlurmTokenEnd,
	}
	var stats raftstore.Status
	switch {
	case len(s.Heartbeat.Raft) > 0 && json.Unmarshal(s.Heartbeat.Raft, &stats) != nil:
		c.Stranger = "its answer cannot be understood"
	case s.Heartbeat.Cluster != "" && s.Heartbeat.Cluster != cluster:
		c.Stranger = "holds another cluster's data"
	}
	c.Suspended = stats.Failure
	return c
}

// addToken returns a token with which one machine can join.
func (m *membership) addToken(ctx context.Context, r *api.Request, body api.TokenRequest) (api.JoinToken, error) {
	token, now := identity.NewJoinToken(m.pin()), m.now().UTC()
	expires := now.Add(time.Duration(body.Life) * time.Second).Truncate(time.Second)
	_, err := m.store.Propose(ctx, fleet.Entry{
		Command: &fleet.AddJoinToken{Token: fleet.JoinToken{ID: token.ID, Hash: token.SecretHash(), Expires: expires}},
		ID:      r.ID, At: now, Author: r.Author, Message: r.Message(),
	})
	if err != nil {
		return api.JoinToken{}, err
	}
	return api.JoinToken{Token: token.Encode(), Expires: expires}, nil
}

// join admits a machine as a controller. The machine may repeat its request with the same key.
func (m *membership) join(ctx context.Context, from *api.Request, r api.JoinRequest) (api.JoinAnswer, error) {
	token, err := identity.ParseJoinToken(r.Token)
	if err != nil {
		return api.JoinAnswer{}, fmt.Errorf("%w: %w", fleet.ErrJoin, err)
	}
	state, now := m.store.State(), m.now()
	cluster, ok := state.Cluster()
	switch {
	case !ok:
		return api.JoinAnswer{}, fmt.Errorf("join: cluster: %w", fleet.ErrNotFound)
	case r.Time.Sub(now).Abs() > maxJoinSkew:
		return api.JoinAnswer{}, fmt.Errorf("%w: the clock of %s says %s, that of controller %s %s; set it (chronyc makestep, timedatectl) and join again with the same token",
			fleet.ErrClockSkew, r.ID, r.Time.UTC().Format(time.RFC3339), m.self.ID, now.UTC().Format(time.RFC3339))
	case r.Format < state.Format():
		return api.JoinAnswer{}, fmt.Errorf("%w: samara %s on %s is older than what this cluster's log needs; "+
			"install samara %s there", fleet.ErrFormat, release.Name(r.Version), r.ID, m.Version)
	}
	if err := fleet.CheckDraft(state.Format(), r.Drafts); err != nil {
		return api.JoinAnswer{}, fmt.Errorf("%w: samara %s on %s %w; install samara %s there",
			fleet.ErrFormat, r.Version, r.ID, err, m.Version)
	}
	if t, _ := state.JoinToken(token.ID); t.Expires.Sub(now) > api.MaxTokenLife+maxJoinSkew {
		return api.JoinAnswer{}, fmt.Errorf("%w: the token is from the future, so the clock of a controller is or was "+
			"wrong; samara controller token makes another", fleet.ErrJoin)
	}
	if err := m.checkLeaving(cluster, r.ID); err != nil {
		return api.JoinAnswer{}, err
	}
	key, err := identity.RequestKeyDigest(r.CSR)
	if err != nil {
		return api.JoinAnswer{}, fmt.Errorf("%w request: %w", fleet.ErrInvalid, err)
	}
	public, err := identity.RequestKey(r.CSR)
	if err != nil {
		return api.JoinAnswer{}, fmt.Errorf("%w request: %w", fleet.ErrInvalid, err)
	}
	authority, err := m.authority(cluster)
	if err != nil {
		return api.JoinAnswer{}, err
	}
	sealKey, err := m.dir.sealKey(cluster)
	if err != nil {
		return api.JoinAnswer{}, err
	}
	fresh := fleet.Controller{ID: r.ID, Address: r.Address, Ports: r.Ports, Key: key}
	err = m.proposeJoin(ctx, r.ID, fleet.Entry{
		Command: &fleet.JoinController{Token: token.ID, Proof: token.SecretHash(), Controller: fresh},
		ID:      identity.NewRequestID(), At: now.UTC(), Author: "token/" + token.ID,
		Message: fmt.Sprintf("controller %s joins from %s", r.ID, from.Remote().Addr()),
	})
	if err != nil {
		return api.JoinAnswer{}, err
	}
	cert, err := authority.Issue(identity.Subject{Role: identity.RoleController, Name: r.ID}, public, []netip.Addr{r.Address}, now, identity.ControllerLife)
	if err != nil {
		return api.JoinAnswer{}, err
	}
	m.Logger.Info("controller joined", "controller", r.ID, "address", r.Address, "version", r.Version)
	state = m.store.State()
	cluster, _ = state.Cluster()
	return api.JoinAnswer{Cluster: cluster.Name, ClusterID: cluster.ID, CA: cluster.CAs(), Certificate: cert, SealKey: sealKey,
		Controllers: cluster.Controllers, Time: now.UTC(), Revision: state.Revision()}, nil
}

// proposeJoin commits a join. It does not write a join to the log that would be rejected or change nothing: anybody can send them.
func (m *membership) proposeJoin(ctx context.Context, id string, e fleet.Entry) error {
	if state, err := m.store.Read(ctx, fleet.Default); err == nil {
		after, err := state.Apply(e, state.Revision()+1)
		if err != nil {
			return err
		}
		was, _ := state.Cluster()
		if is, _ := after.Cluster(); slices.Equal(is.Controllers, was.Controllers) {
			return nil
		}
		if err := rules.CheckControllerName(state, id); err != nil {
			return err
		}
	}
	_, err := m.store.Propose(ctx, e)
	return err
}

// checkLeaving rejects a name that is still in the Raft configuration. A new machine under the name of a voter would not know how that one
// voted, and could help to elect a second leader in the same term.
func (m *membership) checkLeaving(cluster fleet.Cluster, id string) error {
	if _, listed := cluster.Controller(id); listed {
		return nil // the log decides: the name is taken, or the same machine repeats its request
	}
	if slices.ContainsFunc(m.store.Members(), func(member raftstore.Member) bool { return member.ID == id }) {
		return fmt.Errorf("controller %s: %w: it is being removed just now; join again in some seconds, with the same token", id, fleet.ErrUnavailable)
	}
	return nil
}

// transfer makes a controller the leader, whichever leads now; an empty id stands for the voter that is most up to date.
func (m *membership) transfer(ctx context.Context, _ *api.Request, r api.TransferRequest) (api.None, error) {
	if m.store.Status().Leader == m.self.ID {
		return api.None{}, m.store.Transfer(ctx, r.To)
	}
	for _, member := range m.store.Members() {
		if member.Leader {
			return api.None{}, m.peer.Transfer(ctx, member.Address, r.To)
		}
	}
	return api.None{}, fmt.Errorf("%w: no controller leads", fleet.ErrUnavailable)
}

// verifyRaftPeer rejects Raft connections that do not come from a controller of this cluster. A replica without a state accepts every
// controller's certificate.
func verifyRaftPeer(s tls.ConnectionState, replica *raftstore.Store) error {
	who, err := identity.PeerSubject(&s)
	if err != nil {
		return err
	}
	if who.Role != identity.RoleController {
		return fmt.Errorf("%w: %s is not a controller", fleet.ErrNotTrusted, who)
	}
	if replica == nil {
		return nil
	}
	cluster, ok := replica.State().Cluster()
	if !ok {
		return nil
	}
	member, listed := cluster.Controller(who.Name)
	if !listed {
		return fmt.Errorf("%w: controller %s is not one of this cluster's, or not any more", fleet.ErrNotTrusted, who.Name)
	}
	return checkControllerKey(s.PeerCertificates[0], member)
}

// checkControllerKey rejects a certificate with the name of a controller but another key. A controller that was removed, or lost in a
// recovery, still has its certificate and its old log, and its name may belong to another one now.
func checkControllerKey(c *x509.Certificate, member fleet.Controller) error {
	if !member.Key.IsZero() && member.Key != keyOf(c) {
		return fmt.Errorf("%w: another controller is called %s now", fleet.ErrNotTrusted, member.ID)
	}
	return nil
}

// keyOf returns the digest of a certificate's public key, as in fleet.Controller.
func keyOf(c *x509.Certificate) fleet.Digest { return sha256.Sum256(c.RawSubjectPublicKeyInfo) }

// verifyPeer returns a check for the certificates of controllers that this one calls: they must have the name that the state has for the
// address (unless that is ""), and the key that it has for the name. Removed controllers are accepted until the log says that they were removed.
func verifyPeer(replica *atomic.Pointer[raftstore.Store]) func(address string, c *x509.Certificate) error {
	return func(address string, c *x509.Certificate) error {
		who, err := identity.CertSubject(c)
		store := replica.Load()
		if err != nil || store == nil {
			return err
		}
		cluster, _ := store.State().Cluster()
		for _, other := range cluster.Controllers {
			if controlAddress(other.Address, other.Ports) == address && other.ID != who.Name {
				return fmt.Errorf("%w: the controller there is %s, not %s", fleet.ErrNotTrusted, who.Name, other.ID)
			}
		}
		member, _ := cluster.Controller(who.Name)
		return checkControllerKey(c, member)
	}
}

// raftTLS returns the TLS settings for Raft connections to other controllers.
func (k *core) raftTLS() *tls.Config {
	config := identity.ClientConfig(k.pins, k.dir.certificate, nil, time.Now)
	trusted := config.VerifyConnection
	config.VerifyConnection = func(s tls.ConnectionState) error {
		if err := trusted(s); err != nil {
			return err
		}
		return k.verify("", s.PeerCertificates[0])
	}
	return config
}

// Timeouts of a controller that has no leader.
const (
	pollInterval       = time.Second      // between two checks
	waitingLogInterval = 10 * time.Second // while it waits for the state
	removedTimeout     = 5 * time.Second  // then a controller that the state does not list was removed
	lostLogTimeout     = 5 * time.Second  // then no other controller replaces a log that was lost
	rejectedTimeout    = 10 * time.Second // then a controller was removed if all others that answer say so
)

// cluster waits until the state lists this controller: one that has just joined first receives the older entries. The error says that
// the controller was removed, that it has lost its log, or that its data belongs to another cluster.
func (k *core) cluster(ctx context.Context) (fleet.Cluster, error) {
	said, led, alone := time.Now(), time.Now(), time.Now()
	for seen := fleet.Revision(0); ; {
		state := k.store.State()
		cluster, ok := state.Cluster()
		// One that joins has a leader and no vote. One that was removed by force may still have both.
		status := k.store.Status()
		joining := state.Revision() < k.self.Joined || !status.Removed && !status.Voter
		if ok || status.Leader != "" {
			alone = time.Now()
		}
		switch now := time.Now(); {
		case now.Sub(alone) >= lostLogTimeout && status.Last == 0 && k.dir.hadLog(k.self):
			return cluster, k.errLostLog()
		case ok && cluster.ID != k.self.ClusterID:
			return cluster, fmt.Errorf("%s holds the data of another cluster, %s, than controller.json says (%s); move raft/ away and join this controller again", k.Dir, cluster.Name, k.self.Cluster)
		case ok && k.checkMember(state) == nil:
			return cluster, nil
		case !ok || joining:
			led = now
		case now.Sub(led) >= removedTimeout:
			return cluster, k.checkMember(state)
		}
		if time.Since(said) >= waitingLogInterval {
			said = time.Now()
			k.Logger.Info("waiting for the leader to send the cluster's state: are the other controllers up, and do they list this one? samara controller list", "controller", k.self.ID)
		}
		limit, cancel := context.WithTimeout(ctx, pollInterval)
		state, err := k.store.Wait(limit, seen)
		cancel()
		switch {
		case err == nil:
			seen = state.Revision()
		case ctx.Err() != nil:
			return fleet.Cluster{}, ctx.Err()
		case !errors.Is(err, context.DeadlineExceeded):
			return fleet.Cluster{}, err
		}
	}
}

// hadLog reports whether a controller must have had the cluster's state: it has created the cluster, or has served.
func (d dir) hadLog(me self) bool {
	_, err := os.Stat(d.path("events"))
	return me.Joined == 0 || err == nil
}

func (k *core) errLostLog() error {
	return fmt.Errorf("%s was lost or is empty, and no other controller sends the cluster's state; "+
		"if others hold the state, start them and then this one; otherwise move %s away and restore a backup: "+
		"samara restore FILE", k.dir.path("raft", "raft.db"), k.dir)
}

// checkMember returns an error if the state does not list this controller: it was removed, or has not joined yet. A controller with the
// same name but another key does not count.
func (k *core) checkMember(state fleet.State) error {
	cluster, _ := state.Cluster()
	member, ok := cluster.Controller(k.self.ID)
	if ok && (member.Key.IsZero() || member.Key == k.key) {
		return nil
	}
	return fmt.Errorf("controller %s was removed from cluster %s; to bring it back, move %s away and join it again with another token: samara controller token", k.self.ID, k.self.Cluster, k.Dir)
}

// waitForRemoval returns an error once the state says that this controller was removed. It returns nil when ctx ends.
func (k *core) waitForRemoval(ctx context.Context) error {
	return eachState(ctx, k.store.Wait, k.checkMember)
}

// waitForRejection returns an error once the other controllers say that this one was removed: it may never receive the entry that
// removed it. It returns nil when ctx ends.
func (k *core) waitForRejection(ctx context.Context, others *peers) error {
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for owned := time.Now(); ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		}
		why := others.removed()
		switch {
		case why == nil || k.store.Status().Leader != "":
			owned = time.Now()
		case time.Since(owned) >= rejectedTimeout:
			return fmt.Errorf("controller %s was removed from cluster %s (%w); to bring it back, move %s away and join it again with another token: samara controller token", k.self.ID, k.self.Cluster, why, k.Dir)
		}
	}
}
