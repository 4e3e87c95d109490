package session

import (
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net/netip"
	"strconv"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

func TestLinkOfAPersonEndsWithItsOwnLogoutAndWithThatOfItsLogin(t *testing.T) {
	login := OfPerson("mia", nil, fleet.SSO{Provider: fleet.SSOProvider{Life: time.Hour}}, start)
	link := Session{ID: "link", Role: fleet.UserViewer, Ends: login.Ends}.Below(login)
	for name, c := range map[string]struct {
		ended, verified Session
		want            error
	}{
		"a link after its own logout":     {link, link, fleet.ErrNotTrusted},
		"a link after that of its login":  {login, link, fleet.ErrNotTrusted},
		"a login after that of its link":  {link, login, nil},
		"a link after that of a stranger": {Session{ID: "other"}, link, nil},
	} {
		i := issuer("head1", "key")
		i.Learn([]events.Event{c.ended.LogoutEvent("dashboard")})
		if _, err := i.Verify(must(i.Token(c.verified)), start); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

func TestOnlyItsOwnLoginUsesATicketUp(t *testing.T) {
	ticket := newTicket(t)
	login := must(issuer("head1", "key").Redeem(ticket, start))
	for name, change := range map[string]func(*events.Event){
		"a login at another controller": func(e *events.Event) { e.Controller = "head2" },
		"a login with another ticket":   func(e *events.Event) { e.Data += "1" },
		"an event of another kind":      func(e *events.Event) { e.Kind = "other" },
		"an event with another code":    func(e *events.Event) { e.Code = "other" },
	} {
		i, e := issuer("head1", "key"), login.Event(login.Role, netip.IPv6Loopback())
		e.Controller = "head1"
		change(&e)
		i.Learn([]events.Event{e})
		if _, err := i.Redeem(ticket, start); err != nil {
			t.Errorf("after %s: %v", name, err)
		}
	}
}

func TestSessionMayBeginAtMostAnHourAhead(t *testing.T) {
	i := issuer("head1", "key")
	for ahead, want := range map[time.Duration]error{time.Hour: nil, time.Hour + time.Second: fleet.ErrNotTrusted} {
		token := must(i.Token(Session{Began: start.Add(ahead).Unix(), Ends: start.Add(DefaultLife).Unix()}))
		if _, err := i.Verify(token, start); !errors.Is(err, want) {
			t.Errorf("%s ahead: got %v, want %v", ahead, err, want)
		}
	}
}

func TestTextThatIsNoTokenIsRefused(t *testing.T) {
	i := issuer("head1", "key")
	valid := Session{ID: "s1", Ends: start.Add(time.Hour).Unix()}
	for name, c := range map[string]struct{ token, want string }{
		"none":              {"", "you are not logged in; samara dashboard"},
		"a short one":       {"abcd", "incomplete"},
		"one with a suffix": {must(i.Token(valid)) + "!", "incomplete"},
		"a signed number":   {must(i.sign("session", 1)), "incomplete"},
	} {
		_, err := i.Verify(c.token, start)
		checkRefusal(t, name, err, c.want)
	}
}

func TestNothingIsSignedOrAcceptedWithoutTheKey(t *testing.T) {
	i := NewIssuer("head1", func() ([]byte, error) { return nil, fleet.ErrUnavailable })
	_, signing := i.Token(Session{})
	_, verifying := i.Verify(must(issuer("head1", "").Token(Session{Ends: start.Add(time.Hour).Unix()})), start)
	if !errors.Is(signing, fleet.ErrUnavailable) || !errors.Is(verifying, fleet.ErrUnavailable) {
		t.Errorf("got %v and %v, want the error of the key twice", signing, verifying)
	}
}

func TestLogoutIsForgottenOnlyForRoomAndAfterTheLongestLife(t *testing.T) {
	i, now := issuer("head1", "key"), start.Add(MaxLife)
	i.End("old", start.Add(-time.Second))
	for n := range maxUsed - 1 {
		i.End(strconv.Itoa(n), start)
	}
	i.End("new", now)
	if _, kept := i.ended["old"]; kept || len(i.ended) != maxUsed {
		t.Errorf("%d logouts are kept, the old one too: %t; want all others", len(i.ended), kept)
	}
}

func TestOnlyACertificateWithALoginHasASession(t *testing.T) {
	ca, key, err := identity.NewAuthority("test", start)
	if err != nil {
		t.Fatal(err)
	}
	authority := must(identity.ParseAuthority(ca, key))
	for _, login := range []string{"", `{"r":"sso"}`, `{"r":"admin","o":{}}`, `{"r":"sso","o":{},"i":1}`} {
		chain := must(authority.IssueLogin("mia", login, must(identity.ParseKey(key)).Public(), start,
			start.Add(time.Hour)))
		block, _ := pem.Decode(chain)
		_, err := issuer("head1", "key").VerifyCertificate(must(x509.ParseCertificate(block.Bytes)), start)
		checkRefusal(t, login, err, "has no login")
	}
	if chain, err := (Session{Author: "sso/mia"}).Certificate(authority, []byte("no request")); err == nil {
		t.Errorf("got the certificate %s for no request", chain)
	}
}
