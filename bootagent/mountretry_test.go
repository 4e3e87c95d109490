package bootagent

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// A mountingNode is a watchedNode that owns its machine. It records its attempts, and none of them succeeds by itself.
// test/suites/e2e has the real systemd and a real file server.
type mountingNode struct {
	*watchedNode

	mu       sync.Mutex
	attempts []string // units or commands
}

func newMountingNode(t *testing.T, files map[string]string) *mountingNode {
	n := &mountingNode{watchedNode: newWatchedNode(t)}
	for name, text := range files {
		n.write(name, text)
	}
	ask := n.machine.systemctl
	n.machine.owned = true
	n.machine.systemctl = func(ctx context.Context, args ...string) (string, error) {
		units := args[slices.Index(args, "--")+1:]
		switch args[0] {
		case "start":
			n.record(strings.Join(units, " "))
			n.write("failed", "") // as while systemd runs the job
		case "list-dependencies":
			return sysfs.Text(n.dir, "dependencies", args[len(args)-1]), nil
		case "show":
			shown := ""
			for _, unit := range units {
				shown += fmt.Sprintf("Id=%s\n%s\n\n", unit, sysfs.Text(n.dir, "properties", unit))
			}
			return shown, nil
		}
		return ask(ctx, args...)
	}
	n.machine.runCommand = func(ctx context.Context, command string, _ time.Duration) error {
		n.record(command)
		<-ctx.Done() // it hangs
		return ctx.Err()
	}
	return n
}

func (n *mountingNode) record(attempt string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.attempts = append(n.attempts, attempt)
}

// watch compares the machine for some time, and returns the attempts since its last call.
func (n *mountingNode) watch(d time.Duration) (attempts []string) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(faultInterval) {
		n.faults.compareMachine(n.ctx, confirmed)
	}
	synctest.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	attempts, n.attempts = n.attempts, nil
	return attempts
}

// mountinfo returns that file for mount points, each of which is followed by its type.
func mountinfo(mounts ...string) (text string) {
	for m := range slices.Chunk(mounts, 2) {
		text += fmt.Sprintf("1 2 0:3 / %s rw - %s source rw\n", m[0], m[1])
	}
	return text
}

func TestWhichMountsAreRetried(t *testing.T) {
	type files = map[string]string
	const (
		fstab, mounted = "etc/fstab", "proc/self/mountinfo"
		unit           = "etc/systemd/system/local-fs.target.wants/data.mount"
		automount      = "s:/home /home nfs noauto,x-systemd.automount"
		nested         = "s:/a /home/a nfs\ns:/home /home nfs"
		homeFailed     = "home.mount loaded failed failed x"
	)
	for name, c := range map[string]struct {
		before, then files
		want         string
	}{
		"NFS":                     {nil, nil, "home.mount"},
		"Lustre":                  {files{fstab: "s@o2ib:/fs /my-fs lustre"}, nil, `my\x2dfs.mount`},
		"a unit":                  {files{fstab: "", unit: "[Mount]\nWhere=/data\nType=nfs4"}, nil, "data.mount"},
		"a unit with _netdev":     {files{fstab: "", unit: "[Mount]\nWhere=/data\nOptions=_netdev"}, nil, "data.mount"},
		"a local disk":            {files{fstab: "/dev/sdb /data xfs"}, nil, ""},
		"noauto":                  {files{fstab: "s:/home /home nfs noauto"}, nil, ""},
		"an entry that is gone":   {nil, files{fstab: ""}, ""},
		"one that was unmounted":  {files{mounted: mountinfo("/home", "nfs")}, files{mounted: ""}, ""},
		"one that failed to stop": {files{mounted: mountinfo("/home", "nfs")}, files{mounted: "", "failed": homeFailed}, ""},
		"one below a missing one": {files{fstab: nested}, nil, "home.mount"},
		"one below a mounted one": {files{fstab: nested, mounted: mountinfo("/home", "nfs")}, nil, "home-a.mount"},
		"one above a mounted one": {files{mounted: mountinfo("/home/local", "xfs")}, nil, ""},
		"an idle automount":       {files{fstab: automount, mounted: mountinfo("/home", "autofs")}, nil, ""},
		"a stopped automount":     {files{fstab: automount, mounted: mountinfo("/home", "autofs")}, files{mounted: ""}, ""},
		"a shutdown":              {nil, files{"state": "stopping"}, ""},
		"an automount whose mount fails": {
			files{fstab: automount, mounted: mountinfo("/home", "autofs")}, files{"failed": homeFailed}, "home.mount",
		},
		"an automount that has given up": {
			files{fstab: automount, mounted: mountinfo("/home", "autofs")},
			files{mounted: "", "failed": "home.automount loaded failed failed x"}, "home.automount home.mount",
		},
		"one below one that was unmounted": {
			files{fstab: nested, mounted: mountinfo("/home", "nfs")}, files{mounted: ""}, "",
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newMountingNode(t, c.before)
			n.faults.compareMachine(n.ctx, confirmed)
			for file, text := range c.then {
				n.write(file, text)
			}
			if got := strings.Join(slices.Compact(n.watch(2*unitsInterval)), ", "); got != c.want {
				t.Errorf("%s: got attempts at %q, want %q", name, got, c.want)
			}
		})
	}
}

