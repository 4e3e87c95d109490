package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/client"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/patience"
)

const (
	defaultTimeout  = 35 * time.Second // a little longer than a controller's own timeout
	electionTimeout = 8 * time.Second  // a little longer than a controller waits for a leader
)

// A target is the controllers that a command connects to. The zero value is this machine's controller.
type target struct {
	Servers  []string `yaml:"servers"`
	Identity string   `yaml:"identity"` // a directory
	context  string   // the saved context that the values come from, if any
}

func (t target) local() bool { return len(t.Servers) == 0 }

// with returns t with the values that other has.
func (t target) with(other target) target {
	if !other.local() {
		t.Servers = other.Servers
	}
	t.Identity = cmp.Or(other.Identity, t.Identity)
	return t
}

// addresses returns the servers as host:port.
func (t target) addresses() ([]string, error) {
	addresses := make([]string, len(t.Servers))
	for i, s := range t.Servers {
		var err error
		if addresses[i], err = withPort("--server", s); err != nil {
			return nil, err
		}
	}
	return addresses, nil
}

// connect returns a client for remote controllers.
func (t target) connect() (*api.Client, error) {
	switch {
	case t.local():
		return nil, usagef("--identity requires --server")
	case t.Identity == "":
		return nil, usagef("--server requires --identity, the directory of a user's certificate; " +
			"to create one, on a controller: samara user add USER")
	}
	addresses, err := t.addresses()
	if err != nil {
		return nil, err
	}
	ca, pair, err := identity.LoadDirectory(t.Identity)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w; copy the whole directory, or create another on a controller: samara user add USER", err)
	}
	if err != nil {
		return nil, err
	}
	return api.NewClient(addresses, ca, func() (*tls.Certificate, error) { return &pair, nil }), nil
}

// inContext adds the name of t's context to an error, unless it has it already.
func (t target) inContext(err error) error {
	if err == nil || t.context == "" || errors.As(err, new(contextError)) {
		return err
	}
	return contextError{t.context, err}
}

// A contextError is an error that names the context in use.
type contextError struct {
	context string
	err     error
}

func (e contextError) Error() string { return "context " + e.context + ": " + e.err.Error() }
func (e contextError) Unwrap() error { return e.err }

// local reports whether the flags name no remote controller. Commands that act on this machine ignore the current
// context.
func (a *app) local() bool {
	return len(a.servers) == 0 && cmp.Or(a.context, localContext) == localContext
}

// refuseContext rejects a --context of another machine, for a command that acts on this one.
func (a *app) refuseContext(cmd *cobra.Command, _ []string) error {
	if cmp.Or(a.context, localContext) == localContext {
		return nil
	}
	return usagef("--context %s: %s acts only on this machine; run it on the controller, without --context",
		a.context, cmd.CommandPath())
}

// connect returns a client for the command's target. It connects with the first request.
func (a *app) connect() (*api.Client, error) {
	t, err := a.target()
	switch {
	case err != nil:
		return nil, err
	case t.local() && t.Identity == "":
		return api.NewSocketClient(a.socket), nil
	case a.isLogin(t):
		if err := checkLogin(t); err != nil {
			return nil, t.inContext(err)
		}
	}
	c, err := t.connect()
	return c, t.inContext(err)
}

// withPort returns a controller's address, the value of a flag or argument called what, as host:port. It accepts a URL.
func withPort(what, server string) (string, error) {
	s := server
	if rest, ok := strings.CutPrefix(s, "https://"); ok {
		s = strings.TrimSuffix(rest, "/")
	}
	if host, port, err := net.SplitHostPort(s); err == nil && host != "" && port != "" {
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return "", usagef("%s %q: want a port from 1 to 65535", what, server)
		}
		return s, nil
	}
	port := fmt.Sprint(":", fleet.DefaultPorts.Control)
	if host, ok := strings.CutSuffix(s, port); ok && net.ParseIP(host) != nil {
		return "", usagef("%s %q: an IPv6 address with a port needs brackets; write [%s]%s", what, server, host, port)
	}
	if inside := strings.Trim(s, "[]"); s == "["+inside+"]" && strings.Contains(inside, ":") {
		s = inside
	}
	if s == "" || net.ParseIP(s) == nil && fleet.CheckDomain(s) != nil {
		return "", usagef("%s %q: want an address such as 10.1.0.1:7600 or [fd00:1::1]:7600", what, server)
	}
	return net.JoinHostPort(s, fmt.Sprint(fleet.DefaultPorts.Control)), nil
}

