package bootagent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
)

// This file runs the site's command that updates firmware. An interruption can destroy the machine, so the command
// depends on nothing of the agent: it has no timeout and no context, its own session, and a file for its output.

// Limits on the end of the command's output that goes to the kernel log.
const (
	flashTailBytes = 4 << 10
	flashTailLines = 20
)

// flashStateFile has the last FlashReport, for an agent that is started again.
func (a *agent) flashStateFile() string { return filepath.Join(a.dir, "firmware.json") }

// isFlashing reports whether an update of firmware runs, may still run, or waits for its reboot.
func (a *agent) isFlashing() bool { return a.health.report().Flash.Running }

// loadFlash takes over the report of an earlier agent. If that one never learned the outcome, the update stays Running.
func (a *agent) loadFlash() {
	var r fleet.FlashReport
	if json.Unmarshal([]byte(sysfs.Text(a.flashStateFile())), &r) == nil {
		a.updateHealth(func(s *fleet.HealthReport) { s.Flash = r })
	}
}

// saveFlash writes the state file.
func (a *agent) saveFlash(r fleet.FlashReport) error {
	text, _ := json.Marshal(r) // it has only texts and a flag
	if err := os.WriteFile(a.flashStateFile()+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(a.flashStateFile()+".new", a.flashStateFile())
}

// startFlash starts the command of an order, unless that has been done before or the node cannot run it now.
func (a *agent) startFlash(ctx context.Context, order fleet.FlashOrder) {
	a.rebootLock.Lock()
	defer a.rebootLock.Unlock()
	last := a.health.report().Flash
	if last.Running || last.ID == order.ID || !a.ownsMachine || !a.timeline.hasReached(fleet.PhaseBooted) ||
		a.isGoingDown(ctx) {
		return
	}
	output := filepath.Join(a.dir, "firmware-"+url.PathEscape(order.ID)+".log")
	c, err := a.startFlashCommand(order, output)
	switch {
	case errors.Is(err, fs.ErrExist): // an order before the last
	case err != nil:
		a.failFlash(order, fmt.Errorf("cannot start the command: %w", err))
	default:
		a.log.Info("updating firmware; do not reset this node", "command", order.Command, "output", output)
		a.updateHealth(func(s *fleet.HealthReport) { s.Flash = fleet.FlashReport{ID: order.ID, Running: true} })
		go a.finishFlash(ctx, order, c, output) // the agent's end does not wait for it
	}
}

// startFlashCommand starts a command if its output file is new, which makes that file the record that it has run.
func (a *agent) startFlashCommand(order fleet.FlashOrder, output string) (*exec.Cmd, error) {
	if err := os.MkdirAll(a.dir, 0o755); err != nil {
		return nil, err
	}
	out, err := os.OpenFile(output, os.O_WRONLY|os.O_APPEND|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = out.Close() }() // the command has its own copy
	if err := a.saveFlash(fleet.FlashReport{ID: order.ID, Running: true}); err != nil {
		return nil, err
	}
	c := host.SiteCommand(context.Background(), order.Command)
	c.Stdout, c.Stderr, c.SysProcAttr = out, out, &syscall.SysProcAttr{Setsid: true}
	host.AtNormalPriority(func() { err = c.Start() })
	return c, err
}

// finishFlash waits for the command, and then has the node reboot or reports the failure. A command that ends during a
// shutdown has neither effect, unless the shutdown is canceled: it may have begun the shutdown itself.
func (a *agent) finishFlash(ctx context.Context, order fleet.FlashOrder, c *exec.Cmd, output string) {
	err := c.Wait()
	lines := lastLines(output)
	for _, line := range lines {
		a.log.Info("firmware update: " + line)
	}
	for a.isGoingDown(ctx) {
		if retry.Sleep(ctx, time.Minute) != nil {
			return
		}
	}
	if err == nil {
		a.log.Info("the firmware update has succeeded, rebooting by the firmware")
		a.rebooting.Store(true)
		a.timeline.notify()
		return
	}
	if len(lines) > 0 {
		var end host.LastBytes
		_, _ = end.Write([]byte(strings.Join(lines, " ")))
		err = fmt.Errorf("%w: %s", err, end)
	}
	a.failFlash(order, err)
}

// isGoingDown is like isStopping, but stays true late in a reboot, when systemd no longer answers.
func (a *agent) isGoingDown(ctx context.Context) bool {
	return a.rebootsItself.Load() || a.isStopping(ctx)
}

func (a *agent) failFlash(order fleet.FlashOrder, err error) {
	a.log.Error("the firmware update has failed, so this node does not reboot", "err", err)
	r := fleet.FlashReport{ID: order.ID, Failure: clip(err.Error())}
	_ = a.saveFlash(r) // then another agent reports that the update may still run
	a.updateHealth(func(s *fleet.HealthReport) { s.Flash = r })
}

// lastLines returns the last lines of a file. A progress bar ends each of its lines with a carriage return.
func lastLines(file string) []string {
	f, err := os.Open(file)
	if err != nil {
		return nil
	}
	defer func() { _ = f.Close() }() // it was only read
	info, err := f.Stat()
	if err != nil {
		return nil
	}
	tail := make([]byte, flashTailBytes)
	n, _ := f.ReadAt(tail, max(0, info.Size()-flashTailBytes)) // the file may be shorter
	lines := strings.FieldsFunc(string(tail[:n]), func(r rune) bool { return r == '\n' || r == '\r' })
	return lines[max(0, len(lines)-flashTailLines):]
}
