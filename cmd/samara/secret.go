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
	cmd := &cobra.Command{
		Use:   "set PATH [FILE]",
		Short: "Store a file for templates",
		Long: `Store a file that templates can include by its path, such as the key of munge. The
content is read from FILE, by default from PATH on this machine; - is standard
input. It is stored encrypted. Nodes whose overlays include it get it, and
operators see it among the files of these nodes.

A secret has at most 256 KiB. The content that it replaces is kept: see "samara
secret restore". Setting the same content again changes nothing.`,
		Example: `  samara secret set /etc/munge/munge.key
  openssl rand 1024 | samara secret set /etc/munge/munge.key -`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := fleet.CheckFilePath(args[0]); err != nil {
				return err
			}
			content, err := readSecret(args[len(args)-1], cmd.InOrStdin())
			if err == nil {
				err = api.CheckSecretSize(args[0], len(content))
			}
			if err != nil {
				return err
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
	return a.readCommand(&cobra.Command{
		Use:     "list",
		Aliases: []string{"ls"},
		Short:   "List files that are stored for templates",
		Long: `List the files that are stored for templates. PREVIOUS is the content that "samara
secret restore" brings back. Deleted files are in the table while theirs is kept,
but not in the output for programs.`,
		Example: `  samara secret list`,
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		secrets, err := api.ListSecrets.Get(ctx, c)
		if err != nil {
			return result{}, err
		}
		rows := slices.Clone(secrets)
		if a.output == "table" {
			previous, err := api.ListPreviousSecrets.Get(ctx, c)
			if err != nil && !errors.Is(err, fleet.ErrNoRoute) { // a controller of an older release keeps none
				return result{}, err
			}
			rows = append(rows, slices.DeleteFunc(previous, func(f api.SecretFile) bool { return f.Revision != 0 })...)
			slices.SortFunc(rows, func(a, b api.SecretFile) int { return strings.Compare(a.Path, b.Path) })
		}
		return result{data: secrets, table: secretTable(rows), names: secretPaths(secrets)}, nil
	})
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
	cmd := &cobra.Command{
		Use:   "restore PATH",
		Short: "Restore the previous content of a secret file",
		Long: `Restore the content that a secret file had before it was last replaced or deleted.
The content that this replaces is kept in turn, so a second restore undoes the
first.`,
		Example:           `  samara secret restore /etc/munge/munge.key`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, previousSecrets),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.change(cmd, o, func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
				return c.RestoreSecret(ctx, args[0], o)
			})
		},
	}
	changeFlags(cmd, &o)
	return cmd
}

func newSecretForget(a *app) *cobra.Command {
	return a.removalCommand(&cobra.Command{
		Use:   "forget PATH",
		Short: "Remove the previous content of a secret file",
		Long: `Remove the content that a secret file had before it was last replaced or deleted,
so that nobody can restore one that has leaked. The present content stays. Earlier
backups still have it, and so do the controllers' logs and snapshots for a while,
encrypted.`,
		Example:           `  samara secret forget /etc/munge/munge.key`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: a.completeArgs(1, previousSecrets),
	}, "forget the previous content of secret ", (*api.Client).ForgetSecret)
}

func newSecretDelete(a *app) *cobra.Command {
	return a.removalCommand(&cobra.Command{
		Use:     "delete PATH",
		Aliases: []string{"rm"},
		Short:   "Delete a file that is stored for templates",
		Example: `  samara secret delete /etc/munge/munge.key`,
		Args:    cobra.ExactArgs(1),
	}, "delete secret ", (*api.Client).DeleteSecret)
}
