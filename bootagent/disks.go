package bootagent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/bootagent/stage1"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/blockdev"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/disk/disksetup"
	"github.com/samara-hpc/samara/internal/disk/wipeorder"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	driverTimeout  = 6 * time.Minute  // that drivers have to find their disks; mpt3sas gives its firmware 5 minutes
	probeTimeout   = 2 * time.Minute  // that a controller may go on starting after its driver is loaded
	missingTimeout = 30 * time.Second // that a declared disk has to appear
	diskRetry      = time.Second / 4  // between two looks at disks that may still come
	finishTimeout  = 30 * time.Minute // for all arrays and filesystems
	volumesTimeout = 10 * time.Minute // for all mounts, which may replay journals
)

// disks is what this boot did with the local disks. Its methods may be called from any goroutine.
type disks struct {
	scanner blockdev.Scanner
	verify  func(fleet.DiskLayout) error // disksetup.Verify, or a test's

	// These belong to the steps.
	plan    diskplan.Plan       // zero if it was refused, or if its partitions could not be made
	found   fleet.DiskInventory // before a wipe
	volumes []diskplan.Volume   // that can be mounted
	summary string              // for the timeline

	mu              sync.Mutex
	cache, writable string
	root            fleet.RootMode
	fallback        string
	failure         string // of this boot; it lasts until the next
	lacking         string // what the running node lacks of its layout
	verified        bool   // lacking is known
}

// cacheDevices returns the partitions of the root mode disk, or "" if the node is to boot into RAM.
func (d *disks) cacheDevices() (cache, writable string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.cache, d.writable
}

// setRoot records the mode that the node runs in, and why that is not the mode of its manifest. An empty fallback keeps
// the reason that is recorded.
func (d *disks) setRoot(mode fleet.RootMode, fallback string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.root, d.fallback = mode, cmp.Or(clip(fallback), d.fallback); mode == fleet.RootDisk {
		d.fallback = "" // that of the boot before a soft reboot
	}
}

// fail records why the disks are not as declared, unless a reason is recorded. The node then boots, but is not ready.
func (d *disks) fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failure = cmp.Or(d.failure, host.OneLine(err))
}

// status returns the part of a report that does not depend on the inventory.
func (d *disks) status() fleet.DiskStatus {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fleet.DiskStatus{Root: d.root, Fallback: d.fallback, Failure: cmp.Or(d.failure, d.lacking)}
}

// inherit takes over from the boot before a soft reboot. It fails if that boot has left work which takes a real one.
func (d *disks) inherit(before *disks) error {
	before.mu.Lock()
	defer before.mu.Unlock()
	if before.failure != "" {
		return errors.New("this boot could not set up the disks")
	}
	d.cache, d.writable, d.root, d.fallback = before.cache, before.writable, before.root, before.fallback
	return nil
}

// needsDisks reports whether the agent loads the drivers of disks, or did so before a soft reboot.
func (a *agent) needsDisks() bool { return a.manifest.Disks.UsesDisks() || a.manifest.Wipe != nil }

// partitionStep returns the step that needs no program of the image, so that the image can be downloaded to a disk.
func (a *agent) partitionStep() step.Step {
	needed := func() bool { return a.ownsMachine && a.root != host.NextRoot && a.needsDisks() }
	return step.Step{Name: "prepare the disks", Needed: needed, Do: a.prepareDisks}
}

// formatStep returns the step that makes arrays and filesystems with the programs of the image.
func (a *agent) formatStep() step.Step {
	needed := func() bool { return len(a.disks.plan.Steps) > 0 }
	return step.Step{Name: "format the disks", Needed: needed, Do: a.formatDisks}
}

// prepareDisks loads drivers, carries out a wipe, and writes partition tables. A disk that fails does not fail the
// step: the node boots on, so that it can be reached and report the reason.
func (a *agent) prepareDisks(ctx context.Context) (string, error) {
	drivers, err := stage1.OpenDiskDrivers(a.log)
	if errors.Is(err, fs.ErrNotExist) {
		return "", step.PermanentError{Err: errors.New("the initramfs has no drivers of disks, since the node's " +
			"settings changed after it got its boot script; the next boot has them")}
	}
	if err == nil {
		err = a.detachRoot()
	}
	if err == nil {
		err = a.partitionDisks(ctx, drivers.Load)
	}
	if ctx.Err() != nil {
		return "", context.Cause(ctx)
	}
	if err != nil {
		if o := a.manifest.Wipe; o != nil && a.wiping.report() == nil {
			a.wiping.begin(o.ID, host.OneLine(err)) // it did not get as far as the wipe
		}
		a.failDisks(err)
		a.dropCache("the disks could not be set up")
	}
	return a.disks.summary, nil
}

// detachRoot unmounts what an agent that died has mounted, so that the disks are free, and removes its masks. Its
// arrays and its swap stay: a plan keeps what runs.
func (a *agent) detachRoot() error {
	return errors.Join(host.UnmountAll(a.root), host.UnmountAll(rwDir), host.UnmountAll(lowerDir), os.RemoveAll(a.maskDir()))
}

