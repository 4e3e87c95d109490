//go:build system

package shipped

import (
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
)

// TestSSHAcceptsOldAndNewHostKeysDuringARotation logs in with the list of one moment, to an sshd with the keys of
// another. The user's own known_hosts has the old key, as after an earlier login.
func TestSSHAcceptsOldAndNewHostKeysDuringARotation(t *testing.T) {
	t.Parallel()
	const list = "/etc/ssh/ssh_known_hosts"
	n := node()
	n.RuntimeOverlays = []string{overlay.KnownHostsOverlay}
	at := func(seed string, rotating ...[]byte) machine {
		return cluster{nodes: []fleet.Node{n}, seed: seed, rotating: rotating}.machine(t, n.Name)
	}
	before, during, after := at("old"), at("old", []byte("old"), []byte("new")), at("new")
	const prepare = `mkdir -p /run/sshd; ssh-keygen -q -t ed25519 -N '' -f /run/id
		echo "HostKey /etc/ssh/ssh_host_ed25519_key
			HostKey /etc/ssh/ssh_host_ecdsa_key
			KexAlgorithms curve25519-sha256
			AuthorizedKeysFile /run/id.pub" >/run/sshd_config
		login() {
			ssh -i /run/id -o BatchMode=yes -o StrictHostKeyChecking=yes -o UpdateHostKeys=no -o UserKnownHostsFile=$1 \
				-o ProxyCommand='/usr/sbin/sshd -i -f /run/sshd_config' -o HostKeyAlgorithms=$2 $3 echo $3
		}
		`
	const logins = prepare + `login /root/known_hosts ssh-ed25519 n1; login /dev/null ssh-ed25519 10.1.0.11
		login /dev/null ecdsa-sha2-nistp256 n1.cluster.example`
	client := func(server, lists machine) machine {
		return server.with(list, lists.file(list)).with("/root/known_hosts", before.file(list))
	}
	const want = "n1\n10.1.0.11\nn1.cluster.example"
	client(before, during).prints(logins, want)
	client(after, during).prints(logins, want)
	client(after, before).rejects(logins, "Host key verification failed")
	client(before, after).rejects(prepare+"login /dev/null ssh-ed25519 n1", "Host key verification failed")
}