// call runs do with a client, for at most --timeout. While a controller reports progress, call shows it and goes on.
// It runs do again if the user accepts the harms for which it was refused.
func (a *app) call(ctx context.Context, do func(context.Context, *api.Client) error) error {
	return a.withHarmPrompt(func() error {
		notes := &progressNotes{bar: a.newProgressBar(a.root)}
		ctx, cancel := patience.WithTimeout(ctx, a.timeout, notes.show)
		defer cancel()
		return a.callWithoutTimeout(ctx, do)
	})
}

// fetch is call for a request that returns a value.
func fetch[T any](ctx context.Context, a *app, get func(context.Context, *api.Client) (T, error)) (v T, err error) {
	err = a.call(ctx, func(ctx context.Context, c *api.Client) (err error) {
		v, err = get(ctx, c)
		return err
	})
	return v, err
}

// fetchFrom is fetch for the answer of one endpoint.
func fetchFrom[Res any](ctx context.Context, a *app, e api.Endpoint[api.None, Res], path ...string) (Res, error) {
	return fetch(ctx, a, func(ctx context.Context, c *api.Client) (Res, error) { return e.Get(ctx, c, path...) })
}

// send is fetch for the answer to one change.
func send[Req, Res any](
	ctx context.Context, a *app, e api.Endpoint[Req, Res], body Req, o api.ChangeOptions,
) (Res, error) {
	return fetch(ctx, a, func(ctx context.Context, c *api.Client) (Res, error) { return e.Send(ctx, c, body, o) })
}

func (a *app) fetchStatus(ctx context.Context) (api.Status, error) {
	return fetch(ctx, a, func(ctx context.Context, c *api.Client) (api.Status, error) { return c.Status(ctx) })
}

func (a *app) callWithoutTimeout(ctx context.Context, do func(context.Context, *api.Client) error) error {
	c, err := a.connect()
	if err != nil {
		return err
	}
	defer c.Close()
	c.Accepts = a.accepts
	return a.withHint(do(client.WithWarnings(ctx, a.warnOnce), c))
}

// warnOnce prints a warning of a controller, unless an earlier request of the command has had the same.
func (a *app) warnOnce(warning string) {
	if _, printed := a.warned.LoadOrStore(warning, true); !printed {
		_ = printWarnings(a.root, warning) // a warning that cannot be printed stops no request
	}
}

// A nodesFunc does something with nodes that may take long.
type nodesFunc func(ctx context.Context, c *api.Client, nodes []string, progress *progressBar) error

// onNodes runs do with the names of the nodes that args select, for as long as it needs.
func (a *app) onNodes(cmd *cobra.Command, args []string, do nodesFunc) error {
	return a.readNodes(cmd, args, nil, do)
}

// failEmptyFlag adds --fail-empty to a command for which a selection without nodes is otherwise an empty list.
func (a *app) failEmptyFlag(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&a.failEmpty, "fail-empty", a.failEmpty,
		"exit with status 1 if the selection has no nodes, or SAMARA_FAIL_EMPTY=1")
}

// readNodes is onNodes for a command that only reads. If args select no node, it prints none. That is an error instead
// if none is nil, and with --fail-empty.
func (a *app) readNodes(cmd *cobra.Command, args []string, none any, do nodesFunc) error {
	withNames := func(ctx context.Context, c *api.Client, nodes []api.NodeView, bar *progressBar) error {
		return do(ctx, c, namesOfNodes(nodes), bar)
	}
	return a.readViews(cmd, args, none, withNames)
}

