package bootagent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/disk/diskplan"
	"github.com/samara-hpc/samara/internal/disk/erase"
	"github.com/samara-hpc/samara/internal/disk/wipeorder"
)

// wipeReportInterval is the time between reports of the progress of a wipe.
const wipeReportInterval = 5 * time.Second

// wiping is what this boot does about the wipe in its manifest. Its methods may be called from any goroutine.
type wiping struct {
	log      *slog.Logger
	timeline *timeline
	manifest *fleet.Manifest
	clock    *clock
	erase    func(context.Context, []erase.Device, erase.Progress) (string, error) // erase.Drive, or a test's

	mu       sync.Mutex
	state    fleet.WipeReport  // zero until the boot has begun with an order
	steps    map[string]string // what each drive does, by its names
	reported time.Time         // when the timeline last got the steps
}

// report returns fleet.Report.Wipe.
func (w *wiping) report() *fleet.WipeReport {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state.Order == "" {
		return nil
	}
	return new(w.state)
}

func (w *wiping) addTo(r *fleet.Report) { r.Wipe = w.report() }

func (w *wiping) begin(order, postponed string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state, w.steps = fleet.WipeReport{Order: order, Postponed: postponed}, map[string]string{}
}

// advance records the progress of a drive. It returns that of all drives if a report is due, and otherwise "".
func (w *wiping) advance(drive, step string, percent int) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state.Progress++
	w.steps[drive] = fmt.Sprintf("%s %s %d%%", drive, step, percent)
	if time.Since(w.reported) < wipeReportInterval {
		return ""
	}
	w.reported = time.Now()
	return strings.Join(slices.Sorted(maps.Values(w.steps)), ", ")
}

func (w *wiping) end(r fleet.WipeResult) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state.Result = &r
}

// wipeDisks carries out the wipe in the manifest, if there is one, and reports whether it wrote to a disk. It takes as
// long as the slowest disk. After an error the node must not use its disks.
func (w *wiping) wipeDisks(ctx context.Context, found fleet.DiskInventory) (changed bool, err error) {
	order := w.manifest.Wipe
	switch {
	case order == nil:
		return false, nil
	case order.Failure != "":
		return false, wipeFailure(order.Failure)
	}
	plan := wipeorder.NewPlan(*order, found)
	w.begin(order.ID, plan.Postponed)
	if plan.Postponed != "" {
		return false, errors.New("wipe postponed: " + plan.Postponed)
	}
	note := w.timeline.annotator(fleet.PhaseManifest)
	var drives sync.WaitGroup
	for i, drive := range plan.Erase {
		drives.Go(func() {
			plan.Result.Disks[i] = w.eraseDrive(ctx, order.ID, drive, note)
			plan.Result.Disks[i].Serial = order.Disks[i].Serial // the order may name the drive by its WWID
		})
	}
	drives.Wait()
	if ctx.Err() != nil { // the order stays pending
		return true, ctx.Err()
	}
	plan.Result.At = w.clock.now().UTC()
	w.end(plan.Result)
	if failure := plan.Result.Failure(); failure != "" {
		note("wipe failed")
		return len(plan.Erase) > 0, wipeFailure(failure)
	}
	note("disks wiped")
	return len(plan.Erase) > 0, nil
}

// checkMarkers refuses a plan that overwrites the marker of an order while the controller is not sure of that order.
// The result may then never reach the others, which would have the next tenant's data erased.
func checkMarkers(order *fleet.WipeOrder, found fleet.DiskInventory, plan diskplan.Plan) error {
	if order == nil || order.Current {
		return nil
	}
	var whole []string // devices that are written from their start
	for _, v := range plan.Volumes {
		if v.Make {
			whole = append(whole, v.Path)
		}
	}
	for _, r := range plan.Arrays {
		whole = slices.Concat(whole, r.Members, r.Add)
	}
	for _, d := range found.Disks {
		if (wipeorder.Drive{d}).IsErased(order.ID) && slices.Contains(whole, "/dev/"+d.Name) {
			return fmt.Errorf("the layout would overwrite the only proof that disk %s was wiped, and the controller "+
				"was not sure that the order is current; reboot the node once the wipe is recorded", d.Serial)
		}
	}
	return nil
}

func wipeFailure(reason string) error { return errors.New("wipe failed: " + reason) }

// eraseDrive erases a drive for an order. note gets the progress.
func (w *wiping) eraseDrive(ctx context.Context, order string, d wipeorder.Drive, note func(string)) fleet.ErasedDisk {
	var devices []erase.Device
	for _, device := range d {
		devices = append(devices, erase.Device{
			Path: "/dev/" + device.Name,
			GUID: wipeorder.Marker(order, device),
			Warn: func(err error) { w.log.Warn("an erase method failed", "disk", device.Name, "err", err) },
		})
	}
	w.log.Info("erasing disk", "disk", d.Names(), "serial", d.Serial())
	began := time.Now()
	method, err := w.erase(ctx, devices, func(step string, percent int) {
		if steps := w.advance(d.Names(), step, percent); steps != "" {
			note("wiping disks: " + steps)
		}
	})
	if err != nil {
		return fleet.ErasedDisk{Serial: d.Serial(), Failure: err.Error()}
	}
	w.log.Info("disk erased", "disk", d.Names(), "serial", d.Serial(), "method", method)
	return fleet.ErasedDisk{Serial: d.Serial(), Method: method, Seconds: int64(time.Since(began).Seconds())}
}

// annotator returns a function that sets a note after the present detail of a phase, and triggers a report.
func (t *timeline) annotator(phase fleet.Phase) func(note string) {
	var detail *string
	return func(note string) {
		t.mu.Lock()
		defer t.mu.Unlock()
		if at := slices.IndexFunc(t.phases, func(r reachedPhase) bool { return r.phase == phase }); at >= 0 {
			if detail == nil {
				detail = new(t.phases[at].detail)
			}
			t.phases[at].detail = clip(*detail + "; " + note)
		}
		t.Notify()
	}
}
