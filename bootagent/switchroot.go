package bootagent

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/bootagent/stage1"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/rootpath"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
	"github.com/samara-hpc/samara/internal/node/faults"
)

// switchStep returns the step that starts the image's init. A file of an overlay may be why that fails, so a retry
// begins with the newest ones.
func (a *agent) switchStep() step.Step {
	retried := false
	do := func(ctx context.Context) (string, error) {
		if retried {
			if _, err := a.writeNodeFiles(ctx); err != nil {
				a.log.Warn("cannot write the node's files again, keeping those that it has", "err", err)
			}
		}
		retried = true
		return a.switchRoot(ctx)
	}
	return step.Step{Name: "switch root", Phase: fleet.PhaseSwitched, Timeout: nodeFilesTimeout, Do: do}
}

// switchRoot has PID 1 execute the image's init, and moves this process into the new root.
func (a *agent) switchRoot(ctx context.Context) (string, error) {
	root, err := os.Open(stage1.NewRoot)
	if err != nil {
		return "", err
	}
	defer root.Close()
	init, err := chooseInit(stage1.NewRoot, a.cmdline.Init, a.manifest)
	if err != nil {
		return "", err
	}
	if a.policy != (policy{}) {
		// Else restorecon -R / would give the files of the upper layer the labels for their names below /run.
		if err := a.detachDir(); err != nil {
			return "", err
		}
		_ = os.Remove(a.dir) // it is made again when /run has its label, and inherits that
	}
	if err := a.supervisor.SwitchRoot(ctx, init); err != nil {
		return "", err
	}
	if err := stage1.FollowRoot(root); err != nil {
		return "", err
	}
	if err := os.Remove(a.enrollmentFile()); err != nil && !errors.Is(err, os.ErrNotExist) {
		a.log.Warn("cannot remove the node's key from the disk in RAM", "err", err)
	}
	return init, nil
}

// defaultInits are tried in this order when no init is configured, as Linux does.
var defaultInits = [...]string{"/sbin/init", "/etc/init", "/bin/init", "/bin/sh"}

// chooseInit returns the program that root runs first: init= of the kernel command line, else the node's init, else the
// first of defaultInits that exists. A configured init that does not exist is a permanent error and has no fallback: a
// machine that runs something else than configured is harder to find than one that says why it does not boot.
func chooseInit(root, line string, m fleet.Manifest) (string, error) {
	inits, fix := defaultInits[:], "boot a version of the image that has one"
	switch {
	case line != "":
		inits, fix = []string{line}, "correct init= in the node's kernel arguments"
	case m.Init != "":
		inits, fix = []string{m.Init}, fmt.Sprintf("to run its /sbin/init: samara node unset %s --init", m.Node)
	}
	init, err := findInit(root, inits)
	if errors.Is(err, errNoInit) {
		return "", step.PermanentError{Err: fmt.Errorf("%w; it is version %d of %s: %s", err, m.Version, m.Image, fix)}
	}
	return init, err
}

var errNoInit = errors.New("no init")

// findInit returns the first of inits that is an executable file in root, or errNoInit.
func findInit(root string, inits []string) (string, error) {
	if _, err := os.Stat(root); err != nil {
		return "", fmt.Errorf("new root: %w", err)
	}
	for _, init := range inits {
		inside, err := rootpath.Resolve(root, init)
		if err != nil {
			continue
		}
		if i, err := os.Lstat(path.Join(root, inside)); err == nil && i.Mode().IsRegular() && i.Mode()&0o111 != 0 {
			return path.Clean("/" + init), nil
		}
	}
	return "", fmt.Errorf("image: %w: none of %s is a program", errNoInit, strings.Join(inits, ", "))
}

const (
	systemctlTimeout = 15 * time.Second
	systemdSocketDir = "/run/systemd/system" // exists while systemd runs (sd_booted(3))
	noSystemdAfter   = 2 * time.Minute       // an image with systemctl whose init is not systemd counts as up then
	slowBootAfter    = 2 * time.Minute       // the log then names the units that systemd waits for
	maxNamedUnits    = 8                     // in a report or a line of the log
)

