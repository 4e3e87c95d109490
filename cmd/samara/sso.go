package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/api/session"
)

func newSSO(a *app) *cobra.Command {
	return group("sso", "Manage single sign-on by OpenID Connect",
		newSSOSet(a), newSSOShow(a), newSSOMap(a), newSSOUnmap(a), newSSOLogins(a), newSSORevoke(a), newSSODelete(a))
}

func newSSOSet(a *app) *cobra.Command {
	var o api.ChangeOptions
	var q api.SSOSettings
	var life string
	secrets := []secretFlag{
		{"client-secret-file", "`file` with the client's secret, or - (default: a public client)", &q.ClientSecret},
		{"device-client-secret-file", "`file` with the device client's secret, or - (default: none)", &q.DeviceClientSecret},
		{"ca-file", "`file` with the provider's CA in PEM (default: the controllers' system CAs)", &q.CA},
	}
	cmd := &cobra.Command{
		Use:   "set [ISSUER]",
		Short: "Set the provider at which people log in",
		Long: `Set the OpenID Connect provider at which people log in, to the dashboard and with
"samara login". The command checks the provider's discovery document, and prints
the redirect URIs to register there. Secrets are stored encrypted.

With ISSUER, the settings that you leave out get their defaults. Without it, they
keep their values. The roles of groups are kept in both cases. A change of the
issuer or of a claim ends all logins. With --device-client-id, the device
client has a secret only if you give that too.`,
		Example: `  samara sso set https://id.example.org --client-id samara --client-secret-file secret
  samara sso set --life 8h --groups-claim realm_access.roles`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			q.Issuer = strings.Join(args, "")
			if len(args) == 1 && isBlank(q.Issuer) {
				return usagef("sso set: the issuer is empty; give the provider's URL, or leave it out")
			}
			if life != "" {
				if q.Life, err = parseSpan(life); err != nil || q.Life <= 0 {
					return usagef("--life %q: want a duration such as 90m, 8h or 2d", life)
				}
			}
			if err := readSecretFlags(cmd, secrets); err != nil {
				return err
			}
			return a.show(cmd, func(ctx context.Context, c *api.Client) (result, error) {
				done, err := api.SetSSO.Send(ctx, c, q, o)
				if err != nil {
					return result{}, err
				}
				view, err := api.GetSSO.Get(ctx, c)
				return result{data: done, text: a.changeText(cmd, done) + formatRedirectURIs(view)}, err
			})
		},
	}
	f := cmd.Flags()
	addSecretFlags(cmd, secrets)
	f.StringVar(&q.ClientID, "client-id", "", "`id` of Samara's client at the provider")
	f.StringVar(&q.DeviceClientID, "device-client-id", "",
		"`id` of the client for the device flow (default: the same client, with its secret)")
	f.BoolVar(&q.NoDeviceClient, "no-device-client", false, "unset the device client and its secret")
	f.StringSliceVar(&q.Scopes, "scopes", nil,
		"`scopes` to ask for besides openid (default: profile, email, and groups if the provider lists it)")
	f.StringVar(&q.NameClaim, "name-claim", "", "`claim` with the name for the history (default: email, if verified)")
	f.StringVar(&q.GroupsClaim, "groups-claim", "", "`claim` with the groups; dots lead into objects (default: groups)")
	f.StringVar(&life, "life", "", "`duration` of a login, up to 7d (default: 12h)")
	refuseEmpty(cmd, "client-id", "device-client-id", "scopes", "name-claim", "groups-claim", "life")
	changeFlags(cmd, &o)
	return cmd
}

func formatRedirectURIs(v api.SSOView) string {
	if len(v.RedirectURIs) == 0 {
		return ""
	}
	uris := strings.Join(mapSlice(v.RedirectURIs, printable), "\n  ")
	return "\nRegister these redirect URIs at the provider:\n  " + uris + "\n"
}

func newSSOShow(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "show",
		Short:   "Show the provider, the roles of its groups, and how to log in",
		Example: `  samara sso show`,
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		v, err := api.GetSSO.Get(ctx, c)
		if v.Issuer == "" {
			text := "single sign-on is off; an admin sets it up with samara sso set\n" + formatRedirectURIs(v)
			return result{data: v, text: text}, err
		}
		var t table
		for _, f := range v.Fields() {
			t.add(strings.ReplaceAll(f.Name, "_", " "), orDash(f.Is))
		}
		for _, g := range v.Groups {
			t.add("group "+g.Group, formatGrant(g.Grant))
		}
		login := "\nPeople log in on the command line with:\n  " + printable(v.LoginCommand) + "\n"
		return result{data: v, text: t.String() + formatRedirectURIs(v) + login}, err
	})
}

