package nodestate

import (
	"slices"
	"time"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/node/scheduler"
)

// The values of Liveness.Service: how far a maintenance or another operation is with taking a node out of service.
const (
	ServiceWaiting  = "waiting"  // it is in maintenance, and takes jobs until its turn comes
	ServiceDraining = "draining" // it gets no new jobs, and jobs may still run there
	ServiceDrained  = "drained"  // its drain is over, and nothing shows that its power is off
	ServiceOff      = DownOff    // it is in maintenance, and its power is off
)

// Services returns the values of Liveness.Service, in the order in which a node has them.
func Services() []string {
	return []string{ServiceWaiting, ServiceDraining, ServiceDrained, ServiceOff}
}

// MaintenanceService returns Liveness.Service of a node in maintenance. A node that was drained may get work again: a
// pod may come to it, or it may boot and get a job before its drain command runs.
func MaintenanceService(m fleet.Maintenance, b fleet.Boot, jobs scheduler.JobList, now time.Time) string {
	drainsItself := b.Health.Withdrawal == fleet.WithdrawalDraining && IsAlive(b, now)
	switch {
	case b.PoweredOffBy != "", !b.PoweredOff.IsZero() && !IsAlive(b, now):
		return ServiceOff
	case m.Stage == fleet.StageWaiting:
		return ServiceWaiting
	case m.Stage == fleet.StageDrain, jobs.JobCount > 0, drainsItself:
		return ServiceDraining
	}
	return ServiceDrained
}

// IsDrained reports whether a node in the stage drain is known to have no jobs left.
func IsDrained(state fleet.State, node string, b fleet.Boot, jobs scheduler.NodeJobs) bool {
	if state.SchedulerOfName(node) != "" {
		list, known := jobs[node]
		return known && list.JobCount == 0
	}
	if b.Health.Withdrawal == fleet.WithdrawalDrained {
		return true
	}
	n, _ := state.Node(node)
	isUnused := !MayHaveJobs(b) || b.UserProcesses != nil && !*b.UserProcesses
	return state.DrainingOf(n).Drain == "" && isUnused
}

// service returns Liveness.Service of a node.
func (o Observations) service(node string) string {
	b := o.latest[node]
	if m, ok := o.state.Maintenance(node); ok {
		return MaintenanceService(m, b, o.jobs[node], o.now)
	}
	drains := func(progress map[string]fleet.NodeStage) bool { return progress[node].Stage == fleet.StageDrain }
	switch {
	case b.PoweredOffBy != "":
		return ""
	case b.Draining && IsAlive(b, o.now):
		return ServiceDraining
	case !slices.ContainsFunc(o.progress, drains):
		return ""
	case IsDrained(o.state, node, b, o.jobs):
		return ServiceDrained
	}
	return ServiceDraining
}

// jobsOf returns the jobs that keep a node draining, or for which its maintenance has paused at the deadline.
func (o Observations) jobsOf(f nodeObservation) scheduler.JobList {
	if f.service != ServiceDraining && f.service != ServiceWaiting {
		return scheduler.JobList{}
	}
	return o.jobs[f.node.Name]
}

// serviceNote explains Liveness.Service, unless the node is in service or off.
func (v NodeView) serviceNote() string {
	if v.JobCount > 0 {
		return "it is " + v.Service + ", and has " + v.DescribeJobs()
	}
	return map[string]string{
		ServiceWaiting:  "it takes jobs until its maintenance drains it",
		ServiceDraining: "it is draining, and jobs may still run there",
		ServiceDrained:  "it is drained, and has not been switched off",
	}[v.Service]
}

// ServiceWords returns what tables add to the label of a node, such as "drained" and "dead" to "maintenance".
func (l Liveness) ServiceWords() (words []string) {
	if l.Service != "" {
		words = append(words, l.Service)
	}
	if l.InMaintenance && l.Down != "" && l.Service != ServiceOff {
		words = append(words, l.Down)
	}
	return words
}
