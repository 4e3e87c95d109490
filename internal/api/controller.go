package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

var (
	ListControllers = Endpoint[None, []ControllerView]{route: "GET /v1/controllers", allow: viewers, scoped: true,
		doc: "All controllers, as seen by the one that answers."}
	AddToken = Endpoint[TokenRequest, JoinToken]{route: "POST /v1/controllers/tokens", allow: admins,
		query: []Parameter{whyParam},
		doc:   "Create a token with which one machine can join as a controller."}
	JoinController = Endpoint[JoinRequest, JoinAnswer]{route: "POST /v1/controllers/join", allow: anyone,
		limit: fleet.MaxAgentRequest,
		doc:   "Join the cluster as a controller, with a token."}
	TransferLeadership = Endpoint[TransferRequest, None]{route: "POST /v1/controllers/transfer", allow: admins,
		doc: "Transfer the leadership to another controller."}
	removeController = Endpoint[None, Change]{route: "DELETE /v1/controllers/{controller}", allow: admins, changes: true,
		query: []Parameter{forceParam},
		doc:   "Remove a controller from the cluster."}
	GetBackup = StreamEndpoint{route: "GET /v1/backup", allow: admins, query: []Parameter{BlobsParam, incompleteParam},
		doc: "A backup of the state and of the image versions that are current or in use, with checksums."}
)

var (
	BlobsParam      = textParameter("blobs", "1 for all image versions, 0 for none", string(AllImages), string(NoImages))
	incompleteParam = flagParameter("incomplete", "answer also without a quorum, or without an image version")
)

// BackupImages selects the image versions of a backup. It is the value of BlobsParam.
type BackupImages string

const (
	UsedImages BackupImages = "" // those that are current or in use
	AllImages  BackupImages = "1"
	NoImages   BackupImages = "0"
)

// BackupOptions are the parameters of GetBackup.
type BackupOptions struct {
	Images     BackupImages
	Incomplete bool // the client finds out by itself what the backup lacks, and keeps a better one
}

// ParseBackupOptions returns the parameters of a request for GetBackup.
func ParseBackupOptions(r *Request) (o BackupOptions, err error) {
	o.Images = BackupImages(r.Param(BlobsParam))
	if !slices.Contains([]BackupImages{UsedImages, AllImages, NoImages}, o.Images) {
		return o, fmt.Errorf("%w blobs=%q: want 1 or 0", fleet.ErrInvalid, o.Images)
	}
	o.Incomplete, err = r.Flag(incompleteParam)
	return o, err
}

// A ControllerHandler lists and removes controllers.
type ControllerHandler struct {
	Changer *Changer
	// Controllers returns every controller, by id, as this one sees it. It does not wait for others.
	Controllers func() []ControllerView
}

// Routes implements Handler.
func (h ControllerHandler) Routes() []Route {
	return []Route{ListControllers.Bind(h.listControllers), removeController.Bind(h.removeController)}
}

// Roles of a controller in a ControllerView.
const (
	RoleLeader  = "leader"
	RoleVoter   = "voter"
	RoleLearner = "learner" // receives everything and has no vote yet, or no more
	RoleJoining = "joining" // in the state, not yet in the Raft group
)

// A ControllerView is one controller as another sees it.
type ControllerView struct {
	ID           string         `json:"id"`
	Address      netip.AddrPort `json:"address"` // of its control port
	Role         string         `json:"role"`    // leader, voter, learner or joining
	Alive        bool           `json:"alive"`
	Seen         time.Time      `json:"seen,omitzero"` // of its last answer; zero if it never answered
	Lag          uint64         `json:"lag"`           // entries that it is behind the leader; 0 if that is not known
	Revision     fleet.Revision `json:"revision"`      // that it has applied
	Version      string         `json:"version"`       // of its program
	Format       int            `json:"format"`        // of the log that its program understands
	Blobs        int            `json:"blobs"`         // of those in the state, that it holds
	BlobsMissing int            `json:"blobs_missing"` // of those in the state, that it lacks
	Disk         DiskUsage      `json:"disk"`
	Problem      string         `json:"problem,omitempty"` // what is wrong with it; "" if nothing is
	Self         bool           `json:"self,omitempty"`    // the one that answers

	Suspended bool            `json:"suspended,omitempty"` // it takes no part in changes, as its disk cannot be written; it still boots nodes
	Addresses fleet.Addresses `json:"addresses,omitempty"` // by network: where its nodes reach the controller, if not at Address
	CA        string          `json:"ca,omitempty"`        // see Heartbeat
	Dashboard string          `json:"dashboard,omitempty"` // see Heartbeat
	Release   string          `json:"release,omitempty"`   // the number of a release whose Version lacks it
}

