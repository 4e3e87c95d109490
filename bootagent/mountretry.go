package bootagent

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
	"github.com/samara-hpc/samara/internal/lib/phrase"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/faults"
)

// mountBackoff is the delay between attempts at a network mount. After a long outage, 10,000 nodes ask their file
// server about 70 times a second.
var mountBackoff = retry.Backoff{Base: faultInterval, Max: 3 * time.Minute}

// mountCommandTimeout bounds mount(8) in an image without systemd. It is systemd's default.
const mountCommandTimeout = 90 * time.Second

// mountRetries tries missing network mounts again. It never waits for a mount, and learns of its result from a later
// comparison of the machine. faultWatch.mu guards it.
type mountRetries struct {
	log        *slog.Logger
	machine    *machine
	goroutines *sync.WaitGroup
	isStopping func(context.Context) bool

	mounts map[string]*mountRetry // the declared network mounts, by mount point
}

// A mountRetry is the state of one network mount.
type mountRetry struct {
	wasMounted bool        // so if it is missing, somebody has unmounted it
	wasMissing bool        // since it was last mounted
	attempts   int         // since it was last mounted
	due        time.Time   // when to try next; zero if none is planned
	failed     []string    // its units that have failed since it was last mounted
	running    atomic.Bool // mount(8) has not ended
}

// failedUnits returns the failed units of those mounts that are being retried. systemd does not list a unit as failed
// during an attempt, which must not end a fault.
func (r *mountRetries) failedUnits(declared []mounttable.Mount) (units []string) {
	for _, m := range declared {
		if state := r.mounts[m.Path]; state != nil {
			units = append(units, state.failed...)
		}
	}
	return units
}

// reset makes an attempt due for each mount that is missing, also if somebody has unmounted it.
func (r *mountRetries) reset() {
	for _, state := range r.mounts {
		state.wasMounted, state.due = false, time.Now()
	}
}

// isRetrying reports whether a mount that was tried again is still missing.
func (r *mountRetries) isRetrying() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(r.mounts)), func(m *mountRetry) bool { return m.attempts > 0 })
}

// update takes the result of a comparison, and starts the attempts that are due. A mount below a missing one is no
// finding, and so waits for that.
func (r *mountRetries) update(
	ctx context.Context, declared []mounttable.Mount, has faults.Machine, found []faults.Finding,
) {
	before := r.mounts
	r.mounts = map[string]*mountRetry{}
	var recovered []string // units
	complete := true
	for _, m := range declared {
		if !m.Network {
			continue
		}
		state, point := cmp.Or(before[m.Path], &mountRetry{}), has.Resolve(m.Path)
		r.mounts[m.Path] = state
		kind := has.Mounted[point]
		if kind != "" && kind != "autofs" {
			if state.wasMissing {
				r.log.Info("mounted " + m.Path)
				recovered = append(recovered, mountUnit(point))
			}
			r.mounts[m.Path] = &mountRetry{wasMounted: true}
			continue
		}
		isFault := func(f faults.Finding) bool { return f.Kind == fleet.FaultMount && f.Name == m.Path }
		if !slices.ContainsFunc(found, isFault) {
			state.wasMounted = state.wasMounted || kind == "autofs"
			continue
		}
		state.wasMissing, complete = true, false
		state.failed = slices.DeleteFunc(m.Units(point), func(unit string) bool {
			return !slices.Contains(has.FailedUnits, unit)
		})
		isAutomount := kind == "autofs" || slices.Contains(state.failed, mounttable.EscapePath(point)+".automount")
		switch {
		case state.wasMounted && !isAutomount, hasMountBelow(point, has.Mounted):
		case state.due.IsZero():
			state.due = time.Now().Add(mountBackoff.Delay(0))
		case !time.Now().Before(state.due) && !state.running.Load() && !r.isStopping(ctx):
			r.attempt(ctx, point, state)
		}
	}
	if len(recovered) > 0 && r.machine.hasSystemd() {
		r.startDependents(ctx, recovered, complete)
	}
}

func mountUnit(point string) string { return mounttable.EscapePath(point) + ".mount" }

// hasMountBelow reports whether a mount at a point would hide another one, which jobs may be using.
func hasMountBelow(point string, mounted map[string]string) bool {
	isBelow := func(other string) bool { return strings.HasPrefix(other, point+"/") }
	return slices.ContainsFunc(slices.Collect(maps.Keys(mounted)), isBelow)
}

// attempt starts a mount. systemd joins the request to a job that hangs, so there is one attempt at a time.
func (r *mountRetries) attempt(ctx context.Context, point string, state *mountRetry) {
	r.log.Info("retrying the mount of " + point)
	state.attempts++
	state.due = time.Now().Add(mountBackoff.Delay(state.attempts))
	if r.machine.hasSystemd() {
		r.startUnits(ctx, append([]string{mountUnit(point)}, state.failed...))
		return
	}
	state.running.Store(true)
	r.goroutines.Go(func() {
		defer state.running.Store(false)
		if err := r.machine.runCommand(ctx, "mount "+phrase.ShellWord(point), mountCommandTimeout); err != nil {
			r.log.Warn("cannot mount "+point, "err", host.OneLine(err))
		}
	})
}

// startDependents starts the units of the boot that depend on some mounts, and have failed or have never run. A unit
// that somebody has stopped stays so. Targets wait until the mounts are complete, since they would start all of them.
func (r *mountRetries) startDependents(ctx context.Context, mountUnits []string, complete bool) {
	list := func(args ...string) []string {
		out, _ := r.machine.systemctl(ctx, append([]string{"list-dependencies", "--plain", "--full"}, args...)...)
		return strings.Fields(out) // no answer names no unit
	}
	ofBoot := list("default.target")
	var units []string
	for _, mount := range mountUnits {
		units = append(units, list("--reverse", "--all", "--", mount)...)
	}
	units = slices.DeleteFunc(units, func(unit string) bool {
		return !strings.Contains(unit, ".") || !slices.Contains(ofBoot, unit) || // old versions print marks
			strings.HasSuffix(unit, ".target") && !complete
	})
	if len(units) > 0 {
		shown, _ := r.machine.systemctl(ctx, append([]string{"show", faults.UnitProperties, "--"}, units...)...)
		r.startUnits(ctx, faults.ParseUnstartedUnits(shown))
	}
}

// startUnits asks systemd to start some units, and does not wait for them.
func (r *mountRetries) startUnits(ctx context.Context, units []string) {
	if units = slices.Compact(slices.Sorted(slices.Values(units))); len(units) == 0 {
		return
	}
	if _, err := r.machine.systemctl(ctx, append([]string{"start", "--no-block", "--"}, units...)...); err != nil {
		r.log.Warn("cannot start "+nameUnits(units), "err", err)
	}
}