func (a *agent) failDisks(err error) {
	a.log.Error("disks: the node boots on, but will not be ready", "err", host.OneLine(err))
	a.disks.fail(err)
	a.disks.summary = "failed"
}

// dropCache lets a node with the root mode disk boot into RAM.
func (a *agent) dropCache(reason string) {
	if d := &a.disks; a.manifest.Disks.Root == fleet.RootDisk {
		a.log.Warn("disks: booting into RAM: " + reason)
		d.setRoot(fleet.RootOverlay, reason)
		d.mu.Lock()
		defer d.mu.Unlock()
		d.cache, d.writable = "", ""
	}
}

func (a *agent) partitionDisks(ctx context.Context, loadDrivers func()) error {
	found, err := a.findDisks(ctx, loadDrivers)
	if err != nil {
		return err
	}
	a.disks.found = found
	changed, err := a.wipeDisks(ctx, found)
	if changed {
		var scanErr error
		found, scanErr = a.scanDisks(ctx)
		err = cmp.Or(err, scanErr)
	}
	if err != nil {
		return err
	}
	plan, err := diskplan.New(a.manifest.Disks, found, diskplan.Options{ImageSize: a.manifest.Root.Size})
	if err != nil {
		return errors.New("the layout is refused: " + diskplan.NameNode(err.Error(), a.manifest.Node))
	}
	if err := checkMarkers(a.manifest.Wipe, found, plan); err != nil {
		return err
	}
	d := &a.disks
	d.mu.Lock()
	d.cache, d.writable = plan.Cache, plan.Writable
	d.mu.Unlock()
	if plan.NoCache != "" {
		a.dropCache(diskplan.NameNode(plan.NoCache, a.manifest.Node))
	}
	for _, warning := range plan.Warnings {
		a.log.Warn("disks: " + diskplan.NameNode(warning, a.manifest.Node))
	}
	for _, s := range plan.Steps {
		a.log.Info(fmt.Sprintf("disks: %s: %s", deviceName(s.Device, s.Serial), s.Text))
	}
	for _, t := range plan.Tables {
		if t.Write {
			a.log.Info("disks: writing the partition table of " + deviceName("/dev/"+t.Disk.Name, t.Disk.Serial))
		}
		switch err := disksetup.Partition(ctx, t); {
		case err == nil:
		case !t.HoldsOnlyRoot():
			return err
		default:
			a.dropCache(err.Error())
		}
	}
	d.plan, d.summary = plan, summarize(found, plan)
	return nil
}

func deviceName(path, serial string) string {
	if serial == "" {
		return path
	}
	return path + " (serial " + serial + ")"
}

// summarize returns the number of disks, and that of a plan's steps by action: "2 found, keep 4, mount 1".
func summarize(found fleet.DiskInventory, plan diskplan.Plan) string {
	var actions []diskplan.Action
	counts := map[diskplan.Action]int{}
	for _, s := range plan.Steps {
		if counts[s.Action]++; counts[s.Action] == 1 {
			actions = append(actions, s.Action)
		}
	}
	summary := fmt.Sprintf("%d found", len(found.Disks))
	for _, action := range actions {
		summary += fmt.Sprintf(", %s %d", action, counts[action])
	}
	return summary
}

// findDisks returns the inventory once no more disks are expected. It returns at once if the drivers have finished
// and every declared disk is there.
func (a *agent) findDisks(ctx context.Context, loadDrivers func()) (found fleet.DiskInventory, err error) {
	var loaded time.Time // when the drivers first returned
	for stamp, wasProbing := "not scanned", false; ; {
		if err := awaitDrivers(ctx, loadDrivers); err != nil {
			return found, err
		}
		if loaded.IsZero() {
			loaded = time.Now()
		}
		// A controller that has just started still scans its namespaces.
		probing, waited := a.disks.scanner.Probing(), time.Since(loaded)
		if !probing && !wasProbing || waited > probeTimeout {
			if now := a.disks.scanner.Stamp(); now != stamp {
				if found, err = a.scanDisks(ctx); err != nil {
					return found, err
				}
				if stamp = now; lacksDisks(a.manifest, found) {
					a.log.Info("disks: waiting for a declared disk that is missing")
				}
			}
			if a.disks.scanner.Stamp() == stamp && !lacksDisks(a.manifest, found) || waited > missingTimeout {
				return found, nil
			}
		}
		if wasProbing = probing; retry.Sleep(ctx, diskRetry) != nil {
			return found, context.Cause(ctx)
		}
	}
}

// awaitDrivers calls load, which cannot be interrupted while a driver waits for its hardware.
func awaitDrivers(ctx context.Context, load func()) error {
	done := make(chan struct{})
	go func() {
		load()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(driverTimeout):
		return fmt.Errorf("a driver of disks has not finished within %s; see the kernel's log", driverTimeout)
	}
}

