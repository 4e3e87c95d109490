package fleet

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

func TestSingleSignOn(t *testing.T) {
	set := func(issuer, client string) Command {
		return SetSSO{SSOProvider{Issuer: issuer, ClientID: client, NameClaim: "n", GroupsClaim: "g", Life: time.Hour}}
	}
	grant := func(group string, role UserRole) Command { return MapSSOGroup{group, Grant{Role: role}} }
	a, staff := set("a", "x"), grant("staff", UserViewer)
	tooLong := a.(SetSSO)
	tooLong.Provider.DeviceSealed = make(Secret, maxSSOPayload+1)
	tooMany := []Command{a}
	for i := range MaxSSOGroups + 1 {
		tooMany = append(tooMany, grant(fmt.Sprint(i), UserViewer))
	}
	for what, c := range map[string]struct {
		commands []Command
		want     string // the issuer, the number of the command that began the epoch, and the role of staff
		err      error  // of the last command
	}{
		"a group needs a provider":     {[]Command{staff}, "", ErrNotFound},
		"a provider needs a client":    {[]Command{set("a", "")}, "", ErrInvalid},
		"another client keeps logins":  {[]Command{a, staff, set("a", "y")}, "a 1 viewer", nil},
		"another issuer ends logins":   {[]Command{a, staff, set("b", "x")}, "b 3 viewer", nil},
		"revoking ends logins":         {[]Command{a, staff, RevokeSSO{}}, "a 3 viewer", nil},
		"deleting ends all":            {[]Command{a, staff, DeleteSSO{}, a}, "a 4 ", nil},
		"a role is replaced":           {[]Command{a, staff, grant("staff", UserAdmin)}, "a 1 admin", nil},
		"a group is unmapped":          {[]Command{a, staff, UnmapSSOGroup{"staff"}}, "a 1 ", nil},
		"nothing to unmap":             {[]Command{a, UnmapSSOGroup{"staff"}}, "a 1 ", ErrNotFound},
		"a technician needs nodes":     {[]Command{a, grant("staff", UserTechnician)}, "a 1 ", ErrInvalid},
		"a group has no control codes": {[]Command{a, grant("a\nb", UserViewer)}, "a 1 ", ErrInvalid},
		"too long a secret":            {[]Command{tooLong}, "", ErrInvalid},
		"too many groups":              {tooMany, "a 1 ", ErrInvalid},
	} {
		s := start(t)
		first := s.Revision()
		var err error
		for _, command := range c.commands {
			s, err = s.Apply(Entry{Command: command}, s.Revision()+1)
		}
		got := ""
		if sso, err := reread(t, s).SSO(); err == nil {
			g, _ := sso.Grant("staff")
			got = fmt.Sprintf("%s %d %s", sso.Provider.Issuer, sso.Epoch-first, g.Role)
		}
		if got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: got %q, %v; want %q, %v", what, got, err, c.want, c.err)
		}
	}
}

func TestPeopleWithRevokedLoginsAreBounded(t *testing.T) {
	provider := SSOProvider{Issuer: "a", ClientID: "x", NameClaim: "n", GroupsClaim: "g", Life: time.Hour}
	full := start(t)
	apply := func(s State, c Command) (State, error) { return s.Apply(Entry{Command: c}, s.Revision()+1) }
	if _, err := apply(full, RevokeSSOPerson{"mia"}); !errors.Is(err, ErrNotFound) {
		t.Errorf("without a provider: got %v, want ErrNotFound", err)
	}
	full, _ = apply(full, SetFormat{Format: Format})
	full, _ = apply(full, SetSSO{provider})
	for i := range maxSSOPersonEpochs {
		full, _ = apply(full, RevokeSSOPerson{fmt.Sprint("p", i)})
	}
	otherClient, otherIssuer := provider, provider
	otherClient.ClientID, otherIssuer.Issuer = "y", "b"
	for what, c := range map[string]struct {
		command Command
		want    int // people with an epoch
		err     error
	}{
		"one more is refused":          {RevokeSSOPerson{"mia"}, maxSSOPersonEpochs, ErrInvalid},
		"one of them is revoked again": {RevokeSSOPerson{"p1"}, maxSSOPersonEpochs, nil},
		"a name is not empty":          {RevokeSSOPerson{}, maxSSOPersonEpochs, ErrInvalid},
		"another client keeps them":    {SetSSO{otherClient}, maxSSOPersonEpochs, nil},
		"another issuer drops them":    {SetSSO{otherIssuer}, 0, nil},
		"revoking all drops them":      {RevokeSSO{}, 0, nil},
	} {
		s, err := apply(full, c.command)
		if sso, _ := reread(t, s).SSO(); len(sso.PersonEpochs) != c.want || !errors.Is(err, c.err) {
			t.Errorf("%s: got %d people, %v; want %d, %v", what, len(sso.PersonEpochs), err, c.want, c.err)
		}
	}
}
