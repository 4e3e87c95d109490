package bootagent

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/samara-hpc/samara/bootagent/kmsg"
	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/lib/retry"
	"github.com/samara-hpc/samara/internal/node/faults"
)

const (
	faultInterval = 15 * time.Second // between two comparisons of a running node, at least
	mountTimeout  = 30 * time.Second // that a mount has to appear after the boot, or after new files
	confirmTime   = 5 * time.Second  // for which a new fault must last at any other time: a service may be restarting
	settleRetry   = time.Second      // between two looks at a fault that may still go away
)

// A faultWatch compares the machine with what the node should have.
type faultWatch struct {
	mu         sync.Mutex // held during a comparison
	machine    machine
	interfaces []fleet.DeclaredInterface // that the node has booted with
	last       time.Time                 // of the last comparison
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
func (a *agent) compareMachine(ctx context.Context, patience func(faults.Finding) time.Duration) {
	w := &a.faults
	w.mu.Lock()
	defer w.mu.Unlock()
	status, known := a.health.report(), a.health.faultList()
	isNew := func(f faults.Finding) bool {
		return !slices.ContainsFunc(known, func(k fleet.Fault) bool { return k.Kind == f.Kind && k.Name == f.Name })
	}
	for began := time.Now(); ; {
		found := faults.KeepUnread(w.machine.compare(ctx, w.interfaces), known)
		found, w.last = found[:min(len(found), fleet.MaxFaults)], time.Now()
		waited := time.Since(began)
		pending := func(f faults.Finding) bool { return isNew(f) && !f.Final && waited < patience(f) }
		if slices.ContainsFunc(found, pending) {
			if retry.Sleep(ctx, settleRetry) != nil {
				return
			}
			continue
		}
		if ctx.Err() != nil || status.Compared && slices.ContainsFunc(found, isNew) && a.isStopping(ctx) {
			return
		}
		a.publishFaults(found, isNew)
		return
	}
}

func (a *agent) publishFaults(found []faults.Finding, isNew func(faults.Finding) bool) {
	var list []fleet.Fault
	for _, f := range found {
		if isNew(f) {
			a.log.Warn("this node is degraded: " + f.String())
		}
		f.Name, f.Reason = kmsg.Clip(f.Name, fleet.MaxFaultText), kmsg.Clip(f.Reason, fleet.MaxFaultText)
		list = append(list, f.Fault)
	}
	if a.health.setFaults(list) {
		a.timeline.notify()
	}
}

// isStopping reports whether the node shuts down or reboots. What it loses then is no fault.
func (a *agent) isStopping(ctx context.Context) bool {
	return a.rebooting.Load() || a.faults.machine.isStopping(ctx) || ctx.Err() != nil
}

// watchMachine compares the machine of a running node and counts its hardware, unless that was done a moment ago. It
// has no timer: keepFiles calls it whenever that wakes up.
func (a *agent) watchMachine(ctx context.Context) {
	if !a.health.report().Compared || a.rebooting.Load() {
		return
	}
	a.faults.mu.Lock()
	due := time.Since(a.faults.last) >= faultInterval
	a.faults.mu.Unlock()
	if due {
		a.compareMachine(ctx, confirmed)
		a.watchDisks(ctx)
		a.recountHardware(ctx)
	}
}

// compareAgain compares the machine at once, and lists its units anew. It does nothing before the first comparison.
func (a *agent) compareAgain(ctx context.Context, patience func(faults.Finding) time.Duration) {
	if !a.health.report().Compared {
		return
	}
	a.faults.mu.Lock()
	a.faults.machine.unitsListed = time.Time{}
	a.faults.mu.Unlock()
	a.compareMachine(ctx, patience)
}

// forgetInterfaces ends the comparison of interfaces that the node's settings have dropped.
func (a *agent) forgetInterfaces(ctx context.Context, names []string) {
	if len(names) == 0 {
		return
	}
	a.faults.mu.Lock()
	a.faults.interfaces = slices.DeleteFunc(a.faults.interfaces, func(i fleet.DeclaredInterface) bool {
		return slices.Contains(names, i.Name)
	})
	a.faults.mu.Unlock()
	a.compareAgain(ctx, confirmed)
}
