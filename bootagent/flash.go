package bootagent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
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

// A flasher carries out orders to update firmware.
type flasher struct {
	log      *slog.Logger
	timeline *timeline
	dir      string
	health   *health
	reboots  *reboots
}

// stateFile has the last FlashReport, for an agent that is started again.
func (f *flasher) stateFile() string { return filepath.Join(f.dir, "firmware.json") }

// load takes over the report of an earlier agent. If that one never learned the outcome, the update stays Running.
func (f *flasher) load() {
	var r fleet.FlashReport
	if json.Unmarshal([]byte(sysfs.Text(f.stateFile())), &r) == nil {
		f.health.update(func(s *fleet.HealthReport) { s.Flash = r })
	}
}

// apply starts the command of an order, unless that has been done before or the node cannot run it now.
func (f *flasher) apply(ctx context.Context, r response) {
	if r.Flash == nil || r.Stale { // A controller that lags may not know that the rollout was aborted.
		return
	}
	order := *r.Flash
	f.reboots.beginning.Lock()
	defer f.reboots.beginning.Unlock()
	last := f.health.report().Flash
	if last.Running || last.ID == order.ID || !f.timeline.hasReached(fleet.PhaseBooted) || f.reboots.isGoingDown(ctx) {
		return
	}
	output := filepath.Join(f.dir, "firmware-"+url.PathEscape(order.ID)+".log")
	c, err := f.startCommand(order, output)
	switch {
	case errors.Is(err, fs.ErrExist): // an order before the last
	case err != nil:
		f.fail(order, fmt.Errorf("cannot start the command: %w", err))
	default:
		f.log.Info("updating firmware; do not reset this node", "output", output)
		f.health.update(func(s *fleet.HealthReport) { s.Flash = fleet.FlashReport{ID: order.ID, Running: true} })
		go f.finish(ctx, order, c, output) // the agent's end does not wait for it
	}
}

// startCommand starts a command if its output file is new, which makes that file the record that it has run.
func (f *flasher) startCommand(order fleet.FlashOrder, output string) (*exec.Cmd, error) {
	if err := os.MkdirAll(f.dir, 0o755); err != nil {
		return nil, err
	}
	out, err := os.OpenFile(output, os.O_WRONLY|os.O_APPEND|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() { _ = out.Close() }() // the command has its own copy
	if err := saveJSON(f.stateFile(), fleet.FlashReport{ID: order.ID, Running: true}); err != nil {
		return nil, err
	}
	c := host.SiteCommand(context.Background(), order.Command)
	c.Stdout, c.Stderr, c.SysProcAttr = out, out, &syscall.SysProcAttr{Setsid: true}
	host.AtNormalPriority(func() { err = c.Start() })
	return c, err
}

// finish waits for the command, and then has the node reboot or reports the failure. A command that ends during a
// shutdown has neither effect, unless the shutdown is canceled: it may have begun the shutdown itself.
func (f *flasher) finish(ctx context.Context, order fleet.FlashOrder, c *exec.Cmd, output string) {
	err := c.Wait()
	lines := lastLines(output)
	for _, line := range lines {
		f.log.Info("firmware update: " + line)
	}
	for f.reboots.isGoingDown(ctx) {
		if retry.Sleep(ctx, time.Minute) != nil {
			return
		}
	}
	if err == nil {
		f.log.Info("the firmware update has succeeded, rebooting by the firmware")
		f.reboots.requested.Store(true)
		f.timeline.Notify()
		return
	}
	if len(lines) > 0 {
		var end host.LastBytes
		_, _ = end.Write([]byte(strings.Join(lines, " ")))
		err = fmt.Errorf("%w: %s", err, end)
	}
	f.fail(order, err)
}

func (f *flasher) fail(order fleet.FlashOrder, err error) {
	f.log.Error("the firmware update has failed, so this node does not reboot", "err", err)
	r := fleet.FlashReport{ID: order.ID, Failure: clip(err.Error())}
	_ = saveJSON(f.stateFile(), r) // then another agent reports that the update may still run
	f.health.update(func(s *fleet.HealthReport) { s.Flash = r })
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