// IsVoter reports whether a controller has a vote.
func (v ControllerView) IsVoter() bool { return v.Role == RoleLeader || v.Role == RoleVoter }

// Voting reports whether a controller that has a vote can use it now.
func (v ControllerView) Voting() bool { return v.Alive && !v.Suspended }

// A JoinToken lets one machine become a controller, once.
type JoinToken struct {
	Token   string    `json:"token"` // one word; see identity.ParseJoinToken
	Expires time.Time `json:"expires"`
}

// A JoinRequest asks to be taken in as a controller.
type JoinRequest struct {
	Token   string      `json:"token"`   // the whole word
	ID      string      `json:"id"`      // the name that the controller is to have
	Address netip.Addr  `json:"address"` // where nodes and other controllers will reach it
	Ports   fleet.Ports `json:"ports"`
	CSR     []byte      `json:"csr"`    // DER PKCS #10; only its public key counts
	Format  int         `json:"format"` // of the log that its program understands
	Version string      `json:"version"`
	Time    time.Time   `json:"time"`             // by its clock
	Drafts  string      `json:"drafts,omitempty"` // fleet.Drafts of its program
}

// A JoinAnswer is all that a machine needs to be a controller.
type JoinAnswer struct {
	Cluster     string             `json:"cluster"`
	ClusterID   string             `json:"cluster_id"`
	CA          []byte             `json:"ca"`          // PEM
	Certificate []byte             `json:"certificate"` // PEM chain
	SealKey     fleet.Secret       `json:"seal_key"`    // opens the sealed secrets of the state
	Controllers []fleet.Controller `json:"controllers"` // the new one among them
	Time        time.Time          `json:"time"`        // by the clock of the controller that answers

	Revision fleet.Revision `json:"revision,omitempty"` // of a state that lists the new controller
}

// A TokenRequest asks for a JoinToken.
type TokenRequest struct {
	Life int64 `json:"life_s"` // seconds; 0 is DefaultTokenLife
}

func (t *TokenRequest) validate(*Request) error {
	switch limit := int64(MaxTokenLife / time.Second); {
	case t.Life < 0 || t.Life > limit:
		return fmt.Errorf("%w life of %d s: want at most %s", fleet.ErrInvalid, t.Life, MaxTokenLife)
	case t.Life == 0:
		t.Life = int64(DefaultTokenLife / time.Second)
	}
	return nil
}

// Lives of a JoinToken: what is meant by None, and what can be asked for.
const (
	DefaultTokenLife = time.Hour
	MaxTokenLife     = access.MaxTokenLife
)

// A TransferRequest asks to hand over the leadership.
type TransferRequest struct {
	To string `json:"to,omitempty"` // the controller that is to lead; "" is any that is fit
}

func (h ControllerHandler) listControllers(context.Context, *Request, None) ([]ControllerView, error) {
	return h.Controllers(), nil
}

func (h ControllerHandler) removeController(ctx context.Context, r *Request, _ None) (Change, error) {
	id := r.PathValue("controller")
	force, err := r.Flag(forceParam)
	if err != nil {
		return Change{}, err
	}
	if !force {
		if err := checkRemoval(h.Controllers(), id); err != nil {
			return Change{}, err
		}
	}
	return h.Changer.Change(ctx, r, fleet.RemoveController{ID: id})
}

// checkRemoval returns why the cluster needs a controller.
func checkRemoval(all []ControllerView, id string) error {
	voters, healthy := 0, 0
	holders := false
	for _, c := range all {
		if c.ID == id {
			continue
		}
		if c.Role == RoleLeader || c.Role == RoleVoter {
			voters++
			if c.Voting() {
				healthy++
			}
		}
		holders = holders || c.Alive && c.BlobsMissing == 0
	}
	switch {
	case voters > 0 && healthy <= voters/2:
		return fmt.Errorf("controller %s: %w: of the %d voters that stay only %d answer and can write, so nothing "+
			"could be changed any more; repair the others first (see samara status), or use --force",
			id, fleet.ErrInUse, voters, healthy)
	case voters > 0 && !holders:
		return fmt.Errorf("controller %s: %w: no other controller that answers holds every image yet; wait until samara controller list shows it, or use --force", id, fleet.ErrInUse)
	}
	return nil
}

// Limits of requests to join, which come without a certificate: each may cost a change.
const (
	joinsPerSecond = 2 // of one address
	joinBurst      = 4
	maxJoiners     = 1024 // addresses that are remembered
)

