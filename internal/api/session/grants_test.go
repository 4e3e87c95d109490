package session

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestSessionHasWhatItsOwnerStillHasUpToTheRoleOfItsLink(t *testing.T) {
	type grants = []fleet.Grant
	admin, viewer := fleet.Grant{Role: fleet.UserAdmin}, fleet.Grant{Role: fleet.UserViewer}
	rack := fleet.Grant{Role: fleet.UserTechnician, Nodes: "@r1"}
	all := fleet.Grant{Role: fleet.UserTechnician, Nodes: access.AllNodes}
	user := func(name string, g fleet.Grant) fleet.Command {
		return fleet.AddCertificate{
			Name: name, Role: g.Role, Nodes: g.Nodes, Serial: "1", Expires: time.Now().Add(time.Hour),
		}
	}
	provider := fleet.SSOProvider{Issuer: "i", ClientID: "c", NameClaim: "n", GroupsClaim: "g", Life: time.Hour}
	state := statetest.Cluster(t, user("mia", admin), user("eve", viewer), user("tom", rack), user("ann", all),
		fleet.SetSSO{Provider: provider},
		fleet.MapSSOGroup{Group: "admins", Grant: admin}, fleet.MapSSOGroup{Group: "lab", Grant: rack})
	link := func(user string, role fleet.UserRole) Session { return Session{User: user, Serial: "1", Role: role} }
	person := func(groups ...string) Session { return OfPerson("joe", groups, must(state.SSO()), start) }
	earlier := person("admins")
	earlier.Person.Epoch--
	for name, c := range map[string]struct {
		session Session
		want    grants // none if it is revoked
	}{
		"root":                              {link("", fleet.UserAdmin), grants{admin}},
		"root, as a viewer":                 {link("", fleet.UserViewer), grants{viewer}},
		"an admin, as a technician":         {link("mia", fleet.UserTechnician), grants{all}},
		"a viewer, as an admin":             {link("eve", fleet.UserAdmin), grants{viewer}},
		"a limited technician":              {link("tom", fleet.UserTechnician), grants{rack}},
		"a limited technician, as a viewer": {link("tom", fleet.UserViewer), nil},
		"a technician of all, as a viewer":  {link("ann", fleet.UserViewer), grants{viewer}},
		"an unknown role":                   {link("mia", "king"), nil},
		"a deleted user":                    {link("bob", fleet.UserViewer), nil},
		"a revoked certificate":             {Session{User: "mia", Serial: "2", Role: fleet.UserAdmin}, nil},
		"a person":                          {person("admins", "gone", "lab"), grants{admin, rack}},
		"a person, as a viewer": {
			link("", fleet.UserViewer).Below(person("admins", "lab")), grants{viewer},
		},
		"a person whose group has no role":    {person("gone"), nil},
		"a person whose login has been ended": {earlier, nil},
	} {
		got, err := c.session.Grants(state)
		if !slices.Equal(got, c.want) || errors.Is(err, fleet.ErrRevoked) != (c.want == nil) {
			t.Errorf("%s: got %v, %v, want %v", name, got, err, c.want)
		}
	}
}
