//go:build system && long

package e2e

import (
	"context"
	_ "embed" // for the scripts
	"encoding/binary"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image/selinux"
	"github.com/samara-hpc/samara/internal/image/squashfs"
	"github.com/samara-hpc/samara/test/lab"
)

var (
	//go:embed testdata/enterprise-root.sh
	enterpriseRoot string
	//go:embed testdata/enterprise-disk.sh
	enterpriseDisk string
)

const enterprise = "enterprise"

// auditArgs make the kernel keep every denial in its log, and off the slow console.
const auditArgs = "audit=1 audit_backlog_limit=8192 sysctl.kernel.printk_ratelimit=0 log_buf_len=4M loglevel=4"

// TestBootsLikeEnterpriseLinux boots a Debian with what sets Enterprise Linux apart: SELinux, NetworkManager, a kernel
// without zstd, and a vendor's driver. The same root on a disk shows which denials the stock policy has anyway.
func TestBootsLikeEnterpriseLinux(t *testing.T) {
	t.Parallel()
	s := newScene(t, "el", 1)
	root := s.importEnterprise(t)
	g := newGuest("n1", 61, lab.NoFirmware, enterprise)
	g.Drives = s.newDrives(t, 2048, "LOCAL") // from the first boot, since a layout is checked against the last report
	s.addEnterpriseNode(t, g)
	vm := s.power(t, g.Machine)
	disk := newGuest("disk", 62, lab.NoFirmware, "")
	stock, stockWithSoftReboot := s.bootFromDisk(t, disk, root)
	s.hasLabelsOfSetfiles(t, root)

	s.mustUp(t, g, vm)
	if shown(t, vm, "Failed to transition") > 0 {
		t.Error("systemd says that it cannot enter its domain")
	}
	s.isEnforcing(t, g, stock)
	for command, want := range map[string]string{
		"cat /sys/module/virtio_net/parameters/napi_weight":   "48",
		"nmcli -g GENERAL.CONNECTION device show eno1":        "samara-default",
		"stat -c %C / /root/.ssh /run/samara/* | cut -d: -f3": "root_t\nssh_home_t\nvar_run_t",
		"find / -maxdepth 1 -name .autorelabel":               "",
	} {
		if got := s.in(t, g, command); got != want {
			t.Errorf("%s: %q, want %q", command, got, want)
		}
	}
	s.in(t, g, "logger -p user.warning a warning under SELinux")
	eventually(t, "the controller has the journal's warning", func(context.Context) (bool, string) {
		return strings.Contains(s.mustRun(t, "node", "logs", g.Name), "a warning under SELinux"), ""
	})
	s.labelsWhileEnforcing(t, g)
	s.isEnforcing(t, g, stock)

	s.mustRun(t, "image", "exec", enterprise, "--stage", "--", "install", "-D", "/bin/true", "/usr/sbin/chronyd")
	kernel := s.in(t, g, "dmesg --clear; cat /proc/sys/kernel/random/boot_id")
	s.mustRun(t, "rollout", "start", enterprise+":2", g.Name, "--method", "soft-reboot", "--yes")
	s.awaitVersion(t, g, vm, 2)
	got := s.in(t, g, "cat /proc/sys/kernel/random/boot_id; stat -c %C /usr/sbin/chronyd")
	if want := kernel + "\nsystem_u:object_r:chronyd_exec_t:s0"; got != want {
		t.Errorf("after a soft reboot, the kernel's boot id and a new file's label are %q, want %q", got, want)
	}
	s.isEnforcing(t, g, stockWithSoftReboot)

	s.mustRun(t, "rollout", "start", enterprise+":1", g.Name, "--method", "kexec", "--yes")
	s.awaitVersion(t, g, vm, 1)
	if firmwareStarts(t, vm) != 1 || s.in(t, g, "cat /proc/sys/kernel/random/boot_id") == kernel {
		t.Errorf("want a new kernel, and no firmware:\n%s", vm.Console.Tail(30))
	}
	s.isEnforcing(t, g, stock)
	s.enforcesInEachRootMode(t, g, stock)
	s.refusesConfinedAgent(t)
}