func newSSOMap(a *app) *cobra.Command {
	var o api.ChangeOptions
	var q fleet.SSOGroup
	cmd := &cobra.Command{
		Use:   "map GROUP",
		Short: "Give a role to a group of the provider",
		Long: `Give a role to the members of a group, in place of the one that it has. Write the
group as the provider sends it. A person in several groups has the rights of all.

A change applies at once, also to those who are logged in. Those who logged in
before their group was first mapped get its role at their next login.`,
		Example: `  samara sso map hpc-admins --role admin
  samara sso map physics --role technician --nodes @rack3`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, mappedGroups),
		RunE: func(cmd *cobra.Command, args []string) error {
			q.Group = args[0]
			if q.Role == "" {
				return usagef("sso map: add --role with planner, viewer, technician, operator or admin")
			}
			return a.change(cmd, o, sender(api.MapGroup, q))
		},
	}
	f := cmd.Flags()
	f.StringVar((*string)(&q.Role), "role", "", "`role` of the group: planner, viewer, technician, operator or admin")
	f.StringVar(&q.Nodes, "nodes", "", nodesUsage)
	refuseEmpty(cmd, "nodes")
	completeFlag(cmd, "role", fixedWords(access.Roles()...))
	changeFlags(cmd, &o)
	return cmd
}

func mappedGroups(ctx context.Context, c *api.Client) ([]string, error) {
	v, err := api.GetSSO.Get(ctx, c)
	return mapSlice(v.Groups, func(g fleet.SSOGroup) string { return g.Group }), err
}

func newSSOUnmap(a *app) *cobra.Command {
	return a.removalCommand(&cobra.Command{
		Use:               "unmap GROUP",
		Short:             "Take the role of a group away",
		Long:              `Take the role of a group away. Those who are logged in lose it at once.`,
		Example:           `  samara sso unmap physics`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, mappedGroups),
	}, "take the role from group ", removeBy(api.UnmapGroup))
}

func newSSOLogins(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "logins",
		Aliases: []string{"list", "ls"},
		Short:   "List the logins by single sign-on",
		Long: `List the logins by single sign-on that have not ended, with their present roles.
The list comes from the event log, so it lacks the logins from before a restore.
A login that an earlier release has recorded shows no details, and may have ended.`,
		Example: `  samara sso logins`,
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		logins, err := api.ListLogins.Get(ctx, c)
		return result{data: logins, table: loginTable(logins, a.output == "csv"), names: session.People(logins)}, err
	})
}

// loginTable has a row for each login. forPrograms gives times their zone.
func loginTable(logins []session.SSOLogin, forPrograms bool) table {
	t := table{head: []string{"PERSON", "ROLES", "CLIENT", "FROM", "EXPIRES"}}
	for _, l := range logins {
		expires, from := l.Expires.Local().Format(time.DateTime), ""
		if l.Expires.IsZero() {
			expires = "unknown"
		} else if forPrograms {
			expires = l.Expires.Format(time.RFC3339)
		}
		if l.From.IsValid() {
			from = l.From.String()
		}
		t.add(l.Person, strings.Join(mapSlice(l.Grants, formatGrant), ", "), l.Client, from, expires)
	}
	return t
}

func loggedInPeople(ctx context.Context, c *api.Client) ([]string, error) {
	logins, err := api.ListLogins.Get(ctx, c)
	return session.People(logins), err
}

func newSSORevoke(a *app) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd := &cobra.Command{
		Use:   "revoke [PERSON]",
		Short: "End the logins by single sign-on of one person, or all",
		Long: `End the logins of a person, or without PERSON all logins by single sign-on.
People can log in again, with the groups that they have then. Use it after you
have removed a person at the provider, which controllers otherwise notice only
when the person's login expires.

With PERSON, the command names what stays in force: their silences, maintenances,
planned outages and operations, and the users that they have added.`,
		Example: `  samara sso revoke mia@example.org -m 'laptop stolen'
  samara sso revoke`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: a.completeArgs(1, loggedInPeople),
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case len(args) == 0:
				question := "log out everybody who has logged in by single sign-on"
				return a.confirmedChange(cmd, yes, question, o, sender(api.RevokeSSO, api.None{}))
			case isBlank(args[0]):
				return usagef("sso revoke: the name is empty; samara sso logins lists the names")
			}
			revoke := sender(api.RevokePerson, api.PersonRequest{Person: args[0]})
			return a.confirmedChange(cmd, yes, "end all logins of "+args[0], o, revoke)
		},
	}
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}

func newSSODelete(a *app) *cobra.Command {
	return a.questionCommand(&cobra.Command{
		Use:     "delete",
		Aliases: []string{"rm", "remove", "del"},
		Short:   "Switch single sign-on off",
		Long: `Delete the provider and the roles of its groups, and end all logins by single
sign-on. No rollback restores them.`,
		Example: `  samara sso delete`,
	}, "delete the provider and the roles of its groups", api.DeleteSSO)
}

// questionCommand completes a command without arguments, which asks a question and makes a change.
func (a *app) questionCommand(
	cmd *cobra.Command, question string, e api.Endpoint[api.None, api.Change],
) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd.Args = cobra.NoArgs
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return a.confirmedChange(cmd, yes, question, o, sender(e, api.None{}))
	}
	yesFlag(cmd, &yes)
	changeFlags(cmd, &o)
	return cmd
}
