package api

// This file records the requests that are denied for lack of a right.

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/monitor/events"
)

// Bounds of the parts of an event that the sender can choose.
const (
	maxDeniedPath   = 100
	maxDeniedReason = 300
)

// recordDenial records an event if err denies a request whose sender has shown a certificate, a token or a local
// account. Requests of agents to their own routes are left out: their problems show why they are refused.
func (s *Server) recordDenial(r *Request, on *Route, err error) {
	reason := denialReason(err)
	sender, isUser := senderOf(r, on)
	if reason == "" || sender == "" || s.Events == nil || strings.HasPrefix(on.pattern, "/v1/agent/") {
		return
	}
	e := events.Event{Time: s.Now(), Code: encodeError(err).Code, Subject: sender}
	if isUser {
		e.User = sender
	}
	if from := r.Remote().Addr(); from.IsValid() {
		sender += " at " + from.String()
	}
	path := phrase.Shorten(r.URL.Path, maxDeniedPath, "...")
	e.Text = fmt.Sprintf("%s %s was denied to %s: %s", phrase.Cut(r.Method, len(http.MethodOptions)), path, sender, reason)
	if node := r.PathValue("node"); node != "" {
		e.Nodes = events.ExistingNodes(r.State, []string{node})
	}
	s.denials.Record(s.Events, e)
}

// denialReason returns why an error denies a request, or "" if it is of another kind. Viewers read the result, so it
// never quotes the error.
func denialReason(err error) string {
	denial, decided := errors.AsType[*access.Denial](err)
	switch {
	case decided:
		return phrase.Shorten(denial.Reason, maxDeniedReason, "...")
	case errors.Is(err, fleet.ErrRevoked):
		return "the access was revoked"
	case errors.Is(err, fleet.ErrJoin):
		return "the token does not admit this controller"
	case errors.Is(err, fleet.ErrNotTrusted):
		return "the certificate, link or session is not valid"
	case errors.Is(err, fleet.ErrForbidden):
		return "it is not permitted"
	}
	return ""
}

// senderOf returns who has sent a request, even if that could not be authenticated, and whether it is a user with a
// certificate of the cluster. The name is "" if the sender has shown nothing.
func senderOf(r *Request, on *Route) (name string, isUser bool) {
	if r.level.forUsers() || r.user {
		return r.Author, true
	}
	if p, ok := r.Context().Value(peerKey{}).(socketPeer); ok {
		return fmt.Sprintf("uid/%d", p.uid), false
	}
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 { // the handshake has verified it
		if who, err := identity.PeerSubject(r.TLS); err == nil {
			return who.String(), who.Role != identity.RoleNode && who.Role != identity.RoleController
		}
	}
	if on.allow == anyone || r.Header.Get("Authorization") != "" {
		return "anyone", false
	}
	return "", false
}
