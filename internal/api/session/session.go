// Package session logs browsers in without passwords. A user of the API gets a ticket, which one controller exchanges
// once for the token of a session. A person who logs in by single sign-on gets a session too, as a token or, for the
// command line, as a certificate.
//
// Tickets and tokens are signed with a key that all controllers share, and are not stored. So a login needs no quorum,
// and a session outlasts its controller.
package session

import (
	"cmp"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// Lifetimes of sessions and of unused tickets.
const (
	DefaultLife  = 12 * time.Hour
	DefaultValid = 10 * time.Minute
	MaxLife      = 90 * 24 * time.Hour
)

// A Session is what its holder may do, and for whom. The short keys keep links short.
type Session struct {
	ID      string         `json:"i"` // not secret; the same at every controller
	Role    fleet.UserRole `json:"r"`
	Author  string         `json:"a"`           // for audit records
	Account string         `json:"l,omitempty"` // events.Event.Login
	User    string         `json:"u,omitempty"` // "" for root on a controller, who cannot be deleted
	Serial  string         `json:"s,omitempty"` // of the certificate with which User asked for the ticket
	Ends    int64          `json:"e"`           // seconds since 1970

	Began int64 `json:"b,omitempty"` // when its ticket was made, likewise; tickets lack it

	Person *Person `json:"o,omitempty"` // nil without single sign-on
}

// NewID returns the ID of a new session.
func NewID() string { return strings.ToLower(rand.Text()[:16]) }

// End returns when s expires.
func (s Session) End() time.Time { return time.Unix(s.Ends, 0).UTC() }

// Grants returns the rights of s in a state: those that its owner has there, up to the role of its link. If there are
// none, the error wraps fleet.ErrRevoked.
func (s Session) Grants(state fleet.State) ([]fleet.Grant, error) {
	var grants []fleet.Grant
	most, advice := s.Role, "an admin can restore it with samara user add"
	switch u, _ := state.User(s.User); {
	case s.Person != nil:
		grants, most, advice = s.groupGrants(state), cmp.Or(s.Person.Most, fleet.UserAdmin), logInAgain
	case s.User == "":
		grants = []fleet.Grant{{Role: fleet.UserAdmin}}
	default:
		if _, ok := u.Certificate(s.Serial); ok {
			grants = []fleet.Grant{u.Grant()}
		}
	}
	if grants = lower(grants, most); len(grants) == 0 {
		return nil, fmt.Errorf("the access of %s was %w; %s", s.Author, fleet.ErrRevoked, advice)
	}
	return grants, nil
}

// lower returns what is left of some grants if no role may be above most. An unknown role leaves nothing.
func lower(grants []fleet.Grant, most fleet.UserRole) (left []fleet.Grant) {
	for _, g := range grants {
		switch {
		case access.Includes(most, g.Role):
			left = append(left, g)
		case !access.Includes(g.Role, most):
		case g.Role == fleet.UserTechnician && g.Nodes != access.AllNodes: // a lower role would see all nodes
		case most == fleet.UserTechnician:
			left = append(left, fleet.Grant{Role: most, Nodes: access.AllNodes})
		default:
			left = append(left, fleet.Grant{Role: most})
		}
	}
	return left
}

type ticket struct {
	Session
	Use        Use    `json:"t"`
	Controller string `json:"c"`
	Expires    int64  `json:"x"` // seconds since 1970
}

// A Use names one ticket of a session. It is the time at which the ticket was made, in microseconds since 1970.
type Use int64

type usedTicket struct {
	session string
	use     Use
}

// maxAhead is how much the clock of the controller that made a ticket may be ahead.
const maxAhead = time.Hour

// maxUsed bounds the used tickets, and the ended sessions, that a controller remembers.
const maxUsed = 100_000

// An Issuer makes and verifies the tickets and tokens of one controller. Before it serves, it must Learn the
// events that the controller has. Its methods are safe for concurrent use.
type Issuer struct {
	controller string
	key        func() ([]byte, error)

	mu    sync.Mutex
	used  map[usedTicket]bool
	since Use                  // earlier tickets are refused, since used was emptied then
	ended map[string]time.Time // sessions whose users have logged out, by ID
}

// NewIssuer returns the Issuer of a controller. key returns the cluster's present key.
func NewIssuer(controller string, key func() ([]byte, error)) *Issuer {
	return &Issuer{controller: controller, key: key, used: map[usedTicket]bool{}, ended: map[string]time.Time{}}
}

// Ticket returns a ticket for s that one controller redeems once, until it expires.
func (i *Issuer) Ticket(s Session, controller string, now, expires time.Time) (string, error) {
	return i.sign("link", ticket{s, Use(now.UnixMicro()), controller, expires.Unix()})
}

// A Login is a redeemed ticket.
type Login struct {
	Session
	Use   Use
	Token string
}

// Redeem uses a ticket up. A refusal wraps fleet.ErrNotTrusted.
func (i *Issuer) Redeem(text string, now time.Time) (Login, error) {
	var t ticket
	err := i.open("link", text, &t)
	begun := t.Session
	begun.Began = time.UnixMicro(int64(t.Use)).Unix()
	if err == nil {
		err = i.checkSession(begun, now)
	}
	switch {
	case err != nil:
		return Login{}, err
	case t.Controller != i.controller:
		return Login{}, refuse("this link is for controller " + t.Controller + ", and has reached " + i.controller)
	case now.Unix() >= t.Expires:
		return Login{}, refuse("this link has expired")
	case i.use(t.ID, t.Use, now):
		return Login{}, refuse("this link was used already")
	}
	token, err := i.Token(begun)
	return Login{begun, t.Use, token}, err
}

// use notes that a ticket of a session was redeemed at a time, and reports whether it may have been before.
func (i *Issuer) use(id string, use Use, at time.Time) (before bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if use < i.since || i.used[usedTicket{id, use}] {
		return true
	}
	if len(i.used) >= maxUsed {
		i.used, i.since = map[usedTicket]bool{}, Use(at.UnixMicro())
	}
	i.used[usedTicket{id, use}] = true
	return false
}

// Verify returns the session of a token. A refusal wraps fleet.ErrNotTrusted. Session.Grants says if it was revoked.
func (i *Issuer) Verify(token string, now time.Time) (s Session, err error) {
	if token == "" {
		return s, refuse("you are not logged in")
	}
	if err := i.open("session", token, &s); err != nil {
		return s, err
	}
	return s, i.checkSession(s, now)
}

func (i *Issuer) checkSession(s Session, now time.Time) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	_, ended := i.ended[s.ID]
	if !ended && s.Person != nil {
		_, ended = i.ended[s.Person.Parent]
	}
	if ended {
		return s.refuse("you have logged out")
	}
	if !now.Before(s.End()) {
		return s.refuse("the session has expired")
	}
	if time.Unix(s.Began, 0).Sub(now) > maxAhead { // it would outlast its life by as much
		return s.refuse("the session begins in the future, so the clock of a controller is or was wrong")
	}
	return nil
}

