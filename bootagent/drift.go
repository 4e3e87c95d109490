package bootagent

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/overlay/drift"
)

const (
	driftInterval = 30 * time.Second      // between two comparisons of the disk with the overlays, at least
	driftPerFile  = 20 * time.Millisecond // of that interval; a file takes 5 µs (BenchmarkCheck4000OnOverlayfs)
	resultTimeout = 2 * time.Minute       // for which the result of an inspection can be sent again
)

// repairBackoff is the delay before files are repaired again that do not stay repaired. Some program changes them, and
// each repair may restart a service.
var repairBackoff = retry.Backoff{Base: driftInterval, Max: time.Hour}

// A driftWatch is the state of keepFiles.
type driftWatch struct {
	mode       fleet.DriftMode
	repairs    int       // since a regular comparison last found no drift
	nextRepair time.Time // not before
	results    map[string]keptResult
}

type keptResult struct {
	drift.Result
	at time.Time
}

// apply passes a response to keepFiles, in the place of one that it has not taken yet.
func (n *nodeFiles) apply(_ context.Context, r response) {
	if !n.timeline.hasReached(fleet.PhaseSwitched) {
		return
	}
	select {
	case <-n.orders:
	default:
	}
	n.orders <- r.ReportResponse // nobody else sends
}

// keepFiles keeps the files of a running node as they should be, until ctx ends. It has a goroutine of its own, so that
// reports go on while a command of an overlay runs.
func (n *nodeFiles) keepFiles(ctx context.Context) {
	w := driftWatch{results: map[string]keptResult{}}
	timer := time.NewTimer(driftInterval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-n.orders:
			n.refresh(ctx, r.Files)
			n.faults.forgetInterfaces(ctx, r.Undeclared)
			if r.Drift != w.mode {
				w.mode, w.repairs, w.nextRepair = r.Drift, 0, time.Time{}
				n.watchDrift(ctx, &w)
			}
			n.answerInspections(ctx, &w, r.Inspections)
		case <-timer.C:
			n.watchDrift(ctx, &w)
			// The interval grows with the number of files, so that an idle agent's share of a core does not.
			timer.Reset(max(driftInterval, time.Duration(n.root.Len())*driftPerFile))
		}
		n.publish()
		n.faults.watchMachine(ctx)
	}
}

// watchDrift looks for drift, and repairs it if the node's settings say so. It waits for the image's init to finish.
func (n *nodeFiles) watchDrift(ctx context.Context, w *driftWatch) {
	switch {
	case !n.timeline.hasReached(fleet.PhaseBooted):
	case len(n.checkDrift()) == 0:
		w.repairs, w.nextRepair = 0, time.Time{}
	case w.mode == fleet.DriftRepair && !time.Now().Before(w.nextRepair):
		if _, err := n.repair(ctx); err != nil {
			n.log.Warn("cannot repair the files of overlays", "err", err)
		}
		w.nextRepair = time.Now().Add(repairBackoff.Delay(w.repairs))
		w.repairs++
	}
}

// checkDrift returns the files that have drifted, and notes them for the next report.
func (n *nodeFiles) checkDrift() []drift.Difference {
	found, err := n.root.Check()
	if err != nil {
		n.log.Warn("cannot compare the files of overlays", "err", err)
		return nil
	}
	n.status.Drift = clip(drift.Summary(found))
	return found
}

// repair writes the files again that have drifted, and runs the commands of their overlays.
func (n *nodeFiles) repair(ctx context.Context) ([]drift.Difference, error) {
	repaired, err := n.root.Repair()
	for _, d := range repaired {
		n.changed = append(n.changed, d.Overlay)
	}
	if len(repaired) > 0 {
		n.log.Info("repaired files of overlays", "files", drift.Summary(repaired))
	}
	n.runOnChange(ctx)
	if left := n.checkDrift(); err == nil && len(left) > 0 {
		err = fmt.Errorf("%s changed again at once: does an on_change command or a service write there?",
			drift.Summary(left))
	}
	return repaired, err
}

// answerInspections carries out those that are new, and sends the results. A controller asks until it has a result.
func (n *nodeFiles) answerInspections(ctx context.Context, w *driftWatch, all []fleet.Inspection) {
	maps.DeleteFunc(w.results, func(_ string, r keptResult) bool { return time.Since(r.at) > resultTimeout })
	for _, i := range all {
		if _, done := w.results[i.ID]; !done {
			w.results[i.ID] = keptResult{n.inspect(ctx, i), time.Now()}
			n.publish()
		}
		if err := call(ctx, n.controllers, drift.AgentPath, w.results[i.ID].Result, &struct{}{}); err != nil {
			n.log.Warn("cannot send the result of an inspection", "err", err)
		}
	}
}

// inspect carries out an inspection.
func (n *nodeFiles) inspect(ctx context.Context, i fleet.Inspection) drift.Result {
	n.status.Inspections++
	n.rescanDisks(ctx, !i.Repair) // a script may ask for repairs at intervals
	r := drift.Result{ID: i.ID, Serial: n.status.Inspections}
	var err error
	if !n.timeline.hasReached(fleet.PhaseBooted) {
		err = n.acceptManaged()
	}
	switch {
	case err != nil:
	case i.Repair:
		if n.updateErr != nil { // its cause may have been removed a moment ago
			n.update(ctx)
		}
		n.changed = append(n.changed, n.failedCommands...)
		r.Differences, err = n.repair(ctx)
		n.faults.retryMounts(ctx)
	default:
		r.Differences, err = n.root.Diff()
		n.checkDrift()
	}
	if i.All {
		others, complete, othersErr := n.root.Others()
		r.Differences, r.Incomplete, err = append(r.Differences, others...), !complete, cmp.Or(err, othersErr)
	}
	if err != nil {
		r.Failure = clip(err.Error())
	}
	r.Trim()
	return r
}

// finishBoot waits for the image's init. From then on, changes of all files of overlays are drift.
func (a *agent) finishBoot(ctx context.Context) (string, error) {
	state, err := a.waitBooted(ctx)
	if err != nil {
		return "", err
	}
	return state, a.files.acceptManaged()
}

// acceptManaged accepts what the image's init has made of the files that systems manage themselves. Network services
// write resolv.conf, and systemd-sysusers and cloud-init add users and keys. To undo that would break them.
func (n *nodeFiles) acceptManaged() error {
	return n.root.Accept("/etc/resolv.conf", "/etc/hostname", "/etc/machine-id",
		"/etc/passwd", "/etc/group", "/etc/shadow", "/etc/gshadow", n.keys.file)
}
