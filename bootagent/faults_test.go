package bootagent

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
	"github.com/samara-hpc/samara/internal/node/faults"
	"github.com/samara-hpc/samara/internal/node/reportloop"
	"github.com/samara-hpc/samara/test/suites/settings"
)

// A watchedNode is an agent whose machine is a directory, with /home in its fstab and with systemd.
type watchedNode struct {
	*agent
	t     *testing.T
	ctx   context.Context
	dir   string
	forks atomic.Int32 // of systemctl
}

func newWatchedNode(t *testing.T) *watchedNode {
	n := &watchedNode{agent: testAgent(quietLog(), t.TempDir()), t: t, dir: writeTree(t, map[string]string{
		"etc/fstab": "nfs1:/home /home nfs nofail", "proc/self/mountinfo": "", "state": "running",
		"run/systemd/system/x": "", "run/systemd/units/x": "", "sys/kernel/uevent_seqnum": "1",
	})}
	n.manifest.Node, n.checker.healthyFile = "n1", filepath.Join(n.dir, "healthy")
	n.machine = machine{root: n.dir, systemctl: func(_ context.Context, args ...string) (string, error) {
		n.forks.Add(1)
		return sysfs.Text(n.dir, map[string]string{"list-units": "failed", "is-system-running": "state"}[args[0]]), nil
	}}
	n.ctx, n.stop = context.WithCancel(t.Context())
	t.Cleanup(n.close)
	return n
}

func (n *watchedNode) write(name, text string) {
	n.t.Helper()
	file := filepath.Join(n.dir, name)
	noError(n.t, os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(text), 0o644))
}

func (n *watchedNode) mount() {
	n.write("proc/self/mountinfo", "1 2 0:3 / /home rw - nfs4 nfs1:/home rw\n")
}
func (n *watchedNode) unmount() { n.write("proc/self/mountinfo", "") }

// fail lets a unit fail, which changes the directory of units.
func (n *watchedNode) fail(unit string) {
	n.write("failed", unit+" loaded failed failed x")
	noError(n.t, os.Chtimes(filepath.Join(n.dir, unitsDir), time.Now(), time.Now()))
}

// configure sends the node the policy of these settings, as a controller does.
func (n *watchedNode) configure(s fleet.Settings) fleet.Node {
	node := fleet.Node{Name: "n1", Settings: s}
	n.applyResponse(n.ctx, fleet.ReportResponse{Health: fleet.State{}.HealthPolicyOf(node)})
	return node
}

// boot starts the node's health checks, and afterwards what a running agent does for its health.
func (n *watchedNode) boot() {
	n.goroutines.Go(func() {
		n.timeline.reach(fleet.PhaseBooted, "")
		if n.runner.Run(n.ctx, n.readySteps()[1:]...) == nil {
			n.startFeatures(n.ctx, afterReady)
		}
	})
	synctest.Wait()
}

// pass lets the time between two reports pass, and then does what keepFiles does.
func (n *watchedNode) pass() {
	time.Sleep(reportloop.MaxInterval)
	n.faults.watchMachine(n.ctx)
	synctest.Wait()
}

// want compares the node with some of the words ready, healthy, quarantined and rebooting, then its faults, and then
// the commands that have run.
func (n *watchedNode) want(when, want string) {
	n.t.Helper()
	synctest.Wait()
	r := n.report()
	_, err := os.Stat(n.checker.healthyFile)
	var got []string
	for word, is := range map[string]bool{
		"ready": n.timeline.hasReached(fleet.PhaseReady) && r.Health.Compared, "healthy": err == nil,
		"quarantined": r.Health.Failure != "", "rebooting": r.Rebooting || r.Draining,
	} {
		if is {
			got = append(got, word)
		}
	}
	slices.Sort(got)
	for _, f := range r.Faults {
		got = append(got, f.Name)
	}
	if text := strings.Join(append(got, strings.Fields(sysfs.Text(n.dir, "ran"))...), " "); text != want {
		n.t.Errorf("%s: got %q, want %q; the node reports %+v", when, text, want, r.Health)
	}
}

// logs returns a command that adds a word to those that have run.
func (n *watchedNode) logs(word string) string { return fmt.Sprintf("echo %s >>%s/ran", word, n.dir) }

func TestFaultsComeAndGoWhileTheNodeStaysHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		n.boot()
		n.want("while the mount may still come", "healthy")
		time.Sleep(2 * mountTimeout)
		n.want("without the mount", "healthy ready /home")
		n.mount()
		n.pass()
		n.want("with the mount", "healthy ready")
		forks := n.forks.Load()
		for range 10 {
			n.pass()
		}
		if got := n.forks.Load() - forks; got > 0 {
			t.Errorf("an idle agent ran systemctl %d times", got)
		}
		n.fail("munge.service")
		n.pass()
		n.want("after a unit failed", "healthy ready munge.service")
		n.write("failed", "")
		n.faults.compareAgain(n.ctx, confirmed)
		n.want("after systemctl reset-failed and a refresh", "healthy ready")
		n.write("state", "stopping")
		n.unmount()
		n.pass()
		n.want("during the shutdown", "healthy ready")
	})
}

