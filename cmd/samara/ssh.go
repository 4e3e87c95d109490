package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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
command fails on a node. The event log records who connects to which nodes, but
not the command.

Of each node 1 MiB of output is kept. After 64 MiB of different outputs, 1 KiB of
each further one is kept. A terminal gets no control characters from nodes.`,
		Example: `  samara ssh 'n[001-100]' -- uptime
  samara ssh '@rack3' --parallel 10 -- systemctl restart slurmd
  samara ssh n1`,
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeNodes,
		RunE: func(cmd *cobra.Command, args []string) error {
			selected, command := cutCommand(cmd, args)
			if len(command) == 0 {
				a.ignoreFormat(cmd, "a login is a terminal session")
			}
			return s.run(cmd, selected, command)
		},
	}
	f := cmd.Flags()
	f.StringVarP(&s.user, "user", "l", "root", "`user` on the nodes")
	f.IntVar(&s.parallel, "parallel", 64, "`number` of nodes at a time")
	f.DurationVar(&s.limit, "limit", 0, "end the command on a node after this `duration`; 0 is never")
	return cmd
}

// cutCommand returns the arguments before "--", or else the first one, and the command that follows them.
func cutCommand(cmd *cobra.Command, args []string) (before, command []string) {
	at := min(max(cmd.ArgsLenAtDash(), 1), len(args))
	return args[:at], args[at:]
}

// An sshCommand runs ssh on nodes.
type sshCommand struct {
	*app
	user     string
	parallel int
	limit    time.Duration
	known    string // file with the host keys
}

func (s *sshCommand) run(cmd *cobra.Command, selected, command []string) error {
	if s.parallel < 1 {
		return usagef("--parallel %d: want at least 1", s.parallel)
	}
	program, err := exec.LookPath("ssh")
	if err != nil {
		return errors.New("ssh is not installed; apt install openssh-client, or dnf or zypper install openssh-clients")
	}
	var nodes []api.NodeView
	var keys api.HostFiles
	if err := s.call(cmd.Context(), func(ctx context.Context, c *api.Client) (err error) {
		query := api.NodeQuery{Select: joinArgs(selected), ForChange: true}
		if nodes, err = nodesToActOn(ctx, cmd, c, query); err == nil {
			keys, err = c.HostFilesOf(ctx, namesOfNodes(nodes))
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
	if len(command) == 0 && len(nodes) != 1 {
		return usagef("%s are selected: want one node to log in to, or a command after --", count(len(nodes), "node"))
	}
	s.announce(cmd.Context(), api.SSHRequest{Nodes: namesOfNodes(nodes), Account: s.user, Login: len(command) == 0})
	if len(command) == 0 {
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
	groups := results.sorted()
	if err := s.printResults(cmd, groups); err != nil {
		return err
	}
	failed := 0
	for _, g := range groups {
		if g.Error != "" {
			failed += len(g.Nodes)
		}
	}
	if failed > 0 {
		return fmt.Errorf("the command failed on %s of %d", count(failed, "node"), len(nodes))
	}
	return nil
}

// announce records the connections in the event log. A failure does not keep an administrator from the nodes.
func (s *sshCommand) announce(ctx context.Context, q api.SSHRequest) {
	_, err := fetch(ctx, s.app, func(ctx context.Context, c *api.Client) (api.None, error) {
		return api.AnnounceSSH.Call(ctx, c, q)
	})
	if err != nil && !errors.Is(err, fleet.ErrNoRoute) { // a controller of an earlier release records none
		s.warnOnce("this use of ssh is not in the event log: " + err.Error())
	}
}

// sshAddress returns the address at which a node is reached; the zero Addr if it has none.
func sshAddress(n api.NodeView) netip.Addr {
	i, _ := n.Primary() // its only interface, or the choice of a controller that sends no OwnAddress
	return cmp.Or(n.OwnAddress, i.IP)
}

// arguments returns those of ssh for a node.
func (s *sshCommand) arguments(n api.NodeView, options ...string) ([]string, error) {
	address := sshAddress(n)
	if !address.IsValid() {
		return nil, fmt.Errorf("node %s has no address", n.Name)
	}
	options = append(options, s.user+"@"+address.String())
	return append([]string{"-o", "StrictHostKeyChecking=yes", "-o", "UserKnownHostsFile=" + s.known, "-o", "GlobalKnownHostsFile=/dev/null", "-o", "HostKeyAlias=" + n.Name,
		"-o", "ConnectTimeout=10", "-o", "ServerAliveInterval=15", "-o", "ServerAliveCountMax=2",
		"-o", "LogLevel=ERROR"}, options...), nil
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

// runAll runs a command on all nodes. It calls progress with the number of nodes that are done.
func (s *sshCommand) runAll(
	ctx context.Context, program string, nodes []api.NodeView, command []string, progress func(done int),
) *sshResults {
	results := &sshResults{}
	var g errgroup.Group
	g.SetLimit(s.parallel)
	var mu sync.Mutex
	done := 0
	for _, n := range nodes {
		g.Go(func() error {
			r := s.runOn(ctx, program, n, command)
			mu.Lock()
			defer mu.Unlock()
			results.add(n.Name, r)
			done++
			progress(done)
			return nil
		})
	}
	_ = g.Wait() // failures are in the results
	return results
}

func (s *sshCommand) runOn(ctx context.Context, program string, n api.NodeView, command []string) sshResult {
	args, err := s.arguments(n, "-o", "BatchMode=yes")
	if err != nil {
		return sshResult{ExitStatus: -1, Error: "it has no address"}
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
	r := sshResult{Output: string(out.kept), Truncated: out.cut, ExitStatus: c.ProcessState.ExitCode()}
	switch {
	case err == nil:
	case s.limit > 0 && errors.Is(ctx.Err(), context.DeadlineExceeded):
		r.Error = fmt.Sprintf("ended after %s", s.limit)
	case r.ExitStatus == 255: // of ssh itself
		r.Output, r.Error = sshFailure(r.Output, n.Name, sshAddress(n))
	default:
		r.Error = err.Error()
	}
	return r
}

// sshMessage matches what OpenSSH prints last when a connection fails, with HOST for the address. The groups that
// have matched are the cause.
var sshMessage = regexp.MustCompile(`(?m)^(?:` + strings.Join([]string{
	`ssh: connect to host HOST port \d+: (.+?)`,
	`\S+@HOST: (Permission denied.*?)\.?`,
	`(?:kex_exchange_identification: .*\n)?(Connection (?:closed|reset)) by HOST port \d+`,
	`(Connection timed out) during banner exchange\r?\nConnection to HOST port \d+ timed out`,
	`Connection to HOST (closed by remote host)\.`,
	`Timeout, (server) HOST( not responding)\.`,
}, "|") + `)\r?\n\z`)

// hostKeyMessage matches what OpenSSH prints last when it refuses a host key. One of the groups is the host's name.
var hostKeyMessage = regexp.MustCompile(`[Hh]ost key (?:for (\S+) has changed|is known for (\S+)) ` +
	`and you have requested strict checking\.\r?\nHost key verification failed\.\s*\z`)

// sshFailure separates the output of a command from the reason why ssh has failed, which then is the same for all nodes
// that fail alike.
func sshFailure(output, node string, address netip.Addr) (rest, failure string) {
	const failed, host = "ssh failed", "HOST"
	if key := hostKeyMessage.FindStringSubmatch(output); key != nil && key[1]+key[2] == node {
		return "", failed + ": its host key is not the one that the cluster gave it; reboot it to restore that"
	}
	general := strings.ReplaceAll(output, address.String(), host)
	match := sshMessage.FindStringSubmatch(general)
	if match == nil {
		return output, failed
	}
	message := strings.ReplaceAll(match[0], host, address.String())
	return strings.TrimSuffix(output, message), failed + ": " + strings.Join(match[1:], "")
}
