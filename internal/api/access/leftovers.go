package access

import (
	"fmt"
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/change/outage"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// UserLeftovers returns warnings about what a user has begun, and what stays in force when the user is deleted. That
// includes what they began with another role, since a change of the role deletes the user and adds them again.
func UserLeftovers(state fleet.State, name string, now time.Time) []string {
	var authors []string
	for _, role := range Roles() {
		authors = append(authors, string(role)+"/"+name)
	}
	return leftovers(state, name, authors, now)
}

// PersonLeftovers is UserLeftovers for a person whose logins by single sign-on are revoked.
func PersonLeftovers(state fleet.State, name string, now time.Time) []string {
	author := identity.Subject{Role: identity.RoleSSO, Name: name}.String()
	return leftovers(state, author, []string{author}, now)
}

// leftovers returns the warnings about somebody who has some names in audit records.
func leftovers(state fleet.State, who string, authors []string, now time.Time) (warnings []string) {
	isTheirs := func(author string) bool { return slices.Contains(authors, author) }
	var silences, maintenances, requests, outages, operations, users []string
	for _, s := range state.Silences(now) {
		if isTheirs(s.Author) {
			silences = append(silences, s.Code+" until "+s.Until.Format(time.DateOnly))
		}
	}
	for m := range state.Maintenances() {
		if isTheirs(m.Author) {
			maintenances = append(maintenances, m.Node)
		}
		if m.Replacement != nil && isTheirs(m.Replacement.Author) {
			requests = append(requests, m.Node)
		}
	}
	for _, r := range outage.WithOperations(state) {
		switch at := outage.PlannedFor(r); {
		case !isTheirs(r.Author) || r.State.Ended():
		case !at.IsZero():
			outages = append(outages, r.Name+" on "+at.Format(time.DateOnly))
		default:
			operations = append(operations, fmt.Sprintf("%s (%s)", r.Name, r.State))
		}
	}
	for u := range state.Users() {
		valid, _ := u.Unexpired(now)
		issued := slices.ContainsFunc(valid.Certificates, func(c fleet.Certificate) bool { return isTheirs(c.IssuedBy) })
		if issued && u.Name != who {
			users = append(users, fmt.Sprintf("%s (%s)", u.Name, u.Role))
		}
	}
	webhooks, tokens := recordedLeftovers(state, isTheirs, now)
	const most = 10
	warn := func(what, list, command string) {
		if list != "" {
			warnings = append(warnings, fmt.Sprintf("%s leaves behind %s %s; see: %s", who, what, list, command))
		}
	}
	warn("silences of", phrase.List(silences, most), "samara problem silences")
	warn("the maintenance of", fleet.FoldNames(maintenances), "samara maintenance list")
	warn("requests for new parts of", fleet.FoldNames(requests), "samara maintenance list")
	warn("the planned outages", phrase.List(outages, most), "samara operation list")
	warn("the operations", phrase.List(operations, most), "samara operation list")
	warn("certificates of the users", phrase.List(users, most), "samara user list")
	warn("the webhooks", phrase.List(webhooks, most), "samara webhook list")
	if len(tokens) > 0 {
		warnings = append(warnings, fmt.Sprintf("%s leaves behind tokens with which a controller may still join, made on "+
			"%s; they cannot be revoked, so watch for unknown controllers: samara controller list",
			who, phrase.List(tokens, most)))
	}
	return warnings
}

// MaxTokenLife bounds the time for which a token lets a controller join.
const MaxTokenLife = 7 * 24 * time.Hour

// recordedLeftovers returns what only the history attributes to somebody: the names of webhooks, and the times of the
// join tokens that may not have expired.
func recordedLeftovers(state fleet.State, isTheirs func(string) bool, now time.Time) (webhooks, tokens []string) {
	for r := range state.Records() {
		if !isTheirs(r.Author) {
			continue
		}
		if r.Kind == (fleet.AddJoinToken{}).Kind() && now.Sub(r.At) < MaxTokenLife {
			tokens = append(tokens, r.At.Format("2006-01-02 15:04 MST"))
		}
		for w := range state.Webhooks() {
			if w.Revision == r.Revision {
				webhooks = append(webhooks, w.Name)
			}
		}
	}
	return webhooks, tokens
}