// enforcesInEachRootMode boots the node in the other root modes, with a new filesystem and swap.
func (s *scene) enforcesInEachRootMode(t *testing.T, g guest, stock map[string]string) {
	t.Helper()
	g.Memory = 1536
	s.mustRun(t, "node", "set", g.Name, "--cache", "nvme", "--swap", "32MiB", "--diskname", "nvme", "--partname", "opt",
		"--partsize", "64", "--fsname", fleet.ByPartLabel+"opt", "--fsformat", "ext4", "--fspath", "/opt")
	for _, mode := range []fleet.RootMode{fleet.RootDisk, fleet.RootTmpfs} {
		s.mustRun(t, "node", "set", g.Name, "--root", string(mode))
		if b := s.mustReboot(t, g); b.Disks.Root != mode {
			t.Errorf("got %+v, want the mode %s", b.Disks, mode)
		}
		s.isEnforcing(t, g, stock)
		s.wantOutput(t, g, "findmnt -no FSTYPE /opt; stat -c %C /opt | cut -d: -f3", "ext4 usr_t")
	}
	s.cutPower(t, g)
}

// importEnterprise imports the image, with the labels of a container in a part of it, and returns its directory.
func (s *scene) importEnterprise(t *testing.T) string {
	t.Helper()
	release := lab.Release{Name: enterprise, Suite: "trixie", Args: []string{
		"--include=selinux-policy-default,network-manager,e2fsprogs", "--customize-hook=" + enterpriseRoot,
	}}
	tar, err := release.Rootfs(t.Context(), lab.CacheDir(), t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	root := filepath.Join(s.dir, "root")
	t.Cleanup(func() { _ = os.RemoveAll(root) }) // too large to keep with the logs
	runScript(t, `mkdir "$2"; tar --numeric-owner -xf "$1" -C "$2"; cd "$2"; touch .autorelabel
		find etc usr/sbin -exec setfattr -h -n security.selinux -v system_u:object_r:container_file_t:s0:c1,c2 {} +`,
		tar, root)
	out, err := s.controller.Host.Command(s.controller.Binary, "--socket", s.controller.Socket,
		"image", "import", root, enterprise).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "security=selinux") {
		t.Fatalf("import: %v; want it to name the kernel argument that Debian needs:\n%s", err, out)
	}
	if s.images[enterprise], err = s.controller.Image(t.Context(), enterprise); err != nil {
		t.Fatal(err)
	}
	const compressionAt, gzip = 20, 1 // in the superblock
	packed, err := os.ReadFile(s.controller.BlobPath(s.images[enterprise].Root))
	if err != nil || binary.LittleEndian.Uint16(packed[compressionAt:]) != gzip {
		t.Errorf("the image is not compressed with gzip: %v", err)
	}
	return root
}

