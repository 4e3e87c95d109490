//go:build system

package doctor

import (
	"context"
	"net"
	"testing"

	"github.com/samara-hpc/samara/internal/monitor/doctor"
	"github.com/samara-hpc/samara/test/lab"
)

func newIPv6Head(t *testing.T, name string) *head {
	t.Helper()
	network, dir := lab.IPv6.NetworkFor(t, "samara-doctor6-"+name)
	host, err := network.AddHost(1)
	must(t, err)
	h := &head{lab.NewController(host, lab.Binary(t), dir), t, dir}
	h.waitForAddresses(host)
	return h
}

// waitForAddresses waits until a host can send from its link-local address.
func (h *head) waitForAddresses(on *lab.Host) {
	h.t.Helper()
	must(h.t, lab.Poll(h.t.Context(), func(ctx context.Context) (bool, string) {
		out, err := on.Output(ctx, "ip", "-6", "address", "show", "dev", lab.Port, "scope", "link", "-tentative")
		return err == nil && out != "", out
	}))
}

func TestHeadWithOnlyIPv6(t *testing.T) {
	t.Parallel()
	h := newIPv6Head(t, "only")
	must(t, h.Init(t.Context(), "hall", ""))
	var other net.PacketConn
	must(t, h.Host.Do(func() (err error) {
		other, err = net.ListenPacket("udp6", ":547")
		return err
	}))
	h.finds("ports", doctor.Problem, "holds 547/udp (DHCPv6)")
	must(t, other.Close())
	must(t, h.Serve(t.Context()))
	h.shell("iptables -P INPUT DROP")
	h.isHealthy(h.report("doctor", "--dir", h.Dir), "head1 of cluster hall is running")
	h.finds("dhcp", doctor.Unchecked, "DHCPv6 servers", "--dhcp")

	h.shell("ip6tables -P INPUT DROP")
	h.shell(h.finds("firewall", doctor.Problem,
		"blocks 547/udp (DHCPv6), 4011/udp (proxyDHCP for IPv6), 69/udp (TFTP), 7600/tcp").Command)
	h.finds("firewall", doctor.OK, "open to fd77::/64")
	h.shell("ip6tables -F INPUT; ip6tables -A INPUT -p ipv6-icmp -j ACCEPT; ip6tables -A INPUT -s fd77::/64 -j ACCEPT")
	h.finds("firewall", doctor.Problem, "blocks 547/udp (DHCPv6) from")
}

func TestIPv6NetworkWithoutARouter(t *testing.T) {
	t.Parallel()
	h := newIPv6Head(t, "alone")
	h.finds("router", doctor.Warning, "no router on eth0")
	h.samara("init", "--dir", h.Dir, "--name", "hall", "--id", "head1", "--address", "fd77::1", "--subnet", "fd77::/64")
	must(t, h.Serve(t.Context()))
	fix := h.finds("router", doctor.Problem, "no router on eth0").Command
	h.samara(h.suggested(fix, "samara network set boot --no-router")...)
	h.isHealthy(h.report("doctor", "--dir", h.Dir), "is running")
}
