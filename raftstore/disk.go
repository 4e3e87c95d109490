package raftstore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
)

// A disk holds the log and Raft's few variables: a raftboltdb.BoltStore.
type disk interface {
	raft.LogStore
	raft.StableStore
	Close() error
}

// errWriteTimeout means that a write to the disk took too long.
var errWriteTimeout = errors.New("timed out")

// A timedDisk gives each write to a disk a timeout. Raft has none: a leader whose disk hangs goes on sending heartbeats, so
// that no other is elected and the cluster hangs too (hashicorp/raft issues 503, 612 and 666).
//
// After a write that failed or timed out there is no other: it is not known what of it reached the disk, and it may still do.
// Only an instance that is opened afterwards can tell. Reads go on.
type timedDisk struct {
	disk
	path    string
	timeout time.Duration
	writes  chan diskWrite
	closed  chan struct{}
	ctx     context.Context
	fail    context.CancelCauseFunc // ends ctx with the first failure
}

type diskWrite struct {
	run  func() error
	done chan error // buffered: nobody may be waiting any more
}

func newTimedDisk(ctx context.Context, fail context.CancelCauseFunc, d disk, path string, timeout time.Duration) *timedDisk {
	t := &timedDisk{disk: d, path: path, timeout: timeout, writes: make(chan diskWrite), closed: make(chan struct{}), ctx: ctx, fail: fail}
	go t.work()
	return t
}

// work runs one write after another until Close. If a write hangs, so does work, and nothing else.
func (t *timedDisk) work() {
	for {
		select {
		case w := <-t.writes:
			w.done <- recoverPanic(w.run)
		case <-t.closed:
			return
		}
	}
}

// recoverPanic turns a panic of bbolt, by which it reports a damaged page, into an error.
func recoverPanic(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("%w: %v", errCorrupt, p)
		}
	}()
	return f()
}

// write has work run f. If f fails or times out, the instance ends.
func (t *timedDisk) write(f func() error) error {
	if t.ctx.Err() != nil {
		return context.Cause(t.ctx)
	}
	timer := time.NewTimer(t.timeout)
	defer timer.Stop()
	w := diskWrite{run: f, done: make(chan error, 1)}
	err := errWriteTimeout
	select {
	case t.writes <- w:
		select {
		case err = <-w.done:
		case <-timer.C:
		}
	case <-timer.C:
	}
	switch {
	case err == nil:
		return nil
	case errors.Is(err, errWriteTimeout):
		err = fmt.Errorf("%s: a write %w after %s; check the disk: acknowledged changes are safe", t.path, err, t.timeout)
	case errors.Is(err, errCorrupt):
		err = corrupt(t.path, err)
	default:
		err = fmt.Errorf("%s: %w; %s: acknowledged changes are safe", t.path, err, diskAdvice(err))
	}
	t.fail(err)
	return err
}

// diskAdvice returns what to do about a file that could not be opened or written.
func diskAdvice(err error) string {
	switch {
	case errors.Is(err, os.ErrPermission):
		return "check the owner, mode and attributes (lsattr) of that file and its directories"
	case errors.Is(err, unix.EROFS):
		return "if dmesg shows errors of its file system, repair it with fsck; otherwise remount it read-write"
	case errors.Is(err, unix.EIO):
		return "see dmesg for the reason, then repair or replace the disk"
	}
	// bbolt does not wrap the error of a file that cannot grow, so a full disk cannot be told from other faults.
	return "free space, check the inodes (df -i) and quotas, or replace the disk"
}

// StoreLog implements raft.LogStore.
func (t *timedDisk) StoreLog(l *raft.Log) error { return t.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (t *timedDisk) StoreLogs(logs []*raft.Log) error {
	return t.write(func() error { return t.disk.StoreLogs(logs) })
}

// DeleteRange implements raft.LogStore.
func (t *timedDisk) DeleteRange(first, last uint64) error {
	return t.write(func() error { return t.disk.DeleteRange(first, last) })
}

// Set implements raft.StableStore.
func (t *timedDisk) Set(key, value []byte) error {
	return t.write(func() error { return t.disk.Set(key, value) })
}

// Close closes the disk. It waits for a write that hangs.
func (t *timedDisk) Close() error {
	close(t.closed)
	return t.disk.Close()
}

const (
	// minFree is the free space, in bytes, below which a controller leaves Raft while it still can in order. It has room
	// for several of the largest entries, and for Raft's terms and votes.
	minFree = 4 << 20

	// resumeFree is the free space with which a controller takes part in Raft again.
	resumeFree = 2 * minFree

	probeSize = 1 << 20
	probeFile = "probe"
)

// checkSpace returns an error that says what to do if less than need bytes are free on the file system of dir. It writes
// nothing and is cheap.
func checkSpace(dir string, need uint64) error {
	var fs unix.Statfs_t
	switch err := unix.Statfs(dir, &fs); {
	case errors.Is(err, os.ErrPermission):
		return fmt.Errorf("%s: %w; %s", dir, err, diskAdvice(err))
	case err != nil:
		return fmt.Errorf("%s: %w; is its disk mounted?", dir, err)
	}
	if fs.Flags&unix.ST_RDONLY != 0 {
		// systemd gives the service its own copy of the mount, which stays read-only if it was so at the start.
		return fmt.Errorf("%s is mounted read-only; if dmesg shows errors of its file system, repair it with fsck; "+
			"otherwise remount it, and restart samara if that does not help: mount -o remount,rw %[1]s", mountPoint(dir))
	}
	blocks := fs.Bavail
	if os.Geteuid() == 0 {
		blocks = fs.Bfree // some of it is reserved for root
	}
	free := blocks * uint64(fs.Bsize)
	if free >= need || fs.Blocks == 0 { // some file systems report no sizes
		return nil
	}
	return fmt.Errorf("the disk at %s is full: %d of %d MiB are free; delete files until %d MiB are (du -xah %[1]s | sort -h | tail shows the largest), and changes are taken again",
		mountPoint(dir), free>>20, fs.Blocks*uint64(fs.Bsize)>>20, resumeFree>>20)
}

// probe returns nil if files can be written in dir. Quotas, a lack of inodes and broken disks show only then.
func probe(dir string) error {
	if err := checkSpace(dir, resumeFree); err != nil {
		return err
	}
	path := filepath.Join(dir, probeFile)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = f.Write(make([]byte, probeSize))
		err = errors.Join(err, f.Sync(), f.Close(), os.Remove(path))
	}
	if err != nil {
		return fmt.Errorf("%s cannot be written: %w; %s", dir, err, diskAdvice(err))
	}
	return nil
}

// mountPoint returns the directory at which the file system of dir is mounted.
func mountPoint(dir string) string {
	device := func(path string) (uint64, bool) {
		var s unix.Stat_t
		err := unix.Stat(path, &s)
		return s.Dev, err == nil
	}
	dir, err := filepath.Abs(dir)
	own, ok := device(dir)
	for err == nil && ok && dir != "/" {
		if above, ok := device(filepath.Dir(dir)); !ok || above != own {
			break
		}
		dir = filepath.Dir(dir)
	}
	return dir
}
