// Package access decides what a user may do. Decide is the only place where that happens; docs/explanation/security.md
// has the threat model.
package access

import (
	"fmt"
	"slices"

	"github.com/samara-hpc/samara/fleet"
)

// Roles returns the roles of users. Each has the rights of those before it.
func Roles() []fleet.UserRole {
	return []fleet.UserRole{
		fleet.UserPlanner, fleet.UserViewer, fleet.UserTechnician, fleet.UserOperator, fleet.UserAdmin,
	}
}

// Includes reports whether a role has all rights of another. An unknown role neither includes nor is included.
func Includes(role, other fleet.UserRole) bool {
	at := slices.Index(Roles(), other)
	return at >= 0 && slices.Index(Roles(), role) >= at
}

// A User is an authenticated person or program.
type User struct {
	Name    string        // as in the history
	Grants  []fleet.Grant // their rights add up
	Browser bool          // the request comes from the dashboard
}

// grantsOf returns the grants of u that include a role.
func (u User) grantsOf(role fleet.UserRole) []fleet.Grant {
	return slices.DeleteFunc(slices.Clone(u.Grants), func(g fleet.Grant) bool { return !Includes(g.Role, role) })
}

// An Action is what a user asks for.
type Action struct {
	Role   fleet.UserRole // the lowest that may do it
	Scoped bool           // it concerns only the nodes in the Limit that Decide returns, so limited users may do it
	Edits  bool           // it changes the configuration
	Nodes  []string       // the nodes that the request names

	InMaintenance bool // a technician may do it only while those nodes are in maintenance

	DryRole fleet.UserRole // the lowest that may make a dry run instead; only a denial mentions it
}

// A Denial is the reason why a user may not do something. It wraps fleet.ErrForbidden.
type Denial struct {
	User   string
	Reason string // names no secret
	Advice string
}

func (d *Denial) Error() string {
	return fmt.Sprintf("%s for %s: %s; %s", fleet.ErrForbidden, d.User, d.Reason, d.Advice)
}

func (d *Denial) Unwrap() error { return fleet.ErrForbidden }

// Decide returns the nodes on which a user may perform an action in a state, or else a *Denial. A node that does not
// exist is outside every limit, so that the answer does not reveal which nodes exist.
func Decide(state fleet.State, u User, a Action) (Limit, error) {
	deny := func(reason, advice string) (Limit, error) { return Limit{}, &Denial{u.Name, reason, advice} }
	grants := u.grantsOf(a.Role)
	switch {
	case len(grants) == 0 && limitOf(u.grantsOf(a.DryRole)).IsAll():
		return deny("it takes the role "+string(a.Role), "a dry run does not")
	case len(grants) == 0:
		return deny("it takes the role "+string(a.Role), "ask an admin")
	case a.Edits && u.Browser && state.LocksDashboard():
		return deny("editing in the dashboard is switched off",
			"change the site's files and apply them, or switch the cluster's setting dashboard_lock off")
	}
	limit := limitOf(grants)
	if !limit.IsAll() && !a.Scoped {
		return deny("it covers the whole cluster, and the user is limited to "+limit.String(),
			"ask a user who has rights to all nodes")
	}
	outside := slices.DeleteFunc(slices.Clone(a.Nodes), func(name string) bool { return limit.Has(state, name) })
	if len(outside) > 0 {
		return deny(fmt.Sprintf("the limit %s does not include %s", limit, fleet.NodeRange(outside)),
			"samara node list shows your nodes, and an admin can add others")
	}
	if a.InMaintenance && len(u.grantsOf(fleet.UserOperator)) == 0 {
		if others := slices.DeleteFunc(slices.Clone(a.Nodes), state.InMaintenance); len(others) > 0 {
			return deny("it takes the role operator for "+fleet.NodeRange(others),
				"a technician may do it for nodes in maintenance")
		}
	}
	return limit, nil
}
