package main

import (
	"embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/samara-hpc/samara/initramfs"
	"github.com/samara-hpc/samara/internal/controller"
)

// defaultDir is the directory of a controller's state.
const defaultDir = "/var/lib/samara"

// defaultMaxBooting is how many machines fetch kernel and initramfs from one controller at once. Each gets 1 MB/s of a link of 1 Gbit/s, and
// together they fill one of 25 Gbit/s even if firmware reads 25 MB/s only.
const defaultMaxBooting = 128

func newServe(a *app) *cobra.Command {
	var metrics, dashboard, logLevel, logFormat string
	var interfaces []string
	var c controller.Config
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run the controller of this machine",
		Long: `Run the controller of this machine until it receives SIGINT or SIGTERM. The
packages run it as the service samara, with the flags in /etc/samara/serve.env.
It needs root, or CAP_NET_BIND_SERVICE and CAP_NET_RAW, for DHCP and TFTP. Logs
are written to standard error. Metrics are served on the control port to
viewers; --metrics also serves them without authentication or encryption. They
contain no secrets, but the names and addresses of nodes. The dashboard is served
over HTTPS on port 7604, to browsers that "samara dashboard" has logged in.`,
		Example: `  samara serve
  samara serve --interface eth1 --log-level debug
  samara serve --metrics 10.1.0.1:7605`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !a.local() {
				return usagef("serve: --server and --context select a remote controller; " +
					"this one listens on the address that was chosen when its directory was created")
			}
			if c.MaxBooting < 0 {
				return usagef("--max-booting %d: want a number of machines, or 0 for no limit", c.MaxBooting)
			}
			var err error
			if c.Logger, err = newLogger(cmd.ErrOrStderr(), logLevel, logFormat); err != nil {
				return err
			}
			if metrics != "" {
				if c.Metrics, err = netip.ParseAddrPort(metrics); err != nil {
					return usagef("--metrics %q: want an address of this machine and a port, such as 10.1.0.1:7605", metrics)
				}
			}
			if err := parseDashboardFlags(dashboard, &c.Dashboard); err != nil {
				return err
			}
			for _, name := range interfaces {
				if name = strings.TrimSpace(name); name != "" {
					c.Interfaces = append(c.Interfaces, name)
				}
			}
			if !a.hasAgents {
				return usagef("serve: this samara works as a client only: it was built without the nodes' agent, " +
					"as go build and go install do; in Samara's sources, run: make install")
			}
			c.Socket, c.Agent, c.Program, c.Version = a.socket, a.agent, "/proc/self/exe", a.version
			c.Started = func() {
				if err := notifyReady(a.notify); err != nil {
					c.Logger.Error("cannot tell systemd that the controller has started", "err", err)
				}
			}
			return a.serve(cmd.Context(), c)
		},
	}
	f := cmd.Flags()
	f.StringVar(&c.Dir, "dir", defaultDir, "state `directory`, created by samara init, controller join or restore")
	f.StringSliceVar(&interfaces, "interface", nil, "network `interface` on which to answer boot requests (repeatable; default: those on the cluster's networks)")
	f.StringVar(&c.LoaderDir, "loader-dir", "", "`directory` with iPXE binaries (default: where the distribution installs them)")
	f.StringVar(&c.SecureBootDir, "secure-boot-dir", "/etc/samara/secure-boot",
		"`directory` with signed shim and GRUB for images without them; those in its subdirectory IMAGE come first")
	f.IntVar(&c.MaxBooting, "max-booting", defaultMaxBooting,
		"`number` of machines that fetch kernel, initramfs or agent at once, while others wait; 0: no limit")
	f.DurationVar(&c.CollectAfter, "keep-blobs", 10*time.Minute, "how long to keep blobs that no image and no node needs")
	f.StringVar(&metrics, "metrics", "", "also serve metrics in clear text on this `address:port`, at /metrics")
	addDashboardFlags(cmd, &dashboard, &c.Dashboard)
	f.StringVar(&logLevel, "log-level", "info", "minimum log `level`: debug, info, warn, error")
	f.StringVar(&logFormat, "log-format", "text", "log `format`: text or json")
	completeFlag(cmd, "log-level", fixedWords("debug", "info", "warn", "error"))
	completeFlag(cmd, "log-format", fixedWords("text", "json"))
	return cmd
}

// notifyReady tells systemd at its socket that this service has started (sd_notify(3)). Without a socket it does nothing.
func notifyReady(socket string) error {
	if socket == "" {
		return nil
	}
	c, err := net.Dial("unixgram", socket)
	if err != nil {
		return err
	}
	_, err = io.WriteString(c, "READY=1")
	return errors.Join(err, c.Close())
}

func newLogger(w io.Writer, level, format string) (*slog.Logger, error) {
	var o slog.HandlerOptions
	var l slog.Level
	if err := l.UnmarshalText([]byte(level)); err != nil {
		return nil, usagef("--log-level %q: want debug, info, warn or error", level)
	}
	o.Level = l
	switch format {
	case "text":
		return slog.New(slog.NewTextHandler(w, &o)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, &o)), nil
	}
	return nil, usagef("--log-format %q: want text or json", format)
}

// agents holds the nodes' agent and its first stage for each architecture, compressed.
//
//go:embed agent
var agents embed.FS

// hasAgents reports whether files has the agent for any architecture.
func hasAgents(files fs.FS) bool {
	found, _ := fs.Glob(files, "agent/*.packed") // fails only for a malformed pattern
	return len(found) > 0
}

// readAgent returns the programs for nodes of an architecture, named as in GOARCH.
func readAgent(files fs.FS, arch string) (p initramfs.Programs, err error) {
	packed, err := fs.ReadFile(files, "agent/"+arch+".packed")
	if err == nil {
		p, err = initramfs.Unpack(packed)
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return p, fmt.Errorf("the controller's samara was built without the agent for %s nodes; "+
			"in Samara's sources, make build builds a complete one and make install installs it", arch)
	case err != nil:
		return p, fmt.Errorf("agent for %s: %w; build it again with make build", arch, err)
	}
	return p, nil
}
