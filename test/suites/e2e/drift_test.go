//go:build system

package e2e

import (
	"context"
	"debug/elf"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/api"
	"github.com/samara-hpc/samara/test/lab/suggested"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// The accounts of the small image with sshd.
const (
	smallPasswd = "root:x:0:0:root:/root:/bin/sh\nsshd:x:100:65534::/run/sshd:/bin/false\n"
	smallShadow = "root:*:19000:0:99999:7:::\nsshd:!:19000::::::\n"
)

// withSSH returns a copy of the small root filesystem whose init starts Debian's sshd.
func (s *scene) withSSH(t *testing.T) string {
	t.Helper()
	root := filepath.Join(s.dir, "with-ssh")
	run := func(name string, args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), name, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", name, err, out)
		}
	}
	run("cp", "-a", s.sources[small], root)
	const libraries = "./usr/lib/x86_64-linux-gnu/"
	known := map[string]bool{}
	for files := []string{"./usr/sbin/sshd"}; len(files) > 0; {
		args := []string{"-x", "-f", s.sources[debian], "-C", root, "--wildcards"}
		for _, name := range files {
			args = append(args, name+"*") // a library's name is a link to one with its whole version
		}
		run("tar", args...)
		var next []string
		for _, name := range files {
			for _, library := range neededBy(t, filepath.Join(root, name)) {
				if !known[library] {
					known[library], next = true, append(next, libraries+library)
				}
			}
		}
		files = next
	}
	err := errors.Join(os.Symlink(libraries, filepath.Join(root, "lib64")),
		os.Mkdir(filepath.Join(root, "etc/ssh"), 0o755),
		os.Rename(filepath.Join(root, "sbin/init"), filepath.Join(root, "sbin/init.small")))
	for name, f := range map[string]struct {
		text string
		mode os.FileMode
	}{
		"sbin/init":           {"#!/bin/sh\n/bin/busybox mkdir /run/sshd\n/usr/sbin/sshd\n. /sbin/init.small\n", 0o755},
		"etc/ssh/sshd_config": {"HostKey /etc/ssh/ssh_host_ed25519_key\nKexAlgorithms curve25519-sha256\n", 0o644},
		"etc/passwd":          {smallPasswd, 0o644},
		"etc/shadow":          {smallShadow, 0o640},
		"etc/group":           {"root:x:0:\nnogroup:x:65534:\n", 0o644},
		"etc/issue":           {"of the image\n", 0o644},
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(root, name), []byte(f.text), f.mode))
	}
	if err != nil {
		t.Fatal(err)
	}
	return root
}

// neededBy returns the libraries that a program or a library is linked with.
func neededBy(t *testing.T, name string) []string {
	t.Helper()
	f, err := elf.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	libraries, err := f.ImportedLibraries()
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	return libraries
}

// busybox runs a script in a node of the small image, whose shell has busybox's commands built in.
func (s *scene) busybox(t *testing.T, g guest, script string) string {
	t.Helper()
	return s.in(t, g, "set -e; "+script)
}

// wantIn requires that the output of a command has some texts.
func wantIn(t *testing.T, got string, want ...string) {
	t.Helper()
	for _, text := range want {
		if !strings.Contains(got, text) {
			t.Errorf("want %q in:\n%s", text, got)
		}
	}
}

// try runs a command that output suggests.
func (s *scene) try(t *testing.T, output, command string) string {
	t.Helper()
	args, err := suggested.Command(output, command)
	if err != nil {
		t.Fatal(err)
	}
	return s.mustRun(t, args...)
}

