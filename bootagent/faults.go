package bootagent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/bootagent/kmsg"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/encryption"
	"github.com/samara-hpc/samara/internal/lib/mounttable"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/lib/sysfs"
	"github.com/samara-hpc/samara/internal/node/faults"
)

const (
	faultInterval = 15 * time.Second // between two comparisons of a running node, at least
	mountTimeout  = 30 * time.Second // that a mount has to appear after the boot, or after new files
	confirmTime   = 5 * time.Second  // for which a new fault must last at any other time: a service may be restarting
	settleRetry   = time.Second      // between two looks at a fault that may still go away
	refreshWait   = 10 * time.Second // for the mounts that a refresh has tried again
)

// A faultWatch compares the machine with what the node should have.
type faultWatch struct {
	log             *slog.Logger
	machine         *machine
	manifest        *fleet.Manifest
	health          *health
	reboots         *reboots
	watchDisks      func(context.Context)
	recountHardware func(context.Context)
	links           func() map[string]int // see hwfault.Watch.Links

	mu         sync.Mutex                // held during a comparison
	interfaces []fleet.DeclaredInterface // that the node has booted with
	last       time.Time                 // of the last comparison
	retries    mountRetries

	units        []string  // are the failed units
	unitsListed  time.Time // is when they were listed
	unitsChanged time.Time // unitsDir had this modification time then
}

// settleTime returns how long a fault must last, if what the node should have is new.
func settleTime(f faults.Finding) time.Duration {
	if f.Kind == fleet.FaultInterface {
		return linkTimeout
	}
	return mountTimeout
}

// confirmed returns how long a new fault of a running node must last.
func confirmed(f faults.Finding) time.Duration {
	if f.Kind == faults.KindUnread {
		return mountTimeout // longer than one slow systemctl
	}
	return confirmTime
}

// compareMachine puts the node's faults into its reports. It waits until each new one has gone, is final, or has had
// the time that patience gives it. So it returns at once on a node without new faults.
func (w *faultWatch) compareMachine(ctx context.Context, patience func(faults.Finding) time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	status, known := w.health.report(), w.health.faultList()
	isNew := func(f faults.Finding) bool {
		return !slices.ContainsFunc(known, func(k fleet.Fault) bool { return k.Kind == f.Kind && k.Name == f.Name })
	}
	for began := time.Now(); ; {
		found := faults.KeepUnread(w.compare(ctx), known)
		found, w.last = found[:min(len(found), fleet.MaxFaults)], time.Now()
		waited := time.Since(began)
		pending := func(f faults.Finding) bool { return isNew(f) && !f.Final && waited < patience(f) }
		if slices.ContainsFunc(found, pending) {
			if retry.Sleep(ctx, settleRetry) != nil {
				return
			}
			continue
		}
		if ctx.Err() != nil || status.Compared && slices.ContainsFunc(found, isNew) && w.reboots.isStopping(ctx) {
			return
		}
		w.publish(found, isNew)
		return
	}
}

func (w *faultWatch) publish(found []faults.Finding, isNew func(faults.Finding) bool) {
	var list []fleet.Fault
	for _, f := range found {
		if isNew(f) {
			w.log.Warn("this node is degraded: " + f.String())
		}
		f.Name, f.Reason = kmsg.Clip(f.Name, fleet.MaxFaultText), kmsg.Clip(f.Reason, fleet.MaxFaultText)
		list = append(list, f.Fault)
	}
	w.health.setFaults(list)
}

// watchMachine compares the machine of a running node and counts its hardware, unless that was done a moment ago. It
// has no timer: keepFiles calls it whenever that wakes up.
func (w *faultWatch) watchMachine(ctx context.Context) {
	if !w.health.report().Compared || w.reboots.requested.Load() {
		return
	}
	w.mu.Lock()
	due := time.Since(w.last) >= faultInterval
	w.mu.Unlock()
	if due {
		w.compareMachine(ctx, confirmed)
		w.watchDisks(ctx)
		w.recountHardware(ctx)
	}
}

// compareAgain compares the machine at once, and lists its units anew. It does nothing before the first comparison.
func (w *faultWatch) compareAgain(ctx context.Context, patience func(faults.Finding) time.Duration) {
	if !w.health.report().Compared {
		return
	}
	w.mu.Lock()
	w.unitsListed = time.Time{}
	w.mu.Unlock()
	w.compareMachine(ctx, patience)
}

