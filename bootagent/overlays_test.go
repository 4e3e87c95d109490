//go:build system

package bootagent

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

func TestOverlayFilesHaveTheirOwnersAndModes(t *testing.T) {
	root := tree(t, map[string]string{"etc/group": "root:x:0:\nmunge:x:998:\n", "etc/old": "x", "etc/issue": "old"})
	const label = "system_u:object_r:etc_t:s0"
	if err := unix.Setxattr(root+"/etc/issue", selinuxLabel, []byte(label), 0); err != nil {
		t.Fatal(err)
	}
	r, err := os.OpenRoot(root)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	files := []fleet.NodeFile{
		{Path: "/etc/munge", Type: fleet.TypeDirectory, Mode: 0o700, Owner: "munge"},
		{Path: "/etc/munge/munge.key", Content: []byte{0, 1, 0xff}, Mode: 0o400, Owner: "munge", Group: "munge"},
		{Path: "/etc/old", Type: fleet.TypeAbsent},
		{Path: "/etc/passwd", Content: []byte("root:x:0:0::/root:/bin/sh\nmunge:x:997:998::/:/x\n"), Mode: 0o644}, // which brings the user
		{Path: "/usr/bin/tool", Content: []byte("x"), Mode: 0o4755, Owner: "997", Xattrs: fleet.FormatXattrs(map[string]string{"user.origin": "site"})},
		{Path: "/etc/issue", Content: []byte("new"), Mode: 0o644},
		{Path: "/etc/localtime", Type: fleet.TypeLink, Target: "/usr/share/zoneinfo/UTC"},
	}
	for range 2 { // again, as after a failed switch
		if err := writeOverlayFiles(r, files); err != nil {
			t.Fatal(err)
		}
	}
	wantFile(t, root+"/etc/munge/munge.key", "\x00\x01\xff", 0o400)
	for name, want := range map[string][3]uint32{"/etc/munge": {997, 0, 0o700}, "/etc/munge/munge.key": {997, 998, 0o400}, "/usr/bin/tool": {997, 0, 0o4755}} {
		if got := statOf(t, root+name); got != want {
			t.Errorf("%s has owner, group and mode %d %d %o; want %d %d %o", name, got[0], got[1], got[2], want[0], want[1], want[2])
		}
	}
	for name, want := range map[[2]string]string{{"/usr/bin/tool", "user.origin"}: "site", {"/etc/issue", selinuxLabel}: label} {
		value := make([]byte, 100)
		if n, err := unix.Getxattr(root+name[0], name[1], value); err != nil || string(value[:n]) != want {
			t.Errorf("%s of %s: %q, %v; want %q", name[1], name[0], value[:max(n, 0)], err, want)
		}
	}
	if target, err := os.Readlink(root + "/etc/localtime"); err != nil || target != "/usr/share/zoneinfo/UTC" {
		t.Errorf("localtime: %q, %v", target, err)
	}
	if _, err := os.Lstat(root + "/etc/old"); !os.IsNotExist(err) {
		t.Errorf("a file that is to be absent: %v", err)
	}
	if err := writeOverlayFiles(r, []fleet.NodeFile{{Path: "/etc/x", Mode: 0o644, Owner: "nobody-there"}}); err == nil {
		t.Error("an unknown owner is accepted")
	}
}

// A refresh replaces what has changed, removes what is gone, leaves files of system overlays alone, and runs each command once.
func TestRefreshAppliesTheDifference(t *testing.T) {
	dir := t.TempDir()
	file := func(name, content string, runtime bool) fleet.NodeFile {
		return fleet.NodeFile{Path: filepath.Join(dir, name), Content: []byte(content), Digest: fleet.Digest{byte(len(content))}, Mode: 0o644, Overlay: "o", Runtime: runtime}
	}
	kept := fleet.NodeFile{Path: dir, Type: fleet.TypeDirectory, Mode: 0o755, Overlay: "other", Runtime: true} // which did not change
	before := fleet.NodeFiles{Files: []fleet.NodeFile{file("system", "a", false), file("same", "a", true), file("changed", "a", true), file("gone", "a", true), file("moved", "a", true), {Path: filepath.Join(dir, "sub"), Type: fleet.TypeDirectory, Mode: 0o755, Runtime: true}, kept}}
	after := fleet.NodeFiles{SystemID: "s2", RuntimeID: "2", Files: []fleet.NodeFile{file("system", "bb", false), file("same", "a", true), file("changed", "bb", true), file("new", "a", true), file("moved", "bb", false), kept},
		OnChange: map[string]string{"o": "echo run >> " + dir + "/runs", "other": "echo run >> " + dir + "/runs"}}
	for _, f := range before.Files[:len(before.Files)-2] { // the last two are directories
		if err := os.WriteFile(f.Path, f.Content, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(os.Mkdir(filepath.Join(dir, "sub"), 0o755), os.WriteFile(filepath.Join(dir, "sub", "other"), []byte("a"), 0o644)); err != nil {
		t.Fatal(err)
	}
	a := newAgent(quietLog(), dir)
	before.SystemID, before.RuntimeID = "s1", "1"
	a.files.apply(before)
	for range 2 {
		if err := a.replaceFiles(context.Background(), after); err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{"system": "a", "same": "a", "changed": "bb", "new": "a", "moved": "a", "sub/other": "a", "runs": "run\n"} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != want || err != nil {
			t.Errorf("%s has %q, %v; want %q", name, got, err, want)
		}
	}
	if _, err := os.Lstat(filepath.Join(dir, "gone")); !os.IsNotExist(err) {
		t.Errorf("a file that is gone: %v", err)
	}
	if got := a.files.report(); got.System.ID != "s1" || got.Runtime.ID != "2" || a.files.applied[0].Content != nil {
		t.Errorf("status: %+v", got)
	}
}

// statOf returns the owner, the group and the permissions of a file.
func statOf(t *testing.T, name string) [3]uint32 {
	t.Helper()
	var s unix.Stat_t
	if err := unix.Lstat(name, &s); err != nil {
		t.Fatal(err)
	}
	return [3]uint32{s.Uid, s.Gid, s.Mode & 0o7777}
}
