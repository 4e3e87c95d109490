//go:build system

package bootagent

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// buildStatic returns this test binary without cgo: in such a machine there is no C library. It builds one only if it
// must, as with the race detector.
func buildStatic(t *testing.T) string {
	t.Helper()
	info, _ := debug.ReadBuildInfo()
	self, err := os.Executable()
	if err == nil && info != nil && slices.Contains(info.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "0"}) {
		return self
	}
	name := filepath.Join(t.TempDir(), "program")
	c := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-ldflags", "-s -w", "-o", name, ".")
	c.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("build the test binary: %v\n%s", err, out)
	}
	return name
}

// pack makes a squashfs of a directory.
func pack(t *testing.T, dir string) string {
	t.Helper()
	packed := filepath.Join(t.TempDir(), "image")
	c := exec.CommandContext(t.Context(), "mksquashfs", dir, packed, "-quiet", "-no-progress", "-noappend", "-noI", "-noD", "-noF", "-noX")
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("mksquashfs: %v\n%s", err, out)
	}
	return packed
}

// fakeMachine runs program as PID 1 of a machine whose root is a tmpfs, as an initramfs is, and returns what its
// processes wrote. image is a directory to be packed as the image.
func fakeMachine(t *testing.T, program, image string) string {
	t.Helper()
	dir := t.TempDir()
	packed := pack(t, image)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := exec.CommandContext(ctx, program)
	c.Args = []string{makerName, packed, dir}
	c.Env = []string{"HOME=/", "TERM=linux", "BOOTIF=x"}
	c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWPID | unix.CLONE_NEWNS | unix.CLONE_NEWUTS, Pdeathsig: unix.SIGKILL}
	var out bytes.Buffer
	c.Stdout, c.Stderr = &out, &out
	c.WaitDelay = 5 * time.Second
	if err := c.Run(); err != nil {
		t.Fatalf("the machine: %v\n%s", err, out.String())
	}
	return out.String()
}

// imageTree returns a directory that holds program as its init.
func imageTree(t *testing.T, program string) string {
	t.Helper()
	dir := tree(t, map[string]string{"proof": "image", "sbin": "->usr/sbin", "usr/sbin/": "", "usr/sbin/init": "->/lib/real", "lib/": ""})
	self, err := os.Open(program)
	if err != nil {
		t.Fatal(err)
	}
	defer self.Close()
	to, err := os.OpenFile(dir+"/lib/real", os.O_CREATE|os.O_WRONLY, 0o755)
	if err != nil {
		t.Fatal(err)
	}
	_, err = io.Copy(to, self)
	if err := errors.Join(err, to.Close()); err != nil {
		t.Fatal(err)
	}
	return dir
}

// With real mounts: an agent that dies, a failed switch, the switch, and the image's init.
func TestSupervisorBecomesTheImagesInit(t *testing.T) {
	p := buildStatic(t)
	out := fakeMachine(t, p, imageTree(t, p))
	for _, want := range []string{
		"agent: the one before was killed by SIGKILL\n",
		"agent: new root: open /sysroot: no such file or directory\n",
		"agent: sees image <nil>\n",
		"init: pid 1 args [/sbin/init single] env [HOME=/ TERM=linux BOOTIF=x] agent 0 <nil>\n",
		"init: write <nil>\n",
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
	if strings.Contains(out, "init: inherited true") {
		t.Errorf("the image's init has descriptors of the initramfs:\n%s", out)
	}
	mounted := map[string]string{} // by mount point: type, source, options
	for line := range strings.Lines(out) {
		if at, rest, ok := strings.Cut(line, " - "); ok {
			mounted[strings.Fields(at)[4]] = rest
		}
	}
	for at, want := range map[string]string{"/": "overlay", lowerDir: "squashfs /dev/loop", rwDir: "tmpfs", "/proc": "proc", "/run": "tmpfs"} {
		if !strings.HasPrefix(mounted[at], want) {
			t.Errorf("%s is %q, want %s; mounts: %v", at, mounted[at], want, mounted)
		}
	}
	if !slices.Contains(strings.FieldsFunc(mounted["/"], func(r rune) bool { return r == ',' || r == ' ' }), "lowerdir="+lowerDir) {
		t.Errorf("the root's lower layer is not the image: %s", mounted["/"])
	}
}
