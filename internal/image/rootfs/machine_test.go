package rootfs

import (
	"strings"
	"testing"
)

func TestSettingsOfAnInstalledMachineAreNamed(t *testing.T) {
	type files = map[string]string
	const fixed = " has the fixed address 10.1.0.99,"
	for name, c := range map[string]struct{ text, want string }{
		"etc/fstab": {
			"UUID=0a / ext4 defaults 0 1\n/dev/mapper/rl-home /home xfs\n/swap.img none swap sw 0 0\n",
			` names the disks of one machine ("UUID=0a" for "/", "/dev/mapper/rl-home" for "/home", "/swap.img" for "swap")`,
		},
		"etc/udev/rules.d/70-persistent-net.rules":  {`ATTR{address}=="52:54:00:00:00:01", NAME="eth0"`, " names a network"},
		"etc/mdadm/mdadm.conf":                      {"MAILADDR root\nARRAY /dev/md0 UUID=0a:1b\n", " names an array"},
		"etc/sysconfig/network":                     {"NETWORKING=yes\nGATEWAY=10.1.0.254\n", " names the gateway"},
		"etc/dhcpcd.conf":                           {"interface eth0\nstatic ip_address=10.1.0.99/24\n", fixed},
		"etc/nmstate/eth0.yml":                      {"address:\n  - ip: 10.1.0.99\n", fixed},
		"etc/crypttab":                              {"luks-1 UUID=1 none discard\n", ` names the encrypted disks`},
		"etc/lvm/devices/system.devices":            {"VERSION=1.1.2\n", " limits LVM"},
		"etc/systemd/network/05-wired.network":      {"[Network]\nAddress=127.0.0.2/8\nAddress = 10.1.0.99/24\n", fixed},
		"etc/systemd/network/a.network.d/b.conf":    {"[Address]\nAddress=fd00::99/64\n", " has the fixed address fd00::99,"},
		"etc/NetworkManager/system-connections/eno": {"[ipv4]\naddress1=10.1.0.99/24,10.1.0.254\n", fixed},
		"etc/sysconfig/network-scripts/ifcfg-ib0":   {"IPADDR0=\"10.1.0.99\"\n", fixed},
		"etc/sysconfig/network/ifcfg-eth0":          {"IPADDR='10.1.0.99/24'\n", fixed},
		"etc/network/interfaces":                    {"iface eno1 inet static\n\taddress 10.1.0.99/24\n", fixed},
		"etc/wicked/ifconfig/eth0.xml":              {"<address><local>10.1.0.99/24</local></address>", fixed},
		"etc/netplan/50-cloud-init.yaml":            {"eno1:\n  addresses:\n  # wired\n  - \"10.1.0.99/24\"\n", fixed},
		"etc/netplan/flow.yaml":                     {"eno1: {addresses: [10.1.0.99/24]}", fixed},
		"etc/nvme/hostnqn":                          {"nqn.2014-08.org.nvmexpress:uuid:1\n", "): remove them"},
		"var/lib/systemd/random-seed":               {"\x01\x02", "): remove them"},
	} {
		got := flawsWith(t, files{name: c.text})
		if len(got) != 1 || !strings.Contains(got[0], "/"+name+c.want) {
			t.Errorf("%s: got %q, want one warning with %q", name, got, c.want)
		}
	}
}

func TestEnabledUnitsThatNeedADiskAreNamed(t *testing.T) {
	const units, disk = "etc/systemd/system/", "[Mount]\nWhat=/dev/disk/by-uuid/0a\n"
	got := flawsWith(t, map[string]string{
		units + `my\x2ddata.mount`:                          disk,
		units + `local-fs.target.requires/my\x2ddata.mount`: `-> ../my\x2ddata.mount`,
		"usr/lib/systemd/system/home.mount":                 disk, // which that in /etc replaces
		"usr/lib/systemd/system/disk.swap":                  disk,
		units + "swap.target.wants/disk.swap":               "-> /usr/lib/systemd/system/disk.swap",
		units + "disabled.mount":                            disk,
		units + "home.mount":                                "[Mount]\nWhat=nfs1:/home\n",
		units + "remote-fs.target.wants/home.mount":         "-> ../home.mount",
	})
	const names = ` names a disk of one machine ("/dev/disk/by-uuid/0a")`
	if len(got) != 2 || !strings.Contains(got[0], `my\x2ddata.mount`+names) || !strings.Contains(got[1], "disk.swap") {
		t.Errorf("got %q, want a warning about each enabled unit with a disk", got)
	}
}

func TestSettingsThatFitAllNodesAreNotNamed(t *testing.T) {
	got := flawsWith(t, map[string]string{
		"etc/fstab": "# UUID=1 / ext4\n\ntmpfs /tmp tmpfs\n10.1.0.1:/home /home nfs defaults\n/dev/root / auto defaults\n" +
			"LABEL=scratch /scratch xfs rw,nofail\n/dev/sr0 /media udf user,noauto\n/dev/zram0 none swap defaults\n",
		"etc/crypttab":                           "# <target name> <source device>\n",
		"etc/systemd/network/dhcp.network":       "[Match]\nMACAddress=52:54:00:00:00:01\n[Network]\n#Address=10.1.0.9/8\n",
		"etc/systemd/network/bmc.network":        "[Network]\nAddress=169.254.0.2/16\n",
		"etc/sysconfig/network-scripts/ifcfg-lo": "IPADDR=127.0.0.1\n",
		"etc/netplan/dhcp.yaml":                  "nameservers:\n  addresses: [10.1.0.1]\nroutes:\n- to: 10.0.0.0/8\n",
		"etc/iscsi/initiatorname.iscsi":          "GenerateName=yes\n",
		"var/lib/systemd/random-seed":            "",
	})
	if len(got) > 0 {
		t.Errorf("got %q, want no warning", got)
	}
}

