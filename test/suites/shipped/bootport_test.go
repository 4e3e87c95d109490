//go:build system

package shipped

import (
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/netif"
)

// bootPortName returns the name that the first stage gives to the boot port of n1, which the kernel calls eth0.
func bootPortName(t *testing.T, c cluster, version int) string {
	t.Helper()
	state, err := c.state(version)
	if err != nil {
		t.Fatal(err)
	}
	n := c.nodes[0]
	i, _ := n.Interface(fleet.MAC{0x52, 0x54, 0, 0, 0, 1})
	return append(netif.BootPortNames(state, fleet.BootPlan{Node: n, Interface: i}), "eth0")[0]
}

// startNetworkManager starts NetworkManager, and waits until it answers.
const startNetworkManager = `mkdir -p /run/dbus; echo 0123456789abcdef0123456789abcdef >/etc/machine-id
	printf '[main]\nplugins=keyfile\nno-auto-default=*\nauth-polkit=false\n' >/etc/NetworkManager/NetworkManager.conf
	rm -f /usr/lib/NetworkManager/conf.d/*
	dbus-daemon --system --fork; NetworkManager --debug >/run/log.txt 2>&1 &
	until grep -qs 'startup complete' /run/log.txt; do kill -0 $! || { cat /run/log.txt; exit 1; }; sleep 0.05; done
	`

// The port of a bridge stands for that of a bond, which not every kernel that runs this test has.
func TestNetworkServicesFindTheBootPortByItsName(t *testing.T) {
	t.Parallel()
	c := wired(t, "default type=bridge device=br0", "port device=eno1 tags.master=br0")
	m := c.machine(t, "n1")
	booted := func(version int) string { return strings.ReplaceAll(asBooted, "eth0", bootPortName(t, c, version)) }
	const joined = `timeout 180 sh -c 'until [ -e /sys/class/net/br0/brif/eno1 ]; do sleep 0.05; done' ||
		{ cat /run/log.txt; exit 1; }`
	for service, start := range map[string]string{
		"NetworkManager":   startNetworkManager,
		"systemd-networkd": startNetworkd,
		"netplan":          `rm /etc/systemd/network/*samara*; /usr/libexec/netplan/generate; ` + startNetworkd,
	} {
		t.Run(service, func(t *testing.T) { machine{t, m.files}.accepts(booted(fleet.OverlayVersion) + start + joined) })
	}
	// NetworkManager does not look at alternative names.
	m.prints(booted(2)+`ip link property add dev eth0 altname eno1; `+startNetworkManager+
		`nmcli -g NAME connection show --active | grep samara-`, "samara-default")

	c = wired(t, "default device=eno1 tags.route1=10.9.0.0/16,10.1.0.252")
	c.machine(t, "n1").prints(booted(fleet.OverlayVersion)+
		`mkdir -p /run/network; ifup --no-scripts -a; ip route show 10.9.0.0/16`, "10.9.0.0/16 via 10.1.0.252 dev eno1")
}

func TestUdevLeavesTheBootPortItsNameAndNamesTheOthers(t *testing.T) {
	t.Parallel()
	const first, second = "52:54:00:00:00:01", "52:54:00:00:00:02"
	two := []string{"default device=eno1", "other device=eno2 ip=10.1.0.12 mac=" + second}
	for name, c := range map[string]struct {
		interfaces []string
		booted     string // the MAC address in BOOTIF
		mac, port  string // of the port that udev sees
		want       string
	}{
		"the only port":                {[]string{"default device=mgmt0"}, first, first, "mgmt0", "mgmt0"},
		"a name of the kernel":         {[]string{"default device=eth0"}, first, first, "eth0", "eth0"},
		"a port that gave up its name": {[]string{"default device=eth0"}, first, second, "eth1", "enp9s0"},
		"the first of two, booted":     {two, first, first, "eno1", "eno1"},
		"the second of two, idle":      {two, first, second, "eth1", "eno2"},
		"the first of two, idle":       {two, second, first, "eth0", "eno1"},
		"after an old first stage":     {two, first, first, "eth0", "eth0"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, overlays := range [][]string{nil, {"systemd.netname"}} {
				cluster := wired(t, c.interfaces...)
				cluster.nodes[0].SystemOverlays = overlays
				// The port is renamed as by the first stage, and udev's database has the name of its place.
				cluster.machine(t, "n1").prints(fmt.Sprintf(`ip link add new address %[1]s type veth peer name far
					ip link set new name %[2]s; mkdir -p /run/udev/data
					echo E:ID_NET_NAME_PATH=enp9s0 >/run/udev/data/n$(cat /sys/class/net/%[2]s/ifindex)
					SYSTEMD_PROC_CMDLINE=BOOTIF=01-%[3]s udevadm test-builtin net_setup_link /sys/class/net/%[2]s 2>&1 |
						grep -o 'ID_NET_NAME=.*' | tail -1`, c.mac, c.port, strings.ReplaceAll(c.booted, ":", "-")),
					"ID_NET_NAME="+c.want)
			}
		})
	}
}
