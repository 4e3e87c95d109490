package bootagent

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/blockdev"
	"github.com/samara-hpc/samara/internal/disk/wipeorder"
	"github.com/samara-hpc/samara/internal/lib/jsonhash"
	"github.com/samara-hpc/samara/internal/lib/retry"
)

// maxInventory bounds the inventory that a controller gets on request, in bytes. It has room for 300 disks.
const maxInventory = 4 * fleet.MaxAgentRequest

// How long ready waits for the inventory.
const (
	firstScanTimeout = 5 * time.Second // a disk that does not answer takes longer
	rescanTimeout    = time.Minute     // if controllers have the inventory from before the disks were set up
)

// An inventory is the disks that the agent found last, and whether controllers have them. Its methods may be called
// from any goroutine.
type inventory struct {
	log        *slog.Logger
	timeline   *timeline
	manifest   *fleet.Manifest
	machine    *machine
	goroutines *sync.WaitGroup

	scanner  blockdev.Scanner
	scanning sync.Mutex // held during a scan of a running node
	stamp    string     // of the scanner before that scan

	mu     sync.Mutex
	found  *fleet.DiskInventory // never modified; nil if it is too large
	id     string
	isNew  bool // no report has offered it
	wanted bool // by a controller
}

// set records the result of a scan, and reports whether it differs from the last.
func (i *inventory) set(found fleet.DiskInventory) bool {
	text, _ := json.Marshal(found) // it has only texts and numbers
	if len(text) > maxInventory {  // each path to a volume of a SAN is a disk, and no plan uses one
		isRemote := func(d fleet.FoundDisk) bool { return d.Remote != "" }
		found.Disks = slices.DeleteFunc(slices.Clone(found.Disks), isRemote)
		text, _ = json.Marshal(found)
	}
	id := jsonhash.Of(found, 8)
	i.mu.Lock()
	defer i.mu.Unlock()
	if id == i.id {
		return false
	}
	if i.found, i.id, i.isNew = &found, id, true; len(text) > maxInventory {
		i.found = nil
	}
	return true
}

// isTooLarge reports whether the result of the last scan cannot be sent.
func (i *inventory) isTooLarge() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.found == nil
}

// addTo identifies the inventory in an otherwise complete report, and attaches it once after a change and once for
// each request. If that report is lost, a controller asks. Only a controller that asks takes more than MaxAgentRequest.
func (i *inventory) addTo(r *fleet.Report) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if r.Disks.Inventory = i.id; !i.isNew && !i.wanted {
		return
	}
	r.Inventory = i.found
	if text, _ := json.Marshal(r); len(text) >= fleet.MaxAgentRequest && !i.wanted {
		r.Inventory = nil
	}
	i.isNew, i.wanted = false, false
}

func (i *inventory) apply(_ context.Context, r response) {
	if r.WantInventory && r.report.Inventory == nil && i.want() {
		i.timeline.Notify()
	}
}

// want records a controller's request, and reports whether the next report will meet it.
func (i *inventory) want() bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.wanted = i.found != nil
	return i.wanted
}

// scan returns the disks, and puts them into the node's reports. If there are none and nothing has loaded their
// drivers, it reports nothing: controllers would refuse every layout for the node.
func (i *inventory) scan(ctx context.Context) (fleet.DiskInventory, error) {
	found, err := i.scanner.Scan(ctx)
	_, noUdev := os.Stat(filepath.Join(i.machine.root, "run/udev"))
	if err == nil && (len(found.Disks) > 0 || needsDisks(i.manifest) || noUdev == nil) && i.set(found) {
		i.timeline.Notify()
		if i.isTooLarge() {
			i.log.Warn(fmt.Sprintf("%d disks are too many to report, so controllers lack them", len(found.Disks)))
		}
	}
	return found, err
}

// rescan scans the disks of a running node in the background, and closes the channel when it has. Unless it is
// forced, it reads them only if sysfs shows a change: a read spins a disk up.
func (i *inventory) rescan(ctx context.Context, forced bool) <-chan struct{} {
	done := make(chan struct{})
	i.goroutines.Go(func() {
		defer close(done)
		if !i.machine.owned {
			return
		}
		i.scanning.Lock()
		defer i.scanning.Unlock()
		stamp := i.scanner.Stamp()
		if stamp == i.stamp && !forced {
			return
		}
		if _, err := i.scan(ctx); err == nil {
			i.stamp = stamp
		} else if ctx.Err() == nil {
			i.log.Warn("cannot find the disks", "err", err)
		}
	})
	return done
}

// await scans the disks after the boot, so that controllers have them when the node is ready.
func (i *inventory) await(ctx context.Context) {
	patience := firstScanTimeout
	if needsDisks(i.manifest) {
		patience = rescanTimeout
	}
	select {
	case <-i.rescan(ctx, true):
	case <-time.After(patience):
	}
}

const (
	driverTimeout  = 6 * time.Minute  // that drivers have to find their disks; mpt3sas gives its firmware 5 minutes
	probeTimeout   = 2 * time.Minute  // that a controller may go on starting after its driver is loaded
	missingTimeout = 30 * time.Second // that a declared disk has to appear
	diskRetry      = time.Second / 4  // between two looks at disks that may still come
)

// findDisks returns the inventory once no more disks are expected. It returns at once if the drivers have finished
// and every declared disk is there.
func (i *inventory) findDisks(ctx context.Context, loadDrivers func()) (found fleet.DiskInventory, err error) {
	var loaded time.Time // when the drivers first returned
	for stamp, wasProbing := "not scanned", false; ; {
		if err := awaitDrivers(ctx, loadDrivers); err != nil {
			return found, err
		}
		if loaded.IsZero() {
			loaded = time.Now()
		}
		// A controller that has just started still scans its namespaces.
		probing, waited := i.scanner.Probing(), time.Since(loaded)
		if !probing && !wasProbing || waited > probeTimeout {
			if now := i.scanner.Stamp(); now != stamp {
				if found, err = i.scan(ctx); err != nil {
					return found, err
				}
				if stamp = now; lacksDisks(*i.manifest, found) {
					i.log.Info("disks: waiting for a declared disk that is missing")
				}
			}
			if i.scanner.Stamp() == stamp && !lacksDisks(*i.manifest, found) || waited > missingTimeout {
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
