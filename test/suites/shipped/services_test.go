//go:build system

package shipped

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
)

func TestChronyReadsTimeServers(t *testing.T) {
	t.Parallel()
	n := node()
	n.Tags = map[string]string{"ntp_server": "ntp.example", "ntp_servers": "10.1.0.1, fd00::1 ntp.example"}
	const servers = "server ntp.example iburst\nserver 10.1.0.1 iburst\nserver fd00::1 iburst\n"
	const script = `for file in /etc/chrony.conf /etc/chrony/chrony.conf; do chronyd -p -f $file | grep ^server; done`
	m := machineOf(t, n)
	m.prints(script, servers+servers)
	m.broken("/etc/chrony.conf", "iburst", "ibrust").rejects(script, "server directive")
}

// systemd-timesyncd and chrony cannot both be installed, so systemd only finds the file.
func TestSystemdFindsTimeServers(t *testing.T) {
	t.Parallel()
	n := node()
	n.Tags = map[string]string{"ntp_servers": "10.1.0.1,ntp.example"}
	machineOf(t, n).prints(`systemd-analyze cat-config systemd/timesyncd.conf | grep -v -e '^#' -e '^$'`,
		"[Time]\nNTP=10.1.0.1 ntp.example")
}

func TestLibcHasTheTimeZone(t *testing.T) {
	t.Parallel()
	n := node()
	n.Tags = map[string]string{"localtime": "Asia/Kolkata"}
	const script = `date -d @0 +%z`
	machineOf(t, n).prints(script, "+0530")
	machineOf(t, node()).prints(script, "+0000")
}

func TestSystemdVerifiesMigService(t *testing.T) {
	t.Parallel()
	n := node("mig")
	n.Tags = map[string]string{"gpuMigProfiles": "9, 9::1g.10gb+me"}
	const unit = "/etc/systemd/system/nvidia-mig.service"
	script := `ln -s true /usr/bin/nvidia-smi; ` + verifyUnits(unit)
	m := machineOf(t, n)
	m.prints(script+`; grep -o 'mig -i.*' /etc/systemd/system/multi-user.target.wants/nvidia-mig.service`,
		"mig -i 0 -cgi 9,9 -C\nmig -i 2 -cgi 1g.10gb+me -C")
	m.broken(unit, "9,9", "9,\n9").rejects(script, "Missing '='")
}

func TestSshdAcceptsHostKeys(t *testing.T) {
	t.Parallel()
	const script = `mkdir -p /run/sshd; for type in ed25519 ecdsa; do
		key=/etc/ssh/ssh_host_${type}_key
		sshd -t -f /dev/null -h $key
		cmp <(ssh-keygen -y -f $key | cut -d' ' -f1,2) <(cut -d' ' -f1,2 $key.pub)
	done`
	m := machineOf(t, node())
	m.accepts(script)
	m.broken("/etc/ssh/ssh_host_ed25519_key", "KEY-----\n", "KEY-----\nAAAA").rejects(script, "no hostkeys available")
	m.with("/etc/ssh/ssh_host_ecdsa_key.pub", m.file("/etc/ssh/ssh_host_ed25519_key.pub")).rejects(script, "differ")
}

func TestSshKeygenReadsAuthorizedKeys(t *testing.T) {
	t.Parallel()
	const path = "/root/.ssh/authorized_keys"
	key := strings.TrimSpace(machineOf(t, node()).file("/etc/ssh/ssh_host_ed25519_key.pub"))
	c := cluster{nodes: []fleet.Node{node()}, secrets: map[string]string{path: "# admins\nno-pty " + key}}
	const script = `ssh-keygen -l -f ` + path + ` | grep -c ED25519; stat -c %a ` + path
	m := c.machine(t, "n1")
	m.prints(script, "1\n600")
	m.broken(path, " AAAA", " BBBB").rejects(script, "not a public key file")
}

func TestMungedTakesItsKey(t *testing.T) {
	t.Parallel()
	const path = "/etc/munge/munge.key"
	key := strings.Repeat("\x00\xff\r\n", 8) // the shortest that munged takes
	script := startMunged + `munge -n | unmunge | grep -c Success`
	m := cluster{nodes: []fleet.Node{node("munge")}, secrets: map[string]string{path: key}}.machine(t, "n1")
	m.prints(script, "1")
	m.with(path, key[:len(key)-1]).rejects(script, "32 bytes")
}

const startMunged = `install -d -o munge /run/munge
	setpriv --reuid munge --regid munge --clear-groups munged --origin 127.0.0.1
	`
