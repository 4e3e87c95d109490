//go:build system && long

package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
)

// TestNodeMountsOnceItsFileServerIsBack boots a node before its NFS server, as after a power cut.
func TestNodeMountsOnceItsFileServerIsBack(t *testing.T) {
	s := newScene(t, "remount", 1, debian)
	g := newGuest("n1", 11, lab.NoFirmware, debian)
	entry := func(point, options string) string {
		return fmt.Sprintf(`{"spec": "%s:/shared", "file": %q, "vfstype": "nfs4", "mntops": "vers=4.2,addr=%[1]s,%[3]s"}`,
			lab.ControllerAddress, point, "x-systemd.mount-timeout=20s"+options)
	}
	fstab := strings.Join([]string{
		entry("/home", ""), entry("/home/project", ""), entry("/auto", ",x-systemd.automount"), entry("/manual", ",noauto"),
	}, ",")
	const service = "[Unit]\nRequiresMountsFor=/home\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n"
	s.writeOverlay(t, "jobs", map[string]string{
		"etc/systemd/system/enabled.service":                            service,
		"etc/systemd/system/disabled.service":                           service,
		"etc/systemd/system/multi-user.target.wants/enabled.service.ww": `{{ softlink "../enabled.service" }}`,
	})
	vm := s.switchOn(t, g, "--resource", "fstab=["+fstab+"]", "--system-overlays", "jobs", "--on-fault", "quarantine")
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	isQuarantined := func(b fleet.Boot) bool { return b.Health.Failure != "" }
	if _, err := s.controller.WaitBoot(ctx, g.Name, isQuarantined); err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, vm.Console.Tail(30))
	}
	s.in(t, g, "! ls /auto/file")
	s.wantFaults(t, g, "/auto", "/home")

	s.serveNFS(t)
	s.mustUp(t, g, vm)
	const look = `findmnt -ln -t nfs4 -o TARGET | sort; systemctl is-active enabled disabled remote-fs.target; true`
	await := func(want string) {
		t.Helper()
		eventually(t, "n1 has "+want, func(ctx context.Context) (bool, string) {
			out, err := s.ssh.Run(ctx, g.ip, look)
			return err == nil && strings.Join(strings.Fields(out), " ") == want, out
		})
	}
	const all = "/auto /home /home/project active inactive active"
	await(all)

	s.in(t, g, "umount /home/project")
	s.wantFaults(t, g, "/home/project")
	s.mustRun(t, "node", "refresh", g.Name)
	await(all)
	s.waitHealth(t, g, "the end of its quarantine", func(b fleet.Boot) bool { return b.Health.Failure == "" })
}
