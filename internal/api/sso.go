package api

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/api/sso"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// The endpoints of the settings of single sign-on.
var (
	GetSSO = Endpoint[None, SSOView]{route: "GET /v1/sso", allow: viewers, reads: consistentRead,
		doc: "The provider of single sign-on without its secret, and the roles of its groups."}
	SetSSO = Endpoint[SSOSettings, Change]{route: "POST /v1/sso", allow: admins, changes: true,
		doc: "Set the OpenID Connect provider, after a check of its discovery document."}
	DeleteSSO = Endpoint[None, Change]{route: "DELETE /v1/sso", allow: admins, changes: true,
		doc: "Delete the provider and the roles of its groups, which ends all logins."}
	RevokeSSO = Endpoint[None, Change]{route: "POST /v1/sso/revoke", allow: admins, changes: true,
		doc: "End all logins by single sign-on."}
	ListLogins = Endpoint[None, []session.SSOLogin]{route: "GET /v1/sso/logins", allow: viewers, reads: consistentRead,
		doc: "The logins by single sign-on that have not ended, as far as the event log has them, by person."}
	// RevokePerson has its own route, because earlier releases ignore the body of RevokeSSO and would end all logins.
	RevokePerson = Endpoint[PersonRequest, Change]{route: "POST /v1/sso/logins/revoke", allow: admins, changes: true,
		doc: "End all logins of one person by single sign-on. Warnings name what the person leaves behind."}
	MapGroup = Endpoint[fleet.SSOGroup, Change]{route: "POST /v1/sso/groups", allow: admins, changes: true,
		doc: "Give a role to a group of the provider, in place of the one that it has."}
	UnmapGroup = Endpoint[None, Change]{route: "DELETE /v1/sso/groups/{group}", allow: admins, changes: true,
		doc: "Take the role of a group away, also from those who are logged in."}
)

// An SSOHandler serves the settings of single sign-on.
type SSOHandler struct {
	Changer     *Changer
	SSO         *sso.Client
	Controllers func() []ControllerView
}

// Routes implements Handler.
func (h SSOHandler) Routes() []Route {
	return []Route{
		GetSSO.Bind(h.sso),
		SetSSO.Bind(h.setSSO),
		DeleteSSO.Bind(h.deleteSSO),
		RevokeSSO.Bind(h.revokeSSO),
		ListLogins.Bind(h.listLogins),
		RevokePerson.Bind(h.revokePerson),
		MapGroup.Bind(h.mapGroup),
		UnmapGroup.Bind(h.unmapGroup),
	}
}

// SSOSettings change the provider of single sign-on.
type SSOSettings sso.Settings

// An SSOView is the single sign-on of a cluster, without its secret. Issuer is empty if none is set up.
type SSOView struct {
	Issuer         string           `json:"issuer"`
	ClientID       string           `json:"client_id,omitempty"`
	HasSecret      bool             `json:"has_secret,omitempty"`
	DeviceClientID string           `json:"device_client_id,omitempty"`
	CA             string           `json:"ca,omitempty"`     // PEM; absent for the system's CAs
	Scopes         []string         `json:"scopes,omitempty"` // absent for the default
	NameClaim      string           `json:"name_claim,omitempty"`
	GroupsClaim    string           `json:"groups_claim,omitempty"`
	Life           time.Duration    `json:"life_ns,omitempty"`
	Groups         []fleet.SSOGroup `json:"groups"`

	HasDeviceSecret bool `json:"has_device_secret,omitempty"`

	RedirectURIs []string `json:"redirect_uris"` // to register at the provider: one for each dashboard
	LoginCommand string   `json:"login_command"` // for the first login from a machine
}

func viewSSO(s fleet.SSO) SSOView {
	p := s.Provider
	return SSOView{
		Issuer:         p.Issuer,
		ClientID:       p.ClientID,
		HasSecret:      len(p.Sealed) > 0,
		DeviceClientID: p.DeviceClientID,
		CA:             p.CA,
		Scopes:         p.Scopes,
		NameClaim:      p.NameClaim,
		GroupsClaim:    p.GroupsClaim,
		Life:           p.Life,
		Groups:         append([]fleet.SSOGroup{}, s.Groups...),

		HasDeviceSecret: len(p.DeviceSealed) > 0,
	}
}

