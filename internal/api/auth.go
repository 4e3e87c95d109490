package api

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/lib/identity"
)

// A caller is the authenticated sender of a request.
type caller struct {
	level  permission    // a user has the level of their highest grant
	grants []fleet.Grant // only users and controllers have any
	Name   string        // of the node, the controller or the user that a certificate names
	Author string        // for audit records
	user   bool          // its access can be revoked

	session     *session.Session  // of a browser
	login       *session.Session  // the login by single sign-on, in a browser or on the command line
	certificate *x509.Certificate // of a node
	Boot        identity.Boot     // of a node, which the certificate belongs to
	FormerName  string            // of a node that was renamed since it booted: the name in the certificate
}

// granted returns c with the rights of a user.
func (c caller) granted(grants ...fleet.Grant) caller {
	c.grants = grants
	for _, g := range grants {
		c.level = max(c.level, permissionOf(g.Role))
	}
	return c
}

// may reports whether c has a role, for any node. Controllers have all roles of users.
func (c caller) may(p permission) bool {
	switch {
	case p == nobody:
		return false
	case p.forUsers():
		return c.level >= p
	}
	return p == anyone || p == c.level
}

// FromController reports whether another controller sent the request.
func (c caller) FromController() bool { return c.level == controllers }

// localAuthor is the author of changes over the Unix socket.
const localAuthor = "root@local"

type (
	peerKey     struct{}
	verifiedKey struct{}
)

// A socketPeer has the credentials of the process at the other end of a Unix socket.
type socketPeer struct {
	uid uint32
	pid int32
	err error
}

// withCallerCredentials adds the socketPeer of a new connection to its context, for http.Server.ConnContext. For TLS it adds the revision
// of the cluster whose CAs accepted the client's certificate.
func withCallerCredentials(ctx context.Context, c net.Conn) context.Context {
	u, ok := c.(*net.UnixConn)
	if !ok {
		return context.WithValue(ctx, verifiedKey{}, new(atomic.Uint64))
	}
	cred, err := peerCredentials(u)
	return context.WithValue(ctx, peerKey{}, socketPeer{cred.Uid, cred.Pid, err})
}

// peerCredentials returns the process of the peer, and the user that it had when it connected
// (unix(7), SO_PEERCRED).
func peerCredentials(c *net.UnixConn) (unix.Ucred, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return unix.Ucred{}, err
	}
	var cred *unix.Ucred
	var credErr error
	if err := raw.Control(func(fd uintptr) {
		cred, credErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED)
	}); err != nil {
		return unix.Ucred{}, err
	}
	if credErr != nil {
		return unix.Ucred{}, credErr
	}
	return *cred, nil
}

// newestTimeout bounds the read of the newest state, to authenticate a user.
const newestTimeout = 3 * time.Second

// authenticate sets the caller of r. This replica may lag: for a user that it does not have, and for changes by a user, it reads
// the newest state if there is a leader.
func (s *Server) authenticate(r *Request) (err error) {
	r.caller, err = s.callerOf(r.Request, r.State)
	if missing := errors.Is(err, fleet.ErrRevoked); !missing && (err != nil || !r.user || r.Method == http.MethodGet) {
		return err
	}
	ctx, cancel := context.WithTimeout(r.Context(), newestTimeout)
	defer cancel()
	newest, unread := s.Store.Read(ctx, fleet.Default)
	if unread != nil {
		return err // without a leader, a change fails with a better error
	}
	r.State, r.Revision = newest, newest.Revision()
	r.caller, err = s.callerOf(r.Request, newest)
	return err
}

// callerOf returns the sender of r, with the controllers and users of a state. The error wraps fleet.ErrForbidden,
// fleet.ErrNotTrusted or fleet.ErrRevoked.
func (s *Server) callerOf(r *http.Request, state fleet.State) (caller, error) {
	if p, ok := r.Context().Value(peerKey{}).(socketPeer); ok {
		return s.localCaller(p)
	}
	if r.Context().Value(browserKey{}) != nil {
		return s.sessionCaller(r, state)
	}
	if r.TLS == nil {
		return caller{}, fmt.Errorf("%w: neither TLS nor the local socket", fleet.ErrForbidden)
	}
	if err := s.verifyAgain(r, state); err != nil {
		return caller{}, err
	}
	return s.remoteCaller(r.TLS, s.Now(), state)
}

// verifyAgain verifies the client's certificate if the cluster has changed since the last request: a connection may outlive the CA.
func (s *Server) verifyAgain(r *http.Request, state fleet.State) error {
	cluster, ok := state.Cluster()
	verified, _ := r.Context().Value(verifiedKey{}).(*atomic.Uint64)
	if !ok || verified == nil || verified.Load() == uint64(cluster.Revision) {
		return nil
	}
	err := identity.VerifyClient(r.TLS.PeerCertificates, cluster.CAs(), s.Now())
	if err == nil {
		verified.Store(uint64(cluster.Revision))
	}
	return err
}