// readViews is readNodes with the views of the nodes. --timeout limits the wait for these.
func (a *app) readViews(
	cmd *cobra.Command, args []string, none any,
	do func(context.Context, *api.Client, []api.NodeView, *progressBar) error,
) error {
	progress := a.newProgressBar(cmd)
	defer progress.close()
	return a.callWithoutTimeout(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		limited, cancel := context.WithTimeout(ctx, a.timeout)
		defer cancel()
		query := api.NodeQuery{Select: joinArgs(args), AllowEmpty: none != nil && !a.failEmpty, ForChange: none == nil}
		nodes, err := nodesToActOn(limited, cmd, c, query)
		if err != nil {
			return err
		}
		if len(nodes) == 0 {
			return a.print(cmd, result{data: none})
		}
		return do(ctx, c, nodes, progress)
	})
}

// withHint adds to an error of the client the context in use, and what to do about it.
func (a *app) withHint(err error) error {
	t, _ := a.target() // connect has returned its error
	return t.inContext(a.hint(t, err))
}

func (a *app) hint(t target, err error) error {
	var answer *fleet.Error
	waitLonger := "wait longer with --" + cmp.Or(a.timeoutFlag, "timeout")
	switch {
	case errors.Is(err, fleet.ErrUncertain):
		return fmt.Errorf("%w; check whether the change was made before you retry", err)
	case errors.As(err, &answer) && answer.Code == "timeout", errors.Is(err, client.ErrSilent):
		return fmt.Errorf("the controller took too long: %w; try again, and look for the cause: samara status", err)
	case errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, fleet.ErrNoAnswer) && !isLeaderless(err):
		return fmt.Errorf("the controller did not finish within %s: %w; %s", a.timeout, err, waitLonger)
	case !errors.Is(err, fleet.ErrNoAnswer), isLeaderless(err):
		return err // one of several controllers may have answered, with a hint of its own
	case t.local() && errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("permission denied: %s; run samara as root, or use --server with --identity", a.socket)
	case t.local() && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED)):
		return fmt.Errorf("no controller is running on this machine (%s does not answer); "+
			"start it: systemctl start samara; if it was started, see what it waits for: journalctl -u samara", a.socket)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("connection refused by %s; start the controller there: systemctl start samara",
			strings.Join(t.Servers, ", "))
	case errors.Is(err, fleet.ErrNotTrusted) && (a.isLogin(t) || t.Identity == ""):
		return fmt.Errorf("%w; log in with the command that an admin gets from samara sso show", err)
	case errors.Is(err, fleet.ErrNotTrusted):
		return fmt.Errorf("%w; is %s an identity of this cluster?", err, t.Identity)
	case errors.Is(err, context.DeadlineExceeded):
		if errors.Is(err, api.ErrDryRun) {
			waitLonger = api.ErrDryRun.Error() + "; " + waitLonger
		}
		return fmt.Errorf("%w within %s from the controller at %s; %s", fleet.ErrNoAnswer,
			a.timeout, cmp.Or(strings.Join(t.Servers, ", "), a.socket), waitLonger)
	}
	return err
}

// show prints what get returns.
func (a *app) show(cmd *cobra.Command, get func(context.Context, *api.Client) (result, error)) error {
	return a.call(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		r, err := get(ctx, c)
		if err != nil {
			return err
		}
		return a.print(cmd, r)
	})
}

// readFlags are the flags of commands that read replicated state.
type readFlags struct {
	consistency string
	stale       bool
}

func (f *readFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.consistency, "consistency", "", "consistency `level`: default (all acknowledged changes), linearizable (confirmed by a majority) or stale (the controller's own copy)")
	cmd.Flags().BoolVar(&f.stale, "stale", false, "same as --consistency stale")
	completeFlag(cmd, "consistency", fixedWords(fleet.Stale, fleet.Default, fleet.Linearizable))
}

