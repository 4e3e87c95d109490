package pivot

import (
	"encoding/json"
	"errors"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

// mentions reports whether err has a text, or is nil if that text is empty.
func mentions(err error, text string) bool {
	return (err == nil) == (text == "") && (err == nil || strings.Contains(err.Error(), text))
}

func TestWhatOutlastsAShutdownIsNamed(t *testing.T) {
	const mounts = `1 0 0:40 / / rw - tmpfs tmpfs rw
2 1 0:20 / /proc rw - proc proc rw
3 1 0:30 / /oldroot ro - overlay overlay ro
4 3 0:21 / /oldroot/run rw - tmpfs tmpfs rw
5 4 0:23 / /oldroot/run/lock rw - tmpfs tmpfs rw
5 4 0:40 / /oldroot/run/initramfs rw - tmpfs tmpfs rw
6 3 0:22 / /oldroot/sys/fs/cgroup rw - cgroup2 cgroup2 rw
7 3 0:31 / /oldroot/dev/.samara-nextroot rw - overlay overlay rw
8 7 0:20 / /oldroot/dev/.samara-nextroot/proc rw - proc proc rw
9 7 7:1 /var /oldroot/dev/.samara-nextroot/var/lib/containers/layer ro - squashfs /dev/loop1 ro
`
	stat := func(name, state, flags, threads string) string {
		return "77 (" + name + ") " + state + " 1 0 0 0 -1 " + flags + " 0 0 0 0 0 0 0 0 20 0 " + threads + " 0 9"
	}
	const table = "proc/self/mountinfo"
	for name, c := range map[string]struct{ file, text, want string }{
		"a thread of the kernel":  {"proc/77/stat", stat("kworker/0:1", "I", "69238880", "1"), ""},
		"a zombie":                {"proc/77/stat", stat("sshd", "Z", "4194560", "1"), ""},
		"a process that has gone": {"proc/77/stat", "", ""},
		"a job that hangs":        {"proc/77/stat", stat("a) Z (b", "D", "4194560", "1"), "77 (a) Z (b) still runs"},
		"a thread of a zombie":    {"proc/77/stat", stat("python", "Z", "4194560", "2"), "(python) still runs"},
		"a file server":           {table, mounts + "10 3 0:50 / /oldroot/home rw - nfs4 s:/ rw", "/home is"},
		"a disk below /dev":       {table, mounts + "10 3 8:1 / /oldroot/dev/shm/a rw - xfs sda1 rw", "/shm/a is"},
		"swap":                    {"proc/swaps", "Filename Type\n/dev/sda2 partition 1 0 -2\n", "/dev/sda2 is still"},
		"a logical volume":        {"sys/block/dm-0/dm/name", "vg-data\n", "/dev/mapper/vg-data is still there"},
		"encrypted scratch":       {"sys/block/dm-0/dm/uuid", "CRYPT-PLAIN-samara-scratch\n", ""},

		"a mount of the next root that takes no write": {
			table, mounts + "10 7 9:0 /a /oldroot/dev/.samara-nextroot/opt rw - xfs /dev/md0 ro", "cannot write to /opt",
		},
	} {
		files := map[string]string{
			table:         mounts,
			"proc/1/stat": stat("shutdown", "S", "4194560", "5"),

			"oldroot/dev/.samara-nextroot/file": "",
		}
		files[c.file] = c.text
		if err := findLeftovers(writeTree(t, files)); !mentions(err, c.want) {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}
	}
}

func TestOnlyTheStateOfDisksIsCopiedToTheNextRun(t *testing.T) {
	const dropIn = `run/systemd/system.control/dev-disk-by\x2dpartlabel-swap.device.d/90-samara.conf`
	files := map[string]string{"run/mdadm/map": "md127", dropIn: "[Unit]"}
	all := map[string]string{"run/nologin": "", "run/systemd/system.control/user.slice.d/50-MemoryMax.conf": ""}
	maps.Copy(all, files)
	next := t.TempDir()
	if err := copyDiskState(writeTree(t, all), next); err != nil {
		t.Fatal(err)
	}
	for name := range all {
		got, err := os.ReadFile(filepath.Join(next, name))
		if want, wanted := files[name]; strings.TrimSpace(string(got)) != want || (err == nil) != wanted {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, want)
		}
	}
}