// systemctlBackoff is the delay between questions to systemd.
var systemctlBackoff = retry.Backoff{Base: time.Second, Max: 10 * time.Second}

// waitBooted waits until systemd reports that the system is up, also if units failed, and returns its state. An image with
// another init counts as up once that has started.
func (a *agent) waitBooted(ctx context.Context) (string, error) {
	if _, err := os.Stat(host.SystemctlProgram()); err != nil {
		return "no systemd in the image", waitUntilAsleep(ctx, 1)
	}
	began, warned, named := time.Now(), false, ""
	for n := 0; ; n++ {
		state, failure := systemctl(ctx, "is-system-running") // fails until systemd listens, and unless it is "running"
		switch state {
		case "running", "maintenance":
			return state, nil
		case "degraded":
			return state + failedUnits(ctx), nil
		}
		// A pivot starts no other init, so a systemd that is stuck must not pass for one.
		if _, err := os.Stat(systemdSocketDir); err != nil && time.Since(began) > noSystemdAfter && a.pivot == nil {
			return "the image's init is not systemd", nil
		}
		if state == "" && !warned && time.Since(began) > noSystemdAfter {
			a.log.Warn("systemctl is-system-running does not answer, so the node cannot become ready", "err", failure)
			warned = true
		}
		if state != "" && time.Since(began) > slowBootAfter {
			jobs, _ := systemctl(ctx, listJobs()...) // no answer names no unit
			if units := nameUnits(parseRunningJobs(jobs)); units != "" && units != named {
				a.log.Warn("the system is not up yet, since systemd still waits for " + units)
				named = units
			}
		}
		if err := systemctlBackoff.Sleep(ctx, n); err != nil {
			return "", err
		}
	}
}

// waitUntilAsleep returns when a process waits for something other than a disk, or after noSystemdAfter. An init that
// exits at its start never does, so its node does not get ready just before the kernel panics.
func waitUntilAsleep(ctx context.Context, pid int) error {
	for began := time.Now(); time.Since(began) < noSystemdAfter; {
		status := sysfs.Text(fmt.Sprintf("/proc/%d/status", pid))
		if !strings.Contains(status, "\nState:\tR") && !strings.Contains(status, "\nState:\tD") {
			break
		}
		if err := retry.Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

// failedUnits returns ": " and the names of the units that failed, "" if there are none.
func failedUnits(ctx context.Context) string {
	list, _ := systemctl(ctx, listFailed()...)
	if units := faults.ParseFailedUnits(list); len(units) > 0 {
		return ": " + nameUnits(units)
	}
	return ""
}

// nameUnits returns the names of the first maxNamedUnits units as one text.
func nameUnits(units []string) string {
	if len(units) > maxNamedUnits {
		return strings.Join(units[:maxNamedUnits], " ") + " and more"
	}
	return strings.Join(units, " ")
}

// listJobs returns the arguments of systemctl that list each job with its number, unit, type and state.
func listJobs() []string { return []string{"list-jobs", "--full", "--no-legend", "--no-pager"} }

// parseRunningJobs returns the units of the jobs that run, sorted. All other jobs only wait for these.
func parseRunningJobs(list string) (units []string) {
	for line := range strings.Lines(list) {
		if f := strings.Fields(line); len(f) == 4 && f[3] == "running" {
			units = append(units, f[1])
		}
	}
	slices.Sort(units)
	return units
}

// listFailed returns the arguments of systemctl for faults.ParseFailedUnits.
func listFailed() []string {
	return []string{"list-units", "--failed", "--plain", "--full", "--no-legend", "--no-pager"}
}

// systemctl runs the image's systemctl and returns what it prints, also if it fails.
func systemctl(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, systemctlTimeout)
	defer cancel()
	c := host.ImageCommand(ctx, host.SystemctlProgram(), args...)
	c.Env = []string{"LC_ALL=C", "SYSTEMD_COLORS=0"}
	c.WaitDelay = time.Second
	out, err := c.Output()
	return strings.TrimSpace(string(out)), err
}
