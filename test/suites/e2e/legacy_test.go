//go:build system && long

package e2e

import (
	"context"
	_ "embed" // for the script
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/test/lab"
	"github.com/samara-hpc/samara/test/suites/settings"
)

//go:embed testdata/legacy-root.sh
var legacyRoot string

const (
	legacy     = "legacy"
	legacyArgs = "console=ttyS0 systemd.mask=systemd-binfmt.service " // the image lacks that module
)

// A legacyNode runs Debian 12, whose systemd is that of Enterprise Linux 9. Its image has the versions 1 and 2.
type legacyNode struct {
	*scene
	guest    guest
	vm       *lab.VM
	rollouts int
}

// newLegacyNode adds a node with these settings, and boots it by its firmware.
func newLegacyNode(t *testing.T, name string, drives []string, settings ...string) *legacyNode {
	t.Helper()
	s := newScene(t, name, 1)
	release := lab.Release{Name: legacy, Suite: "bookworm", Args: []string{
		"--include=selinux-policy-default,network-manager,mdadm,xfsprogs", "--customize-hook=" + legacyRoot,
	}}
	var err error
	if s.sources[legacy], err = release.Rootfs(t.Context(), lab.CacheDir(), t.Logf); err != nil {
		t.Fatal(err)
	}
	s.importImage(t, legacy)
	s.mustRun(t, "image", "exec", legacy, "--stage", "--", "install", "-D", "/bin/true", "/usr/sbin/chronyd")
	n := &legacyNode{scene: s, guest: newGuest("n2", 71, lab.BIOS, legacy)}
	n.guest.Drives = s.newDrives(t, 4096, drives...)
	s.mustRun(t, "profile", "add", "default")
	s.add(t, n.guest, append(settings, "--netdev", "eno1", "--system-overlays", "NetworkManager")...)
	n.boot(t)
	return n
}

// boot switches the machine off if it is on, and boots it.
func (n *legacyNode) boot(t *testing.T) {
	t.Helper()
	n.mustReboot(t, n.guest)
	n.vm = n.vms[n.guest.Name]
}

// startRollout starts a rollout to the version that the node does not run. It returns that version, and the bytes that
// the plan says the node will fetch.
func (n *legacyNode) startRollout(t *testing.T) (version int, planned int64) {
	t.Helper()
	b, _, err := n.controller.Boot(t.Context(), n.guest.Name)
	if err != nil {
		t.Fatal(err)
	}
	version = 3 - b.Image.Version
	n.rollouts++
	return version, n.startSoftRollout(t, n.guest, version, "--name", fmt.Sprint("r", n.rollouts))
}

// moves rolls the other version out, and waits until the node runs it.
func (n *legacyNode) moves(t *testing.T) {
	t.Helper()
	version, _ := n.startRollout(t)
	n.awaitVersion(t, n.guest, n.vm, version)
}

// movesSoftly rolls the other version out, and checks that the node has kept its kernel and nothing of the old root.
func (n *legacyNode) movesSoftly(t *testing.T) {
	t.Helper()
	const unchanged = `systemctl is-system-running --wait; cat /proc/sys/kernel/random/boot_id
		cat /proc/sys/kernel/core_pattern /proc/sys/kernel/printk
		systemctl show -p DefaultLimitNOFILE,DefaultLimitNOFILESoft,DefaultLimitMEMLOCK,DefaultLimitCORESoft
		ls /sys/block/loop*/loop/backing_file | wc -l
		findmnt -rno TARGET,FSTYPE | grep -Ev '^/run/(user|samara)' | sort # every soft reboot detaches the layers
		nmcli -g GENERAL.CONNECTION device show eno1`
	want := n.in(t, n.guest, unchanged)
	n.in(t, n.guest, `touch /old /run/old /dev/shm/old
		for dir in /sys/fs/cgroup /sys/fs/cgroup/memory; do if test -e $dir/cgroup.procs; then mkdir $dir/old; fi; done`)
	starts := firmwareStarts(t, n.vm)
	n.movesWithinThePlan(t, n.guest, func() (int, int64) { return n.startRollout(t) })
	if got := n.in(t, n.guest, unchanged); got != want || firmwareStarts(t, n.vm) != starts {
		t.Errorf("after a soft reboot the node has\n%s\nwant\n%s\n%s", got, want, n.vm.Console.Tail(40))
	}
	left := n.in(t, n.guest, `find / /run /dev /dev/shm /sys/fs/cgroup /sys/fs/cgroup/*/ -maxdepth 1 \
		-name old -o -name initramfs -o -name '.samara*'`)
	if left != "" {
		t.Errorf("the soft reboot has left %s", left)
	}
	eventually(t, "kernel.panic is 0 again", func(context.Context) (bool, string) {
		got := n.in(t, n.guest, "cat /proc/sys/kernel/panic")
		return got == "0", got
	})
}

