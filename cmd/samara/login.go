package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/api/sso"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// loginDirectory returns the identity of a context that samara login has saved.
func (a *app) loginDirectory(context string) string {
	return filepath.Join(filepath.Dir(a.contexts), "logins", context)
}

// isLogin reports whether t has the identity of a login by single sign-on.
func (a *app) isLogin(t target) bool {
	return t.context != "" && t.Identity == a.loginDirectory(t.context)
}

// checkLogin returns an error if the login of t has ended. A controller would only break off the TLS handshake.
func checkLogin(t target) error {
	switch _, pair, err := identity.LoadDirectory(t.Identity); {
	case errors.Is(err, fs.ErrNotExist):
		return errors.New("you are logged out; to log in: samara login")
	case err == nil && time.Now().After(pair.Leaf.NotAfter):
		return fmt.Errorf("your login expired at %s; to renew it: samara login",
			pair.Leaf.NotAfter.Local().Format(time.DateTime))
	}
	return nil
}

func newLogin(a *app) *cobra.Command {
	var pin, name string
	cmd := &cobra.Command{
		Use:   "login",
		Short: "Log in to a cluster by single sign-on",
		Long: `Log in at the cluster's OpenID Connect provider. The command prints a URL, which
you open in a browser on any device. It then saves a short-lived certificate as
a context, and makes that the current one.

The first login needs --server, and --ca-hash to verify the controllers. An admin
gets the whole command from "samara sso show". Later logins take both values
from the current context.`,
		Example: `  samara login --server 10.1.0.1,10.1.0.2 --ca-hash HASH
  samara login
  samara login --context hall3-sso`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			t, err := a.target()
			if err != nil {
				return err
			}
			if name == "" && pin == "" && a.isLogin(t) {
				name = t.context
			}
			if err := a.checkLoginContext(name); err != nil {
				return err
			}
			if pin, err = loginPin(t, pin); err != nil {
				return err
			}
			if t.Servers, err = t.addresses(); err != nil {
				return err
			}
			return a.logIn(cmd, t.Servers, pin, name)
		},
	}
	cmd.Flags().StringVar(&pin, "ca-hash", "", "`SHA-256` of the key of the cluster's CA (default: as in the context)")
	cmd.Flags().StringVar(&name, "name", "", "`name` of the context to save (default: CLUSTER-sso)")
	refuseEmpty(cmd, "ca-hash", "name")
	return cmd
}

// loginPin returns the pin with which a login verifies the controllers of t. flag is the value of --ca-hash.
func loginPin(t target, flag string) (string, error) {
	switch pin := strings.ToLower(flag); {
	case t.local() || pin == "" && t.Identity == "":
		return "", usagef("the first login needs --server and --ca-hash; an admin gets both from samara sso show")
	case pin == "":
		return identity.LoadPin(t.Identity)
	case len(pin) != 64 || strings.Trim(pin, "0123456789abcdef") != "":
		return "", usagef("--ca-hash %.80q: want 64 hexadecimal digits; was it cut off when it was copied?", flag)
	default:
		return pin, nil
	}
}

// checkLoginContext returns why a login cannot be saved under a name, which is "" until the cluster's name is known.
// A context with a user's certificate is never replaced: it is the way in while the provider is down.
func (a *app) checkLoginContext(name string) error {
	if a.contexts == "" {
		return errNoContexts
	}
	saved, err := loadContexts(a.contexts)
	if err != nil || name == "" {
		return err
	}
	if t, exists := saved.Contexts[name]; name == localContext || exists && t.Identity != a.loginDirectory(name) {
		return usagef("context %s is not that of a login; choose another name with --name", name)
	}
	return fleet.CheckLabel("context", name)
}

