package api

// This file asks package access whether a request is allowed.

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/fleet/selection"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/change/rollout"
)

// authorize returns why the caller of r may not use its route. For a route of users, it sets r.Limit.
func (s *Server) authorize(r *Request) (err error) {
	allow := r.route.allow
	switch {
	case r.level == anyone && allow != anyone:
		return fmt.Errorf("%w: %s %s requires a client certificate", fleet.ErrNotTrusted, r.Method, r.URL.Path)
	case allow.forUsers():
		r.Limit, err = r.decide(*r.action())
		return err
	case !r.may(allow):
		return fmt.Errorf("%s %s: %w for %s: it takes the role %s",
			r.Method, r.URL.Path, fleet.ErrForbidden, r.Author, allow)
	case allow == nodes:
		return s.checkNode(r, r.route)
	}
	return nil
}

// action returns what r asks for, as far as its route and its path show that; nil if the route is not for users.
func (r *Request) action() *access.Action {
	if !r.route.allow.forUsers() {
		return nil
	}
	a := &access.Action{
		Role:    r.route.needs(r.DryRun).role(),
		DryRole: r.route.needs(true).role(),
		Scoped:  r.route.scoped,
		Edits:   r.route.edits && !r.DryRun,
	}
	if node := r.PathValue("node"); node != "" {
		a.Nodes = []string{node}
	}
	return a
}

// decide is access.Decide for the caller and the state of r.
func (r *Request) decide(a access.Action) (access.Limit, error) {
	return access.Decide(r.State, r.accessUser(), a)
}

func (c caller) accessUser() access.User {
	return access.User{Name: c.Author, Grants: c.grants, Browser: c.session != nil}
}

// permitNodes returns an error unless the caller may use the route of r for all of some nodes.
func (r *Request) permitNodes(names []string) error {
	a := r.action()
	a.Nodes = names
	_, err := r.decide(*a)
	return err
}

// permitNamed is permitNodes for the nodes that a selection names. The caller reports its syntax errors.
func (r *Request) permitNamed(text string) error {
	if r.Limit.IsAll() {
		return nil
	}
	parsed, _ := selection.Parse(text)
	return r.permitNodes(parsed.Named())
}

// permitOperator returns an error unless the caller is an operator. A dry run takes a viewer without a limit.
func (r *Request) permitOperator() error {
	a := access.Action{Role: fleet.UserOperator}
	if r.DryRun {
		a.Role = fleet.UserViewer
	}
	_, err := r.decide(a)
	return err
}

// authorizeAgain repeats the checks of a request in another state, and returns the caller and their limit there. a is
// nil for a route that is not for users.
func (s *Server) authorizeAgain(r *http.Request, a *access.Action, state fleet.State) (caller, access.Limit, error) {
	c, err := s.callerOf(r, state)
	if err != nil || a == nil {
		return c, access.Limit{}, err
	}
	limit, err := access.Decide(state, c.accessUser(), *a)
	return c, limit, err
}

// authorizeAgain is Server.authorizeAgain for r.
func (r *Request) authorizeAgain(state fleet.State) (caller, access.Limit, error) {
	return r.server.authorizeAgain(r.Request, r.action(), state)
}

// isDenial reports whether err takes a right from a caller who had it.
func isDenial(err error) bool {
	return errors.Is(err, fleet.ErrRevoked) || errors.Is(err, fleet.ErrForbidden) || errors.Is(err, fleet.ErrNotTrusted)
}

// accessInterval is how soon an open request notices an expiry or a logout, neither of which changes the state.
const accessInterval = time.Second

// watchAccess gives r a context that is canceled when the same request of a user or a controller would be denied:
// see lostAccess. It is for reads and for answers with progress. Other changes are left to finish, since they are
// short, and may themselves end the access of their caller.
func (r *Request) watchAccess() (stop func()) {
	if r.level < planners {
		return func() {}
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	in, action, state := r.Request, r.action(), r.State
	r.Request = in.WithContext(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for {
			var err error
			if state, err = nextState(ctx, r.server.Store, state, accessInterval); err != nil || ctx.Err() != nil {
				return // the request has ended, or the store, and the controller with it
			}
			if _, _, err := r.server.authorizeAgain(in, action, state); isDenial(err) {
				cancel(err)
			}
		}
	})
	return func() { cancel(nil); watching.Wait() }
}

// lostAccess returns the denial with which watchAccess has ended r, or nil.
func (r *Request) lostAccess() error {
	if cause := context.Cause(r.Context()); isDenial(cause) {
		return cause
	}
	return nil
}

// Rights say which actions the dashboard offers to a user. The controller still decides on each request.
type Rights struct {
	Operate    bool   `json:"operate"`         // power, maintenance, consoles and logs
	Configure  bool   `json:"configure"`       // rollouts, silences and all else that takes an operator
	Edit       bool   `json:"edit"`            // change the configuration from where the request came
	Administer bool   `json:"administer"`      // manage users and controllers
	Nodes      string `json:"nodes,omitempty"` // the only nodes that the user sees; "" for all
}

// rights returns the rights of the caller.
func (r *Request) rights() Rights {
	may := func(a access.Action) bool {
		_, err := r.decide(a)
		return err == nil
	}
	return Rights{
		Operate:    may(access.Action{Role: fleet.UserTechnician, Scoped: true}),
		Configure:  may(access.Action{Role: fleet.UserOperator}),
		Edit:       may(access.Action{Role: fleet.UserOperator, Edits: true}),
		Administer: may(access.Action{Role: fleet.UserAdmin}),
		Nodes:      r.Limit.String(),
	}
}

// ownViews returns those of some operations that the caller sees.
func (r *Request) ownViews(views []RolloutView) []RolloutView {
	return viewsAmong(views, r.Limit.Set(r.State))
}

// viewsAmong returns the operations that have any of some nodes, with the jobs of those only. nil stands for all nodes.
func viewsAmong(views []RolloutView, nodes map[string]bool) []RolloutView {
	if nodes == nil {
		return views
	}
	own := []RolloutView{}
	for _, v := range views {
		if slices.ContainsFunc(v.Nodes(), func(name string) bool { return nodes[name] }) {
			own = append(own, v.Among(nodes))
		}
	}
	return own
}

// permitOperation returns an error unless the caller may start, pause, resume or abort an operation. A technician
// needs all its nodes.
func (r *Request) permitOperation(one fleet.Rollout) error {
	if rollout.KindOf(one).Role == fleet.UserOperator {
		return r.permitOperator()
	}
	return r.permitNodes(slices.Concat(one.Waves...))
}
