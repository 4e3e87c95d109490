package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/textfile"
)

func newSecretSet(a *app) *cobra.Command {
	var o api.ChangeOptions
	var nodes string
	cmd := &cobra.Command{
		Use:   "set PATH [FILE | DIRECTORY]",
		Short: "Store a file for templates",
		Long: `Store a file that templates can include by its path, such as the key of munge. The
content is read from FILE, by default from PATH on this machine; - is standard
input. It is stored encrypted. Nodes whose overlays include it get it, and
operators see it among the files of these nodes.

With a DIRECTORY, each node gets a secret of its own: the file whose name is that
of the node up to the first dot, such as n1.keytab. All are stored, or none, and
the command names the nodes that lack one. With --nodes, FILE becomes the own
secret of those nodes. The templates of a node read its own secret before a
shared one. In the PATH of such secrets, {node} stands for the node's name.

A secret has at most 256 KiB. The content that it replaces is kept: see "samara
secret restore". Setting the same content again changes nothing.`,
		Example: `  samara secret set /etc/munge/munge.key
  openssl rand 1024 | samara secret set /etc/munge/munge.key -
  samara secret set /etc/krb5.keytab keytabs/
  samara secret set /etc/krb5.keytab n1.keytab --nodes n1`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := fleet.CheckFilePath(args[0]); err != nil {
				return err
			}
			from, ofNodes := args[len(args)-1], cmd.Flags().Changed("nodes")
			if info, err := os.Stat(from); err == nil && info.IsDir() && len(args) == 2 && from != "-" {
				if ofNodes {
					return fmt.Errorf("%s is a directory, whose files name their nodes; leave out --nodes", from)
				}
				secret, err := readSecretDirectory(from, args[0])
				if err != nil {
					return err
				}
				return a.change(cmd, o, setNodeSecrets(secret))
			}
			content, err := readSecret(from, cmd.InOrStdin())
			if err == nil {
				err = api.CheckSecretSize(args[0], len(content))
			}
			if err != nil {
				return err
			}
			if ofNodes {
				return a.setSecretOf(cmd, nodes, args[0], content, o)
			}
			return a.change(cmd, o, func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
				done, err := api.SetSecret.Send(ctx, c, api.SecretContent{Path: args[0], Content: content}, o)
				if flaw, ok := textfile.FindFlaw(content); ok {
					done.Warnings = append(done.Warnings, flaw.Warning("secret "+args[0]))
				}
				return done, err
			})
		},
	}
	secretNodesFlag(cmd, &nodes, "store FILE as the own secret of these `nodes`")
	changeFlags(cmd, &o)
	return cmd
}

// readSecret reads a file, or stdin if that is "-". It stops one byte after fleet.MaxSecretFile.
func readSecret(file string, stdin io.Reader) ([]byte, error) {
	from := stdin
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, err
		}
		defer func() { _ = f.Close() }()
		from = f
	}
	return io.ReadAll(io.LimitReader(from, fleet.MaxSecretFile+1))
}

func newSecretList(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List files that are stored for templates",
		Long: `List the files that are stored for templates. PREVIOUS is the content that "samara
secret restore" brings back. Deleted files are in the table while theirs is kept,
but not in the output for programs.

A second table sums up the secrets that nodes have for themselves. With --nodes,
those are listed one by one, also for programs.`,
		Example: `  samara secret list
  samara secret list --nodes n1`,
		Args: cobra.NoArgs,
	}
	var nodes string
	secretNodesFlag(cmd, &nodes, "list the own secrets of these `nodes`")
	return a.readCommand(cmd, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		if cmd.Flags().Changed("nodes") {
			own, err := c.NodeSecrets(ctx, nodes)
			return result{data: own, table: nodeSecretTable(own, true), names: nodeSecretPaths(own)}, err
		}
		secrets, err := api.ListSecrets.Get(ctx, c)
		r := result{data: secrets, names: secretPaths(secrets)}
		if err == nil && a.output == "table" {
			err = addSecretTables(ctx, c, secrets, &r)
		}
		return r, err
	})
}