// logIn runs the device flow, and saves its result as a context.
func (a *app) logIn(cmd *cobra.Command, servers []string, pin, name string) error {
	key, keyPEM, err := identity.NewKey()
	if err != nil {
		return err
	}
	csr, err := identity.NewRequest(key)
	if err != nil {
		return err
	}
	c := api.NewClient(servers, pin, nil)
	defer c.Close()
	login, err := a.runDeviceFlow(cmd, c, csr)
	if err != nil {
		return a.hint(target{Servers: servers}, err)
	}
	name = cmp.Or(name, login.Cluster+"-sso")
	if err := a.checkLoginContext(name); err != nil {
		return err
	}
	return a.changeContexts(cmd, name, true, func(s *savedContexts) (string, error) {
		dir := a.loginDirectory(name)
		err := errors.Join(os.MkdirAll(dir, 0o700), identity.RemoveCertificate(dir))
		if err == nil {
			err = identity.WriteDirectory(dir, login.CA, login.Certificate, keyPEM)
		}
		s.Contexts[name] = target{Servers: servers, Identity: dir}
		return fmt.Sprintf("logged in as %s until %s, with the role %s\n", printable(login.User),
			login.Expires.Local().Format(time.DateTime), strings.Join(mapSlice(login.Grants, formatGrant), " and ")), err
	})
}

func formatGrant(g fleet.Grant) string {
	if g.Nodes == "" {
		return printable(string(g.Role))
	}
	return printable(string(g.Role) + " of " + g.Nodes)
}

// runDeviceFlow tells the person where to log in, and waits until they have, or the controller gives up.
func (a *app) runDeviceFlow(cmd *cobra.Command, c *api.Client, csr []byte) (login api.DeviceLogin, err error) {
	ctx, cancel := context.WithTimeout(cmd.Context(), a.timeout)
	defer cancel()
	challenge, err := api.BeginDeviceLogin.Call(ctx, c, api.DeviceLoginRequest{CSR: csr})
	if errors.Is(err, fleet.ErrNotTrusted) && !errors.Is(err, fleet.ErrNoAnswer) {
		return login, errors.New("this controller's release has no single sign-on; ask an admin to upgrade it")
	} else if err != nil {
		return login, err
	}
	_, err = fmt.Fprintf(cmd.ErrOrStderr(), "Open this page in a browser on any device, and confirm the code %s:\n  %s\n",
		printable(challenge.Code), printable(challenge.URL))
	for err == nil && login.Certificate == nil {
		if login.SlowDown {
			challenge.Interval += 5 * time.Second
		}
		login, err = a.pollLogin(cmd.Context(), c, challenge)
	}
	return login, err
}

// pollLogin waits for the interval of a challenge, and asks for its result.
func (a *app) pollLogin(ctx context.Context, c *api.Client, challenge sso.Challenge) (api.DeviceLogin, error) {
	if err := retry.Sleep(ctx, challenge.Interval); err != nil {
		return api.DeviceLogin{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	login, err := api.FinishDeviceLogin.Call(ctx, c, api.DevicePoll{Pending: challenge.Pending})
	if errors.Is(err, fleet.ErrBusy) || errors.Is(err, fleet.ErrUncertain) { // the next attempt shows the outcome
		c.Rotate()
		return login, nil
	}
	return login, err
}

func newLogout(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "logout",
		Short: "End your login by single sign-on",
		Long: `End the login of the current context at all controllers, with the dashboard links
that you have made, and delete its key. The context stays, for the next login.
You stay logged in at the provider.`,
		Example: `  samara logout`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			t, err := a.target()
			if err != nil {
				return err
			}
			if !a.isLogin(t) {
				return usagef("context %s is not that of a login; choose one with --context, from: samara context list",
					cmp.Or(t.context, localContext))
			}
			if checkLogin(t) == nil {
				_, err = fetch(cmd.Context(), a, func(ctx context.Context, c *api.Client) (api.None, error) {
					return api.LogOut.Call(ctx, c, api.None{})
				})
			}
			if err := identity.RemoveCertificate(t.Identity); err != nil {
				return err
			}
			if err != nil && !errors.Is(err, fleet.ErrRevoked) {
				return fmt.Errorf("the key is deleted, but a copy of it may work until the login expires: %w", err)
			}
			return a.print(cmd, result{
				data: map[string]string{"context": t.context},
				text: "logged out of context " + t.context + "\n",
			})
		},
	}
}
