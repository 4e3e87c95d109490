//go:build system

package ha

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab"
)

// digs waits until dig on a host gets an answer from a controller that matches a regular expression.
func (h *head) digs(t *testing.T, server *head, query, want string) {
	t.Helper()
	eventually(t, fmt.Sprintf("dig %s at %s to print %q", query, server.Host.ID, want), func() (bool, string) {
		out, err := h.Host.Dig(t.Context(), netip.AddrPortFrom(server.Host.Address, 53), strings.Fields(query)...)
		return regexp.MustCompile(want).MatchString(out), fmt.Sprint(out, err)
	})
}

// awaitFailing waits until a controller reports that a name server fails, or no longer does.
func (h *head) awaitFailing(t *testing.T, server string, want bool) {
	t.Helper()
	eventually(t, fmt.Sprintf("the name server %s to be failing: %v", server, want), func() (bool, string) {
		all := h.problems(t)
		is := func(p api.Problem) bool { return p.Code == "name-server-failing" && p.Subject == server }
		return slices.ContainsFunc(all, is) == want, fmt.Sprint(all)
	})
}

// The commands are those of docs/how-to/dns.md. Hosts have no route to any name server but the test's own.
func TestControllersAnswerDNS(t *testing.T) {
	t.Parallel()
	s := newSite(t, "samara-dns")
	first, client := s.head(t, 1), s.head(t, 9)
	heads := []*head{first, s.head(t, 2), s.head(t, 3)}
	upstream := netip.AddrPortFrom(client.Host.Address, 5353)
	site, err := client.Host.StartDnsmasq(upstream, filepath.Join(s.dir, "dnsmasq.log"),
		"--host-record=www.example.org,192.0.2.80", "--host-record=wiki.hall.example,192.0.2.81")
	must(t, err)
	defer site.Kill()
	const closed = "connection refused"
	run(t, []stage{
		{"init leaves DNS off if the port is in use, and says how to switch it on", func(t *testing.T) {
			l, err := first.Host.Listen(netip.AddrPortFrom(first.Host.Address, 53))
			must(t, err)
			created := first.run(t, "init", "--dir", first.Dir, "--name", "hall", "--id", first.Host.ID, "--network", "hall",
				"--address", first.Host.Address.String(), "--subnet", lab.Subnet.String(), "--domain", "hall.example")
			must(t, l.Close())
			if created.status != 0 || !strings.Contains(created.stderr, "DNS is off: port 53 of 10.77.0.1 is in use") {
				t.Fatalf("init: %v", created)
			}
			first.serve(t)
			client.digs(t, first, "+tries=1 head1", closed)
			first.samara(t, first.suggested(t, created, "samara cluster set --dns on")...)
			client.digs(t, first, "+short head1", `^10\.77\.0\.1$`)
			first.samara(t, "cluster", "set", "--dns", "off")
			client.digs(t, first, "+tries=1 head1", closed)
		}},
		{"the status reports a controller that is a node's name server while DNS is off", func(t *testing.T) {
			first.samara(t, "node", "add", "n2", "--ip", "10.77.0.12", "--nettagadd", "DNS1=10.77.0.1")
			first.awaitFailing(t, "10.77.0.1", true)
			first.samara(t, first.suggested(t, first.run(t, "status"), "samara cluster set --dns on")...)
			first.awaitFailing(t, "10.77.0.1", false)
		}},
		{"nodes get all controllers", func(t *testing.T) {
			heads[1].join(t, first)
			heads[2].join(t, first)
			whole(t, heads...)
			first.samara(t, "node", "add", "n1", "--mac", "52:54:00:00:00:01", "--ip", "10.77.0.11", "--ipaddr6", "fd00::11",
				"--ipmiaddr", "10.78.0.11")
			first.samara(t, "node", "set", "n1", "--add-alias", "login")
			first.samara(t, "node", "set", "n1", "--hosts-file", "own")
			first.samara(t, "cluster", "set", "--dns-forward", upstream.String())
			first.samara(t, "cluster", "set", "--dns-record", "nfs A 10.77.0.9", "--dns-record", "_ldap._tcp SRV 0 5 389 nfs")
			want := regexp.MustCompile(`^search hall.example\n(nameserver 10.77.0.[123]\n){3}options timeout:1 attempts:3\n$`)
			if got := first.samara(t, "overlay", "render", "n1", "/etc/resolv.conf"); !want.MatchString(got) {
				t.Errorf("resolv.conf:\n%s", got)
			}
			for _, h := range heads {
				client.digs(t, h, "+short nfs", `^10\.77\.0\.9$`)
			}
			first.samara(t, "cluster", "set", "--dns-record", "old A 10.77.0.8")
			client.digs(t, heads[2], "+short old", `^10\.77\.0\.8$`)
			first.samara(t, "cluster", "set", "--remove-dns-record", "old")
			client.digs(t, heads[2], "old", "status: NXDOMAIN")
		}},
		{"the status reports an upstream server that does not answer", func(t *testing.T) {
			first.samara(t, "cluster", "set", "--dns-forward", "10.77.0.9:5354")
			first.awaitFailing(t, "10.77.0.9:5354", true)
			status, servers := first.run(t, "status"), "SERVERS="+upstream.String()
			first.samara(t, first.suggested(t, status, "samara cluster set --dns-forward SERVERS", servers)...)
			first.awaitFailing(t, "10.77.0.9:5354", false)
			client.digs(t, heads[2], "+short www.example.org", `^192\.0\.2\.80$`)
		}},
		{"one controller of three answers forward and backward, also after a restart", func(t *testing.T) {
			heads[0].Kill()
			heads[1].Kill()
			client.digs(t, heads[2], "+short n1", `^10\.77\.0\.11$`)
			// A kill may hide the change that was just made: see docs/explanation/ha.md.
			must(t, heads[2].Process().Terminate(lab.StallTimeout))
			heads[2].start(t)
			for query, want := range map[string]string{
				"+short n1.hall.example":             `^10\.77\.0\.11$`,
				"+short +tcp login":                  `^10\.77\.0\.11$`,
				"+short n1 AAAA":                     `^fd00::11$`,
				"+short n1-bmc":                      `^10\.78\.0\.11$`,
				"+short -x 10.77.0.11":               `^n1\.hall\.example\.$`,
				"+short -x fd00::11":                 `^n1\.hall\.example\.$`,
				"+short -x 10.77.0.2":                `^head2\.hall\.example\.$`,
				"+short _ldap._tcp.hall.example SRV": `^0 5 389 nfs\.hall\.example\.$`,
				"n1.hall.example MX":                 `(?s)status: NOERROR.*ANSWER: 0.*\sSOA\s`,
				"n9.hall.example":                    `(?s)status: NXDOMAIN.*\sSOA\s`,
				"+short www.example.org":             `^192\.0\.2\.80$`,
				"+short wiki.hall.example":           `^192\.0\.2\.81$`,
			} {
				client.digs(t, heads[2], query, want)
			}
		}},
		{"a client outside the networks gets no forwarding", func(t *testing.T) {
			client.execute(t, "ip", "address", "add", "10.99.0.9/24", "dev", lab.Port)
			heads[2].execute(t, "ip", "route", "add", "10.99.0.0/24", "dev", lab.Port)
			client.digs(t, heads[2], "-b 10.99.0.9 +short n1.hall.example", `^10\.77\.0\.11$`)
			client.digs(t, heads[2], "-b 10.99.0.9 www.example.org", "status: REFUSED")
			client.digs(t, heads[2], "-b 10.99.0.9 +tcp www.example.org", "status: REFUSED")
			client.digs(t, heads[2], "-b 10.99.0.9 wiki.hall.example", "status: NXDOMAIN")
		}},
	})
}