// Fields returns the provider's settings for people, each in Is, which is empty if it is not set.
func (v SSOView) Fields() []Field {
	var secret, deviceSecret, life string
	if v.HasSecret {
		secret = fleet.Secret(nil).String()
	}
	if v.HasDeviceSecret {
		deviceSecret = fleet.Secret(nil).String()
	}
	if v.Life != 0 {
		life = v.Life.String()
	}
	return []Field{
		{Name: "issuer", Is: v.Issuer},
		{Name: "client_id", Is: v.ClientID},
		{Name: "client_secret", Is: secret},
		{Name: "device_client_id", Is: v.DeviceClientID},
		{Name: "device_client_secret", Is: deviceSecret},
		{Name: "ca", Is: digestOfCA(v.CA)},
		{Name: "scopes", Is: strings.Join(v.Scopes, ",")},
		{Name: "name_claim", Is: v.NameClaim},
		{Name: "groups_claim", Is: v.GroupsClaim},
		{Name: "life", Is: life},
	}
}

// changedFields returns the fields that differ between two lists with the same names.
func changedFields(before, after []Field) []Field {
	for i := range after {
		after[i].Was = before[i].Is
	}
	return slices.DeleteFunc(after, func(f Field) bool { return f.Was == f.Is })
}

func (h SSOHandler) sso(_ context.Context, r *Request, _ None) (SSOView, error) {
	present, _ := r.State.SSO()
	view := viewSSO(present)
	view.RedirectURIs = redirectURIs(h.Controllers())
	cluster, _ := r.State.Cluster()
	var servers []string
	for _, c := range cluster.Controllers {
		servers = append(servers, netip.AddrPortFrom(c.Address, c.Ports.Control).String())
	}
	pin, err := identity.Pin(cluster.CA)
	view.LoginCommand = phrase.Command("login", "--server", strings.Join(servers, ","), "--ca-hash", pin)
	return view, err
}

// redirectURIs returns the addresses to which the provider sends browsers back.
func redirectURIs(controllers []ControllerView) []string {
	uris := []string{}
	for _, c := range controllers {
		if uri := c.Dashboard + "/"; c.Dashboard != "" && !slices.Contains(uris, uri) {
			uris = append(uris, uri)
		}
	}
	return uris
}

const endsLogins = "everybody who has logged in by single sign-on is logged out"

func (h SSOHandler) setSSO(ctx context.Context, r *Request, q SSOSettings) (Change, error) {
	r.readNewest(ctx)
	before, missing := r.State.SSO()
	provider, err := h.SSO.Configure(before.Provider, sso.Settings(q))
	if err != nil {
		return Change{}, err
	}
	var warnings []string
	// The dry run of a viewer must not make the controller send requests. Most settings need no provider.
	if r.may(admins) && (q.Issuer != "" || q.CA != "" || len(q.Scopes) > 0) {
		if warnings, err = h.SSO.Check(ctx, provider); err != nil {
			return Change{}, err
		}
	}
	fields := changedFields(viewSSO(before).Fields(), viewSSO(fleet.SSO{Provider: provider}).Fields())
	if q.ClientSecret != "" && len(before.Provider.Sealed) > 0 {
		fields = append(fields, Field{Name: "client_secret", Was: "(old secret)", Is: "(new secret)"})
	}
	if q.DeviceClientSecret != "" && len(before.Provider.DeviceSealed) > 0 {
		fields = append(fields, Field{Name: "device_client_secret", Was: "(old secret)", Is: "(new secret)"})
	}
	warnings = append(warnings, providerWarnings(before, provider)...)
	d := Difference{Kind: fleet.ObjectSSO, Name: provider.Issuer, Action: actionOf(missing == nil, true), Fields: fields}
	return h.Changer.changeOne(ctx, r, fleet.SetSSO{Provider: provider}, d, warnings...)
}

