//go:build system && long

package packages

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
)

// TestHeadNodePageWorks follows the quick start up to the first boot, and then docs/how-to/head-node.md. A virtual
// machine gets its time, a user and her home directory from the head node.
//
// It does not run beside TestPagesWork: their head nodes have the same network name and control group.
func TestHeadNodePageWorks(t *testing.T) {
	deb, _ := build(t, "0.9.0")
	h := newHead(t, "--system-call-filter=open_by_handle_at") // NFS-Ganesha opens files by their handles
	h.keepChronyFromTheClock(t)
	image, err := lab.Rootfs(t.Context(), lab.CacheDir(), t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	run(t, "cp", deb, filepath.Join(h.root, "root"))
	run(t, "cp", image, filepath.Join(h.root, "root/debian.tar"))
	var mac string
	for _, b := range commands(t, "tutorial/quick-start.md") {
		if strings.Contains(b.commands, "node timeline") {
			break
		}
		if found := regexp.MustCompile(`--mac (\S+)`).FindStringSubmatch(b.commands); found != nil {
			mac = found[1]
		}
		// The same script has built the cached image, and TestPagesWork runs it.
		b.commands = regexp.MustCompile(`(?m)^\S*/debian-image .*\n`).ReplaceAllString(b.commands, "")
		h.mustRun(t, b)
	}
	for _, b := range commands(t, "how-to/head-node.md") {
		switch b.section {
		case "Check a node":
			h.boot(t, mac)
			h.await(t, b.commands, `mia:\*:2000:2000:(?s:.*)10\.1\.0\.1:/home +nfs4`) // SSSD may still be starting
			h.await(t, "ssh n1 chronyc -n sources; stat -c %U /home/mia/hello", `\^\* 10\.1\.0\.1 (?s:.*)\nmia\n`)
			continue
		case "Jobs": // in place of docs/how-to/slurm.md, which the suite e2e follows
			h.mustRun(t, block{b.section, "samara node set n1 --runtime-overlays slurm --tagadd slurm=auto\n" +
				"samara node hardware n1 --fill\n"})
		}
		h.mustRun(t, b)
	}
	h.await(t, "sinfo --noheader --format=%N", "^n1\n$")
	h.repairsChrony(t)
	h.dropsDeadNameServer(t)
}

// keepChronyFromTheClock lets chronyd run in the container, which has the clock of this machine and may not set it.
func (h *head) keepChronyFromTheClock(t *testing.T) {
	t.Helper()
	dir := filepath.Join(h.root, "etc/systemd/system/chrony.service.d")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	const unit = "[Unit]\nConditionCapability=\nConditionVirtualization=\n" +
		"[Service]\nExecStart=\nExecStart=!/usr/sbin/chronyd -x\n"
	if err := os.WriteFile(filepath.Join(dir, "container.conf"), []byte(unit), 0o644); err != nil {
		t.Fatal(err)
	}
}

// repairsChrony takes Samara's configuration from chrony, and runs the commands that the status then suggests.
func (h *head) repairsChrony(t *testing.T) {
	t.Helper()
	h.mustRun(t, block{"break chrony", "rm /etc/chrony/conf.d/samara.conf; systemctl restart chronyd\n"})
	const problem = `time server 10\.1\.0\.1 \(controller head1\) of node n1 does not answer`
	h.fixes(t, problem, "samara controller chrony --write && systemctl restart chronyd")
	h.await(t, "samara problem list time-server-failing -o json", `^\[\]\n$`)
}

// dropsDeadNameServer gives nodes a name server that does not exist, and runs the command that the status suggests.
func (h *head) dropsDeadNameServer(t *testing.T) {
	t.Helper()
	h.mustRun(t, block{"a dead name server", "samara network set boot --add-dns 10.1.0.99\n"})
	h.fixes(t, `name server 10\.1\.0\.99 of node n1`, "samara network set boot --remove-dns 10.1.0.99")
	h.await(t, "samara problem list name-server-failing -o json", `^\[\]\n$`)
}

// fixes waits until the status has a problem and suggests a command for it, and runs that.
func (h *head) fixes(t *testing.T, problem, command string) {
	t.Helper()
	h.await(t, "samara status", problem+"(?s:.*)"+regexp.QuoteMeta(command))
	h.mustRun(t, block{"the fix", command + "\n"})
}

// await repeats commands until they succeed and print a pattern, and returns its matches.
func (h *head) await(t *testing.T, commands, pattern string) (matches []string) {
	t.Helper()
	err := lab.PollLasting(t.Context(), func(ctx context.Context) (bool, string) {
		out, err := h.run(ctx, commands)
		matches = regexp.MustCompile(pattern).FindStringSubmatch(out)
		return err == nil && matches != nil, out
	})
	if err != nil {
		t.Fatalf("%s\nwant %s: %v", commands, pattern, err)
	}
	return matches
}
