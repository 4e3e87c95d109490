//go:build system && long

package e2e

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
)

// privateHead turns a new mount namespace into a head node that has Samara's files for both tools, and whose root has
// the lab's key. What is then written to /etc goes with the namespace.
const privateHead = `
mount -t tmpfs tmpfs "$HOME"
cd "$HOME"
for dir in /etc /usr/share; do
	mkdir -p "upper$dir" "work$dir"
	mount -t overlay -o "lowerdir=$dir,upperdir=$HOME/upper$dir,workdir=$HOME/work$dir" overlay $dir
done
install -D "$PACKAGING/ansible/inventory" /usr/share/samara/ansible/inventory
install -D "$PACKAGING/clustershell/samara.conf" /usr/share/samara/clustershell/samara.conf
sed -i -E "s|^(root:([^:]*:){4})[^:]*|\1$HOME|" /etc/passwd # ssh ignores HOME
install -D -m 600 "$KEY" .ssh/id_ed25519
echo 'StrictHostKeyChecking yes' >.ssh/config
sed -i 's/^connect_timeout:.*/connect_timeout: 120/' /etc/clustershell/clush.conf
install -D "$SAMARA" bin/samara
`

// toolsReachTheNode runs docs/how-to/ansible.md. Only n1 has the image debian.
func (s *scene) toolsReachTheNode(t *testing.T) {
	blocks, err := lab.PageCommands("how-to/ansible.md")
	if err != nil {
		t.Fatal(err)
	}
	home, err := os.MkdirTemp("", "home") // t.TempDir is too long for the sockets of ssh
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(home)
	cmd := s.controller.Host.Command("unshare", "--mount", "sh", "-ec", privateHead+strings.Join(blocks, ""))
	cmd.Env = []string{
		"HOME=" + home, "PATH=" + home + "/bin:" + os.Getenv("PATH"), "LC_ALL=C.UTF-8", "ANSIBLE_TIMEOUT=120",
		"PACKAGING=" + lab.RepositoryPath("packaging"), "KEY=" + strings.TrimSuffix(s.ssh.PublicKey(), ".pub"),
		"SAMARA=" + s.controller.Binary, "SAMARA_SOCKET=" + s.controller.Socket,
	}
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	if err != nil {
		t.Fatalf("%v (test/prepare test installs both tools)", err)
	}
	for _, want := range []string{`n1 \| CHANGED \| rc=0 >>\nn1\s`, `@image_debian:\n.*n1\n`, `n1\n-+\nLinux\n`} {
		if !regexp.MustCompile(want).Match(out) {
			t.Errorf("the output does not match %s", want)
		}
	}
	if strings.Contains(string(out), "WARNING") {
		t.Error("Ansible warns")
	}
}
