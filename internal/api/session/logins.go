package session

// This file lists the logins by single sign-on. The list comes from the event log, and may lack a login, for example
// after a restore. A revocation does not depend on it.

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// loginData is the Data of the event of a login by single sign-on. Without its signature, a Session gives no access.
type loginData struct {
	Session Session    `json:"session"`
	Client  string     `json:"client"`
	From    netip.Addr `json:"from,omitzero"`
}

// An SSOLogin is a login by single sign-on. It includes the dashboard links that were made with it.
type SSOLogin struct {
	ID         string    `json:"id"`
	Person     string    `json:"person"`     // as in the history, without "sso/"
	Controller string    `json:"controller"` // at which it began; it is valid at all
	Began      time.Time `json:"began"`

	// The remaining fields are absent if an earlier release has recorded the login, which may then have ended.
	Expires time.Time     `json:"expires,omitzero"`
	Client  string        `json:"client,omitempty"` // "dashboard" or "command line"
	From    netip.Addr    `json:"from,omitzero"`
	Grants  []fleet.Grant `json:"grants,omitempty"` // the present rights; none while no group has a role
}

// Logins returns the logins in a log that have not ended, by person and then the earliest first. It is never nil.
func (i *Issuer) Logins(log *events.Log, state fleet.State, now time.Time) []SSOLogin {
	logins := []SSOLogin{}
	sso, _ := state.SSO()
	recorded, _ := log.OfKinds([]events.Kind{events.KindSession})
	for _, e := range recorded {
		if e.Code != codeLogin || !strings.HasPrefix(e.User, personPrefix) {
			continue
		}
		var data loginData
		if e.Data == "" { // An earlier release has recorded it, so assume the present settings.
			data.Session = Session{ID: e.Subject, Author: e.User, Ends: e.Time.Add(sso.Provider.Life).Unix()}
			data.Session.Person = &Person{Epoch: sso.Epoch}
		} else if json.Unmarshal([]byte(e.Data), &data) != nil || data.Session.Person == nil {
			continue // the login of a link
		}
		s := data.Session
		if s.isRevoked(state) || i.checkSession(s, now) != nil {
			continue
		}
		login := SSOLogin{ID: s.ID, Person: s.personName(), Controller: e.Controller, Began: e.Time}
		if e.Data != "" {
			login.Expires, login.Client, login.From, login.Grants = s.End(), data.Client, data.From, s.groupGrants(state)
		}
		logins = append(logins, login)
	}
	slices.SortStableFunc(logins, func(a, b SSOLogin) int { return strings.Compare(a.Person, b.Person) })
	return logins
}

// People returns the names of those who have some logins, which are sorted by person.
func People(logins []SSOLogin) (names []string) {
	for _, login := range logins {
		names = append(names, login.Person)
	}
	return slices.Compact(names)
}

// ParsePerson returns the name that a person has in logins. The text may have the prefix "sso/" of the history, and may
// be escaped as it is there, or not.
func ParsePerson(text string) string {
	name := strings.TrimPrefix(text, personPrefix)
	if plain, err := url.PathUnescape(name); err == nil {
		name = plain
	}
	return url.PathEscape(name)
}

// RevocationWarnings returns what an admin may not expect of revoking a person, given all logins before that.
func RevocationWarnings(state fleet.State, logins []SSOLogin, person string) []string {
	warnings := []string{person + " can log in again, unless you remove them or their groups at the provider"}
	if people := People(logins); !slices.Contains(people, person) {
		warnings = append(warnings, fmt.Sprintf("samara sso logins lists no login of %s, so check the name%s",
			person, phrase.Hint(person, people)))
	}
	if _, exists := state.User(person); exists {
		warnings = append(warnings, fmt.Sprintf("the user %s keeps their certificates; to revoke those too: %s",
			person, phrase.Command("user", "delete", person)))
	}
	return warnings
}

// LoginAdvice returns how to end the logins of a person with the name of a user, or "" if there are none.
func LoginAdvice(logins []SSOLogin, user string) string {
	person := ParsePerson(user)
	if !slices.Contains(People(logins), person) {
		return ""
	}
	return fmt.Sprintf("%s%s is logged in by single sign-on; to end that: %s",
		personPrefix, person, phrase.Command("sso", "revoke", person))
}
