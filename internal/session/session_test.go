package session

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
)

var start = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func issuer(controller, key string, started time.Time) *Issuer {
	return NewIssuer(controller, func() ([]byte, error) { return []byte(key), nil }, started)
}

// newTicket returns a ticket for head1 that is valid for a minute, of a session that lasts an hour.
func newTicket(t testing.TB) string {
	t.Helper()
	s := Session{ID: "s1", Role: fleet.UserViewer, Author: "root@local", Ends: start.Add(time.Hour).Unix()}
	ticket, err := issuer("head2", "key", start).Ticket(s, "head1", start, start.Add(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	return ticket
}

func checkRefusal(t *testing.T, what string, err error, want string) {
	t.Helper()
	if !errors.Is(err, fleet.ErrNotTrusted) || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: got %v, want ErrNotTrusted with %q", what, err, want)
	}
}

func TestTicketIsRefused(t *testing.T) {
	ticket := newTicket(t)
	_, token, err := issuer("head1", "key", start).Redeem(ticket, start)
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		at     *Issuer
		ticket string
		after  time.Duration
		want   string
	}{
		"at another controller": {issuer("head3", "key", start), ticket, 0, "is for controller head1"},
		"after a restart":       {issuer("head1", "key", start.Add(time.Second)), ticket, time.Second, "restarted"},
		"with other keys":       {issuer("head1", "new", start), ticket, 0, "older than the cluster's keys"},
		"when it has expired":   {issuer("head1", "key", start), ticket, time.Minute, "link has expired"},
		"cut short":             {issuer("head1", "key", start), ticket[:len(ticket)-4], 0, "incomplete"},
		"if it is a token":      {issuer("head1", "key", start), token, 0, "incomplete"},
	} {
		_, _, err := c.at.Redeem(c.ticket, start.Add(c.after))
		checkRefusal(t, name, err, c.want)
	}
}

func TestOneOfManyBrowsersRedeemsATicket(t *testing.T) {
	at, ticket := issuer("head1", "key", start), newTicket(t)
	var browsers sync.WaitGroup
	var logins atomic.Int32
	for i := range 8 {
		browsers.Go(func() {
			// Decoders of base64 skip line ends, so one ticket has many spellings.
			if _, _, err := at.Redeem(ticket+strings.Repeat("\n", i), start); err == nil {
				logins.Add(1)
			}
		})
	}
	if browsers.Wait(); logins.Load() != 1 {
		t.Errorf("got %d logins, want 1", logins.Load())
	}
}

func TestUsedTicketStaysRefusedWhenItIsForgotten(t *testing.T) {
	at, text := issuer("head1", "key", start), newTicket(t)
	if _, _, err := at.Redeem(text, start); err != nil {
		t.Fatal(err)
	}
	later := start.Add(time.Second)
	for i := range int64(maxUsed) {
		if err := at.use(ticket{Controller: "head1", Issued: later.UnixMicro() + i, Expires: 1 << 40}, later); err != nil {
			t.Fatal(err)
		}
	}
	if _, _, err := at.Redeem(text, later); err == nil || len(at.used) >= maxUsed {
		t.Errorf("got %v with %d tickets in memory, want a refusal and fewer", err, len(at.used))
	}
}

func TestTokenHoldsAtEveryControllerUntilItEnds(t *testing.T) {
	ticket := newTicket(t)
	want, token, err := issuer("head1", "key", start).Redeem(ticket, start)
	if err != nil {
		t.Fatal(err)
	}
	now := start.Add(30 * time.Minute)
	other := issuer("head3", "key", now)
	if got, err := other.Verify(token, now); got != want || err != nil {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	_, err = other.Verify(token, want.End())
	checkRefusal(t, "at its end", err, "session has expired")
	_, err = other.Verify(ticket, now)
	checkRefusal(t, "a ticket as a token", err, "incomplete")
	other.End(want.ID, now)
	_, err = other.Verify(token, now)
	checkRefusal(t, "after a logout", err, "logged out")
}

func FuzzTicket(f *testing.F) {
	f.Add(newTicket(f))
	f.Fuzz(func(t *testing.T, text string) {
		s, _, err := issuer("head1", "key", start).Redeem(text, start)
		if err == nil && (s.ID != "s1" || s.Role != fleet.UserViewer) {
			t.Errorf("%q is a ticket for %+v", text, s)
		}
	})
}
