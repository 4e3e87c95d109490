//go:build system && long

package e2e

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/lab/suggested"
)

// openHPCRelease stands in for Rocky Linux with OpenHPC's packages, which tests cannot download. Its slurmd reads Red
// Hat's file of options, and its dnf does nothing, since Debian's Slurm is installed already.
var openHPCRelease = lab.Release{Suite: "trixie", Name: "openhpc", Args: slices.Concat(slurmRelease.Args, []string{
	"--include=nfs-common,tzdata,e2fsprogs",
	`--customize-hook=cd "$1"; ln -sf ../sysconfig/slurmd etc/default/slurmd; ` +
		`ln -s true usr/bin/dnf`,
})}

// openHPCSetup does what the recipes do on the head node, apart from Warewulf. It takes root's public key. The users
// munge and slurm get other ids than they have in the image.
const openHPCSetup = `usermod --uid 981 munge; groupmod --gid 981 munge
	usermod --uid 202 slurm; groupmod --gid 202 slurm
	head -c 64 /dev/urandom | install -o munge -g munge -m 400 /dev/stdin /etc/munge/munge.key
	echo "$1" | install -D -m 600 /dev/stdin /root/.ssh/authorized_keys
	ln -sf ../usr/share/zoneinfo/Europe/Berlin /etc/localtime
	echo head1 >/etc/hostname
	echo 10.77.0.1 head1 >/etc/hosts
	echo 'from the head node' >/etc/motd
	printf '%s\n' ClusterName=lab SlurmctldHost=head1 SlurmUser=slurm SlurmctldParameters=enable_configless \
		StateSaveLocation=/var/spool/slurmctld SlurmctldPidFile=/var/spool/slurmctld/pid ReturnToService=2 \
		ProctrackType=proctrack/linuxproc TaskPlugin=task/none MpiDefault=none MailProg=/bin/true MessageTimeout=60 \
		NodeName=n1 'PartitionName=normal Nodes=n1 Default=YES' >/etc/slurm/slurm.conf`

// enterHead takes a root directory, the directory of its exports, and a script with its arguments. It runs the script
// there, with the mounts that samara image exec needs.
const enterHead = `root=$0 exports=$1; shift
	mount --bind "$root" "$root"
	for dir in /dev /proc /sys; do mount --rbind $dir "$root$dir"; done
	mount --bind "$exports/home" "$root/home"
	hostname head1
	exec chroot "$root" env -i HOME=/root PATH=/usr/sbin:/usr/bin bash -ec "$@"`

// An openHPCHead is a head node that runs the controller, slurmctld and the NFS server.
type openHPCHead struct {
	*slurmHead
	tar     string // of the nodes' image
	exports string // has home and opt
	node    guest
}

// TestOpenHPC follows docs/how-to/from-openhpc.md, boots the node, and runs a job of a new user on it.
func TestOpenHPC(t *testing.T) {
	t.Parallel()
	for name, setUp := range map[string]func(*openHPCHead, *testing.T) string{
		"running": (*openHPCHead).moveRunningCluster,
		"new":     (*openHPCHead).setUpNewCluster,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newOpenHPCHead(t, "ohpc-"+name)
			const warning = "the user slurm has the uid 64030 in the image and 202 in"
			if said := setUp(h, t); !strings.Contains(said, warning) {
				t.Errorf("no command has said %q", warning)
			}
			h.followPage(t, "The ids of munge and slurm")
			if said := h.run(t, "samara overlay check"); strings.Contains(said, "the user slurm") {
				t.Errorf("the page has not corrected the id of slurm: %s", said)
			}
			h.restart(t, "slurmctld")
			h.mustRun(t, "node", "set", h.node.Name, "--add-kernel-arg", "console=ttyS0")
			h.mustUp(t, h.node, h.power(t, h.node.Machine))
			h.await(t, "sinfo --noheader --format=%T", "idle")
			h.runsJobOfNewUser(t)
		})
	}
}

func newOpenHPCHead(t *testing.T, name string) *openHPCHead {
	t.Helper()
	s := newScene(t, name, 1)
	tar, err := openHPCRelease.Rootfs(t.Context(), lab.CacheDir(), t.Logf)
	if err != nil {
		t.Fatal(err)
	}
	h := &openHPCHead{slurmHead: s.newSlurmHead(t, tar), tar: tar, node: newGuest("n1", 11, lab.BIOS, "rocky")}
	if h.exports, err = os.MkdirTemp(lab.CacheDir(), "exports-"); err != nil { // the server cannot export a tmpfs
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(h.exports) })
	h.onHost(t, `cd "$0"; chmod 755 .; install -d -m 755 home opt`, h.exports)
	s.startNFS(t, "Path = "+h.exports+"; Pseudo = /; FSAL { Name = VFS; }")
	key, err := os.ReadFile(s.ssh.PublicKey())
	if err != nil {
		t.Fatal(err)
	}
	h.run(t, openHPCSetup, strings.TrimSpace(string(key)))
	return h
}

