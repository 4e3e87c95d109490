package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// Files of a head node that samara hosts --write changes.
const (
	hostsFile      = "/etc/hosts"
	knownHostsFile = "/etc/ssh/ssh_known_hosts"
)

func newHosts(a *app) *cobra.Command {
	var known, write bool
	var cmd *cobra.Command
	cmd = a.readCommand(&cobra.Command{
		Use:   "hosts",
		Short: "Print or write the names of all nodes for /etc/hosts, and their SSH host keys",
		Long: `Print the names and addresses of all nodes as lines for /etc/hosts. With
--known-hosts, print their SSH host keys as lines for ssh_known_hosts: nodes keep
their keys when they boot again, and on another board. While samara cluster
rotate-host-keys replaces the keys, the lines have the old and the new ones.

With --write, put the lines into ` + hostsFile + ` and ` + knownHostsFile + ` of this
machine, in place of those of the last time. Other lines stay.`,
		Example: `  samara hosts
  samara hosts --known-hosts >> ~/.ssh/known_hosts
  samara hosts --write`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		get := getter(c, api.GetHostFiles)
		if !known && !write && a.output == "table" {
			get = func(ctx context.Context) (api.HostFiles, error) { return c.HostFilesOf(ctx, nil) }
		}
		files, err := get(ctx)
		text := files.Hosts
		if known {
			text = files.KnownHosts
		}
		if write && err == nil {
			text = hostsFile + " and " + knownHostsFile + " are up to date\n"
			err = errors.Join(writeBlock(hostsFile, files.Hosts), writeBlock(knownHostsFile, files.KnownHosts))
			if err == nil {
				err = warnOfEarlierLines(cmd, hostsFile)
			}
		}
		return result{data: files, text: text}, err
	})
	cmd.Flags().BoolVar(&known, "known-hosts", false, "print the SSH host keys")
	cmd.Flags().BoolVar(&write, "write", false, "change "+hostsFile+" and "+knownHostsFile+" of this machine")
	cmd.MarkFlagsMutuallyExclusive("known-hosts", "write")
	return cmd
}

// Lines around the block that writeBlock replaces.
const (
	blockStart = "# Nodes of Samara. These lines are replaced.\n"
	blockEnd   = "# End of the nodes of Samara.\n"
)

// writeBlock replaces the block of lines between blockStart and blockEnd in a file, which it creates if necessary.
func writeBlock(file, lines string) error {
	before, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	head, rest, found := bytes.Cut(before, []byte(blockStart))
	var tail []byte
	if found {
		if _, tail, found = bytes.Cut(rest, []byte(blockEnd)); !found {
			return fmt.Errorf("%s has the line %q, and not the line %q after it; delete its lines of Samara", file, blockStart[:len(blockStart)-1], blockEnd[:len(blockEnd)-1])
		}
	} else if len(head) > 0 && head[len(head)-1] != '\n' {
		head = append(head, '\n')
	}
	after := bytes.Join([][]byte{head, []byte(blockStart), []byte(lines), []byte(blockEnd), tail}, nil)
	if bytes.Equal(before, after) {
		return nil
	}
	mode := fs.FileMode(0o644)
	if info, err := os.Stat(file); err == nil {
		mode = info.Mode().Perm()
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	return atomicfile.Replace(file, mode, func(w io.Writer) error {
		_, err := w.Write(after)
		return err
	})
}

// warnOfEarlierLines warns if lines above the block of a hosts file give its names other addresses, since programs
// take the first one.
func warnOfEarlierLines(cmd *cobra.Command, file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	above, rest, _ := strings.Cut(string(text), blockStart)
	block, _, _ := strings.Cut(rest, blockEnd)
	ours := addressesByName(block)
	var stale []string
	for name, addresses := range addressesByName(above) {
		for _, a := range addresses {
			sameFamily := func(b netip.Addr) bool { return a.Is4() == b.Is4() }
			if slices.ContainsFunc(ours[name], sameFamily) && !slices.Contains(ours[name], a) {
				stale = append(stale, name+" "+a.String())
			}
		}
	}
	if len(stale) == 0 {
		return nil
	}
	slices.Sort(stale)
	return printWarnings(cmd, fmt.Sprintf("earlier lines of %s give names of the cluster other addresses, "+
		"and programs use those: %s; remove these lines", file, phrase.List(slices.Compact(stale), 10)))
}

// addressesByName parses a hosts file. It leaves out loopback addresses, which many machines give their own name.
func addressesByName(lines string) map[string][]netip.Addr {
	all := map[string][]netip.Addr{}
	for line := range strings.Lines(strings.ToLower(lines)) {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) < 2 {
			continue
		}
		if a, err := netip.ParseAddr(words[0]); err == nil && !a.IsLoopback() {
			for _, name := range words[1:] {
				all[name] = append(all[name], a)
			}
		}
	}
	return all
}
