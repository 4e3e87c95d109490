//go:build system

// Package shipped gives the files of the overlays that come with Samara to the programs that read them. These run in a
// cached Debian root, in namespaces of their own, so that they reach neither the clock nor the network of this machine.
package shipped

import (
	"archive/tar"
	"bytes"
	"context"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/overlay"
	"github.com/samara-hpc/samara/test/lab"
)

// debian returns the root with the programs. It is also the image of all nodes.
var debian = sync.OnceValues(func() (string, error) {
	return lab.ProgramRoot(context.Background(), lab.CacheDir(), []string{
		"chrony", "cloud-init", "dnsmasq-base", "ifupdown", "iproute2", "mount", "munge", "netplan.io", "network-manager",
		"openssh-server", "passwd", "python3-jsonschema", "radvd", "rsyslog", "slurm-client", "slurmctld", "slurmd",
		"systemd", "tzdata", "udev",
	}, log.Printf)
})

func debianRoot(t *testing.T) string {
	t.Helper()
	root, err := debian()
	if err != nil {
		t.Fatal(err)
	}
	return root
}

// readImage returns a file of the Debian root. Absolute links are followed inside of it.
func readImage(root, name string) ([]byte, error) {
	if target, err := os.Readlink(filepath.Join(root, name)); err == nil && filepath.IsAbs(target) {
		name = target
	}
	if info, err := os.Stat(filepath.Join(root, name)); err != nil || info.IsDir() {
		return nil, fs.ErrNotExist
	}
	return os.ReadFile(filepath.Join(root, name))
}

// A machine is the Debian root with a node's files on top. Each script starts from these, and leaves nothing behind.
type machine struct {
	t     *testing.T
	files []fleet.NodeFile
}

// machineOf returns the machine of a node that is alone in its cluster.
func machineOf(t *testing.T, n fleet.Node) machine {
	t.Helper()
	return cluster{nodes: []fleet.Node{n}}.machine(t, n.Name)
}

// machine renders the files of a node at the newest overlay version.
func (c cluster) machine(t *testing.T, name string) machine {
	t.Helper()
	root := debianRoot(t)
	state, err := c.state(fleet.OverlayVersion)
	if err != nil {
		t.Fatal(err)
	}
	image := func(path string) ([]byte, error) { return readImage(root, path) }
	files, err := c.render(overlay.NewRenderer(), state, name, image)
	if err != nil {
		t.Fatal(err)
	}
	return machine{t, files}
}

// enter takes the Debian root, an empty directory and a script. Its input is a tar file with the node's files.
const enter = `set -eu
mount -t tmpfs tmpfs "$2"
cd "$2"
mkdir upper work root
mount -t overlay -o "lowerdir=$1,upperdir=upper,workdir=work" overlay root
mount -t proc -o ro proc root/proc
mount -t sysfs -o ro sysfs root/sys
mount -t tmpfs -o mode=755 tmpfs root/dev
cp -a /dev/null /dev/zero /dev/random /dev/urandom root/dev
ln -s /proc/self/fd root/dev/fd
ip link set lo up
chroot root tar -x -C /
exec chroot root bash -euo pipefail -c "$3" </dev/null`

// run runs a bash script as root of the machine, and returns its output and errors. Its only interface is lo. The
// script ends at the first command that fails, and all processes that it started end with it.
func (m machine) run(script string) (string, error) {
	m.t.Helper()
	c := exec.CommandContext(m.t.Context(), "sh", "-c", enter, "enter", debianRoot(m.t), m.t.TempDir(), script)
	c.Env = []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "LC_ALL=C.UTF-8", "HOME=/root"}
	c.Stdin = m.archive()
	c.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:   syscall.CLONE_NEWPID | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
		Unshareflags: syscall.CLONE_NEWNS, // unlike the flag of clone, this also makes all mounts private
		Pdeathsig:    syscall.SIGKILL,
	}
	out, err := c.CombinedOutput()
	return string(out), err
}

func (m machine) archive() *bytes.Buffer {
	m.t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, f := range m.files {
		h := &tar.Header{Name: "." + f.Path, Mode: int64(f.Mode), Uname: f.Owner, Gname: f.Group}
		switch f.Type {
		case fleet.TypeLink:
			h.Typeflag, h.Linkname = tar.TypeSymlink, f.Target
		case fleet.TypeDirectory:
			h.Typeflag = tar.TypeDir
		default:
			h.Size = int64(len(f.Content))
		}
		if err := w.WriteHeader(h); err != nil {
			m.t.Fatal(err)
		}
		if _, err := w.Write(f.Content); err != nil {
			m.t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		m.t.Fatal(err)
	}
	return &b
}

// accepts returns the output of a script, which must succeed.
func (m machine) accepts(script string) string {
	m.t.Helper()
	out, err := m.run(script)
	if err != nil {
		m.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// prints checks that a script succeeds and prints want, but for white space at the ends.
func (m machine) prints(script, want string) {
	m.t.Helper()
	if got := m.accepts(script); strings.TrimSpace(got) != strings.TrimSpace(want) {
		m.t.Errorf("%s: got\n%s\nwant\n%s", script, got, want)
	}
}

// rejects checks that a script fails and names the reason. It is the control that shows that a program reads a file.
func (m machine) rejects(script, reason string) {
	m.t.Helper()
	if out, err := m.run(script); err == nil || !strings.Contains(out, reason) {
		m.t.Errorf("%s: got %v and\n%s\nwant a failure with %q", script, err, out, reason)
	}
}

// file returns the content of a file that the node must have.
func (m machine) file(path string) string {
	m.t.Helper()
	i := slices.IndexFunc(m.files, func(f fleet.NodeFile) bool { return f.Path == path })
	if i < 0 {
		m.t.Fatalf("the node has no file %s", path)
	}
	return string(m.files[i].Content)
}

// with returns the machine with another content in a file, or with a new file.
func (m machine) with(path, content string) machine {
	m.files = slices.Clone(m.files)
	i := slices.IndexFunc(m.files, func(f fleet.NodeFile) bool { return f.Path == path })
	if i < 0 {
		i, m.files = len(m.files), append(m.files, fleet.NodeFile{Path: path, Mode: 0o644})
	}
	m.files[i].Content = []byte(content)
	return m
}

// broken returns the machine with a text replaced in a file, which must have it.
func (m machine) broken(path, old, replacement string) machine {
	m.t.Helper()
	content := m.file(path)
	if !strings.Contains(content, old) {
		m.t.Fatalf("%s lacks %q:\n%s", path, old, content)
	}
	return m.with(path, strings.Replace(content, old, replacement, 1))
}

// verifyUnits returns a script that fails if systemd has any complaint about units. Of itself, systemd-analyze succeeds
// when it ignores a line.
func verifyUnits(units string) string {
	return `said=$(systemd-analyze verify --man=no ` + units + ` 2>&1) && [ -z "$said" ] || { echo "$said"; exit 1; }`
}