func TestDebianKeepsAFileForItsISCSIName(t *testing.T) {
	got := flawsWith(t, map[string]string{
		"etc/debian_version": "12.5\n", "etc/iscsi/initiatorname.iscsi": "InitiatorName=iqn.1993-08.org.debian:01:1\n",
	})
	if len(got) != 1 || !strings.Contains(got[0], "GenerateName=yes") {
		t.Errorf("got %q, want one warning that names GenerateName", got)
	}
}

func TestAFirewallWithoutThePortOfAgentsIsNamed(t *testing.T) {
	const unit = "usr/lib/systemd/system/firewalld.service"
	for zone, want := range map[string]int{
		`<zone><service name="ssh"/></zone>`:              1,
		`<zone><port port="7602" protocol="tcp"/></zone>`: 0,
		`<zone target="ACCEPT"/>`:                         0,
	} {
		got := flawsWith(t, map[string]string{
			unit: "unit", "etc/systemd/system/multi-user.target.wants/firewalld.service": "-> /" + unit,
			"etc/firewalld/zones/public.xml": zone,
		})
		if len(got) != want {
			t.Errorf("%s: got %q, want %d warnings", zone, got, want)
		}
	}
}

func TestOtherFirewallsAreNamedIfTheyBlockThePortOfAgents(t *testing.T) {
	type files = map[string]string
	const (
		nft, saved, ufw = "etc/nftables.conf", "etc/sysconfig/iptables", "etc/ufw/ufw.conf"
		sysconfig, v4   = "etc/sysconfig/nftables.conf", "etc/iptables/rules.v4"
		sample          = "etc/nftables/main.nft"
		include         = `include "/etc/nftables/*.nft"`
		reject          = "-A INPUT -j REJECT --reject-with icmp-host-prohibited\n"
	)
	input := func(rules string) string {
		return "table inet t {\nchain i {\ntype filter hook input priority 0;\n" + rules + "\n}\n" +
			"chain f {\ntype filter hook forward priority 0; policy drop;\n}\n}\n"
	}
	for name, c := range map[string]struct {
		service string
		files   files
		want    int
	}{
		"no rules":           {"nftables", files{nft: input("")}, 0},
		"a policy":           {"nftables", files{nft: input("policy drop;\niif \"lo\" accept")}, 1},
		"a last rule":        {"nftables", files{nft: input("tcp dport { 22, 80 } accept\ncounter drop")}, 1},
		"some packets":       {"nftables", files{nft: input("ct state invalid drop")}, 0},
		"the port":           {"nftables", files{nft: input("policy drop;\nth dport 7602 accept")}, 0},
		"a network":          {"nftables", files{nft: input("policy drop;\nip saddr 10.0.0.0/8 accept")}, 0},
		"an unused sample":   {"nftables", files{sysconfig: "#" + include, sample: input("reject")}, 0},
		"a loop of includes": {"nftables", files{sysconfig: include, sample: input("reject") + include}, 1},
		"saved rules":        {"iptables", files{saved: "-A INPUT -i lo -j ACCEPT\n" + reject}, 1},
		"an interface":       {"iptables", files{saved: "-A INPUT -i eth0 -j ACCEPT\n" + reject}, 0},
		"a saved policy":     {"netfilter-persistent", files{v4: ":INPUT DROP [0:0]"}, 1},
		"only forwarding":    {"netfilter-persistent", files{v4: ":INPUT ACCEPT [0:0]\n:FORWARD DROP [0:0]"}, 0},
		"ufw as installed":   {"ufw", files{ufw: "ENABLED=no"}, 0},
		"ufw switched on":    {"ufw", files{ufw: "ENABLED=yes"}, 1},
		"ufw accepts all":    {"ufw", files{ufw: "ENABLED=yes", "etc/default/ufw": `DEFAULT_INPUT_POLICY="ACCEPT"`}, 0},
		"ufw has the port":   {"ufw", files{ufw: "ENABLED=yes", "etc/ufw/user.rules": "--dport 7602 -j ACCEPT"}, 0},
	} {
		unit := c.service + ".service"
		c.files["usr/lib/systemd/system/"+unit] = "unit"
		c.files["etc/systemd/system/sysinit.target.wants/"+unit] = "-> /usr/lib/systemd/system/" + unit
		if got := strings.Join(flawsWith(t, c.files), "\n"); strings.Count(got, "disable "+unit) != c.want {
			t.Errorf("%s: got %q, want %d warnings", name, got, c.want)
		}
	}
}

func TestADropInOfATargetEnablesAUnit(t *testing.T) {
	for line, want := range map[string]int{
		"Wants=a.service firewalld.service": 1, "Requires = firewalld.service": 1,
		"After=firewalld.service": 0, "#Wants=firewalld.service": 0, "Wants=no-firewalld.service": 0,
	} {
		got := flawsWith(t, map[string]string{
			"usr/lib/systemd/system/firewalld.service":      "unit",
			"etc/systemd/system/multi-user.target.d/a.conf": "[Unit]\n" + line,
		})
		if len(got) != want {
			t.Errorf("%s: got %q, want %d warnings", line, got, want)
		}
	}
}