// level returns the consistency that the flags ask for; "" if none does.
func (f *readFlags) level() (fleet.Consistency, error) {
	switch {
	case f.consistency == "" && f.stale:
		return fleet.Stale, nil
	case f.consistency == "":
		return "", nil
	}
	level, err := fleet.ParseConsistency(f.consistency)
	if err != nil {
		return "", fmt.Errorf("--consistency: %w", err)
	}
	if f.stale && level != fleet.Stale {
		return "", usagef("--stale cannot be combined with --consistency %s", level)
	}
	return level, nil
}

// showCommand completes cmd: it prints what get returns for the arguments.
func (a *app) showCommand(cmd *cobra.Command, get func(context.Context, *api.Client, []string) (result, error)) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) { return get(ctx, c, args) })
	}
	return cmd
}

// readCommand is showCommand for replicated state, with flags for the consistency of the read. Without these flags and a
// leader, it falls back to stale reads, with a notice on standard error.
func (a *app) readCommand(cmd *cobra.Command, get func(context.Context, *api.Client, []string) (result, error)) *cobra.Command {
	var f readFlags
	f.add(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		return a.read(cmd, &f, func(ctx context.Context, c *api.Client) (result, error) { return get(ctx, c, args) })
	}
	return cmd
}

func (a *app) read(cmd *cobra.Command, f *readFlags, get func(context.Context, *api.Client) (result, error)) error {
	level, err := f.level()
	if err != nil {
		return err
	}
	return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
		c.Consistency = level
		if level != "" {
			return get(ctx, c)
		}
		return orStale(ctx, cmd, c, get)
	})
}

// orStale returns what get reads. Without a leader it repeats get with stale reads, after a notice on standard error.
func orStale[T any](
	ctx context.Context, cmd *cobra.Command, c *api.Client, get func(context.Context, *api.Client) (T, error),
) (T, error) {
	var r T
	err := probeLeader(ctx, c) // get may take longer than an election
	if err == nil {
		if r, err = get(ctx, c); !isLeaderless(err) {
			return r, err
		}
		if probeLeader(ctx, c) == nil { // something else is unavailable, or an election has just ended
			return get(ctx, c)
		}
	}
	if !isLeaderless(err) && !errors.Is(err, context.DeadlineExceeded) {
		return r, err
	}
	c.Consistency = fleet.Stale
	s, statusErr := c.Status(ctx)
	if statusErr != nil {
		return r, err
	}
	if !isLeaderless(err) && s.Quorum { // the controller is only slow
		c.Consistency = ""
		return get(ctx, c)
	}
	const notice = "samara: %s; showing the last known state, revision %d\n"
	if _, err := fmt.Fprintf(cmd.ErrOrStderr(), notice, printable(staleReason(s)), s.Revision); err != nil {
		return r, err
	}
	return get(ctx, c)
}

// probeLeader makes a small read that needs a leader.
func probeLeader(ctx context.Context, c *api.Client) error {
	ctx, cancel := context.WithTimeout(ctx, electionTimeout)
	defer cancel()
	_, err := api.ListNetworks.Get(ctx, c)
	return err
}

// nodesToActOn returns the nodes that q selects, also without a leader: machines must be switched then too.
func nodesToActOn(ctx context.Context, cmd *cobra.Command, c *api.Client, q api.NodeQuery) ([]api.NodeView, error) {
	return orStale(ctx, cmd, c, func(ctx context.Context, c *api.Client) ([]api.NodeView, error) {
		return c.ListNodes(ctx, q)
	})
}

// staleReason returns why a controller can only serve stale reads.
func staleReason(s api.Status) string {
	switch {
	case slices.ContainsFunc(s.Controllers, func(v api.ControllerView) bool { return v.Self && v.Suspended }):
		return "controller " + s.ID + " is suspended (samara status)"
	case s.Leader != "":
		return "the leader, " + s.Leader + ", does not answer"
	}
	return "no leader"
}

// isLeaderless reports whether a request may have failed because no leader could serve it.
func isLeaderless(err error) bool {
	return errors.Is(err, fleet.ErrNotLeader) || errors.Is(err, fleet.ErrUnavailable)
}
