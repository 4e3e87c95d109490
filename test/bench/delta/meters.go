package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/test/lab"
)

// meters are counters of a cluster at one moment. All sizes are in bytes.
type meters struct {
	at            time.Time
	cpu           time.Duration // of the commands that have ended, and of the first controller with its children
	used          int64         // on the XFS
	toControllers int64         // on the links of all controllers but the first
	toNodes       int64         // on the links of all nodes
	origin        int64         // of images that controllers have sent to nodes
}

func (c *cluster) readMeters(ctx context.Context) (m meters, err error) {
	m.at = time.Now()
	if m.cpu, err = c.processorTime(); err != nil {
		return m, err
	}
	for _, head := range c.Controllers {
		sent, err := head.OriginBytes(ctx)
		if err != nil {
			return m, err
		}
		m.origin += sent
	}
	if m.toControllers, err = received(c.site.Heads[1:]); err != nil {
		return m, err
	}
	if m.toNodes, err = received(c.site.Nodes); err != nil {
		return m, err
	}
	// Freezing writes everything, and waits until XFS has freed the blocks of removed files.
	for _, flag := range []string{"--freeze", "--unfreeze"} {
		if err := run(exec.Command("fsfreeze", flag, c.disk)); err != nil {
			return m, err
		}
	}
	m.used, err = c.used()
	return m, err
}

func (c *cluster) used() (int64, error) {
	var fs unix.Statfs_t
	err := unix.Statfs(c.disk, &fs)
	return int64(fs.Blocks-fs.Bfree) * fs.Bsize, err
}

func (c *cluster) processorTime() (time.Duration, error) {
	var commands unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_CHILDREN, &commands); err != nil {
		return 0, err
	}
	pid, err := c.Controllers[0].Process().PID()
	if err != nil {
		return 0, err
	}
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid.Number))
	if err != nil {
		return 0, err
	}
	all := time.Duration(commands.Utime.Nano() + commands.Stime.Nano())
	_, fields, _ := strings.Cut(string(stat), ") ")
	for _, field := range strings.Fields(fields)[11:15] { // utime, stime, cutime and cstime of proc_pid_stat(5)
		ticks, err := strconv.Atoi(field)
		if err != nil {
			return 0, err
		}
		all += time.Duration(ticks) * 10 * time.Millisecond
	}
	return all, nil
}

// received returns what the links of some hosts have carried to them.
func received(hosts []*lab.Host) (bytes int64, err error) {
	for _, h := range hosts {
		t, err := h.Link.Traffic()
		if err != nil {
			return 0, err
		}
		bytes += t.In
	}
	return bytes, nil
}

// writingTime returns the time from the creation of a blob's file until it got its final name.
func writingTime(file string) (time.Duration, error) {
	var s unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, file, 0, unix.STATX_BTIME|unix.STATX_CTIME, &s); err != nil {
		return 0, fmt.Errorf("read the times of %s: %w", file, err)
	}
	return time.Unix(s.Ctime.Sec, int64(s.Ctime.Nsec)).Sub(time.Unix(s.Btime.Sec, int64(s.Btime.Nsec))), nil
}

// prefetchRAM returns the RAM that the next image takes in an agent.
func prefetchRAM(pid int) (int64, error) {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	if err != nil {
		return 0, err
	}
	for _, file := range files {
		if name, _ := os.Readlink(file); strings.HasPrefix(name, "/memfd:samara-next-image") {
			var s unix.Stat_t
			err := unix.Stat(file, &s)
			return s.Blocks * 512, err
		}
	}
	return 0, errors.New("the agent holds no next image")
}
