//go:build system

package ha

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
)

// ipv6Site tests controllers on hosts without any IPv4 address.
type ipv6Site struct {
	*site
	heads []*head
}

func TestControllersWithOnlyIPv6(t *testing.T) {
	t.Parallel()
	network, dir := lab.IPv6.NetworkFor(t, "samara-ha-six")
	s := &ipv6Site{site: &site{network: network, dir: dir, binary: lab.Binary(t), heads: map[int]*head{}}}
	run(t, []stage{
		{"three controllers form a cluster", s.setUp},
		{"they connect from their own addresses", s.sources},
		{"a sender with many addresses keeps no user out", s.flood},
		{"the others go on without the leader", s.failOver},
		{"a backup is restored at a tentative address", s.restore},
	})
}

func (h *head) shell(t *testing.T, line string) string {
	t.Helper()
	out, err := h.Host.Output(t.Context(), "sh", "-ec", line)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (s *ipv6Site) setUp(t *testing.T) {
	for number := 1; number <= 3; number++ {
		h := s.head(t, number)
		// The kernel prefers any address to a deprecated one, as it prefers a temporary one to a static one.
		h.shell(t, fmt.Sprintf("ip address change %s/64 dev eth0 nodad preferred_lft 0; "+
			"ip address add fd77::bad:%d/64 dev eth0 nodad", h.Host.Address, number))
		s.heads = append(s.heads, h)
	}
	first := s.heads[0]
	created := first.run(t, "init", "--dir", first.Dir, "--name", "hall", "--id", "head1",
		"--address", "fd77::1", "--subnet", "fd77::/64")
	first.serve(t)
	first.samara(t, first.suggested(t, created, "samara network set boot --no-router")...)
	s.heads[1].join(t, first)
	s.heads[2].join(t, first)
	whole(t, s.heads...)
	first.samara(t, "node", "add", "n1", "--mac", "02:77:00:00:01:01", "--ip6", "fd77::21")
	for _, command := range []string{"node list --long", "node list --net", "node show n1", "inventory -o json"} {
		if out := first.samara(t, strings.Fields(command)...); !strings.Contains(out, "fd77::21") {
			t.Errorf("samara %s does not show the address:\n%s", command, out)
		}
	}
}

func (s *ipv6Site) sources(t *testing.T) {
	out := s.heads[0].shell(t, "ss -Htn state established")
	if strings.Contains(out, "fd77::bad") || !strings.Contains(out, "[fd77::2]") {
		t.Errorf("the connections of head1 are\n%s", out)
	}
}

// browser returns a function that sends requests to a dashboard, all over one connection.
func (s *ipv6Site) browser(t *testing.T, origin string) func(method, path, token, body string, answer any) {
	t.Helper()
	plain, err := s.network.Dial(t.Context(), "tcp", strings.TrimPrefix(origin, "https://"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = plain.Close() })
	client := http.Client{Transport: &http.Transport{
		DialContext:     func(context.Context, string, string) (net.Conn, error) { return plain, nil },
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
	}}
	return func(method, path, token, body string, answer any) {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, origin+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header = http.Header{
			"Authorization": {"Bearer " + token}, "Origin": {origin}, "Content-Type": {"application/json"},
		}
		response, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = response.Body.Close() }()
		text, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode != http.StatusOK || json.Unmarshal(text, answer) != nil {
			t.Fatalf("%s %s: %s, %v: %s", method, path, response.Status, err, text)
		}
	}
}

// logIn logs a browser in at head1, and returns a function that uses its connection again.
func (s *ipv6Site) logIn(t *testing.T) (again func()) {
	t.Helper()
	origin, ticket, _ := strings.Cut(strings.TrimSpace(s.heads[0].samara(t, "dashboard")), "/#/login/")
	if origin != "https://[fd77::1]:7604" {
		t.Fatalf("the link leads to %s", origin)
	}
	send := s.browser(t, origin)
	var login api.Login
	send(http.MethodPost, "/v1/session", "", fmt.Sprintf(`{"ticket": %q}`, ticket), &login)
	again = func() { send(http.MethodGet, "/v1/session", login.Token, "", new(api.SessionView)) }
	again()
	return again
}

func (s *ipv6Site) flood(t *testing.T) {
	const addresses, limit = 300, 256
	loggedIn := s.logIn(t)
	sender := s.head(t, 4)
	sender.shell(t, fmt.Sprintf(
		"seq -f 'address add fd77::f:%%g/64 dev eth0 nodad' %d | ip -batch -", addresses))
	var conns []net.Conn
	err := sender.Host.Do(func() error {
		for i := 1; i <= addresses; i++ {
			from := netip.MustParseAddrPort(fmt.Sprintf("[fd77::f:%d]:0", i))
			c, err := (&net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(from)}).Dial("tcp", "[fd77::1]:7604")
			if err != nil {
				return err
			}
			t.Cleanup(func() { _ = c.Close() })
			conns = append(conns, c)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "the limit to be reached", func() (bool, string) {
		said, err := s.heads[0].LogSays(fmt.Sprintf("unknown IPv6 addresses have %d", limit))
		return said, fmt.Sprint(err)
	})
	loggedIn()
	s.logIn(t)
}

func (s *ipv6Site) failOver(t *testing.T) {
	leader, others := leaderOf(t, s.heads...)
	leader.Kill()
	next, _ := leaderOf(t, others...)
	next.samara(t, "node", "set", "n1", "--rack", "r7")
	next.samara(t, "backup", filepath.Join(s.dir, "backup"))
	for _, h := range others {
		h.Kill()
	}
}

func (s *ipv6Site) restore(t *testing.T) {
	h := s.head(t, 5)
	// Duplicate address detection does not start without a carrier.
	h.shell(t, "ip link add late up type veth peer name far; ip address add fd78::5/64 dev late")
	h.samara(t, "restore", filepath.Join(s.dir, "backup"), "--dir", h.Dir, "--id", "head5", "--address", "fd78::5")
	if err := h.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "head5 to wait for its address", func() (bool, string) {
		said, err := h.LogSays("waiting for duplicate address detection")
		return said, fmt.Sprint(err)
	})
	h.shell(t, "ip link set far up")
	leaderOf(t, h)
	if out := h.samara(t, "node", "show", "n1"); !strings.Contains(out, "r7") {
		t.Errorf("the restored node is\n%s", out)
	}
}
