//go:build system && long

package e2e

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
)

// TestDriversFollowTheRulesOfTheImage boots by an e1000 whose driver is compressed, and only behind an absolute link in
// weak-updates. The image's modprobe.d has an option for it. The drivers of a BMC come from the image, too.
func TestDriversFollowTheRulesOfTheImage(t *testing.T) {
	s := newScene(t, "drivers", 1)
	s.sources[small] = s.withWeakDriver(t)
	s.addIPMIDrivers(t, s.sources[small])
	s.importImage(t, small)
	t.Run("bmc", s.bmcIsConfigured)
	for i, c := range []struct{ name, args, want, report string }{
		{"image", "modprobe.blacklist=virtio-rng,nouveau", "copybreak 128, rng no", ""},
		{"argument", "e1000.copybreak=0 modprobe.blacklist=e1000", "copybreak 0, rng yes",
			"loaded e1000 although the kernel argument modprobe.blacklist forbids it"},
		{"refused", "e1000.copybreak=never", "copybreak 256, rng yes", "loaded e1000 without its options"},
	} {
		t.Run(c.name, func(t *testing.T) {
			g := newGuest(c.name, byte(11+i), lab.BIOS, small)
			g.NIC = "e1000"
			vm := s.switchOn(t, g, "--kernel-arg", "console=ttyS0", "--kernelargs", c.args)
			defer s.off(t, vm)
			s.mustUp(t, g, vm)
			if shown(t, vm, c.want) == 0 {
				t.Errorf("the console does not show %q:\n%s", c.want, vm.Console.Tail(30))
			}
			got := s.mustRun(t, "node", "timeline", g.Name)
			if !strings.Contains(got, c.report) || strings.Contains(got, "loaded e1000") != (c.report != "") {
				t.Errorf("got\n%swant the report %q", got, c.report)
			}
		})
	}
}

// withWeakDriver returns the small root with that driver, and an init that shows what became of the rules.
func (s *scene) withWeakDriver(t *testing.T) string {
	t.Helper()
	root := filepath.Join(s.dir, "weak")
	const script = `set -e
cp -a "$1" "$3"
cd "$3"
release=$(ls lib/modules) extra=lib/modules/6.1.0-1-amd64/extra
mkdir -p $extra lib/modules/$release/weak-updates etc/modprobe.d
tar -x -O -f "$2" --wildcards '*/e1000.ko' | xz -1 >$extra/e1000.ko.xz
ln -s /$extra/e1000.ko.xz lib/modules/$release/weak-updates/
sed -i 's|^kernel/.*/e1000.ko:|weak-updates/e1000.ko.xz:|' lib/modules/$release/modules.dep
mv sbin/init sbin/init.small`
	c := exec.CommandContext(t.Context(), "sh", "-c", script, "sh", s.sources[small], s.sources[debian], root)
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	const initScript = `#!/bin/sh
read -r value </sys/module/e1000/parameters/copybreak
[ -d /sys/module/virtio_rng ] && rng=yes || rng=no
echo "copybreak $value, rng $rng"
. /sbin/init.small
`
	if err := errors.Join(
		os.WriteFile(filepath.Join(root, "sbin/init"), []byte(initScript), 0o755),
		os.WriteFile(filepath.Join(root, "etc/modprobe.d/e1000.conf"), []byte("options e1000 copybreak=128\n"), 0o644),
	); err != nil {
		t.Fatal(err)
	}
	return root
}
