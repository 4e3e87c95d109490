package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/api/access"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
	"github.com/samara-hpc/samara/internal/lib/identity"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

const day = 24 * time.Hour

const nodesUsage = "`selection` of a technician's nodes by name, rack, group or profile, such as @rack3 or @all"

func newUserAdd(a *app) *cobra.Command {
	var role, nodes, dir, message string
	var days int
	cmd := &cobra.Command{
		Use:   "add USER",
		Short: "Create a certificate for remote access",
		Long: `Create a certificate with which a person or a program can use --server and
--identity from another machine. The private key is generated here and never
sent; a controller signs the certificate. The directory gets ca.crt, user.crt
and user.key. For scripts, admin.crt and admin.key are further names of the last
two, whatever the role.

Roles: a planner only runs "samara plan". A viewer reads everything except
secrets and makes dry runs. A technician also uses power, maintenance, consoles
and logs, but sees and operates only the nodes in --nodes. An operator also
changes the configuration. An admin also manages controllers and users.

Run the command again to give a user another certificate with the same role, for
example for a second machine. Certificates expire. "samara user delete" revokes
all certificates of a user.`,
		Example: `  samara user add mia --role operator --days 30 --dir mia
  samara node list --server 10.1.0.1 --identity mia
  samara user add mia --role operator --dir mia-laptop -m 'new laptop'
  samara user add tom --role technician --nodes @all`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if days < 1 || days > int(api.MaxUserLife/day) {
				return usagef("--days %d: want 1 to %d", days, api.MaxUserLife/day)
			}
			if err := fleet.CheckUserName(args[0]); err != nil {
				return err
			}
			dir = cmp.Or(dir, args[0])
			request := api.UserRequest{Name: args[0], Role: fleet.UserRole(role), Life: int64(days) * int64(day/time.Second)}
			request.Nodes = nodes
			if err := a.addUser(cmd, request, dir, message); err != nil {
				return fmt.Errorf("user add %s: %w", args[0], err)
			}
			return nil
		},
	}
	f := cmd.Flags()
	f.StringVar(&role, "role", string(fleet.UserViewer),
		"`role` of the user: planner, viewer, technician, operator or admin")
	f.StringVar(&nodes, "nodes", "", nodesUsage)
	f.IntVar(&days, "days", int(api.DefaultUserLife/day), "`number` of days until the certificate expires")
	f.StringVar(&dir, "dir", "", "new `directory` for the certificate and key (default USER)")
	messageFlag(cmd, &message)
	completeFlag(cmd, "role", fixedWords(access.Roles()...))
	return cmd
}

// addUser creates a directory for --identity. It leaves none after an error.
func (a *app) addUser(cmd *cobra.Command, r api.UserRequest, dir, message string) (err error) {
	// The directory comes first, so that no certificate is issued that cannot be stored.
	if err := os.Mkdir(dir, 0o700); errors.Is(err, os.ErrExist) {
		return usagef("directory %s already exists; choose another with --dir", dir)
	} else if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.RemoveAll(dir))
		}
	}()
	key, keyPEM, err := identity.NewKey()
	if err != nil {
		return err
	}
	if r.CSR, err = identity.NewRequest(key); err != nil {
		return err
	}
	return a.call(cmd.Context(), func(ctx context.Context, c *api.Client) error {
		cluster, err := api.GetCluster.Get(ctx, c)
		if err != nil {
			return err
		}
		issued, err := api.AddUser.Send(ctx, c, r, api.ChangeOptions{Message: message})
		if err != nil {
			return err
		}
		err = errors.Join(identity.WriteDirectory(dir, issued.CA, issued.Certificate, keyPEM), atomicfile.SyncDir(dir))
		if err != nil {
			return err
		}
		if err := a.print(cmd, result{
			data: map[string]any{"name": r.Name, "role": r.Role, "serial": issued.Serial, "expires": issued.Expires, "revision": issued.Revision, "dir": dir},
			text: fmt.Sprintf("added user %s with role %s, expires %s; use it with --identity %s\n",
				r.Name, r.Role, issued.Expires.Local().Format(time.DateTime), phrase.ShellWord(dir)),
		}); err != nil || a.output != "table" {
			return err
		}
		_, err = fmt.Fprintf(cmd.ErrOrStderr(), "Copy the directory to the user's machine, and run there:\n  %s\n",
			a.contextCommand(cluster, dir))
		return err
	})
}

