//go:build system

package dashboard_test

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/samara-hpc/samara/test/lab"
)

// openTunnel runs the ssh command of docs/how-to/dashboard.md beside the browser. The server on the controller's host
// only forwards ports: installing sshd would start it on a developer's machine.
func (s *scene) openTunnel(t *testing.T) {
	t.Helper()
	host := s.Controllers[0].Host
	l, err := host.Listen(netip.AddrPortFrom(host.Address, 22))
	check(t, err)
	t.Cleanup(func() { _ = l.Close() })
	_, private, err := ed25519.GenerateKey(nil)
	check(t, err)
	key, err := ssh.NewSignerFromKey(private)
	check(t, err)
	server := &ssh.ServerConfig{NoClientAuth: true}
	server.AddHostKey(key)
	go func() {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		if _, channels, requests, err := ssh.NewServerConn(conn, server); err == nil {
			go ssh.DiscardRequests(requests)
			for channel := range channels {
				go forward(t.Context(), host, channel)
			}
		}
	}()

	config := filepath.Join(s.dir, "ssh_config")
	check(t, os.WriteFile(config, fmt.Appendf(nil,
		"HostName %s\nStrictHostKeyChecking no\nUserKnownHostsFile /dev/null\n", host.Address), 0o600))
	args := append([]string{"-F", config}, strings.Fields(example(t, "ssh "))[1:]...)
	client, err := lab.StartProcess("ssh", filepath.Join(s.dir, "ssh.log"), s.network.Command("ssh", args...))
	check(t, err)
	t.Cleanup(client.Kill)
	check(t, lab.Poll(t.Context(), func(ctx context.Context) (bool, string) {
		conn, err := s.network.Dial(ctx, "tcp", "127.0.0.1:7604")
		return err == nil && conn.Close() == nil, fmt.Sprint(err, client.Ended())
	}))
}

// forward serves a channel of the type direct-tcpip (RFC 4254, 7.2).
func forward(ctx context.Context, from *lab.Host, request ssh.NewChannel) {
	var to struct {
		Host string
		Port uint32
		Rest []byte `ssh:"rest"`
	}
	if err := ssh.Unmarshal(request.ExtraData(), &to); err != nil {
		return
	}
	conn, err := from.Dial(ctx, "tcp", net.JoinHostPort(to.Host, strconv.Itoa(int(to.Port))))
	if err != nil {
		_ = request.Reject(ssh.ConnectionFailed, err.Error())
		return
	}
	defer conn.Close()
	channel, requests, err := request.Accept()
	if err != nil {
		return
	}
	go ssh.DiscardRequests(requests)
	go func() { _, _ = io.Copy(channel, conn); _ = channel.Close() }()
	_, _ = io.Copy(conn, channel)
}

// example returns the block between ``` in docs/how-to/dashboard.md that begins with a text.
func example(t *testing.T, begins string) string {
	t.Helper()
	page, err := os.ReadFile(lab.RepositoryPath("docs/how-to/dashboard.md"))
	check(t, err)
	_, rest, found := strings.Cut(string(page), "```\n"+begins)
	if !found {
		t.Fatalf("docs/how-to/dashboard.md has no example that begins with %q", begins)
	}
	rest, _, _ = strings.Cut(rest, "```")
	return begins + rest
}
