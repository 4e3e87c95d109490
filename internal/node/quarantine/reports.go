package quarantine

import (
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/agentreport"
	"github.com/samara-hpc/samara/internal/node/faults"
	"github.com/samara-hpc/samara/internal/node/hwfault"
	"github.com/samara-hpc/samara/internal/node/observe"
)

// undecidedInterval is the time between the reports of a broken node that is neither quarantined nor spared yet.
const undecidedInterval = 5 * time.Second

// Reports has the handlers that carry out the choice. MarkFaults and then Impose run before a report is recorded.
type Reports struct {
	Journal *observe.Journal
	Chooser *Chooser

	// IsUpgraded reports whether all controllers know these quarantines. An earlier release would repair such nodes.
	IsUpgraded func() bool
}

// MarkFaults sets fleet.Fault.Actionable. A fault that the journal or the state knows already stays as it was.
func (q Reports) MarkFaults(x *agentreport.Exchange) {
	r := &x.Report
	if len(r.Faults)+len(r.Notices) == 0 {
		return
	}
	known, _ := q.Journal.KnownFaults(x.Node.Name)
	known = append(known, hwfault.OpenFaults(x.State.FaultsOf(x.Node))...)
	for _, list := range [][]fleet.Fault{r.Faults, r.Notices} {
		for i, f := range list {
			at := slices.IndexFunc(known, func(k fleet.Fault) bool {
				return k.Kind == f.Kind && k.Hardware.ID == f.Hardware.ID && (k.Name == f.Name || f.Hardware.ID != "")
			})
			if at >= 0 {
				list[i].Actionable = known[at].Actionable
			} else {
				list[i].Actionable = faults.BreaksJobs(f) && !hwfault.MayBeTuning(f, r.Health) && q.IsUpgraded()
			}
		}
	}
}

// Impose quarantines a chosen node in its report, unless its agent has a reason of its own. A new boot keeps the mark
// until it has compared its machine.
func (q Reports) Impose(x *agentreport.Exchange) {
	node, h, found := x.Node.Name, &x.Report.Health, actionable(x.Report.Faults)
	h.ByDefault = false
	if h.Failure != "" || h.Compared && len(found) == 0 {
		return
	}
	_, isMarked := q.Journal.KnownFaults(node) // another controller may have chosen it since the last update here
	c := q.Chooser.current()
	if (c.taken[node] || isMarked && !c.spared[node]) && hasDefault(x.State, node) {
		h.ByDefault, h.Failure = true, faults.Verdict(node, found)
	}
}

// Answer withdraws a quarantined node from jobs, and holds a booting one back until it is known to be sound or spared.
// It never sets fleet.HealthPolicy.Quarantine, with which an agent would quarantine itself for any fault.
func (q Reports) Answer(x *agentreport.Exchange) {
	node, h := x.Node.Name, x.Report.Health
	isOpen := len(actionable(x.Report.Faults)) > 0 && !q.Chooser.current().spared[node]
	if h.Compared && !isOpen || !hasDefault(x.State, node) {
		return
	}
	x.Answer.Faults.Hold = true
	if isOpen && h.Failure == "" {
		x.Answer.Interval = min(x.Answer.Interval, undecidedInterval)
	}
	if h.ByDefault && x.Answer.Withdrawal == nil {
		x.Answer.Withdrawal = &fleet.Withdrawal{}
		if d := x.State.DrainingOf(x.Node); d.Scheduler == "" { // otherwise the leader drains it
			x.Answer.Withdrawal.Drain = d.Drain
		}
	}
}
