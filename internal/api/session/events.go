package session

import (
	"fmt"
	"net/netip"
	"strconv"

	"github.com/samara-hpc/samara/internal/monitor/events"
)

// The events of sessions are their audit record, and the memory of an Issuer: they reach the other controllers without
// a quorum, and outlast a restart.

// The codes of events. The subject of each is the ID of its session.
const (
	codeLogin  = "login" // its data is the Use
	codeLogout = "logout"
)

func (s Session) event(code, text string) events.Event {
	return events.Event{Kind: events.KindSession, User: s.Author, Login: s.Account, Code: code, Subject: s.ID, Text: text}
}

// Event returns the event of a login from an address.
func (l Login) Event(from netip.Addr) events.Event {
	e := l.event(codeLogin, fmt.Sprintf("dashboard login as %s from %s", l.Role, from))
	e.Data = strconv.FormatInt(int64(l.Use), 10)
	return e
}

// LogoutEvent returns the event that ends s.
func (s Session) LogoutEvent() events.Event { return s.event(codeLogout, "dashboard logout") }

// Learn takes note of the logins and logouts among events, of any controller.
func (i *Issuer) Learn(news []events.Event) {
	for _, e := range news {
		switch {
		case e.Kind != events.KindSession:
		case e.Code == codeLogout:
			i.End(e.Subject, e.Time)
		case e.Code == codeLogin && e.Controller == i.controller:
			use, _ := strconv.ParseInt(e.Data, 10, 64) // a malformed one is 0, which no ticket has
			i.use(e.Subject, Use(use), e.Time)
		}
	}
}
