package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
)

func newSSH(a *app) *cobra.Command {
	s := sshCommand{app: a}
	cmd := &cobra.Command{
		Use:   "ssh NODES [-- COMMAND [ARGUMENT]...]",
		Short: "Run a command on nodes, or log in to one",
		Long: `Run a command on nodes by ssh(1), many at a time, and print what it wrote: once for
all nodes with the same output. Without a command, log in to a single node.

Nodes are reached at their own addresses and must show the SSH host keys that the
cluster gave them, whatever ~/.ssh/known_hosts says. Your key must be among those
of "samara cluster set --ssh-key", or in the image. The exit status is 1 if the
command fails on a node.`,
		Example: `  samara ssh 'n[001-100]' -- uptime
  samara ssh '@rack3' --parallel 10 -- systemctl restart slurmd
  samara ssh n1`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			command := 1
			if at := cmd.ArgsLenAtDash(); at > 0 {
				command = at
			}
			return s.run(cmd, args[:command], args[command:])
		},
	}
	f := cmd.Flags()
	f.StringVarP(&s.user, "user", "l", "root", "`user` on the nodes")
	f.IntVar(&s.parallel, "parallel", 64, "`number` of nodes at a time")
	f.DurationVar(&s.limit, "limit", 0, "end the command on a node after this `duration`; 0 is never")
	return cmd
}

// An sshCommand runs ssh on nodes.
type sshCommand struct {
	*app
	user     string
	parallel int
	limit    time.Duration
	known    string // file with the host keys
}

// An sshResult is what a command wrote on a node, and how it ended.
type sshResult struct {
	node   string
	output string
	status string // "" for success
}

func (s *sshCommand) run(cmd *cobra.Command, selected, command []string) error {
	if s.parallel < 1 {
		return usagef("--parallel %d: want at least 1", s.parallel)
	}
	program, err := exec.LookPath("ssh")
	if err != nil {
		return errors.New("ssh is not installed; apt install openssh-client, or dnf install openssh-clients")
	}
	var nodes []api.NodeView
	var keys api.HostFiles
	if err := s.call(cmd.Context(), func(ctx context.Context, c *api.Client) (err error) {
		if nodes, err = c.ListNodes(ctx, api.NodeQuery{Select: joinArgs(selected)}); err == nil {
			keys, err = c.HostFiles(ctx)
		}
		return err
	}); err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "samara-ssh")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	s.known = filepath.Join(dir, "known_hosts")
	if err := os.WriteFile(s.known, []byte(keys.KnownHosts), 0o600); err != nil {
		return err
	}
	if len(command) == 0 {
		if len(nodes) != 1 {
			return usagef("%s are selected: want one node to log in to, or a command after --", count(len(nodes), "node"))
		}
		return s.login(cmd, program, nodes[0])
	}
	progress := s.newProgressBar(cmd)
	defer progress.close()
	results := s.runAll(cmd.Context(), program, nodes, command, func(done int) {
		progress.update(api.Progress{Step: "run", Note: fmt.Sprintf("%d of %d nodes", done, len(nodes))})
	})
	progress.close()
	if err := cmd.Context().Err(); err != nil {
		return err
	}
	if _, err := io.WriteString(cmd.OutOrStdout(), foldResults(results)); err != nil {
		return err
	}
	failed := 0
	for _, r := range results {
		if r.status != "" {
			failed++
		}
	}
	if failed > 0 {
		return fmt.Errorf("the command failed on %s of %d", count(failed, "node"), len(nodes))
	}
	return nil
}

// arguments returns those of ssh for a node.
func (s *sshCommand) arguments(n api.NodeView, options ...string) ([]string, error) {
	i, _ := n.Primary() // its only interface, or the choice of a controller that sends no OwnAddress
	if n.OwnAddress.IsValid() {
		i.IP = n.OwnAddress
	}
	if !i.IP.IsValid() {
		return nil, fmt.Errorf("node %s has no address", n.Name)
	}
	return append([]string{"-o", "StrictHostKeyChecking=yes", "-o", "UserKnownHostsFile=" + s.known, "-o", "GlobalKnownHostsFile=/dev/null", "-o", "HostKeyAlias=" + n.Name,
		"-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=15", "-o", "ServerAliveCountMax=2", "-o", "LogLevel=ERROR"}, append(options, s.user+"@"+i.IP.String())...), nil
}