// providerWarnings returns what an admin may not expect of new settings.
func providerWarnings(before fleet.SSO, p fleet.SSOProvider) (warnings []string) {
	if len(before.Provider.Sealed) > 0 && len(p.Sealed) == 0 {
		warnings = append(warnings, "the client loses its secret, since the issuer is given without one; "+
			"if it needs a secret, add --client-secret-file")
	}
	switch was := before.Provider; {
	case p.DeviceClientID == "" || len(p.DeviceSealed) > 0:
	case len(was.DeviceSealed) > 0:
		warnings = append(warnings, "the device client loses its secret, since its id is given without one; "+
			"if it needs a secret, add --device-client-secret-file")
	case p.DeviceClientID == p.ClientID && p.DeviceClientID != was.DeviceClientID && len(p.Sealed) > 0:
		warnings = append(warnings, "logins on the command line use the client without its secret; "+
			"if they need the secret, run samara sso set --no-device-client")
	}
	switch {
	case len(before.Groups) == 0:
		return append(warnings, "nobody can log in until a group has a role: samara sso map GROUP --role ROLE")
	case before.Provider.Issuer != p.Issuer:
		return append(warnings, endsLogins+", and the roles now go to the new provider's groups of the same names")
	case !p.KeepsLoginsOf(before.Provider):
		return append(warnings, endsLogins)
	}
	return warnings
}

func (h SSOHandler) deleteSSO(ctx context.Context, r *Request, _ None) (Change, error) {
	before, _ := r.State.SSO()
	d := Difference{Kind: fleet.ObjectSSO, Name: before.Provider.Issuer, Action: "delete"}
	return h.Changer.changeOne(ctx, r, fleet.DeleteSSO{}, d, endsLogins)
}

func (h SSOHandler) revokeSSO(ctx context.Context, r *Request, _ None) (Change, error) {
	before, _ := r.State.SSO()
	d := Difference{Kind: fleet.ObjectSSO, Name: before.Provider.Issuer, Action: "set"}
	d.Fields = []Field{{Name: "logins", Was: "valid", Is: "revoked"}}
	return h.Changer.changeOne(ctx, r, fleet.RevokeSSO{}, d, endsLogins)
}

// logins returns the logins by single sign-on that the server accepts in the state of r.
func (r *Request) logins() []session.SSOLogin {
	return r.server.Sessions.Logins(r.server.Events, r.State, r.now())
}

func (h SSOHandler) listLogins(_ context.Context, r *Request, _ None) ([]session.SSOLogin, error) {
	return r.logins(), nil
}

// A PersonRequest names a person who logs in by single sign-on.
type PersonRequest struct {
	Person string `json:"person"` // such as mia@example.org or sso/mia@example.org
}

func (h SSOHandler) revokePerson(ctx context.Context, r *Request, q PersonRequest) (Change, error) {
	r.readNewest(ctx)
	r.rewindIfRepeated()
	name := session.ParsePerson(q.Person)
	d := Difference{Kind: fleet.ObjectSSOPerson, Name: name, Action: "set"}
	d.Fields = []Field{{Name: "logins", Was: "valid", Is: "revoked"}}
	warnings := session.RevocationWarnings(r.State, r.logins(), name)
	warnings = append(warnings, access.PersonLeftovers(r.State, name, r.now())...)
	done, err := h.Changer.changeOne(ctx, r, fleet.RevokeSSOPerson{Person: name}, d, warnings...)
	if errors.Is(err, fleet.ErrFormat) {
		err = fmt.Errorf("%w; until then, end all logins instead: samara sso revoke", err)
	}
	return done, err
}

func (h SSOHandler) mapGroup(ctx context.Context, r *Request, q fleet.SSOGroup) (Change, error) {
	r.readNewest(ctx)
	if err := r.CheckGrant(fmt.Sprintf("group %.80q", q.Group), q.Grant); err != nil {
		return Change{}, err
	}
	before, _ := r.State.SSO()
	was, mapped := before.Grant(q.Group)
	fields := func(g fleet.Grant) []Field {
		return []Field{{Name: "role", Is: string(g.Role)}, {Name: "nodes", Is: g.Nodes}}
	}
	d := Difference{Kind: fleet.ObjectSSOGroup, Name: q.Group, Action: actionOf(mapped, true)}
	d.Fields = changedFields(fields(was), fields(q.Grant))
	return h.Changer.changeOne(ctx, r, fleet.MapSSOGroup(q), d)
}

func (h SSOHandler) unmapGroup(ctx context.Context, r *Request, _ None) (Change, error) {
	d := Difference{Kind: fleet.ObjectSSOGroup, Name: r.PathValue("group"), Action: "delete"}
	return h.Changer.changeOne(ctx, r, fleet.UnmapSSOGroup{Group: d.Name}, d)
}
