//go:build system && long

package e2e

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// slurmRelease is Debian 13, whose systemd has soft reboots, without the modules and Slurm's plugins that take long to pack.
var slurmRelease = lab.Release{Suite: "trixie", Args: []string{
	"--include=slurmd,slurmctld,slurm-client,munge",
	`--customize-hook=cd "$1"; rm etc/munge/munge.key etc/systemd/system/*.wants/slurmctld.service; ` +
		`rm -rf usr/lib/*/libLLVM* usr/lib/*/libamd_comgr* usr/lib/*/libz3* ` +
		`usr/lib/modules/*/kernel/drivers/net/ethernet usr/lib/modules/*/kernel/drivers/scsi; ` +
		`chroot . depmod $(ls usr/lib/modules)`,
}}

// notResponding is what Slurm appends to the reason of a node whose reboot takes longer than SlurmdTimeout.
const notResponding = " : Not responding"

// TestRolloutAroundSlurmJobs runs the commands of docs/how-to/slurm.md while one job runs and another one waits.
func TestRolloutAroundSlurmJobs(t *testing.T) {
	t.Parallel()
	s := newScene(t, "slurm", 1)
	root := s.importSlurmImages(t)
	g := newGuest("n1", 51, lab.BIOS, debian)
	s.mustRun(t, "profile", "add", "default") // which the page expects
	s.add(t, g)
	s.setMungeKey(t, root)
	s.runPage(t, "how-to/slurm.md#Set it up")
	vm := s.power(t, g.Machine)
	s.mustUp(t, g, vm)
	s.runPage(t, "how-to/slurm.md#Fill in the hardware")
	s.runPage(t, "how-to/slurm.md#Start slurmctld")
	slurm := s.startSlurmctld(t, root)
	await := func(want string, command ...string) {
		t.Helper()
		err := lab.PollEvery(t.Context(), time.Second, func(context.Context) (bool, string) {
			got := slurm(command...)
			return strings.TrimSuffix(got, notResponding) == want, got
		})
		if err != nil {
			t.Fatalf("%q, want %q: %v\n%s", command, want, err, s.in(t, g, "journalctl -n 40"))
		}
	}
	jobs := []string{"squeue", "--noheader", "--states=all", "--name=wrap", "--sort=i", "--format=%T"}
	node := []string{"sinfo", "--noheader", "--format=%T, %E"}
	await("idle, none", node...)
	srun := func(command string) string { // slurmctld must be able to resolve the host of srun
		return slurm("unshare", "--uts", "sh", "-c", "hostname head1; "+command+" 2>&1; echo status $?")
	}
	job := jobOfPage(t)
	if out := srun(job); !strings.Contains(out, "209715200 bytes") || !strings.HasSuffix(out, "status 0") {
		t.Fatalf("%s: %s\n%s", job, out, s.in(t, g, "journalctl -n 40 -u slurmd"))
	}
	// The same job does not fit into less, so it does use its memory.
	killed := regexp.MustCompile(`oom.kill|Out Of Memory|Killed`)
	if out := srun(strings.Replace(job, "250M", "150M", 1)); !killed.MatchString(out) {
		t.Errorf("with 150 MB, want the job killed; got %s", out)
	}
	for _, job := range []string{"until [ -e /tmp/finish ]; do sleep 1; done", "test -e /version2"} {
		slurm("sbatch", "--no-requeue", "--chdir=/tmp", "--wrap", job)
	}
	await("RUNNING\nPENDING", jobs...)

	s.runPage(t, "how-to/slurm.md#Roll an image out")
	await("draining, samara rollout", node...)
	s.mustRun(t, "rollout", "pause", "debian-2")
	await("allocated", "sinfo", "--noheader", "--format=%T")
	s.mustRun(t, "rollout", "resume", "debian-2")
	await("draining, samara rollout", node...)
	eventually(t, "the rollout waits for the job", func(context.Context) (bool, string) {
		status := s.mustRun(t, "rollout", "status")
		return strings.Contains(status, "n1: jobs run there") && strings.Contains(status, "method  soft-reboot"), status
	})
	kernel := s.in(t, g, "touch /tmp/finish; cat /proc/sys/kernel/random/boot_id")
	await("COMPLETED\nPENDING", jobs...)
	s.awaitVersion(t, g, vm, 2)
	await("COMPLETED", append(jobs, "--jobs=4")...)

	if out := s.mustRun(t, "rollout", "start", debian+":2", g.Name); !strings.Contains(out, "nothing to do") {
		t.Errorf("the same rollout again: %s", out)
	}

	// A second soft reboot, of a node that an administrator has drained, with the commands as settings.
	s.mustRun(t, "node", "set", g.Name, "--drain", "samara-slurm drain", "--undrain", "samara-slurm undrain")
	var n fleet.Node
	if err := s.controller.Ask(t.Context(), &n, "node", "show", g.Name); err != nil {
		t.Fatal(err)
	}
	slurm("scontrol", "update", "nodename=n1", "state=drain", "reason=fan")
	s.mustRun(t, "rollout", "start", debian+":1", g.Name, "--yes")
	b := s.awaitVersion(t, g, vm, 1)
	settings.Observe(t, n, "undrain", b.Phases[len(b.Phases)-1].Detail)
	await("drained, fan", node...)
	if got := s.in(t, g, "cat /proc/sys/kernel/random/boot_id; ls /sys/block/loop*/loop/backing_file | wc -l; ! ls /version2"); got != kernel+"\n1" {
		t.Errorf("after two soft reboots, the kernel's boot id and the number of images in RAM are %q, want %s and 1\n%s", got, kernel, vm.Console.Tail(40))
	}

	// A soft reboot that fails before its download, since it cannot start another init, ends in a whole one.
	slurm("scontrol", "update", "nodename=n1", "state=drain", "reason=samara rollout"+notResponding)
	s.mustRun(t, "node", "set", g.Name, "--init", "/usr/lib/systemd/systemd")
	s.mustRun(t, "rollout", "start", debian+":2", g.Name, "--name", "fallback", "--method", "soft-reboot", "--yes")
	s.awaitVersion(t, g, vm, 2)
	await("idle", "sinfo", "--noheader", "--format=%T")
	if shown(t, vm, "soft reboot failed") == 0 || firmwareStarts(t, vm) != 2 {
		t.Errorf("want a failed soft reboot, and then one by the firmware:\n%s", vm.Console.Tail(40))
	}
}