func runScript(t *testing.T, script string, args ...string) {
	t.Helper()
	c := exec.CommandContext(t.Context(), "sh", append([]string{"-ec", script, "sh"}, args...)...)
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// addEnterpriseNode adds a node that has the agent write many kinds of files, and run each kind of command.
func (s *scene) addEnterpriseNode(t *testing.T, g guest) {
	t.Helper()
	s.mustRun(t, "profile", "add", "default")
	s.runPage(t, "how-to/selinux.md#Debian")
	s.writeOverlay(t, "site", map[string]string{
		"etc/systemd/system/site.service": "[Service]\nType=oneshot\nExecStart=/bin/true\n",
	})
	s.mustRun(t, "overlay", "set", "site", "--on-change", "systemctl daemon-reload && systemctl start site")
	s.add(t, g, "--netdev", "eno1", "--system-overlays", "NetworkManager", "--runtime-overlays", "site",
		"--kernelargs", "console=ttyS0 "+auditArgs,
		"--check", "ssh=systemctl is-active ssh", "--drain", "systemctl is-active ssh", "--undrain", "id -Z | grep initrc_t")
}

// refusesConfinedAgent boots a node to which an overlay gives a policy that would cut its agent off, and then
// one with the cure.
func (s *scene) refusesConfinedAgent(t *testing.T) {
	t.Helper()
	s.writeOverlay(t, "confined", map[string]string{selinux.ConfigFile: "SELINUX=enforcing\nSELINUXTYPE=confined\n"})
	g := newGuest("confined", 63, lab.NoFirmware, enterprise)
	vm := s.switchOn(t, g, "--system-overlays", "confined")
	ctx, cancel := s.cluster.WhileBooting(t.Context(), vm)
	defer cancel()
	b, err := s.controller.WaitBoot(ctx, g.Name, func(b fleet.Boot) bool {
		return strings.Contains(b.Failure, "SELinux") || lab.Reached(b, fleet.PhaseMounted)
	})
	if err != nil || !strings.Contains(b.Failure, "the policy confines kernel_t") {
		t.Errorf("the failure is %q, %v; want that kernel_t is confined:\n%s", b.Failure, err, vm.Console.Tail(30))
	}
	s.writeOverlay(t, "confined", map[string]string{selinux.ConfigFile: "SELINUX=enforcing\nSELINUXTYPE=cured\n"})
	_, err = s.controller.WaitBoot(ctx, g.Name, func(b fleet.Boot) bool { return lab.Reached(b, fleet.PhaseSwitched) })
	if err != nil {
		t.Errorf("with a permissive kernel_t: %v\n%s", err, vm.Console.Tail(30))
	}
	s.off(t, vm)
}

// bootFromDisk labels the root with setfiles, boots it from ext4, and returns its denials before and after a soft
// reboot.
func (s *scene) bootFromDisk(t *testing.T, g guest, root string) (before, after map[string]string) {
	t.Helper()
	dir := t.TempDir()
	runScript(t, enterpriseDisk, root, dir, s.ssh.PublicKey(), g.ip.String())
	g.Disk, g.Kernel = filepath.Join(dir, "disk"), &lab.Kernel{
		File:        s.controller.BlobPath(s.images[enterprise].Kernel),
		Initramfs:   filepath.Join(dir, "disk.cpio"),
		CommandLine: "console=ttyS0 security=selinux " + auditArgs,
	}
	vm, err := s.network.Boot(g.Machine, s.accel, s.dir)
	if err != nil {
		t.Fatal(err)
	}
	defer s.off(t, vm)
	denialsOnceUp := func() map[string]string {
		ctx, cancel := new(lab.Cluster).WhileBooting(t.Context(), vm)
		defer cancel()
		if _, err = lab.WaitLogin(ctx, vm); err == nil {
			err = s.ssh.Wait(ctx, g.ip)
		}
		if err != nil {
			t.Fatal(err)
		}
		s.in(t, g, "systemctl is-system-running --wait; systemctl daemon-reload; restorecon -nRx /")
		return s.denials(t, g)
	}
	before = denialsOnceUp()
	s.in(t, g, "systemd-run --on-active=1 systemctl soft-reboot") // after this session has ended
	return before, denialsOnceUp()
}

// hasLabelsOfSetfiles compares each label in the image with that in a root which setfiles has labelled.
func (s *scene) hasLabelsOfSetfiles(t *testing.T, root string) {
	t.Helper()
	image, err := squashfs.Open(s.controller.BlobPath(s.images[enterprise].Root))
	if err != nil {
		t.Fatal(err)
	}
	defer image.Close() //nolint:errcheck // only read
	compared := 0
	err = fs.WalkDir(image, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || name == "proc" { // the policy has no label for it
			return err
		}
		xattrs, err := image.Xattrs(name)
		if err != nil {
			return err
		}
		want := make([]byte, 256)
		n, err := unix.Lgetxattr(filepath.Join(root, name), selinux.Attribute, want)
		if want = want[:max(n, 0)]; err != nil || xattrs[selinux.Attribute] != string(want) {
			t.Errorf("/%s has the label %q, and by setfiles %q, %v", name, xattrs[selinux.Attribute], want, err)
		}
		compared++
		return nil
	})
	if t.Logf("compared the labels of %d files", compared); err != nil {
		t.Fatal(err)
	}
}

