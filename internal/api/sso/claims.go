package sso

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A Person is who has logged in.
type Person struct {
	// Name is for audit records, and gives no rights. It is escaped like a part of a URL's path, so it is one word of
	// ASCII without a slash, and does not look like the name of somebody else.
	Name    string
	Subject string   // the provider's id of the person, which unlike a name never changes; escaped likewise
	Groups  []string // those that are mapped, sorted; at least one
}

// Bounds of a Person, in bytes. A login travels in a certificate, a link or the header of a request.
const (
	maxName   = 256
	maxGroups = 4 << 10
)

// claims are the content of an ID token, or of an answer of the UserInfo endpoint.
type claims map[string]any

// identify returns the person of a verified ID token. It asks the UserInfo endpoint for what the token lacks.
func identify(
	ctx context.Context, s fleet.SSO, provider *oidc.Provider, token *oauth2.Token, id *oidc.IDToken,
) (Person, error) {
	var inToken claims
	if err := id.Claims(&inToken); err != nil {
		return Person{}, providerError(s.Provider, err)
	}
	forName, forGroups := inToken, inToken
	_, noName := inToken.name(s.Provider.NameClaim)
	noGroups := inToken.find(s.Provider.GroupsClaim) == nil && !inToken.omitsGroups(s.Provider.GroupsClaim)
	if (noName != nil || noGroups) && provider.UserInfoEndpoint() != "" {
		info, err := userInfo(ctx, provider, token, id.Subject)
		if err != nil {
			return Person{}, providerError(s.Provider, err)
		}
		if noName != nil && info.find(s.Provider.NameClaim) != nil {
			forName = info
		}
		if noGroups {
			forGroups = info
		}
	}
	return newPerson(s, id.Subject, forName, forGroups)
}

func userInfo(ctx context.Context, provider *oidc.Provider, token *oauth2.Token, subject string) (c claims, err error) {
	info, err := provider.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if err != nil {
		return nil, fmt.Errorf("userinfo: %w", err)
	}
	if info.Subject != subject { // OpenID Connect Core 1.0, 5.3.2
		return nil, errors.New("userinfo: it is about another person than the ID token")
	}
	err = info.Claims(&c)
	return c, err
}

// newPerson returns the person with the name in some claims, and the groups in others. The error is a *Refusal.
func newPerson(s fleet.SSO, subject string, forName, forGroups claims) (Person, error) {
	p := Person{Subject: phrase.Cut(url.PathEscape(subject), maxName)}
	name, err := forName.name(s.Provider.NameClaim)
	if err != nil {
		return p, &Refusal{
			Reason: fmt.Sprintf("subject %s: %s", p.Subject, err),
			Advice: "an admin can correct that at the provider, or choose another claim: " +
				"samara sso set --name-claim CLAIM",
		}
	}
	p.Name = name
	claim := s.Provider.GroupsClaim
	all := forGroups.groups(claim)
	p.Groups = slices.DeleteFunc(slices.Clone(all), func(group string) bool {
		_, mapped := s.Grant(group)
		return !mapped
	})
	refuse := func(reason, advice string) (Person, error) { return p, &Refusal{name, reason, advice} }
	switch {
	case len(all) == 0 && forGroups.omitsGroups(claim):
		return refuse(name+" is in more groups than the provider puts into a token",
			"an admin must have the provider send only the groups that are assigned to Samara")
	case len(all) == 0:
		return refuse(fmt.Sprintf("the provider names no group of %s in the claim %q", name, claim),
			"ask an admin to add you to a group, or to have the provider put that claim into the ID token")
	case len(p.Groups) == 0:
		return refuse("no group of "+name+" has a role in this cluster",
			"ask an admin for access; your groups are "+quote(phrase.List(all, 10)))
	case len(strings.Join(p.Groups, ",")) > maxGroups:
		return refuse(fmt.Sprintf("%s is in %d mapped groups, which are too many for a login", name, len(p.Groups)),
			"ask an admin to remove you from those that you do not need")
	}
	return p, nil
}

// find returns a claim, or nil. Unless a claim has the whole name, dots lead into objects, as in realm_access.roles.
func (c claims) find(name string) any {
	if value, ok := c[name]; ok {
		return value
	}
	first, rest, _ := strings.Cut(name, ".")
	if inner, ok := c[first].(map[string]any); ok {
		return claims(inner).find(rest)
	}
	return nil
}

// name returns Person.Name.
func (c claims) name(claim string) (string, error) {
	text, _ := c.find(claim).(string)
	name := url.PathEscape(text)
	switch verified := c["email_verified"]; {
	case name == "":
		return "", fmt.Errorf("the provider sends no claim %q with a name", claim)
	case len(name) > maxName:
		return "", fmt.Errorf("the claim %q is longer than %d characters", claim, maxName)
	case claim == "email" && verified != true && verified != "true": // people could enter the address of another
		return "", fmt.Errorf("the provider has not verified the address %s", name)
	}
	return name, nil
}

// groups returns the groups in a claim, sorted. Some providers send a single group as a string.
func (c claims) groups(claim string) (groups []string) {
	items, isList := c.find(claim).([]any)
	if !isList {
		items = []any{c.find(claim)}
	}
	for _, item := range items {
		if group, _ := item.(string); group != "" {
			groups = append(groups, group)
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// omitsGroups reports whether the claims only say where the groups can be fetched. Entra ID does that for a person with
// more than 200 groups, and calls it a group overage.
func (c claims) omitsGroups(claim string) bool { return c.find("_claim_names."+claim) != nil }
