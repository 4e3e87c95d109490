//go:build system

package shipped

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/mounts"
)

// verifyFstab makes what a node has besides the file. The kernel of the test may lack a type, which is only a warning.
const verifyFstab = `mkdir -p /home/shared '/my data' /scratch; touch /dev/sdb1 /dev/sdb2; findmnt --verify`

func nodeWithDisks(overlays ...string) fleet.Node {
	n := node(overlays...)
	n.Filesystems = []fleet.Filesystem{
		{Device: "/dev/sdb1", Format: "xfs", Path: "/scratch", MountOptions: "noatime"},
		{Device: "/dev/sdb2", Format: "swap", MountOptions: "pri=5"},
	}
	return n
}

func TestFindmntVerifiesFstab(t *testing.T) {
	t.Parallel()
	n := nodeWithDisks()
	n.Resources = map[string]fleet.Resource{"fstab": resource([]any{
		object{"spec": "nfs1:/shared", "file": "/home/shared", "mntops": []any{"ro", "nofail"}},
		object{"spec": "nfs1:/home", "file": "/home", "passno": "0"},
		object{"spec": "nfs1:/home", "file": "/home"},
		object{"spec": "nfs1:/my data", "file": "/my data", "vfstype": "nfs4"},
	})}
	m := machineOf(t, n)
	m.accepts(verifyFstab)
	m.prints(`mkdir /tmp/units; cd /tmp/units
		SYSTEMD_LOG_LEVEL=warning /usr/lib/systemd/system-generators/systemd-fstab-generator $PWD $PWD $PWD
		ls -d {home,my}*.mount; grep Options home-shared.mount`,
		"home-shared.mount\nhome.mount\nmy\\x20data.mount\nOptions=ro,nofail")
	m.broken("/etc/fstab", `/my\040data nfs4`, "/my data nfs4").rejects(verifyFstab, "parse error")
	m.with("/etc/fstab", "nfs1:/shared /home/shared nfs ro 0 0\nnfs1:/home /home nfs ro 0 0\n").
		rejects(verifyFstab, "wrong order")
}

func TestFindmntReadsHostileTextBack(t *testing.T) {
	t.Parallel()
	type line struct{ Source, Target, Options string }
	var list []any
	var want []line
	for i, text := range hostileTexts() {
		l := line{"nfs1:/" + text + "z", fmt.Sprintf("/%d%sz", i, text), "x-a=" + text + "z"}
		mount := object{"spec": l.Source, "file": l.Target, "mntops": l.Options}
		if _, faults := mounts.Parse(resource([]any{mount}), fleet.OverlayVersion); faults == nil {
			list, want = append(list, mount), append(want, l)
		}
	}
	n := node()
	n.Resources = map[string]fleet.Resource{"fstab": resource(list)}
	var got struct{ Filesystems []line }
	out := machineOf(t, n).accepts(`findmnt --fstab --json --nofsroot --output SOURCE,TARGET,OPTIONS`)
	if err := json.Unmarshal([]byte(out), &got); err != nil || len(want) < 50 || !slices.Equal(got.Filesystems, want) {
		t.Errorf("findmnt reads\n%q, %v\nwant at least 50:\n%q", got.Filesystems, err, want)
	}
}

func TestSystemdVerifiesMountAndSwapUnits(t *testing.T) {
	t.Parallel()
	n := nodeWithDisks("systemd.mount", "systemd.swap", "~fstab")
	n.Filesystems = append(n.Filesystems, fleet.Filesystem{Device: "/dev/disk/by-label/50%h", Path: "/var/my-50%h"})
	script := verifyUnits(`/etc/systemd/system/*.{mount,swap}`)
	m := machineOf(t, n)
	m.prints(script+`; ls -L /etc/systemd/system/{local-fs,swap}.target.wants/* | wc -l`, "3")
	m.broken(`/etc/systemd/system/var-my\x2d50\x25h.mount`, "Where=/var/my-50%%h", "Where=/var/my-50%h").
		rejects(script, "doesn't match unit name")
	m.broken("/etc/systemd/system/dev-sdb2.swap", "Options=", "Option=").rejects(script, "Unknown key")
}
