package main

// This file has what the commands of secret files do for the secrets that each node has for itself.

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/textfile"
)

// secretNodesFlag adds --nodes to a command of secret files.
func secretNodesFlag(cmd *cobra.Command, nodes *string, usage string) {
	cmd.Flags().StringVar(nodes, "nodes", "", usage)
}

// readSecretDirectory returns the contents of the files of a directory, by their names up to the first dot. It skips
// hidden files.
func readSecretDirectory(dir, path string) (api.NodeSecretContents, error) {
	c := api.NodeSecretContents{Path: path, Contents: map[string][]byte{}, ForAll: true}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return c, err
	}
	const advice = "name each file after its node, such as n1 or n1.keytab, and move the others away"
	files, total := map[string]string{}, 0
	for _, e := range entries {
		node, _, _ := strings.Cut(e.Name(), ".")
		file := filepath.Join(dir, e.Name())
		if node == "" {
			continue
		}
		switch info, err := os.Stat(file); {
		case err != nil:
			return c, err
		case !info.Mode().IsRegular() || fleet.CheckName(fleet.ObjectNode, node) != nil:
			return c, usagef("%q is not the file of a node; %s", file, advice)
		case files[node] != "":
			return c, usagef("%q and %q are both for node %s; %s", files[node], file, node, advice)
		}
		if c.Contents[node], err = readSecret(file, nil); err != nil {
			return c, err
		}
		files[node], total = file, total+len(c.Contents[node])
		if total > fleet.MaxNodeSecretBytes {
			return c, usagef("%s has more than the %d MiB that the secrets of all nodes may have; store what "+
				"nodes share only once", dir, fleet.MaxNodeSecretBytes>>20)
		}
	}
	if len(files) == 0 {
		return c, usagef("%s has no files; %s", dir, advice)
	}
	return c, nil
}

// setNodeSecrets returns the change that stores some contents. It warns of the first text with a flaw.
func setNodeSecrets(secret api.NodeSecretContents) changeFunc {
	return func(ctx context.Context, c *api.Client, o api.ChangeOptions) (api.Change, error) {
		done, err := api.SetNodeSecrets.Send(ctx, c, secret, o)
		for _, node := range slices.Sorted(maps.Keys(secret.Contents)) {
			if flaw, ok := textfile.FindFlaw(secret.Contents[node]); ok {
				done.Warnings = append(done.Warnings, flaw.Warning("secret "+secret.Path+" of node "+node))
				break
			}
		}
		return done, err
	}
}

// setSecretOf gives each of the selected nodes the same content as its own.
func (a *app) setSecretOf(cmd *cobra.Command, selection, path string, content []byte, o api.ChangeOptions) error {
	secret := api.NodeSecretContents{Path: path, Contents: map[string][]byte{}}
	addNodes := func(_ context.Context, _ *api.Client, nodes []string, _ *progressBar) error {
		for _, node := range nodes {
			secret.Contents[node] = content
		}
		return nil
	}
	if err := a.onNodes(cmd, []string{selection}, addNodes); err != nil {
		return err
	}
	return a.change(cmd, o, setNodeSecrets(secret))
}

// orOfNodes adds --nodes to a command. The result is shared without that flag, and otherwise applies an action to the
// secrets of those nodes.
func orOfNodes(cmd *cobra.Command, action fleet.SecretAction, shared removeFunc) removeFunc {
	var nodes string
	secretNodesFlag(cmd, &nodes, "only the own secrets of these `nodes`")
	return func(c *api.Client, ctx context.Context, path string, o api.ChangeOptions) (api.Change, error) {
		if !cmd.Flags().Changed("nodes") {
			return shared(c, ctx, path, o)
		}
		return api.ChangeNodeSecret.Send(ctx, c, api.NodeSecretChange{Action: action, Path: path, Nodes: nodes}, o)
	}
}

func nodeSecretPaths(secrets []api.NodeSecretFile) []string {
	paths := mapSlice(secrets, func(f api.NodeSecretFile) string { return f.Path })
	slices.Sort(paths)
	return slices.Compact(paths)
}

// nodeSecretTable has a row for the secrets of a path that were changed together, or with each, for every secret.
func nodeSecretTable(secrets []api.NodeSecretFile, each bool) table {
	t := table{head: []string{"PATH", "NODES", "SIZE", "REVISION", "PREVIOUS"}}
	for _, alike := range groupBy(secrets, func(f api.NodeSecretFile) string {
		key := fmt.Sprint(f.Path, f.Revision, f.Size > 0, f.Previous != nil, f.NodeDeleted)
		if each {
			key += f.Node
		}
		return key
	}) {
		first, total := alike[0], 0
		for _, f := range alike {
			total += f.Size
		}
		nodes := fleet.FoldNames(mapSlice(alike, func(f api.NodeSecretFile) string { return f.Node }))
		length, previous := size(int64(total)), "-"
		if first.NodeDeleted {
			nodes += " (deleted)"
		}
		if total == 0 {
			length = "deleted"
		}
		if first.Previous != nil {
			previous = "kept"
		}
		t.add(first.Path, nodes, length, strconv.FormatUint(uint64(first.Revision), 10), previous)
	}
	return t
}
