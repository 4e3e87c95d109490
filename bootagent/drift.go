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

// order passes a response to keepFiles, in the place of one that it has not taken yet.
func (n *nodeFiles) order(r fleet.ReportResponse) {
	select {
	case <-n.orders:
	default:
	}
	n.orders <- r // nobody else sends
}

// keepFiles keeps the files of a running node as they should be, until ctx ends. It has a goroutine of its own, so that
// reports go on while a command of an overlay runs.
func (a *agent) keepFiles(ctx context.Context) {
	w := driftWatch{results: map[string]keptResult{}}
	timer := time.NewTimer(driftInterval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-a.files.orders:
			a.refreshFiles(ctx, r.Files)
			a.forgetInterfaces(ctx, r.Undeclared)
			if r.Drift != w.mode {
				w.mode, w.repairs, w.nextRepair = r.Drift, 0, time.Time{}
				a.watchDrift(ctx, &w)
			}
			a.answerInspections(ctx, &w, r.Inspections)
		case <-timer.C:
			a.watchDrift(ctx, &w)
			// The interval grows with the number of files, so that an idle agent's share of a core does not.
			timer.Reset(max(driftInterval, time.Duration(a.files.root.Len())*driftPerFile))
		}
		a.publishFiles()
		a.watchMachine(ctx)
	}
}

// watchDrift looks for drift, and repairs it if the node's settings say so. It waits for the image's init to finish.
func (a *agent) watchDrift(ctx context.Context, w *driftWatch) {
	switch {
	case !a.timeline.hasReached(fleet.PhaseBooted):
	case len(a.checkDrift()) == 0:
		w.repairs, w.nextRepair = 0, time.Time{}
	case w.mode == fleet.DriftRepair && !time.Now().Before(w.nextRepair):
		if _, err := a.repairFiles(ctx); err != nil {
			a.log.Warn("cannot repair the files of overlays", "err", err)
		}
		w.nextRepair = time.Now().Add(repairBackoff.Delay(w.repairs))
		w.repairs++
	}
}

// checkDrift returns the files that have drifted, and notes them for the next report.
func (a *agent) checkDrift() []drift.Difference {
	found, err := a.files.root.Check()
	if err != nil {
		a.log.Warn("cannot compare the files of overlays", "err", err)
		return nil
	}
	a.files.status.Drift = clip(drift.Summary(found))
	return found
}

// repairFiles writes the files again that have drifted, and runs the commands of their overlays.
func (a *agent) repairFiles(ctx context.Context) ([]drift.Difference, error) {
	repaired, err := a.files.root.Repair()
	for _, d := range repaired {
		a.files.changed = append(a.files.changed, d.Overlay)
	}
	if len(repaired) > 0 {
		a.log.Info("repaired files of overlays", "files", drift.Summary(repaired))
	}
	a.runOnChange(ctx)
	if left := a.checkDrift(); err == nil && len(left) > 0 {
		err = fmt.Errorf("%s changed again at once: does an on_change command or a service write there?",
			drift.Summary(left))
	}
	return repaired, err
}

// answerInspections carries out those that are new, and sends the results. A controller asks until it has a result.
func (a *agent) answerInspections(ctx context.Context, w *driftWatch, all []fleet.Inspection) {
	maps.DeleteFunc(w.results, func(_ string, r keptResult) bool { return time.Since(r.at) > resultTimeout })
	for _, i := range all {
		if _, done := w.results[i.ID]; !done {
			w.results[i.ID] = keptResult{a.inspect(ctx, i), time.Now()}
			a.publishFiles()
		}
		if err := call(ctx, a.client, drift.AgentPath, w.results[i.ID].Result, &struct{}{}); err != nil {
			a.log.Warn("cannot send the result of an inspection", "err", err)
		}
	}
}

// inspect carries out an inspection.
func (a *agent) inspect(ctx context.Context, i fleet.Inspection) drift.Result {
	n := &a.files
	n.status.Inspections++
	a.rescanDisks(ctx, !i.Repair) // a script may ask for repairs at intervals
	r := drift.Result{ID: i.ID, Serial: n.status.Inspections}
	var err error
	if !a.timeline.hasReached(fleet.PhaseBooted) {
		err = n.acceptManaged()
	}
	switch {
	case err != nil:
	case i.Repair:
		if n.updateErr != nil { // its cause may have been removed a moment ago
			a.updateFiles(ctx)
		}
		n.changed = append(n.changed, n.failedCommands...)
		r.Differences, err = a.repairFiles(ctx)
		a.compareAgain(ctx, confirmed)
	default:
		r.Differences, err = n.root.Diff()
		a.checkDrift()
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
