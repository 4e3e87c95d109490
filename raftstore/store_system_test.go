//go:build system

package raftstore

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
)

// A smallDisk is a file system that can be filled, and mounted read-only.
type smallDisk struct {
	t   *testing.T
	dir string
}

func newSmallDisk(t *testing.T) smallDisk {
	t.Helper()
	d := smallDisk{t, t.TempDir()}
	if err := unix.Mount("samara-test", d.dir, "tmpfs", 0, "size=32m"); err != nil {
		t.Fatalf("mount a tmpfs: %v; run this test as root", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(d.dir, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.EINVAL) {
			t.Error(err)
		}
	})
	return d
}

// fill uses up the free space. A store that looks meanwhile finds plenty of it or less than 1 MiB, nothing in between:
// most of the ballast is written while the disk is twice as large.
func (d smallDisk) fill() {
	d.t.Helper()
	resize := func(size string) error { return unix.Mount("", d.dir, "", unix.MS_REMOUNT, "size="+size) }
	var fs unix.Statfs_t
	if err := errors.Join(unix.Statfs(d.dir, &fs), resize("64m")); err != nil {
		d.t.Fatal(err)
	}
	f, err := os.Create(filepath.Join(d.dir, "ballast"))
	if err == nil {
		_, err = f.Write(make([]byte, int64(fs.Bfree)*fs.Bsize-512<<10))
		err = errors.Join(err, resize("32m"))
	}
	for err == nil {
		_, err = f.Write(make([]byte, 64<<10))
	}
	if !errors.Is(err, unix.ENOSPC) {
		d.t.Fatal(err)
	}
	_ = f.Close()
}

func (d smallDisk) free() {
	d.t.Helper()
	if err := os.Remove(filepath.Join(d.dir, "ballast")); err != nil {
		d.t.Fatal(err)
	}
}

func TestFullDiskSuspendsChangesUntilThereIsSpace(t *testing.T) {
	disk := newSmallDisk(t)
	dir := filepath.Join(disk.dir, "raft")
	r := startStore(t, dir, nil)
	r.mustAddNode(t, "n1")
	disk.fill()
	r.refuses(t, "the disk at "+disk.dir+" is full: 0 of 32 MiB are free", "du -xah "+disk.dir)
	_, err := r.Propose(t.Context(), later("new-format", fleet.Put(fleet.Node{Name: "refused"})))
	if !errors.Is(err, ErrSuspended) || !strings.Contains(err.Error(), "is full") {
		t.Errorf("a change that needs a newer format: got %v, want the full disk", err)
	}
	r.wantNode(t, "n1")
	disk.free()
	r.mustAddNode(t, "n2")

	disk.fill()
	r.stop()
	r = startStore(t, dir, nil) // on a full disk
	r.refuses(t, "is full")
	r.wantNode(t, "n2") // the last change, which no later entry says to be committed
	disk.free()
	r.mustAddNode(t, "n3")
	if _, ok := r.State().Node("refused"); ok {
		t.Error("a change was made that had been refused")
	}
}

func TestReplicaStartsOnAReadOnlyDisk(t *testing.T) {
	disk := newSmallDisk(t)
	dir := filepath.Join(disk.dir, "raft")
	r := startStore(t, dir, nil)
	r.mustAddNode(t, "n1")
	r.stop()
	if err := unix.Mount("", disk.dir, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""); err != nil {
		t.Fatal(err)
	}
	r = startStore(t, dir, nil)
	r.refuses(t, "read-only", "mount -o remount,rw "+disk.dir)
	r.wantNode(t, "n1")
	if out, err := exec.Command("mount", "-o", "remount,rw", disk.dir).CombinedOutput(); err != nil { // as the error says
		t.Fatalf("%v: %s", err, out)
	}
	r.mustAddNode(t, "n2")
}

func TestFilesOfAnotherUserSayWhatToCheck(t *testing.T) {
	dir := t.TempDir()
	startStore(t, dir, nil).stop()
	failures := make(chan map[string]error)
	go func() {
		runtime.LockOSThread() // the thread ends with this goroutine, and with it the other user
		const nobody = 65534
		_, _ = unix.SetfsuidRetUid(nobody) // it reports no failure
		_, err := openFiles(t.Context(), nil, Config{Dir: dir, ID: "c1"}.withDefaults(), newStates(), false)
		failures <- map[string]error{"open": err, "probe": probe(dir)}
	}()
	for action, err := range <-failures {
		if !errors.Is(err, os.ErrPermission) || !strings.Contains(err.Error(), "; check the owner") {
			t.Errorf("%s as another user: %v, want %v and what to check", action, err, os.ErrPermission)
		}
	}
}

func TestReplicaDoesNotBeginAnewWhenItsDiskIsGone(t *testing.T) {
	disk := newSmallDisk(t)
	r := startStore(t, disk.dir, nil)
	r.mustAddNode(t, "n1")
	disk.fill()
	r.refuses(t, "is full")
	if err := unix.Unmount(disk.dir, unix.MNT_DETACH); err != nil {
		t.Fatal(err)
	}
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for ctx := testContext(t); !strings.Contains(r.Status().Failure, "is its disk mounted?"); {
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("status: %+v", r.Status())
		}
	}
	r.wantNode(t, "n1")
	if _, err := os.Stat(filepath.Join(disk.dir, logFile)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a new log was begun: %v", err)
	}
}
