//go:build system && long

package e2e

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

// A hostKeyScene has one held node. Its own list of known hosts decides whether ssh accepts its sshd.
type hostKeyScene struct {
	*scene
	g   guest
	old string // the list from before the rotation
}

func TestHostKeysAreReplacedWhileANodeRuns(t *testing.T) {
	t.Parallel()
	s := &hostKeyScene{scene: newScene(t, "hostkeys", 1), g: newGuest("n1", 11, lab.NoFirmware, small)}
	s.sources[small] = s.withSSH(t)
	s.importImage(t, small)
	s.mustRun(t, "profile", "add", "default")
	s.mustUp(t, s.g, s.switchOn(t, s.g, "--profile", "default", "--drain", "true"))
	runStages(t,
		stage{"a node without a list is named, and gets one", s.getsList},
		stage{"the switch waits for the list of a held node", s.switchWaits},
		stage{"the finish waits for its reboot", s.finishWaits},
	)
}

// list returns the node's list of known hosts.
func (s *hostKeyScene) list(t *testing.T) string {
	t.Helper()
	return s.busybox(t, s.g, "cat /etc/ssh/ssh_known_hosts") + "\n"
}

// wantLogin checks whether ssh accepts the node with a list of known hosts.
func (s *hostKeyScene) wantLogin(t *testing.T, list string, want bool) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "known_hosts")
	if err := os.WriteFile(file, []byte(list), 0o644); err != nil {
		t.Fatal(err)
	}
	_, err := s.network.Output(t.Context(), "ssh", "-F", "/dev/null", "-i", strings.TrimSuffix(s.ssh.PublicKey(), ".pub"),
		"-o", "BatchMode=yes", "-o", "StrictHostKeyChecking=yes", "-o", "UserKnownHostsFile=/dev/null",
		"-o", "GlobalKnownHostsFile="+file, "root@"+s.g.ip.String(), "true")
	if (err == nil) != want || err != nil && !strings.Contains(err.Error(), "Host key verification failed") {
		t.Errorf("want a login %t, got %v with the list\n%s", want, err, list)
	}
}

// refusal returns why a step is refused.
func (s *hostKeyScene) refusal(t *testing.T, step string) string {
	t.Helper()
	out, err := s.controller.Run(t.Context(), "cluster", "rotate-host-keys", step, "--yes")
	if err == nil {
		t.Fatalf("%s is not refused: %s", step, out)
	}
	return err.Error()
}

// writeHosts runs the command that writes the lists of a head node, with an /etc of its own, and returns the keys.
func (s *hostKeyScene) writeHosts(t *testing.T, advice string) string {
	t.Helper()
	args, err := suggested.Command(advice, "samara hosts --write")
	if err != nil {
		t.Fatal(err)
	}
	const script = `mount -t tmpfs tmpfs /etc; "$@" >&2; grep -v '^#' /etc/ssh/ssh_known_hosts`
	command := []string{"--mount", "sh", "-ec", script, "sh", s.controller.Binary, "--socket", s.controller.Socket}
	out, err := s.controller.Host.Output(t.Context(), "unshare", append(command, args...)...)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(out) + "\n"
}

func (s *hostKeyScene) getsList(t *testing.T) {
	s.try(t, s.mustRun(t, "cluster", "rotate-host-keys"), "samara node set n1 --add-runtime-overlay samara.known_hosts")
	s.mustRun(t, "cluster", "rotate-host-keys", "--cancel", "--yes")
	s.mustRun(t, "profile", "set", "default", "--add-runtime-overlay", "samara.known_hosts")
	s.mustRun(t, "node", "refresh", "n1")
	s.old = s.list(t)
	s.wantLogin(t, s.old, true)
}

func (s *hostKeyScene) switchWaits(t *testing.T) {
	s.mustRun(t, "node", "hold", "n1")
	if err := s.controller.Host.Block(s.g.ip, fleet.DefaultPorts.Control); err != nil {
		t.Fatal(err)
	}
	started := s.mustRun(t, "cluster", "rotate-host-keys", "-m", "a backup was stolen")
	refusal := s.refusal(t, "--switch")
	if err := s.controller.Host.Heal(); err != nil {
		t.Fatal(err)
	}
	s.try(t, refusal, "samara node refresh n1")
	list := s.list(t)
	if written := s.writeHosts(t, started); list != written || strings.Count(list, "\n") != 4 {
		t.Errorf("the node has\n%sand samara hosts writes\n%swant the same four keys", list, written)
	}
	s.mustRun(t, "cluster", "rotate-host-keys", "--switch", "--yes")
	s.wantLogin(t, list, true)
}

func (s *hostKeyScene) finishWaits(t *testing.T) {
	both := s.list(t)
	reboot, err := suggested.Command(s.refusal(t, "--finish"), "samara reboot n1 --drain", "--yes")
	if err != nil {
		t.Fatal(err)
	}
	before, _, _ := s.controller.Boot(t.Context(), "n1")
	s.mustRun(t, reboot...)
	ctx, cancel := s.cluster.WhileBooting(t.Context(), s.vms["n1"])
	defer cancel()
	rebooted := func(b fleet.Boot) bool { return b.ID != before.ID && lab.Ready(b) }
	if _, err := s.controller.WaitBoot(ctx, "n1", rebooted); err != nil {
		t.Fatalf("%v; the last lines of its console:\n%s", err, s.vms["n1"].Console.Tail(30))
	}
	if err := s.ssh.Wait(ctx, s.g.ip); err != nil {
		t.Fatal(err)
	}
	s.wantLogin(t, both, true)
	s.wantLogin(t, s.old, false)

	finished := s.mustRun(t, "cluster", "rotate-host-keys", "--finish", "--yes")
	want := s.writeHosts(t, finished)
	eventually(t, "the node to lose the old keys", func(context.Context) (bool, string) {
		list := s.list(t)
		return list == want, list
	})
	if strings.Count(want, "\n") != 2 || strings.Contains(want, s.old) {
		t.Errorf("after the finish, the lists have\n%swant only the two new keys", want)
	}
	s.wantLogin(t, want, true)
}
