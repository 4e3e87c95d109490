package fleet

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// The values of Operation.Kind for changes of single sign-on.
const (
	ObjectSSO       = "sso"        // with the actions add, set, delete and revoke
	ObjectSSOGroup  = "sso group"  // with add, set and delete
	ObjectSSOPerson = "sso person" // with revoke
)

// SSO is the single sign-on of a cluster. It is not part of the configuration, which operators change: it is neither
// exported nor rolled back.
type SSO struct {
	Provider SSOProvider `json:"provider"`
	Groups   []SSOGroup  `json:"groups,omitempty"` // sorted by name

	// Epoch is the revision that last ended all logins. A login carries it, and is valid only while it is the same.
	Epoch Revision `json:"epoch"`

	// PersonEpochs is the same for each person whose logins were revoked in this Epoch, by name. The state knows
	// nothing of the logins themselves, which need no quorum.
	PersonEpochs map[string]string `json:"person_epochs,omitempty" since:"18"`
}

// An SSOProvider is an OpenID Connect provider, and the cluster's registration there.
type SSOProvider struct {
	Issuer      string        `json:"issuer"`
	ClientID    string        `json:"client_id"`
	Sealed      Secret        `json:"sealed,omitempty"` // the client's secret, encrypted like a SecretFile
	CA          string        `json:"ca,omitempty"`     // PEM; trusted instead of the system's CAs
	Scopes      []string      `json:"scopes,omitempty"` // besides openid
	NameClaim   string        `json:"name_claim"`
	GroupsClaim string        `json:"groups_claim"`
	Life        time.Duration `json:"life_ns"` // how long a login lasts

	// DeviceClientID is the client for samara login, and DeviceSealed is its secret, if it has one. It may have the same
	// id as the usual client. If it is empty, ClientID is used, with Sealed.
	DeviceClientID string `json:"device_client_id,omitempty"`
	DeviceSealed   Secret `json:"device_sealed,omitempty" since:"18"`
}

// An SSOGroup gives a grant to the members of a group of the provider.
type SSOGroup struct {
	Group string `json:"group"`
	Grant
}

// Limits on single sign-on, which takes less than 2 MB of a snapshot.
const (
	MaxSSOGroups       = 256
	maxSSOPersonEpochs = 1000
	maxSSOText         = 512 // bytes of the issuer, a client id, a claim, a group, a person, or all scopes
	maxSSOPayload      = 64 << 10
)

// SSO returns the single sign-on of the cluster. The error wraps ErrNotFound.
func (s State) SSO() (SSO, error) {
	if s.sso == nil {
		return SSO{}, fmt.Errorf("single sign-on: %w; an admin sets it up with samara sso set", ErrNotFound)
	}
	return *s.sso, nil
}

// Grant returns what the members of a group may do; false if the group is not mapped.
func (s SSO) Grant(group string) (Grant, bool) {
	at, ok := s.find(group)
	if !ok {
		return Grant{}, false
	}
	return s.Groups[at].Grant, true
}

func (s SSO) find(group string) (at int, ok bool) {
	return slices.BinarySearchFunc(s.Groups, group, func(g SSOGroup, name string) int {
		return strings.Compare(g.Group, name)
	})
}

// KeepsLoginsOf reports whether logins stay valid when p replaces a provider. With another issuer or claim, their names
// and groups may mean something else.
func (p SSOProvider) KeepsLoginsOf(was SSOProvider) bool {
	return was.Issuer == p.Issuer && was.NameClaim == p.NameClaim && was.GroupsClaim == p.GroupsClaim
}

// SetSSO sets the provider, and keeps the groups. It may end all logins: see SSOProvider.KeepsLoginsOf.
type SetSSO struct {
	Provider SSOProvider `json:"provider"`
}

// Kind implements Command.
func (SetSSO) Kind() string { return "sso.set" }

func (c SetSSO) apply(s State, e entryContext) (State, error) {
	p := c.Provider
	if err := p.check(); err != nil {
		return s, err
	}
	sso, missing := s.SSO()
	if !p.KeepsLoginsOf(sso.Provider) {
		sso.Epoch, sso.PersonEpochs = e.rev, nil
	}
	sso.Provider = p
	s.sso, s.operation = &sso, &Operation{Kind: ObjectSSO, Name: p.Issuer, Action: "set"}
	if missing != nil {
		s.operation.Action = "add"
	}
	return s, nil
}

func (p SSOProvider) check() error {
	switch {
	case p.Issuer == "" || p.ClientID == "" || p.NameClaim == "" || p.GroupsClaim == "" || p.Life <= 0:
		return fmt.Errorf("%w single sign-on: want an issuer, a client id, both claims and a lifetime", ErrInvalid)
	case max(len(p.Sealed), len(p.DeviceSealed), len(p.CA)) > maxSSOPayload:
		return fmt.Errorf("%w single sign-on: the secret and the CA may have %d bytes each", ErrInvalid, maxSSOPayload)
	}
	scopes := strings.Join(p.Scopes, " ")
	for _, text := range []string{p.Issuer, p.ClientID, p.DeviceClientID, p.NameClaim, p.GroupsClaim, scopes} {
		if err := checkText("setting of single sign-on", text, maxSSOText); err != nil {
			return err
		}
	}
	return nil
}

