package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/config/nodetime"
	"github.com/samara-hpc/samara/internal/lib/atomicfile"
)

// A chronyConfig is what samara controller chrony prints.
type chronyConfig struct {
	Config  string   `json:"config"`
	Written []string `json:"written,omitempty"` // the files of this machine that have it, or were changed to read it
}

func newControllerChrony(a *app) *cobra.Command {
	var write bool
	cmd := a.readCommand(&cobra.Command{
		Use:   "chrony",
		Short: "Print or write the configuration with which chrony serves time to nodes",
		Long: `Print the configuration for chrony on controllers. It serves the cluster's
networks. If no time source answers, controllers agree on the clock of one of
them, so the cluster keeps one time.

With --write, put it where chronyd on this machine reads it, beside the
distribution's configuration and its time sources. If chrony.conf includes no
directory, it gets one more line. Then restart chronyd. Do this on every
controller, and again after you add a network or a controller.

Nodes use the controllers after "samara cluster set --controller-time on".`,
		Example: `  samara controller chrony
  samara controller chrony --write`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, c *api.Client, _ []string) (result, error) {
		cluster, err := api.GetCluster.Get(ctx, c)
		if err != nil {
			return result{}, err
		}
		networks, err := api.ListNetworks.Get(ctx, c)
		out := chronyConfig{Config: nodetime.ChronyConfig(cluster.Controllers, networks)}
		if err != nil || !write {
			return result{data: out, text: out.Config}, err
		}
		out.Written, err = writeChronyConfig("/", out.Config)
		text := fmt.Sprintf("wrote %s; to apply it: systemctl restart chronyd\n", strings.Join(out.Written, " and "))
		return result{data: out, text: text}, err
	})
	cmd.Flags().BoolVar(&write, "write", false, "add it to the configuration of chrony on this machine")
	return cmd
}

// writeChronyConfig makes the chronyd of a root directory read a configuration, and returns the files that it wrote.
func writeChronyConfig(root, config string) (written []string, err error) {
	for _, main := range nodetime.ChronyFiles {
		text, err := os.ReadFile(filepath.Join(root, main))
		if errors.Is(err, fs.ErrNotExist) {
			continue
		} else if err != nil {
			return nil, err
		}
		file, include := nodetime.ChronyDropIn(main, string(text))
		if err := os.MkdirAll(filepath.Join(root, filepath.Dir(file)), 0o755); err != nil {
			return nil, err
		}
		err = atomicfile.Replace(filepath.Join(root, file), 0o644, func(w io.Writer) error {
			_, err := io.WriteString(w, config)
			return err
		})
		if err != nil || include == "" {
			return []string{file}, err
		}
		// Appending keeps the owner and the label of the distribution's file, and follows a link.
		f, err := os.OpenFile(filepath.Join(root, main), os.O_WRONLY|os.O_APPEND, 0)
		if err != nil {
			return nil, err
		}
		_, err = fmt.Fprintf(f, "\n# Serve the nodes of Samara.\n%s\n", include)
		return []string{file, main}, errors.Join(err, f.Close())
	}
	return nil, fmt.Errorf("this machine has neither %s nor %s; install the package chrony first",
		nodetime.ChronyFiles[0], nodetime.ChronyFiles[1])
}