func TestAHeldNodeTakesNoJobsWithoutItsMounts(t *testing.T) {
	hold := fleet.ReportResponse{Faults: fleet.FaultOrder{Hold: true}}
	for name, c := range map[string]struct {
		do   func(*watchedNode)
		want string
	}{
		"the mount stays away": {func(*watchedNode) {}, "/home"},
		"the mount comes":      {(*watchedNode).mount, "healthy ready"},
		"only a unit fails":    {func(n *watchedNode) { n.mount(); n.fail("a.service") }, "healthy ready a.service"},
		"controllers spare it": {func(n *watchedNode) { n.configure(fleet.Settings{}) }, "healthy ready /home"},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := newWatchedNode(t)
			n.applyResponse(n.ctx, hold)
			n.boot()
			n.want(name+": while the mount may still come", "")
			time.Sleep(2 * mountTimeout)
			c.do(n)
			n.pass()
			n.want(name, c.want)
		})
	}
}

func TestSwitchingEncryptionIsNoFaultBeforeTheNextBoot(t *testing.T) {
	const plain, encrypted = "/dev/disk/by-partlabel/samara-swap", "/dev/mapper/samara-swap"
	for encrypts, own := range map[bool]string{false: plain, true: encrypted} {
		synctest.Test(t, func(t *testing.T) {
			n := newWatchedNode(t)
			n.manifest.Disks.Encrypt = encrypts
			n.write("etc/fstab", plain+" none swap nofail\n"+encrypted+" none swap nofail")
			n.boot()
			time.Sleep(2 * mountTimeout)
			n.want("without any swap", "healthy ready "+own)
		})
	}
}

func TestOnlyWhatMayStillComeDelaysReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sound, failed, slow := newWatchedNode(t), newWatchedNode(t), newWatchedNode(t)
		sound.mount()
		sound.boot()
		sound.want("a sound node", "healthy ready")
		failed.fail("home.mount")
		failed.boot()
		failed.want("a mount that has failed", "healthy ready /home")
		slow.boot()
		time.Sleep(mountTimeout / 2)
		slow.mount()
		time.Sleep(2 * settleRetry)
		slow.want("a slow mount", "healthy ready")
	})
}

func TestFaultsQuarantineBySetting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		s := fleet.Settings{OnFault: fleet.FaultsQuarantine, Drain: n.logs("drain"), Undrain: n.logs("undrain")}
		node := n.configure(s)
		n.boot()
		n.want("while the mount may still come", "")
		time.Sleep(2 * mountTimeout)
		n.want("at boot", "quarantined /home")
		if strings.HasSuffix(n.report().Health.Failure, "samara node set n1 --on-fault report") {
			settings.Observe(t, node, "on_fault", "quarantine")
		} else {
			t.Errorf("the reason is %q", n.report().Health.Failure)
		}
		n.mount()
		n.pass()
		n.want("after the repair", "healthy ready")
		n.unmount()
		n.pass()
		n.want("after a fault of the running node", "quarantined ready /home drain")

		n.drain.drainNode(n.ctx, "false")
		synctest.Wait()
		n.drain.drainNode(n.ctx, "")
		n.want("after a rollout was paused", "quarantined ready /home drain")

		s.OnFault = fleet.FaultsReport
		n.configure(s)
		n.want("without the setting", "healthy ready /home drain undrain")
	})
}

func TestChecksAreRepeatedBySetting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		n.mount()
		n.write("gpu", "ok")
		s := fleet.Settings{Drain: n.logs("drain"), Undrain: n.logs("undrain")}
		s.Checks = map[string]string{"gpu": "test -s " + n.dir + "/gpu"}
		n.manifest.Checks = s.HealthChecks()
		n.boot()
		n.write("gpu", "")
		time.Sleep(time.Hour)
		n.want("without the setting", "healthy ready")

		s.CheckInterval = "10m0s"
		node := n.configure(s)
		n.want("with the setting", "quarantined ready drain")
		n.write("gpu", "ok")
		began := time.Now()
		for ; n.report().Health.Failure != "" && time.Since(began) < time.Hour; synctest.Wait() {
			time.Sleep(time.Minute)
		}
		settings.Observe(t, node, "check_interval", time.Since(began).String())
		n.want("after the repair", "healthy ready drain undrain")

		// A rollout that waits for jobs keeps the node drained.
		n.drain.drainNode(n.ctx, "false")
		n.write("gpu", "")
		time.Sleep(11 * time.Minute)
		n.write("gpu", "ok")
		time.Sleep(11 * time.Minute)
		n.want("during a rollout", "healthy ready rebooting drain undrain drain")
	})
}

func TestDisksThatAppearAfterTheBootAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		n.mount()
		// With native multipath a namespace belongs to the subsystem, and its path through a controller is hidden.
		appear := func(number string) {
			for disk, hidden := range map[string]string{"n1": "0", "c0n1": "1"} {
				for file, text := range map[string]string{"size": "2048", "hidden": hidden, "device/model": "x"} {
					n.write("sys/block/nvme"+number+disk+"/"+file, text)
				}
			}
			n.write("sys/class/nvme/nvme"+number+"/state", "live")
			n.write("sys/kernel/uevent_seqnum", "10"+number)
		}
		n.write("sys/class/nvme/nvme0/state", "connecting")
		n.boot()
		n.want("while the controller starts", "healthy")
		appear("0")
		time.Sleep(3 * settleRetry)
		n.want("after it has started", "healthy ready")
		atReady := n.report().Health.Hardware.Disks
		n.pass()
		appear("1")
		n.pass()
		if later := n.report().Health.Hardware.Disks; atReady != 1 || later != 2 {
			t.Errorf("got %d disks when the node was ready and %d later, want 1 and 2", atReady, later)
		}
	})
}

func TestInterfacesAreReadFromTheKernel(t *testing.T) {
	devices, err := readDevices()
	isLoopback := func(d faults.Device) bool { return slices.Contains(d.Names, "lo") && d.Up && len(d.Addresses) > 0 }
	if err != nil || !slices.ContainsFunc(devices, isLoopback) {
		t.Errorf("got %+v, %v; want lo with its address", devices, err)
	}
}

func TestAnInterfaceThatTheSettingsDropIsNoFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		n.mount()
		n.faults.interfaces = []fleet.DeclaredInterface{{Name: "samara-absent"}}
		n.boot()
		time.Sleep(2 * linkTimeout)
		n.want("with the interface", "healthy ready samara-absent")
		n.faults.forgetInterfaces(n.ctx, []string{"samara-absent"})
		n.want("without it", "healthy ready")
	})
}

func TestLinksAreNotFollowedIntoAFileServer(t *testing.T) {
	root := writeTree(t, map[string]string{"var/home/x": ""})
	noError(t, os.Symlink("var/home", root+"/home"), os.Symlink("/elsewhere", root+"/var/home/link"))
	for kind, want := range map[string]string{"": "/elsewhere/a", "nfs4": "/var/home/link/a"} {
		mounted := map[string]string{"/": "overlay", "/var/home": kind}
		if got := resolveUnmounted(root, "/home/link/a", mounted); got != want {
			t.Errorf("with the type %q: got %s, want %s", kind, got, want)
		}
	}
}

func TestAPartThatCannotBeReadIsAFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		n.boot()
		time.Sleep(2 * mountTimeout)
		noError(t, os.Remove(filepath.Join(n.dir, "proc/self/mountinfo")))
		n.fail("munge.service")
		n.pass()
		n.want("without the list of mounts", "healthy ready mounts munge.service /home")
		n.mount()
		n.pass()
		n.want("with it", "healthy ready munge.service")

		for _, c := range []struct {
			systemd bool
			err     error
			want    string
		}{
			{true, context.DeadlineExceeded, "healthy ready units"},
			{true, os.ErrNotExist, "healthy ready"},
			{false, context.DeadlineExceeded, "healthy ready"},
		} {
			n := newWatchedNode(t)
			n.machine.systemctl = func(context.Context, ...string) (string, error) { return "", c.err }
			if n.mount(); !c.systemd {
				noError(t, os.RemoveAll(filepath.Join(n.dir, "run/systemd")))
			}
			n.boot()
			time.Sleep(2 * mountTimeout)
			n.want(fmt.Sprintf("%+v", c), c.want)
		}
	})
}

func TestChecksRunOnceMoreWhenTheirIntervalIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newWatchedNode(t)
		n.mount()
		s := fleet.Settings{CheckInterval: "10m0s"}
		s.Checks = map[string]string{"gpu": n.logs("check") + "; test -s " + n.dir + "/gpu"}
		n.manifest.Checks = s.HealthChecks()
		n.configure(s)
		n.boot()
		n.configure(fleet.Settings{})
		time.Sleep(time.Hour)
		n.want("without a repair", "quarantined check check")
		n.configure(s)
		n.want("with the interval again", "quarantined check check check")
		n.write("gpu", "ok")
		n.configure(fleet.Settings{})
		n.want("after a repair", "healthy ready check check check check")
	})
}