func (s *Server) localCaller(p socketPeer) (caller, error) {
	switch {
	case p.err != nil:
		return caller{}, fmt.Errorf("%w: cannot authenticate the caller: %w", fleet.ErrForbidden, p.err)
	case p.uid != s.User:
		return caller{}, fmt.Errorf("%w: the socket obeys user id %d, and yours is %d; run it as root", fleet.ErrForbidden, s.User, p.uid)
	}
	return caller{Author: localAuthor}.granted(fleet.Grant{Role: fleet.UserAdmin}), nil
}

// remoteCaller returns the caller of a TLS session.
func (s *Server) remoteCaller(session *tls.ConnectionState, now time.Time, state fleet.State) (caller, error) {
	if len(session.PeerCertificates) == 0 {
		return caller{level: anyone, Author: "anyone"}, nil
	}
	subject, err := identity.PeerSubject(session)
	if err != nil {
		return caller{}, err
	}
	leaf := session.PeerCertificates[0]
	if subject.Role == identity.RoleNode {
		boot, err := identity.CertBoot(leaf)
		return caller{level: nodes, Name: subject.Name, Author: subject.String(), certificate: leaf, Boot: boot}, err
	}
	if subject.Role == identity.RoleSSO {
		login, err := s.Sessions.VerifyCertificate(leaf, now)
		if err != nil {
			return caller{}, err
		}
		return sessionUser(login, state)
	}
	// A connection may outlive the certificate that it was made with.
	if err := checkExpiry(subject.String(), leaf, now); err != nil {
		return caller{}, err
	}
	if subject.Role != identity.RoleController && leaf.NotAfter.Sub(now) > MaxUserLife+24*time.Hour {
		return caller{}, fmt.Errorf("%w: the certificate of %s lasts until %s, which is too long: "+
			"correct the clock of this controller, or if that is right, make another certificate with samara user add",
			fleet.ErrNotTrusted, subject, leaf.NotAfter.Format(time.RFC3339))
	}
	switch {
	case permissionOf(fleet.UserRole(subject.Role)).forUsers():
		return userCaller(subject, leaf, state)
	case subject.Role == identity.RoleController:
		c := caller{level: controllers, Name: subject.Name, Author: subject.String()}
		return c.granted(fleet.Grant{Role: fleet.UserAdmin}), checkMember(state, subject.Name, leaf)
	}
	return caller{}, fmt.Errorf("%w: role %q is not known here", fleet.ErrNotTrusted, subject.Role)
}

func checkExpiry(holder string, c *x509.Certificate, now time.Time) error {
	if now.After(c.NotAfter) {
		return fmt.Errorf("%w: the certificate of %s expired at %s", fleet.ErrNotTrusted, holder, c.NotAfter.Format(time.RFC3339))
	}
	return nil
}

// userCaller returns a user, whose certificate the state must have, with that role. Only the certificate of the cluster's own
// admin is not in the state.
func userCaller(who identity.Subject, certificate *x509.Certificate, state fleet.State) (caller, error) {
	if who == identity.ClusterAdmin() {
		return caller{Author: who.String()}.granted(fleet.Grant{Role: fleet.UserAdmin}), nil
	}
	serial := identity.Serial(certificate)
	u, _ := state.User(who.Name)
	if _, ok := u.Certificate(serial); !ok || identity.Role(u.Role) != who.Role {
		return caller{}, fmt.Errorf("certificate %s of %s was %w, or the cluster never knew of it; an admin makes another: samara user add %s --role %s",
			serial, who, fleet.ErrRevoked, who.Name, who.Role)
	}
	return caller{Name: who.Name, Author: who.String(), user: true}.granted(u.Grant()), nil
}

// checkMember rejects the certificate of a controller that was removed, or whose name another controller has now. Without a
// cluster in the state, the certificate is enough.
func checkMember(state fleet.State, id string, certificate *x509.Certificate) error {
	cluster, ok := state.Cluster()
	if !ok {
		return nil
	}
	c, ok := cluster.Controller(id)
	if !ok {
		return fmt.Errorf("%w: controller %s was removed from the cluster; to take part again it must join with a new token and an empty directory", fleet.ErrForbidden, id)
	}
	if key := fleet.Digest(sha256.Sum256(certificate.RawSubjectPublicKeyInfo)); !c.Key.IsZero() && key != c.Key {
		return fmt.Errorf("%w: the controller that held this certificate was removed from the cluster, and another is called %s now", fleet.ErrForbidden, id)
	}
	return nil
}