// login runs a shell on a node, in this terminal.
func (s *sshCommand) login(cmd *cobra.Command, program string, n api.NodeView) error {
	args, err := s.arguments(n)
	if err != nil {
		return err
	}
	c := exec.Command(program, args...) // it handles interrupts itself
	c.Stdin, c.Stdout, c.Stderr = cmd.InOrStdin(), cmd.OutOrStdout(), cmd.ErrOrStderr()
	var exit *exec.ExitError
	if err := c.Run(); errors.As(err, &exit) {
		return commandError(exit.ExitCode())
	} else if err != nil {
		return err
	}
	return nil
}

// runAll runs a command on all nodes and returns the results in their order. It calls progress with the number of nodes that are done.
func (s *sshCommand) runAll(ctx context.Context, program string, nodes []api.NodeView, command []string, progress func(done int)) []sshResult {
	results := make([]sshResult, len(nodes))
	var g errgroup.Group
	g.SetLimit(s.parallel)
	var mu sync.Mutex
	done := 0
	for i, n := range nodes {
		g.Go(func() error {
			results[i] = s.runOn(ctx, program, n, command)
			mu.Lock()
			defer mu.Unlock()
			done++
			progress(done)
			return nil
		})
	}
	_ = g.Wait() // failures are in the results
	return results
}

// maxOutput is what is kept of a command's output on one node, in bytes.
const maxOutput = 1 << 20

func (s *sshCommand) runOn(ctx context.Context, program string, n api.NodeView, command []string) sshResult {
	r := sshResult{node: n.Name}
	args, err := s.arguments(n, "-o", "BatchMode=yes")
	if err != nil {
		r.status = err.Error()
		return r
	}
	if s.limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.limit)
		defer cancel()
	}
	c := exec.CommandContext(ctx, program, append(args, command...)...)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // an interrupt ends this program first, and then ssh
	c.WaitDelay = time.Second
	out := &limitedBuffer{}
	c.Stdout, c.Stderr = out, out
	err = c.Run()
	r.output = out.String()
	var exit *exec.ExitError
	switch {
	case err == nil:
	case s.limit > 0 && errors.Is(ctx.Err(), context.DeadlineExceeded):
		r.status = fmt.Sprintf("ended after %s", s.limit)
	case errors.As(err, &exit) && exit.ExitCode() == 255: // of ssh itself
		r.status = "ssh failed"
	default:
		r.status = err.Error()
	}
	return r
}

// A limitedBuffer keeps the first maxOutput bytes.
type limitedBuffer struct {
	bytes.Buffer
	cut bool
}

func (b *limitedBuffer) Write(p []byte) (int, error) {
	left := maxOutput - b.Len()
	if len(p) > left {
		b.cut = true
	}
	b.Buffer.Write(p[:min(len(p), left)])
	return len(p), nil
}

func (b *limitedBuffer) String() string {
	if b.cut {
		return b.Buffer.String() + "\n(truncated)\n"
	}
	return b.Buffer.String()
}

// foldResults returns the output of all nodes, once for those with the same output and status.
func foldResults(results []sshResult) string {
	type alike struct{ output, status string }
	nodes := map[alike][]string{}
	first := map[alike]int{}
	for i, r := range results {
		key := alike{r.output, r.status}
		if _, seen := nodes[key]; !seen {
			first[key] = i
		}
		nodes[key] = append(nodes[key], r.node)
	}
	keys := slices.SortedFunc(maps.Keys(nodes), func(a, b alike) int {
		if failed := strings.Compare(a.status, b.status); failed != 0 {
			return failed // success first
		}
		return first[a] - first[b]
	})
	var b strings.Builder
	for _, key := range keys {
		b.WriteString(fleet.FoldNames(nodes[key]) + ":")
		if key.status != "" {
			b.WriteString(" " + key.status)
		}
		b.WriteString("\n")
		for line := range strings.Lines(key.output) {
			b.WriteString("  " + strings.TrimSuffix(line, "\n") + "\n")
		}
	}
	return b.String()
}
