//go:build system

package bootagent

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

const selinuxLabel = "security.selinux"

func TestOverlayFilesHaveTheirOwnersAndModes(t *testing.T) {
	root := tree(t, map[string]string{"etc/group": "root:x:0:\nmunge:x:998:\n", "etc/old": "x", "etc/issue": "old"})
	const label = "system_u:object_r:etc_t:s0"
	if err := unix.Setxattr(root+"/etc/issue", selinuxLabel, []byte(label), 0); err != nil {
		t.Fatal(err)
	}
	a := agentOn(t, root)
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
		if err := bootFiles(a, files); err != nil {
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
	if err := bootFiles(a, []fleet.NodeFile{{Path: "/etc/x", Mode: 0o644, Owner: "nobody-there"}}); err == nil {
		t.Error("an unknown owner is accepted")
	}
}

func overlayFile(name, content string, runtime bool) fleet.NodeFile {
	return fleet.NodeFile{Path: "/" + name, Content: []byte(content), Mode: 0o644, Overlay: "o", Runtime: runtime}
}

// A refresh replaces what has changed, removes what is gone, leaves files of system overlays alone, and runs each
// command once.
func TestRefreshAppliesTheDifference(t *testing.T) {
	dir, file := t.TempDir(), overlayFile
	kept := fleet.NodeFile{Path: "/kept", Type: fleet.TypeDirectory, Mode: 0o755, Overlay: "other", Runtime: true}
	before := []fleet.NodeFile{
		file("system", "a", false), file("same", "a", true), file("changed", "a", true), file("gone", "a", true),
		file("moved", "a", true), {Path: "/sub", Type: fleet.TypeDirectory, Mode: 0o755, Runtime: true}, kept,
	}
	after := fleet.NodeFiles{
		SystemID:  "s2",
		RuntimeID: "2",
		Files: []fleet.NodeFile{
			file("system", "bb", false), file("same", "a", true), file("changed", "bb", true), file("new", "a", true),
			file("moved", "bb", false), kept,
		},
		OnChange: map[string]string{"o": "echo run >> " + dir + "/runs", "other": "echo run >> " + dir + "/runs"},
	}
	a := agentOn(t, dir)
	noError(t, bootFiles(a, before), os.WriteFile(filepath.Join(dir, "sub", "other"), []byte("a"), 0o644))
	for range 2 {
		noError(t, a.files.replace(context.Background(), after))
	}
	for name, want := range map[string]string{"system": "a", "same": "a", "changed": "bb", "new": "a", "moved": "a", "sub/other": "a", "runs": "run\n"} {
		if got, err := os.ReadFile(filepath.Join(dir, name)); string(got) != want || err != nil {
			t.Errorf("%s has %q, %v; want %q", name, got, err, want)
		}
	}
	if _, err := os.Lstat(filepath.Join(dir, "gone")); !os.IsNotExist(err) {
		t.Errorf("a file that is gone: %v", err)
	}
	if got := a.files.status; got.System.ID != "s1" || got.Runtime.ID != "2" {
		t.Errorf("status: %+v", got)
	}
}

func TestARetryOfTheBootFetchesTheFilesAgain(t *testing.T) {
	l := newLab(t)
	bad := overlayFile("bad", "x", false)
	bad.Owner = "nobody-there"
	answers := make(chan fleet.NodeFiles, 2)
	answers <- fleet.NodeFiles{SystemID: "bad", Files: []fleet.NodeFile{bad}}
	answers <- fleet.NodeFiles{SystemID: "good", Files: []fleet.NodeFile{overlayFile("good", "x", false)}}
	close(answers)
	c := l.serve(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(<-answers)
	})
	root := t.TempDir()
	a := agentOn(t, root)
	a.files.controllers = l.agent(c).session.client
	steps := a.mountSteps()
	noError(t, a.runner.Run(t.Context(), steps[len(steps)-1]))
	wantFile(t, root+"/good", "x", 0o644)
	if got := a.report().Files; got.System.ID != "good" || !got.Compared {
		t.Errorf("status: %+v", got)
	}
}

func TestClusterKeysAreNoDriftAndOutlastAnOverlay(t *testing.T) {
	root := tree(t, map[string]string{"root/.ssh/authorized_keys": "image\n"})
	keys := func(content string) fleet.NodeFiles {
		return fleet.NodeFiles{Files: []fleet.NodeFile{overlayFile("root/.ssh/authorized_keys", content, true)}}
	}
	a := agentOn(t, root)
	noError(t, bootFiles(a, keys("site\n").Files))
	for _, step := range []struct {
		files fleet.NodeFiles
		want  string
		mode  os.FileMode
	}{
		{keys("site\n"), "site\n" + wantKeys, 0o600},
		{keys("only this one\n"), "only this one\n", 0o644},
		{fleet.NodeFiles{}, "image\n" + wantKeys, 0o600},
	} {
		noError(t, a.files.replace(t.Context(), step.files))
		wantFile(t, root+"/root/.ssh/authorized_keys", step.want, step.mode)
		if found := a.files.checkDrift(); len(found) > 0 {
			t.Errorf("with %q: got the drift %+v", step.want, found)
		}
	}
}

func TestRepairRunsCommandsAndRetriesThoseThatFailed(t *testing.T) {
	root := t.TempDir()
	a := agentOn(t, root)
	noError(t, bootFiles(a, []fleet.NodeFile{overlayFile("key", "a", false)}), os.Remove(root+"/key"))
	a.files.systemCommands = map[string]string{"o": "cd " + root + "; cat key >>runs; test -e cured"}
	for i, want := range []struct {
		repaired int
		failure  bool
		runs     string
	}{{1, true, "a"}, {0, false, "aa"}, {0, false, "aa"}} {
		r := a.files.inspect(t.Context(), fleet.Inspection{Repair: true})
		a.files.publish()
		runs, err := os.ReadFile(root + "/runs")
		noError(t, err, os.WriteFile(root+"/cured", nil, 0o644))
		status := a.report().Files
		if len(r.Differences) != want.repaired || (status.Failure != "") != want.failure || string(runs) != want.runs {
			t.Errorf("refresh %d: got %+v, %+v and the runs %q; want %+v", i, r, status, runs, want)
		}
	}
}

func TestRepairBacksOffIfItDoesNotLast(t *testing.T) {
	root := t.TempDir()
	a := agentOn(t, root)
	noError(t, bootFiles(a, []fleet.NodeFile{overlayFile("key", "a", true)}), os.Remove(root+"/key"))
	a.files.commands = map[string]string{"o": "cd " + root + "; cat key >>runs; chmod 0600 key"}
	a.timeline.reach(fleet.PhaseBooted, "")
	w := driftWatch{}
	a.files.watchDrift(t.Context(), &w)
	if _, err := os.Stat(root + "/key"); err == nil || a.files.status.Drift != "/key" {
		t.Errorf("by default: got %v and the drift %q, want a report and no repair", err, a.files.status.Drift)
	}
	w.mode = fleet.DriftRepair
	for range 3 {
		a.files.watchDrift(t.Context(), &w)
	}
	if runs, err := os.ReadFile(root + "/runs"); string(runs) != "a" || a.files.status.Drift != "/key" {
		t.Errorf("got the runs %q, %v and the drift %q; want one run, and drift", runs, err, a.files.status.Drift)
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
