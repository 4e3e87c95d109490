package raftstore

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/samara-hpc/samara/fleet"
)

// RoleSuspended is the role in the Status of a store that takes no part in Raft.
const RoleSuspended = "suspended"

// A Status is a controller's part in Raft. Indexes are those of Raft's log.
type Status struct {
	ID       string `json:"id"`
	Role     string `json:"role"`             // leader, follower, candidate, shutdown or suspended
	Leader   string `json:"leader,omitempty"` // ID; "" if none is known
	Voter    bool   `json:"voter"`
	Format   int    `json:"format"` // the newest format of entries and snapshots that it reads
	Term     uint64 `json:"term"`
	Last     uint64 `json:"last"`              // of the last entry in its log
	Commit   uint64 `json:"commit"`            // up to which it knows entries to be committed
	Applied  uint64 `json:"applied"`           // up to which entries were applied to its state
	Snapshot uint64 `json:"snapshot"`          // of the last entry in its newest snapshot
	Removed  bool   `json:"removed,omitempty"` // its state does not list it, and no leader is known
	Failure  string `json:"failure,omitempty"` // why it takes no part in Raft
	Drafts   string `json:"drafts,omitempty"`  // fleet.Drafts of its program
}

// status returns a Status whose fields were not read at one instant.
func (i *instance) status() Status {
	_, leader := i.raft.LeaderWithID()
	st := Status{
		ID: i.config.ID, Role: strings.ToLower(i.raft.State().String()), Leader: string(leader), Format: i.config.Format,
		Term: i.raft.CurrentTerm(), Last: i.raft.LastIndex(), Commit: i.raft.CommitIndex(), Applied: i.raft.AppliedIndex(),
		Drafts: fleet.Drafts,
	}
	for _, v := range i.servers() {
		st.Voter = st.Voter || v.ID == raft.ServerID(i.config.ID) && v.Suffrage == raft.Voter
	}
	st.Snapshot, _ = strconv.ParseUint(i.raft.Stats()["last_snapshot_index"], 10, 64) // Raft has it only as text
	// The configuration of Raft would not tell: the change that removes a controller may not reach it. One that joins has
	// states that do not list it yet too, but then a leader sends them.
	if cluster, ok := i.State().Cluster(); ok && leader == "" {
		_, listed := cluster.Controller(i.config.ID)
		st.Removed = !listed
	}
	if err := context.Cause(i.ctx); err != nil && !errors.Is(err, ErrClosed) {
		st.Failure = err.Error()
	}
	return st
}

// servers returns Raft's latest configuration, learners included.
func (i *instance) servers() []raft.Server {
	return i.raft.GetConfiguration().Configuration().Servers
}

// A Member is a controller in Raft's configuration.
type Member struct {
	ID      string
	Address string
	Voter   bool // false while it is a learner
	Leader  bool
	Alive   bool          // it answered the leader within the last 3 s
	Silent  time.Duration // since it last answered the leader
	Lag     uint64        // committed entries that it did not have when it last answered
	Status  Status        // its last answer
}

// members returns the controllers in Raft's configuration. Only the leader knows how the others are.
func (i *instance) members() []Member {
	_, leader := i.raft.LeaderWithID()
	now := time.Now()
	var members []Member
	for _, v := range i.servers() {
		m := Member{ID: string(v.ID), Address: string(v.Address), Voter: v.Suffrage == raft.Voter, Leader: v.ID == leader}
		if m.ID == i.config.ID {
			m.Alive, m.Status = true, i.status()
		} else if p, ok := i.peers()[m.ID]; ok {
			m.Alive, m.Silent, m.Lag, m.Status = p.alive(now), p.silentFor(now), p.lag(), p.status
		}
		members = append(members, m)
	}
	return members
}

const (
	aliveWithin = 3 * time.Second // a controller that answered so recently is alive

	// maxLag is how many committed entries an up-to-date controller may lack: one message's worth, since there are always some
	// on their way.
	maxLag = maxAppend
)

// A peerStatus is what the leader knows of another controller.
type peerStatus struct {
	firstPolled   time.Time
	answered      time.Time // when it last answered; zero: never
	unanswered    bool      // it did not answer the last poll
	status        Status    // its last answer
	commit        uint64    // the leader's commit index at that time
	upToDateSince time.Time // since when it answered every poll and was up to date; zero: it is not
}

// next returns the peerStatus after another poll, which was sent when entries up to commit were committed.
func (p peerStatus) next(answer Status, err error, now time.Time, commit uint64) peerStatus {
	if p.firstPolled.IsZero() {
		p.firstPolled = now
	}
	if p.unanswered = err != nil || answer.Failure != ""; p.unanswered {
		p.upToDateSince = time.Time{}
		return p
	}
	p.answered, p.status, p.commit = now, answer, commit
	switch {
	case p.lag() > maxLag:
		p.upToDateSince = time.Time{}
	case p.upToDateSince.IsZero():
		p.upToDateSince = now
	}
	return p
}

// lag returns how many committed entries it lacked.
func (p peerStatus) lag() uint64 {
	if p.answered.IsZero() || p.status.Last >= p.commit {
		return 0
	}
	return p.commit - p.status.Last
}

func (p peerStatus) silentFor(now time.Time) time.Duration {
	if p.answered.IsZero() {
		return now.Sub(p.firstPolled)
	}
	return now.Sub(p.answered)
}

func (p peerStatus) alive(now time.Time) bool {
	return !p.answered.IsZero() && p.silentFor(now) < aliveWithin
}

// transfer is Store.Transfer while this controller takes part in Raft.
func (i *instance) transfer(ctx context.Context, to string) error {
	if i.raft.State() != raft.Leader {
		return i.notLeaderError()
	}
	target, err := i.transferTarget(to)
	if err != nil {
		return err
	}
	i.dropLease()
	err = i.waitForFuture(ctx, func() raft.Future {
		return i.raft.LeadershipTransferToServer(raft.ServerID(target.ID), raft.ServerAddress(target.Address))
	})
	if err != nil {
		return fmt.Errorf("transfer leadership to controller %s: %w", target.ID, err)
	}
	return nil
}

// transferTarget returns the member with that ID, or the one that lags least if id is "", or an error that says why it cannot
// lead and who could.
func (i *instance) transferTarget(id string) (Member, error) {
	reason := "there is no such controller"
	var able []string
	var best Member
	for _, m := range i.members() {
		obstacle := i.whyNotLeader(m)
		if m.ID == id {
			if obstacle == "" {
				return m, nil
			}
			reason = obstacle
		} else if obstacle == "" {
			if able == nil || m.Lag < best.Lag {
				best = m
			}
			able = append(able, m.ID)
		}
	}
	switch {
	case id == "" && able != nil:
		return best, nil
	case id == "":
		return Member{}, fmt.Errorf("%w request: the other controllers cannot lead: they have no vote, or do not answer", fleet.ErrInvalid)
	case able == nil:
		able = []string{"no other"}
	}
	return Member{}, fmt.Errorf("%w request: controller %s cannot lead: %s; %s could", fleet.ErrInvalid, id, reason, strings.Join(able, ", "))
}

// whyNotLeader returns why leadership cannot be transferred to a member, "" if it can. Raft refuses all changes until its
// successor is up to date.
func (i *instance) whyNotLeader(m Member) string {
	switch {
	case m.ID == i.config.ID:
		return "it leads already"
	case !m.Voter:
		return "it has no vote yet"
	case i.config.Peer != nil && !m.Alive:
		return "it does not answer"
	case m.Lag > maxLag:
		return fmt.Sprintf("it is %d changes behind", m.Lag)
	}
	return ""
}