// DeleteSSO removes the provider and all groups, which ends all logins.
type DeleteSSO struct{}

// Kind implements Command.
func (DeleteSSO) Kind() string { return "sso.delete" }

func (DeleteSSO) apply(s State, _ entryContext) (State, error) {
	sso, err := s.SSO()
	if err != nil {
		return s, err
	}
	s.sso, s.operation = nil, &Operation{Kind: ObjectSSO, Name: sso.Provider.Issuer, Action: "delete"}
	return s, nil
}

// RevokeSSO ends all logins. People can log in again.
type RevokeSSO struct{}

// Kind implements Command.
func (RevokeSSO) Kind() string { return "sso.revoke" }

func (RevokeSSO) apply(s State, e entryContext) (State, error) {
	sso, err := s.SSO()
	if err != nil {
		return s, err
	}
	sso.Epoch, sso.PersonEpochs = e.rev, nil
	s.sso, s.operation = &sso, &Operation{Kind: ObjectSSO, Name: sso.Provider.Issuer, Action: "revoke"}
	return s, nil
}

// RevokeSSOPerson ends all logins of one person, who can log in again.
type RevokeSSOPerson struct {
	Person string `json:"person"` // as in the history, without "sso/"
}

// Kind implements Command.
func (RevokeSSOPerson) Kind() string { return "sso.revoke-person" }

func (c RevokeSSOPerson) apply(s State, e entryContext) (State, error) {
	sso, err := s.SSO()
	if err != nil {
		return s, err
	}
	if c.Person == "" {
		return s, fmt.Errorf("%w person: the name is empty; samara sso logins lists the names", ErrInvalid)
	}
	if err := checkText("person", c.Person, maxSSOText); err != nil {
		return s, err
	}
	// The epoch is only compared for equality. It has the time because a restored cluster uses revisions again.
	epochs := map[string]string{}
	maps.Copy(epochs, sso.PersonEpochs)
	epochs[c.Person] = fmt.Sprintf("%d-%d", e.rev, e.at.Unix())
	if len(epochs) > maxSSOPersonEpochs { // to drop another person's epoch would make their logins valid again
		return s, fmt.Errorf("%w person %s: the logins of %d people are revoked already, which is the limit; "+
			"end all logins, which empties that list: samara sso revoke", ErrInvalid, c.Person, maxSSOPersonEpochs)
	}
	sso.PersonEpochs = epochs
	s.sso, s.operation = &sso, &Operation{Kind: ObjectSSOPerson, Name: c.Person, Action: "revoke"}
	return s, nil
}

// MapSSOGroup gives a grant to a group, in place of the one that it has.
type MapSSOGroup SSOGroup

// Kind implements Command.
func (MapSSOGroup) Kind() string { return "sso.map" }

func (c MapSSOGroup) apply(s State, _ entryContext) (State, error) {
	sso, err := s.SSO()
	if err != nil {
		return s, err
	}
	if c.Group == "" {
		return s, fmt.Errorf("%w group: its name is empty", ErrInvalid)
	}
	if err := checkText("group", c.Group, maxSSOText); err != nil {
		return s, err
	}
	if err := c.Check("group " + c.Group); err != nil {
		return s, err
	}
	change := Operation{Kind: ObjectSSOGroup, Name: c.Group, Action: "set", Role: c.Role, Nodes: c.Nodes}
	sso.Groups = slices.Clone(sso.Groups)
	switch at, mapped := sso.find(c.Group); {
	case mapped && sso.Groups[at].Grant == c.Grant:
		return s, nil
	case mapped:
		sso.Groups[at] = SSOGroup(c)
	case len(sso.Groups) >= MaxSSOGroups:
		return s, fmt.Errorf("%w group %s: %d are mapped already; unmap one first", ErrInvalid, c.Group, MaxSSOGroups)
	default:
		sso.Groups, change.Action = slices.Insert(sso.Groups, at, SSOGroup(c)), "add"
	}
	s.sso, s.operation = &sso, &change
	return s, nil
}

// UnmapSSOGroup takes the grant of a group away.
type UnmapSSOGroup struct {
	Group string `json:"group"`
}

// Kind implements Command.
func (UnmapSSOGroup) Kind() string { return "sso.unmap" }

func (c UnmapSSOGroup) apply(s State, _ entryContext) (State, error) {
	sso, err := s.SSO()
	if err != nil {
		return s, err
	}
	at, mapped := sso.find(c.Group)
	if !mapped {
		return s, fmt.Errorf("group %.80q: %w; samara sso show lists the mapped groups", c.Group, ErrNotFound)
	}
	was := sso.Groups[at]
	sso.Groups = slices.Concat(sso.Groups[:at], sso.Groups[at+1:])
	s.sso = &sso
	s.operation = &Operation{Kind: ObjectSSOGroup, Name: c.Group, Action: "delete", Role: was.Role, Nodes: was.Nodes}
	return s, nil
}
