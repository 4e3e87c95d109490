package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/change/patch"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

var (
	ListUsers = Endpoint[None, []fleet.User]{route: "GET /v1/users", allow: viewers, reads: consistentRead,
		doc: "Remote users with valid certificates, by name."}
	AddUser = Endpoint[UserRequest, UserCertificate]{route: "POST /v1/users", allow: admins, limit: fleet.MaxAgentRequest,
		query: []Parameter{whyParam},
		doc:   "Issue a certificate for a user, from a certificate request."}
	SetUserNodes = Endpoint[UserNodes, Change]{
		route: "POST /v1/users/{user}/nodes", allow: admins, changes: true,
		doc: "Change the nodes of a technician.",
	}
	DeleteUser = Endpoint[None, Change]{route: "DELETE /v1/users/{user}", allow: admins, changes: true,
		doc: "Revoke all certificates of a user."}
)

// A UserHandler serves users and their certificates.
type UserHandler struct {
	Store     Store
	Changer   *Changer
	Authority func(fleet.Cluster) (*identity.Authority, error)
}

// Routes implements Handler.
func (h UserHandler) Routes() []Route {
	return []Route{
		ListUsers.Bind(h.listUsers),
		AddUser.Bind(h.addUser),
		SetUserNodes.Bind(h.setUserNodes),
		DeleteUser.Bind(h.deleteUser),
	}
}

// A UserRequest requests a certificate for a remote user. An existing user with the same role gets another certificate.
type UserRequest struct {
	Name string         `json:"name"`             // in audit records, after the role
	Role fleet.UserRole `json:"role"`             // planner, viewer, technician, operator or admin
	CSR  []byte         `json:"csr"`              // DER PKCS #10; only its public key counts
	Life int64          `json:"life_s,omitempty"` // seconds; 0 is DefaultUserLife

	Nodes string `json:"nodes,omitempty"` // a technician's selection; default: that of the existing user
}

// UserNodes are the nodes of a technician.
type UserNodes struct {
	Nodes string `json:"nodes"` // a selection of names, racks, groups and profiles
}

// A UserCertificate is the answer to a UserRequest.
type UserCertificate struct {
	Certificate []byte         `json:"certificate"` // PEM chain
	CA          []byte         `json:"ca"`          // PEM
	Serial      string         `json:"serial"`      // as fleet.Certificate has it
	Expires     time.Time      `json:"expires"`
	Revision    fleet.Revision `json:"revision"` // since which it is in force
}

// Lifetimes of a user's certificate.
const (
	DefaultUserLife = 90 * 24 * time.Hour
	MaxUserLife     = identity.AdminLife
)

// listUsers returns the users with their valid certificates.
func (h UserHandler) listUsers(_ context.Context, r *Request, _ None) ([]fleet.User, error) {
	users := []fleet.User{}
	for u := range r.State.Users() {
		if left, some := u.Unexpired(r.now()); some {
			users = append(users, left)
		}
	}
	return users, nil
}