// IsUnknownIPv6 reports whether a is an IPv6 address that no node or controller has. Its sender may have any number of
// others, so limits count all such addresses together.
func IsUnknownIPv6(state fleet.State, a netip.Addr) bool {
	if !a.Is6() {
		return false
	}
	cluster, _ := state.Cluster()
	_, isNode := state.NodeByIP(a)
	return !isNode && !slices.ContainsFunc(cluster.Controllers, func(c fleet.Controller) bool { return c.Address == a })
}

// A joinFunc answers JoinController.
type joinFunc = func(context.Context, *Request, JoinRequest) (JoinAnswer, error)

// LimitJoins returns join with a limit on the rate of requests. Unknown IPv6 addresses share one limit, except for
// senders with a valid token: they are unknown too, and others must not keep them out.
func LimitJoins(join joinFunc) joinFunc {
	var joins joinLimiter
	return func(ctx context.Context, r *Request, q JoinRequest) (JoinAnswer, error) {
		sender, who := r.Remote().Addr(), r.Remote().Addr().String()
		if IsUnknownIPv6(r.State, sender) && !isValidToken(r.State, q.Token, r.now()) {
			sender, who = netip.IPv6Unspecified(), "unknown IPv6 addresses"
		}
		if !joins.allow(sender, r.now()) {
			return JoinAnswer{}, fmt.Errorf("%w: too many joins from %s; wait a few seconds", fleet.ErrUnavailable, who)
		}
		return join(ctx, r, q)
	}
}

// isValidToken reports whether the cluster has issued a join token that has not expired.
func isValidToken(state fleet.State, text string, now time.Time) bool {
	token, err := identity.ParseJoinToken(text)
	stored, ok := state.JoinToken(token.ID)
	return err == nil && ok && stored.Hash == token.SecretHash() && now.Before(stored.Expires)
}

// A joinLimiter limits the rate of join requests by address. The zero value is ready.
type joinLimiter struct {
	mu   sync.Mutex
	from map[netip.Addr]*rate.Limiter
}

// allow reports whether an address may send a request now. While it tracks too many addresses, it rejects new ones.
func (l *joinLimiter) allow(a netip.Addr, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	limiter, ok := l.from[a]
	if !ok {
		if len(l.from) >= maxJoiners {
			for other, limiter := range l.from {
				if limiter.TokensAt(now) >= joinBurst {
					delete(l.from, other) // its limit is unused
				}
			}
			if len(l.from) >= maxJoiners {
				return false
			}
		}
		if l.from == nil {
			l.from = map[netip.Addr]*rate.Limiter{}
		}
		limiter = rate.NewLimiter(joinsPerSecond, joinBurst)
		l.from[a] = limiter
	}
	return limiter.AllowN(now, 1)
}

// AddToken returns a token with which one machine can join as a controller. A life of 0 is DefaultTokenLife.
func (c *Client) AddToken(ctx context.Context, life time.Duration, o ChangeOptions) (JoinToken, error) {
	return AddToken.Send(ctx, c, TokenRequest{Life: int64(life / time.Second)}, o)
}

// RemoveController removes a controller from the cluster; with force, even if that costs the quorum or blobs.
func (c *Client) RemoveController(ctx context.Context, id string, force bool, o ChangeOptions) (Change, error) {
	o.more = params{forceParam: force}
	return removeController.Send(ctx, c, None{}, o, id)
}

// TransferLeadership makes a controller the leader; an empty id stands for the voter that is most up to date.
func (c *Client) TransferLeadership(ctx context.Context, to string) error {
	_, err := TransferLeadership.Send(ctx, c, TransferRequest{To: to}, ChangeOptions{})
	return err
}

// Join asks the controller at address, a host and a port, to admit this machine. The controller must show a certificate of
// the authority that has the pin; this machine has none yet.
func Join(ctx context.Context, address, pin string, r JoinRequest) (JoinAnswer, error) {
	c := NewClient([]string{address}, pin, nil)
	defer c.Close()
	return JoinController.Send(ctx, c, r, ChangeOptions{}) // the cluster recognises the machine by its key
}

// Backup writes a backup to w. A backup that is torn lacks its end mark.
func (c *Client) Backup(ctx context.Context, w io.Writer, o BackupOptions) error {
	query := params{BlobsParam: o.Images, incompleteParam: o.Incomplete}.query()
	resp, err := c.Do(ctx, newRequest(GetBackup, None{}, query))
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	switch _, err = io.Copy(w, resp.Body); {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the controller stopped before the backup was complete; its log says why: %w", err)
	case err != nil && !errors.Is(err, fleet.ErrNoAnswer):
		return fmt.Errorf("write the backup: %w", err)
	}
	return err
}
