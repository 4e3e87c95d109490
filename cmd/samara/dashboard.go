package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/api/dashboard"
	"github.com/samara-hpc/samara/internal/api/session"
	"github.com/samara-hpc/samara/internal/controller"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

func newDashboard(a *app) *cobra.Command {
	var q api.LinkRequest
	var at, life, valid string
	cmd := &cobra.Command{
		Use:   "dashboard",
		Short: "Print a link that logs a browser in to the dashboard",
		Long: `Print a link that logs one browser in to the dashboard of the controller. The
link works once. The browser gets your role, or a lower one with --role. Its
session ends after --life, when it logs out, or when your user is deleted.

If your browser cannot reach the controller's address, forward the dashboard's
port with ssh -L, and name the near end of the tunnel with --at.`,
		Example: `  samara dashboard
  samara dashboard --at localhost:7604
  samara dashboard --role viewer --life 30d`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if q.Life, err = parseSpan(life); err != nil || q.Life <= 0 {
				return usagef("--life %q: want a duration such as 90m, 8h or 30d", life)
			}
			if q.Valid, err = parseSpan(valid); err != nil || q.Valid <= 0 {
				return usagef("--valid %q: want a duration such as 90m, 8h or 30d", valid)
			}
			if at != "" {
				if at, err = dashboard.ParseURL(at); err != nil {
					return usagef("--at %w", err)
				}
			}
			return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				link, err := api.AddLink.Send(ctx, c, q, api.ChangeOptions{})
				if errors.Is(err, fleet.ErrNoRoute) {
					err = fmt.Errorf("this controller's release has no dashboard; upgrade it: %w", err)
				}
				if err != nil {
					return result{}, err
				}
				u, err := url.Parse(link.URL)
				if err != nil {
					return result{}, fmt.Errorf("link of controller %s: %w", link.Controller, err)
				}
				if at != "" {
					link.URL = at + "/#" + u.Fragment
				}
				return result{data: link, text: link.URL + "\n"}, printAside(cmd, describeLink(link, u, at != ""))
			})
		},
	}
	f := cmd.Flags()
	f.StringVar((*string)(&q.Role), "role", "",
		"`role` of the session: viewer, technician, operator or admin; default: yours")
	f.StringVar(&life, "life", session.DefaultLife.String(), "`duration` of the session, such as 8h or 30d")
	f.StringVar(&valid, "valid", session.DefaultValid.String(), "`duration` in which the link must be opened")
	f.StringVar(&at, "at", "", "`host:port` at which your browser reaches the controller, such as localhost:7604")
	completeFlag(cmd, "role", fixedWords(fleet.UserViewer, fleet.UserTechnician, fleet.UserOperator, fleet.UserAdmin))
	return cmd
}

// describeLink returns how to use a link to the dashboard at u.
func describeLink(link api.Link, u *url.URL, tunneled bool) string {
	const layout = "2006-01-02 15:04 MST"
	text := fmt.Sprintf("This link logs one browser in as %s until %s. Open it before %s.\n",
		link.Role, link.SessionEnds.In(time.Local).Format(layout), link.Expires.In(time.Local).Format(layout))
	if link.Fingerprint == "" {
		return text
	}
	if !tunneled && u.Port() != "" {
		text += fmt.Sprintf("From another network: ssh -L %s %s, and add --at localhost:%d here.\n",
			phrase.ShellWord(fmt.Sprint(dashboard.DefaultPort, ":", u.Host)), link.Controller, dashboard.DefaultPort)
	}
	return text + "The browser will warn of the certificate. Accept it if its SHA-256 fingerprint is\n" +
		link.Fingerprint + "\n\n"
}

// addDashboardFlags adds the flags of the dashboard to samara serve.
func addDashboardFlags(cmd *cobra.Command, listen *string, c *controller.DashboardConfig) {
	f := cmd.Flags()
	f.StringVar(listen, "dashboard", "",
		"serve the dashboard on this `address:port`, or off (default: the controller's address, port 7604)")
	f.StringVar(&c.URL, "dashboard-url", "", "`URL` at which browsers reach the dashboard (default: by its address)")
	f.StringVar(&c.Certificate, "dashboard-cert", "",
		"`file` with the site's certificate chain for the dashboard, in PEM (default: the controller's certificate)")
	f.StringVar(&c.Key, "dashboard-key", "", "`file` with the private key of --dashboard-cert, in PEM")
	cmd.MarkFlagsRequiredTogether("dashboard-cert", "dashboard-key")
}

// parseDashboardFlags completes c with the value of --dashboard.
func parseDashboardFlags(listen string, c *controller.DashboardConfig) (err error) {
	if c.Off = listen == "off"; !c.Off && listen != "" {
		if c.Listen, err = netip.ParseAddrPort(listen); err != nil || c.Listen.Port() == 0 {
			return usagef("--dashboard %q: want an address of this machine and a port, such as 0.0.0.0:7604 or "+
				"[::]:7604, or off", listen)
		}
	}
	if c.URL != "" {
		if c.URL, err = dashboard.ParseURL(c.URL); err != nil {
			return usagef("--dashboard-url %w", err)
		}
	}
	return nil
}