// startWatchdog makes systemd arm a watchdog for its shutdown.
const startWatchdog = `mkdir -p /run/systemd/system.conf.d
	printf '[Manager]\nKExecWatchdogSec=10min\nRuntimeWatchdogSec=10min\n' >/run/systemd/system.conf.d/watchdog.conf
	systemctl daemon-reexec; grep -x active /sys/class/watchdog/watchdog0/state`

// TestLegacySoftReboot moves a node with systemd 252 twice without its firmware, while SELinux enforces.
func TestLegacySoftReboot(t *testing.T) {
	t.Parallel()
	n := newLegacyNode(t, "legacy", nil, "--kernelargs", legacyArgs+"security=selinux "+auditArgs)
	g := n.guest
	plan := n.mustRun(t, "rollout", "start", legacy+":2", g.Name, "--dry-run")
	if strings.Contains(plan, "soft-reboot") || !strings.Contains(plan, "legacy_soft_reboot is off") {
		t.Errorf("without the setting, want a plan that names it and has no soft reboot:\n%s", plan)
	}
	n.runPage(t, "how-to/rollouts.md#Soft reboots before systemd 254")
	n.in(t, g, "systemctl daemon-reload; modprobe softdog; "+startWatchdog)
	stock := n.denials(t, g)

	n.movesSoftly(t)
	n.wantOutput(t, g, `stat -c %C /usr/sbin/chronyd /run /proc/1 | cut -d: -f3
		cat /sys/class/watchdog/watchdog0/state`, "chronyd_exec_t var_run_t init_t inactive")
	n.movesSoftly(t)
	n.isEnforcing(t, g, stock)
	var node fleet.Node
	if err := n.controller.Ask(t.Context(), &node, "node", "show", g.Name); err != nil {
		t.Fatal(err)
	}
	settings.Observe(t, node, "legacy_soft_reboot", strconv.FormatBool(firmwareStarts(t, n.vm) == 1))
	n.powersOffWhileArmed(t)
}

// whileArmed returns a command that has the node run another one when its shutdown begins, if the pivot is armed.
func whileArmed(command string) string {
	return `systemd-run --remain-after-exit -p 'ExecStop=/bin/sh -c "test -x /run/initramfs/shutdown && ` + command +
		`"' /bin/true`
}

// powersOffWhileArmed has somebody type poweroff during the shutdown of a soft reboot.
func (n *legacyNode) powersOffWhileArmed(t *testing.T) {
	t.Helper()
	n.in(t, n.guest, whileArmed("systemctl --no-block poweroff"))
	starts, inits := firmwareStarts(t, n.vm), shown(t, n.vm, "Welcome to")
	n.startRollout(t)
	eventually(t, "the machine is off", func(context.Context) (bool, string) {
		return n.vm.Ended() != nil, n.vm.Console.Tail(30)
	})
	if shown(t, n.vm, "Power down") != 1 || firmwareStarts(t, n.vm) != starts || shown(t, n.vm, "Welcome to") != inits {
		t.Errorf("want a poweroff without another boot:\n%s", n.vm.Console.Tail(40))
	}
}

// likeEL8 are kernel arguments for the control groups of Enterprise Linux 8.
const likeEL8 = legacyArgs + "selinux=0 systemd.unified_cgroup_hierarchy=0 systemd.legacy_systemd_cgroup_controller"

// fewUnits are kernel arguments that leave out what takes an emulated machine longest to start.
const fewUnits = " quiet loglevel=6 systemd.mask=systemd-udev-trigger.service" +
	" systemd.mask=NetworkManager.service systemd.mask=systemd-logind.service systemd.getty_auto=0"