// retryMounts tries the missing network mounts at once, and compares the machine until they are there, or for
// refreshWait.
func (w *faultWatch) retryMounts(ctx context.Context) {
	w.mu.Lock()
	w.retries.reset()
	w.mu.Unlock()
	for began := time.Now(); ; {
		w.compareAgain(ctx, confirmed)
		w.mu.Lock()
		waits := w.retries.isRetrying() && time.Since(began) < refreshWait
		w.mu.Unlock()
		if !waits || retry.Sleep(ctx, settleRetry) != nil {
			return
		}
	}
}

// forgetInterfaces ends the comparison of interfaces that the node's settings have dropped.
func (w *faultWatch) forgetInterfaces(ctx context.Context, names []string) {
	if len(names) == 0 {
		return
	}
	w.mu.Lock()
	w.interfaces = slices.DeleteFunc(w.interfaces, func(i fleet.DeclaredInterface) bool {
		return slices.Contains(names, i.Name)
	})
	w.mu.Unlock()
	w.compareAgain(ctx, confirmed)
}

// unitsDir has a link for each unit that is active. So systemctl has to run only after the directory has changed.
const unitsDir = "run/systemd/units"

// The longest times between two lists of failed units. "systemctl reset-failed" does not change unitsDir.
const (
	unitsInterval       = 15 * time.Minute
	failedUnitsInterval = time.Minute
)

// compare returns the faults that the machine has now. A part that cannot be read is one. It also retries the
// network mounts that are due.
func (w *faultWatch) compare(ctx context.Context) (found []faults.Finding) {
	if err := w.listFailedUnits(ctx); err != nil {
		found = append(found, faults.Unread(fleet.FaultUnit, err))
	}
	// A refresh brings the fstab of the next boot, so a switch of encrypt_disks must not count as missing swap.
	ofNextBoot := mounttable.Mount{Path: encryption.OtherSwap(w.manifest.Disks), Swap: true}
	mounts := slices.DeleteFunc(w.machine.declaredMounts(), func(m mounttable.Mount) bool { return m == ofNextBoot })
	want := faults.Declared{Mounts: mounts, Interfaces: w.interfaces}
	has := faults.Machine{FailedUnits: slices.Concat(w.units, w.retries.failedUnits(want.Mounts))}
	if len(want.Mounts) > 0 {
		mountinfo, err := os.ReadFile(path.Join(w.machine.root, "proc/self/mountinfo"))
		if err != nil {
			found, want.Mounts = append(found, faults.Unread(fleet.FaultMount, err)), nil
		}
		has.Mounted = mounttable.ParseMountInfo(string(mountinfo))
		has.Swaps = mounttable.ParseSwaps(sysfs.Text(w.machine.root, "proc/swaps"))
		has.Resolve = func(name string) string { return resolveUnmounted(w.machine.root, name, has.Mounted) }
	}
	if len(want.Interfaces) > 0 {
		var err error
		if has.Devices, err = readDevices(); err != nil {
			found, want.Interfaces = append(found, faults.Unread(fleet.FaultInterface, err)), nil
		}
		links := w.links()
		for i, d := range has.Devices {
			has.Devices[i].IsWatched = slices.ContainsFunc(d.Names, func(name string) bool { return links[name] > 0 })
		}
	}
	found = append(found, faults.Compare(want, has)...)
	if w.machine.owned && !slices.ContainsFunc(found, func(f faults.Finding) bool { return f.Kind == faults.KindUnread }) {
		w.retries.update(ctx, want.Mounts, has, found)
	}
	return found
}

// listFailedUnits brings w.units up to date. After an error they stay as they were.
func (w *faultWatch) listFailedUnits(ctx context.Context) error {
	if !w.machine.hasSystemd() {
		return nil
	}
	var changed time.Time
	if info, err := os.Stat(path.Join(w.machine.root, unitsDir)); err == nil {
		changed = info.ModTime()
	}
	interval := unitsInterval
	if len(w.units) > 0 {
		interval = failedUnitsInterval
	}
	if changed.Equal(w.unitsChanged) && time.Since(w.unitsListed) < interval {
		return nil
	}
	list, err := w.machine.systemctl(ctx, listFailed()...)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // an image without systemctl has no units
		return fmt.Errorf("systemctl list-units: %w", err)
	}
	w.units, w.unitsListed, w.unitsChanged = faults.ParseFailedUnits(list), time.Now(), changed
	return nil
}
