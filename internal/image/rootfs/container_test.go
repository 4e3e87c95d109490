package rootfs

import (
	"archive/tar"
	"strings"
	"testing"
)

// treeWith returns a tree of files by their contents. "-> X" is a symlink to X.
func treeWith(t *testing.T, files map[string]string) *Tree {
	t.Helper()
	tree := NewTree()
	for name, text := range files {
		f := &File{Type: tar.TypeReg, Size: int64(len(text)), Content: Section{From: strings.NewReader(text)}}
		if target, ok := strings.CutPrefix(text, "-> "); ok {
			f = &File{Type: tar.TypeSymlink, Link: target}
		}
		if err := tree.Add(name, f); err != nil {
			t.Fatal(err)
		}
	}
	return tree
}

func TestContainerMarksAreRemoved(t *testing.T) {
	tree := treeWith(t, map[string]string{".dockerenv": "", ".containerenv": "-> run/x", "srv/.dockerenv": ""})
	messages := tree.RemoveContainerMarks()
	if got := strings.Join(tree.List(""), " "); got != "srv" || len(tree.List("srv")) != 1 || len(messages) != 2 {
		t.Errorf("got %q and the messages %q, want only /srv with its file, and two messages", got, messages)
	}
}

func TestContainerSettingsAreNamed(t *testing.T) {
	const etc, lib, trigger = "etc/systemd/system/", "usr/lib/systemd/system/", "systemd-udev-trigger.service"
	for name, c := range map[string]struct {
		files map[string]string
		want  []string
	}{
		"a machine": {map[string]string{
			lib + trigger: "unit", lib + "sysinit.target.wants/" + trigger: "-> ../" + trigger,
			lib + "multi-user.target": "unit", etc + "default.target": "-> /" + lib + "multi-user.target",
			etc + "firewalld.service": "-> /dev/null", etc + "getty.target": "unit",
			"etc/machine-id": "id", "var/lib/dbus/machine-id": "-> /etc/machine-id",
			"usr/sbin/policy-rc.d": "exit 0\n",
		}, nil},
		"masks of every kind": {map[string]string{
			etc + "systemd-logind.service": "-> /dev/null", etc + "getty.target": "-> ../../../dev/null",
			etc + "systemd-udevd.service": "",
		}, []string{"systemctl unmask getty.target systemd-logind.service systemd-udevd.service"}},
		"links deleted": {map[string]string{lib + trigger: "unit"}, []string{"does not start udev"}},
		"an early target": {
			map[string]string{lib + "basic.target": "unit", etc + "default.target": "-> /" + lib + "basic.target"},
			[]string{"only as far as basic.target"},
		},
		"Debian for containers": {
			map[string]string{"usr/sbin/policy-rc.d": "#!/bin/sh\nexit 101\n", "var/lib/dbus/machine-id": "id"},
			[]string{"policy-rc.d keeps packages", "the same machine id"},
		},
	} {
		got := flawsWith(t, c.files)
		if len(got) != len(c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
			continue
		}
		for i, want := range c.want {
			if !strings.Contains(got[i], want) {
				t.Errorf("%s: got %q, want %q", name, got[i], want)
			}
		}
	}
}