// TestLegacySoftRebootKeepsDisks moves a node with an array, swap, and its image on a disk, and one that unpacks it.
func TestLegacySoftRebootKeepsDisks(t *testing.T) {
	t.Parallel()
	n := newLegacyNode(t, "legacydisk", []string{"A", "B"}, "--kernelargs", likeEL8, "--legacy-soft-reboot",
		"--scratch", "nvme", "--swap", "64MiB", "--root", "disk")
	const state = `findmnt -no FSTYPE /scratch; swapon --noheadings --show=SIZE; cat /scratch/file
		systemctl is-active dev-md-scratch.device scratch.mount`
	n.in(t, n.guest, "echo data >/scratch/file")
	n.movesSoftly(t)
	n.wantOutput(t, n.guest, state, "xfs 62M data active active")
	if b, _, err := n.controller.Boot(t.Context(), n.guest.Name); err != nil || b.Disks.Root != fleet.RootDisk {
		t.Errorf("got %+v, %v; want the root mode disk", b.Disks, err)
	}

	n.mustRun(t, "node", "set", n.guest.Name, "--root", "tmpfs", "--scratch", "none", "--swap", "none",
		"--kernelargs", likeEL8+fewUnits)
	n.guest.Memory = 2048
	n.boot(t)
	n.moves(t)
	if n.wantOutput(t, n.guest, "findmnt -no FSTYPE /", "tmpfs"); firmwareStarts(t, n.vm) != 1 {
		t.Errorf("in the root mode tmpfs, the node has rebooted by its firmware:\n%s", n.vm.Console.Tail(40))
	}
}

// beforePivot returns a command that has systemd run a script last of all in its shutdown. In the script, $agent is
// the agent's process, and $next the next root.
func beforePivot(script string) string {
	return `mkdir -p /lib/systemd/system-shutdown; cd /lib/systemd/system-shutdown; cat >fault <<'END'
#!/bin/sh
agent=$(pgrep -f '^@samara-agent') next=/dev/.samara-nextroot
` + script + "\nEND\nchmod +x fault"
}

// nextInit returns a command that replaces the systemd of the next root by a script.
func nextInit(script string) string {
	return beforePivot(`printf '#!/bin/sh\n%s\n' '` + script + `' >$next/lib/systemd/systemd`)
}

// TestLegacySoftRebootFallsBack disturbs each step of a soft reboot. The node must reach the new version by a real one.
func TestLegacySoftRebootFallsBack(t *testing.T) {
	t.Parallel()
	n := newLegacyNode(t, "legacyfault", nil, "--kernelargs", likeEL8+fewUnits, "--legacy-soft-reboot")
	for name, c := range map[string]struct {
		command string
		want    []string // on the console
	}{
		"the shutdown cannot be ordered": {
			"systemctl mask kexec.target; " + whileArmed("echo STILL ARMED >/dev/console"),
			[]string{"soft reboot failed at: restart user space"},
		},
		"somebody types reboot": {
			whileArmed("systemctl --no-block reboot && echo typed >/dev/console"), []string{"typed"},
		},
		"the agent is killed": {
			whileArmed("pgrep -f ^@samara-agent | xargs kill -KILL"), []string{"the agent has ended or given up"},
		},
		"the agent hangs": {beforePivot("kill -STOP $agent"), []string{"the agent has not answered"}},
		"a process and a mount survive": {
			// The script waits for the process to start, since the pivot would take its libraries away.
			beforePivot("mount -t tmpfs tmpfs /mnt; sleep 1d & until grep -q '(sleep) S' /proc/$!/stat; do :; done"),
			[]string{"(sleep) still runs", "/mnt is still mounted"},
		},
		"the old image stays in use": {
			beforePivot("losetup --find --read-only /bin/bash"), []string{"the kernel still uses the old image"},
		},
		"the watchdog cannot be stopped": {
			"modprobe softdog nowayout=1; " + startWatchdog, []string{"stop the watchdog /dev/watchdog0"},
		},
		"the next init exits": {nextInit("exit 1"), []string{"Attempted to kill init"}},
		"the next init hangs": {
			// Its lines on the console keep the test waiting.
			nextInit("while sleep 30; do line=x$line; echo $line; done & exec sleep 1d"),
			[]string{"the init has not run"},
		},
	} {
		if !t.Run(name, func(t *testing.T) { n.fallsBack(t, c.command, c.want) }) {
			return // the node is in no state for another case
		}
	}
}

// fallsBack runs a command on the node, and starts a rollout that must take it through its firmware, once.
func (n *legacyNode) fallsBack(t *testing.T, command string, want []string) {
	t.Helper()
	n.in(t, n.guest, command)
	before := map[string]int{}
	for _, text := range want {
		before[text] = shown(t, n.vm, text)
	}
	starts := firmwareStarts(t, n.vm)
	n.moves(t)
	for text, count := range before {
		if shown(t, n.vm, text) == count {
			t.Errorf("the console does not show %q", text)
		}
	}
	if got := firmwareStarts(t, n.vm) - starts; got != 1 {
		t.Errorf("the firmware has started %d times, want once", got)
	}
	if shown(t, n.vm, "STILL ARMED") > 0 {
		t.Error("the pivot was armed after the soft reboot had failed")
	}
}
