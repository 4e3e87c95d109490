package bootagent

import (
	"context"
	"os"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// userLinger is how long users count as present after their last process was seen. It bridges the gap between two
// short jobs, and limits how often a change triggers a report.
const userLinger = 3 * fleet.UserScanInterval

// A userWatch keeps fleet.Report.UserProcesses up to date. It scans in its own goroutine, because reading /proc can
// block on a broken machine.
type userWatch struct {
	timeline *timeline
	machine  *machine

	mu       sync.Mutex
	scanned  time.Time // when the last complete scan began
	lastSeen time.Time // when a scan last found a process of a user
}

func (w *userWatch) addTo(r *fleet.Report) {
	if !w.machine.owned { // The processes of a peer's machine are not the node's.
		r.UserProcesses = new(false)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.scanned) <= 2*fleet.UserScanInterval {
		r.UserProcesses = new(w.scanned.Sub(w.lastSeen) < userLinger)
	}
}

// run scans the processes at intervals, and triggers a report when the result changes.
func (w *userWatch) run(ctx context.Context) {
	for reported := (*bool)(nil); ; {
		w.scan()
		var r fleet.Report
		w.addTo(&r)
		if r.UserProcesses != nil && (reported == nil || *r.UserProcesses != *reported) {
			reported = r.UserProcesses
			w.timeline.Notify()
		}
		if retry.Sleep(ctx, fleet.UserScanInterval) != nil {
			return
		}
	}
}

func (w *userWatch) scan() {
	began := time.Now()
	found, err := hasUserProcess(w.machine.root)
	if err != nil {
		return // The last result expires, and reports then have none.
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.scanned = began
	if found {
		w.lastSeen = began
	}
}

// hasUserProcess reports whether an ordinary user has a process on the machine with this root.
func hasUserProcess(root string) (bool, error) {
	proc, err := os.Open(path.Join(root, "proc"))
	if err != nil {
		return false, err
	}
	defer proc.Close()
	names, err := proc.Readdirnames(0)
	if err != nil {
		return false, err
	}
	firstUser := firstUserID(root)
	for _, pid := range names {
		// The directory belongs to the effective user. This rules out thousands of kernel threads without a read.
		var dir unix.Stat_t
		if pid[0] > '9' || unix.Fstatat(int(proc.Fd()), pid, &dir, 0) != nil || dir.Uid == 0 {
			continue
		}
		if isUserProcess(proc.Name(), pid, firstUser) {
			return true, nil
		}
	}
	return false, nil
}

// isUserProcess reports whether a process that does not run as root may be somebody's work.
func isUserProcess(proc, pid string, firstUser int) bool {
	status := sysfs.Text(proc, pid, "status")
	if status == "" || valueOf(status, "State:") == "Z" && valueOf(status, "Threads:") == "1" {
		return false // It has ended. A zombie with more threads has only lost its first one.
	}
	user, cgroups := valueOf(status, "Uid:"), sysfs.Text(proc, pid, "cgroup")
	manager := "/user@" + user + ".service/"
	switch uid, _ := strconv.Atoi(user); {
	case strings.Contains(cgroups, manager+"init.scope"), strings.Contains(cgroups, manager+"session.slice/"):
		return false // `systemd --user` and its bus outlast the user's last login.
	case uid > 0 && uid < firstUser:
		return strings.Contains(cgroups, ":/user.slice/") // Old directories have users with such ids, and they log in.
	case uid > 60000 && uid < 1<<16 && strings.Contains(cgroups, ":/system.slice/"):
		// These are the ids of nobody, of systemd's dynamic users and of some daemons of Debian, but a directory or a
		// scheduler may use them too. A daemon was started by init, or by another process of its user.
		parent := valueOf(status, "PPid:")
		return parent != "1" && valueOf(sysfs.Text(proc, parent, "status"), "Uid:") != user
	}
	return true
}

// firstUserID returns UID_MIN of login.defs(5), but at most its default: sites raise it to keep local accounts apart
// from those of their directory.
func firstUserID(root string) int {
	const usual = 1000
	first, err := strconv.Atoi(valueOf(sysfs.Text(root, "etc/login.defs"), "UID_MIN"))
	if err != nil {
		return usual
	}
	return min(first, usual)
}

// valueOf returns the second word of the first line that begins with the word key, or "".
func valueOf(text, key string) string {
	for line := range strings.Lines(text) {
		if !strings.Contains(line, key) {
			continue
		}
		if words := strings.Fields(line); len(words) > 1 && words[0] == key {
			return words[1]
		}
	}
	return ""
}
