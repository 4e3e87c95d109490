package redfish

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"

	"github.com/stmcginnis/gofish"
	"github.com/stmcginnis/gofish/schemas"

	"github.com/samara-hpc/samara/internal/bmc"
)

// Open logs in and finds the machine. If compareMACs is set, it refuses the BMC of another machine.
func Open(ctx context.Context, m bmc.Machine, compareMACs bool) (*Session, error) {
	return openBy(ctx, redfishTransport(m), m, compareMACs)
}

func openBy(ctx context.Context, t http.RoundTripper, m bmc.Machine, compareMACs bool) (*Session, error) {
	r := &Session{Machine: m, transport: t}
	err := r.logIn(ctx)
	m.RecordLogin(err)
	if err != nil {
		return nil, err
	}
	if err = r.findSystem(ctx); err == nil && compareMACs {
		err = r.checkMachine(ctx)
	}
	if err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// Reasons why a BMC that answers opens no session.
var (
	ErrSessionsTaken = errors.New("all its sessions are taken")
	errNoToken       = errors.New("it sends no token for a session")
)

// logIn opens a session. If the BMC opens none, each request gets the password instead (DSP0266, HTTP Basic
// authentication). BMCs lock a user after a few wrong passwords, so one that was rejected is not sent again.
func (r *Session) logIn(ctx context.Context) error {
	m := r.Machine
	noSession := r.connect(ctx, false)
	isTaken := errors.Is(noSession, ErrSessionsTaken)
	switch {
	case noSession == nil:
		return nil
	case isTaken, errors.Is(noSession, errNoToken):
	case StatusOf(noSession) == 0, isRejection(noSession):
		return Explain(m, noSession)
	}
	err := r.connect(ctx, true)
	if err == nil { // only a resource other than the service root shows whether the password counts
		err = r.Get(ctx, SystemsPath, &struct{}{})
	}
	switch {
	case err == nil:
		r.SessionsTaken = isTaken
		return nil
	case !isRejection(err) || !isTaken && !errors.Is(noSession, bmc.ErrBusy):
		return Explain(m, err)
	}
	// The BMC may have Basic authentication disabled, and a session for us later.
	_, err = bmc.RetryWhileBusy(ctx, func() (any, error) { return nil, r.connect(ctx, false) })
	if isTaken && err != nil && (errors.Is(err, ErrSessionsTaken) || ctx.Err() != nil) {
		return bmc.Errorf("%s rejects the password without a session, and %w; end the sessions of other programs in "+
			"the BMC, and check --bmc-user and --bmc-password", m.ItsBMC(), ErrSessionsTaken)
	}
	if err != nil {
		return Explain(m, err)
	}
	return nil
}

// connect reads the service root, and opens a session unless each request is to have the password.
func (r *Session) connect(ctx context.Context, basicAuth bool) error {
	m := r.Machine
	c, err := gofish.ConnectContext(ctx, gofish.ClientConfig{
		Endpoint:          "https://" + redfishAddress(m).String(),
		Username:          m.BMC.User,
		Password:          string(m.BMC.Password),
		BasicAuth:         basicAuth,
		HTTPClient:        &http.Client{Transport: r.transport},
		NoModifyTransport: true,
		ReuseConnections:  true,
	})
	if isSessionLimit(err) {
		return errors.Join(ErrSessionsTaken, bmc.ErrBusy)
	}
	if err != nil {
		return withStatus(err)
	}
	if session, err := c.GetSession(); err == nil && session.Token == "" {
		return errNoToken
	}
	r.client = c
	return nil
}

// isSessionLimit reports whether an error of gofish has a message of the registry Base that means too many sessions.
// BMCs send these with several HTTP statuses.
func isSessionLimit(err error) bool {
	e, ok := errors.AsType[*schemas.Error](err)
	if !ok {
		return false
	}
	ids := []string{e.Code}
	for _, info := range e.ExtendedInfos {
		ids = append(ids, info.MessageID)
	}
	return slices.ContainsFunc(ids, func(id string) bool {
		return strings.HasSuffix(id, ".SessionLimitExceeded") || strings.HasSuffix(id, ".CreateLimitReachedForResource")
	})
}

// isRejection reports whether a BMC has answered that it does not accept the user or the password.
func isRejection(err error) bool {
	return StatusOf(err) == http.StatusUnauthorized || StatusOf(err) == http.StatusForbidden
}
