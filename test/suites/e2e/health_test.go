//go:build system && long

package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

// TestImageThatBreaksAMountStopsAtItsCanary rolls an image out that boots, but lacks the source of a mount.
func TestImageThatBreaksAMountStopsAtItsCanary(t *testing.T) {
	s := newScene(t, "canary", 1)
	root := filepath.Join(s.dir, "mounting")
	const script = `cp -a "$1" "$2" && cd "$2" && mkdir -p home srv/home && sed -i '/^b=/a $b mount -a' sbin/init`
	if out, err := exec.Command("sh", "-c", script, "sh", s.sources[small], root).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	s.sources[small] = root
	s.importImage(t, small)
	const fstab = `fstab=[{"spec":"/srv/home","file":"/home","vfstype":"none","mntops":"bind,nofail"}]`
	canary, other := newGuest("n1", 11, lab.BIOS, small), newGuest("n2", 12, lab.BIOS, small)
	for _, g := range []guest{canary, other} {
		s.switchOn(t, g, "--resource", fstab)
	}
	before := s.mustUp(t, other, s.vms[other.Name])
	if b := s.mustUp(t, canary, s.vms[canary.Name]); !b.Health.Compared || len(b.Faults) > 0 {
		t.Fatalf("with the first version: got %+v and the faults %v, want none", b.Health, b.Faults)
	}

	s.mustRun(t, "image", "exec", small, "--stage", "--", "/bin/busybox", "rmdir", "/srv/home")
	s.mustRun(t, "rollout", "start", small+":2", "n[1-2]", "--canaries", canary.Name, "--yes")
	ctx, cancel := s.cluster.WhileBooting(t.Context(), s.vms[canary.Name])
	defer cancel()
	if out, err := s.controller.Run(ctx, "rollout", "watch"); err == nil {
		t.Fatalf("the rollout succeeds: %s", out)
	}
	status := s.mustRun(t, "rollout", "status")
	if !strings.Contains(status, "paused") || !strings.Contains(status, "mount /home: not mounted") {
		t.Errorf("want a pause for the mount:\n%s", status)
	}
	if b, _, err := s.controller.Boot(ctx, other.Name); err != nil || b.ID != before.ID {
		t.Errorf("%s has booted again, into %s: %v", other.Name, b.Image, err)
	}
}

// TestHealthIsWhatTheNodeHas breaks and repairs a node with the image of the quick start.
func TestHealthIsWhatTheNodeHas(t *testing.T) {
	s := newScene(t, "health", 1, debian)
	g := newGuest("n1", 11, lab.NoFirmware, debian)
	g.Disk, g.NVMe = filepath.Join(s.dir, "disk"), true
	if err := os.WriteFile(g.Disk, make([]byte, 1<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, "profile", "add", "default", "--on-fault", "report")
	s.mustRun(t, "network", "add", "storage", "--subnet", "10.42.0.0/24", "--dhcp", "off")
	s.add(t, g, "--profile", "default", "--netdev", "eth0", "--check", "marker=test ! -e /run/broken",
		"--drain", "echo drain >>/run/commands", "--undrain", "echo undrain >>/run/commands")
	s.mustRun(t, "node", "set", g.Name, "--netname", "storage", "--netdev", "eth0.42", "--ip", "10.42.0.11")
	b := s.mustUp(t, g, s.power(t, g.Machine))
	if !b.Health.Compared || len(b.Faults) > 0 {
		t.Fatalf("a sound node: got %+v and the faults %v", b.Health, b.Faults)
	}
	t.Logf("%d disks when it was ready:\n%s", b.Health.Hardware.Disks, s.in(t, g, "dmesg | grep -iE 'nvme|samara'"))
	s.waitHealth(t, g, "its disk", func(b fleet.Boot) bool { return b.Health.Hardware.Disks == 1 })

	const fstab = `fstab=[{"spec":"/proc/missing","file":"/home","vfstype":"none","mntops":"bind,nofail"}]`
	s.mustRun(t, "node", "set", g.Name, "--resource", fstab)
	s.in(t, g, "ip link set eth0.42 down; systemd-run --unit broken false")
	s.wantFaults(t, g, "/home", "eth0.42", "broken.service")
	s.in(t, g, "test -e /run/samara/healthy")

	s.runPage(t, "how-to/health-checks.md#Keep jobs away from a node that breaks")
	b = s.waitHealth(t, g, "a quarantine", func(b fleet.Boot) bool { return b.Health.Failure != "" })
	s.wantCommands(t, g, "undrain drain")
	release, err := suggested.Command(b.Health.Failure, "samara node set n1 --on-fault report")
	if err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, release...)
	s.wantCommands(t, g, "undrain drain undrain healthy")

	s.in(t, g, "mount -t tmpfs none /home; ip link set eth0.42 up; systemctl reset-failed")
	s.wantFaults(t, g)

	s.mustRun(t, "node", "set", g.Name, "--check-interval", "2s")
	s.in(t, g, ": >/run/commands; touch /run/broken")
	s.wantCommands(t, g, "drain")
	s.in(t, g, "rm /run/broken")
	s.wantCommands(t, g, "drain undrain healthy")
	now := s.waitHealth(t, g, "its release", func(b fleet.Boot) bool { return b.Health.Failure == "" })
	if now.ID != b.ID {
		t.Error("the node has rebooted")
	}
}

func (s *scene) waitHealth(t *testing.T, g guest, what string, ok func(fleet.Boot) bool) (b fleet.Boot) {
	t.Helper()
	eventually(t, g.Name+" reports "+what, func(ctx context.Context) (bool, string) {
		var err error
		b, _, err = s.controller.Boot(ctx, g.Name)
		return err == nil && ok(b), fmt.Sprintf("%+v %v %v", b.Health, b.Faults, err)
	})
	return b
}

// wantFaults waits until a node reports the faults with these names, and no others.
func (s *scene) wantFaults(t *testing.T, g guest, names ...string) {
	t.Helper()
	b := s.waitHealth(t, g, fmt.Sprint("the faults ", names), func(b fleet.Boot) bool {
		return slices.EqualFunc(b.Faults, names, func(f fleet.Fault, name string) bool { return f.Name == name })
	})
	t.Logf("%s has the faults %v", g.Name, b.Faults)
}

// wantCommands waits until a node has run these commands. "healthy" follows them if it has /run/samara/healthy.
func (s *scene) wantCommands(t *testing.T, g guest, want string) {
	t.Helper()
	eventually(t, g.Name+" has "+want, func(ctx context.Context) (bool, string) {
		out, err := s.ssh.Run(ctx, g.ip, "cat /run/commands; ls /run/samara | grep healthy; true")
		return err == nil && strings.Join(strings.Fields(out), " ") == want, out
	})
}
