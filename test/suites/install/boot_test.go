//go:build system && long

package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// TestInstalledSamaraBootsANode follows make && sudo make install, where root has no Go, and then removes the sources.
func TestInstalledSamaraBootsANode(t *testing.T) {
	t.Parallel()
	check(t, lab.Need())
	tar, err := lab.Rootfs(t.Context(), lab.CacheDir(), t.Logf)
	check(t, err)
	sources, prefix := unpackSources(t), filepath.Join(t.TempDir(), "a prefix")
	run(t, sources, "make")
	run(t, sources, "make", "build-quick")
	run(t, sources, "touch", "fleet/entry_test.go", "test/lab/doc.go") // no reason to build again
	run(t, sources, "env", withoutGo(t), "make", "install", "PREFIX="+prefix)
	samara := filepath.Join(prefix, "bin/samara")

	t.Run("only the quick binary lacks the agent for arm64", func(t *testing.T) {
		agent := read(t, sources, "cmd/samara/agent/arm64.packed")
		for path, want := range map[string]bool{samara: true, filepath.Join(sources, "bin/quick/samara"): false} {
			if got := strings.Contains(read(t, path), agent); got != want {
				t.Errorf("%s has the agent for arm64: %t, want %t", path, got, want)
			}
		}
	})
	t.Run("a clean Debian gets the service", func(t *testing.T) { installOnDebian(t, tar, sources) })

	check(t, os.RemoveAll(sources))
	bootNode(t, tar, samara)
}

// installOnDebian installs into /usr/local of the root filesystem in tar, which has no make, and uninstalls.
func installOnDebian(t *testing.T, tar, sources string) {
	root := t.TempDir()
	run(t, root, "tar", "-xpf", tar, "--numeric-owner")
	run(t, root, "cp", "-a", sources, "src")
	inside := func(args ...string) string {
		t.Helper()
		return run(t, root, "chroot", append([]string{root}, args...)...)
	}
	inside("/src/packaging/install", "install")
	inside("getent", "passwd", "samara")
	inside("systemd-analyze", "verify", "--man=no", "samara.service")
	inside("systemctl", "enable", "samara")
	inside("/src/packaging/install", "uninstall")
	if left := inside("find", "/etc", "/usr", "-name", "*samara*"); left != "/etc/samara\n" {
		t.Errorf("uninstalling leaves:\n%swant only /etc/samara", left)
	}
}

// bootNode runs a controller and boots a machine from it, with the small root filesystem that is made from tar.
func bootNode(t *testing.T, tar, samara string) {
	ctx := t.Context()
	small, err := lab.SmallRootfs(ctx, tar)
	check(t, err)
	const name = "samara-install"
	check(t, lab.Sweep(name))
	dir := t.TempDir()
	network, err := lab.NewNetwork(lab.TestNetworkName(name), false)
	check(t, err)
	t.Cleanup(func() { check(t, network.Close()) })
	cluster, err := network.AddCluster(1, samara, dir)
	check(t, err)
	check(t, cluster.Form(ctx, "install", ""))
	c := cluster.Controllers[0]
	_, err = c.Run(ctx, "image", "import", small.Dir, "small")
	check(t, err)

	m := lab.Machine{Name: "n1", MAC: fleet.MAC{0x02, 0x77, 0, 0, 0, 11}, Firmware: lab.NoFirmware}
	check(t, c.AddNode(ctx, m, lab.HostAddress(11), "small"))
	m.Kernel, err = c.FetchKernel(ctx, m.MAC)
	check(t, err)
	vm, err := network.Boot(m, lab.TCG(), dir)
	check(t, err)
	ctx, cancel := cluster.WhileBooting(ctx, vm)
	defer cancel()
	if _, err := c.WaitBoot(ctx, m.Name, lab.Ready); err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
}