// lacksDisks reports whether a selector of the manifest matches too few disks, a declared array has too few members,
// or a disk of its wipe is absent.
func lacksDisks(m fleet.Manifest, found fleet.DiskInventory) bool {
	selectors, members := []string{m.Disks.Swap.Disks, m.Disks.Cache.Disks}, map[fleet.DiskContent]int{}
	for _, d := range m.Disks.Disks {
		selectors = append(selectors, d.Device)
	}
	for _, r := range m.Disks.RAID {
		selectors = append(selectors, r.Disks)
	}
	for _, text := range selectors {
		s, err := fleet.ParseDiskSelector(text) // "" is none
		isOther := func(d fleet.FoundDisk) bool { return !s.Matches(d) }
		if err == nil && len(slices.DeleteFunc(slices.Clone(found.Disks), isOther)) < max(s.Count, 1) {
			return true
		}
	}
	for _, d := range found.Disks {
		members[d.Content]++
		for _, p := range d.Partitions {
			members[p.Content]++
		}
	}
	for c, n := range members {
		if n < c.Members && slices.ContainsFunc(m.Disks.RAID, func(r fleet.RAID) bool { return r.Name == c.Label }) {
			return true
		}
	}
	return m.Wipe != nil && m.Wipe.Failure == "" && slices.ContainsFunc(m.Wipe.Disks, func(w fleet.WipeDisk) bool {
		return !slices.ContainsFunc(found.Disks, func(d fleet.FoundDisk) bool { return wipeorder.HasName(d, w.Serial) })
	})
}

// formatDisks makes the arrays and filesystems of the plan. As in prepareDisks, a failure is recorded and the boot goes
// on. No repair ends it: the next boot formats a partition that is still unfinished.
func (a *agent) formatDisks(ctx context.Context) (_ string, err error) {
	d := &a.disks
	limited, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	d.volumes, err = disksetup.Finish(limited, d.plan, a.root)
	switch {
	case ctx.Err() != nil:
		return "", context.Cause(ctx)
	case err == nil:
		return "", nil
	}
	a.failDisks(err)
	return d.summary, nil
}

// mountDisks mounts what formatDisks has made or kept. After a failure of the disks, it keeps the image's init from
// using the rest, which fstab lists too.
func (a *agent) mountDisks(ctx context.Context) {
	d := &a.disks
	ctx, cancel := context.WithTimeout(ctx, volumesTimeout)
	defer cancel()
	if err := disksetup.Mount(ctx, d.volumes, a.root); err != nil {
		a.failDisks(err)
	}
	if err := disksetup.AwaitDevices(d.volumes, a.root, a.maskDir()); err != nil {
		a.log.Warn("disks: cannot make systemd wait for a slow udev", "err", host.OneLine(err))
	}
	if d.status().Failure == "" {
		return
	}
	if err := disksetup.Mask(diskplan.LocalFilesystems(a.manifest.Disks, d.found), a.root, a.maskDir()); err != nil {
		a.log.Error("disks: cannot keep systemd from mounting them", "err", host.OneLine(err))
	}
}

func (a *agent) maskDir() string { return path.Join(a.faults.machine.root, disksetup.MaskDir) }

// withDiskSummary adds what was done with the disks to the detail of a step.
func (a *agent) withDiskSummary(s step.Step) step.Step {
	do := s.Do
	s.Do = func(ctx context.Context) (string, error) {
		detail, err := do(ctx)
		if a.disks.summary != "" {
			detail += "; disks: " + a.disks.summary
		}
		return detail, err
	}
	return s
}

// verifyDisks compares the arrays, mounts and swap of a booted node with its layout. It waits for as long as patience
// if something is newly lacking: after a soft reboot, systemd ends the boot without waiting for these mounts.
func (a *agent) verifyDisks(ctx context.Context, patience time.Duration) {
	d := &a.disks
	if !a.manifest.Disks.UsesDisks() {
		return
	}
	before := d.status().Failure
	err := d.verify(a.manifest.Disks)
	for began := time.Now(); err != nil && before == "" && time.Since(began) < patience; {
		if retry.Sleep(ctx, settleRetry) != nil {
			return
		}
		err = d.verify(a.manifest.Disks)
	}
	if err != nil && before == "" && a.isStopping(ctx) {
		return
	}
	d.mu.Lock()
	if d.verified, d.lacking = true, ""; err != nil {
		d.lacking = host.OneLine(err)
	}
	d.mu.Unlock()
	if d.status().Failure != before {
		retry.Wake(a.health.wake)
		a.timeline.notify()
	}
}

// watchDisks repeats verifyDisks on a running node.
func (a *agent) watchDisks(ctx context.Context) {
	a.disks.mu.Lock()
	verified := a.disks.verified
	a.disks.mu.Unlock()
	if verified {
		a.verifyDisks(ctx, confirmTime)
	}
}

// diskVerdict returns why the disks keep the node from taking jobs, or "".
func (a *agent) diskVerdict() string {
	if failure := a.disks.status().Failure; failure != "" {
		return fmt.Sprintf("the disks are not as declared: %s; samara node disks %s", failure, a.manifest.Node)
	}
	return ""
}
