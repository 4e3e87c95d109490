//go:build system

package bootagent

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/bootagent/bootnet"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/internal/overlay/reconcile"
)

func testFiles() []fleet.NodeFile {
	return []fleet.NodeFile{{Path: "/etc/hostname", Content: []byte("n001\n"), Mode: 0o644}, {Path: "/etc/hosts", Content: []byte(wantHosts), Mode: 0o644}}
}

// agentOn returns an agent whose root is a directory, and whose image is a copy of what that has now.
func agentOn(t *testing.T, root string) *agent {
	t.Helper()
	image := filepath.Join(t.TempDir(), "image")
	out, err := exec.Command("cp", "-a", "--preserve=xattr", root, image).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	a := testAgent(quietLog(), t.TempDir())
	a.manifest = testManifest()
	if a.files.root, err = reconcile.Open(reconcile.Config{Root: root, Image: image, Upper: root}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(a.files.root.Close)
	return a
}

func bootFiles(a *agent, files []fleet.NodeFile) error {
	return a.files.boot(a.manifest, bootnet.Lease{}, fleet.NodeFiles{SystemID: "s1", RuntimeID: "1", Files: files})
}

func wantFile(t *testing.T, name, want string, mode fs.FileMode) {
	t.Helper()
	info, err := os.Lstat(name)
	if err != nil {
		t.Error(err)
		return
	}
	if info.Mode() != mode {
		t.Errorf("%s: mode %s, want %s", name, info.Mode(), mode)
	}
	if got, err := os.ReadFile(name); err != nil || string(got) != want {
		t.Errorf("%s holds %q (%v), want %q", name, got, err, want)
	}
}

const (
	wantHosts = "127.0.0.1\tlocalhost localhost.localdomain localhost4 localhost4.localdomain4\n" +
		"::1\tlocalhost ip6-localhost ip6-loopback localhost.localdomain localhost6 localhost6.localdomain6\n" +
		"10.1.0.11\tn001.lab.example n001\n10.1.0.1\tc1.lab.example c1\n"
	wantResolv = "search lab.example\nnameserver 10.1.0.1\n"
	wantKeys   = "ssh-ed25519 AAAA admin@head\n"
)

func TestNodeFilesInOrdinaryImage(t *testing.T) {
	root := tree(t, map[string]string{
		"etc/hostname": "builder\n", "etc/machine-id": "", "etc/resolv.conf": "->../run/systemd/resolve/stub-resolv.conf",
		"etc/passwd":                "daemon:x:1:1::/:/x\nroot:x:0:0:root:/root:/bin/bash\n",
		"root/.ssh/authorized_keys": "ssh-rsa BBBB image\nssh-ed25519 AAAA admin@head", "run/": "",
	})
	a := agentOn(t, root)
	for range 2 { // again, as after a failed switch
		if err := bootFiles(a, testFiles()); err != nil {
			t.Fatal(err)
		}
	}
	wantFile(t, root+"/etc/hostname", "n001\n", 0o644)
	wantFile(t, root+"/etc/hosts", wantHosts, 0o644)
	wantFile(t, root+"/etc/resolv.conf", wantResolv, 0o644)
	wantFile(t, root+"/etc/machine-id", strings.Repeat("0a", 16)+"\n", 0o444)
	wantFile(t, root+"/root/.ssh/authorized_keys", "ssh-rsa BBBB image\n"+wantKeys, 0o600)
	if info, err := os.Stat(root + "/root/.ssh"); err != nil || info.Mode() != fs.ModeDir|0o700 {
		t.Errorf(".ssh: %v, %v", info.Mode(), err)
	}
	if left, _ := filepath.Glob(root + "/etc/.*.samara"); left != nil {
		t.Errorf("temporary files left: %q", left)
	}
}

// An image may have any links in it. None may lead a write out of the root.
func TestNodeFilesInHostileImages(t *testing.T) {
	outside := t.TempDir()
	up := strings.Repeat("../", 30)
	for name, files := range map[string]map[string]string{
		"etc is an absolute link outside":    {"etc": "->" + outside},
		"etc climbs":                         {"etc": "->" + up + outside[1:]},
		"etc is a link to the root":          {"etc": "->/"},
		"files are links outside":            {"etc/hostname": "->" + outside + "/a", "etc/hosts": "->" + outside + "/b", "etc/machine-id": "->" + outside + "/c"},
		"temporary names are taken":          {"etc/.hosts.samara": "->" + outside + "/d", "etc/.hostname.samara": "x"},
		"root's home is outside":             {"etc/passwd": "root:x:0:0::" + outside + ":/bin/sh\n"},
		"root's home climbs":                 {"etc/passwd": "root:x:0:0::/../../.." + outside + ":/bin/sh\n"},
		"root's home is an absolute link":    {"root": "->" + outside, "etc/passwd": "root:x:0:0::/root:/bin/sh\n"},
		".ssh is a link outside":             {"root/.ssh": "->" + outside, "root/x": ""},
		"authorized_keys is a link outside":  {"root/.ssh/authorized_keys": "->" + outside + "/keys"},
		"an ostree-like home":                {"root": "->var/roothome", "var/roothome/": ""},
		"links lead to links that leave":     {"etc": "->a/b", "a": "->/c", "c/b": "->" + up + outside[1:]},
		"passwd is a link to the host's own": {"etc/passwd": "->/etc/passwd-"},
	} {
		t.Run(name, func(t *testing.T) {
			root := tree(t, files)
			if err := bootFiles(agentOn(t, root), testFiles()); err != nil {
				t.Fatal(err)
			}
			if found, err := os.ReadDir(outside); err != nil || len(found) > 0 {
				t.Fatalf("written outside the root: %v %v", found, err)
			}
			hosts, err := rootpath.Resolve(root, "/etc/hosts")
			if err != nil {
				t.Fatal(err)
			}
			if got, err := os.ReadFile(root + hosts); err != nil || string(got) != wantHosts {
				t.Errorf("/etc/hosts holds %q, %v", got, err)
			}
		})
	}
}

func TestNodeFilesAreRefused(t *testing.T) {
	for name, tc := range map[string]struct {
		files map[string]string
		want  string
	}{
		"links in a circle":     {map[string]string{"etc": "->run/x", "run/x": "->/etc"}, "more than 40 symbolic links"},
		"a directory as a file": {map[string]string{"etc/hosts/x": "y"}, "/etc/hosts"},
		"a file as a directory": {map[string]string{"etc": "y"}, "/etc is a regular file in the image"},
	} {
		t.Run(name, func(t *testing.T) {
			root := tree(t, tc.files)
			if err := bootFiles(agentOn(t, root), testFiles()); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want an error with %q", err, tc.want)
			}
			if left, _ := filepath.Glob(root + "/etc/.*.samara"); left != nil {
				t.Errorf("temporary files left: %q", left)
			}
		})
	}
}