// End refuses the tokens and tickets of a session whose user logged out at a time.
func (i *Issuer) End(id string, at time.Time) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.ended) >= maxUsed { // not earlier: a time from a clock that was ahead would revive the other sessions
		maps.DeleteFunc(i.ended, func(_ string, ended time.Time) bool { return at.Sub(ended) > MaxLife })
	}
	i.ended[id] = at
}

func refuse(why string) error {
	return fmt.Errorf("%w: %s; samara dashboard prints a new link", fleet.ErrNotTrusted, why)
}

const logInAgain = "log in again, on the command line with samara login"

// refuse is the function refuse, with the advice that fits s.
func (s Session) refuse(why string) error {
	if s.Role == roleSSO {
		return fmt.Errorf("%w: %s; %s", fleet.ErrNotTrusted, why, logInAgain)
	}
	return refuse(why)
}

// macSize is the length of a signature in bytes: half of the hash, the least that RFC 2104 recommends.
const macSize = sha256.Size / 2

// mac returns the signature of a payload. The purpose keeps a ticket from passing for a token.
func (i *Issuer) mac(purpose string, payload []byte) ([]byte, error) {
	key, err := i.key()
	if err != nil {
		return nil, fmt.Errorf("key of sessions: %w", err)
	}
	h := hmac.New(sha256.New, key)
	h.Write([]byte(purpose + "\x00"))
	h.Write(payload)
	return h.Sum(nil)[:macSize], nil
}

func (i *Issuer) sign(purpose string, v any) (string, error) {
	payload, err := json.Marshal(v)
	if err != nil {
		return "", fmt.Errorf("encode %s: %w", purpose, err)
	}
	mac, err := i.mac(purpose, payload)
	if err != nil {
		return "", err
	}
	return base64.RawURLEncoding.EncodeToString(append(mac, payload...)), nil
}

func (i *Issuer) open(purpose, text string, to any) error {
	invalid := refuse("this " + purpose + " is incomplete, of another cluster, or older than the cluster's keys")
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) < macSize {
		return invalid
	}
	mac, err := i.mac(purpose, b[macSize:])
	if err != nil {
		return err
	}
	if !hmac.Equal(mac, b[:macSize]) || json.Unmarshal(b[macSize:], to) != nil {
		return invalid
	}
	return nil
}

// The events of sessions are their audit record, and the memory of an Issuer: they reach the other controllers without
// a quorum, and outlast a restart.

// The codes of events. The subject of each is the ID of its session.
const (
	codeLogin  = "login" // its data is the Use of its ticket, or else a loginData
	codeLogout = "logout"
)

func (s Session) event(code, text string) events.Event {
	return events.Event{Kind: events.KindSession, User: s.Author, Login: s.Account, Code: code, Subject: s.ID, Text: text}
}

// Event returns the event of a login with a role from an address.
func (l Login) Event(role fleet.UserRole, from netip.Addr) events.Event {
	e := l.event(codeLogin, fmt.Sprintf("dashboard login as %s from %s", role, from))
	e.Data = strconv.FormatInt(int64(l.Use), 10)
	return e
}

// LogoutEvent returns the event that ends s in a client, such as "dashboard".
func (s Session) LogoutEvent(client string) events.Event {
	return s.event(codeLogout, client+" logout")
}

// Learn takes note of the logins and logouts among events, of any controller.
func (i *Issuer) Learn(news []events.Event) {
	for _, e := range news {
		switch {
		case e.Kind != events.KindSession:
		case e.Code == codeLogout:
			i.End(e.Subject, e.Time)
		case e.Code == codeLogin && e.Controller == i.controller:
			use, _ := strconv.ParseInt(e.Data, 10, 64) // without a ticket it is 0, which no ticket has
			i.use(e.Subject, Use(use), e.Time)
		}
	}
}
