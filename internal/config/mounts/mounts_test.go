package mounts

import (
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/fakes/statetest"
)

func TestMountsComeOnceAndBeforeThoseBelowThem(t *testing.T) {
	listed, faults := Parse(`[
		{"spec": "s:/my data", "file": "/home/a\\040b/c", "mntops": ["ro", "nofail"], "passno": "2"},
		{"spec": "\\\\s\\share", "file": "/share", "vfstype": "cifs"},
		{"spec": "s:/home", "file": "/home"},
		{"spec": "s:/home", "file": "/home"},
		{"spec": "s:/scratch", "file": "/scratch/"}]`, fleet.OverlayVersion)
	if faults != nil {
		t.Fatal(faults)
	}
	local := Local([]fleet.Filesystem{
		{Device: "/dev/sdc", Format: "swap", MountOptions: "nofail"},
		{Device: "/dev/sdb", Path: "/scratch"},
		{Device: "/dev/sda", Format: "xfs"},
	})
	const want = `/dev/sdb /scratch auto defaults,nofail,x-systemd.device-timeout=30s 0 2
s:/scratch /scratch/ nfs defaults 0 0
/dev/sdc none swap nofail 0 0
s:/home /home nfs defaults 0 0
s:/my\040data /home/a\040b/c nfs ro,nofail 0 2
\134\134s\134share /share cifs defaults 0 0
`
	got, warnings := Build(append(local, listed...))
	if got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	if len(warnings) != 1 || !strings.HasPrefix(warnings[0], "/dev/sdb and s:/scratch are both mounted at /scratch") {
		t.Errorf("warnings %q, want one about /scratch", warnings)
	}
}

func TestNFSOverIPv6NeedsBracketsAndItsOwnProtocol(t *testing.T) {
	for m, want := range map[Mount]string{
		{Source: "[fd00::5]:/home", Type: "nfs", Options: "proto=tcp6"}: "",
		{Source: "10.1.0.5:/home", Type: "nfs", Options: "proto=tcp"}:   "",
		{Source: "fd00::5:/home", Type: "nfs4"}: `the IPv6 address in "fd00::5:/home" needs brackets; ` +
			"write [fd00::5]:/home",
		{Source: "[fd00::5]:/a", Type: "nfs", Options: "ro,proto=rdma"}: `the option proto=rdma of "[fd00::5]:/a" ` +
			"means IPv4; write proto=rdma6",
	} {
		if got := m.IPv6Fault(); got != want {
			t.Errorf("%v: got %q, want %q", m, got, want)
		}
	}
}

func TestFstabOfANodeWithEncryptionHasNoPlainScratchOrSwap(t *testing.T) {
	n := fleet.Node{Name: "n1"}
	n.Scratch, n.Swap, n.EncryptDisks = "nvme", "1GiB", new(true)
	n.Filesystems = []fleet.Filesystem{{Device: "/dev/sda1", Path: "/data"}, {Device: "/dev/sda2", Format: "swap"}}
	var got []string
	for _, m := range Local(FilesystemsOf(statetest.Cluster(t, fleet.EnableDisks{Enabled: true}), n)) {
		got = append(got, m.Source+" "+m.Target)
	}
	const want = "/dev/mapper/samara-scratch /scratch, /dev/mapper/samara-swap none, /dev/sda1 /data"
	if strings.Join(got, ", ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}
