//go:build system && long

package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/internal/boot/ipxe"
	"github.com/samara-hpc/samara/internal/node/nodestate"
	"github.com/samara-hpc/samara/test/lab"
)

// forwardDelay is how long spanning tree blocks a port with its default timers.
const forwardDelay = 50 * time.Second

// pxeFirmware makes iPXE act as the PXE ROM of a BIOS, which QEMU lacks: it gets undionly.kpxe, and passes on its
// lease. It starts that loader once the test has blocked the port.
const pxeFirmware = `#!ipxe
set user-class firmware
dhcp
clear user-class
imgfetch --name loader ${filename}
echo the loader is to start
:wait
sleep 1
imgfetch --timeout 5000 --name probe http://10.77.0.1:7601/loader/autoexec.ipxe && imgfree probe && goto wait ||
boot loader
`

// resettingInit does to the boot port what a network service does for a bond. QEMU does not show the state of a link to
// its other end, so this waits until the test has blocked the port.
const resettingInit = `#!/bin/sh
b=/bin/busybox
echo "the port is to be reset"
while $b ping -c 1 -W 2 10.77.0.1 >/dev/null; do $b sleep 1; done
$b ip link set eno1 down && $b ip link set eno1 up && echo "eno1 was reset with MTU $($b cat /sys/class/net/eno1/mtu)"
$b touch /run/booted
exec /sbin/init
`

// systemctlOfResettingInit tells the agent when resettingInit is done.
const systemctlOfResettingInit = "#!/bin/sh\n[ -e /run/booted ] && echo running\n"

// TestBootsOutlastSpanningTree blocks a machine's switch port for 50 s each time that its link comes up.
func TestBootsOutlastSpanningTree(t *testing.T) {
	t.Parallel()
	s := newScene(t, "stp", 1)
	root := filepath.Join(s.dir, "resetting")
	if err := errors.Join(
		exec.CommandContext(t.Context(), "cp", "-a", s.sources[small], root).Run(),
		os.WriteFile(filepath.Join(root, "sbin/resetting"), []byte(resettingInit), 0o755),
		os.WriteFile(filepath.Join(root, "bin/systemctl"), []byte(systemctlOfResettingInit), 0o755),
	); err != nil {
		t.Fatal(err)
	}
	s.sources[small] = root
	s.importImage(t, small)

	t.Run("from the firmware's loader to the health checks", func(t *testing.T) {
		t.Parallel()
		g := newGuest("patient", 11, lab.NoFirmware, small)
		s.add(t, g, "--netdev", "eno1", "--mtu", "1400", "--init", "/sbin/resetting",
			"--check", "head=/bin/busybox ping -c 1 -W 2 10.77.0.1")
		vm := s.startIPXE(t, g, []byte(pxeFirmware))
		s.blockPort(t, vm, "the loader is to start", "Configuring")
		s.blockPort(t, vm, "Samara: starting the kernel", "load kernel modules: ")
		s.blockPort(t, vm, "the port is to be reset", "eno1 was reset with MTU 1400")
		s.mustUp(t, g, vm)
		if shown(t, vm, "the loader is to start") != 1 || shown(t, vm, "failed, retrying") != 0 {
			t.Errorf("the machine has started again, or a step has failed:\n%s", vm.Console.Tail(100))
		}
	})

	// Debian's iPXE is too old to fetch autoexec.ipxe, but it runs the script if it is started with it.
	t.Run("autoexec.ipxe", func(t *testing.T) {
		t.Parallel()
		g := newGuest("scripted", 12, lab.NoFirmware, small)
		s.add(t, g)
		head := fleet.Controller{Address: lab.ControllerAddress, Ports: fleet.DefaultPorts}
		vm := s.startIPXE(t, g, ipxe.Autoexec([]fleet.Controller{head}))
		defer s.off(t, vm)
		s.blockPort(t, vm, "", "waiting for the switch to forward")
		s.awaitConsole(t, vm, "Samara: starting the kernel")
	})
}

// startIPXE switches on a machine that runs iPXE with a script.
func (s *scene) startIPXE(t *testing.T, g guest, script []byte) *lab.VM {
	t.Helper()
	g.Kernel = &lab.Kernel{File: "/usr/lib/ipxe/ipxe.lkrn", Initramfs: filepath.Join(s.dir, g.Name+".ipxe")}
	if err := os.WriteFile(g.Kernel.Initramfs, script, 0o600); err != nil {
		t.Fatal(err)
	}
	vm, err := s.network.Boot(g.Machine, s.accel, s.dir)
	if err != nil {
		t.Fatal(err)
	}
	return vm
}

// blockPort drops a machine's frames once its console shows from, and until forwardDelay after it shows linkUp. The
// port keeps its carrier. All that time the controller must see nothing wrong with the node.
func (s *scene) blockPort(t *testing.T, vm *lab.VM, from, linkUp string) {
	t.Helper()
	setPort := func(args ...string) {
		if _, err := s.network.Output(t.Context(), "ip", append([]string{"link", "set", vm.Name}, args...)...); err != nil {
			t.Fatal(err)
		}
	}
	s.awaitConsole(t, vm, from)
	setPort("nomaster")
	s.awaitConsole(t, vm, linkUp)
	forwards := time.Now().Add(forwardDelay)
	if err := lab.PollEvery(t.Context(), 2*time.Second, func(ctx context.Context) (bool, string) {
		var n api.NodeView
		if err := s.controller.Ask(ctx, &n, "node", "show", vm.Name); err != nil || n.State == "" {
			t.Fatalf("samara node show: state %q, %v", n.State, err)
		}
		if slices.Contains([]string{nodestate.StateFailing, nodestate.StateStuck, nodestate.StateQuarantined}, n.State) {
			t.Fatalf("after %q the node is %s: %s", linkUp, n.State, n.Failure)
		}
		return time.Now().After(forwards), "the port is blocked"
	}); err != nil {
		t.Fatal(err)
	}
	setPort("master", lab.Bridge)
	t.Logf("%s after power-on, the port forwards", time.Since(vm.On).Round(time.Second))
}

func (s *scene) awaitConsole(t *testing.T, vm *lab.VM, text string) {
	t.Helper()
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	if _, err := vm.Console.Expect(ctx, regexp.MustCompile(regexp.QuoteMeta(text))); err != nil {
		t.Fatal(err)
	}
}