// contextCommand returns the command that saves an identity of a cluster as the current context. It names the servers
// that this command has used, or else the cluster's controllers.
func (a *app) contextCommand(cluster api.ClusterView, dir string) string {
	t, _ := a.target() // connect has returned its error
	if t.local() {
		t.Servers = mapSlice(cluster.Controllers, func(c fleet.Controller) string {
			return netip.AddrPortFrom(c.Address, c.Ports.Control).String()
		})
	}
	name := cluster.Name
	if name == localContext {
		name += "-cluster"
	}
	return phrase.Command("context", "set", name, "--server", strings.Join(t.Servers, ","), "--identity", dir, "--use")
}

func newUserList(a *app) *cobra.Command {
	return a.readCommand(&cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List remote users and their certificates",
		Long: `List the valid certificates of remote users: their role, when they expire, and
who issued them when. Root on a controller, and the identity that samara init
created, are not in this list and cannot be revoked.`,
		Example: `  samara user list
  samara user list -o csv`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		users, err := api.ListUsers.Get(ctx, c)
		return result{data: users, table: userTable(users, a.output == "csv"), names: mapSlice(users, func(u fleet.User) string { return u.Name })}, err
	})
}

// userTable has a row for each certificate, the latest of each user first. all adds what only programs need.
func userTable(users []fleet.User, all bool) table {
	t := table{head: []string{"NAME", "ROLE", "EXPIRES", "ISSUED", "BY"}}
	format := func(at time.Time) string { return at.Local().Format(time.DateTime) }
	if all {
		t.head = append(t.head, "SERIAL")
		format = func(at time.Time) string { return at.Format(time.RFC3339) }
	}
	hasNodes := slices.ContainsFunc(users, func(u fleet.User) bool { return u.Nodes != "" })
	if hasNodes {
		t.head = append(t.head, "NODES")
	}
	for _, u := range users {
		for _, c := range slices.Backward(u.Certificates) {
			cells := []string{u.Name, string(u.Role), format(c.Expires), format(c.Issued), orDash(c.IssuedBy)}
			if all {
				cells = append(cells, c.Serial)
			}
			if hasNodes {
				cells = append(cells, cmp.Or(u.Nodes, access.AllNodes))
			}
			t.add(cells...)
		}
	}
	return t
}

func newUserSet(a *app) *cobra.Command {
	var o api.ChangeOptions
	var nodes string
	cmd := &cobra.Command{
		Use:   "set USER --nodes SELECTION",
		Short: "Change the nodes of a technician",
		Long: `Change the nodes that a technician sees and operates. The change applies at once
to all certificates and sessions of the user, and ends their open consoles on
other nodes. To change a role, delete the user and add them again.`,
		Example:           `  samara user set tom --nodes '&profile=gpu'`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, userNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if nodes == "" {
				return usagef("user set %s: give the nodes with --nodes, such as @rack3 or @all", args[0])
			}
			return a.change(cmd, o, sender(api.SetUserNodes, api.UserNodes{Nodes: nodes}, args[0]))
		},
	}
	cmd.Flags().StringVar(&nodes, "nodes", "", nodesUsage)
	dryRunFlag(cmd, &o.DryRun)
	messageFlag(cmd, &o.Message)
	return cmd
}

func newUserDelete(a *app) *cobra.Command {
	var o api.ChangeOptions
	var yes bool
	cmd := &cobra.Command{
		Use:     "delete USER",
		Aliases: []string{"rm", "remove", "del"},
		Short:   "Delete a remote user and revoke all certificates",
		Long: `Delete a remote user and revoke all certificates of the user. Controllers reject
them at once, also on open connections: running watches and imports end. This
cannot be undone, not even by a rollback; samara user add creates a new
certificate. The user's silences, maintenances, requests, planned outages and
operations stay, and so do the users that they have added. Warnings name them.`,
		Example: `  samara user delete mia -m 'laptop stolen'
  samara user delete mia --yes`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, userNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := fleet.CheckUserName(args[0]); err != nil {
				return err
			}
			what := "delete user " + args[0] + " and revoke all certificates"
			return a.confirmedChange(cmd, yes, what, o, sender(api.DeleteUser, api.None{}, args[0]))
		},
	}
	yesFlag(cmd, &yes)
	dryRunFlag(cmd, &o.DryRun)
	messageFlag(cmd, &o.Message)
	return cmd
}