var denial = regexp.MustCompile(`denied +\{ (.*) \}.* scontext=\w+:\w+:(\w+)\S* tcontext=\w+:\w+:(\w+)\S* tclass=(\w+)`)

// denials returns the lines of the kernel's log that tell of denials, by subject, object, class and permission. It
// causes one, so that a log without any proves something.
func (s *scene) denials(t *testing.T, g guest) map[string]string {
	t.Helper()
	const caused = "unconfined_t ping_t:process transition"
	s.in(t, g, "! runcon -t ping_t /bin/true 2>/dev/null")
	all := map[string]string{}
	eventually(t, "the log of "+g.Name+" has the denial "+caused, func(context.Context) (bool, string) {
		log := s.in(t, g, "dmesg")
		if strings.Contains(log, "callbacks suppressed") || strings.Contains(log, "audit_lost=") {
			t.Fatalf("the log of %s is not complete:\n%s", g.Name, log)
		}
		for _, m := range denial.FindAllStringSubmatch(log, -1) {
			for permission := range strings.FieldsSeq(m[1]) {
				all[m[2]+" "+m[3]+":"+m[4]+" "+permission] = m[0]
			}
		}
		return all[caused] != "", strings.Join(slices.Sorted(maps.Keys(all)), "\n")
	})
	t.Logf("%s has %d kinds of denials", g.Name, len(all))
	return all
}

// isEnforcing checks the mode and all labels of a node, and that it has no denials but those of the stock policy.
func (s *scene) isEnforcing(t *testing.T, g guest, stock map[string]string) {
	t.Helper()
	const want = "Enforcing\nunconfined_t"
	if got := s.in(t, g, "getenforce; id -Z | cut -d: -f3; restorecon -nRvx /"); got != want {
		t.Errorf("the mode, root's domain and the files with wrong labels are\n%s\nwant\n%s", got, want)
	}
	for kind, line := range s.denials(t, g) {
		if stock[kind] == "" {
			t.Errorf("only the node has this: %s", line)
		}
	}
}

// labelsWhileEnforcing has a running node write new files, with a rule for one of them, and repair a label.
func (s *scene) labelsWhileEnforcing(t *testing.T, g guest) {
	t.Helper()
	const rules = "etc/selinux/default/contexts/files/file_contexts.local"
	s.writeOverlay(t, "site", map[string]string{
		"etc/systemd/system/site.service": "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true\n",
		"etc/chrony.keys":                 "",
		"data/www/index.html":             "",
		rules:                             "/data/www(/.*)? system_u:object_r:var_t:s0\n",
	})
	s.mustRun(t, "node", "refresh", g.Name)
	got := s.in(t, g, "systemctl is-active site; stat -c %C /etc/chrony.keys /data/www/* | cut -d: -f3")
	if want := "active\nchronyd_keys_t\nvar_t"; got != want {
		t.Errorf("after a refresh, the overlay's service and its labels are %q, want %q", got, want)
	}
	s.in(t, g, "chcon -t etc_t /etc/ssh/ssh_host_ed25519_key; rm -r /data")
	if out := s.mustRun(t, "node", "diff", g.Name); !strings.Contains(out, `want "system_u:object_r:sshd_key_t:s0"`) {
		t.Errorf("a wrong label is no drift:\n%s", out)
	}
	s.mustRun(t, "node", "refresh", g.Name)
	if out := s.mustRun(t, "node", "diff", g.Name); !strings.Contains(out, "no drift") {
		t.Errorf("after a repair:\n%s", out)
	}
}