func TestAnImageKeepsItsOwnShutdownProgram(t *testing.T) {
	for file, want := range map[string]string{"log": "", "shutdown": "/shutdown", ".need_shutdown": "/.need_shutdown"} {
		if err := CheckDir(writeTree(t, map[string]string{file: ""})); !mentions(err, want) {
			t.Errorf("with the file %s: got %v, want %q", file, err, want)
		}
	}
}

func TestPID1StartsAnInitOnlyOnTheOrderOfAnAgent(t *testing.T) {
	order := initOrder{Limits: map[int]syscall.Rlimit{unix.RLIMIT_NOFILE: {Cur: 1024, Max: 4096}}}
	for name, c := range map[string]struct {
		agent   func(*os.File) error
		timeout time.Duration
		want    string
	}{
		"an order":            {func(f *os.File) error { return json.NewEncoder(f).Encode(order) }, time.Hour, ""},
		"an agent that ended": {(*os.File).Close, time.Hour, "has ended"},
		"an agent that hangs": {func(*os.File) error { return nil }, time.Millisecond, "has not answered"},
	} {
		pipe := filepath.Join(t.TempDir(), "order")
		if err := unix.Mkfifo(pipe, 0o600); err != nil {
			t.Fatal(err)
		}
		agent, err := os.OpenFile(pipe, os.O_RDWR, 0)
		if err = errors.Join(err, c.agent(agent)); err != nil {
			t.Fatal(err)
		}
		got, err := awaitOrder(pipe, c.timeout)
		if !mentions(err, c.want) || err == nil && !maps.Equal(got.Limits, order.Limits) {
			t.Errorf("%s: got %v, %v; want %q", name, got, err, c.want)
		}
		if _, err := awaitOrder(pipe, c.timeout); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s: got %v from a second attempt, want that the pipe is gone", name, err)
		}
		_ = agent.Close()
	}
}

func TestOnlyAWatchdogThatSystemdHasArmedIsStopped(t *testing.T) {
	defaults := []string{"/dev/watchdog0", "/dev/watchdog"}
	for name, c := range map[string]struct {
		timeout, device string
		want            []string
	}{
		"systemd 239":        {"", "", nil},
		"systemd 252":        {"0", "", nil},
		"KExecWatchdogSec":   {"600000000", "", defaults},
		"the classic device": {"600000000", "/dev/watchdog", defaults},
		"another device":     {"600000000", "/dev/watchdog1", []string{"/dev/watchdog1"}},
	} {
		env := map[string]string{"WATCHDOG_USEC": c.timeout, "WATCHDOG_DEVICE": c.device}
		if got := armedWatchdogs(func(key string) string { return env[key] }); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestTheNextInitIsGuardedUntilTheSystemIsUp(t *testing.T) {
	loopback, missing := netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("192.0.2.77")
	for name, c := range map[string]struct {
		runsFor, upAfter time.Duration
		address          netip.Addr
		want             string
	}{
		"a slow boot":                 {time.Hour, time.Hour, loopback, ""},
		"a node without that address": {time.Minute, time.Minute, netip.Addr{}, ""},
		"an init that never runs":     {0, time.Hour, loopback, "has not run"},
		"an init that freezes":        {10 * time.Minute, time.Hour, loopback, "has not run"},
		"a lost address":              {time.Hour, time.Minute, missing, "192.0.2.77"},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			isUp := func() bool { return time.Since(began) >= c.upAfter }
			activity := func() string { return min(time.Since(began), c.runsFor).String() }
			if err := (&initGuard{c.address}).wait(t.Context(), isUp, activity); !mentions(err, c.want) {
				t.Errorf("%s: got %v, want %q", name, err, c.want)
			}
		})
	}
}

// writeTree writes files below a new directory, and returns it.
func writeTree(t *testing.T, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}