// jobOfPage returns the srun command of docs/how-to/slurm.md.
func jobOfPage(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile(lab.RepositoryPath("docs/how-to/slurm.md"))
	command := regexp.MustCompile(`(?m)^    srun .*`).Find(page)
	if command == nil {
		t.Fatalf("docs/how-to/slurm.md has no srun command: %v", err)
	}
	return string(command)
}

// setMungeKey gives a root directory and the cluster the same new key.
func (s *scene) setMungeKey(t *testing.T, root string) {
	t.Helper()
	const key = "/etc/munge/munge.key"
	if err := os.WriteFile(root+key, []byte(rand.Text()+rand.Text()), 0o644); err != nil {
		t.Fatal(err)
	}
	s.mustRun(t, "secret", "set", key, root+key)
}

// awaitVersion waits until a rollout has moved a node to a version of its image.
func (s *scene) awaitVersion(t *testing.T, g guest, vm *lab.VM, version int) (b fleet.Boot) {
	t.Helper()
	err := lab.PollProgress(t.Context(), time.Second, func(ctx context.Context) (bool, int, string) {
		b, _, _ = s.controller.Boot(ctx, g.Name)
		state := fmt.Sprintln(b.Progress().Phase, b.Failure) + vm.Console.Tail(30)
		return b.Image.Version == version && lab.Ready(b), int(b.Swarm.Have >> 20), state
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s\n%s", s.mustRun(t, "rollout", "watch"), s.mustRun(t, "node", "timeline", g.Name))
	return b
}

// importSlurmImages imports two versions of an image, of which the second is staged and has the file /version2. It returns their root directory.
func (s *scene) importSlurmImages(t *testing.T) string {
	t.Helper()
	tar, err := slurmRelease.Rootfs(t.Context(), lab.CacheDir(), t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	root := filepath.Join(s.dir, "root")
	t.Cleanup(func() { _ = os.RemoveAll(root) }) // too large to keep with the logs
	if out, err := exec.Command("sh", "-ec", `mkdir "$1"; tar --numeric-owner -xf "$0" -C "$1"; touch "$1/version2"`, tar, root).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	s.mustRun(t, "image", "import", tar, debian)
	s.mustRun(t, "image", "import", root, debian, "--stage")
	return root
}

// startSlurmctld runs the slurmctld of a root directory on the controller's host. It returns a function that runs Slurm's commands there, and returns
// their output or their error.
func (s *scene) startSlurmctld(t *testing.T, root string) func(command ...string) string {
	t.Helper()
	for file, text := range map[string]string{
		"/etc/slurm/slurm.conf": s.mustRun(t, "overlay", "render", "n1", "/etc/slurm/slurm.conf"),
		"/etc/hosts":            s.mustRun(t, "overlay", "render", "n1", "/etc/hosts"),
	} {
		if err := os.WriteFile(root+file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(s.runSlurmctld(t, root).Kill)
	head := s.controller.Host
	return func(command ...string) string {
		out, err := head.Output(t.Context(), "chroot", slices.Concat([]string{root, "env", "-i", "PATH=/usr/bin"}, command)...)
		if err != nil {
			return err.Error()
		}
		return strings.TrimSpace(out)
	}
}

// runSlurmctld starts munged and slurmctld in a root directory that has their configuration.
func (s *scene) runSlurmctld(t *testing.T, root string) *lab.Process {
	t.Helper()
	const script = `mount -t proc proc /proc; hostname head1
		install -d /run/munge; install -d -o slurm /var/spool/slurmctld
		munged --force; slurmctld -D`
	c := s.controller.Host.Command("unshare", "--uts", "--mount", "--pid", "--kill-child",
		"chroot", root, "sh", "-ec", script)
	p, err := lab.StartProcess("slurmctld", filepath.Join(s.dir, "slurmctld.log"), c)
	if err != nil {
		t.Fatal(err)
	}
	return p
}
