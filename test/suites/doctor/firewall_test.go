//go:build system && long

package doctor

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/monitor/doctor"
	"github.com/samara-hpc/samara/test/lab"
)

// enter takes a Debian root, an empty directory, samara and a script. The script runs in a copy of that root.
const enter = `set -eu
mount -t tmpfs tmpfs "$2"
cd "$2"
mkdir upper work root
mount -t overlay -o "lowerdir=$1,upperdir=upper,workdir=work" overlay root
mount -t proc proc root/proc
mount -t tmpfs tmpfs root/dev
cp -a /dev/null /dev/urandom root/dev
cp "$3" root/usr/bin/samara
exec chroot root bash -euc "$4" </dev/null`

// cabled connects a node to eth1. The function node prints whether that node reaches the control port, and the
// function findings prints some fields of the findings about the firewall.
const cabled = `ip link set lo up; ip netns add node
ip link add eth1 type veth peer name eth0 netns node; ip link add uplink type veth peer name site
ip address add 10.1.0.1/24 dev eth1; ip link set eth1 up
nsenter --net=/run/netns/node sh -c 'ip address add 10.1.0.11/24 dev eth0; ip link set eth0 up'
until ip link show eth1 | grep -q 'state UP'; do sleep 0.05; done
node() {
	python3 -c 'import socket, subprocess
listener = socket.create_server(("10.1.0.1", 7600))
connect = "timeout 3 nsenter --net=/run/netns/node bash -c \": </dev/tcp/10.1.0.1/7600\" 2>&-"
failed = subprocess.call(connect, shell=True)
print("blocked" if failed else "reached")'
}
findings() { samara doctor -o json 2>/dev/null | jq -r '.findings[] | select(.check == "firewall") | '"$1"; }
rules() { nft -s list ruleset 2>/dev/null; iptables-legacy -S; }
`

// toIPv6 rewrites a script for a network with only IPv6, and what the doctor says about it.
var toIPv6 = strings.NewReplacer(
	"10.1.0.1/24 dev eth1", "fd01::1/64 dev eth1 nodad", "10.1.0.11/24 dev eth0", "fd01::11/64 dev eth0 nodad",
	`"10.1.0.1", 7600)`, `"fd01::1", 7600), family=socket.AF_INET6`, "10.1.0.1/", "fd01::1/", "10.1.0.0/24", "fd01::/64",
	"67/udp (DHCP), 69/udp (TFTP), 4011/udp (proxyDHCP)",
	"547/udp (DHCPv6), 4011/udp (proxyDHCP for IPv6), 69/udp (TFTP)",
	"iptables-legacy", "ip6tables-legacy",
)

// firewallRoot returns a Debian root with the programs of all firewalls.
func firewallRoot(t *testing.T) string {
	t.Helper()
	root, err := lab.ProgramRoot(t.Context(), lab.CacheDir(),
		[]string{"dbus", "firewalld", "iproute2", "iptables", "jq", "nftables", "ufw"}, t.Logf)
	must(t, err)
	return root
}

func TestControllersAreJudgedByTheirOwnAddresses(t *testing.T) {
	programs := t.TempDir()
	nft := fmt.Sprintf("#!/bin/sh\nexec chroot %s nft \"$@\"\n", firewallRoot(t))
	must(t, os.WriteFile(filepath.Join(programs, "nft"), []byte(nft), 0o755))
	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	h := newHead(t)
	host, err := h.Host.Network.AddHost(2)
	must(t, err)
	cluster := lab.Cluster{Controllers: []*lab.Controller{h.Controller, lab.NewController(host, h.Binary, h.dir)}}
	must(t, cluster.Form(t.Context(), "hall", ""))

	h.shell(`nft 'table inet site { chain in { type filter hook input priority 0; }; }'
		nft add rule inet site in ip saddr != 10.77.0.2 th dport 7603 drop`)
	h.finds("firewall", doctor.OK, "open to 10.77.0.0/24")
	h.finds("firewall", doctor.OK, "open to controller head2")
	h.shell("nft add rule inet site in ip saddr 10.77.0.2 udp dport 7603 drop")
	h.shell(h.finds("firewall", doctor.Problem, "blocks 7603/udp (gossip) from controller head2").Command)
	h.finds("firewall", doctor.OK, "open to controller head2")

	h.shell("nft flush chain inet site in; nft add rule inet site in ip saddr 10.77.0.2 reject")
	h.shell(h.finds("firewall", doctor.Problem, "and connections to its 7600/tcp (API)").Command)
	h.finds("firewall", doctor.OK, "open to controller head2")
	h.shell("timeout 60 bash -c ': </dev/tcp/10.77.0.2/7600'")

	h.shell(`nft 'add chain inet site out { type filter hook output priority 0; }'
		nft add rule inet site out meta l4proto udp ct state new ip daddr != 10.77.0.2 drop`)
	if f := h.finds("firewall", doctor.Problem, "blocks what follows a request to 69/udp"); f.Command != "" {
		t.Errorf("%q does not let replies out", f.Command)
	}
	h.shell("nft add rule inet site out tcp dport 7602 reject")
	h.finds("firewall", doctor.Problem, "blocks connections to 7602/tcp (BitTorrent) of controller head2")

	cluster.Controllers[1].Kill()
	must(t, h.WaitStatus(t.Context(), func(s api.Status) bool { return !s.Quorum }))
	h.finds("controller", doctor.Warning, "without a quorum")
}