// addSecretTables gives r the table of the shared secrets, with the deleted ones, and that of the secrets of nodes.
func addSecretTables(ctx context.Context, c *api.Client, secrets []api.SecretFile, r *result) error {
	previous, err := api.ListPreviousSecrets.Get(ctx, c)
	if err != nil && !errors.Is(err, fleet.ErrNoRoute) { // a controller of an older release keeps none
		return err
	}
	own, err := api.ListNodeSecrets.Get(ctx, c)
	if err != nil && !errors.Is(err, fleet.ErrNoRoute) {
		return err
	}
	rows := slices.Concat(secrets, slices.DeleteFunc(previous, func(f api.SecretFile) bool { return f.Revision != 0 }))
	slices.SortFunc(rows, func(a, b api.SecretFile) int { return strings.Compare(a.Path, b.Path) })
	switch {
	case len(own) == 0:
		r.table = secretTable(rows)
	case len(rows) == 0:
		r.table = nodeSecretTable(own, false)
	default:
		r.text = secretTable(rows).String() + "\n" + nodeSecretTable(own, false).String()
	}
	return nil
}

func secretTable(secrets []api.SecretFile) table {
	t := table{head: []string{"PATH", "SIZE", "REVISION", "PREVIOUS"}}
	for _, f := range secrets {
		length, revision, previous := size(int64(f.Size)), strconv.FormatUint(uint64(f.Revision), 10), "-"
		if f.Revision == 0 {
			length, revision = "deleted", "-"
		}
		if p := f.Previous; p != nil {
			previous = fmt.Sprintf("%s until revision %d", size(int64(p.Size)), p.Until)
		}
		t.add(f.Path, length, revision, previous)
	}
	return t
}

func secretPaths(secrets []api.SecretFile) []string {
	return mapSlice(secrets, func(f api.SecretFile) string { return f.Path })
}

// previousSecrets lists the secret files whose previous content is kept, for completion.
func previousSecrets(ctx context.Context, c *api.Client) ([]string, error) {
	secrets, err := api.ListPreviousSecrets.Get(ctx, c)
	return secretPaths(secrets), err
}

func newSecretRestore(a *app) *cobra.Command {
	var o api.ChangeOptions
	var restore removeFunc
	cmd := &cobra.Command{
		Use:   "restore PATH",
		Short: "Restore the previous content of a secret file",
		Long: `Restore the content that a secret file had before it was last replaced or deleted.
The content that this replaces is kept in turn, so a second restore undoes the
first. Of the secrets that nodes have for themselves, it restores those that were
changed last, or those of --nodes.`,
		Example:           `  samara secret restore /etc/munge/munge.key`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, previousSecrets),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.change(cmd, o, func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
				return restore(c, ctx, args[0], o)
			})
		},
	}
	restore = orOfNodes(cmd, fleet.SecretRestore, (*api.Client).RestoreSecret)
	changeFlags(cmd, &o)
	return cmd
}

func newSecretForget(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "forget PATH",
		Short: "Remove the previous content of a secret file",
		Long: `Remove the content that a secret file had before it was last replaced or deleted,
so that nobody can restore one that has leaked. The present content stays. Earlier
backups still have it, and so do the controllers' logs and snapshots for a while,
encrypted.

Of the secrets that nodes have for themselves, it removes the previous contents of
all nodes and the secrets of deleted nodes, or the previous contents of --nodes.`,
		Example:           `  samara secret forget /etc/munge/munge.key`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, previousSecrets),
	}
	forget := orOfNodes(cmd, fleet.SecretForget, (*api.Client).ForgetSecret)
	harmFlags(cmd, fleet.HarmEraseData)
	return a.removalCommand(cmd, "forget the previous content of secret ", forget)
}

func newSecretDelete(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "delete PATH",
		Aliases: []string{"rm"},
		Short:   "Delete a file that is stored for templates",
		Long: `Delete a file that is stored for templates. If no shared secret has that path,
delete the own secrets of all nodes. The content is kept for "samara secret
restore". A secret that templates use is not deleted. If they only read it with
Include, --erase-data deletes it, and they get an empty text.`,
		Example: `  samara secret delete /etc/munge/munge.key
  samara secret delete /etc/krb5.keytab --nodes n1`,
		Args: cobra.ExactArgs(1),
	}
	harmFlags(cmd, fleet.HarmEraseData)
	return a.removalCommand(cmd, "delete secret ", orOfNodes(cmd, fleet.SecretDelete, (*api.Client).DeleteSecret))
}
