//go:build system && long

package bootagent

import (
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/crypto/ssh"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/fleet"
	testlab "github.com/samara-hpc/samara/test/lab"
)

func runScript(t *testing.T, script string, args ...string) {
	t.Helper()
	if out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// scanKeys returns the keys that ssh-keyscan gets from a server, which is started as by inetd.
func scanKeys(t *testing.T, server ...string) (keys []ssh.PublicKey) {
	t.Helper()
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	defer running.Wait()
	defer l.Close()
	running.Go(func() {
		for conn, err := l.AcceptTCP(); err == nil; conn, err = l.AcceptTCP() {
			socket, _ := conn.File() // without it, the scan finds no key
			_ = conn.Close()
			running.Go(func() {
				defer socket.Close()
				cmd := exec.Command(server[0], server[1:]...)
				cmd.Stdin, cmd.Stdout = socket, socket
				_ = cmd.Run() // the scan hangs up
			})
		}
	})
	port := strconv.Itoa(l.Addr().(*net.TCPAddr).Port)
	out, _ := exec.Command("ssh-keyscan", "-T", "180", "-p", port, "127.0.0.1").Output() // it fails without keys
	for line := range strings.Lines(string(out)) {
		if _, _, key, _, _, err := ssh.ParseKnownHosts([]byte(line)); err == nil {
			keys = append(keys, key)
		}
	}
	return keys
}

// writeBootFiles writes the files of a boot into dir, which has the files of an image.
func writeBootFiles(t *testing.T, dir string, image, overlay map[string]string) {
	t.Helper()
	n := nodeFiles{root: rootOver(t, dir, image)}
	if err := n.boot(fleet.Manifest{}, bootnet.Lease{}, fleet.NodeFiles{Files: overlayFiles(overlay)}); err != nil {
		t.Fatal(err)
	}
}

func TestSSHDStartsAndServesNoKeyOfTheImage(t *testing.T) {
	debian, err := testlab.Rootfs(t.Context(), testlab.CacheDir(), t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	runScript(t, `tar -xf "$1" -C "$2" --exclude=./boot --exclude='*/modules' --exclude=./usr/share
		mkdir "$2/run/sshd"`, debian, dir)
	for name, c := range hostKeyCases(t) {
		runScript(t, `cd "$1"; rm -r etc/ssh srv; mkdir srv; cp -a "$2/." .; chmod -R go= etc/ssh srv`, dir, tree(t, c.image))
		writeBootFiles(t, dir, c.image, c.overlay)
		runScript(t, `chroot "$1" /usr/sbin/sshd -t`, dir)
		var got []string
		for _, key := range scanKeys(t, "chroot", dir, "/usr/sbin/sshd", "-i") {
			got = append(got, key.Type())
			for file, text := range c.image {
				if old, err := ssh.ParsePrivateKey([]byte(text)); err == nil &&
					slices.Equal(old.PublicKey().Marshal(), key.Marshal()) {
					t.Errorf("%s: sshd serves the image's %s", name, file)
				}
			}
		}
		if slices.Sort(got); !slices.Equal(got, c.served) {
			t.Errorf("%s: sshd serves %q, want %q", name, got, c.served)
		}
	}
}

func TestDropbearServesNoKeyOfTheImage(t *testing.T) {
	dir, image := t.TempDir(), map[string]string{}
	server := []string{"dropbear", "-i"}
	for _, kind := range []string{"ecdsa", "ed25519", "rsa"} {
		name := "/etc/dropbear/dropbear_" + kind + "_host_key"
		runScript(t, `mkdir -p "$(dirname "$2")"; dropbearkey -t "$1" -f "$2"`, kind, dir+name)
		key, err := os.ReadFile(dir + name)
		if err != nil {
			t.Fatal(err)
		}
		image[name], server = string(key), append(server, "-r", dir+name)
	}
	before := scanKeys(t, server...)
	writeBootFiles(t, dir, image, nil)
	after := scanKeys(t, server...)
	isServed := func(old ssh.PublicKey) bool { return slices.Equal(old.Marshal(), after[0].Marshal()) }
	if len(before) != 3 || len(after) != 1 || slices.ContainsFunc(before, isServed) {
		t.Errorf("got %d keys before the boot and %d after it, want three and another one", len(before), len(after))
	}
}