// moveRunningCluster gives the head node the Warewulf of OpenHPC 4, and imports it. It returns what samara has printed.
func (h *openHPCHead) moveRunningCluster(t *testing.T) string {
	t.Helper()
	const site = `cd "$0"; sh "$1" 10.77.0.1; image=srv/warewulf/chroots/rocky/rootfs
		mkdir -p $image; tar --numeric-owner -xf "$2" -C $image`
	h.onHost(t, site, h.root, lab.RepositoryPath("test/suites/head/testdata/openhpc4.sh"), h.tar)
	return h.followPage(t, "Move a running cluster")
}

// setUpNewCluster returns what samara has printed.
func (h *openHPCHead) setUpNewCluster(t *testing.T) string {
	t.Helper()
	h.onHost(t, `cp "$0" "$1/rocky.tar"`, h.tar, h.root)
	said := h.followPage(t, "Set up a new cluster")
	h.run(t, `! echo 'echo lost >/lost; false | cat' | samara image exec rocky --script - || exit 1`)
	if edits := h.followPage(t, "What replaces $CHROOT"); !strings.Contains(edits, "added image rocky:2:") {
		t.Errorf("want version 2 from the edits, and none from a script with a pipe that fails; got:\n%s", edits)
	}
	hint := h.run(t, "echo 10.77.0.1 head1 >/etc/hosts; ! samara configure --all || exit 1")
	command, err := suggested.Command(hint, "samara hosts --write")
	if err != nil {
		t.Fatal(err)
	}
	h.run(t, `samara "$@"; getent hosts n1`, command...)
	return said
}

func (h *openHPCHead) runsJobOfNewUser(t *testing.T) {
	t.Helper()
	h.followPage(t, "Add a user")
	h.await(t, h.submit(t, "until findmnt /home && findmnt /opt && id mia; do sleep 3; done"), "COMPLETED")
	const job = `{ id -un; hostname; findmnt -no FSTYPE -T .; date -d @0 +%Z; stat -c %U /etc/munge; } >result`
	id := h.run(t, `cd /home/mia; runuser -u mia -- sbatch --parsable --no-requeue --wrap "$1"`, job)
	h.await(t, "squeue --noheader --states=all --format=%T --jobs="+strings.TrimSpace(id), "COMPLETED")
	got, err := os.ReadFile(filepath.Join(h.exports, "home/mia/result"))
	if want := "mia\nn1\nnfs4\nCET\nmunge\n"; string(got) != want {
		t.Errorf("the job has written %q into its home on the head node (%v), want %q", got, err, want)
	}
}

// followPage runs the commands of a section, and returns what they have printed.
func (h *openHPCHead) followPage(t *testing.T, section string) (said string) {
	t.Helper()
	blocks, err := lab.PageCommands("how-to/from-openhpc.md#" + section)
	if err != nil {
		t.Fatal(err)
	}
	asTyped := strings.NewReplacer("\n    ", "\n", "10.1.0.", "10.77.0.", "52:54:00:12:34:56", h.node.MAC.String(),
		"docker://ghcr.io/warewulf/warewulf-rockylinux:9", "/rocky.tar")
	for _, commands := range blocks {
		out := h.run(t, asTyped.Replace(commands))
		t.Logf("%s%s", commands, out)
		said += out
	}
	return said
}

// run runs a script as root on the head node, and returns its output and its errors.
func (h *openHPCHead) run(t *testing.T, script string, args ...string) string {
	t.Helper()
	return h.onHost(t, enterHead, append([]string{h.root, h.exports, script, "bash"}, args...)...)
}

// onHost runs a script in the controller's network, with mounts and a host name of its own. Its arguments begin at $0.
func (h *openHPCHead) onHost(t *testing.T, script string, args ...string) string {
	t.Helper()
	args = append([]string{"--mount", "--uts", "sh", "-ec", script}, args...)
	out, err := h.controller.Host.Command("unshare", args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%q: %v\n%s", args[5:], err, out)
	}
	return string(out)
}
