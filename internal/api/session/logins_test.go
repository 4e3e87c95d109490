package session

import (
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/monitor/events"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

// stateWithStaff returns a state in which logins last an hour, and the group staff has a role.
func stateWithStaff(t *testing.T) fleet.State {
	provider := fleet.SSOProvider{Issuer: "a", ClientID: "x", NameClaim: "n", GroupsClaim: "g", Life: time.Hour}
	return statetest.Cluster(t, fleet.SetSSO{Provider: provider},
		fleet.MapSSOGroup{Group: "staff", Grant: fleet.Grant{Role: fleet.UserViewer}})
}

func staffLogin(state fleet.State, name string, now time.Time) Session {
	sso, _ := state.SSO()
	return OfPerson(name, []string{"staff"}, sso, now)
}

func revokeAt(t *testing.T, state fleet.State, name string, at time.Time) fleet.State {
	t.Helper()
	state, err := state.Apply(fleet.Entry{Command: fleet.RevokeSSOPerson{Person: name}, At: at}, state.Revision()+1)
	if err != nil {
		t.Fatal(err)
	}
	return state
}

func TestRevocationOfAPersonDependsOnNoClockAndNoOrderOfRevisions(t *testing.T) {
	before := stateWithStaff(t)
	revoked := revokeAt(t, before, "mia", start)
	restored := revokeAt(t, before, "mia", start.Add(time.Minute)) // it has the same revision
	early, late := staffLogin(before, "mia", start), staffLogin(revoked, "mia", start)
	for what, c := range map[string]struct {
		login Session
		state fleet.State
		want  error
	}{
		"a login from before":                {early, revoked, fleet.ErrRevoked},
		"its link":                           {Session{Author: early.Author}.Below(early), revoked, fleet.ErrRevoked},
		"one by a clock that is ahead":       {staffLogin(before, "mia", start.Add(time.Hour)), revoked, fleet.ErrRevoked},
		"a new one":                          {late, revoked, nil},
		"a new one by a clock that is late":  {staffLogin(revoked, "mia", start.Add(-time.Hour)), revoked, nil},
		"another person":                     {staffLogin(before, "ann", start), revoked, nil},
		"a revocation of another person":     {late, revokeAt(t, revoked, "ann", start), nil},
		"a second revocation":                {late, revokeAt(t, revoked, "mia", start), fleet.ErrRevoked},
		"all are revoked afterwards":         {early, statetest.Apply(t, revoked, fleet.RevokeSSO{}), fleet.ErrRevoked},
		"a restore loses the revocation":     {early, before, nil},
		"a revocation after the restore":     {early, restored, fleet.ErrRevoked},
		"it also ends logins of lost epochs": {late, restored, fleet.ErrRevoked},
	} {
		if _, err := c.login.Grants(c.state); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", what, err, c.want)
		}
	}
}

func TestTokenOfAnEarlierReleaseLastsUntilItsPersonIsRevoked(t *testing.T) {
	state, i := stateWithStaff(t), issuer("head1", "key")
	sso, _ := state.SSO()
	token, _ := i.sign("session", map[string]any{
		"i": "s1", "r": "sso", "a": "sso/mia", "e": start.Add(time.Hour).Unix(),
		"o": map[string]any{"g": []string{"staff"}, "e": sso.Epoch},
	})
	s, err := i.Verify(token, start)
	_, before := s.Grants(revokeAt(t, state, "ann", start))
	_, after := s.Grants(revokeAt(t, state, "mia", start))
	if err != nil || before != nil || !errors.Is(after, fleet.ErrRevoked) {
		t.Errorf("got %v, %v, and after the revocation %v; want only ErrRevoked", err, before, after)
	}
}

func TestEveryControllerListsTheLoginsOfAll(t *testing.T) {
	state, from := stateWithStaff(t), netip.MustParseAddr("10.1.0.9")
	logs := map[string]*events.Log{}
	for _, id := range []string{"head1", "head2", "head3"} {
		logs[id] = events.Open(events.Config{
			Controller: id, Logger: slog.New(slog.DiscardHandler), Now: func() time.Time { return start }, Sync: func() {},
		})
	}
	logIn := func(at, name string) Session {
		s := staffLogin(state, name, start)
		logs[at].Record(s.SSOEvent("dashboard", fleet.UserViewer, "u1", from))
		return s
	}
	mia := logIn("head1", "mia")
	logIn("head2", "mia")
	logIn("head3", "ann")
	logs["head2"].Record(logIn("head1", "tom").LogoutEvent("dashboard"))
	logs["head1"].Record(Login{Session: Session{Author: mia.Author}.Below(mia), Use: 7}.Event(fleet.UserViewer, from))
	logs["head3"].Record(events.Event{Kind: events.KindSession, Code: "login", User: "sso/old", Subject: "s1"})
	for _, to := range logs {
		for _, other := range logs {
			news, _ := other.Since(events.Cursor{})
			to.Merge(t.Context(), news)
		}
	}
	for what, c := range map[string]struct {
		state fleet.State
		after time.Duration
		want  string // each login has a star for each grant
	}{
		"at first":           {state, 0, "ann* mia* mia* old"},
		"they expire":        {state, time.Hour, ""},
		"mia is revoked":     {revokeAt(t, state, "mia", start), 0, "ann* old"},
		"old is revoked":     {revokeAt(t, state, "old", start), 0, "ann* mia* mia*"},
		"all are revoked":    {statetest.Apply(t, state, fleet.RevokeSSO{}), 0, "old"}, // its epoch is not recorded
		"no group is mapped": {statetest.Apply(t, state, fleet.UnmapSSOGroup{Group: "staff"}), 0, "ann mia mia old"},
		"the provider goes":  {statetest.Apply(t, state, fleet.DeleteSSO{}), 0, ""},
	} {
		for id, log := range logs {
			i := issuer(id, "key")
			all, _ := log.Since(events.Cursor{})
			i.Learn(all)
			var got []string
			for _, login := range i.Logins(log, c.state, start.Add(c.after)) {
				got = append(got, login.Person+strings.Repeat("*", len(login.Grants)))
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("%s, at %s: got %q, want %q", what, id, got, c.want)
			}
		}
	}
}

func TestParsePerson(t *testing.T) {
	for text, want := range map[string]string{
		"mia@example.org": "mia@example.org", "sso/mia": "mia", "Mia Berg": "Mia%20Berg", "sso/Mia%20Berg": "Mia%20Berg",
		"100%": "100%25", "a\nb": "a%0Ab", "sso/": "",
	} {
		if got := ParsePerson(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