// addUser adds a certificate to the state, and returns it. A request that is repeated with its ID gets the same serial number,
// so that a lost answer leaves no unused certificate behind.
func (h UserHandler) addUser(ctx context.Context, r *Request, body UserRequest) (UserCertificate, error) {
	cluster, ok := r.State.Cluster()
	if !ok {
		return UserCertificate{}, fmt.Errorf("cluster: %w", fleet.ErrNotFound)
	}
	key, err := identity.RequestKey(body.CSR)
	if err != nil {
		return UserCertificate{}, fmt.Errorf("%w request for user %s: %w", fleet.ErrInvalid, body.Name, err)
	}
	serial, err := identity.UserSerial(r.ID, key)
	if err != nil {
		return UserCertificate{}, fmt.Errorf("user %s: %w", body.Name, err)
	}
	now := r.now().UTC()
	one := fleet.Certificate{Serial: serial, Issued: now, Expires: now.Add(time.Duration(body.Life) * time.Second).Truncate(time.Second)}
	authority, err := h.Authority(cluster)
	if err != nil {
		return UserCertificate{}, fmt.Errorf("user %s: %w", body.Name, err)
	}
	signed, err := authority.IssueUser(fleet.User{Name: body.Name, Role: body.Role}, one, key) // before the state has it: signing may fail
	if err != nil {
		return UserCertificate{}, fmt.Errorf("user %s: %w", body.Name, err)
	}
	rev, err := h.Store.Propose(ctx, fleet.Entry{ID: r.ID, At: now, Author: r.Author, Message: r.Message(),
		Command: fleet.AddCertificate{
			Name: body.Name, Role: body.Role, Nodes: body.Nodes, Serial: serial, Expires: one.Expires,
		}})
	if err != nil {
		return UserCertificate{}, err
	}
	state := h.Store.State()
	r.Revision = max(rev, state.Revision())
	u, _ := state.User(body.Name)
	noted, ok := u.Certificate(serial)
	if !ok {
		return UserCertificate{}, fmt.Errorf("user %s %w: the certificate was revoked meanwhile", body.Name, fleet.ErrConflict)
	}
	before := cluster.Revision
	if cluster, _ = state.Cluster(); !noted.Expires.Equal(one.Expires) || cluster.Revision != before { // the request was repeated, or the CA has changed
		if authority, err = h.Authority(cluster); err == nil {
			signed, err = authority.IssueUser(u, noted, key)
		}
		if err != nil {
			return UserCertificate{}, fmt.Errorf("user %s: %w", body.Name, err)
		}
	}
	return UserCertificate{Certificate: signed, CA: cluster.CA, Serial: serial, Expires: noted.Expires, Revision: rev}, nil
}

func (u *UserRequest) validate(r *Request) error {
	if err := fleet.CheckUserName(u.Name); err != nil {
		return err
	}
	if known, ok := r.State.User(u.Name); ok && known.Role == u.Role && u.Nodes == "" {
		u.Nodes = known.Nodes
	} else if err := r.CheckGrant("user "+u.Name, fleet.Grant{Role: u.Role, Nodes: u.Nodes}); err != nil {
		return err
	}
	switch limit := int64(MaxUserLife / time.Second); {
	case u.Life < 0 || u.Life > limit:
		return fmt.Errorf("%w life of %d s of user %s: want at most %d", fleet.ErrInvalid, u.Life, u.Name, limit)
	case u.Life == 0:
		u.Life = int64(DefaultUserLife / time.Second)
	}
	return nil
}

// CheckGrant is access.CheckGrant for a grant that r gives. It also refuses racks, groups, profiles and nodes that do
// not exist, because a typing error in an exception would widen the limit.
func (r *Request) CheckGrant(holder string, g fleet.Grant) error {
	if err := access.CheckGrant(holder, g); err != nil || g.Nodes == "" {
		return err
	}
	names, err := patch.MatchNodes(r.State, nil, g.Nodes)
	if err == nil {
		err = r.checkSelection(g.Nodes)
	}
	if err != nil {
		return fmt.Errorf("nodes of %s: %w", holder, err)
	}
	missing := slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, exists := r.State.Node(name)
		return exists
	})
	if len(missing) > 0 {
		return fmt.Errorf("nodes of %s: %s: %w; samara node list shows them",
			holder, fleet.NodeRange(missing), fleet.ErrNotFound)
	}
	return nil
}

func (h UserHandler) setUserNodes(ctx context.Context, r *Request, q UserNodes) (Change, error) {
	name := r.PathValue("user")
	u, exists := r.State.User(name) // the change refuses one that does not exist
	if err := r.CheckGrant("user "+name, fleet.Grant{Role: u.Role, Nodes: q.Nodes}); exists && err != nil {
		return Change{}, err
	}
	return h.Changer.Change(ctx, r, fleet.SetUserNodes{Name: name, Nodes: q.Nodes})
}

func (h UserHandler) deleteUser(ctx context.Context, r *Request, _ None) (Change, error) {
	r.readNewest(ctx)
	name := r.PathValue("user")
	done, err := h.Changer.Change(ctx, r, fleet.DeleteUser{Name: name})
	done.Warnings = append(done.Warnings, access.UserLeftovers(r.State, name, r.now())...)
	switch advice := session.LoginAdvice(r.logins(), name); {
	case advice == "":
	case errors.Is(err, fleet.ErrNotFound):
		err = fmt.Errorf("%w; %s", err, advice)
	default:
		done.Warnings = append(done.Warnings, advice)
	}
	return done, err
}