func TestFirewallsAreJudgedAndTheirFixesWork(t *testing.T) {
	root := firewallRoot(t)
	const (
		all = " blocks 67/udp (DHCP), 69/udp (TFTP), 4011/udp (proxyDHCP), 7600/tcp (API), 7601/tcp (boot files), " +
			"7602/tcp (BitTorrent), 53/udp (DNS), 53/tcp (DNS) from 10.1.0.0/24 on eth1"
		firewalld = `mkdir -p /run/dbus; dbus-daemon --system --fork; firewalld --nofork >/run/log 2>&1 &
			until firewall-cmd -q --state 2>/dev/null; do kill -0 $!; sleep 0.2; done
			`
	)
	for name, c := range map[string]struct{ setUp, node, what string }{
		"nftables": {
			`nft 'table inet site { chain guard { type filter hook input priority 0; policy drop; iif uplink accept; }; }'`,
			"blocked", "the table inet site of nftables" + all,
		},
		"nftables with a name of iptables": {
			`nft 'table ip filter { chain input { type filter hook input priority 0; policy drop; }; }'`,
			"blocked", "the table ip filter of nftables" + all,
		},
		"iptables that admits only the subnet": {
			`iptables -A INPUT -s 10.1.0.0/24 -m comment --comment nodes -j ACCEPT; iptables -A INPUT -j REJECT`,
			"reached", "iptables-nft blocks 67/udp (DHCP) from 10.1.0.0/24 on eth1",
		},
		"legacy iptables beside open nftables": {
			`iptables-legacy -P INPUT DROP; nft 'table inet open { chain input { type filter hook input priority 0; }; }'`,
			"blocked", "iptables-legacy" + all,
		},
		"iptables that keeps no state": {
			`iptables -P INPUT DROP; iptables -A INPUT -p tcp -j ACCEPT
			iptables -A INPUT -p udp -m multiport --dports 53,67,69,4011 -j ACCEPT`,
			"reached", "iptables-nft blocks what follows a request to 69/udp (TFTP) from 10.1.0.0/24 on eth1",
		},
		"ufw":       {`sed -i 's/^IPT_SYSCTL=.*//' /etc/default/ufw; ufw --force enable`, "blocked", "ufw" + all},
		"firewalld": {firewalld + `firewall-cmd --zone=work --add-interface=eth1`, "blocked", "firewalld" + all},
		"firewalld with a zone for the subnet": {
			firewalld + `firewall-cmd --zone=internal --add-source=10.1.0.0/24`, "blocked", "firewalld" + all,
		},
	} {
		try := func(t *testing.T, rewrite func(string) string) {
			script := rewrite(cabled+"{ "+c.setUp) + `; } >/dev/null
				before=$(rules); found=$(findings '.what, .command'); [ "$before" = "$(rules)" ] || echo changed
				node; head -1 <<<"$found"; sh -ec "$(tail -n +2 <<<"$found")" >/dev/null; node; findings .result`
			cmd := exec.CommandContext(t.Context(), "sh", "-c", enter, "enter", root, t.TempDir(), lab.Binary(t), script)
			cmd.Env = []string{"PATH=/usr/sbin:/usr/bin", "LC_ALL=C.UTF-8"}
			cmd.SysProcAttr = &syscall.SysProcAttr{
				Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWNET,
				Unshareflags: syscall.CLONE_NEWNS,
				Pdeathsig:    syscall.SIGKILL,
			}
			var stderr strings.Builder
			cmd.Stderr = &stderr
			out, err := cmd.Output()
			if want := c.node + "\n" + rewrite(c.what) + "\nreached\nok\n"; err != nil || string(out) != want {
				t.Errorf("got %v and\n%s\nwant\n%s\nerrors:\n%s", err, out, want, &stderr)
			}
		}
		t.Run(name, func(t *testing.T) { try(t, strings.Clone) })
		if slices.Contains([]string{"nftables", "legacy iptables beside open nftables", "ufw", "firewalld"}, name) {
			t.Run(name+" with IPv6", func(t *testing.T) { try(t, toIPv6.Replace) })
		}
	}
}
