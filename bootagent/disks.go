package bootagent

import (
	"cmp"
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

	"github.com/samara-hpc/samara/bootagent/internal/host"
	"github.com/samara-hpc/samara/bootagent/stage1"
	"github.com/samara-hpc/samara/bootagent/step"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/encryption"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/disk/disksetup"
	"github.com/samara-hpc/samara/internal/disk/dmcrypt"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

const (
	finishTimeout  = 30 * time.Minute // for all arrays and filesystems
	volumesTimeout = 10 * time.Minute // for all mounts, which may replay journals
)

// disks is what this boot did with the local disks. Its methods may be called from any goroutine.
type disks struct {
	log        *slog.Logger
	timeline   *timeline
	manifest   *fleet.Manifest
	machine    *machine
	newRoot    string
	inventory  *inventory
	wiping     *wiping
	wakeHealth chan<- struct{}
	isStopping func(context.Context) bool
	verify     func(fleet.DiskLayout) error // disksetup.Verify, or a test's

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

// status returns the part of a report that does not depend on the inventory.
func (d *disks) status() fleet.DiskStatus {
	d.mu.Lock()
	defer d.mu.Unlock()
	return fleet.DiskStatus{Root: d.root, Fallback: d.fallback, Failure: cmp.Or(d.failure, d.lacking)}
}

func (d *disks) addTo(r *fleet.Report) { r.Disks = d.status() }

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
func needsDisks(m *fleet.Manifest) bool { return m.Disks.UsesDisks() || m.Wipe != nil }

// partitionStep returns the step that needs no program of the image, so that the image can be downloaded to a disk.
func (d *disks) partitionStep() step.Step {
	needed := func() bool { return d.machine.owned && d.newRoot != host.NextRoot && needsDisks(d.manifest) }
	return step.Step{Name: "prepare the disks", Needed: needed, Do: d.prepare}
}

// formatStep returns the step that makes arrays and filesystems with the programs of the image.
func (d *disks) formatStep() step.Step {
	needed := func() bool { return len(d.plan.Steps) > 0 }
	return step.Step{Name: "format the disks", Needed: needed, Do: d.format}
}

// prepare loads drivers, carries out a wipe, and writes partition tables. A disk that fails does not fail the
// step: the node boots on, so that it can be reached and report the reason.
func (d *disks) prepare(ctx context.Context) (string, error) {
	drivers, err := stage1.OpenDiskDrivers(d.log)
	if errors.Is(err, fs.ErrNotExist) {
		return "", step.PermanentError{Err: errors.New("the initramfs has no drivers of disks, since the node's " +
			"settings changed after it got its boot script; the next boot has them")}
	}
	if err == nil {
		err = d.detachRoot()
	}
	if err == nil {
		err = d.partition(ctx, drivers.Load)
	}
	if ctx.Err() != nil {
		return "", context.Cause(ctx)
	}
	if err != nil {
		if o := d.manifest.Wipe; o != nil && d.wiping.report() == nil {
			d.wiping.begin(o.ID, host.OneLine(err)) // it did not get as far as the wipe
		}
		d.fail(err)
		d.dropCache("the disks could not be set up")
	}
	return d.summary, nil
}

// detachRoot unmounts what an agent that died has mounted, so that the disks are free, and removes its masks. Its
// arrays and its swap stay: a plan keeps what runs.
func (d *disks) detachRoot() error {
	return errors.Join(host.UnmountAll(d.newRoot), host.UnmountAll(rwDir), host.UnmountAll(lowerDir),
		os.RemoveAll(d.maskDir()))
}

// fail records why the disks are not as declared, unless a reason is recorded. The node then boots, but is not ready.
func (d *disks) fail(err error) {
	d.log.Error("disks: the node boots on, but will not be ready", "err", host.OneLine(err))
	d.summary = "failed"
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failure = cmp.Or(d.failure, host.OneLine(err))
}

// dropCache lets a node with the root mode disk boot into RAM.
func (d *disks) dropCache(reason string) {
	if d.manifest.Disks.Root == fleet.RootDisk {
		d.log.Warn("disks: booting into RAM: " + reason)
		d.setRoot(fleet.RootOverlay, reason)
		d.mu.Lock()
		defer d.mu.Unlock()
		d.cache, d.writable = "", ""
	}
}

func (d *disks) partition(ctx context.Context, loadDrivers func()) error {
	found, err := d.inventory.findDisks(ctx, loadDrivers)
	if err != nil {
		return err
	}
	d.found = found
	changed, err := d.wiping.wipeDisks(ctx, found)
	if changed {
		var scanErr error
		found, scanErr = d.inventory.scan(ctx)
		err = cmp.Or(err, scanErr)
	}
	if err != nil {
		return err
	}
	plan, err := diskplan.New(d.manifest.Disks, found, diskplan.Options{
		ImageSize:   d.manifest.Root.Size,
		Released:    d.manifest.Released,
		OwnReleased: d.manifest.Released == nil, // no controller could say which of them the last boot has formatted
	})
	if err != nil {
		return errors.New("the layout is refused: " + diskplan.NameNode(err.Error(), d.manifest.Node))
	}
	if err := checkMarkers(d.manifest.Wipe, found, plan); err != nil {
		return err
	}
	d.mu.Lock()
	d.cache, d.writable = plan.Cache, plan.Writable
	d.mu.Unlock()
	if plan.NoCache != "" {
		d.dropCache(diskplan.NameNode(plan.NoCache, d.manifest.Node))
	}
	for _, warning := range plan.Warnings {
		d.log.Warn("disks: " + diskplan.NameNode(warning, d.manifest.Node))
	}
	for _, s := range plan.Steps {
		d.log.Info(fmt.Sprintf("disks: %s: %s", deviceName(s.Device, s.Serial), s.Text))
	}
	for _, t := range plan.Tables {
		if t.Write {
			d.log.Info("disks: writing the partition table of " + deviceName("/dev/"+t.Disk.Name, t.Disk.Serial))
		}
		switch err := disksetup.Partition(ctx, t); {
		case err == nil:
		case !t.HoldsOnlyRoot():
			return err
		default:
			d.dropCache(err.Error())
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

// format makes the arrays and filesystems of the plan. As in prepare, a failure is recorded and the boot goes
// on. No repair ends it: the next boot formats a partition that is still unfinished.
func (d *disks) format(ctx context.Context) (_ string, err error) {
	limited, cancel := context.WithTimeout(ctx, finishTimeout)
	defer cancel()
	d.volumes, err = disksetup.Finish(limited, d.plan, d.newRoot)
	switch {
	case ctx.Err() != nil:
		return "", context.Cause(ctx)
	case err == nil:
		return "", nil
	}
	d.fail(err)
	return d.summary, nil
}

// mount mounts what format has made or kept. After a failure of the disks, it keeps the image's init from
// using the rest, which fstab lists too.
func (d *disks) mount(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, volumesTimeout)
	defer cancel()
	if err := disksetup.Mount(ctx, d.volumes, d.newRoot); err != nil {
		d.fail(err)
	}
	if err := disksetup.AwaitDevices(d.volumes, d.newRoot, d.maskDir()); err != nil {
		d.log.Warn("disks: cannot make systemd wait for a slow udev", "err", host.OneLine(err))
	}
	if d.status().Failure == "" {
		return
	}
	local := diskplan.LocalFilesystems(d.manifest.Disks, d.found)
	for at, f := range local {
		local[at].Device = cmp.Or(encryption.Device(d.manifest.Disks, f), f.Device) // as in fstab
	}
	if err := disksetup.Mask(local, d.newRoot, d.maskDir()); err != nil {
		d.log.Error("disks: cannot keep systemd from mounting them", "err", host.OneLine(err))
	}
}

// encryptionFiles returns the files that the image needs for the devices of a layout that may be encrypted. The first
// rule comes before those of the device mapper, whose numbers begin at 10.
func encryptionFiles(l fleet.DiskLayout) (files []fleet.NodeFile) {
	add := func(name, rule string) {
		text := "# Written by Samara for its encrypted devices.\n" + rule
		files = append(files, fleet.NodeFile{Path: "/etc/udev/rules.d/" + name, Content: []byte(text), Mode: 0o644})
	}
	hasSwap := slices.ContainsFunc(l.Filesystems, encryption.IsOwnSwap)
	if l.Encrypt || hasSwap || l.Root == fleet.RootDisk {
		add("05-samara-encryption.rules", dmcrypt.UdevRule)
	}
	if hasSwap && !l.Encrypt {
		add("95-samara-swap.rules", encryption.SwapLinkRule)
	}
	return files
}

func (d *disks) maskDir() string { return path.Join(d.machine.root, disksetup.MaskDir) }

// withSummary adds what was done with the disks to the detail of a step.
func (d *disks) withSummary(s step.Step) step.Step {
	do := s.Do
	s.Do = func(ctx context.Context) (string, error) {
		detail, err := do(ctx)
		if d.summary != "" {
			detail += "; disks: " + d.summary
		}
		return detail, err
	}
	return s
}

// compare compares the arrays, mounts and swap of a booted node with its layout. It waits for as long as patience
// if something is newly lacking: after a soft reboot, systemd ends the boot without waiting for these mounts.
func (d *disks) compare(ctx context.Context, patience time.Duration) {
	if !d.manifest.Disks.UsesDisks() {
		return
	}
	before := d.status().Failure
	err := d.verify(d.manifest.Disks)
	for began := time.Now(); err != nil && before == "" && time.Since(began) < patience; {
		if retry.Sleep(ctx, settleRetry) != nil {
			return
		}
		err = d.verify(d.manifest.Disks)
	}
	if err != nil && before == "" && d.isStopping(ctx) {
		return
	}
	d.mu.Lock()
	if d.verified, d.lacking = true, ""; err != nil {
		d.lacking = host.OneLine(err)
	}
	d.mu.Unlock()
	if d.status().Failure != before {
		retry.Wake(d.wakeHealth)
		d.timeline.Notify()
	}
}

// watch repeats compare on a running node.
func (d *disks) watch(ctx context.Context) {
	d.mu.Lock()
	verified := d.verified
	d.mu.Unlock()
	if verified {
		d.compare(ctx, confirmTime)
	}
}

// verdict returns why the disks keep the node from taking jobs, or "".
func (d *disks) verdict() string {
	if failure := d.status().Failure; failure != "" {
		return fmt.Sprintf("the disks are not as declared: %s; samara node disks %s", failure, d.manifest.Node)
	}
	return ""
}
