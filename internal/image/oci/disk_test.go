//go:build system

package oci

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// sizeVariable makes the test program pull into a disk of that size.
const sizeVariable = "SAMARA_TEST_DISK"

func TestMain(m *testing.M) {
	if size := os.Getenv(sizeVariable); size != "" {
		if err := pullToSmallDisk(size, os.Args[1], os.Args[2], os.Args[3] == "fill"); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// pullToSmallDisk prints the error, and then how much of the disk is used. With fill, something else fills the disk during the download.
func pullToSmallDisk(size, dir, image string, fill bool) error {
	if err := errors.Join(unix.Mount("none", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""), unix.Mount("tmpfs", dir, "tmpfs", 0, "size="+size)); err != nil {
		return err
	}
	ballast := filepath.Join(dir, "ballast")
	o := Options{PlainHTTP: true, Dir: dir, Progress: func(_ string, done, _ int64) {
		if fill && done > 0 {
			fill = false
			_ = os.WriteFile(ballast, make([]byte, 64<<20), 0o600) // as much of it as there is room for
		}
	}}
	_, _, err := Pull(context.Background(), image, o)
	fmt.Printf("%v: %v\n", errors.Is(err, unix.ENOSPC), err)
	if err := os.Remove(ballast); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	var disk unix.Statfs_t
	err = unix.Statfs(dir, &disk)
	fmt.Printf("%d MB used\n", int64(disk.Blocks-disk.Bfree)*disk.Bsize>>20)
	return err
}

func TestFullDisk(t *testing.T) {
	s := newSite(t)
	s.push(t, "a", image(t, runtime.GOARCH, layer(t, tarFile{name: "big", text: noise(large)})))
	for name, c := range map[string]struct {
		size, fill, want string
		used             string
	}{
		"too small for the download": {"2m", "", "no space left on device in DIR, where layers are downloaded (3 MB of the image are missing, and 2 MB are free)", "0 MB used"},
		"full during the download":   {"20m", "fill", "no space left on device in DIR, where layers are downloaded", "0 MB used"},
		"too small to unpack":        {"5m", "", "no space left on device in DIR, where the files of the image are unpacked", "3 MB used"}, // the next pull needs them
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			cmd := exec.Command(os.Args[0], dir, s.host+"/a", c.fill)
			cmd.Env = append(os.Environ(), sizeVariable+"="+c.size)
			cmd.SysProcAttr = &syscall.SysProcAttr{ // a mount namespace of its own, and a user namespace so that no privilege is needed for it
				Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNS,
				UidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getuid(), Size: 1}},
				GidMappings: []syscall.SysProcIDMap{{ContainerID: 0, HostID: os.Getgid(), Size: 1}},
			}
			var stderr bytes.Buffer
			cmd.Stderr = &stderr
			out, err := cmd.Output()
			if err != nil {
				t.Fatalf("%v: %s", err, stderr.String())
			}
			lines := strings.Split(strings.TrimSpace(string(out)), "\n")
			if len(lines) != 2 || !strings.HasPrefix(lines[0], "true: ") || !strings.Contains(lines[0], strings.ReplaceAll(c.want, "DIR", dir)) || lines[1] != c.used {
				t.Errorf("got %q, want %q and %q", lines, c.want, c.used)
			}
		})
	}
}
