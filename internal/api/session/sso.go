package session

// This file has the sessions of people who have logged in by single sign-on.

import (
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// roleSSO is the Role of a person's session. Releases without single sign-on ignore its groups, and give no rights to a
// role that they do not know.
const roleSSO = fleet.UserRole(identity.RoleSSO)

// A Person is the part of a session that only single sign-on uses.
type Person struct {
	Groups []string       `json:"g"` // the groups that had a role at the login
	Epoch  fleet.Revision `json:"e"` // fleet.SSO.Epoch

	OwnEpoch string `json:"o,omitempty"` // the person's entry in fleet.SSO.PersonEpochs

	// Those of a link that the person has made:
	Most   fleet.UserRole `json:"m,omitempty"` // the highest role that it gives
	Parent string         `json:"p,omitempty"` // the ID of the person's login, with which it ends
}

// OfPerson returns a new session of a person who has just logged in.
func OfPerson(name string, groups []string, sso fleet.SSO, now time.Time) Session {
	return Session{
		ID:     NewID(),
		Role:   roleSSO,
		Author: identity.Subject{Role: identity.RoleSSO, Name: name}.String(),
		Began:  now.Unix(),
		Ends:   now.Add(sso.Provider.Life).Unix(),
		Person: &Person{Groups: groups, Epoch: sso.Epoch, OwnEpoch: sso.PersonEpochs[name]},
	}
}

// Below returns s, the session of a link, as a part of the login of the person who asks for it.
func (s Session) Below(login Session) Session {
	p := *login.Person
	p.Most, p.Parent = s.Role, login.ID
	s.Role, s.Person = roleSSO, &p
	return s
}

// personPrefix begins the name of a person in audit records.
const personPrefix = string(identity.RoleSSO) + "/"

// personName returns the name of the person who holds s.
func (s Session) personName() string { return strings.TrimPrefix(s.Author, personPrefix) }

// isRevoked reports whether a person's session was revoked, alone or with all others.
func (s Session) isRevoked(state fleet.State) bool {
	sso, err := state.SSO()
	return err != nil || s.Person.Epoch != sso.Epoch || s.Person.OwnEpoch != sso.PersonEpochs[s.personName()]
}

// groupGrants returns the grants that the groups of a person's session have in a state.
func (s Session) groupGrants(state fleet.State) (grants []fleet.Grant) {
	if s.isRevoked(state) {
		return nil
	}
	sso, _ := state.SSO()
	for _, group := range s.Person.Groups {
		if g, mapped := sso.Grant(group); mapped {
			grants = append(grants, g)
		}
	}
	return grants
}

// Token returns the token of a session that has no link.
func (i *Issuer) Token(s Session) (string, error) { return i.sign("session", s) }

// Certificate returns the PEM chain of a certificate that carries s, for the key of a certificate request.
func (s Session) Certificate(a *identity.Authority, csr []byte) ([]byte, error) {
	key, err := identity.RequestKey(csr)
	if err != nil {
		return nil, err
	}
	login, err := json.Marshal(s)
	if err != nil {
		return nil, fmt.Errorf("encode login: %w", err)
	}
	return a.IssueLogin(s.personName(), string(login), key, time.Unix(s.Began, 0), s.End())
}

// VerifyCertificate is Verify for the result of Session.Certificate, whose signature the caller has verified.
func (i *Issuer) VerifyCertificate(c *x509.Certificate, now time.Time) (s Session, err error) {
	if json.Unmarshal([]byte(identity.CertLogin(c)), &s) != nil || s.Role != roleSSO || s.Person == nil {
		return Session{}, Session{Role: roleSSO}.refuse("the certificate has no login")
	}
	return s, i.checkSession(s, now)
}

// SSOEvent returns the event of a person's login to a client, such as "dashboard". subject is the provider's id of the
// person.
func (s Session) SSOEvent(client string, role fleet.UserRole, subject string, from netip.Addr) events.Event {
	e := s.event(codeLogin, fmt.Sprintf("%s login as %s from %s by single sign-on (subject %s; groups %s)",
		client, role, from, subject, phrase.List(s.Person.Groups, 5)))
	data, _ := json.Marshal(loginData{s, client, from}) // these types always encode
	e.Data = string(data)
	return e
}