// driftIsSeenAndRepaired damages files of a system and of a runtime overlay on the node first.
func (s *scene) driftIsSeenAndRepaired(t *testing.T, g guest) {
	if got := s.mustRun(t, "node", "diff", "@all"); got != "first,second: no drift\n" {
		t.Errorf("nodes that have just booted:\n%s", got)
	}
	s.writeOverlay(t, "live", map[string]string{"etc/motd": "welcome\n", "etc/issue": "of the overlay\n", "opt/a/b": "b"})
	s.mustRun(t, "overlay", "set", "live", "--on-change", "echo ran >>/run/live")
	s.mustRun(t, "node", "set", g.Name, "--runtime-overlays", "live")
	s.mustRun(t, "node", "refresh", g.Name)
	const files = "cd /etc; stat -c '%n %F %a %u' motd issue hostname ssh/*key; cat motd issue hostname ssh/*key | md5sum"
	before := s.busybox(t, g, files)

	s.busybox(t, g, "rm /etc/hostname /etc/issue /bin/mount; mkfifo /etc/issue; echo defaced >/etc/motd; "+
		"chmod 0666 /etc/motd; chown 100 /etc/motd; echo overwritten >/etc/ssh/ssh_host_ecdsa_key; touch /etc/stray")
	var diff string
	for _, c := range s.cluster.Controllers { // the node reports to one of them
		var err error
		if diff, err = c.Run(t.Context(), "node", "diff", "@all"); err != nil {
			t.Fatal(err)
		}
		wantIn(t, diff, "first:\n  /etc/hostname (overlay hostname): missing\n", "a FIFO, want a regular file",
			"mode 0666, want 0644; owner 100, want 0", "    -welcome\n    +defaced\n",
			"ssh_host_ecdsa_key (overlay ssh.host_keys): content differs (secret, not shown)\n", "second: no drift\n")
	}
	t.Logf("samara node diff @all:\n%s", diff)
	if strings.Contains(diff, "PRIVATE KEY") || strings.Contains(diff, "overwritten") || strings.Contains(diff, "stray") {
		t.Errorf("a secret, or a file of no overlay, is shown:\n%s", diff)
	}
	diff = s.mustRun(t, "node", "diff", g.Name, "--all")
	t.Logf("samara node diff --all:\n%s", diff)
	wantIn(t, diff, "/etc/stray: added\n", "/bin/mount: deleted\n")
	wantIn(t, s.mustRun(t, "node", "list", "&drifted=true"), "first", "ready, drifted")
	if got := s.mustRun(t, "overlay", "diff", g.Name); strings.Contains(got, "newest") || !strings.Contains(got, "motd") {
		t.Errorf("samara overlay diff of a node that has drifted:\n%s", got)
	}
	status, _ := s.controller.Run(t.Context(), "status") // it fails if there are problems
	wantIn(t, status, "files of overlays have changed on first: /etc/hostname, /etc/issue, /etc/motd and 1 more")
	wantIn(t, s.try(t, status, "samara node diff first"), "missing")

	wantIn(t, s.try(t, status, "samara node refresh first"), "repaired /etc/hostname", "repaired /etc/issue",
		"repaired /etc/motd", "repaired /etc/ssh/ssh_host_ecdsa_key", "1 node: the newest files\n")
	if got := s.busybox(t, g, files+"; cat /run/live"); got != before+"\nran\nran" {
		t.Errorf("after the repair, the node has\n%s\nwant a second run of the command, and\n%s", got, before)
	}
	if got := s.mustRun(t, "node", "list", g.Name); strings.Contains(got, "drifted") {
		t.Errorf("after the repair:\n%s", got)
	}
}

// driftIsRepairedBySetting runs no command that makes the node look at its disk.
func (s *scene) driftIsRepairedBySetting(t *testing.T, g guest) {
	s.busybox(t, g, "rm -r /opt; chmod 0600 /etc/hostname")
	s.mustRun(t, "node", "set", g.Name, "--drift", "repair")
	eventually(t, "the node to repair its files", func(context.Context) (bool, string) {
		// Each login costs the emulated machine seconds, so the node itself waits for a while.
		got := s.busybox(t, g, "for i in 1 2 3 4 5; do [ -e /opt/a/b ] || sleep 2; done; "+
			"stat -c %a /etc/hostname; cat /opt/a/b || true")
		return got == "644\nb", got
	})
	var n api.NodeView
	if err := s.controller.Ask(t.Context(), &n, "node", "show", g.Name); err != nil {
		t.Fatal(err)
	}
	settings.Observe(t, n.Node, "drift", string(fleet.DriftRepair))
}

// repeat calls do again and again, until it fails or stop is called.
func repeat(t *testing.T, do func(n int) error) (stop func() error) {
	ctx, cancel := context.WithCancel(t.Context())
	failure := make(chan error, 1)
	go func() {
		var err error
		for n := 0; err == nil && ctx.Err() == nil; n++ {
			err = do(n)
		}
		failure <- err
	}()
	return func() error {
		cancel()
		return <-failure
	}
}

// rootStaysWhileUsersChange has one loop log in, and one on the node read the account databases, the whole time.
// Both pause, because the machine has one slow processor.
func (s *scene) rootStaysWhileUsersChange(t *testing.T, g guest) {
	s.busybox(t, g, "(until [ -e /run/stop ]; do for f in passwd shadow group; do "+
		"read -r line </etc/$f && [ ${line%%:*} = root ] || echo $f >>/run/lost; done; usleep 100000; done) &>/dev/null &")
	logins := repeat(t, func(int) error {
		_, err := s.ssh.Run(t.Context(), g.ip, "sleep 1")
		return err
	})
	writes := repeat(t, func(n int) error { // which must not hold up a refresh
		_, err := s.controller.Run(t.Context(), "node", "set", "second", "--comment", strconv.Itoa(n))
		return err
	})
	s.mustRun(t, "node", "set", g.Name, "--runtime-overlays", "live,syncuser",
		"--resource", `localusers=[{"name":"ada","uid":1500}]`)
	s.mustRun(t, "node", "refresh", g.Name)
	if got := s.busybox(t, g, "id -u ada"); got != "1500" {
		t.Errorf("with syncuser, ada has the uid %q", got)
	}
	s.mustRun(t, "node", "unset", g.Name, "--runtime-overlays")
	s.mustRun(t, "node", "refresh", g.Name)
	if err := errors.Join(logins(), writes()); err != nil {
		t.Error(err)
	}
	got := s.busybox(t, g, "touch /run/stop /run/lost; cat /run/lost /etc/passwd /etc/shadow /etc/issue; "+
		"stat -c %a /etc/shadow; ls -d /opt /etc/motd 2>/dev/null || true")
	if want := smallPasswd + smallShadow + "of the image\n640"; got != want {
		t.Errorf("without its runtime overlays, the node has\n%s\nwant\n%s", got, want)
	}
	if got := s.mustRun(t, "node", "diff", g.Name, "--all"); strings.Contains(got, "/etc/passwd") {
		t.Errorf("a file that was restored differs from the image's:\n%s", got)
	}
}