func TestMountIsRetriedWithBackoffAndAtARefresh(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMountingNode(t, nil)
		if got := n.watch(time.Minute); len(got) == 0 {
			t.Error("no attempt in the first minute")
		}
		n.watch(10 * time.Minute)
		if got := len(n.watch(time.Hour)); got < 17 || got > 41 {
			t.Errorf("got %d attempts in an hour, want one every 90 to 200 s", got)
		}
		n.mount()
		n.watch(time.Minute)
		n.unmount()
		n.watch(time.Hour)
		time.AfterFunc(refreshWait/2, n.mount)
		n.faults.retryMounts(n.ctx)
		if got, faults := n.watch(0), n.health.faultList(); len(got) != 1 || len(faults) > 0 {
			t.Errorf("after a refresh: got the attempts %q and the faults %v, want one and none", got, faults)
		}
	})
}

func TestMountThatHangsWithoutSystemdRunsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMountingNode(t, map[string]string{"etc/fstab": `s:/a /my\040data nfs`})
		noError(t, os.RemoveAll(filepath.Join(n.dir, "run/systemd")))
		if got, want := n.watch(time.Hour), []string{"mount '/my data'"}; !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestFaultOfAnAutomountLastsUntilItIsMounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newMountingNode(t, map[string]string{
			"etc/fstab": "s:/home /home nfs x-systemd.automount", "proc/self/mountinfo": mountinfo("/home", "autofs"),
		})
		n.fail("home.mount")
		n.watch(time.Hour)
		want := []fleet.Fault{{Kind: fleet.FaultMount, Name: "/home", Reason: "not mounted, home.mount failed"}}
		if got := n.health.faultList(); !slices.Equal(got, want) {
			t.Errorf("during an attempt: got %v, want %v", got, want)
		}
		n.mount()
		if n.watch(time.Minute); len(n.health.faultList()) > 0 {
			t.Errorf("with the mount: got %v", n.health.faultList())
		}
	})
}

func TestUnitsThatLackedAMountAreStarted(t *testing.T) {
	const neverRan = "ActiveState=inactive\nInactiveExitTimestampMonotonic=0"
	for fstab, want := range map[string]string{
		"s:/home /home nfs":                "failed.service remote-fs.target waiting.service",
		"s:/home /home nfs\ns:/b /b nfs\n": "failed.service waiting.service",
	} {
		synctest.Test(t, func(t *testing.T) {
			const both = "● failed.service\n waiting.service\n stopped.service\n running.service\n remote-fs.target\n"
			n := newMountingNode(t, map[string]string{
				"etc/fstab":                    fstab,
				"dependencies/home.mount":      both + " disabled.service",
				"dependencies/default.target":  both + " unrelated.service",
				"properties/failed.service":    "ActiveState=failed\nInactiveExitTimestampMonotonic=7",
				"properties/stopped.service":   "ActiveState=inactive\nInactiveExitTimestampMonotonic=7",
				"properties/running.service":   "ActiveState=active\nInactiveExitTimestampMonotonic=7",
				"properties/waiting.service":   neverRan,
				"properties/remote-fs.target":  neverRan,
				"properties/disabled.service":  neverRan,
				"properties/unrelated.service": neverRan,
			})
			n.watch(time.Minute)
			n.mount()
			got := slices.DeleteFunc(n.watch(time.Hour), func(units string) bool { return units == "b.mount" })
			if !slices.Equal(got, []string{want}) {
				t.Errorf("with %q: got %q, want %q", fstab, got, want)
			}
		})
	}
}
