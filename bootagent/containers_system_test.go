//go:build system

package bootagent

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// withPodman returns an agent with a mounted root that has podman and two layers of a container image.
func withPodman(t *testing.T, mode fleet.RootMode) *agent {
	t.Helper()
	ownRun(t)
	const layers = "var/lib/containers/storage/overlay/"
	all := map[string]string{
		"usr/bin/podman": "", "tmp/": "", "scratch/": "",
		layers + "1/diff/deleted": "", layers + "1/diff/dir/old": "", layers + "2/diff/dir/new": "",
	}
	dir := tree(t, all)
	shell(t, dir, "chmod 1777 tmp; cd "+layers+
		"; yes | head -c 8M >1/diff/large; mknod 2/diff/deleted c 0 0"+
		"; setfattr -n trusted.overlay.opaque -v y 2/diff/dir")
	var a *agent
	if mode == fleet.RootDisk {
		a = onDisk(t, squash(t, dir, "mkfs.ext4"), newPartition(t, 400<<20))
	} else {
		a = inRAM(t, mode, squash(t, dir))
	}
	fetchAndMount(t, a)
	noError(t, a.files.root.Boot(nil, fleet.NodeFiles{}))
	return a
}

// addScratch gives a root a scratch that it is to keep layers on.
func addScratch(t *testing.T, a *agent) {
	t.Helper()
	a.manifest.Disks.Filesystems = fleet.Settings{Scratch: "nvme"}.DiskLayout().Filesystems
	a.manifest.ContainerStorage = fleet.ContainersScratch
	shell(t, a.newRoot, "d="+newPartition(t, 400<<20)+"; mkfs.xfs -q $d; mount -o nosuid,noexec $d scratch")
}

// runContainer mounts the image's layers as an engine does, and returns the container's files, the filesystem of its
// upper directory, and the MiB that the storage takes.
func runContainer(t *testing.T, a *agent) string {
	t.Helper()
	noError(t, unix.Mount(a.newRoot+"/var/lib", "/var/lib", "", unix.MS_BIND|unix.MS_REC, "")) // where their links lead
	defer func() { noError(t, unix.Unmount("/var/lib", unix.MNT_DETACH)) }()
	out := shell(t, "/var/lib/containers/storage/overlay", `mkdir upper work merged
		mount -t overlay -o lowerdir=2/diff:1/diff,upperdir=upper,workdir=work overlay merged
		cp /bin/true merged/written; upper/written; find merged ! -type d -printf '%P\n' | sort; umount merged
		stat -fc %T .; echo $(($(du -sxk ../.. | cut -f1) / 1024)); rm -r 1 2`)
	return strings.Join(strings.Fields(out), " ")
}

func TestContainersRunInEveryRootMode(t *testing.T) {
	const dirs, files = ": /tmp /var/lib/containers", "dir/new large written "
	for name, c := range map[string]struct {
		mode         fleet.RootMode
		prepare      func(*testing.T, *agent)
		detail, want string
	}{
		"overlay":          {fleet.RootOverlay, func(*testing.T, *agent) {}, "; containers in RAM" + dirs, "tmpfs 0"},
		"tmpfs":            {fleet.RootTmpfs, func(*testing.T, *agent) {}, "", "tmpfs 8"},
		"overlay, scratch": {fleet.RootOverlay, addScratch, "; containers on scratch" + dirs, "xfs 0"},
		"tmpfs, scratch":   {fleet.RootTmpfs, addScratch, "; containers on scratch" + dirs, "xfs 8"},
		"disk": {
			fleet.RootDisk, func(*testing.T, *agent) {}, "; containers on the writable partition" + dirs, "ext2/ext3 0",
		},
		"scratch has failed": {fleet.RootOverlay, func(t *testing.T, a *agent) {
			addScratch(t, a)
			a.manifest.Node = "n1"
			noError(t, unix.Unmount(a.newRoot+"/scratch", 0))
		}, "; containers: the layers stay in RAM: scratch is not mounted; see samara node disks n1" +
			"; containers in RAM" + dirs, "tmpfs 0"},
	} {
		t.Run(name, func(t *testing.T) {
			a := withPodman(t, c.mode)
			c.prepare(t, a)
			if got := a.containers.Mount(t.Context(), a.disks.status().Root); got != c.detail {
				t.Errorf("got the detail %q, want %q", got, c.detail)
			}
			noError(t, a.detachDir()) // as with SELinux, and in a soft reboot
			if got := runContainer(t, a) + " " + shell(t, a.newRoot, "stat -c %a tmp"); got != files+c.want+" 1777\n" {
				t.Errorf("got %q, want %q and the mode 1777", got, files+c.want)
			}
		})
	}
}
